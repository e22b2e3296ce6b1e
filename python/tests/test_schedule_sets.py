import asyncio
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone

import pytest
from support import Reply, jobs_in

import carillon
from carillon.testing import Server

MARKER = "carillon.schedules.shop"


class Shop:
    """An application in a tenant of its own."""

    def __init__(self, app):
        self.app, self.tenant = app, uuid.uuid4().hex

    def sync(self, version, ids, name="shop", via=None):
        schedules = {id: (self.app.job("a", labels={"by": str(version)}), {"every": 3600}) for id in ids}
        return (via or self.app).client.sync_schedules(name, schedules, version=version, tenant=self.tenant)

    def jobs(self):
        return {job["id"]: job for job in self.app.client.call("JobService/ListJobs", {"tenant": self.tenant}).get("jobs", [])}

    def versions(self):
        return {id: int(job["labels"]["by"]) for id, job in self.jobs().items() if "by" in job["labels"]}


@pytest.fixture
def shop(app):
    return Shop(app)


def test_only_the_sets_own_jobs_are_pruned_or_replaced(shop, app):
    for id in "ax":
        app.job("a", tenant=shop.tenant, labels={"by": "0"}).schedule(id, every=3600)
    assert shop.sync(7, "y", name="blog") and shop.sync(1, "abc") and shop.sync(2, "b")
    assert shop.versions() == {"b": 2, "x": 0, "y": 7}
    before = shop.jobs()
    assert before["b"]["labels"] == {"by": "2", "carillon/schedule-set": "shop", "carillon/schedule-version": "2"}
    with pytest.raises(carillon.CarillonError, match="job y belongs to schedule set blog"):
        shop.sync(3, "dy")
    assert shop.sync(2, "b")
    assert shop.jobs() == before


def test_an_old_version_changes_nothing_until_the_marker_is_deleted(shop, app, caplog):
    assert shop.sync(9, "a") and shop.sync(10, "")
    assert not shop.sync(9, "a")
    assert "is at version 10, so version 9 was ignored" in caplog.text
    assert shop.versions() == {}
    app.client.delete(MARKER, tenant=shop.tenant)
    assert shop.sync(9, "a")
    assert shop.versions() == {"a": 9}


def test_an_invalid_set_changes_nothing(shop, app):
    shop.sync(1, "a")
    app.job("a", id="one-shot", tenant=shop.tenant, delay=3600).enqueue()
    before, good = shop.jobs(), (app.job("a"), {"every": 60})
    for id, bad in [
        ("bad", (app.job("a"), {"cron": "61 * * * *"})),
        ("bad", (app.job("a"), {})),
        ("bad", (app.job("a", tenant="other"), {"every": 60})),
        ("bad", app.job("a")),
        ("one-shot", good),
        (MARKER, good),
    ]:
        with pytest.raises((carillon.CarillonError, TypeError, ValueError), match=id):
            app.client.sync_schedules("shop", {"good": good, id: bad}, version=2, tenant=shop.tenant)
    for version, name in [(0, "shop"), ("2", "shop"), (2**53, "shop"), (2, ""), (2, "a b"), (2, "n" * 110)]:
        with pytest.raises((carillon.CarillonError, ValueError)):
            shop.sync(version, "b", name)
    assert shop.jobs() == before
    assert shop.sync(2**53 - 1, "b", "n" * 109)


def test_a_deploy_keeps_pauses_rhythms_and_ends(cleanup):
    start = datetime(2030, 1, 1, tzinfo=timezone.utc)
    server = cleanup.enter_context(Server(at=start))
    app = carillon.App(server.address)
    cleanup.enter_context(app.client)
    bounds = {"plain": {}, "paused": {}, "counted": {"max_runs": 1}, "ended": {"end": start + timedelta(seconds=70)}}
    schedules = {id: (app.job("a"), {"every": 60, **bound}) for id, bound in bounds.items()}
    schedules["ended-cron"] = (app.job("a"), {"cron": "* * * * *", **bounds["ended"]})

    def progress():
        return {job["id"]: (job["state"], job.get("nextTime"), job.get("runs")) for job in jobs_in(app.client, "default")}

    app.sync_schedules("shop", schedules, version=1)
    app.client.call("JobService/PauseJob", {"id": "paused"})
    server.advance(90)
    before = progress()
    assert asyncio.run(app.sync_schedules_async("shop", schedules, version=2))
    assert progress() == before
    assert (before["plain"][2], before[MARKER][2]) == ("1", None)


def test_a_large_set_takes_few_requests(shop, make_app, proxy):
    counted, ids = make_app(proxy.address), [f"job-{i}" for i in range(2000)]
    for version, declared in [(1, ids), (1, ids), (2, "a")]:
        proxy.calls.clear()
        assert shop.sync(version, declared, via=counted)
        assert len(proxy.calls) < 10
    assert shop.versions() == {"a": 2}


def test_a_set_that_is_too_large_for_a_proxy_is_sent_in_parts(shop, make_app, proxy):
    limited = make_app(proxy.address)
    proxy.limit_size(600)
    assert shop.sync(1, "abcdefgh", via=limited)
    with pytest.raises(carillon.CarillonError, match="not an id"):
        shop.sync(2, [*"abcdefx", "not an id"], via=limited)
    assert shop.versions() == dict.fromkeys("abcdefgh", 1)
    assert shop.sync(2, "abcdefx", via=limited)
    assert shop.versions() == dict.fromkeys("abcdefx", 2)
    assert any(body.get("partial") for body in proxy.bodies("SyncSchedules"))


def test_a_sync_continues_from_its_resume_token(shop, make_app, proxy):
    proxy.intercept = lambda call: Reply(200, {"resumeToken": "page-2"} if len(proxy.calls) == 1 else {})
    assert shop.sync(1, "a", via=make_app(proxy.address))
    assert [body.get("resumeToken") for body in proxy.bodies("SyncSchedules")] == [None, "page-2"]


def test_many_instances_can_start_together(shop):
    with ThreadPoolExecutor(8) as pool:
        applied = list(pool.map(shop.sync, [1, 2] * 4, ["xyabc", "abcde"] * 4))
    assert all(applied[1::2])
    assert shop.versions() == dict.fromkeys("abcde", 2)
