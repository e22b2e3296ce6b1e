"""What a handle refers to, and what an enqueue reports when it may not have done what its caller meant."""

from __future__ import annotations

from decimal import Decimal

import pytest
from support import HANG, Reply, eventually, jobs_in

import carillon


def test_a_handle_does_not_reach_a_later_job_with_its_id(app):
    report = app.job("report", id="reused-report", delay=3600)
    first = report.enqueue()
    app.client.delete(first.id)
    second = report.enqueue()
    app.client.call("JobService/PauseJob", {"id": second.id})
    for handle in (first, app.client.handle(first.id, incarnation=first.incarnation)):
        for call in (lambda job: job.result(0), lambda job: job.cancel(), lambda job: job.signal("go"), lambda job: job.state()):
            with pytest.raises(carillon.CarillonError, match=r"not_found: .* another job now has its id"):
                call(handle)
    assert second.state() == "waiting"
    second.cancel()
    assert second.state() == "cancelled"


def test_a_result_follows_the_replacement_of_a_debounced_job(app, work):
    @app.task(debounce_key="index")
    def index(version: int) -> int:
        return version

    first = index.enqueue(1)
    eventually(lambda: index.enqueue(2).id != first.id)  # Until a job is due, it is replaced in place.
    work(app)
    assert first.result(HANG) == 2
    assert first.state() == "cancelled"


def test_a_task_cannot_enqueue_itself_under_its_own_unique_key(app, work):
    @app.task(unique_key="poll")
    def poll() -> list[str]:
        again = poll.options(delay=60).job()
        with pytest.raises(carillon.CarillonError) as single:
            again.enqueue()
        with pytest.raises(carillon.BatchError) as batch:
            app.enqueue_many([again])
        return [str(single.value), str(batch.value)]

    job = poll.enqueue()
    assert poll.enqueue().existed
    work(app)
    assert ["raise carillon.Snooze" in message for message in job.result(HANG)] == [True, True]


def test_an_enqueue_with_an_unknown_outcome_names_what_finds_its_job(app, make_app, proxy, queue):
    lossy = make_app(proxy.address)
    proxy.intercept = lambda call: Reply(500, {"code": "internal"}) if "Create" in call.method else None
    with pytest.raises(carillon.CarillonError) as single:
        lossy.job("a").enqueue()
    with pytest.raises(carillon.BatchError) as batch:
        lossy.enqueue_many([lossy.job("a")] * 2)
    errors = [single.value, *batch.value.results]
    assert len({error.job_id for error in errors}) == 3
    for error in errors * 2:
        assert f"id={error.job_id!r}, idempotency_key={error.idempotency_key!r}" in str(error)
        app.job("a", id=error.job_id, idempotency_key=error.idempotency_key).enqueue()
    assert {job["id"] for job in jobs_in(app.client, queue)} == {error.job_id for error in errors}


def test_a_signal_needs_the_type_of_a_payload_that_json_would_change(app, work):
    @app.task
    def double() -> Decimal:
        return 2 * carillon.current().wait("price", payload_type=Decimal)

    job = double.enqueue()
    with pytest.raises(TypeError, match="is Decimal, but would arrive as str: pass its type as payload_type"):
        job.signal("price", Decimal("1.10"))
    job.signal("price", Decimal("1.10"), payload_type=Decimal)
    work(app)
    assert job.result(HANG) == Decimal("2.20")
