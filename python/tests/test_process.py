"""The worker as a process: signals, the GIL and the command."""

import os
import signal
import subprocess
import time
from pathlib import Path

import pytest
from support import HANG, eventually, execution_of, has_exited, lease_process_of, outcomes_of

import carillon

TASKS = """
import asyncio, ctypes, multiprocessing, os, pathlib, subprocess, time
import carillon

app = carillon.App()

def started(name):
    pathlib.Path(name).touch()

@app.task
def hold_gil(seconds: int) -> None:
    started("hold_gil")
    ctypes.PyDLL(None).sleep(seconds)  # Like a huge regular expression, a call through PyDLL keeps the GIL.

@app.task
def wait_for(name: str) -> None:
    started("waits for " + name)
    while not os.path.exists(name):
        time.sleep(0.01)

@app.task
def fork() -> None:
    with multiprocessing.get_context("fork").Pool(1) as pool:
        pool.apply(started, ["fork"])
        wait_for("end")

SLEEP = ["sh", "-c", "echo $$ $PPID >pids.new; mv pids.new pids; exec sleep 600"]

@app.task
def check_subprocess() -> None:
    subprocess.run(SLEEP, check=True)

@app.task
def own_error() -> None:
    if subprocess.run(SLEEP).returncode:
        raise RuntimeError("the program has failed")

@app.task
async def await_subprocess() -> None:
    await asyncio.to_thread(check_subprocess.function)

@app.task
def leave_child() -> None:
    if os.fork() == 0:
        wait_for("end")
        os._exit(0)
"""


@pytest.fixture
def start_worker(python, tmp_path, queue):
    (tmp_path / "tasks.py").write_text(TASKS)
    yield lambda *flags, **options: python("-m", "carillon", "worker", "tasks:app", "--queue", queue, *flags, **options)
    (tmp_path / "end").touch()


def test_leases_survive_a_task_that_holds_the_gil(app, start_worker, tmp_path):
    start_worker("--lease=6")
    holder = app.job("hold_gil", {"seconds": 8}).enqueue()
    eventually((tmp_path / "hold_gil").exists)
    late = app.job("hold_gil", {"seconds": 0}).enqueue()  # It is claimed while nothing in the worker can run.
    for job in (holder, late):
        job.result(HANG)
        assert outcomes_of(app.client, job) == ["succeeded"]


def test_a_killed_worker_leaves_no_process_that_renews_its_leases(app, start_worker, tmp_path):
    worker = start_worker()
    app.job("leave_child").enqueue()  # The forked child keeps the worker's pipes open.
    lease_process = lease_process_of(worker)
    eventually((tmp_path / "waits for end").exists)
    worker.kill()
    eventually(lambda: has_exited(lease_process))


def test_a_suspended_worker_loses_its_leases_and_stops_claiming(app, start_worker, tmp_path):
    worker = start_worker("--lease=1")
    job = app.job("wait_for", {"name": "end"}, retry=carillon.Retry(max_attempts=20, max_lost=20, first_delay=0.01)).enqueue()
    eventually((tmp_path / "waits for end").exists)
    worker.send_signal(signal.SIGSTOP)
    eventually(lambda: ") T " in Path(f"/proc/{worker.pid}/stat").read_text())
    attempt = execution_of(app.client, job)["attempt"]
    eventually(lambda: "lost" in outcomes_of(app.client, job))
    time.sleep(3)  # Nothing signals the absence of a claim. A slow machine only makes fewer of them.
    assert execution_of(app.client, job)["attempt"] <= attempt + 1  # One claim was waiting already.


def test_a_worker_that_wakes_up_does_not_start_a_job_whose_lease_has_ended(app, start_worker, tmp_path):
    worker = start_worker()
    eventually(lambda: f"-{worker.pid}" in str(app.client.call("ActivityService/ListWorkers", {})))
    worker.send_signal(signal.SIGSTOP)
    job = app.job("wait_for", {"name": "end"}, lease=1, retry=carillon.Retry(max_attempts=1)).enqueue()
    eventually(lambda: job.state() == "dead")
    worker.send_signal(signal.SIGCONT)
    app.job("hold_gil", {"seconds": 0}).enqueue().result(HANG)
    assert not (tmp_path / "waits for end").exists()


@pytest.mark.parametrize(
    ("task", "flags"), [("own_error", ()), ("await_subprocess", ()), ("check_subprocess", ("--processes=1",))], ids=str
)
def test_a_task_whose_subprocess_gets_the_stop_signal_is_interrupted(app, start_worker, tmp_path, task, flags):
    worker, job = start_worker("--grace=3600", *flags), app.job(task).enqueue()
    eventually((tmp_path / "pids").exists)
    others = (tmp_path / "pids").read_text().split() if flags else ()  # systemd also signals those in other groups.
    for pid in (*others, -worker.pid):
        os.kill(int(pid), signal.SIGTERM)
    assert (worker.wait(HANG), outcomes_of(app.client, job)) == (0, ["released"])


def test_a_worker_exits_if_its_lease_process_is_killed(start_worker):
    worker = start_worker(stderr=subprocess.PIPE)
    os.kill(lease_process_of(worker), signal.SIGKILL)
    assert "lease process ended unexpectedly" in worker.communicate(timeout=HANG)[1]
    assert worker.returncode == 1


def test_a_shutdown_finishes_what_it_can_and_releases_the_rest(app, start_worker, tmp_path):
    worker = start_worker("--grace=3600", stderr=subprocess.PIPE)
    forking, stuck = app.job("fork").enqueue(), app.job("wait_for", {"name": "never"}).enqueue()
    eventually(lambda: (tmp_path / "waits for end").exists() and (tmp_path / "waits for never").exists())
    for pid in (worker.pid, lease_process_of(worker)):  # as a service manager does
        os.kill(pid, signal.SIGTERM)
    assert any("stopping: 2 running tasks" in line for line in worker.stderr)
    (tmp_path / "end").touch()
    forking.result(HANG)
    time.sleep(1)  # Signals within 0.2 s count as one. The log line shows that the first was handled, so a delay only widens the gap.
    worker.send_signal(signal.SIGINT)
    assert worker.wait(HANG) == 0
    assert stuck.state() == "ready"


@pytest.mark.parametrize("disposition", [signal.SIG_DFL, signal.SIG_IGN], ids=["default", "nohup"])
def test_sighup_stops_gracefully_unless_it_is_ignored(app, start_worker, tmp_path, cleanup, disposition):
    cleanup.callback(signal.signal, signal.SIGHUP, signal.signal(signal.SIGHUP, disposition))
    worker = start_worker()
    job = app.job("wait_for", {"name": "end"}).enqueue()
    eventually((tmp_path / "waits for end").exists)
    os.killpg(worker.pid, signal.SIGHUP)
    (tmp_path / "end").touch()
    job.result(HANG)
    if disposition == signal.SIG_IGN:
        app.job("wait_for", {"name": "end"}).enqueue().result(HANG)
        worker.terminate()
    assert worker.wait(HANG) == 0


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["missing:app"], "cannot find the module missing"),
        (["tasks.py"], "is not the name of a module"),
        (["tasks", "--processes", "--max-memory-per-process=500"], "at least 1 MiB"),
        (["tasks:time"], "has no carillon.App named time"),
        (["tasks", "--queue", "a b"], "cannot claim jobs: invalid_argument"),
    ],
)
def test_the_command_explains_mistakes(python, start_worker, arguments, message):
    process = python("-m", "carillon", "worker", *arguments, stderr=subprocess.PIPE)
    errors = process.communicate(timeout=HANG)[1]
    assert process.returncode != 0 and message in errors and "Traceback" not in errors
