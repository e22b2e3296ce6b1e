"""What follows the error of a step without a policy, and what a step waits for after any failure."""

import asyncio
import contextlib
import errno
import json
import logging
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest
from support import HANG, eventually
from test_durable import DAY, states_of, task_group

import carillon
from carillon import current
from carillon._durable import copies, scheduler
from carillon._durable.store import ServerStore


class Response:
    def __init__(self):
        self.status_code, self.token = 402, "secret"


class OutOfStock(LookupError):
    def __init__(self, *, sku):
        super().__init__(f"no {sku}")
        self.sku, self.price, self.response, self.lock = sku, Decimal("1.10"), Response(), threading.Lock()


class Shop:
    """Lists the calls of its functions. The first calls of ship fail."""

    def __init__(self, failures=1):
        self.calls, self.failures = [], failures

    def ship(self):
        self.calls.append("ship")
        if self.calls.count("ship") <= self.failures:
            raise OutOfStock(sku="tea")

    def refund(self):
        self.calls.append("refund")


@pytest.mark.parametrize("force_replay", [False, True])
@pytest.mark.parametrize("ending", ["sleep", "raise"])
def test_a_refunded_order_never_ships(app, carillon_server, ending, force_replay):
    shop, seen = Shop(), set()

    @app.task
    def order():
        job = current()
        try:
            job.run("ship", shop.ship)
        except OutOfStock as error:
            seen.add((type(error), str(error), error.sku, error.price, repr(error.response), hasattr(error, "lock")))
            job.run("refund", shop.refund)
            if ending == "raise":
                raise
            job.sleep("settle", 60)

    carillon_server.work(app, force_replay=force_replay)
    job = order.enqueue()
    carillon_server.advance(61)
    if ending == "raise":
        assert job.state() == "dead"
        job.requeue()
        carillon_server.advance(1)
    assert job.state() == ("dead" if ending == "raise" else "succeeded") and shop.calls == ["ship", "refund"]
    assert seen == {(OutOfStock, "no tea", "tea", Decimal("1.10"), "namespace(status_code=402)", False)}


def test_a_copy_keeps_what_handlers_test():
    class Local(OSError):
        def __str__(self):
            return self.args[1].upper()

    def copy(error):
        return copies.build(json.loads(json.dumps(copies.describe(error))))

    missing = copy(FileNotFoundError(errno.ENOENT, "gone", "a.txt"))
    assert (type(missing), missing.errno, missing.filename, str(missing)) == (FileNotFoundError, 2, "a.txt", "[Errno 2] gone: 'a.txt'")
    assert isinstance(local := copy(Local(1, "down")), Local) and str(local) == "DOWN"
    (wrapper := ValueError(object())).__cause__ = KeyError("sku")
    assert str(copy(wrapper)) == str(wrapper) and copy(wrapper).__cause__.args == ("sku",)
    assert copy(carillon.RetryAfter(7)).delay == 7
    assert copy(json.JSONDecodeError("bad", "{", 1)).pos == 1
    description = copies.describe(OutOfStock(sku="x" * (1 << 20)))
    assert len(json.dumps(description)) < 64 << 10 and "secret" not in json.dumps(description)
    description["types"][0] = "removed:OutOfStock"
    assert isinstance(unknown := copies.build(description), LookupError) and type(unknown).__name__ == "OutOfStock"
    if sys.version_info >= (3, 11):
        group = copy(ExceptionGroup("both", [OutOfStock(sku="tea"), OSError()]))  # noqa: F821 (It is new in 3.11.)
        assert group.subgroup(OutOfStock).exceptions[0].sku == "tea"


@pytest.mark.parametrize(("unit", "kept"), [("x", 8192), (b"\xff", 8192), ("\U0001f375", 256)])
def test_a_copy_keeps_bytes_and_the_beginning_of_long_values(unit, kept):
    error = subprocess.CalledProcessError(3, "ship", output=unit * 9000, stderr=b"no stock\n")
    copy = copies.build(json.loads(json.dumps(copies.describe(error))))
    assert (copy.returncode, copy.stderr, copy.stdout) == (3, b"no stock\n", unit * kept)


def test_a_retry_loop_repeats_no_try_and_keeps_its_key(app, carillon_server):
    shop, keys, name = Shop(failures=2), set(), "é" * 64

    @app.task
    def order():
        job = current()
        for turn in range(5):
            try:
                return job.run(name, lambda result: keys.add(job.durable_key()) or shop.ship() or result, turn)
            except OutOfStock:
                job.sleep(f"pause {turn}", 60)

    carillon_server.work(app, force_replay=True)
    job = order.enqueue()
    carillon_server.advance(600)
    assert job.result(0) == 2 and shop.calls == ["ship"] * 3 and len(keys) == 1


def test_a_task_that_catches_the_error_and_returns_records_it(app, work):
    @app.task
    def order():
        with contextlib.suppress(OutOfStock):
            current().run("ship", Shop().ship)

    work(app)
    (job := order.enqueue()).result(HANG)
    assert [(entry.state, entry.error) for entry in job.journal()] == [("failed", "no tea")]


async def settled(*calls):
    for error in filter(None, await asyncio.gather(*calls, return_exceptions=True)):
        raise error


@pytest.mark.parametrize("combine", [asyncio.gather, task_group, settled])
def test_an_uncaught_error_is_retried_although_another_branch_goes_on(app, work, combine):
    shop = Shop()

    @app.task(retry=carillon.Retry(max_attempts=2, first_delay=0.01))
    async def order():
        job, has_failed = current(), asyncio.Event()

        async def ship():
            try:
                await job.run_async("ship", shop.ship)
            finally:
                has_failed.set()

        async def bill():
            await job.run_async("bill", has_failed.wait)
            await job.run_async("mail", int)

        await combine(ship(), bill())

    work(app)
    order.enqueue().result(HANG)
    assert shop.calls == ["ship", "ship"]


def test_an_uncaught_error_is_retried_although_a_sibling_calls_during_a_slow_finally(app, work):
    shop = Shop()

    @app.task(retry=carillon.Retry(max_attempts=2, first_delay=0.01))
    async def order():
        job, has_failed, is_mailing = current(), asyncio.Event(), asyncio.Event()

        async def bill():
            await job.run_async("bill", has_failed.wait)
            is_mailing.set()
            await job.run_async("mail", int)

        try:
            await asyncio.gather(job.run_async("ship", shop.ship), bill())
        finally:
            has_failed.set()
            await is_mailing.wait()
            await ordinary_work(app)

    work(app)
    order.enqueue().result(HANG)
    assert shop.calls == ["ship", "ship"]


async def ordinary_work(app):
    """Takes longer than a step would need to begin."""
    for _ in range(10):
        await app.client.handle(current().job_id).state_async()


@pytest.mark.parametrize("is_caught", [False, True])
def test_an_error_is_recorded_only_after_it_has_been_read(app, work, is_caught):
    shop = Shop()

    @app.task(retry=carillon.Retry(max_attempts=2, first_delay=0.01))
    async def order():
        job = current()
        shipment = asyncio.create_task(job.run_async("ship", shop.ship))
        await asyncio.wait([shipment])
        await job.run_async("mail", int)
        if is_caught and shipment.exception():
            await job.run_async("refund", shop.refund)
        await shipment

    work(app)
    job = order.enqueue()
    with pytest.raises(carillon.JobFailed) if is_caught else contextlib.nullcontext():
        job.result(HANG)
    assert shop.calls == ["ship", "refund" if is_caught else "ship"]


@pytest.mark.parametrize("is_caught", [False, True])
def test_a_pool_records_an_error_only_for_work_that_was_submitted_after_it(app, work, is_caught):
    shop, is_submitted = Shop(), threading.Event()

    @app.task(retry=carillon.Retry(max_attempts=2, first_delay=0.01))
    def order():
        job = current()
        with ThreadPoolExecutor(2) as pool:
            shipment = pool.submit(job.run, "ship", lambda: is_submitted.wait(HANG) and shop.ship())
            pool.submit(job.run, "bill", lambda: shipment.exception(HANG) is None)
            for name in ("mail", "archive"):
                pool.submit(job.run, name, int)
            is_submitted.set()
            if is_caught and shipment.exception():
                pool.submit(job.run, "refund", shop.refund)
            shipment.result()

    work(app)
    job = order.enqueue()
    with pytest.raises(carillon.JobFailed) if is_caught else contextlib.nullcontext():
        job.result(HANG)
    assert shop.calls == ["ship", "refund" if is_caught else "ship"]


@pytest.mark.parametrize("fails_during", ["step", "ordinary work"])
def test_a_refund_waits_for_a_charge_that_follows_ordinary_work(app, work, fails_during):
    effects = []

    @app.task
    async def order():
        job, may_fail, is_refunding = current(), asyncio.Event(), threading.Event()

        async def until_refund():
            may_fail.set()
            await asyncio.to_thread(is_refunding.wait, HANG)

        async def pay():
            await job.run_async("authorize", until_refund if fails_during == "step" else int)
            await until_refund()
            await ordinary_work(app)
            await job.run_async("charge", effects.append, "charge")

        async def reserve():
            await may_fail.wait()
            Shop().ship()

        try:
            await asyncio.gather(pay(), job.run_async("reserve", reserve))
        except OutOfStock:
            is_refunding.set()
            await job.run_async("refund", effects.append, "refund")

    work(app)
    order.enqueue().result(HANG)
    assert effects == ["charge", "refund"]


def test_a_refund_does_not_wait_for_ever_for_ordinary_work(app, work, monkeypatch):
    monkeypatch.setattr(scheduler, "ORDINARY_WORK_LIMIT", 0.05)
    shop = Shop()

    @app.task
    async def order():
        job, is_refunding, refunded = current(), asyncio.Event(), asyncio.get_running_loop().create_future()

        async def watch():
            await job.run_async("subscribe", is_refunding.wait)
            await refunded

        try:
            await asyncio.gather(watch(), job.run_async("ship", shop.ship))
        except OutOfStock:
            is_refunding.set()
            refunded.set_result(await job.run_async("refund", shop.refund))

    work(app)
    order.enqueue().result(HANG)
    assert shop.calls == ["ship", "refund"]


def test_an_error_that_wins_a_race_wins_the_replay_although_it_is_recorded_later(app, carillon_server):
    winners = []

    @app.task
    async def order():
        job, is_decided = current(), asyncio.Event()
        ship, slow = (asyncio.create_task(job.run_async(*step)) for step in (("ship", Shop().ship), ("slow", is_decided.wait)))
        done, _ = await asyncio.wait([ship, slow], return_when=asyncio.FIRST_COMPLETED)
        winners.append(ship in done and type(ship.exception()))
        is_decided.set()
        await slow
        await job.sleep_async("settle", 60)

    carillon_server.work(app)
    job = order.enqueue()
    carillon_server.advance(61)
    assert list(states_of(job)) == ["slow", "ship", "settle"] and winners == [OutOfStock] * 2


def test_a_snooze_is_not_compensated(app, carillon_server):
    shop = Shop(failures=0)

    def ship():
        if current().attempt == 1:
            raise carillon.Snooze(60)
        shop.ship()

    @app.task
    def order():
        try:
            current().run("ship", ship)
        except Exception:
            current().run("refund", shop.refund)

    carillon_server.work(app)
    order.enqueue()
    carillon_server.advance(61)
    assert shop.calls == ["ship"]


def test_a_refund_waits_for_a_charge_that_another_branch_calls_directly_after_a_step(app, work):
    effects = []

    @app.task
    async def order():
        job, is_refunding = current(), asyncio.Event()

        async def charge():
            await ordinary_work(app)
            effects.append("charge")

        async def pay():
            await job.run_async("authorize", is_refunding.wait)
            await job.run_async("charge", charge)

        try:
            await asyncio.gather(pay(), job.run_async("reserve", Shop().ship))
        except OutOfStock:
            is_refunding.set()
            await job.run_async("refund", effects.append, "refund")

    work(app)
    order.enqueue().result(HANG)
    assert effects == ["charge", "refund"]


def test_a_refund_waits_for_the_charge_although_its_branch_was_in_another_step_at_the_failure(app, work):
    effects = []

    @app.task
    async def order():
        job, has_failed, is_refunding = current(), asyncio.Event(), asyncio.Event()

        async def charge():
            await is_refunding.wait()
            await ordinary_work(app)
            effects.append("charge")

        async def deliver():
            reservation = asyncio.create_task(job.run_async("reserve", Shop().ship))
            reservation.add_done_callback(lambda _: has_failed.set())
            await job.run_async("render", has_failed.wait)
            if reservation.exception():
                is_refunding.set()
                await job.run_async("refund", effects.append, "refund")

        await asyncio.gather(job.run_async("charge", charge), deliver())

    work(app)
    order.enqueue().result(HANG)
    assert effects == ["charge", "refund"]


def test_a_refund_waits_for_the_retries_of_the_charge(app, carillon_server):
    charge = Shop()

    @app.task
    async def order():
        job = current()
        try:
            await asyncio.gather(
                job.with_policy(initial_backoff=DAY).run_async("charge", charge.ship), job.run_async("reserve", Shop().ship)
            )
        except OutOfStock:
            await job.run_async("refund", charge.refund)

    carillon_server.work(app)
    order.enqueue()
    carillon_server.advance(DAY + 1)
    assert charge.calls == ["ship", "ship", "refund"]


def test_a_refund_waits_for_the_charge_in_another_thread(app, work):
    effects, is_charging, may_charge = [], threading.Event(), threading.Event()

    @app.task
    def order():
        job = current()
        with ThreadPoolExecutor() as pool:
            pool.submit(job.run, "charge", lambda: is_charging.set() or (may_charge.wait(HANG) and effects.append("charge")))
            try:
                pool.submit(job.run, "reserve", lambda: is_charging.wait(HANG) and Shop().ship()).result()
            except OutOfStock:
                job.run("refund", effects.append, "refund")

    work(app)
    job = order.enqueue()
    eventually(lambda: "reserve" in states_of(job))
    may_charge.set()
    job.result(HANG)
    assert effects == ["charge", "refund"]


@pytest.fixture
def after_old_sdk(app, carillon_server, monkeypatch):
    """Returns a job of a task, whose journal begins with a step and a sleep as version 0.5.0 records them."""

    def start(step, task):
        record = ServerStore.record

        @app.task
        def order():
            return task(current()) if current().attempt > 1 else (current().run(step, int), current().sleep("settle", 60))

        carillon_server.work(app)
        with monkeypatch.context() as patch:
            patch.setattr(ServerStore, "record", lambda store, item: record(store, {**item, "recordsFailures": False}))
            job = order.enqueue()
            carillon_server.advance(1)
        carillon_server.advance(DAY)
        return job

    return start


@pytest.mark.parametrize("caught", [Exception, OutOfStock, (OSError, OutOfStock)])
def test_an_old_journal_with_a_refund_replays_the_refund(after_old_sdk, caught):
    shop = Shop(failures=0)

    def order(job):
        try:
            return job.run("ship", shop.ship)
        except caught if shop else OSError:  # noqa: B030 (The class is computed on purpose.)
            job.run("refund", shop.refund)
            job.sleep("settle", 60)
            job.sleep("archive", 60)
            return "refunded"

    assert after_old_sdk("refund", order).result(0) == "refunded" and shop.calls == []


def test_a_step_that_was_added_before_the_entries_of_an_old_journal_runs_once(after_old_sdk):
    shop = Shop(failures=0)

    def order(job):
        try:
            job.run("ship", shop.ship)
            job.run("bill", int)
        except Exception as error:
            logging.getLogger("shop").exception("cannot ship: %s", error)
            job.run("refund", shop.refund)
            raise
        job.sleep("settle", 60)

    assert after_old_sdk("bill", order).state() == "succeeded" and shop.calls == ["ship"]


def test_a_step_does_not_run_if_only_its_lost_error_could_explain_an_old_journal(after_old_sdk):
    shop = Shop(failures=0)

    def order(job):
        try:
            job.run("ship", shop.ship)
        except OutOfStock as error:
            if getattr(error, "sku", "") != "tea":
                raise
            job.run("refund", shop.refund)

    with pytest.raises(carillon.JobFailed, match=r"'ship' was not run.*'refund'.*give it a policy"):
        after_old_sdk("refund", order).result(0)
    assert shop.calls == []


ERROR_TESTS = {
    "message": lambda error: "tea" in str(error),
    "attribute": lambda error: getattr(error, "sku", "") == "tea",
    "class": lambda error: isinstance(error, OutOfStock),
}


@pytest.mark.parametrize("tested", ERROR_TESTS)
def test_a_step_does_not_run_after_an_old_refund_if_the_task_examines_any_error(after_old_sdk, tested):
    shop = Shop(failures=0)

    def order(job):
        try:
            job.run("ship", shop.ship)
        except Exception as error:
            if not ERROR_TESTS[tested](error):
                raise
            job.run("refund", shop.refund)

    with pytest.raises(carillon.JobFailed, match=r"'ship' was not run.*'refund'.*give it a policy"):
        after_old_sdk("refund", order).result(0)
    assert shop.calls == []
