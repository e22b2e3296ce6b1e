"""Reads the state and the result of the API's Execution."""

from __future__ import annotations

import base64
from typing import Any

from . import _values
from ._wire import Message, is_truncated, unavailable_reason
from .errors import CarillonError, ResultTruncated, ResultUnavailable


def state_of(execution: Message) -> str:
    return str(execution.get("state", "waiting")).removeprefix("EXECUTION_STATE_").lower()


def result_of(execution: Message, hint: Any, owner: str) -> Any:
    """Returns the result of a successful execution as the type hint. The owner is for error messages."""
    if execution.get("redacted"):
        raise CarillonError(
            "permission_denied", f"{owner} has succeeded, but reading its result needs permission to read payloads (--read-payloads)"
        )
    data, name = base64.b64decode(execution.get("result", "")), f"the result of {owner}"
    if is_truncated(data):
        raise ResultTruncated(f"{name} was truncated, because it exceeded 256 KiB or a proxy's limit")
    if (reason := unavailable_reason(data)) is not None:
        raise ResultUnavailable(f"{owner} has succeeded, but its result is unavailable: {reason}")
    return _values.convert(_values.parse(data, name), hint, name)
