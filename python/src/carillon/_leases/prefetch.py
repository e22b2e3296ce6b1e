"""Decides how many jobs to claim beyond the free slots. All SDKs follow the same rule. Times are those of time.monotonic."""

from __future__ import annotations

from typing import NamedTuple

_MAX_CLAIM = 1000
_DECAY = 0.75
"""The weight that earlier claims keep in the averages after each new one."""
_ROUND_TRIPS = 3
"""For how many round trips of a claim the prefetched jobs should keep the slots busy."""
_MIN_WINDOW, _MAX_WINDOW = 0.025, 0.25
"""The bounds of that time. Near the server, smaller claims would take much of the CPU time of both."""
_WAIT_ROUND_TRIPS, _MIN_WAIT, _MAX_WAIT = 16, 0.2, 0.9
"""The server expects a prefetched job to start within a second."""


class Demand(NamedTuple):
    """The size of a claim."""

    free_slots: int
    prefetch: int


class Prefetch:
    """Aims at as many waiting jobs as the worker finishes in a few round trips, which is none if tasks are long."""

    def __init__(self, limit: int) -> None:
        self.is_active = False
        """Whether the last claim got more jobs than it had free slots for."""
        self._limit = limit
        self._last_response: float | None = None
        self.reset()

    def reset(self) -> None:
        """Stops prefetching until the rate has been measured again."""
        self.round_trip = 0.0
        self._target = self._newly_ended = 0
        self._ended = self._elapsed = 0.0  # Their ratio is the rate.

    def task_ended(self) -> None:
        self._newly_ended += 1

    def observe(self, round_trip: float | None, now: float) -> None:
        """Is called for each response. round_trip is None unless the claim found a backlog at once, and on its first try."""
        last, self._last_response = self._last_response, now
        if round_trip is None or last is None:
            return self.reset()
        self._ended, self._newly_ended = _DECAY * self._ended + self._newly_ended, 0
        self._elapsed = _DECAY * self._elapsed + now - last
        self.round_trip = _DECAY * self.round_trip + (1 - _DECAY) * round_trip
        window = min(max(_ROUND_TRIPS * self.round_trip, _MIN_WINDOW), _MAX_WINDOW)
        self._target = min(self._limit, int(self._ended / self._elapsed * window)) if self._elapsed else 0

    def demand(self, slots: int, leases: int) -> Demand | None:
        """Returns what to claim now, if anything. leases counts the running and the waiting jobs.

        Unless the server grants prefetched jobs, only a free slot causes a claim, so that asking for them costs no further requests.
        """
        free = slots - leases
        capacity = free + self._target
        if capacity < max(1, self._target / 2) if self.is_active else free < 1:
            return None
        free = min(max(free, 0), _MAX_CLAIM)
        return Demand(free, min(capacity, _MAX_CLAIM) - free)

    def max_wait(self) -> float:
        """Returns how many seconds a job may wait for a slot before it is released for other workers."""
        return min(max(_WAIT_ROUND_TRIPS * self.round_trip, _MIN_WAIT), _MAX_WAIT)
