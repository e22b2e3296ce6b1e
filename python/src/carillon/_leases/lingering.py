"""The attempts that stay in memory while they wait in a durable call."""

from __future__ import annotations

from collections.abc import Callable

from .lease import Lease


class Lingering:
    """suspend asks an attempt to give up its slot. It may continue instead, if its outcome has just arrived."""

    def __init__(self, suspend: Callable[[Lease], None]) -> None:
        self._suspend = suspend
        self._staying: dict[Lease, None] = {}  # an ordered set
        self._leaving: set[Lease] = set()

    def update(self, lease: Lease, is_lingering: bool) -> None:
        self._leaving.discard(lease)
        if is_lingering:
            self._staying[lease] = None
        else:
            self._staying.pop(lease, None)

    def free(self, slots: int) -> None:
        """Suspends the attempts that have lingered longest, until that many are leaving."""
        while self._staying and len(self._leaving) < slots:
            lease = next(iter(self._staying))
            del self._staying[lease]
            self._leaving.add(lease)
            self._suspend(lease)
