import asyncio
import sqlite3
import subprocess
from contextlib import closing

import pytest
from support import HANG, Reply, binary, eventually, jobs_in, run

import carillon


def recorder(app):
    """Returns a task in the sequence "a", and the list of the numbers that it has run with."""
    numbers = []

    @app.task(sequence_key="a")
    def record(number: int, padding: str = "") -> None:
        numbers.append(number)

    return record, numbers


def codes_of(app, jobs):
    with pytest.raises(carillon.BatchError) as raised:
        app.enqueue_many(jobs)
    return [getattr(result, "code", "ok") for result in raised.value.results]


def test_jobs_of_different_tasks_run_in_order_until_a_dead_letter_blocks_them(app, work):
    record, numbers = recorder(app)

    @app.task(sequence_key="a")
    def fail() -> None:
        raise carillon.NonRetryable("no")

    record.options(priority=0).enqueue(1)
    fail.options(sequence_on_failure="continue").enqueue()
    record.options(priority=9).enqueue(2)
    head, last = fail.enqueue(), record.enqueue(3)
    work(app)
    with pytest.raises(carillon.JobFailed):
        head.result(HANG)
    with pytest.raises(TimeoutError):
        last.result(0)
    assert (numbers, last.state(), last.blocked_by()) == ([1, 2], "blocked", head.id)
    app.client.delete(head.id)
    last.result(HANG)
    assert (numbers, last.blocked_by()) == ([1, 2, 3], None)


@pytest.mark.parametrize(
    ("limit", "size", "priority"),
    [(1 << 20, 1000, 10), (4000, 1000, 10), (4000, 5000, 1), (1 << 20, 1000, -1)],
    ids=["whole", "split", "oversized", "unparsable"],
)
def test_no_job_overtakes_a_refused_job_of_its_sequence(make_app, proxy, queue, limit, size, priority):
    app = make_app(proxy.address)
    proxy.limit_size(limit)
    jobs = [app.job("kind", "x" * 1000, sequence_key=key) for key in ("a", "a", "a", "b", None, "a")]
    jobs[1] = app.job("kind", "x" * size, sequence_key="a", priority=priority)
    jobs.append(app.job("kind", sequence_key="a", queue=queue + "-other"))
    assert codes_of(app, jobs) == ["ok", "invalid_argument", "failed_precondition", "ok", "ok", "failed_precondition", "ok"]
    assert len(jobs_in(app.client, queue)) == 3


def test_a_refusal_stops_its_sequence_in_later_batches(app, queue):
    jobs = [app.job("kind", sequence_key="a", priority=10), *[app.job("kind", sequence_key="a")] * 1000, app.job("kind")]
    assert codes_of(app, jobs) == ["invalid_argument", *["failed_precondition"] * 1000, "ok"]
    assert len(jobs_in(app.client, queue)) == 1


@pytest.mark.parametrize("limit", [1 << 20, 4000], ids=["whole", "split"])
def test_a_shed_job_is_retried_together_with_its_followers(make_app, proxy, work, limit):
    shed = [{"error": {"code": "resource_exhausted", "retryAfter": "0.010s"}}]

    def shed_first(call):
        if call.size > limit:
            return Reply(413)
        if call.method == "BatchCreateJobs" and shed:
            follower = {"error": {"code": "failed_precondition", "field": "sequence_key"}}
            return Reply(200, {"results": [shed.pop()] + [follower] * (len(call.body["items"]) - 1)})
        return call.forward()

    app, proxy.intercept = make_app(), shed_first
    record, numbers = recorder(app)
    handles = make_app(proxy.address).enqueue_many(record.job(number, "x" * 1000) for number in range(8))
    work(app)
    handles[-1].result(HANG)
    assert not shed and numbers == list(range(8))


def test_the_refusal_of_one_call_does_not_fail_a_concurrent_call(app):
    async def enqueue():
        calls = [app.job("kind", sequence_key="a", priority=priority).enqueue_async() for priority in (1, 10, 1)]
        return await asyncio.gather(*calls, return_exceptions=True)

    assert [getattr(result, "code", "ok") for result in asyncio.run(enqueue())] == ["ok", "invalid_argument", "ok"]


def test_the_outbox_keeps_the_order(app, server, work, tmp_path, cleanup):
    record, numbers = recorder(app)
    database = cleanup.enter_context(closing(sqlite3.connect(tmp_path / "outbox.db")))
    database.executescript(run(binary(), "outbox", "schema", "--database", "sqlite"))
    with pytest.raises(ValueError, match="differs from the job's own"):
        carillon.outbox.enqueue(database, record.job(0), sequence_key="b")
    with pytest.raises(ValueError, match="the limit is 128"):
        carillon.outbox.enqueue(database, record.options(sequence_key="a" * 129).job(0))
    with database:
        carillon.outbox.enqueue(database, record.job(1))
        carillon.outbox.enqueue(database, app.workflow(record.step(payload={"number": 2}), sequence_key="a"))
        carillon.outbox.enqueue(database, record.job(3), sequence_key="a")
    assert database.execute("SELECT sequence_key FROM carillon_outbox").fetchall() == [("a",)] * 3

    (tmp_path / "db.url").write_text("sqlite:outbox.db")
    relay = subprocess.Popen([binary(), "outbox", "run", "--addr", server.address, "--database-url-file", "db.url"], cwd=tmp_path)
    cleanup.callback(cleanup.enter_context(relay).kill)
    work(app)
    eventually(lambda: len(numbers) == 3)
    assert numbers == [1, 2, 3]
