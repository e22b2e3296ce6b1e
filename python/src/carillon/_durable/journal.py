"""The state that an attempt's durable calls, its scheduler and the attempt itself share: above all, why the attempt must end.

A task can catch any exception, so the journal remembers each suspension and failure, and these decide the outcome.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import threading
from collections.abc import Callable
from typing import NoReturn

from .._abandonable import Abandonable
from .._outcomes import Interrupted
from .._wire import Message
from .branches import Branches
from .threads import Threads


class Suspended(BaseException):
    """Ends an attempt that sleeps or waits. It passes through `except Exception`, and catching it does not prevent the suspension."""


class Failure(enum.IntEnum):
    """The highest one decides the outcome."""

    NONE = 0
    INTERRUPTED = 1
    RETRYABLE = 2
    OLD_SERVER = 3
    PERMANENT = 4


class Journal:
    """A failed call raises Interrupted, because a task could mistake an Exception for its function's error."""

    def __init__(self, lease: Message, interrupted: threading.Event) -> None:
        self.execution_id: str = lease["executionId"]
        self.key_scope: str = lease.get("keyScope") or self.execution_id
        """What the idempotency keys of steps are derived from. That of a child survives a restore."""
        self.interrupted = interrupted
        self.threads = Threads()
        self.loops: dict[asyncio.AbstractEventLoop, Branches] = {}
        self.functions: dict[Abandonable, asyncio.AbstractEventLoop] = {}
        """The async functions that are running."""
        self.is_used = self.is_closed = False
        self.has_failed = False
        """Whether the task has ended with an exception, once it is closed."""
        self.has_recorded = False
        """Whether this attempt has added to the journal."""
        self.has_seen_failure = False
        """Whether the task has received the failure of a step or a child."""
        self.is_repeating = "receivedOrder" in lease
        """Whether the task is only doing again what it did before its last suspension."""
        self.snoozed: Message | None = None
        """The API's Snoozed, once the task is suspended."""
        self.last_error: tuple[str, Exception, int | None] | None = None
        """The step, the error and the thread of a function without a policy that has failed since the latest call began."""
        self._failures = [(Failure.NONE, "")]
        self._function_errors: dict[str, Exception] = {}
        self._override: BaseException | None = None

    @property
    def failure(self) -> Failure:
        return self._worst()[0]

    @property
    def error(self) -> str:
        return self._worst()[1]

    def _worst(self) -> tuple[Failure, str]:
        return max(self._failures, key=lambda failure: failure[0])

    def note_failure(self, failure: Failure, error: str) -> None:
        self.is_repeating = False
        if failure > self.failure:
            self._failures.append((failure, error))

    def fail(self, failure: Failure, error: str) -> NoReturn:
        self.note_failure(failure, error)
        raise Interrupted(error)

    def raise_if_interrupted(self) -> None:
        if self.interrupted.is_set():
            self.fail(Failure.INTERRUPTED, "the attempt was interrupted")

    def branches(self) -> Branches:
        """Returns the task's branches on the running event loop."""
        if (loop := asyncio.get_running_loop()) not in self.loops:
            self.loops[loop] = Branches(owns_loop=threading.get_ident() == self.threads.root)
        return self.loops[loop]

    def note_error(self, name: str, error: BaseException, thread: int | None) -> None:
        """Remembers the unrecorded error of a function, so that a suspension cannot hide it."""
        if isinstance(error, Exception):
            self._function_errors[name] = error
            self.has_seen_failure = True
            self.last_error = name, error, thread

    def suspend(self, snoozed: Message) -> None:
        """If a function's error has ended its branch while the others were waiting, nothing would call the function again."""
        self.snoozed = snoozed
        if self.last_error:
            _, error, thread = self.last_error
            escaped = (found for branches in self.loops.copy().values() for found in branches.escaped)
            if thread not in (None, self.threads.root) or any(found is error for found in escaped):
                self._override = error

    def overriding_error(self, raised: BaseException | None) -> BaseException | None:
        """Returns a function's error that the task has raised in spite of its suspension, or has not seen."""
        self._override = self._find_function_error(raised, set()) or self._override
        return self._override

    def _find_function_error(self, error: BaseException | None, seen: set[int]) -> BaseException | None:
        """Returns error, or a member of its group, if a function has caused it. The context of a suspension is a handled error."""
        if error is None or isinstance(error, Suspended | asyncio.CancelledError) or id(error) in seen:
            return None
        seen.add(id(error))
        if any(error is known for known in self._function_errors.copy().values()):
            return error
        if isinstance(members := getattr(error, "exceptions", None), tuple):  # Python 3.10 has no BaseExceptionGroup.
            return next(filter(None, (self._find_function_error(member, seen) for member in members)), None)
        return error if self._find_function_error(error.__cause__ or error.__context__, seen) else None

    def forget_errors(self) -> None:
        self._function_errors, self._override, self.last_error = {}, None, None
        for branches in self.loops.copy().values():
            branches.escaped.clear()
            branches.cancellations.close()

    def unwind(self) -> None:
        for branches in self.loops.copy().values():
            with contextlib.suppress(RuntimeError):  # The task has closed a loop of its own.
                branches.loop.call_soon_threadsafe(branches.unwind)

    def stop_functions(self, stop: Callable[[Abandonable], None]) -> None:
        for function, loop in self.functions.copy().items():
            with contextlib.suppress(RuntimeError):  # The task has closed a loop of its own.
                loop.call_soon_threadsafe(stop, function)
