"""The jobs that wait for a slot.

They wait in the lease process, so that they are released on time even if a task holds the worker's GIL or crashes its process.
"""

from __future__ import annotations

import asyncio
import time
from collections import OrderedDict
from collections.abc import Callable, Iterator

from .._wire import Message
from .lease import Lease


class Waiting:
    """A queue that passes each lease to expired when it reaches its deadline. One timer serves the whole queue."""

    def __init__(self, expired: Callable[[Lease], None]) -> None:
        self._expired = expired
        self._entries: OrderedDict[Lease, tuple[Message, float]] = OrderedDict()
        self._has_timer = False

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[Lease]:
        return iter(self._entries)

    def add(self, lease: Lease, granted: Message, deadline: float) -> None:
        self._entries[lease] = granted, deadline
        if not self._has_timer:
            self._set_timer(deadline)

    def remove(self, lease: Lease) -> bool:
        """Reports whether the lease was waiting."""
        return self._entries.pop(lease, None) is not None

    def pop(self) -> tuple[Lease, Message] | None:
        """Removes and returns the first job that has not expired. The timer may be late."""
        while self._entries:
            lease, (granted, deadline) = self._entries.popitem(last=False)
            if time.monotonic() < deadline:
                return lease, granted
            self._expired(lease)
        return None

    def _set_timer(self, deadline: float) -> None:
        self._has_timer = True
        asyncio.get_running_loop().call_later(deadline - time.monotonic(), self._expire)

    def _expire(self) -> None:
        self._has_timer = False
        while self._entries:
            lease, (_, deadline) = next(iter(self._entries.items()))
            if time.monotonic() < deadline:
                return self._set_timer(deadline)
            del self._entries[lease]
            self._expired(lease)
