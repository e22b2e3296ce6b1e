"""Notices why jobs make no progress. Times are those of time.monotonic."""

from __future__ import annotations

import logging
import math
from collections.abc import Collection

from ..execution import Reason
from .lease import Lease

log = logging.getLogger("carillon.worker")

# All in seconds.
_STUCK_AFTER = {"timeout": 10.0, "cancelled": 300.0, "lease_lost": 300.0}
_DEADLOCK_AFTER = 5.0
_UPGRADE_LOG_INTERVAL = 60.0

_MAX_UPGRADE_LOGS = 1000
"""For how many tasks that is logged in an interval."""


class StuckTasks:
    """The tasks that keep running long after they were interrupted."""

    def __init__(self, stuck_after: float | None) -> None:
        self.leases: set[Lease] = set()
        self._stuck_after = stuck_after
        self._deadlines: dict[Lease, float] = {}

    def interrupted(self, lease: Lease, reason: Reason, now: float) -> None:
        if reason in _STUCK_AFTER and lease not in self.leases:
            self._deadlines[lease] = min(self._deadlines.get(lease, math.inf), now + (self._stuck_after or _STUCK_AFTER[reason]))

    def returned(self, lease: Lease) -> None:
        self._deadlines.pop(lease, None)
        self.leases.discard(lease)

    def check(self, now: float) -> list[Lease]:
        """Returns those that have become stuck since the last call."""
        due = [lease for lease, deadline in self._deadlines.items() if deadline <= now]
        for lease in due:
            del self._deadlines[lease]
        self.leases.update(due)
        return due


class DeadlockWarning:
    """Takes samples, so that it also notices tasks that call result with a short timeout in a loop."""

    def __init__(self, slots: int) -> None:
        self._slots = slots
        self._blocked: set[Lease] = set()
        self._due = math.inf

    def check(self, running: Collection[Lease], now: float) -> None:
        waiting = {lease for lease in running if lease.awaited_results} if len(running) >= self._slots else set()
        if waiting != self._blocked:
            self._blocked, self._due = waiting, now + _DEADLOCK_AFTER
        elif len(waiting) >= self._slots and now >= self._due:
            self._due = math.inf
            log.warning(
                "every slot is waiting for the result of another job (in %s), so this worker cannot run those jobs; "
                "start them as children with current().start(name, job), whose result() frees the slot, or give them their own worker",
                ", ".join(sorted({lease.kind for lease in waiting})),
            )


class UpgradeWarning:
    """Logs that the worker is too old for a job, at a limited rate for each task."""

    def __init__(self) -> None:
        self._logged: dict[str, float] = {}  # oldest first

    def report(self, lease: Lease, error: str, now: float) -> None:
        while self._logged and now - self._logged[oldest := next(iter(self._logged))] >= _UPGRADE_LOG_INTERVAL:
            del self._logged[oldest]
        if lease.kind not in self._logged and len(self._logged) < _MAX_UPGRADE_LOGS:
            self._logged[lease.kind] = now
            log.warning("%s waits for a newer worker: %s", lease, error)
