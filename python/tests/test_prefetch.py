"""Workers that claim more jobs than they have free slots for."""

import asyncio
import os
import signal
import time
from pathlib import Path

import pool_tasks
import pytest
from support import HANG, eventually, has_exited, lease_process_of, outcomes_of

import carillon
from carillon._leases.prefetch import Demand, Prefetch
from carillon._leases.waiting import Waiting

BACKLOG = 30
each_runner = pytest.mark.parametrize("runner", ["--concurrency=1", "--processes=1"])


def measured(*, rate, round_trip, limit=250, is_active=True):
    """Returns the rule after many claims, a second apart."""
    prefetch = Prefetch(limit)
    for now in range(200):
        for _ in range(rate):
            prefetch.task_ended()
        prefetch.observe(round_trip, now)
    prefetch.is_active = is_active
    return prefetch


@pytest.mark.parametrize(
    ("rate", "round_trip", "limit", "target"),
    [(205, 0.01, 250, 6), (30, 0.01, 250, 0), (205, 0.001, 250, 5), (205, 5, 250, 51), (205, 0.01, 4, 4), (205, 0.01, 0, 0)],
)
def test_a_worker_prefetches_for_three_round_trips_within_its_limits(rate, round_trip, limit, target):
    assert measured(rate=rate, round_trip=round_trip, limit=limit).demand(slots=10, leases=0) == Demand(10, target)


def test_waiting_jobs_are_replenished_when_half_have_started():
    prefetch = measured(rate=205, round_trip=0.01)
    assert [prefetch.demand(10, leases) for leases in (16, 14, 13, 9)] == [None, None, Demand(0, 3), Demand(1, 6)]
    assert [prefetch.demand(slots, 0) for slots in (998, 5000)] == [Demand(998, 2), Demand(1000, 0)]


def test_only_a_free_slot_causes_a_claim_while_the_server_declines_to_prefetch():
    prefetch = measured(rate=205, round_trip=0.01, is_active=False)
    assert [prefetch.demand(10, leases) for leases in (10, 9)] == [None, Demand(1, 6)]


def test_a_claim_without_a_backlog_ends_prefetching():
    prefetch = measured(rate=205, round_trip=0.01)
    prefetch.observe(None, 200)
    assert [prefetch.demand(10, leases) for leases in (10, 9)] == [None, Demand(1, 0)]


@pytest.mark.parametrize(("round_trip", "wait"), [(0.001, 0.2), (0.025, 0.4), (1, 0.9)])
def test_a_job_waits_for_some_round_trips_and_less_than_a_second(round_trip, wait):
    assert measured(rate=1, round_trip=round_trip).max_wait() == pytest.approx(wait)


def test_jobs_start_in_order_unless_they_were_removed_or_are_overdue():
    async def main():
        expired = []
        waiting = Waiting(expired.append)
        for lease, seconds_left in [("overdue", 0), ("cancelled", HANG), ("first", HANG), ("second", HANG)]:
            waiting.add(lease, {}, time.monotonic() + seconds_left)
        assert waiting.remove("cancelled")
        assert [waiting.pop() for _ in range(3)] == [("first", {}), ("second", {}), None]  # The timer has had no chance to run.
        assert expired == ["overdue"]

    asyncio.run(main())


def claims_of(proxy):
    return [call.body.get("claim", call.body) for call in proxy.calls if call.method in ("Claim", "Exchange")]


@pytest.fixture
def start_worker(python, proxy, tmp_path, queue):
    """Starts a worker that is far from the server. respond sees each response to a claim first."""

    def start(*flags, respond=lambda leases: None):
        def intercept(call):
            reply = call.forward()
            if call.method in ("Claim", "Exchange"):
                time.sleep(0.05)
                respond(reply.body.get("claim", reply.body).get("leases", []))
            return reply

        proxy.intercept = intercept
        return python("-m", "carillon", "worker", "tasks", "--queue", queue, "--grace=3600", *flags)

    (tmp_path / "tasks.py").write_text(Path(pool_tasks.__file__).read_text().replace("carillon.App(", f"carillon.App({proxy.address!r}, "))
    yield start
    (tmp_path / "end").touch()


@pytest.fixture
def start_blocked(app, start_worker, tmp_path):
    """Starts a worker with one slot. Returns it, a job that runs until the file "end" exists, and the jobs that wait behind that."""

    def start(runner):
        marked = []

        def mark_first(leases):
            if len(leases) > 1 and not marked:
                marked.extend(app.client.handle(lease["jobId"]) for lease in leases)
                (tmp_path / marked[0].id).touch()

        app.enqueue_many([app.job("wait_if_marked")] * BACKLOG)
        worker = start_worker(runner, respond=mark_first)
        eventually((tmp_path / "waits for end").exists)
        return worker, marked[0], marked[1:]

    return start


@each_runner
@pytest.mark.parametrize("limit", [0, 1])
def test_max_prefetch_limits_the_claims_of_a_backlog(app, proxy, start_worker, runner, limit):
    jobs = app.enqueue_many([app.job("pid")] * (BACKLOG if limit else 10))
    start_worker(runner, f"--max-prefetch={limit}")
    for job in jobs:
        job.result(HANG)
    claims = claims_of(proxy)
    assert max(claim.get("prefetch", 0) for claim in claims) == limit
    assert {claim["maxExecutions"] - claim.get("prefetch", 0) for claim in claims} <= {0, 1}


def test_jobs_that_may_not_be_prefetched_cause_no_further_claims(app, proxy, start_worker):
    jobs = app.enqueue_many([app.job("pid", at_most_once=True)] * 10)
    start_worker("--concurrency=1")
    for job in jobs:
        job.result(HANG)
    assert len(claims_of(proxy)) <= len(jobs) + 2


@each_runner
def test_jobs_behind_a_slow_task_are_released_once(app, start_blocked, tmp_path, runner):
    _, _, behind = start_blocked(runner)
    eventually(lambda: {job.state() for job in behind} == {"ready"})
    time.sleep(0.3)  # Nothing signals the absence of a claim. A slow machine only makes fewer of them.
    assert {job.state() for job in behind} == {"ready"}
    (tmp_path / "end").touch()
    for job in behind:
        job.result(HANG)
        assert "lost" not in outcomes_of(app.client, job)


def test_a_stopping_worker_starts_no_waiting_job(app, start_blocked, tmp_path):
    worker, slow, behind = start_blocked("--concurrency=1")
    worker.terminate()
    eventually(lambda: {job.state() for job in behind} == {"ready"})
    (tmp_path / "end").touch()
    assert (worker.wait(HANG), slow.state(), {job.state() for job in behind}) == (0, "succeeded", {"ready"})


def test_a_crash_releases_the_waiting_jobs_but_not_the_running_one(start_blocked):
    worker, slow, behind = start_blocked("--concurrency=1")
    lease_process = lease_process_of(worker)
    os.kill(worker.pid, signal.SIGKILL)
    eventually(lambda: has_exited(lease_process))
    assert (slow.state(), {job.state() for job in behind}) == ("leased", {"ready"})


def test_the_version_check_does_not_count_as_time_that_a_lease_has_run(app, make_app, proxy, work):
    def check_slowly(call):
        time.sleep(0.3)
        checked.append(time.monotonic())
        return call.forward()

    checked, distant = [], make_app(proxy.address)
    distant.task(name="confirm_after")(lambda: carillon.current()._carillon_scheduler()._session._store.lease_end)
    proxy.intercept_clock = check_slowly
    job = app.job("confirm_after", lease=600).enqueue()
    work(distant)
    granted = job.result(HANG) - 600 / 2
    assert checked[0] <= granted <= time.monotonic()
