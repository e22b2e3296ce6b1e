"""Checks a job against the server's limits, for the outbox, whose caller can roll back only before the server has seen the job."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from ._round_trip import warn_once
from ._wire import HANDLER_HEADER, Message

_DEFAULT_MAX_PAYLOAD = 256 << 10
_LARGEST_MAX_PAYLOAD = 1 << 20
_MAX_PAIRS = 64
_MAX_STEPS = 100


def check_max_payload(limit: object) -> None:
    if limit is not None and (type(limit) is not int or not 1 <= limit <= _LARGEST_MAX_PAYLOAD):
        raise ValueError(f"max_payload_bytes must be a whole number from 1 to {_LARGEST_MAX_PAYLOAD}, but is {limit!r}")


def check_job(spec: Message, max_payload_bytes: int | None) -> None:
    """Raises ValueError if the server would refuse a JobSpec. Without its payload limit, that is assumed to be the largest possible."""
    check_max_payload(max_payload_bytes)
    for field in ("id", "tenant", "queue"):
        if not isinstance(name := spec.get(field, ""), str) or not re.fullmatch("[A-Za-z0-9._:@+{}-]{0,128}", name):
            raise ValueError(f"{field} must have at most 128 letters, digits and ._:@+{{}}-, but is {name!r:.140}")
    for field, option in (("uniqueKey", "unique_key"), ("debounceKey", "debounce_key"), ("fairnessKey", "fairness_key")):
        _at_most(f"the length of {option} in bytes", _size(spec.get(field, "")), 128)
    _check_labels(spec.get("labels", {}))
    steps = spec.get("steps", [])
    _at_most("the number of steps", len(steps), _MAX_STEPS)
    for part in (spec, *steps):
        _check_payload(part, max_payload_bytes)
        _check_headers(part.get("headers", {}))
        _at_most("priority", part.get("priority"), 9)
        _at_most("retry.max_attempts", part.get("retry", {}).get("maxAttempts"), 1000)
    _at_most("the size of a workflow's payloads in bytes", sum(map(_payload_size, (spec, *steps))), _LARGEST_MAX_PAYLOAD)


def _check_payload(part: Message, limit: int | None) -> None:
    size = _payload_size(part)
    if size > (limit or _LARGEST_MAX_PAYLOAD):
        rule = f"max_payload_bytes is {limit}" if limit else f"no server accepts more than {_LARGEST_MAX_PAYLOAD}"
        raise ValueError(f"the payload has {size} bytes, but {rule}; store the data elsewhere and pass its id")
    if limit is None and size > _DEFAULT_MAX_PAYLOAD:
        advice = "set max_payload_bytes to the server's --max-payload-bytes"
        message = f"a payload has {size} bytes, so its row is parked if the server has the default limit of 256 KiB; {advice}"
        warn_once(f"task {part.get('headers', {}).get(HANDLER_HEADER, '')}".strip(), "the size of the payload", message)


def _check_labels(labels: Mapping[str, Any]) -> None:
    _at_most("the number of labels", len(labels), _MAX_PAIRS)
    for key, value in labels.items():
        _at_most("the length of a label's key in bytes", _size(key), 63)
        _at_most(f"the length of label {key!r} in bytes", _size(value), 256)


def _check_headers(headers: Mapping[str, Any]) -> None:
    _at_most("the number of headers", len(headers), _MAX_PAIRS)
    for key, value in headers.items():
        _at_most("the length of a header's key in bytes", _size(key), 128)
        _at_most(f"the length of header {key!r} in bytes", _size(value), 4096)
    _at_most("the size of all headers in bytes", sum(_size(key) + _size(value) for key, value in headers.items()), 16 << 10)


def _payload_size(part: Message) -> int:
    return len(part.get("payload", "").rstrip("=")) * 3 // 4  # It is base64.


def _size(text: object) -> int:
    return len(str(text).encode(errors="replace"))


def _at_most(name: str, value: object, limit: int) -> None:
    if isinstance(value, int) and value > limit:
        raise ValueError(f"{name} is {value}, and the limit is {limit}")
