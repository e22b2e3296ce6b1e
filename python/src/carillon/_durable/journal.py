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
from .._outcomes import Interrupted, Snooze
from .._wire import Message
from .branches import Branches
from .cleanup import Cleanup
from .requests import StepError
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
        self.cleanup = Cleanup()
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
        self.step_errors: list[StepError] = []
        """The errors of steps without a policy that the task has received."""
        self.snooze: Snooze | None = None
        """What a function has raised. It is not a failure, so no later call may compensate for it."""
        self._failures = [(Failure.NONE, "")]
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
            self.loops[loop] = Branches(self.cleanup, owns_loop=threading.get_ident() == self.threads.root)
        return self.loops[loop]

    def suspend(self, snoozed: Message, unnoticed: BaseException | None) -> None:
        """unnoticed is the error of a function that nothing would call again during the suspension. It fails the attempt instead."""
        self.snoozed, self._override = snoozed, unnoticed or self.snooze

    def failed_step(self, error: BaseException) -> str | None:
        """Returns the step without a policy whose recorded failure is error, if another attempt could only end in the same way."""
        if not all(failed.is_recorded for failed in self.step_errors):
            return None
        return next((failed.name for failed in self.step_errors if failed.copy is error), None)

    def overriding_error(self, raised: BaseException | None) -> BaseException | None:
        """Returns a function's error that the task has raised in spite of its suspension, or has not seen."""
        self._override = self._find_function_error(raised, set()) or self._override
        return self._override

    def _find_function_error(self, error: BaseException | None, seen: set[int]) -> BaseException | None:
        """Returns error, or a member of its group, if a function has caused it. The context of a suspension is a handled error."""
        if error is None or isinstance(error, Suspended | asyncio.CancelledError) or id(error) in seen:
            return None
        seen.add(id(error))
        if any(error is known for known in (self.snooze, *(failed.copy for failed in self.step_errors if not failed.is_recorded))):
            return error
        if isinstance(members := getattr(error, "exceptions", None), tuple):  # Python 3.10 has no BaseExceptionGroup.
            return next(filter(None, (self._find_function_error(member, seen) for member in members)), None)
        return error if self._find_function_error(error.__cause__ or error.__context__, seen) else None

    def forget_errors(self) -> None:
        self.step_errors, self._override, self.snooze = [], None, None

    def unwind(self) -> None:
        for branches in self.loops.copy().values():
            with contextlib.suppress(RuntimeError):  # The task has closed a loop of its own.
                branches.loop.call_soon_threadsafe(branches.unwind)

    def stop_functions(self, stop: Callable[[Abandonable], None]) -> None:
        for function, loop in self.functions.copy().items():
            with contextlib.suppress(RuntimeError):  # The task has closed a loop of its own.
                loop.call_soon_threadsafe(stop, function)
