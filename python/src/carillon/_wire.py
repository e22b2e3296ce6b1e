"""Converts between Python values and the API's JSON."""

from __future__ import annotations

import base64
import hashlib
import math
import os
import re
import string
import time
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime, timedelta, timezone
from typing import Any, TypeVar

T = TypeVar("T")

Message = dict[str, Any]
Duration = float | timedelta

HANDLER_HEADER = "handler"
STEP_HEADER = "carillon-step"
ITEM_HEADER = "carillon-item"
MAX_RESULT = 256 << 10

_TRUNCATION_MARK = re.compile(rb"\n\[carillon: (output|response) truncated, [^]\n]+\]\n")
_UNAVAILABLE_MARK = b"[carillon: result unavailable: "
_ID_DIGITS = string.digits + string.ascii_uppercase + string.ascii_lowercase


def seconds(name: str, value: Duration) -> float:
    """Returns a duration in seconds. The name is for error messages."""
    if isinstance(value, timedelta):
        value = value.total_seconds()
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise TypeError(f"{name} must be a number of seconds or a timedelta, not {type(value).__name__}")
    if not 0 <= value < math.inf:
        raise ValueError(f"{name} must be finite and not negative, but is {value}")
    return value


def duration(name: str, value: Duration) -> str:
    return f"{seconds(name, value):.3f}s"


def parse_duration(text: str) -> float:
    return float(text.removesuffix("s"))


def timestamp(name: str, value: datetime) -> str:
    if not isinstance(value, datetime):
        raise TypeError(f"{name} must be a datetime, not {type(value).__name__}")
    if value.utcoffset() is None:
        raise ValueError(f"{name} has no time zone; set its tzinfo, or call astimezone() if it is a local time")
    return value.astimezone(timezone.utc).isoformat().replace("+00:00", "Z")


def parse_timestamp(text: str) -> datetime:
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


def to_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def clean_text(text: str) -> bytes:
    """Encodes text as the server accepts it: valid UTF-8 without NUL."""
    return text.replace("\0", "\ufffd").encode(errors="backslashreplace")


def first_bytes(text: bytes, limit: int) -> bytes:
    """Returns the beginning of UTF-8 text, without splitting a character."""
    return text[:limit].decode(errors="ignore").encode()


def truncate_result(result: bytes) -> bytes:
    """Replaces the middle of an oversized result by a line that is not valid JSON, as all workers do."""
    return result if len(result) <= MAX_RESULT else _keep_ends(result, MAX_RESULT // 2 - 64, len(result))


def brief_result(result: bytes) -> bytes:
    """Shortens a result that a proxy has refused, whose limit is unknown."""
    earlier = re.search(rb"(\d+) bytes omitted\]\n", result)
    return _keep_ends(result, min(1024, len(result) // 8), int(earlier[1]) if earlier else len(result))


def _keep_ends(result: bytes, kept: int, total: int) -> bytes:
    head, tail = first_bytes(result, kept), result[len(result) - kept :].decode(errors="ignore").encode()
    return b"%s\n[carillon: output truncated, %d of %d bytes omitted]\n%s" % (head, total - len(head) - len(tail), total, tail)


def is_truncated(result: bytes) -> bool:
    """Reports whether a JSON result was truncated. Valid JSON cannot contain the mark."""
    return _TRUNCATION_MARK.search(result) is not None


def unavailable_result(reason: str) -> bytes:
    """Returns the line that all workers store in place of a result that they cannot encode. It is not valid JSON."""
    return _UNAVAILABLE_MARK + first_bytes(clean_text(" ".join(reason.split())), 500) + b"]"


def unavailable_reason(result: bytes) -> str | None:
    return result[len(_UNAVAILABLE_MARK) : -1].decode(errors="replace") if result.startswith(_UNAVAILABLE_MARK) else None


def new_key() -> str:
    return os.urandom(16).hex()


def new_job_id() -> str:
    """Returns an id that begins with the time, because the server stores ascending ids more cheaply."""
    return _base62(time.time_ns() // 1000, 9) + _base62(int.from_bytes(os.urandom(8), "big"), 11)


def tag_of(key: str) -> str:
    """Returns the tag with which the server begins the ids of a sequence key or a fairness key."""
    if not re.fullmatch("[A-Za-z0-9._:@+-]{1,32}", key):
        key = _derive("job-tag", key)
    return "{" + key + "}"


def unique_id_prefix(queue: str, key: str) -> str:
    """Returns how the server begins the ids of the jobs that are created in a queue with a unique key."""
    return tag_of(key) + _derive("job-key-scope", queue, key, "")[:12] + "-"


def _derive(domain: str, *parts: str) -> str:
    """Is Derive of the server's package idhash."""
    encoded = [part.encode() for part in (f"carillon/{domain}/1", *parts)]
    digest = hashlib.sha256(b"".join(len(part).to_bytes(8, "big") + part for part in encoded)).digest()
    return "".join(_base62(int.from_bytes(half, "big"), 8)[::-1] for half in (digest[:8], digest[8:16]))


def _base62(number: int, width: int) -> str:
    digits = ""
    for _ in range(width):
        digits, number = _ID_DIGITS[number % 62] + digits, number // 62
    return digits


def batches(items: Iterable[T], size: Callable[[T], int], max_bytes: int) -> Iterator[list[T]]:
    """Groups items into batches of at most 1,000 items and max_bytes. A larger item is a batch by itself."""
    batch: list[T] = []
    total = 0
    for item in items:
        item_size = size(item)
        if batch and (len(batch) == 1000 or total + item_size > max_bytes):
            yield batch
            batch, total = [], 0
        batch.append(item)
        total += item_size
    if batch:
        yield batch
