"""Step policies, recorded failures, and cleaning up after a cancellation."""

import asyncio
import contextlib
import contextvars
import itertools
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from support import HANG, binary, eventually, outcomes_of, run
from test_durable import DAY, task_group

import carillon
from carillon import current
from carillon.testing import EPOCH


def fail(error):
    raise error


def test_a_step_is_retried_with_its_key_and_backoff_and_the_task_sees_nothing(app, carillon_server):
    calls = []

    def ship():
        calls.append((round((carillon_server.now() - EPOCH).total_seconds()), current().durable_key()))
        return "label" if len(calls) == 5 else fail(carillon.RetryAfter(7) if len(calls) == 4 else OSError())

    @app.task(retry=carillon.Retry(max_attempts=1))
    def order():
        return current().with_policy(max_attempts=5, initial_backoff=100, max_backoff=300).run("ship", ship)

    carillon_server.work(app)
    job = order.enqueue()
    carillon_server.advance(1000)
    assert job.result(0) == "label" and job.journal()[0].failures == 4
    assert [when for when, _ in calls] == [0, 100, 300, 600, 607] and len({key for _, key in calls}) == 1


def test_a_short_retry_delay_stays_in_memory(app, work):
    errors = [OSError(), OSError()]

    @app.task
    def order():
        return current().with_policy(initial_backoff=0.01).run("ship", lambda: fail(errors.pop()) if errors else "label")

    work(app, linger=30)
    assert (job := order.enqueue()).result(HANG) == "label" and outcomes_of(app.client, job) == ["succeeded"]


@pytest.mark.parametrize(("error", "attempts"), [(OSError("naïve\0 <b>"), 3), (carillon.NonRetryable("naïve\0 <b>"), 1)])
def test_every_attempt_gets_the_same_failure_and_a_requeue_never_ships_after_the_refund(app, carillon_server, error, attempts):
    effects, seen = [], set()

    @app.task
    def order():
        job = current()
        try:
            job.with_policy().run("ship", lambda: effects.append("ship") or fail(error))
        except carillon.StepFailed as failed:
            seen.add((failed.step, failed.message, failed.error_type, failed.attempts, failed.timed_out))
            job.run("refund", effects.append, "refund")
            job.sleep("settle", 60)
            raise

    carillon_server.work(app)
    job = order.enqueue()
    for _ in range(2):
        carillon_server.advance(3600)
        with pytest.raises(carillon.JobFailed, match=f"is dead: the durable step 'ship' failed after {attempts} attempt"):
            job.result(0)
        job.requeue()
    assert effects == ["ship"] * attempts + ["refund"]
    assert seen == {("ship", "naïve\ufffd <b>", type(error).__name__, attempts, False)}


@pytest.mark.parametrize("combine", [asyncio.gather, task_group])
def test_a_requeue_repeats_the_step_whose_failure_ended_the_job(app, work, combine):
    errors = [OSError()]

    @app.task
    async def order():
        return await combine(current().with_policy(max_attempts=1).run_async("ship", lambda: fail(errors.pop()) if errors else "label"))

    work(app)
    with pytest.raises(carillon.JobFailed, match="'ship' failed after 1 attempt: OSError"):
        (job := order.enqueue()).result(HANG)
    assert outcomes_of(app.client, job) == ["failed_final"]
    job.requeue()
    assert job.result(HANG) == ["label"]


def test_a_branch_that_has_not_begun_does_not_run_after_the_failure(app, work):
    errors, ran = [OSError()], []

    @app.task
    async def order():
        steps, limit = current().with_policy(max_attempts=1), asyncio.Semaphore(1)

        async def ship(name):
            async with limit:
                await steps.run_async(name, lambda: fail(errors.pop()) if errors else ran.append(name))

        await asyncio.gather(ship("a"), ship("b"))

    work(app)
    with pytest.raises(carillon.JobFailed, match="'a' failed"):
        (job := order.enqueue()).result(HANG)
    assert not ran
    job.requeue()
    job.result(HANG)
    assert ran == ["a", "b"]


def test_a_function_is_stopped_at_its_timeout(app, work):
    def spin():
        while True:
            with contextlib.suppress(Exception):
                time.sleep(0.005)

    @app.task
    async def order():
        steps, seen = current().with_policy(max_attempts=2, initial_backoff=0, timeout=0.05), []
        for call in (steps.run_async("async", asyncio.Event().wait), asyncio.to_thread(steps.run, "plain", spin)):
            with pytest.raises(carillon.StepFailed, match=r"timed out after 0\.05s") as failed:
                await call
            seen.append([failed.value.attempts, failed.value.timed_out])
        return seen

    work(app)
    assert order.enqueue().result(HANG) == [[2, True]] * 2


def test_the_retry_of_a_step_waits_for_the_threads_of_a_function_that_has_timed_out(app, work):
    events, cancelled = [], threading.Event()

    def block():
        events.append("began")
        cancelled.wait(HANG)
        threading.Event().wait(0.3)  # A retry that did not wait would begin in this time.
        events.append("ended")

    async def function():
        if events:
            return events.append("retry")
        try:
            await asyncio.to_thread(block)
        finally:
            cancelled.set()

    @app.task
    async def order():
        await current().with_policy(max_attempts=5, initial_backoff=0, timeout=1).run_async("ship", function)

    work(app)
    order.enqueue().result(HANG)
    assert events == ["began", "ended", "retry"]


def test_a_subprocess_that_dies_just_before_the_stop_is_no_failure_of_the_step(app, work):
    def ship():
        threading.Timer(0.01, worker.stop).start()
        raise subprocess.CalledProcessError(-15, "ship")

    @app.task
    def order():
        current().with_policy(max_attempts=1).run("ship", ship)

    worker = work(app, concurrency=1, grace=3600)
    job = order.enqueue()
    eventually(lambda: outcomes_of(app.client, job) == ["released"])
    assert job.journal() == []


def test_a_stop_is_no_failure_of_the_step(app, work):
    started = threading.Event()

    @app.task
    def order():
        current().with_policy(max_attempts=1).run("ship", lambda: started.set() or (current().cancelled.wait(HANG) and fail(OSError())))

    worker, job = work(app, concurrency=1), order.enqueue()
    assert started.wait(HANG)
    worker.stop()
    eventually(lambda: outcomes_of(app.client, job) == ["released"])
    assert job.journal() == []


def test_the_limits_of_a_policy(app, work):
    invalid = {
        "max_attempts": (0, 1_000_001),
        "initial_backoff": (-1, 7 * DAY + 1),
        "max_backoff": (0.999, 7 * DAY + 1),
        "timeout": (0, 30 * DAY + 1),
    }

    @app.task(retry=carillon.Retry(max_attempts=1))
    def limits():
        for option, values in invalid.items():
            for value in values:
                with pytest.raises(ValueError, match=option):
                    current().with_policy(**{option: value})
        week = timedelta(days=7)
        return current().with_policy(max_attempts=1_000_000, initial_backoff=week, max_backoff=week, timeout=30 * DAY).run("a", int)

    work(app)
    assert limits.enqueue().result(HANG) == 0


def test_suspensions_and_new_steps_use_no_attempts(app, carillon_server):
    left = []

    @app.task(retry=carillon.Retry(max_attempts=3))
    def order():
        job = current()
        for n in range(4):
            job.sleep(str(n), 60)
        left.append(job.attempts_left())
        if len(left) == 2:
            job.run("progress", int)
            left.append(job.attempts_left())
        raise OSError

    carillon_server.work(app)
    job = order.enqueue()
    carillon_server.advance(3600)
    assert left == [2, 1, 2, 1, 0] and job.state() == "dead"


@pytest.mark.parametrize("force_replay", [False, True])
def test_a_cancelled_task_cleans_up(app, carillon_server, force_replay, caplog):
    effects, errors = [], [OSError()]

    @app.task
    def parcel():
        current().wait("never")

    @app.task(cleanup_timeout=2 * DAY)
    async def order():
        job = current()
        await job.run_async("charge", effects.append, "charge")
        child = await job.start_async("parcel", parcel.job())
        retry = job.with_policy(initial_backoff=DAY).run_async("ship", fail, OSError())
        waits = job.wait_async("approved"), job.sleep_async("timer", DAY), child.result_async(), retry
        outcomes = await asyncio.gather(*waits, return_exceptions=True)
        assert [type(error) for error in outcomes] == [carillon.Cancelled] * 4
        try:
            raise outcomes[0]
        finally:
            await job.sleep_async("settle", DAY)
            await job.run_async("refund", lambda: fail(errors.pop()) if errors else effects.append("refund"))

    carillon_server.work(app, force_replay=force_replay)
    job = order.enqueue()
    carillon_server.advance(60)
    job.cancel()
    carillon_server.advance(60)
    assert job.suspension().name == "settle"
    carillon_server.advance(DAY)
    assert job.state() == "cancelled" and effects == ["charge", "refund"]
    assert "cancellation" in [entry.kind for entry in job.journal()]


def test_a_running_function_finishes_and_the_next_call_raises_cancelled(app, work):
    started, is_cancelled, traces = threading.Event(), threading.Event(), []

    @app.task(cleanup_timeout=DAY)
    def order():
        job = current()
        traces.append([job.run("charge", lambda: started.set() or is_cancelled.wait(HANG))])
        try:
            job.run("ship", traces[-1].append, "shipped")
        except carillon.Cancelled:
            traces[-1].append(job.run("refund", str, "refunded"))
            job.sleep("settle", 0.2)
            raise

    work(app, linger=0)
    job = order.enqueue()
    assert started.wait(HANG)
    job.cancel()
    is_cancelled.set()
    eventually(lambda: job.state() == "cancelled")
    assert [trace for trace, _ in itertools.groupby(traces)] == [[True, "refunded"]]


@pytest.mark.parametrize("force_replay", [False, True])
@pytest.mark.parametrize("reads_outcome", [False, True])
def test_a_cancellation_that_only_an_unread_branch_got_is_raised_again(app, carillon_server, force_replay, reads_outcome):
    effects = []

    @app.task(cleanup_timeout=DAY)
    async def auction():
        job = current()
        bid = asyncio.create_task(job.wait_async("bid"))
        await asyncio.wait([bid, asyncio.create_task(job.sleep_async("deadline", DAY))], return_when=asyncio.FIRST_COMPLETED)
        try:
            if reads_outcome:
                await bid
            await job.run_async("sell", effects.append, "sell")
        except carillon.Cancelled:
            await job.run_async("withdraw", effects.append, "withdraw")
            await job.run_async("notify", effects.append, "notify")

    carillon_server.work(app, force_replay=force_replay)
    job = auction.enqueue()
    carillon_server.advance(60)
    job.cancel()
    carillon_server.advance(60)
    assert job.state() == "cancelled" and effects == ["withdraw", "notify"]


def test_the_loser_of_a_race_does_not_swallow_a_cancellation(app, work):
    started, is_cancelled, effects = threading.Event(), threading.Event(), []

    @app.task(cleanup_timeout=DAY)
    async def order():
        job = current()
        branches = [asyncio.create_task(call) for call in (job.wait_async("packed"), job.sleep_async("cutoff", 0))]
        await asyncio.wait(branches, return_when=asyncio.FIRST_COMPLETED)
        await job.run_async("charge", asyncio.to_thread, lambda: started.set() or is_cancelled.wait(HANG))
        try:
            await job.run_async("ship", effects.append, "ship")
        except carillon.Cancelled:
            await job.sleep_async("settle", 0.2)
            await job.run_async("refund", effects.append, "refund")

    work(app, linger=0)
    job = order.enqueue()
    assert started.wait(HANG)
    job.cancel()
    is_cancelled.set()
    eventually(lambda: job.state() == "cancelled")
    assert effects == ["refund"]


def test_calls_that_raised_cancelled_can_be_made_again(app, carillon_server):
    keys, traces = [], set()

    def refund():
        keys.append(current().durable_key())
        return fail(OSError()) if len(keys) == 1 else "refunded"

    async def finish(call):
        try:
            return await call()
        except carillon.Cancelled:
            return "again", await call()

    @app.task(cleanup_timeout=3 * DAY)
    async def order():
        job = current()
        steps = job.with_policy(initial_backoff=DAY)
        outcomes = await asyncio.gather(finish(lambda: steps.run_async("refund", refund)), finish(lambda: job.sleep_async("nap", DAY)))
        traces.add(tuple(outcomes))
        await finish(lambda: job.sleep_async("settle", DAY))

    carillon_server.work(app, force_replay=True)
    job = order.enqueue()
    carillon_server.advance(60)
    job.cancel()
    carillon_server.advance(2 * DAY + 60)
    assert job.state() == "cancelled" and traces == {(("again", "refunded"), ("again", None))}
    assert len(keys) == 2 and keys[0] == keys[1]


def cancel_current_job(app):
    app.client.handle(current().job_id).cancel()


def test_a_cancellation_does_not_interrupt_the_compensations_for_a_failed_child(app, carillon_server):
    effects = []

    @app.task
    def parcel():
        raise carillon.NonRetryable("no courier")

    @app.task(cleanup_timeout=DAY)
    def order():
        job = current()
        try:
            job.start("parcel", parcel.job()).result()
        except carillon.JobFailed:
            job.run("refund", cancel_current_job, app)
            job.run("release", effects.append, "release")

    carillon_server.work(app)
    job = order.enqueue()
    carillon_server.advance(60)
    assert job.state() == "cancelled" and effects == ["release"]


def test_an_interrupted_step_is_named(app, carillon_server):
    @app.task(cleanup_timeout=DAY)
    def order():
        try:
            current().run("work", cancel_current_job, app)
        finally:
            current().run("unlock", int)

    carillon_server.work(app)
    job = order.enqueue()
    carillon_server.advance(60)
    explanation = run(binary(), "jobs", "explain", job.id, env={"CARILLON_ADDR": carillon_server.address})
    assert 'interrupted the durable call "unlock"' in explanation


def test_a_renamed_step_receives_the_cancellation_of_its_predecessor(app, carillon_server):
    effects = []

    @app.task(cleanup_timeout=DAY)
    def order():
        job = current()
        job.run("charge", cancel_current_job, app)
        try:
            job.run(f"ship {job.attempt}", effects.append, "ship")
        except carillon.Cancelled:
            job.run("refund", effects.append, "refund")
            job.sleep("settle", 60)

    carillon_server.work(app)
    job = order.enqueue()
    carillon_server.advance(600)
    assert job.state() == "cancelled" and effects == ["refund"]


def test_every_thread_of_a_plain_task_is_cancelled_after_the_running_functions(app, carillon_server):
    effects, is_charging, is_packed = [], threading.Event(), threading.Event()

    def branch(first, function, second):
        job = current()
        try:
            job.run(first, function)
            is_packed.set()
            job.run(second, effects.append, second)
        except carillon.Cancelled:
            job.run(f"undo {first}", effects.append, f"undo {first}")

    def charge():
        is_charging.set()
        is_packed.wait(HANG)
        effects.append("charge")

    def pack():
        is_charging.wait(HANG)
        cancel_current_job(app)

    @app.task(cleanup_timeout=DAY)
    def order():
        with ThreadPoolExecutor() as pool:
            for arguments in ("charge", charge, "invoice"), ("pack", pack, "ship"):
                pool.submit(contextvars.copy_context().run, branch, *arguments)
        current().sleep("settle", 60)

    carillon_server.work(app)
    job = order.enqueue()
    carillon_server.advance(600)
    assert job.state() == "cancelled" and effects[0] == "charge" and sorted(effects[1:]) == ["undo charge", "undo pack"]


def test_a_cancel_can_skip_the_cleanup(app, carillon_server):
    @app.task(cleanup_timeout=DAY)
    def order():
        try:
            current().wait("approved")
        finally:
            current().run("refund", int)

    carillon_server.work(app)
    job = order.enqueue()
    carillon_server.advance(1)
    job.cancel(skip_cleanup=True)
    carillon_server.advance(1)
    assert job.state() == "cancelled" and [entry.name for entry in job.journal()] == ["approved"]
