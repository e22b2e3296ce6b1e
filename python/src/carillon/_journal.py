"""One attempt's view of its journal: the entries, the durable calls in progress, and why the attempt must end.

A task can catch any exception, so the journal remembers each suspension and failure, and these decide the outcome.
Calls may come from any of the task's threads and event loops.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import threading
import time
from collections.abc import Callable, Iterable
from typing import NoReturn

from ._abandonable import Abandonable
from ._journal_store import Store
from ._wire import Message

_MAX_AWAITS = 1000
_CLOSE_POLL = 0.005


class Suspended(BaseException):
    """Ends an attempt that sleeps or waits. It passes through `except Exception`, and catching it does not prevent the suspension."""


class Failure(enum.IntEnum):
    """The highest one decides the outcome."""

    NONE = 0
    INTERRUPTED = 1
    RETRYABLE = 2
    PERMANENT = 3


class Journal:
    """stop is the exception that a failed call raises. It is no Exception, which a task could mistake for its function's error."""

    def __init__(self, execution_id: str, interrupted: threading.Event, stop: type[BaseException]) -> None:
        self.execution_id = execution_id
        self.interrupted = interrupted
        self.store = Store()
        self.report_lost_lease: Callable[[], None] = lambda: None
        self.entries: dict[str, Message] = {}
        self.is_loaded = False
        self.loads: dict[asyncio.AbstractEventLoop, asyncio.Task[None]] = {}
        self.functions: dict[Abandonable, asyncio.AbstractEventLoop] = {}
        """The async functions that are running."""
        self.failure, self.error = Failure.NONE, ""
        self.suspensions: list[tuple[list[str], bool]] = []
        """The names that each suspended call awaits, and whether it needs all of them."""
        self._stop = stop
        self._lock = threading.Lock()
        self._names: set[str] = set()
        self._calls: dict[object, int] = {}  # with their threads
        self._recorded_late: list[str] = []
        self._function_errors: dict[str, Exception] = {}
        self._override: BaseException | None = None
        self._has_cut_branch = self._is_closed = False

    def begin(self, call: object) -> None:
        with self._lock:
            self.raise_if_failed()
            if self.suspensions:
                self.note_cut_branch()
                raise Suspended
            if self._is_closed:
                raise self._stop("a durable step cannot begin after its task has returned")
            self._calls[call] = threading.get_ident()

    def end(self, call: object) -> None:
        del self._calls[call]

    def note_cut_branch(self) -> None:
        """Is called when code that could have continued is stopped."""
        self._has_cut_branch = True

    def reserve(self, name: str) -> None:
        with self._lock:
            if name not in self._names:
                return self._names.add(name)
        self.fail(Failure.PERMANENT, f"the durable step {name!r} is used twice in one attempt; give each call its own name")

    def note_error(self, name: str, error: BaseException) -> None:
        """Frees the name of a function that has failed, and remembers the error so that a suspension cannot hide it."""
        self._names.discard(name)
        if isinstance(error, Exception) and not isinstance(error.__cause__, Suspended):
            self._function_errors[name] = error
            if self.suspensions:
                self._override = self._override or error

    def overriding_error(self, raised: BaseException | None) -> BaseException | None:
        """Returns a function's error that the task has raised, or that has occurred after the suspension."""
        self._override = self._find_function_error(raised, set()) or self._override
        return self._override

    def _find_function_error(self, error: BaseException | None, seen: set[int]) -> BaseException | None:
        """Returns error, or a member of its group, if a function has caused it. The context of a Suspended is a handled error."""
        if error is None or isinstance(error, Suspended) or id(error) in seen:
            return None
        seen.add(id(error))
        if any(error is known for known in self._function_errors.copy().values()):
            return error
        if isinstance(members := getattr(error, "exceptions", None), tuple):  # Python 3.10 has no BaseExceptionGroup.
            return next(filter(None, (self._find_function_error(member, seen) for member in members)), None)
        return error if self._find_function_error(error.__cause__ or error.__context__, seen) else None

    def forget_errors(self) -> None:
        self._function_errors, self._override = {}, None

    def load(self, entries: Iterable[Message]) -> None:
        with self._lock:
            if not self.is_loaded:
                self.entries, self.is_loaded = {entry["name"]: entry for entry in entries}, True

    def add(self, name: str, entry: Message) -> None:
        self.entries[name] = entry
        if self.suspensions:
            self._recorded_late.append(name)

    def suspend(self, names: list[str], *, needs_all: bool = False) -> NoReturn:
        self.suspensions.append((names, needs_all))
        raise Suspended

    def fail(self, failure: Failure, error: str) -> NoReturn:
        with self._lock:
            if failure > self.failure:
                self.failure, self.error = failure, error
        raise self._stop(error)

    def raise_if_failed(self) -> None:
        if self.failure:
            raise self._stop(self.error)

    def raise_if_interrupted(self) -> None:
        if self.interrupted.is_set():
            self.fail(Failure.INTERRUPTED, "the attempt was interrupted")

    def stop_functions(self, stop: Callable[[Abandonable], None]) -> None:
        for function, loop in self.functions.copy().items():
            with contextlib.suppress(RuntimeError):  # The task has closed a loop of its own.
                loop.call_soon_threadsafe(stop, function)

    def close(self) -> None:
        """Refuses new calls, and waits for those of other threads. One of this thread could never continue."""
        with self._lock:
            self._is_closed = True
        while self._calls and set(self._calls.copy().values()) - {threading.get_ident()}:
            time.sleep(_CLOSE_POLL)

    async def close_async(self) -> None:
        with self._lock:
            self._is_closed = True
        while self._calls:
            with contextlib.suppress(asyncio.CancelledError):  # An interruption reaches the calls through stop_functions.
                await asyncio.sleep(_CLOSE_POLL)

    def snoozed(self) -> Message:
        """Returns the API's Snoozed. If the suspension has cut a parallel branch short, that branch's last entry resumes the task too."""
        branches = self._recorded_late if self._has_cut_branch else []
        awaits = dict.fromkeys(branches + [name for names, _ in self.suspensions for name in names])
        return {"awaits": list(awaits)[:_MAX_AWAITS], "awaitsAll": not branches and len(self.suspensions) == 1 and self.suspensions[0][1]}
