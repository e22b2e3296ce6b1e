"""Workers that run their tasks in supervised processes."""

import os
import signal
import subprocess
import time
from pathlib import Path

import pool_tasks
import pytest
from support import HANG, eventually, has_exited, lease_process_of, logs_of, outcomes_of

import carillon
from carillon._resources import usable_cores

ONE_ATTEMPT = carillon.Retry(max_attempts=1)
TWO_ATTEMPTS = carillon.Retry(max_attempts=2, first_delay=0.01)


@pytest.fixture
def log(tmp_path):
    return (tmp_path / "log").read_text


@pytest.fixture
def start_pool(python, tmp_path, queue, cleanup):
    (tmp_path / "tasks.py").write_text(Path(pool_tasks.__file__).read_text())
    log = cleanup.enter_context((tmp_path / "log").open("w"))
    return lambda *flags: python("-m", "carillon", "worker", "tasks", "--queue", queue, "--processes", *flags, stderr=log)


@pytest.fixture
def work_behind(work, tmp_path, monkeypatch, queue):
    def start(proxy, **options):
        monkeypatch.setattr(pool_tasks.app, "client", carillon.Client(proxy.address))
        return work(pool_tasks.app, queues=queue, processes=1, **options)

    monkeypatch.chdir(tmp_path)
    return start


@pytest.fixture
def pids(tmp_path):
    """Waits until a task has recorded process ids under a name."""
    return lambda name: eventually((tmp_path / name).exists) and [int(pid) for pid in (tmp_path / name).read_text().split()]


def test_a_crash_fails_only_the_guilty_job(app, start_pool, pids, tmp_path):
    start_pool("2")
    healthy = [app.job("wait_for", {"name": "end"}, retry=ONE_ATTEMPT).enqueue()]
    pids("waits for end")
    for how, message in [("segfault", "killed by SIGSEGV"), ("kill", "SIGKILL, possibly for lack of memory"), ("exit", "with status 3")]:
        short = [app.job("pid", retry=ONE_ATTEMPT)] * 20
        jobs = app.enqueue_many([*short, app.job("crash", {"how": how}, retry=ONE_ATTEMPT), *short])
        with pytest.raises(carillon.JobFailed, match=message):
            jobs.pop(20).result(HANG)
        healthy += jobs
    (tmp_path / "end").touch()
    for job in healthy:
        job.result(HANG)


def test_a_task_process_reads_the_items_of_an_ancestor(app, start_pool):
    start_pool("1")
    job = app.workflow(app.step("pid"), app.step("results_of", after="pid", payload="pid")).enqueue()
    assert job.result(HANG) == [next(job.workflow_run().executions("pid")).result()]


def test_a_task_is_killed_at_its_timeout_before_its_retry_starts(app, start_pool, pids):
    start_pool("2")
    job = app.job("hang", {"detach": True}, attempt_timeout=3, retry=TWO_ATTEMPTS).enqueue()
    assert job.result(HANG) == []
    assert outcomes_of(app.client, job) == ["timed_out", "succeeded"]
    eventually(lambda: all(map(has_exited, pids("hangs"))))


def test_cancellation_ends_tasks_with_their_subprocesses(app, start_pool, pids, tmp_path):
    start_pool("2", "--lease=6")
    jobs = app.enqueue_many([app.job("hang"), app.job("cooperate")])
    processes = pids("hangs") + pids("cooperates")
    for job in jobs:
        job.cancel()
    eventually(lambda: all(map(has_exited, processes)) and {job.state() for job in jobs} == {"cancelled"})
    assert (tmp_path / "cancelled").exists()


def test_a_lost_lease_kills_the_task(make_app, lease_proxy, work_behind, pids):
    job = lease_proxy.enqueue(make_app(lease_proxy.address).job("hang", lease=3, retry=ONE_ATTEMPT))
    work_behind(lease_proxy)
    pids("hangs")
    lease_proxy.lose_leases(3)
    assert job.state() == "dead"
    lease_proxy.pass_all()
    eventually(lambda: all(map(has_exited, pids("hangs"))))


def test_a_process_is_replaced_at_its_limits_and_when_it_dies_idle(app, start_pool):
    start_pool("1", "--max-tasks-per-process=3", "--max-memory-per-process=150MiB")
    seen = [app.job("pid", {"leak_mib": leak}).enqueue().result(HANG) for leak in (0, 0, 0, 0, 150, 0)]
    assert [seen.index(pid) for pid in seen] == [0, 0, 0, 3, 3, 5]
    os.kill(seen[-1], signal.SIGKILL)
    assert app.job("pid", retry=ONE_ATTEMPT).enqueue().result(HANG) not in seen


def test_checkpoints_and_logs_survive_a_crash(app, start_pool, log):
    start_pool("1", "--capture-logs")
    job = app.job("resume", retry=TWO_ATTEMPTS).enqueue()
    assert job.result(HANG) == ["resume", 7]
    for text in ("\n".join(line.get("text", "") for line in logs_of(app, job, attempt=1)), log()):
        assert text.count("about to crash") == 1 and "SIGSEGV" in text and " in resume" in text
    assert "INFO carillon.task: about to crash" in log()
    assert app.job("length", {"text": "x" * 250_000}).enqueue().result(HANG) == 250_000


def test_tasks_enqueue_with_the_client_of_the_worker(make_app, work, monkeypatch, queue):
    monkeypatch.setattr(pool_tasks.app, "client", make_app().client)
    worker = work(pool_tasks.app, queues=queue, processes=2)
    assert pool_tasks.delegate.options(queue=queue).enqueue().result(HANG) == ["delegate", 3]
    eventually(lambda: worker.attempts_started == 2)


def test_an_app_may_patch_the_standard_library_with_gevent(app, start_pool, tmp_path):
    tasks = tmp_path / "tasks.py"
    tasks.write_text("from gevent import monkey; monkey.patch_all()\n" + tasks.read_text())
    start_pool("2")
    assert app.job("delegate").enqueue().result(HANG) == ["delegate", 3]


def test_a_signal_for_every_process_stops_gracefully(app, start_pool, pids, log, tmp_path):
    worker = start_pool("2", "--grace=3600")
    finishing, hanging = app.enqueue_many(app.job("wait_for", {"name": name}) for name in ("end", "never"))
    processes = pids("waits for end") + pids("waits for never")
    for pid in (-worker.pid, *processes):
        os.kill(pid, signal.SIGTERM)
    eventually(lambda: "stopping: 2 running tasks" in log())
    (tmp_path / "end").touch()
    finishing.result(HANG)
    eventually((tmp_path / "exited").exists)
    time.sleep(0.3)  # Signals within 0.2 s count as one.
    worker.send_signal(signal.SIGINT)
    assert worker.wait(HANG) == 0
    assert outcomes_of(app.client, hanging) == ["released"] and all(map(has_exited, processes))
    assert " in wait_for" in log()


@pytest.mark.parametrize("victim", [lambda worker: -worker.pid, lease_process_of], ids=["worker", "lease process"])
def test_no_process_outlives_a_sigkill(app, start_pool, pids, victim):
    worker = start_pool("1")
    app.job("hang").enqueue()
    processes = [*pids("hangs"), lease_process_of(worker), worker.pid]
    os.kill(victim(worker), signal.SIGKILL)
    eventually(lambda: all(map(has_exited, processes)))


def test_a_replacement_that_cannot_start_is_retried(app, start_pool, pids, log, tmp_path):
    start_pool("1", "--max-tasks-per-process=1")
    app.job("wait_for", {"name": "broken"}).enqueue()
    pids("waits for broken")
    job = app.job("pid").enqueue()
    (tmp_path / "broken").touch()
    eventually(lambda: "the database is down" in log())
    (tmp_path / "broken").unlink()
    job.result(HANG)
    assert outcomes_of(app.client, job) == ["succeeded"]


SCRIPT = """
from __future__ import annotations
import dataclasses, os, sys, threading
import carillon

app = carillon.App(defaults={"queue": sys.argv[1]})

@dataclasses.dataclass
class Point:
    x: int

@app.task
def double(point: Point) -> int:
    return 2 * point.x

def main():
    worker = carillon.Worker(app, processes=1)
    threading.Thread(target=lambda: (print(double.enqueue(Point(21)).result()), worker.stop()), daemon=True).start()
    worker.run()
"""


@pytest.mark.parametrize(
    ("ending", "status", "message"),
    [
        ("if __name__ == '__main__': main()", 0, "42\n"),
        ("main()", 1, "importing the app starts a worker"),
        ("if __name__ == '__main__': app.task(os.getcwd); main()", 1, "the imported app lacks task getcwd"),
        ("main() if __name__ == '__main__' else os._exit(5)", 1, "cannot start: it exited with status 5"),
    ],
)
def test_a_script_runs_or_says_why_its_processes_cannot_start(python, tmp_path, queue, ending, status, message):
    (tmp_path / "script.py").write_text(SCRIPT + ending)
    process = python("script.py", queue, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    assert message in process.communicate(timeout=HANG)[0]
    assert process.returncode == status


def test_an_app_that_cannot_be_imported_is_refused(app):
    app.task(os.getcwd)
    with pytest.raises(RuntimeError, match="not a global variable"):
        carillon.Worker(app, processes=1).run()


@pytest.mark.parametrize(
    ("membership", "files", "limit"),
    [
        ("0::/a/b", {"a/b/cpu.max": "max 100000", "a/cpu.max": "50000 100000"}, 1),
        ("0::/", {"cpu.max": "150000 100000"}, 2),
        ("3:cpu,cpuacct:/docker/1", {"cpu,cpuacct/cpu.cfs_quota_us": "100000", "cpu,cpuacct/cpu.cfs_period_us": "100000"}, 1),
        ("3:cpu:/", {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, 10**6),
    ],
)
def test_the_usable_cores_respect_quotas(tmp_path, membership, files, limit):
    for name, text in {"proc/self/cgroup": membership, **{f"sys/fs/cgroup/{name}": text for name, text in files.items()}}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text + "\n")
    assert usable_cores(tmp_path) == min(limit, len(os.sched_getaffinity(0)))
