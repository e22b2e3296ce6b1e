"""A worker that cannot make progress says so: stuck tasks, tasks that wait for each other, and jobs for a newer version."""

import signal
import subprocess
import threading

import pytest
from support import HANG, eventually

import carillon
from carillon._leases.lease import Lease
from carillon._leases.stalls import DeadlockWarning, StuckTasks, UpgradeWarning

ONE_ATTEMPT = carillon.Retry(max_attempts=1)

STUCK = """
import asyncio, contextlib, ctypes, socket, sys
import carillon

app = carillon.App()
silent, peer = socket.socketpair()

@app.task
def receive():
    silent.recv(1)

@app.task
async def ignore_cancellation():
    while True:
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(600)

@app.task
async def receive_in_thread():
    await asyncio.to_thread(receive)

@app.task
async def block_loop():
    receive()

@app.task
def hold_gil():
    ctypes.PyDLL(None).sleep(600)

async def main():
    await asyncio.to_thread(int)  # creates asyncio's own executor
    await worker.run_async()

app.task(name="shared_loop")(receive_in_thread.function)
worker = carillon.Worker(app, sys.argv[1], concurrency=2, stuck_after=0.2, grace=3600)
asyncio.run(main()) if sys.argv[1].endswith("shared_loop") else worker.run()
"""


def lease(task="task"):
    return Lease(0, {"executionId": "e", "leaseToken": "t", "jobId": "j", "headers": {"handler": task}})


def test_a_worker_exits_when_its_slots_are_stuck(app, python, queue):
    cases = {
        "receive": (1, " in receive"),
        "ignore_cancellation": (1, " in ignore_cancellation"),
        "receive_in_thread": (1, "WorkerStuck"),
        "shared_loop": (1, "WorkerStuck"),
        "block_loop": (-signal.SIGKILL, "the whole worker is blocked"),
        "hold_gil": (-signal.SIGKILL, "the whole worker is blocked"),
    }
    retry = carillon.Retry(max_attempts=20, first_delay=0.01)
    jobs = {task: app.job(task, queue=queue + task, attempt_timeout=1, retry=retry).enqueue() for task in cases}
    workers = {task: python("-c", STUCK, queue + task, stderr=subprocess.PIPE) for task in cases}  # together, because each takes seconds
    for task, (status, detail) in cases.items():
        log = workers[task].communicate(timeout=HANG)[1]
        assert f"task {task} of job {jobs[task].id} cannot be stopped" in log and detail in log
        assert "of its tasks cannot be stopped" in log and workers[task].returncode == status


def test_a_stuck_task_that_returns_frees_its_slot(app, work, caplog):
    finish = threading.Event()
    task = app.task(name="wait", retry=ONE_ATTEMPT)(lambda: finish.wait(HANG))
    work(app, concurrency=1, stuck_after=0.1, max_stuck=-1)
    task.options(attempt_timeout=1).enqueue()
    eventually(lambda: "cannot be stopped" in caplog.text)
    finish.set()
    assert task.enqueue().result(HANG)


@pytest.mark.parametrize(("reason", "delay"), [("timeout", 10), ("cancelled", 300), ("lease_lost", 300)])
def test_a_task_counts_as_stuck_from_its_delay_until_it_returns(reason, delay):
    stuck, task = StuckTasks(None), lease()
    stuck.interrupted(task, reason, 0)
    assert [stuck.check(now) for now in (delay - 0.1, delay, delay + 1)] == [[], [task], []]
    assert stuck.leases == {task}
    stuck.returned(task)
    assert not stuck.leases


def test_a_worker_warns_when_every_slot_waits_for_a_result(app, work, caplog):
    child = app.task(name="child")(lambda: 1)
    plain = app.task(name="plain")(lambda: child.enqueue().result(HANG))

    @app.task
    async def awaited():
        return await (await child.enqueue_async()).result_async(HANG)

    jobs = app.enqueue_many([plain.job(), awaited.job()])
    eventually(lambda: {job.state() for job in jobs} == {"ready"})
    work(app, concurrency=2)
    eventually(lambda: "every slot is waiting for the result of another job (in awaited, plain)" in caplog.text)
    work(app, name="second")
    assert [job.result(HANG) for job in jobs] == [1, 1]


def test_that_warning_comes_once_per_episode(caplog):
    warning, first, second = DeadlockWarning(2), lease(), lease()
    first.awaited_results = 1
    for now, awaited, warnings in [
        (0, 0, 0),
        (9, 0, 0),
        (10, 1, 0),
        (14.9, 1, 0),
        (15, 1, 1),
        (30, 1, 1),
        (31, 0, 1),
        (32, 1, 1),
        (37, 1, 2),
    ]:
        second.awaited_results = awaited
        warning.check([first, second], now)
        assert len(caplog.records) == warnings


def test_unknown_tasks_and_arguments_wait_for_a_newer_worker(carillon_server, caplog):
    old, new = carillon.App(), carillon.App(defaults={"retry": ONE_ATTEMPT})

    @old.task
    def greet(name: str) -> str:
        return name

    changed, added = new.task(name="greet")(lambda name, title="": title + name), new.task(name="added")(lambda: "new")
    carillon_server.connect(new)
    worker = carillon_server.work(old, wait_for_upgrade=3600)
    jobs, wrong_type = [changed.enqueue("Ada", title="Dr "), added.enqueue()], changed.enqueue(1)
    carillon_server.advance(60)
    assert wrong_type.state() == "dead"
    eventually(lambda: caplog.text.count("waits for a newer worker") >= 2)
    worker.stop()
    carillon_server.work(new)
    carillon_server.advance(60)
    assert [job.result(0) for job in jobs] == ["Dr Ada", "new"]


def test_a_job_that_waits_for_a_newer_worker_is_logged_as_failed_in_a_later_attempt(make_app, proxy, work, caplog):
    def second_attempt(call):
        reply = call.forward()
        for granted in reply.body.get("leases", []):
            granted["attempt"] = 2
        return reply

    app, proxy.intercept = make_app(proxy.address), second_attempt
    app.task(name="old")(lambda: None)
    work(app, wait_for_upgrade=3600)
    app.job("new").enqueue()
    eventually(lambda: "task new failed in attempt 2" in caplog.text)


def test_the_wait_is_logged_once_a_minute_for_a_bounded_number_of_tasks(caplog):
    warning = UpgradeWarning()
    for now, total in [(0, 1000), (59, 1000), (60, 2000)]:
        for task in range(1001):
            warning.report(lease(str(task)), "unknown", now)
        assert len(caplog.records) == total
