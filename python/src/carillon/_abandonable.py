"""An asyncio task that can be ended even if its coroutine ignores cancellation, for which asyncio.run would wait for ever."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from collections.abc import Coroutine, Generator
from types import FrameType
from typing import Any


class Abandonable:
    """Its methods are called on the event loop."""

    def __init__(self, coroutine: Coroutine[Any, Any, None]) -> None:
        self._coroutine = coroutine
        self._task: asyncio.Future[None] | None = None
        self._is_abandoned = False

    def start(self) -> asyncio.Future[None]:
        self._task = asyncio.ensure_future(self)
        return self._task

    def cancel(self) -> None:
        """Has no effect before the coroutine has begun, because that would skip its exception handlers."""
        if self._task and inspect.getcoroutinestate(self._coroutine) != inspect.CORO_CREATED:
            self._task.cancel()

    def abandon(self) -> None:
        """Ends the task without resuming the coroutine."""
        self._is_abandoned = True
        self.cancel()

    def frames(self) -> list[tuple[FrameType, int]]:
        """Returns the coroutine's stack with line numbers, outermost first."""
        frames = []
        awaited: Any = self._coroutine
        while frame := getattr(awaited, "cr_frame", None):
            frames.append((frame, frame.f_lineno))
            awaited = awaited.cr_await
        return frames

    def __await__(self) -> Generator[Any, None, None]:
        thrown: BaseException | None = None
        with contextlib.suppress(StopIteration):
            while not self._is_abandoned:
                awaited = self._coroutine.send(None) if thrown is None else self._coroutine.throw(thrown)
                try:
                    thrown = None
                    yield awaited
                except BaseException as error:
                    thrown = error
