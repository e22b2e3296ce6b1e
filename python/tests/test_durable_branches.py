"""Durable calls in parallel branches: races, suspension, and the patterns that cannot be replayed."""

import asyncio
import concurrent.futures
import sys
import threading
import time

import pytest
from support import HANG, eventually, outcomes_of
from test_durable import DAY, task_group

import carillon
from carillon import current
from carillon._durable import scheduler


async def first_of(*calls):
    tasks = list(map(asyncio.create_task, calls))
    done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    return [task.result() for task in tasks if task in done]


@pytest.mark.parametrize("ordinary_work", ["none", "before", "after"])
def test_a_replay_picks_the_winner_of_the_first_run(app, carillon_server, ordinary_work):
    bought = []

    @app.task
    async def buy():
        job, has_won = current(), asyncio.Event()

        async def ask(shop):
            if shop == "slow":
                await has_won.wait()
            return shop

        async def offer(shop):
            await asyncio.sleep(0.05 if (shop, ordinary_work) == ("fast", "before") else 0)
            await job.run_async(shop, ask, shop)
            await asyncio.sleep(0.05 if (shop, ordinary_work) == ("fast", "after") else 0)
            return shop

        (winner,) = await first_of(offer("slow"), offer("fast"))
        has_won.set()
        await job.run_async(f"buy from {winner}", bought.append, winner)
        await job.sleep_async("deliver", DAY)

    carillon_server.work(app)
    job = buy.enqueue()
    carillon_server.advance(DAY + 1)
    assert job.state() == "succeeded" and bought == ["fast"]


def test_a_replay_picks_the_same_thread(app, carillon_server):
    bought = []

    @app.task
    def buy():
        job, has_won = current(), threading.Event()
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            offers = [pool.submit(job.run, "slow", lambda: has_won.wait(HANG) and "slow"), pool.submit(job.run, "fast", lambda: "fast")]
            done, _ = concurrent.futures.wait(offers, return_when=concurrent.futures.FIRST_COMPLETED)
            has_won.set()
        winner = next(offer.result() for offer in offers if offer in done)
        job.run(f"buy from {winner}", bought.append, winner)
        job.sleep("deliver", DAY)

    carillon_server.work(app)
    job = buy.enqueue()
    carillon_server.advance(DAY + 1)
    assert job.state() == "succeeded" and bought == ["fast"]


def test_a_child_that_has_ended_unnoticed_beats_a_later_step(make_app, proxy, work):
    app, is_running = make_app(proxy.address), threading.Event()

    def drop_long_polls(call):
        return None if call.method == "AwaitJournal" and float(call.body["wait"][:-1]) and proxy.closed.wait(HANG) else call.forward()

    @app.task
    def child():
        return is_running.wait(HANG) and "child"

    @app.task
    async def race():
        async def outlast(id):
            is_running.set()
            return await app.client.handle(id).result_async() and "step"

        started = await current().start_async("child", child.job())
        return await first_of(current().run_async("step", outlast, started.job_id), started.result_async())

    proxy.intercept = drop_long_polls
    work(app)
    assert race.enqueue().result(HANG) == ["child"]


def test_the_earliest_of_more_sleeps_than_a_suspension_can_name_resumes_the_task(app, carillon_server):
    @app.task
    async def naps():
        return await first_of(*(current().sleep_async(str(n), DAY - n * 60) for n in range(1001)))

    carillon_server.work(app)
    job = naps.enqueue()
    carillon_server.advance(DAY - 1000 * 60 + 1)
    assert job.result(0) == [None]


@pytest.mark.parametrize(("signal_time", "winner"), [(DAY - 1, "yes"), (DAY + 1, None)])
def test_the_earlier_of_a_signal_and_a_timer_wins_however_late_the_replay(app, carillon_server, signal_time, winner):
    @app.task
    async def race():
        return await first_of(current().wait_async("answer"), current().sleep_async("timer", DAY))

    worker, job = carillon_server.work(app), race.enqueue()
    carillon_server.advance(1)
    assert job.suspension().signals == ["answer"] and job.suspension().deadline
    worker.stop()
    carillon_server.advance(signal_time - 1)
    job.signal("answer", "yes")
    carillon_server.advance(DAY)
    carillon_server.work(app)
    carillon_server.advance(1)
    assert job.result(0) == [winner]


async def as_completed(*calls):
    return [await call for call in asyncio.as_completed(calls)]


async def unawaited(ask, wait):
    task = asyncio.create_task(ask)
    return await wait, task


@pytest.mark.parametrize("combine", [asyncio.gather, task_group, as_completed, unawaited])
def test_ordinary_work_delays_the_suspension(app, work, combine):
    @app.task
    async def question():
        async def ask():
            await asyncio.to_thread(time.sleep, 0.05)
            await asyncio.sleep(0.05)
            await current().run_async("ask", int)

        await combine(ask(), current().wait_async("answer"))

    work(app, linger=0)
    eventually((job := question.enqueue()).suspension)
    assert {entry.name: entry.state for entry in job.journal()} == {"answer": "pending", "ask": "done"}
    job.signal("answer")
    job.result(HANG)


def test_a_thread_that_begins_late_still_runs_its_step(app, work):
    @app.task
    def question():
        job, is_suspended = current(), threading.Event()
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            pool.submit(lambda: is_suspended.wait(HANG) and job.run("ask", int))
            try:
                job.wait("answer")
            finally:
                is_suspended.set()

    work(app, linger=0)
    eventually((job := question.enqueue()).suspension)
    assert {entry.name: entry.state for entry in job.journal()} == {"answer": "pending", "ask": "done"}


def test_an_outcome_arrives_while_another_branch_works(app, work):
    @app.task
    async def question():
        answered = threading.Event()

        async def wait():
            await current().wait_async("answer")
            answered.set()

        return (await asyncio.gather(asyncio.to_thread(answered.wait, HANG), wait()))[0]

    work(app, linger=0)
    eventually((job := question.enqueue()).journal)
    job.signal("answer")
    assert job.result(HANG) and outcomes_of(app.client, job) == ["succeeded"]


def test_a_lock_that_another_job_holds_is_ordinary_work(app, work):
    lock, is_held, may_release = asyncio.Lock(), threading.Event(), threading.Event()

    @app.task
    async def hold():
        async with lock:
            is_held.set()
            await asyncio.to_thread(may_release.wait, HANG)

    @app.task
    async def question():
        async def ask():
            async with lock:
                await current().run_async("ask", int)

        await asyncio.gather(ask(), current().wait_async("answer"))

    work(app, linger=0)
    hold.enqueue()
    assert is_held.wait(HANG)
    eventually((job := question.enqueue()).journal)
    may_release.set()
    eventually(job.suspension)
    assert [entry.name for entry in job.journal()] == ["answer", "ask"]


def test_endless_background_work_delays_the_suspension_only_for_a_while(app, work, monkeypatch, caplog):
    monkeypatch.setattr(scheduler, "ORDINARY_WORK_LIMIT", 0.1)
    pools = []

    @app.task
    async def open_pool():
        pools.append(asyncio.create_task(asyncio.sleep(DAY)))
        await current().wait_async("never")

    work(app, linger=0)
    eventually(open_pool.enqueue().suspension)
    assert "still busy" in caplog.text and not pools[0].done()


def test_branches_that_wait_for_each_other_are_suspended_and_see_no_false_result(app, carillon_server):
    seen = []

    @app.task
    async def relay():
        job, approved, queue = current(), asyncio.Event(), asyncio.Queue()

        async def approve():
            try:
                await job.sleep_async("think", DAY)
                approved.set()
            finally:
                await job.run_async("tidy", seen.append, "tidy")

        async def forward():
            await approved.wait()
            queue.put_nowait(1)

        seen.append(await asyncio.gather(approve(), forward(), queue.get(), return_exceptions=True))

    carillon_server.work(app)
    job = relay.enqueue()
    carillon_server.advance(1)
    assert job.suspension().name == "think" and not seen
    carillon_server.advance(DAY)
    assert seen == ["tidy", [None, None, 1]]


def test_a_failed_attempt_ends_the_branches_that_wait_for_each_other(app, work):
    @app.task
    async def misuse():
        job, done = current(), asyncio.Event()

        async def twice():
            await job.run_async("a", int)
            await job.run_async("a", int)
            done.set()

        task = asyncio.create_task(twice())
        await done.wait()
        await task

    work(app)
    with pytest.raises(carillon.JobFailed, match="used twice"):
        misuse.enqueue().result(HANG)


def test_the_loser_of_a_race_is_recorded_before_the_task_succeeds(app, work):
    @app.task
    async def race():
        job, has_returned = current(), asyncio.Event()
        try:
            return await first_of(job.run_async("slow", has_returned.wait), job.wait_async("never"), job.run_async("fast", int))
        finally:
            asyncio.get_running_loop().call_later(0.02, has_returned.set)

    work(app)
    assert (job := race.enqueue()).result(HANG) == [0]
    assert {entry.name: entry.state for entry in job.journal()} == {"slow": "done", "never": "pending", "fast": "done"}


def test_a_blocking_wait_suspends_an_async_task(app, work):
    @app.task
    async def blocking(in_thread):
        job = current()
        return [job.run("a", int), await asyncio.to_thread(job.wait, "go") if in_thread else job.wait("go")]

    work(app, linger=0)
    for in_thread in (False, True):
        eventually((job := blocking.enqueue(in_thread)).suspension)
        job.signal("go")
        assert job.result(HANG) == [0, True]


def test_a_worker_on_uvloop_keeps_the_task_factory_of_its_application(app):
    uvloop, made = pytest.importorskip("uvloop"), []

    def factory(loop, coroutine, **options):
        made.append(coroutine.__qualname__)
        return asyncio.Task(coroutine, loop=loop, **options)

    @app.task
    async def race():
        return await first_of(current().wait_async("never"), current().sleep_async("timer", 0.05))

    async def main():
        asyncio.get_running_loop().set_task_factory(factory)
        worker = carillon.Worker(app, linger=0)
        working = asyncio.create_task(worker.run_async())
        try:
            return await (await race.enqueue_async()).result_async(HANG)
        finally:
            worker.stop()
            await working

    assert uvloop.run(main()) == [None] and "Execution.sleep_async" in made


async def in_timeout(call):
    async with asyncio.timeout(DAY):
        await call


async def timer():
    await asyncio.sleep(DAY)


def in_pool(job):
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        pool.submit(job.wait, "answer").result(timeout=DAY)


TIMERS = {
    "wait_for": lambda wait: asyncio.wait_for(wait, DAY),
    "wait": lambda wait: asyncio.wait([asyncio.create_task(wait)], timeout=DAY),
    "sleep": lambda wait: first_of(wait, asyncio.sleep(DAY)),
    "sleeping coroutine": lambda wait: first_of(wait, timer()),
    **({"timeout": in_timeout, "outer timeout": lambda wait: in_timeout(asyncio.gather(wait))} if sys.version_info >= (3, 11) else {}),
}


def test_an_ordinary_timer_that_races_a_wait_is_an_error(app, work):
    @app.task
    async def race(case):
        await TIMERS[case](current().wait_async("answer"))
        await current().run_async("effect", int)

    threaded = app.task(name="threaded")(lambda: in_pool(current()))
    work(app)
    for job in [*map(race.enqueue, TIMERS), threaded.enqueue()]:
        with pytest.raises(carillon.JobFailed, match=r"'answer' races an ordinary timer.*sleep_async"):
            job.result(HANG)
        assert [entry.name for entry in job.journal()] == ["answer"]


def test_a_timeout_around_ordinary_work_is_no_error(app, work):
    @app.task
    async def question():
        await asyncio.gather(asyncio.wait_for(asyncio.sleep(0.1), DAY), current().wait_async("answer"))

    work(app, linger=0)
    eventually(question.enqueue().suspension)


def test_a_blocking_wait_beside_other_branches_is_an_error(app, work):
    @app.task
    async def blocking():
        async def wait():
            current().wait("answer")

        await asyncio.gather(wait(), asyncio.sleep(0))

    work(app)
    with pytest.raises(carillon.JobFailed, match=r"'answer' would block.*_async"):
        blocking.enqueue().result(HANG)
