"""Whether a worker can work. The worker and its lease process each have a view of that, and check each other about once a second."""

from __future__ import annotations

import os
import re
import time

BLOCKED_AFTER = 30.0
"""After this many seconds without a sign of life, an event loop counts as blocked."""

Address = tuple[str, int]


def parse_address(text: str | None) -> Address | None:
    """Reads the option health_address, or its environment variable. An empty one turns the probe off."""
    name = "health_address"
    if text is None:
        name = "CARILLON_HEALTH_ADDRESS"
        text = os.environ.get(name, "")
    if text == "":
        return None
    match = re.fullmatch(r"(?:\[([\w:.%]+)\]|([\w.-]*)):([0-9]{1,5})", text, re.ASCII) if isinstance(text, str) else None
    if not match or int(match[3]) > 65535:
        raise ValueError(f"{name} must be host:port, or :port for all interfaces, but is {text!r}")
    return match[1] or match[2], int(match[3])


class Status:
    """A problem, or None, that an event loop must keep confirming. Any thread may read it."""

    def __init__(self, subject: str, blocked_after: float) -> None:
        self._subject = subject
        self._blocked_after = blocked_after
        self._latest: tuple[str | None, float] = (None, time.monotonic())

    def update(self, problem: str | None) -> None:
        self._latest = (problem, time.monotonic())

    def problem(self) -> str | None:
        problem, confirmed = self._latest
        silence = time.monotonic() - confirmed
        return f"{self._subject} has not responded for {silence:.0f} seconds" if silence > self._blocked_after else problem
