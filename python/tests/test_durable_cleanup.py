"""After a cancellation, only the cleanup runs steps."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest
from test_durable import DAY, task_group

import carillon
from carillon import current


async def suppressing(job):
    with contextlib.suppress(Exception):
        await job.wait_async("a")


async def cleaning_up(job):
    try:
        await job.wait_async("a")
    finally:
        await job.run_async("unlock", int)


SWALLOWERS = {
    "gather": lambda job: asyncio.gather(job.wait_async("a"), job.wait_async("b"), return_exceptions=True),
    "wait": lambda job: asyncio.wait([asyncio.create_task(job.wait_async("a"))]),
    "group": lambda job: asyncio.wait([asyncio.create_task(task_group(job.wait_async("a"), job.wait_async("b")))]),
    "except": suppressing,
    "cleanup in a branch": lambda job: asyncio.gather(cleaning_up(job), return_exceptions=True),
}


def cancel(carillon_server, task):
    job = task.enqueue()
    carillon_server.advance(60)
    job.cancel()
    carillon_server.advance(600)
    assert job.state() == "cancelled"


@pytest.mark.parametrize("force_replay", [False, True])
@pytest.mark.parametrize("swallower", SWALLOWERS)
def test_a_swallowed_cancellation_is_raised_again(app, carillon_server, swallower, force_replay):
    effects = []

    @app.task(cleanup_timeout=DAY)
    async def order():
        job = current()
        try:
            await SWALLOWERS[swallower](job)
            await job.run_async("ship", effects.append, "ship")
        except carillon.Cancelled:
            await job.run_async("refund", effects.append, "refund")
            await job.sleep_async("settle", 60)
        finally:
            await job.run_async("close", effects.append, "close")

    carillon_server.work(app, force_replay=force_replay)
    cancel(carillon_server, order)
    assert effects == ["refund", "close"]


def test_the_tasks_and_threads_that_the_cleanup_starts_run_steps(app, carillon_server):
    effects = []

    @app.task(cleanup_timeout=DAY)
    async def order():
        job = current()
        try:
            await job.wait_async("approved")
        finally:
            await asyncio.gather(job.run_async("refund", effects.append, 1), asyncio.to_thread(job.run, "release", effects.append, 2))

    @app.task(cleanup_timeout=DAY)
    def plain():
        job = current()
        try:
            job.wait("approved")
        finally:
            with ThreadPoolExecutor() as pool:
                pool.submit(job.run, "refund", effects.append, 3)

    carillon_server.work(app)
    cancel(carillon_server, order)
    cancel(carillon_server, plain)
    assert sorted(effects) == [1, 2, 3]


def test_the_queued_work_of_a_pool_is_no_cleanup(app, carillon_server):
    effects = []

    @app.task(cleanup_timeout=DAY)
    def order():
        job = current()
        with ThreadPoolExecutor(1) as pool:
            approval = pool.submit(job.wait, "approved")
            pool.submit(lambda: isinstance(approval.exception(), carillon.Cancelled) and job.run("ship", effects.append, "ship"))
            approval.result()

    carillon_server.work(app)
    cancel(carillon_server, order)
    assert effects == []
