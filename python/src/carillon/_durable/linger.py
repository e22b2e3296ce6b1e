"""How long a task that can only wait stays in memory before it is suspended."""

from __future__ import annotations

import math
import time
from collections.abc import Callable


class Linger:
    """notify reports to the worker whether the task is lingering, so that the worker can ask for its slot.

    It never lingers beyond latest, a time of time.monotonic, so that waiting does not use up the attempt's timeout.
    """

    def __init__(self, length: float = 0, latest: float = math.inf, notify: Callable[[bool], None] = lambda _: None) -> None:
        self._length = length
        self._latest = latest
        self._notify = notify
        self._end: float | None = None
        self._is_reported = False

    def remaining(self, earliest_outcome: float) -> float:
        """Returns the seconds to wait for an outcome that cannot come before a time of time.monotonic."""
        now = time.monotonic()
        if self._end is None:
            self._end = min(now + self._length, self._latest)
        if max(now, earliest_outcome) >= self._end:
            return 0
        self._report(True)
        return self._end - now

    def give_up(self) -> None:
        if self._is_reported:
            self._end = -math.inf

    def reset(self) -> None:
        """Is called when the task continues."""
        self._end = None
        self._report(False)

    def _report(self, is_lingering: bool) -> None:
        if is_lingering != self._is_reported:
            self._is_reported = is_lingering
            self._notify(is_lingering)
