"""A caller enqueues a job and waits for its result in one call."""

import asyncio
import pickle

import pytest
from support import HANG, Reply, jobs_in

import carillon


@pytest.fixture
def add(make_app, app, proxy, work):
    """A task whose producer calls through the proxy, and whose worker does not."""
    app.task(name="add")(lambda a, b: a + b)
    work(app)
    return make_app(proxy.address).task(name="add")(lambda a, b: a + b)


def methods(proxy):
    return [call.method for call in proxy.calls]


@pytest.mark.parametrize("asynchronous", [False, True])
def test_a_result_in_the_response_needs_no_further_request(add, proxy, queue, asynchronous):
    job = add.options(idempotency_key=queue).job(1, 2)
    assert job.enqueue_and_wait(HANG) == 3  # The job has now ended, however slow the machine is.
    proxy.calls.clear()
    assert (asyncio.run(job.enqueue_and_wait_async(HANG)) if asynchronous else job.enqueue_and_wait(HANG)) == 3
    assert methods(proxy) == ["CreateJob"]


def test_a_lost_response_creates_no_second_job(add, app, proxy, queue):
    proxy.lose_first_response("CreateJob")
    assert add.job(1, 2).enqueue_and_wait(HANG) == 3
    assert len(jobs_in(app.client, queue)) == 1


def test_a_timeout_names_the_job(app):
    with pytest.raises(TimeoutError) as raised:
        app.job("a", delay=3600).enqueue_and_wait(0.01)
    assert isinstance(raised.value, carillon.JobNotFinished)
    assert app.client.handle(pickle.loads(pickle.dumps(raised.value)).job_id).state() == "waiting"


def test_a_failed_wait_names_the_job(make_app, app, proxy):
    proxy.intercept = lambda call: Reply(403, {"code": "permission_denied"}) if call.method == "WaitJob" else call.forward()
    with pytest.raises(carillon.CarillonError) as raised:
        make_app(proxy.address).job("a", delay=3600).enqueue_and_wait(HANG)
    assert not raised.value.not_applied
    assert app.client.handle(raised.value.job_id).state() == "waiting"


def test_a_repeated_call_does_not_get_the_result_of_another_job_with_its_id(add, app, queue):
    first = add.options(id=queue, idempotency_key="first").job(1, 2)
    assert first.enqueue_and_wait(HANG) == 3
    app.client.call("JobService/DeleteJob", {"id": queue})
    assert add.options(id=queue, idempotency_key="second").job(10, 20).enqueue_and_wait(HANG) == 30
    with pytest.raises(carillon.CarillonError, match="another job now has its id") as raised:
        first.enqueue_and_wait(HANG)
    assert raised.value.code == "not_found"
