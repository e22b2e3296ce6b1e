"""Tells the cleanup of a cancelled task from code that has not noticed the cancellation, or has swallowed it.

A branch is cleaning up from the first durable call that it makes while it handles Cancelled, in an except or finally block. So are the
branches that it starts meanwhile.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
import threading
from collections.abc import Iterator

from ..errors import Cancelled


class Cleanup:
    """Its methods are called from any of the task's threads."""

    def __init__(self) -> None:
        self.has_begun = False
        self._branches: set[object] = set()  # asyncio tasks and threads
        self._root: threading.Thread | None = None
        self._older_threads: set[threading.Thread] = set()

    def begin(self, root: int | None) -> None:
        """Is called before the first Cancelled is raised. root is the thread of a plain task."""
        self._older_threads = set(threading.enumerate())
        self._root = next((thread for thread in self._older_threads if thread.ident == root), None)
        self.has_begun = True

    def includes_caller(self) -> bool:
        if not self.has_begun:
            return False
        thread = threading.current_thread()
        if thread in self._branches or _caller() in self._branches or _is_cancellation(sys.exc_info()[1]):
            return True
        if self._root is None or thread in self._older_threads:
            return False
        handled: object = sys._current_exceptions().get(self._root.ident or 0)
        return self._root in self._branches or _is_cancellation(handled[1] if isinstance(handled, tuple) else handled)  # before 3.12

    def admit_caller(self) -> bool:
        """Reports whether the caller is cleaning up, and remembers that."""
        if is_included := self.includes_caller():
            self.add(_caller())
        return is_included

    def add(self, branch: object) -> None:
        self._branches.add(branch)

    @contextlib.contextmanager
    def in_pool_thread(self) -> Iterator[None]:
        """Surrounds work that the cleanup has passed to a thread that other work uses too."""
        self.add(threading.current_thread())
        try:
            yield
        finally:
            self._branches.discard(threading.current_thread())


def _caller() -> object:
    return (asyncio.current_task() if asyncio._get_running_loop() else None) or threading.current_thread()


def _is_cancellation(handled: object) -> bool:
    """A TaskGroup passes Cancelled on to its other tasks as a CancelledError."""
    if isinstance(handled, asyncio.CancelledError):
        return True
    errors = [handled]
    for error in errors:
        if isinstance(error, BaseException):
            members = getattr(error, "exceptions", None)
            linked = (error.__cause__, error.__context__, *(members if isinstance(members, tuple) else ()))
            errors += [other for other in linked if not any(other is seen for seen in errors)]
    return any(isinstance(error, Cancelled) for error in errors)
