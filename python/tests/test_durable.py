"""Durable steps, signals and children."""

import asyncio
import base64
import contextlib
import hashlib
import sqlite3
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import timedelta

import durable_tasks
import pytest
from support import HANG, Reply, binary, eventually, execution_of, outcomes_of, run

import carillon
from carillon import current
from carillon.testing import EPOCH

DAY = 86400
TWO_ATTEMPTS = carillon.Retry(max_attempts=2, first_delay=0.01)


@dataclass
class Payment:
    cents: int


@pytest.fixture
def effects(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return lambda: sorted((tmp_path / "effects").read_text().splitlines())


def states_of(job):
    return {entry.name: entry.state for entry in job.journal() if entry.kind != "signal"}


@pytest.mark.parametrize("processes", [None, 1])
def test_orders_are_fulfilled_or_refunded(carillon_server, effects, processes, caplog):
    carillon_server.work(durable_tasks.app, processes=processes)
    tasks = [durable_tasks.fulfil, durable_tasks.fulfil_async]
    early, late, declined, ignored = ([task.enqueue(order) for task in tasks] for order in "abcd")
    for job in early:
        job.signal("approved")
    carillon_server.advance(3600)
    assert [job.suspension().signals for job in late] == [["approved"]] * 2
    for job in late + declined:
        job.signal("approved", job in late)
    carillon_server.advance(6 * DAY)
    assert [job.suspension().name for job in early + late] == ["settle"] * 4
    carillon_server.advance(2 * DAY)
    results = ["ship a", "ship b", "refund charge c", "refund charge d"]
    assert [[job.result(0) for job in jobs] for jobs in (early, late, declined, ignored)] == [[result] * 2 for result in results]
    assert effects() == sorted(2 * (results + [f"charge {order}" for order in "abcd"]))
    assert states_of(ignored[0]) == {"charge": "done", "approved": "timed_out", "refund": "done"}
    assert "failed" not in caplog.text


def test_a_month_passes_on_the_virtual_clock(app, carillon_server):
    @app.task
    def bill(week: int) -> Payment:
        current().sleep("week", timedelta(weeks=week))
        return Payment(week)

    @app.task
    def subscribe() -> list:
        job = current()
        deposit = job.wait("deposit", payload_type=Payment)
        bills = [job.start(f"week {week}", bill.job(week)) for week in (2, 1)]
        assert job.first("too soon", bills, timeout=DAY) is None
        assert job.first("earliest", bills).result() == Payment(1)
        assert job.gather(bills) == [Payment(2), Payment(1)]
        assert job.wait_any("silence", ["renew", "quit"], timeout=1) is None
        job.sleep("end", EPOCH + timedelta(days=60))
        assert job.wait_any("choice", ["renew", "quit"]) == carillon.Signal("quit", "moving")
        return [deposit.cents, job.start("close", app.workflow(bill.step(), payload=0)).result()]

    carillon_server.work(app, concurrency=1)
    job = subscribe.enqueue()
    carillon_server.advance(30 * DAY)
    assert job.suspension().deadline is None
    job.signal("deposit", Payment(5), payload_type=Payment)
    job.signal("deposit", Payment(5), payload_type=Payment)
    with pytest.raises(carillon.CarillonError, match="already_exists"):
        job.signal("deposit", Payment(6), payload_type=Payment)
    carillon_server.advance(30 * DAY - 1)
    assert job.suspension().deadline == EPOCH + timedelta(days=60)
    app.client.signal_execution(execution_of(app.client, job)["id"], "quit", "moving")
    carillon_server.advance(2)
    assert job.result(0) == [5, {"cents": 0}] and job.suspension() is None
    with pytest.raises(carillon.CarillonError, match="failed_precondition"):
        job.signal("renew")


def test_a_crash_repeats_no_recorded_step(app, queue, work, effects, monkeypatch):
    monkeypatch.setattr(durable_tasks.app, "client", app.client)
    work(durable_tasks.app, queues=queue, processes=1)
    durable_tasks.crash_after_each_step.options(queue=queue).enqueue().result(HANG)
    assert effects() == ["1", "2", "3"]


def test_d2_a_worker_that_has_lost_its_lease_is_refused_and_stops(make_app, lease_proxy, work):
    app, seen = make_app(lease_proxy.address), []

    @app.task(lease=30, retry=carillon.Retry(max_attempts=1, max_lost=1))
    def frozen():
        with contextlib.suppress(BaseException):
            seen.append(current().run("stale", lease_proxy.lose_leases, 30))
        with contextlib.suppress(BaseException):
            current().run("next", seen.append, "next")
        seen.append(current().cancelled.wait(HANG) and current().reason)

    work(app)
    job = lease_proxy.enqueue(frozen.job())
    assert eventually(lambda: seen) == ["lease_lost"] and job.state() == "dead" and job.journal() == []


def test_d5_one_slot_gathers_many_children_and_resumes_once(make_app, proxy, work):
    app = make_app(proxy.address)

    @app.task
    async def parent():
        job = current()
        children = await asyncio.gather(*(job.start_async(str(n), child.job(n)) for n in range(100)))
        return [outcome.error if isinstance(outcome, carillon.JobFailed) else outcome for outcome in await job.gather_async(children)]

    @app.task
    def child(n):
        if n == 7:
            raise carillon.NonRetryable("seven")
        return n

    work(app, concurrency=1)
    job = parent.enqueue()
    assert job.result(3 * HANG) == [*range(7), "seven", *range(8, 100)]
    assert outcomes_of(app.client, job) == ["snoozed", "succeeded"]
    assert len(proxy.bodies("RecordJournal")) < 100


def test_d7_new_code_inserts_a_step_and_swallows_the_sleep(app, carillon_server):
    ran, is_deployed = [], False

    @app.task
    def order():
        job = current()
        if is_deployed:
            job.run("new", ran.append, "new")
        job.run("old", ran.append, "old")
        job.wait("deployed")
        with contextlib.suppress(BaseException):
            job.sleep("settle", DAY)
        with contextlib.suppress(BaseException):
            job.run("last", ran.append, "last")
        return "done"

    carillon_server.work(app)
    job = order.enqueue()
    carillon_server.advance(1)
    is_deployed = True
    job.signal("deployed")
    carillon_server.advance(DAY - 1)
    assert ran == ["old", "new"] and job.suspension().name == "settle"
    carillon_server.advance(2)
    assert ran == ["old", "new", "last"] and job.result(0) == "done"


async def task_group(*calls):
    if sys.version_info >= (3, 11):
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(call) for call in calls]
        return [task.result() for task in tasks]
    tasks = list(map(asyncio.create_task, calls))
    try:
        return await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()


@pytest.mark.parametrize(("combine", "is_decorated"), [(asyncio.gather, False), (asyncio.gather, True), (task_group, False)])
def test_parallel_steps_finish_before_the_suspension(app, work, combine, is_decorated):
    ran = []

    async def parallel():
        job = current()

        async def slow():
            ran.append("slow")
            await asyncio.sleep(0.1)

        async def branch():
            await job.run_async("slow", slow)
            return await job.run_async("next", ran.append, "next")

        return await combine(job.wait_async("a"), job.wait_async("b"), branch())

    job = app.task((lambda: parallel()) if is_decorated else parallel).enqueue()
    work(app, linger=0)
    assert eventually(job.suspension).signals == ["a", "b"]
    assert states_of(job) == {"a": "pending", "b": "pending", "slow": "done", "next": "done"}
    job.signal("b", 2)
    job.signal("a", 1)
    assert job.result(HANG) == [1, 2, None] and ran == ["slow", "next"]


def test_steps_in_other_threads_finish_before_the_suspension(app, work, cleanup):
    pool, together, is_waiting = cleanup.enter_context(ThreadPoolExecutor(2)), threading.Barrier(3), threading.Event()

    def step():
        together.wait(HANG)
        return is_waiting.wait(HANG) and current().job_id

    @app.task
    def parallel():
        for name in "ab":
            pool.submit(current().run, name, step)
        together.wait(HANG)
        current().wait("never")

    work(app, linger=0)
    eventually((job := parallel.enqueue()).journal)
    is_waiting.set()
    eventually(job.suspension)
    assert [entry.result() for entry in job.journal() if entry.kind == "run"] == [job.id] * 2


def test_an_async_function_can_time_out_exit_and_be_interrupted(app, work):
    started, ran = threading.Event(), []

    async def until_cancelled():
        started.set()
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()

    @app.task
    async def interrupted():
        job = current()
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(job.run_async("step", asyncio.Event().wait), 0.01)
        with pytest.raises(SystemExit):
            await job.run_async("step", sys.exit)
        with contextlib.suppress(asyncio.CancelledError):
            await job.run_async("step", until_cancelled)
        with contextlib.suppress(BaseException):
            await job.run_async("next", ran.append, "next")

    # A worker with a free slot repeats its waiting claim when it stops, and could then lease and release the job a second time.
    worker, job = work(app, concurrency=1), interrupted.enqueue()
    assert started.wait(HANG)
    worker.stop()
    eventually(lambda: outcomes_of(app.client, job) == ["released"])
    assert states_of(job) == {"step": "done"} and not ran


def test_misuse_and_limits_make_a_dead_letter_even_if_swallowed(app, work):
    cases = {
        "used twice": lambda job: [job.run("a", int), job.run("a", int)],
        "limit is 256 KiB": lambda job: job.run("a", lambda: "x" * (256 << 10)),
        "object is not supported": lambda job: job.run("a", object),
        "1 to 128 bytes": lambda job: job.run("é" * 65, int),
        "cannot make durable calls": lambda job: job.run("a", job.sleep, "b", 1),
        "use run_async": lambda job: job.run("a", asyncio.sleep, 0),
        "recorded as a child": lambda job: job.start("a", text.job(1)).result() if job.attempt == 1 else job.run("a", int),
        "unique": lambda job: job.start("a", text.options(unique_key="k").job(1)),
        "idempotency_key": lambda job: job.start("a", text.options(idempotency_key="k").job(1)),
        "child 'a'": lambda job: job.gather([job.start("a", text.job(300_000))]),
        "100": lambda job: job.wait_any("a", map(str, range(101))),
        "2,?000": lambda job: asyncio.run(task_group(*(job.run_async(str(n), int) for n in range(2001)))),
    }

    @app.task
    def text(length):
        return "x" * length

    @app.task
    def misuse(case):
        with contextlib.suppress(BaseException):
            cases[case](current())

    work(app, linger=0)
    for case in cases:
        with pytest.raises(carillon.JobFailed, match=f"is dead: .*{case}"):
            (job := misuse.enqueue(case)).result(HANG)
        assert [outcome for outcome in outcomes_of(app.client, job) if outcome != "snoozed"] == ["failed_final"]


def test_every_attempt_gets_the_stored_values_from_all_pages(make_app, proxy, work):
    app, seen = make_app(proxy.address), []

    def pay(cents: int) -> Payment:
        return Payment(cents)

    @app.task
    def replay():
        job = current()
        large = [job.run(str(n), lambda: str(job.attempt) * 250_000)[0] for n in range(14)]
        seen.append((set(large), job.run("typed", pay, cents=job.attempt), job.run("plain", lambda: [1, 2])))
        if job.attempt == 1:
            raise carillon.Snooze(0)

    work(app)
    replay.enqueue().result(HANG)
    assert seen == [({"1"}, Payment(1), [1, 2])] * 2
    assert ["pageToken" in body for body in proxy.bodies("LoadJournal")] == [False, True]


def test_outages_are_retried_and_other_errors_fail_the_attempt(make_app, proxy, work):
    app, ran = make_app(proxy.address), []
    errors = [Reply(200, {"results": [{"error": {"code": code}}]}) for code in ("permission_denied", "unavailable")]

    def intercept(call):
        if call.method != "RecordJournal" or len(proxy.bodies(call.method)) > 3:
            return call.forward()
        return errors.pop(0) if errors else call.forward() and None

    @app.task(retry=TWO_ATTEMPTS)
    def charge():
        try:
            return current().run("charge", lambda: ran.append("charge") or len(ran))
        except Exception:
            ran.append("declined")

    proxy.intercept = intercept
    work(app)
    assert (job := charge.enqueue()).result(HANG) == 2 and ran == ["charge"] * 2
    assert outcomes_of(app.client, job) == ["failed", "succeeded"]
    assert base64.b64decode(proxy.bodies("RecordJournal")[3]["items"][0]["run"]["result"]) == b"2"


def test_middleware_sees_a_failed_step_but_no_suspension(make_app, work):
    seen = []

    @contextlib.contextmanager
    def observe(execution):
        try:
            yield
        except BaseException as error:
            seen.append(type(error))
        else:
            seen.append(None)

    app = make_app(middleware=[observe])

    @app.task(retry=TWO_ATTEMPTS)
    def typed():
        current().wait("paid", payload_type=Payment)

    work(app)
    eventually((job := typed.enqueue()).suspension)
    job.signal("paid", "a lot")
    with pytest.raises(carillon.JobFailed, match="must be Payment"):
        job.result(HANG)
    assert seen == [None, RuntimeError, RuntimeError]


def test_a_requeue_can_forget_a_failed_child(app, work):
    divisors = [0, 1]

    @app.task(retry=carillon.Retry(max_attempts=1))
    def child():
        return 1 // divisors.pop(0)

    @app.task(retry=carillon.Retry(max_attempts=1))
    def parent():
        return [current().run("kept", len, divisors), current().start("child", child.job()).result()]

    work(app)
    with pytest.raises(carillon.JobFailed, match="ZeroDivisionError"):
        (job := parent.enqueue()).result(HANG)
    with pytest.raises(carillon.CarillonError, match="typo"):
        job.requeue(forget="typo")
    job.requeue(forget="child")
    assert job.result(HANG) == [2, 1]
    with pytest.raises(carillon.CarillonError):
        job.requeue()


def test_the_keys_of_a_child_derive_from_its_key_scope(make_app, proxy, work):
    app, scopes = make_app(proxy.address), []

    def note_scopes(call):
        reply = call.forward()
        scopes.extend(lease["keyScope"] for lease in reply.body.get("claim", reply.body).get("leases", []) if "keyScope" in lease)
        return reply

    child = app.task(name="child")(lambda: current().run("ship", current().durable_key))
    parent = app.task(name="parent")(lambda: current().start("child", child.job()).result())
    proxy.intercept = note_scopes
    work(app)
    key = parent.enqueue().result(HANG)
    assert [key] == ["step:" + hashlib.sha256(f"{scope}\0ship".encode()).hexdigest()[:32] for scope in scopes]


def test_once_applies_each_step_once(app, work, cleanup):
    database = cleanup.enter_context(contextlib.closing(sqlite3.connect(":memory:", check_same_thread=False)))
    database.executescript(run(binary(), "outbox", "schema", "--database", "sqlite"))
    applied, failures = [], iter([True, False])

    def write(fails):
        carillon.once(database, lambda cursor: applied.append(current().durable_key()))
        if fails:
            raise OSError

    @app.task
    def steps():
        with contextlib.suppress(OSError):
            current().run("a", write, True)
        current().run("a", write, False)
        current().with_policy(initial_backoff=0).run("b", lambda: write(next(failures)))
        return current().id

    work(app)
    id = steps.enqueue().result(HANG)
    assert applied == ["step:" + hashlib.sha256(f"{id}\0{name}".encode()).hexdigest()[:32] for name in "ab"]
    assert {row[0] for row in database.execute("SELECT id FROM carillon_once")} == {f"key/{key}" for key in applied}
