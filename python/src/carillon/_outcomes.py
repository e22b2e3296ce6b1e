"""The exceptions by which a task chooses the outcome of its attempt, and the one that stops it."""

from __future__ import annotations

from datetime import datetime

from ._wire import Duration, duration, seconds, timestamp


class NonRetryable(Exception):
    """Fails the job at once, whatever its retry policy."""


class RetryAfter(Exception):
    """Fails the attempt, and sets the delay before the next one, up to seven days."""

    def __init__(self, delay: Duration, message: str = "") -> None:
        super().__init__(message)
        self.delay = min(seconds("delay", delay), 7 * 24 * 3600)


class Snooze(Exception):
    """Postpones the job by a duration, or until a time. Snoozing never makes it a dead letter."""

    def __init__(self, until: Duration | datetime) -> None:
        super().__init__(until)
        self._carillon_message = (
            {"until": timestamp("until", until)} if isinstance(until, datetime) else {"delay": duration("until", until)}
        )


class Interrupted(BaseException):
    """Stops a task that must not continue. Like asyncio.CancelledError, it passes through `except Exception`."""
