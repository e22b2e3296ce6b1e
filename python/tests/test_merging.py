"""Concurrent enqueues share requests, and still behave as lone ones."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import HANG, Reply, eventually, jobs_in

from carillon import JobHandle, _background, _merging


@pytest.fixture
def app(make_app, proxy, monkeypatch):
    monkeypatch.setattr(_merging, "_LINGER", HANG)
    return make_app(proxy.address, timeout=10 * HANG)


def together(app, jobs):
    """Enqueues jobs in one iteration of the clients' loop, after two others that go alone. Returns a handle or an error for each."""

    async def enqueue():
        return await asyncio.gather(*(job.enqueue_async() for job in (app.job("lone"), app.job("lone"), *jobs)), return_exceptions=True)

    return _background.run(enqueue())[2:]


def batch_sizes(proxy):
    return [len(body["items"]) for body in proxy.bodies("BatchCreateJobs")]


def test_a_lone_enqueue_waits_for_nothing(app, proxy):
    for _ in range(5):
        app.job("a").enqueue()
    assert [call.method for call in proxy.calls] == ["CreateJob"] * 5


def test_concurrent_enqueues_share_a_request_and_each_gets_its_own_receipt(app, proxy, queue):
    ids = [f"{queue}-{n}" for n in range(20)]
    *handles, first, again = together(app, [*(app.job("a", id=id) for id in ids), *[app.job("a", unique_key="one")] * 2])
    assert [handle.id for handle in handles] == ids
    assert (first.existed, again.existed, again.id) == (False, True, first.id)
    assert batch_sizes(proxy) == [22] and len(proxy.calls) == 3


def test_threads_share_a_request_without_waiting_for_slow_ones(make_app, proxy, monkeypatch):
    monkeypatch.setattr(_merging, "_LINGER", 0.001)
    app, released = make_app(proxy.address), threading.Event()
    proxy.intercept = lambda call: (call.method != "CreateJob" or released.wait(HANG)) and call.forward()
    with ThreadPoolExecutor(10) as pool:
        slow = [pool.submit(app.job("slow").enqueue) for _ in range(2)]
        eventually(lambda: len(proxy.calls) == 2)
        assert len({handle.id for handle in pool.map(lambda _: app.job("a").enqueue(), range(8))}) == 8
        assert sum(batch_sizes(proxy)) == 8 and not any(call.done() for call in slow)
        released.set()


@pytest.mark.parametrize(
    ("argument", "options", "error"),
    [
        (None, {"priority": 10}, "priority"),
        (None, {"priority": "high"}, "unmarshal"),
        (None, {"priority": 10, "sequence_key": "s"}, "priority"),
        (None, {"labels": {"a": object()}}, "not JSON serializable"),
        pytest.param("x" * 9000, {}, "HTTP 413", id="too large"),
    ],
)
def test_a_bad_job_fails_as_it_would_alone_and_spares_its_neighbours(app, proxy, queue, argument, options, error):
    proxy.limit_size(8000)
    bad, good = app.job("a", argument, **options), app.job("a", sequence_key="s")
    before, failure, after = together(app, [good, bad, good])
    with pytest.raises(type(failure), match=error) as alone:
        bad.enqueue()
    assert (str(failure), vars(failure)) == (str(alone.value), vars(alone.value))
    assert {before.id, after.id} < {job["id"] for job in jobs_in(app.client, queue)}


def test_a_lost_response_creates_no_second_job(app, proxy, queue):
    proxy.lose_first_response("BatchCreateJobs")
    assert len({handle.id for handle in together(app, [app.job("a")] * 3)}) == 3
    assert len(jobs_in(app.client, queue)) == 5


def test_a_job_remembers_that_the_shared_request_may_have_created_it(app, proxy):
    proxy.intercept = lambda call: None if call.method == "BatchCreateJobs" else Reply(403, {"code": "permission_denied"})
    assert [(error.code, error.not_applied) for error in together(app, [app.job("a")] * 2)] == [("permission_denied", False)] * 2


def test_only_a_job_that_was_shed_is_repeated(app, proxy):
    def shed_last(call):
        reply = call.forward()
        if call.method == "BatchCreateJobs":
            reply.body["results"][-1] = {"error": {"code": "resource_exhausted", "retryAfter": "0.010s"}}
        return reply

    proxy.intercept = shed_last
    *_, last = together(app, [app.job("a")] * 3)
    assert [body["job"]["id"] for body in proxy.bodies("CreateJob")[2:]] == [last.id]


def test_each_job_that_times_out_has_its_own_identity(app, proxy):
    app.job("a").enqueue()
    app.client.aio._carillon_link().connection.timeout = 0.3
    proxy.intercept = lambda call: proxy.closed.wait() and None
    errors = together(app, [app.job("a")] * 3)
    assert {(error.code, error.not_applied) for error in errors} == {("deadline_exceeded", False)}
    assert len({error.idempotency_key for error in errors}) == 3


def test_a_stalled_shared_request_leaves_its_jobs_time_to_continue_alone(app, proxy):
    app.job("a").enqueue()
    app.client.aio._carillon_link().connection.timeout = 3
    proxy.intercept = lambda call: proxy.closed.wait() and None if call.method == "BatchCreateJobs" else call.forward()
    assert [type(handle) for handle in together(app, [app.job("a")] * 2)] == [JobHandle] * 2
    assert batch_sizes(proxy) == [2]


def test_jobs_that_are_being_retried_do_not_make_others_wait(app, proxy, monkeypatch):
    monkeypatch.setattr(_merging, "_LINGER", 0.001)
    proxy.intercept = lambda call: Reply(503, {"code": "unavailable"})
    with ThreadPoolExecutor(2) as pool:
        retried = [pool.submit(app.job("a", id=id).enqueue) for id in ("retried-1", "retried-2")]
        try:
            eventually(lambda: all(sum(body["job"]["id"] == f"retried-{n}" for body in proxy.bodies("CreateJob")) > 1 for n in (1, 2)))
            proxy.intercept = lambda call: Reply(503, {"code": "unavailable"}) if "retried-" in str(call.body) else call.forward()
            app.job("a").enqueue()
        finally:
            proxy.intercept = lambda call: call.forward()
    assert all(call.result() for call in retried) and batch_sizes(proxy) == []


def test_a_job_that_is_cancelled_before_it_is_sent_is_left_out(app, proxy):
    async def enqueue():
        calls = [asyncio.ensure_future(app.job("a").enqueue_async()) for _ in range(5)]
        await asyncio.sleep(0)
        calls.pop(3).cancel()
        await asyncio.gather(*calls)

    _background.run(enqueue())
    assert batch_sizes(proxy) == [2]
