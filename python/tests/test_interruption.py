"""A task in a process is interrupted first, and killed only after a grace period. Nothing of it is left."""

import asyncio
import contextlib
import os
import signal
import subprocess
import threading
from pathlib import Path

import pytest
from support import HANG, eventually, execution_of, outcomes_of

import carillon

TASKS = Path(__file__).with_name("interrupted_tasks.py").read_text()
ONE_ATTEMPT = carillon.Retry(max_attempts=1)


@pytest.fixture
def start_pool(python, tmp_path, queue):
    def start(*flags, prelude=""):
        (tmp_path / "tasks.py").write_text(prelude + TASKS)
        return python("-m", "carillon", "worker", "tasks", "--queue", queue, "--processes=1", *flags)

    return start


@pytest.fixture
def lock_of(tmp_path):
    return lambda job: (tmp_path / job.id).exists() and (tmp_path / job.id).read_text()


GEVENT = "from gevent import monkey; monkey.patch_all()\n"


@pytest.mark.parametrize(
    ("task", "prelude"),
    [
        *((task, "") for task in ("sleep", "receive", "log_forever", "cooperate_slowly", "sleep_async", "block_loop", "compute_in_thread")),
        pytest.param("sleep", GEVENT, id="gevent"),
    ],
)
def test_a_task_cleans_up_after_its_timeout(app, start_pool, lock_of, task, prelude):
    start_pool("--kill-after=600", prelude=prelude)
    job = app.job(task, attempt_timeout=2, retry=ONE_ATTEMPT).enqueue()
    with pytest.raises(carillon.JobFailed) as failure:
        job.result(HANG)
    assert (failure.value.error, lock_of(job), outcomes_of(app.client, job)) == ("attempt timed out after 2s", "released", ["timed_out"])


def test_a_task_cleans_up_after_a_cancellation_and_at_a_shutdown(app, start_pool, lock_of):
    worker = start_pool("--lease=6", "--grace=0", "--kill-after=600")
    cancelled = app.job("sleep").enqueue()
    eventually(lambda: lock_of(cancelled) == "held")
    cancelled.cancel()
    eventually(lambda: cancelled.state() == "cancelled" and lock_of(cancelled) == "released")
    stopped = app.job("sleep").enqueue()
    eventually(lambda: lock_of(stopped) == "held")
    worker.terminate()
    assert (worker.wait(HANG), lock_of(stopped), outcomes_of(app.client, stopped)) == (0, "released", ["released"])


@pytest.mark.parametrize(("task", "kill_after"), [("ignore", 0.2), ("sleep", 0)])
def test_a_task_is_killed_after_the_grace_period(app, start_pool, task, kill_after):
    start_pool(f"--kill-after={kill_after}")
    job = app.job(task, attempt_timeout=2, retry=ONE_ATTEMPT).enqueue()
    eventually(lambda: job.state() == "dead")
    assert execution_of(app.client, job)["error"] == "attempt timed out after 2s: the task's process was killed (timeout)"


def test_the_grace_period_is_validated(app):
    app.task(os.getcwd)
    carillon.Worker(app, processes=1, kill_after=600)
    for options, message in [({"processes": 1, "kill_after": 600.1}, "at most 10 minutes"), ({"kill_after": 1}, "needs processes")]:
        with pytest.raises(ValueError, match=message):
            carillon.Worker(app, **options)


@pytest.mark.parametrize("ending", ["cancellation", "crash", "killed worker"])
def test_a_killed_task_leaves_no_shared_memory(app, start_pool, tmp_path, ending):
    worker = start_pool("--kill-after=0", "--lease=6")
    job = app.job("share_memory", {"ending": ending}, retry=ONE_ATTEMPT).enqueue()
    eventually((tmp_path / "names").exists)
    paths = (tmp_path / "names").read_text().split()
    assert all(map(os.path.exists, paths))
    (tmp_path / "seen").touch()
    if ending == "cancellation":
        job.cancel()
    if ending == "killed worker":
        os.killpg(worker.pid, signal.SIGKILL)
    eventually(lambda: not any(map(os.path.exists, paths)))


def die_just_before(stop):
    threading.Timer(0.01, stop).start()
    raise subprocess.CalledProcessError(-15, "ship")


def test_a_blocking_step_of_an_async_task_notices_the_stop(app, work):
    @app.task
    async def order():
        carillon.current().with_policy(max_attempts=1).run("ship", die_just_before, worker.stop)

    worker, job = work(app, concurrency=1, grace=3600), order.enqueue()
    eventually(lambda: outcomes_of(app.client, job) == ["released"])
    assert job.journal() == []


def test_a_task_that_has_noticed_the_stop_is_still_interrupted(app, work):
    was_cancelled = threading.Event()

    @app.task
    async def order():
        with contextlib.suppress(BaseException):
            await carillon.current().run_async("ship", die_just_before, worker.stop)
        try:
            await asyncio.sleep(2 * HANG)
        finally:
            was_cancelled.set()

    worker = work(app, concurrency=1, grace=0.2)
    order.enqueue()
    assert was_cancelled.wait(HANG)
