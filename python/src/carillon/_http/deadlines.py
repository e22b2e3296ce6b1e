"""Time limits for requests."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any


class Deadlines:
    """Fails the futures that are not done in time. They share one timer, which a series of quick requests rarely has to set again."""

    def __init__(self, make_error: Callable[[], Exception]) -> None:
        self._make_error = make_error
        self._deadlines: dict[asyncio.Future[Any], float] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._timer_deadline = 0.0

    def add(self, future: asyncio.Future[Any], timeout: float) -> None:
        loop = future.get_loop()
        self._deadlines[future] = deadline = loop.time() + timeout
        if not self._timer or deadline < self._timer_deadline:
            self._set_timer(loop, deadline)

    def remove(self, future: asyncio.Future[Any]) -> None:
        del self._deadlines[future]

    def _set_timer(self, loop: asyncio.AbstractEventLoop, deadline: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer, self._timer_deadline = loop.call_at(deadline, self._expire, loop), deadline

    def _expire(self, loop: asyncio.AbstractEventLoop) -> None:
        self._timer, now = None, max(loop.time(), self._timer_deadline)
        for future, deadline in self._deadlines.items():
            if deadline <= now and not future.done():
                future.set_exception(self._make_error())
        if later := [deadline for deadline in self._deadlines.values() if deadline > now]:
            self._set_timer(loop, min(later))
