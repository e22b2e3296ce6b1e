import asyncio
import base64
import contextlib
import contextvars
import logging
import sys
import threading
import time

import pytest
from support import HANG, eventually, execution_of, free_port, jobs_in, logs_of, outcomes_of

import carillon

ONE_ATTEMPT = carillon.Retry(max_attempts=1)


def test_sync_and_async_tasks_share_the_slots(app, work):
    together, running, most = threading.Barrier(4), set(), []

    def meet():
        running.add(carillon.current().id)
        together.wait(HANG)
        most.append(len(running))
        together.wait(HANG)
        running.remove(carillon.current().id)

    @app.task
    def plain(n: int) -> int:
        meet()
        return n

    @app.task
    async def awaited(n: int) -> int:
        await asyncio.to_thread(meet)
        return -n

    jobs = app.enqueue_many(task.job(n) for n in range(1, 7) for task in (plain, awaited))
    work(app, concurrency=4)
    assert [job.result(HANG) for job in jobs] == [sign * n for n in range(1, 7) for sign in (1, -1)]
    assert max(most) == 4


def test_short_tasks_do_not_wait_for_a_thread_that_is_blocked(app, work):
    finish = threading.Event()
    blocked, short = app.task(name="blocked")(lambda: finish.wait(2 * HANG)), app.task(name="short")(lambda: 1)
    jobs = app.enqueue_many(blocked.job() if n % 30 == 0 else short.job() for n in range(90))
    work(app, concurrency=4)
    assert [job.result(HANG) for n, job in enumerate(jobs) if n % 30] == [1] * 87
    finish.set()


def test_a_worker_does_not_warn_if_its_second_address_works(make_app, server, work, caplog):
    app = make_app([f"127.0.0.1:{free_port()}", server.address])
    app.task(name="a")(lambda: 1)
    work(app)
    assert make_app().job("a").enqueue().result(HANG) == 1
    assert "claim failed" not in caplog.text


def test_bad_payloads_are_dead_letters_and_the_worker_continues(app, work, queue):
    @app.task
    def add(a: int, b: int = 0) -> int:
        return a + b

    work(app)
    for payload, message in [
        (b'{"a": ', "the payload is not JSON"),
        (b"\xff\xfe", "the payload is not JSON"),
        (b'{"a": NaN}', "the payload is not JSON"),
        (b"[" * 100_000, "the payload is not JSON"),
        (b"[1, 2]", "must be a JSON object"),
        (b"", "missing a required argument: 'a'"),
        (b'{"a": 0, "c": 0}', "unexpected keyword argument 'c'"),
        (b'{"a": "two"}', "a must be int, but is 'two'"),
    ]:
        spec = {"queue": queue, "headers": {"handler": "add"}, "payload": base64.b64encode(payload).decode()}
        job = app.client.handle(app.client.call("JobService/CreateJob", {"job": spec})["id"])
        with pytest.raises(carillon.JobFailed, match=message):
            job.result(HANG)
        assert outcomes_of(app.client, job) == ["failed_final"]
    assert add.enqueue(2**53, 1).result(HANG) == 2**53 + 1


def test_any_exception_fails_only_its_attempt(app, work):
    class Unprintable(Exception):
        def __str__(self):
            raise RuntimeError

    errors = [SystemExit(3), KeyboardInterrupt(), asyncio.CancelledError(), Unprintable(), ValueError("\0\ud800" + "é" * 5000)]

    @app.task(retry=ONE_ATTEMPT)
    def plain(index: int) -> None:
        raise errors[index]

    @app.task(retry=ONE_ATTEMPT)
    async def awaited(index: int) -> None:
        raise errors[index]

    work(app, concurrency=1)
    for task in (plain, awaited):
        for index, error in enumerate(errors):
            with pytest.raises(carillon.JobFailed, match=type(error).__name__):
                task.enqueue(index).result(HANG)
    unknown = app.job("newer", retry=carillon.Retry(first_delay=3600)).enqueue()
    eventually(lambda: unknown.state() == "retrying")
    assert "no task is named 'newer'" in execution_of(app.client, unknown)["error"]


def test_exceptions_choose_the_outcome(carillon_server):
    app, minutes = carillon.App(), []

    @app.task(retry=carillon.Retry(first_delay=60, jitter=0))
    def task() -> None:
        minutes.append(carillon_server.now().minute)
        raise [OSError(), carillon.Snooze(600), carillon.RetryAfter(120), carillon.NonRetryable("no: never")][len(minutes) - 1]

    carillon_server.work(app)
    job = task.enqueue()
    carillon_server.advance(3600)
    assert minutes == [0, 1, 11, 13]
    with pytest.raises(carillon.JobFailed, match=r"is dead: no: never$"):
        job.result(0)


def test_advance_runs_schedules_chains_and_limited_queues(carillon_server):
    app, hours, followers = carillon.App(), [], []

    @app.task
    def follow(n: int) -> None:
        time.sleep(0.002)
        followers.append(n)

    @app.task
    def hourly() -> None:
        hours.append(carillon_server.now().hour)
        app.enqueue_many(follow.job(n) for n in range(5))

    carillon_server.client.call("QueueService/CreateQueue", {"queue": {"name": "default", "concurrency": 2}})
    carillon_server.work(app)
    for _ in range(2):  # Scheduling again, as at a restart, must not shift the interval.
        hourly.job().schedule("hourly", every=3600, overlap="skip")
        carillon_server.advance(2.5 * 3600 + 1)
    assert hours == [1, 2, 3, 4, 5]
    assert len(followers) == 25
    assert carillon_server.client.call("JobService/GetJob", {"id": "hourly"})["job"]["version"] == "1"


def test_scheduling_again_keeps_a_pause(app, queue):
    app.job("a").schedule(queue, cron="0 9 * * *", zone="Europe/Berlin", catch_up="none")
    app.client.call("JobService/PauseJob", {"id": queue})
    app.job("a").schedule(queue, cron="0 10 * * *", zone="Europe/Berlin")
    stored = app.client.call("JobService/GetJob", {"id": queue})["job"]
    assert (stored["state"], stored["schedule"]["cron"]["lines"]) == ("JOB_STATE_PAUSED", ["0 10 * * *"])
    app.client.delete(queue)
    assert not jobs_in(app.client, queue)


def test_cancellation_and_timeouts_stop_tasks(app, work):
    reasons = []

    @app.task(retry=ONE_ATTEMPT, lease=6)
    def cooperative() -> None:
        carillon.current().cancelled.wait(HANG)
        reasons.append(carillon.current().reason)
        carillon.current().raise_if_cancelled()

    @app.task(retry=ONE_ATTEMPT, lease=6)
    async def awaited() -> None:
        try:
            await asyncio.sleep(HANG)
        finally:
            reasons.append(carillon.current().reason)

    @app.task(retry=ONE_ATTEMPT)
    def oblivious() -> None:
        try:
            while True:
                time.sleep(0.01)
        finally:
            reasons.append(carillon.current().reason)

    worker = work(app)
    cancelled = [task.enqueue() for task in (cooperative, awaited)]
    timed = [task.options(attempt_timeout=2).enqueue() for task in (cooperative, awaited, oblivious)]
    eventually(lambda: worker.attempts_started == 5)
    for job in cancelled:
        job.cancel()
    eventually(lambda: len(reasons) == 5)
    assert sorted(reasons) == ["cancelled"] * 2 + ["timeout"] * 3
    for job in cancelled + timed:
        with pytest.raises(carillon.JobFailed, match="is cancelled" if job in cancelled else "timed out"):
            job.result(HANG)


def test_logs_are_stored_with_their_own_attempt(app, work):
    finish = threading.Event()

    @app.task(retry=ONE_ATTEMPT)
    def slow() -> None:
        carillon.current().logger.info("first\nsecond")
        finish.wait(HANG)
        logging.getLogger("library").warning("%s", "é" * 3000)
        raise OSError("disk full")

    @app.task
    async def chatty() -> None:
        for n in range(3000):
            carillon.current().logger.info("line %d", n)

    work(app, capture_logs=True)
    job, other = slow.enqueue(), chatty.enqueue()
    assert [line["text"] for line in eventually(lambda: logs_of(app, job))] == ["first", "second"]
    finish.set()
    eventually(lambda: job.state() == "dead")
    lines = logs_of(app, job)
    assert [(line["level"], line["text"]) for line in lines[2:4]] == [("LOG_LEVEL_WARN", "é" * 2048), ("LOG_LEVEL_WARN", "é" * 952)]
    assert lines[-1]["text"] == "OSError: disk full"
    other.result(HANG)
    texts = [line["text"] for line in logs_of(app, other)]
    assert (texts[0], texts[-1]) == ("line 0", "line 2999") and len(texts) < 3000


def test_logs_are_not_stored_by_default(app, work):
    task = app.task(name="private")(lambda: carillon.current().logger.warning("a secret"))
    work(app)
    job = task.enqueue()
    job.result(HANG)
    assert logs_of(app, job) == []


def test_a_payload_reference_does_not_call_a_task_with_its_defaults(app, work, queue):
    app.task(name="purge")(lambda account="all": account)
    work(app)
    spec = {"queue": queue, "headers": {"handler": "purge"}, "payloadRef": "s3://bucket/arguments"}
    with pytest.raises(carillon.JobFailed, match="not as a payload reference"):
        app.client.handle(app.client.call("JobService/CreateJob", {"job": spec})["id"]).result(HANG)


def test_middleware_surrounds_plain_and_async_tasks(make_app, work):
    events = []

    @contextlib.contextmanager
    def trace(execution):
        events.append(execution.kind)
        try:
            yield
        except Exception as error:
            events.append(type(error).__name__)
            raise

    @contextlib.contextmanager
    def give_up(execution):
        try:
            yield
        except KeyError:
            raise carillon.NonRetryable("unknown key") from None

    app = make_app(middleware=[trace, give_up])

    @app.task
    def plain(key: str) -> int:
        return {"a": 1}[key]

    @app.task
    async def awaited(key: str) -> int:
        await asyncio.sleep(0)
        return plain(key)

    work(app)
    for task in (plain, awaited):
        assert task.enqueue("a").result(HANG) == 1
        with pytest.raises(carillon.JobFailed, match="unknown key"):
            task.enqueue("b").result(HANG)
    assert events == ["plain", "plain", "NonRetryable", "awaited", "awaited", "NonRetryable"]


def test_async_middleware_surrounds_plain_and_async_tasks(make_app, work):
    user, loops = contextvars.ContextVar("user"), set()

    @contextlib.asynccontextmanager
    async def sign_in(execution):
        loops.add(asyncio.get_running_loop())
        if "refuse" in execution.headers:
            raise carillon.NonRetryable("refused")
        token = user.set("ada")
        try:
            yield
        except KeyError:
            await asyncio.sleep(0)
        except SystemExit:
            raise carillon.NonRetryable("translated") from None
        finally:
            user.reset(token)

    app = make_app(middleware=[sign_in, contextlib.nullcontext])

    @app.task(retry=ONE_ATTEMPT)
    def plain(error: int | None = None) -> str | None:
        if error is not None:
            raise [KeyError, SystemExit, OSError][error]
        return user.get()

    @app.task(retry=ONE_ATTEMPT)
    async def awaited(error: int | None = None) -> str | None:
        return plain(error)

    work(app)
    for task in (plain, awaited):
        assert [task.enqueue(error).result(HANG) for error in (None, 0)] == ["ada", None]
        for job, message in [
            (task.job(1), "translated"),
            (task.job(2), "OSError"),
            (task.options(headers={"refuse": "1"}).job(), "refused"),
        ]:
            with pytest.raises(carillon.JobFailed, match=message):
                job.enqueue().result(HANG)
    assert len(loops) == 1


def test_a_result_that_is_not_json_still_succeeds(app, work, caplog):
    circular = []
    circular.append(circular)
    results = [object(), float("inf"), circular, (n for n in [1])]
    task = app.task(name="returns")(lambda index: results[index])

    @app.task
    def generator():
        yield

    work(app)
    for index in range(len(results)):
        with pytest.raises(carillon.ResultUnavailable):
            task.enqueue(index).result(HANG)
    assert caplog.text.count("its result is unavailable") == len(results)
    with pytest.raises(carillon.JobFailed, match="has not run"):
        generator.enqueue().result(HANG)


def test_a_retry_resumes_from_the_last_checkpoint(app, work):
    finish, largest = threading.Event(), "x" * ((16 << 10) - len('""'))

    @app.task(retry=carillon.Retry(max_attempts=2, first_delay=0.01))
    def count() -> int:
        execution = carillon.current()
        if execution.checkpoint is not None:
            return execution.checkpoint
        with pytest.raises(ValueError, match="16 KiB"):
            execution.save_checkpoint(largest + "x")
        execution.save_checkpoint(largest)
        finish.wait(HANG)
        for n in range(5000):
            execution.save_checkpoint(n)
        raise OSError

    work(app)
    job = count.enqueue()
    assert base64.b64decode(eventually(lambda: execution_of(app.client, job).get("progress"))).decode() == f'"{largest}"'
    finish.set()
    assert job.result(HANG) == 4999


def test_lost_responses_run_nothing_twice(make_app, proxy, work, server):
    app, runs = make_app(proxy.address), []
    task = app.task(name="record", lease=3600)(lambda n: runs.append(n))
    jobs = server.client.enqueue_many(task.job(n) for n in range(40))
    eventually(lambda: jobs[-1].state() == "ready")
    proxy.lose_first_response("Claim", "Exchange", "Complete")
    work(app, concurrency=4)
    for job in jobs:
        job.result(HANG)
    assert sorted(runs) == list(range(40))
    first, repeated = proxy.bodies("Claim")[:2]
    assert (repeated["claimId"], first["firstTry"], repeated["firstTry"]) == (first["claimId"], True, False)
    assert proxy.bodies("Exchange")


def test_an_oversized_result_is_truncated_and_still_succeeds(make_app, proxy, work):
    app = make_app(proxy.address)
    task = app.task(name="repeat")(lambda n: "€" * n)
    work(app)
    assert task.enqueue(87_000).result(HANG) == "€" * 87_000
    with pytest.raises(carillon.ResultTruncated):
        task.enqueue(88_000).result(HANG)
    proxy.limit_size(10_000)
    with pytest.raises(carillon.ResultTruncated):
        task.enqueue(10_000).result(HANG)


def test_a_task_learns_that_its_lease_is_lost(make_app, lease_proxy, work):
    app, reasons = make_app(lease_proxy.address), []

    @app.task(lease=3, retry=carillon.Retry(first_delay=0.01))
    def task() -> int:
        execution = carillon.current()
        if execution.attempt == 1:
            lease_proxy.lose_leases(3)
            lease_proxy.pass_all()
            execution.cancelled.wait(HANG)
            reasons.append(execution.reason)
        return execution.attempt

    work(app)
    job = lease_proxy.enqueue(task.job())
    assert eventually(lambda: reasons) == ["lease_lost"]
    lease_proxy.advance(1)
    assert job.result(HANG) == 2


def test_an_embedded_worker_uses_the_callers_loop_and_stops_when_cancelled(app):
    async def main() -> None:
        started = asyncio.Event()

        @app.task
        async def wait() -> None:
            started.set()
            await asyncio.sleep(HANG)

        worker = asyncio.create_task(carillon.Worker(app, grace=0).run_async())
        job = await wait.enqueue_async()
        await asyncio.wait_for(started.wait(), HANG)
        worker.cancel()
        await asyncio.wait([worker])
        assert await job.state_async() == "ready"

    asyncio.run(main())


@pytest.mark.parametrize(
    ("name", "valid", "invalid"),
    [
        ("processes", [1, 1024, "auto"], [0, 1025, True, "all"]),
        ("concurrency", [2], [10]),
        ("max_tasks_per_process", [1, 10**9], [0, 10**9 + 1]),
        ("max_memory_per_process", [1 << 20, "1MiB", "1.5 GB"], [(1 << 20) - 1, "1MB", "much", "5 parsecs"]),
        ("max_prefetch", [0, 1000], [-1, 1001]),
        ("max_stuck", [-1, 1, 2], [-2, 0, 3]),
        ("stuck_after", [0.001], [0]),
        ("wait_for_upgrade", [0, 7 * 86400], [-1, 7 * 86400 + 1]),
    ],
)
def test_the_limits_of_a_worker_with_two_processes(app, name, valid, invalid):
    app.task(sys.getrecursionlimit)
    for value in valid:
        carillon.Worker(app, **{"processes": 2, name: value})
    for value in invalid:
        with pytest.raises(ValueError, match=name):
            carillon.Worker(app, **{"processes": 2, name: value})


@pytest.mark.parametrize(
    "options", [{"concurrency": 0}, {"concurrency": 100_001}, {"lease": 0.9}, {"queues": []}, {"grace": -1}, {"max_prefetch": -1}]
)
def test_an_invalid_setting_is_named(app, options):
    app.task(sys.getrecursionlimit)
    with pytest.raises(ValueError, match=next(iter(options))):
        carillon.Worker(app, **options)


def test_a_job_without_a_kind_fails_with_the_missing_header(app, work, caplog):
    app.task(name="other")(lambda: None)
    job = app.job("removed", retry=ONE_ATTEMPT)
    del job.spec["headers"]
    work(app)
    with pytest.raises(carillon.JobFailed, match="has no header 'handler'"):
        job.enqueue().result(HANG)
    assert "the worker failed in attempt 1" in caplog.text
