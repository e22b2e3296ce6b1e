"""Follows each Cancelled from a durable call to the future where it stops, to find out whether the task has seen it.

asyncio has no API for that, so this reads private attributes of its futures. Future.exception would mark an error as read.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
from collections.abc import Iterable, Iterator
from types import TracebackType
from typing import Any

from ..errors import Cancelled
from .waits import blocker

Future = asyncio.Future[Any]


class UnreadCancellations:
    """Belongs to one event loop. Other threads call only is_unread and close."""

    def __init__(self) -> None:
        self._holders: dict[BaseException, list[Future]] = {}  # the futures that have ended with each cancellation, in order
        self._wrappers: dict[Future, list[Future]] = {}  # the futures of gather and shield that were waiting for each future
        self._awaiters: dict[Future, list[Future]] = {}  # the tasks that were awaiting each future directly
        self._tracebacks: dict[BaseException, TracebackType | None] = {}  # as each was when it last ended a task
        self._is_closed = False

    def watch(self, futures: Iterable[Future]) -> None:
        """Notes how the futures wait for each other. Call it before a cancellation ends any of them, which removes those links."""
        for future in futures:
            if future not in self._wrappers:
                if (awaited := blocker(future)) is not None:
                    self._awaiters.setdefault(awaited, []).append(future)
                self._wrappers[future] = wrappers = [wrapper for wrapper in _wrappers_of(future) if not wrapper.done()]
                for wrapper in wrappers:
                    if wrapper not in self._wrappers:
                        wrapper.add_done_callback(self.note_end)
                self.watch(wrappers)

    def note_end(self, future: Future) -> None:
        for error in _leaves(error_of(future)):
            if isinstance(error, Cancelled):
                if isinstance(future, asyncio.Task) and error is error_of(future):
                    self._tracebacks[error] = error.__traceback__
                # Replacing the list, and only then reading _is_closed, keeps a concurrent close from missing this future.
                self._holders[error] = [*self._holders.get(error, ()), future]
        if self._is_closed:
            self.close()

    def is_unread(self, error: Cancelled) -> bool:
        """Reports whether error has stopped in a future whose outcome nothing has read, such as the loser of a race."""
        if not (holders := self._holders.get(error)):
            return False
        if self._was_caught(error, holders):
            return False
        last = holders[-1]
        # gather passes on only the first error of its children, and drops the others.
        is_dropped = any(error_of(wrapper) not in (None, error_of(last)) for wrapper in self._wrappers.get(last, ()))
        return is_dropped or bool(getattr(last, "_log_traceback", False))

    def _was_caught(self, error: Cancelled, holders: list[Future]) -> bool:
        """Reports whether a task was awaiting error and has not ended with it, or has raised it again since it ended a task."""
        awaiters = {task for holder in holders for task in self._awaiters.get(holder, ())}
        return not awaiters.issubset(holders) or error.__traceback__ is not self._tracebacks.get(error)

    def close(self) -> None:
        """Retrieves the cancellations when the attempt has ended, so that asyncio does not log them as errors."""
        self._is_closed = True
        self._wrappers, self._awaiters, self._tracebacks = {}, {}, {}
        for error in self._holders.copy():
            for future in self._holders.pop(error, ()):
                if all(isinstance(leaf, Cancelled) for leaf in _leaves(error_of(future))):
                    future.exception()


def error_of(future: Future) -> BaseException | None:
    """Returns the error with which a future has ended, and leaves it unread."""
    return getattr(future, "_exception", None)


def _leaves(error: BaseException | None) -> Iterator[BaseException]:
    if sys.version_info >= (3, 11) and isinstance(error, BaseExceptionGroup):  # noqa: F821 (It is new in 3.11.)
        for member in error.exceptions:
            yield from _leaves(member)
    elif error is not None:
        yield error


def _wrappers_of(future: Future) -> Iterator[Future]:
    """gather and shield add a callback to the future, whose closure has the future that they return in the variable outer."""
    for callback, _ in getattr(future, "_callbacks", None) or ():
        if inspect.isfunction(callback) and callback.__module__ == "asyncio.tasks":
            cells = dict(zip(callback.__code__.co_freevars, callback.__closure__ or (), strict=True))
            if "outer" in cells and asyncio.isfuture(outer := cells["outer"].cell_contents):
                yield outer
