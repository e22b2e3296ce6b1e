import re
from datetime import datetime, timedelta, timezone

import pytest
from support import HANG, ROOT

from carillon import BatchError, CarillonError, Retry

SOON = datetime.now(timezone.utc) + timedelta(days=1)
WITHOUT_OPTION = {"payloadText", "payloadJson", "payloadRef"}
"""A task's payload is always its arguments."""


def proto_fields(message, path=()):
    """Yields the path of each field of a message, and of the messages in it."""
    source = (ROOT / "proto/carillon/v1/job.proto").read_text()
    body = re.search(rf"^message {re.escape(message)} {{(.*?)^}}", source, re.DOTALL | re.MULTILINE)
    for kind, name in re.findall(r"(\S+) (\w+) = \d+[^;]*;", re.sub("//.*", "", body[1]) if body else ""):
        field = (*path, re.sub("_(.)", lambda match: match[1].upper(), name))
        if field[-1] not in WITHOUT_OPTION:
            yield field
            yield from proto_fields(kind, field)


def has(message, path):
    if isinstance(message, list) and path:
        return any(has(item, path) for item in message)
    return not path or (path[0] in message and has(message[path[0]], path[1:]))


def test_every_field_of_a_job_has_an_option_that_the_server_accepts(make_app, proxy, queue):
    app = make_app(proxy.address)
    retry = Retry(max_attempts=2, first_delay=1, factor=2, max_delay=5, jitter=0, max_lost=2, max_elapsed=60, strict_max_elapsed=True)
    attempts = dict(queue=queue, priority=1, retry=retry, lease=5, attempt_timeout=5, headers={"a": "b"})
    app.workflow(app.step("a", at_most_once=True), at_most_once=True).enqueue()
    app.job("a", tenant="default", labels={"a": "b"}, start_deadline=60, retention=3600, unique_key="k", **attempts).enqueue()
    app.job("a", delay=5, debounce_key="k", debounce_max_wait=60, supersede_retries=True).enqueue()
    app.job("a", sequence_key="k", sequence_on_failure="continue", cleanup_timeout=60, start_paused=True).enqueue()
    assert app.job("a", at=SOON, fairness_key="k", tag_id=True, catch_up="all", catch_up_window=600).enqueue().id.startswith("{")
    first = app.step("a", payload=1, **attempts)
    app.workflow(first, app.step("b", for_each=first, parallelism=2), app.step("c", payload_from=first, when="always")).enqueue()
    app.workflow(first, run_timeout=60).enqueue()
    bounds = dict(start=SOON, end=SOON + timedelta(days=30), max_runs=3, spread=5, max_fires_per_day=100)
    policies = dict(overlap="skip", catch_up="all", catch_up_window=600, catch_up_per_minute=5, pause_after_failures=2)
    app.job("a").schedule(queue, every=3600, anchor=SOON, **bounds, **policies)
    exclusions = dict(exclude_dates="2030-12-24", exclude_weekdays="SUN", exclude_cron="* * 1 * *")
    app.job("a").schedule(queue, cron="0 2 * * *", zone="UTC", gap="skip", repeat="last", dialect="standard", **bounds, **exclusions)

    sent, fields = [call.body["job"] for call in proxy.calls if "job" in call.body], list(proto_fields("JobSpec"))
    assert ("schedule", "cron", "exclude", "dates") in fields
    assert [path for path in fields if not has(sent, path)] == [("strictOverlap",)]  # only clients up to 0.5.0 send it


def test_a_retry_option_keeps_the_settings_that_it_does_not_name(make_app, proxy):
    task = make_app(proxy.address).task(retry=Retry(max_attempts=1, jitter=0.5))(lambda: None)
    task.options(retry=Retry(first_delay=30, jitter=0)).enqueue()
    task.options(retry=None).enqueue()
    changed, removed = (body["job"] for body in proxy.bodies("CreateJob"))
    assert changed["retry"].keys() == {"maxAttempts", "firstDelay", "jitterThousandths"}
    assert (changed["retry"]["maxAttempts"], changed["retry"]["jitterThousandths"]) == (1, 0)
    assert "retry" not in removed


def test_no_job_is_created_after_create_before(app):
    app.job("a", create_before=SOON).enqueue()
    late = app.task(lambda: None).options(create_before=SOON - timedelta(days=2)).job()
    with pytest.raises(CarillonError, match="failed_precondition"):
        late.enqueue()
    with pytest.raises(BatchError, match="failed_precondition"):
        app.enqueue_many([late])


@pytest.mark.parametrize("recurrence", [{"every": 60, "gap": "skip"}, {"cron": "@daily", "anchor": SOON}])
def test_an_option_of_the_other_kind_of_schedule_is_refused(app, recurrence):
    with pytest.raises(ValueError, match="applies only to"):
        app.job("a").schedule("a", **recurrence)


def test_a_queue_with_exact_key_limits_tags_the_ids_that_the_sdk_generates(app, queue):
    app.client.call("QueueService/CreateQueue", {"queue": {"name": queue, "exactKeyLimits": True}})
    assert app.job("a", queue=queue, fairness_key="k").enqueue().id.startswith("{k}")


def test_a_job_that_starts_paused_runs_when_it_is_resumed(app, work, queue):
    task = app.task(start_paused=True)(lambda: 1)
    paused = task.enqueue()
    task.job().schedule(queue, every=3600)
    work(app)
    assert task.options(start_paused=False).enqueue().result(HANG) == 1
    for id in (paused.id, queue):
        assert app.client.call("JobService/GetJob", {"id": id})["job"]["state"] == "JOB_STATE_PAUSED"
        app.client.call("JobService/ResumeJob", {"id": id})
    task.job().schedule(queue, every=3600)
    assert app.client.call("JobService/GetJob", {"id": queue})["job"]["state"] == "JOB_STATE_ACTIVE"
    assert paused.result(HANG) == 1
    with pytest.raises(TypeError, match="start_paused must be True or False"):
        app.job("a", start_paused="no")
