"""The lease process's view of the worker's health."""

from __future__ import annotations

import math
import time

from .._health import Address, Status
from .parent import Parent

_PING_INTERVAL = 1.0


class Health:
    def __init__(self, parent: Parent, blocked_after: float) -> None:
        self._status = Status("the worker's lease process", blocked_after)
        self._worker = Status("the worker's event loop", blocked_after)
        self._parent = parent
        self._next_ping = -math.inf

    def serve(self, address: Address | None) -> None:
        """Starts the probe if it has an address, or raises StartFailed."""
        if address:
            from . import probe  # http.server takes long to import.

            probe.serve(address, self._status.problem)

    def update(self, problem: str | None) -> None:
        """Is called several times a second. It passes the problem on to the worker, whose response shows that its loop is running."""
        self._status.update(problem or self._worker.problem())
        if time.monotonic() >= self._next_ping:
            self._next_ping = time.monotonic() + _PING_INTERVAL
            self._parent.send("ping", problem)

    def worker_responded(self) -> None:
        self._worker.update(None)
