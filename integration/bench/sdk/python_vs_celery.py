"""Compares how fast Carillon's process pool and Celery's prefork pool drain a backlog, with one process per core.

    micromamba create -y -p /tmp/celery -c conda-forge celery redis-py redis-server httpx
    CARILLON_BINARY=./carillon micromamba run -p /tmp/celery python integration/bench/sdk/python_vs_celery.py [ROUNDS]

Both servers fsync every write, and both workers acknowledge after the task. Only Carillon stores results. The time runs from the start
of the first task until the server has the last acknowledgement. The workers import this file for their tasks.
"""

import contextlib
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve()
SOURCE = HERE.parents[3] / "python" / "src"
sys.path.insert(0, str(SOURCE))

import celery  # noqa: E402
import redis  # noqa: E402

import carillon  # noqa: E402

PROCESSES = len(os.sched_getaffinity(0))
WORKLOADS = {"short": (3000, 0), "CPU-bound": (80 * PROCESSES, 400_000)}  # tasks, and iterations in each
ARGUMENT = "x" * 100


def work(text: str, iterations: int) -> None:
    with open("starts", "a") as starts:
        starts.write(f"{time.time():17.6f}\n")
    sum(n * n for n in range(iterations))


app = carillon.App()
carillon_task = app.task(work)
celery_app = celery.Celery()
celery_app.conf.update(task_acks_late=True, task_ignore_result=True, worker_prefetch_multiplier=64)
celery_task = celery_app.task(name="work")(work)


@contextlib.contextmanager
def running(*command, **options):
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, **options) as process:
        try:
            yield
        finally:
            process.terminate()


def wait_until(condition):
    deadline = time.monotonic() + 120
    while not condition():
        if time.monotonic() > deadline:
            sys.exit("a server or a worker makes no progress")
        time.sleep(0.005)


def drain(command, count, is_acknowledged):
    """Runs a worker, and returns its tasks per second."""
    with tempfile.TemporaryDirectory() as directory:
        (starts := Path(directory, "starts")).touch()
        with running(sys.executable, "-Wignore", "-m", *command, cwd=directory, env=os.environ | {"PYTHONPATH": f"{SOURCE}:{HERE.parent}"}):
            wait_until(lambda: starts.stat().st_size >= 18 * count and is_acknowledged())
            return count / (time.time() - min(map(float, starts.read_text().split())))


def run_carillon(count, iterations):
    app.enqueue_many(carillon_task.job(ARGUMENT, iterations) for _ in range(count))
    command = ["carillon", "worker", HERE.stem, f"--processes={PROCESSES}", "--log-level=warning"]
    leased = {"queue": "default", "state": "EXECUTION_STATE_LEASED", "pageSize": 1}
    return drain(command, count, lambda: not app.client.call("ExecutionService/ListExecutions", leased).get("executions"))


def run_celery(count, iterations, broker):
    broker.config_set("appendfsync", "no")  # Enqueueing is not measured.
    for _ in range(count):
        celery_task.delay(ARGUMENT, iterations)
    broker.config_set("appendfsync", "always")
    command = ["celery", "-A", f"{HERE.stem}:celery_app", "worker", "--pool=prefork", f"--concurrency={PROCESSES}"]
    return drain([*command, "--without-mingle", "--without-gossip", "--without-heartbeat"], count, lambda: not broker.hlen("unacked"))


def main(rounds=3):
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as servers:
        socket, address = Path(directory, "redis.sock"), Path(directory, "carillon", "address")
        serve = ["serve", "--data", address.parent, "--listen=127.0.0.1:0", "--log-level=error"]
        servers.enter_context(running(os.environ.pop("CARILLON_BINARY", "carillon"), *serve))
        servers.enter_context(running("redis-server", "--port", "0", "--unixsocket", socket, "--dir", directory, "--appendonly", "yes"))
        wait_until(lambda: socket.exists() and address.exists() and address.read_text())
        os.environ.update(CARILLON_ADDR=address.read_text().strip(), CELERY_BROKER_URL=f"redis+socket://{socket}")
        app.client, broker = carillon.Client(), redis.Redis(unix_socket_path=str(socket))
        print(f"{PROCESSES} processes, Celery {celery.__version__}, Redis {broker.info()['redis_version']}, medians of {rounds}")
        for name, workload in WORKLOADS.items():
            rates = [(run_carillon(*workload), run_celery(*workload, broker)) for _ in range(rounds)]
            ours, theirs = map(statistics.median, zip(*rates, strict=True))
            print(f"{name}: Carillon {ours:,.1f} tasks/s, Celery {theirs:,.1f} tasks/s, ratio {ours / theirs:.2f}", flush=True)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
