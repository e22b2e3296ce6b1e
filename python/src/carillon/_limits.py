"""Checks a job against the server's limits, for the outbox, whose caller can roll back only before the server has seen the job."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from ._wire import Message

_DEFAULT_MAX_PAYLOAD = 256 << 10
_LARGEST_MAX_PAYLOAD = 1 << 20
_MAX_PAIRS = 64
_MAX_STEPS = 100
_MAX_STEPS_BYTES = 256 << 10

_DAY = 86400
_YEAR = 365 * _DAY + 6 * 3600
_RANGES = {
    "priority": (0, 9),
    "parallelism": (0, 1000),
    "lease": (1, _DAY),
    "attempt_timeout": (1, 30 * _DAY),
    "retention": (60, _YEAR),
    "run_timeout": (1, _YEAR),
    "cleanup_timeout": (1, 30 * _DAY),
    "start_deadline": (0.001, _YEAR),
    "catch_up_window": (0.001, _YEAR),
    "debounce_max_wait": (1, _YEAR),
    "schedule.delay": (0, 100 * _YEAR),
    "retry.max_attempts": (0, 1000),
    "retry.max_lost": (0, 20),
    "retry.factor_thousandths": (1000, 10_000),
    "retry.jitter_thousandths": (0, 1000),
    "retry.first_delay": (0, _DAY),
    "retry.max_delay": (0, 7 * _DAY),
    "retry.max_elapsed": (1, _YEAR),
}
"""The numbers and the durations in seconds of jobs and steps."""
_NEEDS = {
    "debounce_max_wait": "debounce_key",
    "sequence_on_failure": "sequence_key",
    "tag_id": "fairness_key",
    "run_timeout": "steps",
    "parallelism": "for_each",
}
_EXCLUSIVE = (
    ("unique_key", "debounce_key", "sequence_key", "tag_id"),
    ("unique_key", "debounce_key", "id"),
    ("unique_key", "debounce_key", "start_paused"),
)


def check_max_payload(limit: object) -> None:
    if limit is not None and (type(limit) is not int or not 1 <= limit <= _LARGEST_MAX_PAYLOAD):
        raise ValueError(f"max_payload_bytes must be a whole number from 1 to {_LARGEST_MAX_PAYLOAD}, but is {limit!r}")


def check_job(spec: Message, max_payload_bytes: int | None) -> None:
    """Raises ValueError if the server would refuse a JobSpec."""
    check_max_payload(max_payload_bytes)
    for option in ("unique_key", "debounce_key", "fairness_key", "sequence_key"):
        _check_text(option, _get(spec, option) or "", 128)
    for options in _EXCLUSIVE:
        if len(given := [option for option in options if _get(spec, option)]) > 1:
            raise ValueError(f"{' and '.join(given)} cannot be combined")
    _check_pairs("labels", spec.get("labels", {}), 63, 256)
    steps = spec.get("steps", [])
    _at_most("the number of steps", len(steps), _MAX_STEPS)
    for part in (spec, *steps):
        _check_part(part, max_payload_bytes or _DEFAULT_MAX_PAYLOAD)
    _check_order(steps)
    _at_most("the size of the steps' payloads in bytes", sum(map(_payload_size, steps)), _MAX_STEPS_BYTES)
    _at_most("the size of a workflow's payloads in bytes", sum(map(_payload_size, (spec, *steps))), _LARGEST_MAX_PAYLOAD)


def _check_part(part: Message, max_payload_bytes: int) -> None:
    """Checks a job or a step."""
    for field in ("id", "tenant", "queue"):
        if not isinstance(name := part.get(field, ""), str) or not re.fullmatch("[A-Za-z0-9._:@+{}-]{0,128}", name):
            raise ValueError(f"{field} must have at most 128 letters, digits and ._:@+{{}}-, but is {name!r:.140}")
    if (size := _payload_size(part)) > max_payload_bytes:
        advice = "store the data elsewhere and pass its id, or set max_payload_bytes to the server's --max-payload-bytes"
        raise ValueError(f"the payload has {size} bytes, and the limit is {max_payload_bytes}; {advice}")
    _check_pairs("headers", headers := part.get("headers", {}), 128, 4096)
    _at_most("the size of all headers in bytes", sum(len((key + value).encode()) for key, value in headers.items()), 16 << 10)
    for option, (least, most) in _RANGES.items():
        if (value := _get(part, option)) is not None and not least <= float(str(value).removesuffix("s")) <= most:
            raise ValueError(f"{option} is {value}, and the limit is {least} to {most}")
    for option, needed in _NEEDS.items():
        if _get(part, option) and not _get(part, needed):
            raise ValueError(f"{option} needs {needed}")


def _check_order(steps: list[Message]) -> None:
    after: dict[str, list[str]] = {step["name"]: step.get("after", []) for step in steps}
    if len(after) < len(steps):
        raise ValueError("two steps have the same name")
    for step in steps:
        if problem := _problem_of(step, after):
            raise ValueError(f"step {step['name']!r:.80} {problem}")


def _problem_of(step: Message, after: dict[str, list[str]]) -> str | None:
    ancestors = list(dict.fromkeys(after[step["name"]]))
    for ancestor in ancestors:  # It also visits those that are added.
        ancestors += [name for name in after.get(ancestor, ()) if name not in ancestors]
    sources = [*step.get("payloadFrom", ()), *filter(None, [step.get("forEach")])]
    if not re.fullmatch("[A-Za-z0-9_-]{1,64}", step["name"]):
        return "needs a name of 1 to 64 letters, digits, hyphens or underscores"
    if unknown := set(after[step["name"]]) - after.keys():
        return f"has the unknown step {min(unknown)!r:.80} in after"
    if step["name"] in ancestors:
        return "comes after itself"
    if step.get("when") in ("STEP_CONDITION_FAILED", "STEP_CONDITION_CLEANUP") and not ancestors:
        return "has a value of when that needs the steps that it follows in after"
    if ("payload" in step) + bool(step.get("payloadFrom")) + bool(step.get("forEach")) > 1:
        return "can have only one of payload, payload_from and for_each"
    if not set(sources) <= set(ancestors):
        return "has a step in payload_from or for_each that it does not wait for; add that step to after"
    return None


def _check_pairs(field: str, pairs: Mapping[str, Any], max_key: int, max_value: int) -> None:
    _at_most(f"the number of {field}", len(pairs), _MAX_PAIRS)
    for key, value in pairs.items():
        _check_text(f"a key of {field}", key, max_key)
        _check_text(f"{field}[{key!r}]", value, max_value)
        if not key or (field == "labels" and "=" in key):
            raise ValueError(f"{field} cannot have the key {key!r}")


def _check_text(name: str, text: object, max_bytes: int) -> None:
    if not isinstance(text, str) or re.search(r"[\0\ud800-\udfff]", text):
        raise ValueError(f"{name} must be a string of UTF-8 without NUL characters, but is {text!r:.140}")
    _at_most(f"the length of {name} in bytes", len(text.encode()), max_bytes)


def _get(message: Any, option: str) -> Any:
    """Returns the value of a path such as retry.max_lost, or None."""
    for name in re.sub("_(.)", lambda match: match[1].upper(), option).split("."):
        message = (message or {}).get(name)
    return message


def _payload_size(part: Message) -> int:
    return len(part.get("payload", "").rstrip("=")) * 3 // 4  # It is base64.


def _at_most(name: str, value: int, limit: int) -> None:
    if value > limit:
        raise ValueError(f"{name} is {value}, and the limit is {limit}")
