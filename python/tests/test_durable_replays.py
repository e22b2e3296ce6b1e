"""Lingering, the checks before a function is called, and what a replay repeats."""

import threading
import time
import uuid
from datetime import datetime, timedelta, timezone
from decimal import Decimal

import durable_tasks
import pytest
from support import HANG, eventually, logs_of, outcomes_of
from test_durable import DAY

import carillon
from carillon import current


def test_short_waits_stay_in_memory_and_steps_need_no_extra_request(make_app, proxy, work):
    app = make_app(proxy.address)

    @app.task
    def chat():
        job = current()
        for n in range(3):
            job.run(str(n), int)
        assert not proxy.bodies("AwaitJournal") and not proxy.bodies("LoadJournal")
        job.sleep("pause", 0.05)
        return job.wait("answer")

    work(app, linger=60)
    job = chat.enqueue()
    eventually(lambda: len(job.journal()) == 5)
    job.signal("answer", "yes")
    assert job.result(HANG) == "yes" and outcomes_of(app.client, job) == ["succeeded"]


def test_a_long_sleep_does_not_linger(make_app, proxy, work):
    app = make_app(proxy.address)
    job = app.task(name="nap")(lambda: current().sleep("nap", 61)).enqueue()
    work(app, linger=60)
    eventually(job.suspension)
    assert not proxy.bodies("AwaitJournal")


@pytest.mark.parametrize("slots", [{"concurrency": 2}, {"processes": 2}])
def test_a_lingering_task_gives_up_its_slot_to_other_jobs_and_at_a_stop(app, queue, work, monkeypatch, slots):
    monkeypatch.setattr(durable_tasks.app, "client", app.client)
    monkeypatch.setattr("support.HANG", 30)  # less than the linger
    worker, task = work(durable_tasks.app, queues=queue, linger=60, grace=60, **slots), durable_tasks.wait.options(queue=queue)
    jobs = [task.enqueue() for _ in range(3)]
    eventually(lambda: sum(bool(job.suspension()) for job in jobs) >= 2 and all(job.journal() for job in jobs))
    worker.stop()
    eventually(lambda: all(job.suspension() for job in jobs))


def test_lingering_leaves_half_of_the_attempt_timeout(app, work):
    job = app.task(name="wait", attempt_timeout=4)(lambda: current().wait("never")).enqueue()
    work(app, linger=60)
    eventually(job.suspension)
    assert outcomes_of(app.client, job) == ["snoozed"]


def test_linger_has_a_limit(app):
    app.task(name="any")(lambda: None)
    carillon.Worker(app, linger=60)
    with pytest.raises(ValueError, match="linger must be at most a minute"):
        carillon.Worker(app, linger=60.001)


def test_a_recorded_call_ignores_its_arguments_and_the_past_means_no_wait(app, carillon_server):
    @app.task(retry=carillon.Retry(max_attempts=1))
    def remind():
        job = current()
        job.sleep("due", job.nominal_time + timedelta(hours=1) - carillon_server.now())
        job.sleep("changed", 60 if job.attempt == 2 else "nonsense")
        job.sleep("negative", -1)
        job.sleep("ancient", datetime(1900, 1, 1, tzinfo=timezone.utc))
        with pytest.raises(TypeError, match="until must be a number"):
            job.sleep("new", "nonsense")
        return job.wait("late", timedelta(seconds=-1))

    carillon_server.work(app)
    job = remind.enqueue()
    carillon_server.advance(7200)
    assert job.result(0) is None and outcomes_of(app.client, job) == ["snoozed", "snoozed", "succeeded"]


def test_a_task_that_catches_an_error_waits_until_the_upgrade_is_finished(make_app, proxy, work):
    app, ran = make_app(proxy.address), []

    def hide_level(call):
        reply = call.forward()
        for lease in reply.body.get("leases", []):
            lease["level"] = 5
        return reply

    @app.task
    def order():
        try:
            current().run("charge", lambda: 1 / 0)
        except ZeroDivisionError:
            current().run("refund", ran.append, 1)

    proxy.intercept = hide_level
    order.enqueue()
    work(app, wait_for_upgrade=60)
    failed = eventually(lambda: proxy.bodies("Complete"))[0]["items"][0]["failed"]
    assert "finish the upgrade" in failed["error"] and failed["waitForUpgrade"] == "60.000s" and not ran


def test_no_function_runs_when_the_journal_is_full(app, work):
    ran = []

    @app.task
    def fill():
        for n in range(40):
            current().run(str(n), lambda n=n: ran.append(n) or "x" * 250_000)

    work(app)
    job = fill.enqueue()
    for _ in range(2):
        with pytest.raises(carillon.JobFailed, match="'34' was not run, because the journal is full"):
            job.result(HANG)
        job.requeue()
    assert ran == list(range(34))


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_function_runs_after_the_first_lease_length_only_if_the_lease_was_renewed(make_app, lease_proxy, work, is_lost):
    app, ran, ended = make_app(lease_proxy.address), [], threading.Event()

    @app.task(lease=2, retry=carillon.Retry(max_attempts=1, max_lost=1))
    def frozen():
        current().run("first", int)
        if is_lost:
            lease_proxy.lose_leases(2)
        time.sleep(2)  # The worker measures the lease in real time. A slow machine only makes this longer.
        lease_proxy.pass_all()
        try:
            current().run("second", ran.append, "second")
        finally:
            ended.set()

    lease_proxy.enqueue(frozen.job())
    work(app)
    assert ended.wait(HANG) and ran == ([] if is_lost else ["second"])


def test_a_result_that_would_change_its_type_is_refused(app, work):
    def price() -> Decimal:
        return Decimal("19.99")

    @app.task
    def double():
        assert current().run("declared", price) * 2 == Decimal("39.98")
        return current().run("undeclared", lambda: price()) * 2

    work(app)
    with pytest.raises(carillon.JobFailed, match="is Decimal, but would arrive as str: give the step a function with a return annotation"):
        double.enqueue().result(HANG)


def test_waiting_twice_for_a_signal_names_wait_any(app, work):
    job = app.task(name="remind")(lambda: [current().wait("approved", 0) for _ in range(2)]).enqueue()
    work(app)
    with pytest.raises(carillon.JobFailed, match=r"'approved' is used twice.*wait_any"):
        job.result(HANG)


def test_a_replay_stores_no_log_line_again(app, carillon_server):
    @app.task
    def nap():
        job = current()
        job.logger.info("begin")
        for n in range(3):
            job.sleep(f"sleep {n}", 60)
            job.logger.info("slept %d", n)
            job.run(f"step {n}", int)
            job.logger.info("ran %d", n)

    carillon_server.work(app, capture_logs=True)
    job = nap.enqueue()
    carillon_server.advance(3600)
    assert [line["text"] for line in logs_of(app, job)] == ["begin", *(f"{verb} {n}" for n in range(3) for verb in ("slept", "ran"))]


def test_forced_replays_find_a_task_that_is_not_deterministic(app, carillon_server):
    ran = []

    @app.task
    def good():
        return [current().run(name, ran.append, name) for name in "ab"] and current().attempt

    @app.task
    def renames():
        current().run(f"charge {uuid.uuid4()}", ran.append, "charge")

    @app.task
    def skips():
        if current().attempt == 1:
            current().sleep("first time", DAY)

    carillon_server.work(app, force_replay=True)
    jobs = good.enqueue(), renames.enqueue(), skips.enqueue()
    carillon_server.advance(DAY + 1)
    assert jobs[0].result(0) == 3 and sorted(ran) == ["a", "b", "charge"]
    with pytest.raises(carillon.JobFailed, match=r"not deterministic: its replay called 'charge .* without reaching the recorded step"):
        jobs[1].result(0)
    with pytest.raises(carillon.JobFailed, match=r"not deterministic.*'first time'"):
        jobs[2].result(0)
