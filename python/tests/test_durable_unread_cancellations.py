"""A cancellation that stops in a branch, a task group or a future of gather or shield, which the task may never read."""

import asyncio
import contextlib
import gc
import sys
import threading
import weakref

import pytest
from support import HANG, eventually
from test_durable import DAY, task_group

import carillon
from carillon import current
from carillon._durable import scheduler


async def follow(awaitable):
    await awaitable


def followed_twice(job):
    bid = asyncio.create_task(job.wait_async("a"))
    return [asyncio.create_task(follow(bid)), asyncio.create_task(follow(bid))]


def both(job):
    return job.wait_async("a"), job.wait_async("b")


SHAPES = {
    "task": lambda job: [asyncio.create_task(job.wait_async("a"))],
    "followed twice": followed_twice,
    "task group": lambda job: [asyncio.create_task(task_group(*both(job)))],
    "gather in a task": lambda job: [asyncio.create_task(follow(asyncio.gather(*both(job))))],
    "gather": lambda job: [asyncio.gather(*both(job))],
    "nested gather": lambda job: [asyncio.gather(asyncio.gather(*both(job)), job.wait_async("c"))],
    "shield": lambda job: [asyncio.shield(job.wait_async("a"))],
}
# The SDK treats the other shapes as ordinary work, so they keep the task in memory.
SUSPENDING = ["task", "followed twice", "task group", "gather in a task"]


def define_auction(app, shape, reads_outcome, effects, branches, started):
    @app.task(cleanup_timeout=DAY)
    async def auction():
        job = current()
        bids = SHAPES[shape](job)
        branches.update(bids)
        deadline = asyncio.create_task(job.sleep_async("deadline", DAY))
        started.set()
        await asyncio.wait([*bids, deadline], return_when=asyncio.FIRST_COMPLETED)
        if reads_outcome:
            await asyncio.gather(*bids, return_exceptions=True)
        else:
            with contextlib.suppress(carillon.Cancelled):
                await job.run_async("sell", effects.append, "sell")
        await job.run_async("withdraw", effects.append, "withdraw")

    return auction


def is_collected(branches):
    gc.collect()
    return not branches


@pytest.mark.parametrize("reads_outcome", [False, True])
@pytest.mark.parametrize("shape", SHAPES)
def test_the_next_call_raises_unless_the_task_has_read_the_cancellation(app, work, caplog, monkeypatch, shape, reads_outcome):
    monkeypatch.setattr(scheduler, "ORDINARY_WORK_LIMIT", 1)
    effects, branches, started = [], weakref.WeakSet(), threading.Event()
    auction = define_auction(app, shape, reads_outcome, effects, branches, started)
    work(app)
    job = auction.enqueue()
    assert started.wait(HANG)
    eventually(lambda: len(job.journal()) >= 2)
    job.cancel()
    eventually(lambda: job.state() == "cancelled")
    assert effects == ["withdraw"]
    eventually(lambda: is_collected(branches))
    assert "never retrieved" not in caplog.text


@pytest.mark.parametrize("reads_outcome", [False, True])
@pytest.mark.parametrize("shape", SUSPENDING)
def test_a_replay_raises_at_the_same_call(app, carillon_server, shape, reads_outcome):
    effects = []
    auction = define_auction(app, shape, reads_outcome, effects, set(), threading.Event())
    carillon_server.work(app, force_replay=True)
    job = auction.enqueue()
    carillon_server.advance(60)
    job.cancel()
    carillon_server.advance(60)
    assert job.state() == "cancelled" and effects == ["withdraw"]


async def follow_in_group(task):
    await task_group(follow(task))


@pytest.mark.parametrize("is_after_race", [False, True])
@pytest.mark.parametrize("wrap", [asyncio.gather, asyncio.shield, follow_in_group])
def test_a_task_that_catches_the_cancellation_of_a_wrapped_branch_cleans_up(app, work, monkeypatch, wrap, is_after_race):
    monkeypatch.setattr(scheduler, "ORDINARY_WORK_LIMIT", 1)
    effects = []

    @app.task(cleanup_timeout=DAY)
    async def auction():
        job = current()
        bid = asyncio.create_task(job.wait_async("bid"))
        wrapper = asyncio.ensure_future(wrap(bid))
        await asyncio.sleep(0.01)
        if is_after_race:
            await asyncio.wait([wrapper])
        try:
            await bid
        except carillon.Cancelled:
            await job.run_async("withdraw", effects.append, "withdraw")

    work(app)
    job = auction.enqueue()
    eventually(job.journal)
    job.cancel()
    eventually(lambda: job.state() == "cancelled")
    assert effects == ["withdraw"]


@pytest.mark.skipif(sys.version_info < (3, 11), reason="needs exception groups")
def test_another_error_in_an_unread_group_is_still_logged(app, carillon_server, caplog):
    branches = weakref.WeakSet()

    async def fail_in_cleanup(job):
        try:
            await job.wait_async("b")
        finally:
            raise OSError("the cleanup has failed")

    @app.task(cleanup_timeout=DAY)
    async def auction():
        job = current()
        branches.add(group := asyncio.create_task(task_group(job.wait_async("a"), fail_in_cleanup(job))))
        await asyncio.wait([group])

    carillon_server.work(app)
    job = auction.enqueue()
    carillon_server.advance(60)
    eventually(lambda: is_collected(branches))
    caplog.clear()
    job.cancel()
    carillon_server.advance(60)
    eventually(lambda: is_collected(branches) and "never retrieved" in caplog.text)
    assert "the cleanup has failed" in caplog.text
