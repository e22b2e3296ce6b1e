"""The settings of jobs, and their translation to the API's JobSpec."""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, Literal, TypedDict, get_args, get_type_hints

from ._wire import HANDLER_HEADER, Duration, Message, duration, timestamp, to_base64

CatchUp = Literal["none", "latest", "all"]
SequenceOnFailure = Literal["block", "continue"]


@dataclass(frozen=True, kw_only=True)
class Retry:
    """A retry policy with exponential backoff. Durations are seconds or timedeltas.

    An unset field keeps the value from the task, the app, the queue or the server, in that order.
    """

    max_attempts: int | None = None
    """The number of attempts, including the first. Default: 20."""
    first_delay: Duration | None = None
    factor: float | None = None
    """By how much each delay exceeds the previous one, from 1 to 10."""
    max_delay: Duration | None = None
    jitter: float | None = None
    """The fraction by which delays vary, from 0 to 1."""
    max_elapsed: Duration | None = None
    """The time limit for all attempts together."""
    max_lost: int | None = None
    """After how many consecutive lost leases, as from crashed workers, the job becomes a dead letter."""
    strict_max_elapsed: bool | None = None
    """If false, an attempt that was snoozed or had to wait for a worker may start after max_elapsed. Default: true."""


class Options(TypedDict, total=False):
    """The settings of a job. Durations are seconds or timedeltas. None removes a default of the task or app."""

    queue: str | None
    tenant: str | None
    id: str | None
    idempotency_key: str | None
    """Makes an enqueue safe to repeat, even from another process."""
    create_before: datetime | None
    """From this time on the server's clock, a repeated enqueue still returns its job, but none is created. Not for the outbox."""
    delay: Duration | None
    at: datetime | None
    start_paused: bool | None
    """Create the job paused, so that it runs only after `carillon jobs resume`. It does not pause a job that already exists.

    It cannot be combined with unique_key or debounce_key.
    """
    priority: int | None
    """From 0 to 9, where 9 is the highest."""
    retry: Retry | None
    at_most_once: bool | None
    """Never start the task again, even after a crash or a shutdown. The job becomes a dead letter instead. It overrides retry."""
    attempt_timeout: Duration | None
    run_timeout: Duration | None
    """The time limit for a run of a workflow, which then stops its steps and becomes a dead letter."""
    cleanup_timeout: Duration | None
    """If the job is cancelled, its durable call raises Cancelled, and its task may run further steps for this long."""
    start_deadline: Duration | None
    """The job expires if it has not started this long after it was due."""
    lease: Duration | None
    retention: Duration | None
    unique_key: str | None
    """While a job of this task with this key is unfinished, enqueueing returns that job."""
    debounce_key: str | None
    """Enqueueing replaces the job of this task with this key, if that has not started."""
    debounce_max_wait: Duration | None
    supersede_retries: bool | None
    """With debounce_key, cancel the retries of the key's previous job, so that it cannot run after this one."""
    sequence_key: str | None
    """Jobs of one tenant and queue with this key run one at a time, in the order in which they were enqueued, whatever their tasks."""
    sequence_on_failure: SequenceOnFailure | None
    """Whether the later jobs of the sequence wait if this one becomes a dead letter. Default: "block"."""
    fairness_key: str | None
    tag_id: bool | None
    """Begin the id with a tag derived from fairness_key, which makes a queue's per-key limits exact."""
    catch_up: CatchUp | None
    """Whether the job still runs after its time was missed, as in an outage."""
    catch_up_window: Duration | None
    labels: Mapping[str, str] | None
    headers: Mapping[str, str] | None


class Recurrence(TypedDict, total=False):
    """When a recurring job runs. Either cron or every is required."""

    cron: str | Sequence[str]
    zone: str
    """The IANA time zone of cron. Default: UTC."""
    every: Duration
    start: datetime
    end: datetime
    spread: Duration
    """Jitter: the longest time by which runs are delayed."""
    overlap: Literal["allow", "skip", "queue_one", "queue_all", "cancel_running"]
    catch_up: CatchUp
    catch_up_window: Duration
    catch_up_per_minute: int
    pause_after_failures: int
    max_runs: int
    max_fires_per_day: int
    """Refuse the schedule if it would fire more often."""
    anchor: datetime
    """A time to which the runs of every are aligned."""
    gap: Literal["shift", "skip"]
    """What cron does when daylight saving time skips a time."""
    repeat: Literal["first", "last", "both"]
    """What cron does when daylight saving time repeats a time."""
    dialect: Literal["standard", "quartz", "eventbridge"]
    exclude_dates: str | Sequence[str]
    """Dates on which cron does not fire, such as "2030-12-24" or "2030-12-24..2031-01-06"."""
    exclude_weekdays: str
    exclude_cron: str | Sequence[str]


_DURATIONS = {"first_delay", "max_delay", "max_elapsed", "attempt_timeout", "start_deadline", "lease", "retention", "debounce_max_wait"}
_DURATIONS |= {"catch_up_window", "spread", "run_timeout", "cleanup_timeout"}
_CRON_ONLY = ("zone", "gap", "repeat", "dialect", "exclude_dates", "exclude_weekdays", "exclude_cron")


def merge_options(base: Options, overrides: Options) -> Options:
    """Returns base with overrides applied. Labels, headers and retry settings are combined."""
    reject_unknown(overrides, Options)
    merged: Options = {**base, **overrides}
    if labels := overrides.get("labels"):
        merged["labels"] = {**(base.get("labels") or {}), **labels}
    if headers := overrides.get("headers"):
        merged["headers"] = {**(base.get("headers") or {}), **headers}
    if isinstance(retry := overrides.get("retry"), Retry) and isinstance(default := base.get("retry"), Retry):
        merged["retry"] = replace(default, **{name: value for name, value in vars(retry).items() if value is not None})
    if "at" in overrides and "delay" not in overrides:
        merged.pop("delay", None)
    if "delay" in overrides and "at" not in overrides:
        merged.pop("at", None)
    return merged


def reject_unknown(given: Mapping[str, Any], known: type) -> None:
    names = known.__annotations__
    for name in given:
        if name not in names:
            raise TypeError(f"unknown option {name!r}; the options are {', '.join(names)}")


def enum_value(name: str, value: object, literal: object, prefix: str = "") -> str:
    """Returns the API's name for an option's value, which must be one of a Literal's. The prefix defaults to the option's name."""
    if value not in (allowed := get_args(literal)):
        raise ValueError(f"{name} must be one of {', '.join(map(repr, allowed))}, but is {value!r}")
    return f"{prefix or name}_{value}".upper()


def job_spec(kind: str | None, payload: bytes, options: Options) -> Message:
    """Returns the JobSpec of a one-shot job. A workflow has no kind, because its steps would inherit the header."""
    given: dict[str, Any] = {name: value for name, value in options.items() if value is not None}
    for name in ("id", "idempotency_key", "unique_key", "debounce_key", "sequence_key", "queue", "tenant"):
        if given.get(name) == "":
            raise ValueError(f"{name} is empty; pass None to leave it unset")
    given.pop("idempotency_key", None)
    omit_false(given, "at_most_once")
    omit_false(given, "start_paused")
    if "create_before" in given:
        timestamp("create_before", given.pop("create_before"))
    if "at" in given and "delay" in given:
        raise ValueError("at and delay cannot be combined")
    if "at" in given:
        given["schedule"] = {"at": timestamp("at", given.pop("at"))}
    if "delay" in given:
        given["schedule"] = {"delay": duration("delay", given.pop("delay"))}
    if "sequence_on_failure" in given:
        given["sequence_on_failure"] = enum_value("sequence_on_failure", given["sequence_on_failure"], SequenceOnFailure)
    if "catch_up" in given:
        given["catch_up"] = enum_value("catch_up", given["catch_up"], CatchUp)
    if "labels" in given:
        given["labels"] = dict(given["labels"])
    given["headers"] = dict(given.get("headers", {}))
    if kind is not None:
        given["headers"][HANDLER_HEADER] = kind
        for name in given.keys() & {"unique_key", "debounce_key"}:
            given[name] = f"{kind}:{given[name]}"
    return {**to_message(given), "payload": to_base64(payload), "contentType": "application/json"}


def omit_false(given: dict[str, Any], name: str) -> None:
    """Checks that an option is a bool, and leaves it out if it is False."""
    value = given.pop(name, False)
    if not isinstance(value, bool):
        raise TypeError(f"{name} must be True or False, not {value!r}")
    if value:
        given[name] = True


def _retry_policy(retry: Retry) -> Message:
    if not isinstance(retry, Retry):
        raise TypeError(f"retry must be a carillon.Retry, such as Retry(max_attempts=10), not {type(retry).__name__}")
    given = {name: value for name, value in vars(retry).items() if value is not None}
    for name in given.keys() & {"factor", "jitter"}:
        given[name + "_thousandths"] = round(given.pop(name) * 1000)
    return to_message(given)


def to_message(fields: dict[str, Any]) -> Message:
    """Returns fields with the API's names, durations and retry policy."""
    if "retry" in fields:
        fields = {**fields, "retry": _retry_policy(fields["retry"])}
    return {_camel_case(name): duration(name, value) if name in _DURATIONS else value for name, value in fields.items()}


@functools.cache
def _camel_case(name: str) -> str:
    return name[0] + name.title().replace("_", "")[1:]


_RECURRENCE_HINTS = get_type_hints(Recurrence)


def recurring_spec(spec: Message, recurrence: Recurrence) -> Message:
    """Returns spec with a recurring schedule."""
    reject_unknown(recurrence, Recurrence)
    if ("cron" in recurrence) == ("every" in recurrence):
        raise ValueError("a schedule needs either cron or every")
    if "schedule" in spec:
        raise ValueError("a recurring job cannot have the options delay and at; use start")
    given: dict[str, Any] = dict(recurrence)
    for name in given.keys() & {"overlap", "catch_up", "gap", "repeat", "dialect"}:
        given[name] = enum_value(name, given[name], _RECURRENCE_HINTS[name], "cron_dialect" if name == "dialect" else "")
    for name in given.keys() & {"start", "end", "anchor"}:
        given[name] = timestamp(name, given[name])
    for name in given.keys() & {"cron", "exclude_dates", "exclude_cron"}:
        given[name] = [given[name]] if isinstance(given[name], str) else list(given[name])
    schedule = _take(given, "spread", "max_fires_per_day")
    schedule |= {"cron": _take_cron(given)} if "cron" in given else {"every": _take_every(given)}
    return {**spec, **to_message(given), "schedule": schedule}


def _take(given: dict[str, Any], *names: str) -> Message:
    """Moves options into a message."""
    return to_message({name: given.pop(name) for name in names if name in given})


def _take_cron(given: dict[str, Any]) -> Message:
    if "anchor" in given:
        raise ValueError("anchor applies only to every")
    cron = {"lines": given.pop("cron"), **_take(given, "start", "end", "max_runs", "zone", "gap", "repeat", "dialect")}
    for name, field in (("exclude_dates", "dates"), ("exclude_weekdays", "weekdays"), ("exclude_cron", "lines")):
        if name in given:
            cron.setdefault("exclude", {})[field] = given.pop(name)
    return cron


def _take_every(given: dict[str, Any]) -> Message:
    for name in given.keys() & _CRON_ONLY:
        raise ValueError(f"{name} applies only to cron, because an interval is elapsed time")
    return {"interval": duration("every", given.pop("every")), **_take(given, "start", "end", "max_runs", "anchor")}
