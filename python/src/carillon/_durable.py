"""The durable calls of a task. Each is written once, as a coroutine, which a blocking call runs without an event loop."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import hashlib
import inspect
import re
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Generic, Protocol, TypeVar, cast, get_args, get_origin

from . import _background, _hints, _round_trip, _values
from ._abandonable import Abandonable
from ._databases.bridge import run_inline
from ._journal import Failure, Journal
from ._journal_store import LeaseLost
from ._node import TooLarge
from ._results import result_of
from ._wire import MAX_RESULT, Duration, Message, duration, timestamp, to_base64
from .errors import CarillonError, JobFailed, ResultTruncated, ResultUnavailable

R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)

_PENDING = "JOURNAL_STATE_PENDING"
_CHILD_FAILURES = {"JOURNAL_STATE_FAILED": "dead", "JOURNAL_STATE_CANCELLED": "cancelled"}
_NAME = re.compile(r"[^\x00-\x1f\x7f-\x9f\ud800-\udfff]+")
_MAX_NAME_BYTES = 128

_enclosing: contextvars.ContextVar[Call] = contextvars.ContextVar("carillon.durable")


class _Handle(Protocol[R_co]):
    def result(self) -> R_co: ...


class Startable(Protocol[R_co]):
    """A carillon.Job, whose module imports this one."""

    def enqueue(self) -> _Handle[R_co]: ...
    def _as_child(self) -> tuple[Message, Any]: ...


@dataclass(frozen=True)
class Signal:
    """The signal that has ended Execution.wait_any."""

    name: str
    payload: Any
    """Its JSON value, or True if it has none."""


class ChildFailed(JobFailed):
    """A task that does not catch it is not retried, because every attempt would get the same outcome."""


class Child(Generic[R_co]):
    """A job that Execution.start has created."""

    def __init__(self, journal: Journal, name: str, result_type: Any) -> None:
        self.name = name
        self.job_id: str = journal.entries[name]["childJobId"]
        self._journal = journal
        self._result_type = result_type

    def __repr__(self) -> str:
        return f"<Child {self.name}>"

    def result(self) -> R_co:
        """Suspends the task until the child has ended, and returns its result. Raises JobFailed if it did not succeed."""
        return run_inline(Call(self._journal).result(self))

    async def result_async(self) -> R_co:
        return await AsyncCall(self._journal).result(self)


def enclosing_run(journal: Journal) -> Call | None:
    """Returns the call of run whose function is running in this thread or coroutine."""
    call = _enclosing.get(None)
    return call if call and call._journal is journal else None


class Call:
    """One blocking durable call. Execution documents the methods."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._name = ""

    def key(self) -> str:
        return "step:" + hashlib.sha256(f"{self._journal.execution_id}\0{self._name}".encode()).hexdigest()[:32]

    async def run(self, name: str, function: Callable[[], Any]) -> Any:
        hint = _result_hint(function)
        with self._in_progress():
            if not (entry := await self._find(name, "run")):
                entry = await self._record({"run": {"result": self._encode(await self._compute(function), hint)}})
            with self._decoding():
                return result_of(entry, hint, f"the durable step {name!r}")

    async def sleep(self, name: str, until: Duration | datetime) -> None:
        sleep = {"until": timestamp("until", until)} if isinstance(until, datetime) else {"duration": duration("until", until)}
        await self._pass(name, "sleep", sleep)

    async def wait(self, signal: str, timeout: Duration | None, hint: Any) -> Any:
        if not (received := await self.wait_any(signal, [signal], timeout)):
            return None
        with self._decoding():
            return _values.convert(received.payload, hint, f"the payload of signal {signal!r}")

    async def wait_any(self, name: str, signals: Iterable[str], timeout: Duration | None) -> Signal | None:
        entry = await self._wait(name, {"signals": [signals] if isinstance(signals, str) else list(signals)}, timeout)
        if not (signal := entry.get("receivedSignal")):
            return None
        with self._decoding():
            return Signal(signal, result_of(entry, Any, f"signal {signal!r}") if entry.get("result") else True)

    async def start(self, name: str, job: Startable[R]) -> Child[R]:
        if not hasattr(job, "_as_child"):
            raise TypeError(f"start needs a job, such as task.job(...) returns, not {type(job).__name__}")
        with self._in_progress():
            try:
                spec, result_type = job._as_child()
            except ValueError as error:
                self._journal.fail(Failure.PERMANENT, f"the durable step {name!r} failed: {error}")
            if not await self._find(name, "child"):
                self._journal.raise_if_interrupted()
                await self._record({"child": spec})
            return Child(self._journal, name, result_type)

    async def result(self, child: Child[R]) -> R:
        (outcome,) = await self.gather([child], needs_all=False)
        if isinstance(outcome, JobFailed):
            raise outcome
        return outcome

    async def gather(self, children: Iterable[Child[R]], *, needs_all: bool = True) -> list[R | JobFailed]:
        children = self._own(children)
        with self._in_progress():
            if pending := [child.name for child in children if self._journal.entries[child.name]["state"] == _PENDING]:
                await self._let_others_begin()
                self._journal.suspend(pending, needs_all=needs_all)
            return [self._outcome(child) for child in children]

    async def first(self, name: str, children: Iterable[Child[R]], timeout: Duration | None) -> Child[R] | None:
        by_name = {child.name: child for child in self._own(children)}
        finished = (await self._wait(name, {"children": list(by_name)}, timeout)).get("finishedChild", "")
        if finished and finished not in by_name:
            self._journal.fail(Failure.RETRYABLE, f"the durable step {name!r} was ended by the child {finished!r}, which it no longer has")
        return by_name.get(finished)

    @contextlib.contextmanager
    def _in_progress(self) -> Iterator[None]:
        if outer := enclosing_run(self._journal):
            self._journal.fail(Failure.PERMANENT, f"the function of {outer._name!r} cannot make durable calls; make them in the task")
        self._journal.begin(self)
        try:
            yield
        finally:
            self._journal.end(self)

    async def _find(self, name: str, kind: str) -> Message | None:
        """Reserves a name, and returns its entry from an earlier attempt."""
        journal, self._name = self._journal, name
        if not (isinstance(name, str) and _NAME.fullmatch(name) and len(name.encode()) <= _MAX_NAME_BYTES):
            journal.fail(Failure.PERMANENT, f"a durable step's name must be 1 to 128 bytes without control characters, not {name!r:.200}")
        if journal.store.has_entries and not journal.is_loaded:
            await self._load()
            journal.raise_if_failed()
        journal.reserve(name)
        if (entry := journal.entries.get(name)) and (stored := entry["kind"].removeprefix("JOURNAL_KIND_").lower()) != kind:
            journal.fail(Failure.PERMANENT, f"the durable step {name!r} is recorded as a {stored}, so a {kind} needs another name")
        return entry

    async def _compute(self, function: Callable[[], Any]) -> object:
        self._journal.raise_if_interrupted()
        token = _enclosing.set(self)
        try:
            return await self._invoke(function)
        except BaseException as error:
            self._journal.note_error(self._name, error)
            if self._journal.suspensions:  # An interrupted function must not have to wait for the end of the suspension.
                self._journal.raise_if_interrupted()
            raise
        finally:
            with contextlib.suppress(ValueError):  # An abandoned coroutine is closed in another context.
                _enclosing.reset(token)

    async def _wait(self, name: str, sources: Message, timeout: Duration | None) -> Message:
        return await self._pass(name, "wait", {**sources, "timeout": None if timeout is None else duration("timeout", timeout)})

    async def _pass(self, name: str, kind: str, fields: Message) -> Message:
        """Returns the finished entry of a sleep or a wait, or suspends the task."""
        with self._in_progress():
            entry = await self._find(name, kind)
            if not entry or entry["state"] == _PENDING:
                entry = await self._record({kind: fields})
            if entry["state"] == _PENDING:
                self._journal.suspend([name])
            return entry

    async def _record(self, item: Message) -> Message:
        entry = await self._request(self._journal.store.record({"name": self._name, **item}))
        self._journal.add(self._name, entry)
        return entry

    async def _request(self, request: Coroutine[Any, Any, R]) -> R:
        try:
            return await self._in_background(request)
        except LeaseLost:
            self._journal.report_lost_lease()
            self._journal.fail(Failure.INTERRUPTED, "the lease was lost")
        except Exception as error:
            is_invalid = isinstance(error, CarillonError) and error.code == "invalid_argument" and not isinstance(error, TooLarge)
            self._journal.fail(Failure.PERMANENT if is_invalid else Failure.RETRYABLE, f"the durable step {self._name!r} failed: {error}")

    def _encode(self, value: object, hint: Any) -> str:
        owner = f"the durable step {self._name!r}"
        try:
            data = _round_trip.encode_result(value, hint, owner)
        except TypeError as error:
            self._journal.fail(Failure.PERMANENT, f"{owner} cannot be recorded: {error}")
        if len(data) > MAX_RESULT:
            self._journal.fail(Failure.PERMANENT, f"the result of {owner} has {len(data)} bytes, and the limit is 256 KiB")
        return to_base64(data)

    @contextlib.contextmanager
    def _decoding(self) -> Iterator[None]:
        try:
            yield
        except (ResultTruncated, ResultUnavailable) as error:
            self._journal.fail(Failure.PERMANENT, str(error))
        except Exception as error:  # Another version of the task may be able to read the value.
            self._journal.fail(Failure.RETRYABLE, f"cannot read the journal: {error}")

    def _own(self, children: Iterable[Child[R]]) -> list[Child[R]]:
        children = list(children)
        if not all(isinstance(child, Child) and child._journal is self._journal for child in children):
            raise TypeError("expected children that start has returned in this attempt")
        return children

    def _outcome(self, child: Child[R]) -> R | JobFailed:
        entry = self._journal.entries[child.name]
        if entry["state"] in _CHILD_FAILURES:
            return ChildFailed(child.job_id, _CHILD_FAILURES[entry["state"]], entry.get("error", ""))
        if entry["state"] != "JOURNAL_STATE_DONE":
            self._journal.fail(Failure.PERMANENT, f"the child {child.name!r} has no result: {entry.get('error')}")
        with self._decoding():
            return cast(R, result_of(entry, child._result_type, f"the child {child.name!r}"))

    async def _load(self) -> None:
        self._journal.load(await self._request(self._journal.store.load()))

    async def _invoke(self, function: Callable[[], Any]) -> object:
        if inspect.iscoroutine(value := function()):
            value.close()
            self._journal.fail(Failure.PERMANENT, f"the function of {self._name!r} is async; use run_async")
        return value

    async def _in_background(self, request: Coroutine[Any, Any, R]) -> R:
        return _background.run(request)

    async def _let_others_begin(self) -> None:
        return


class AsyncCall(Call):
    """Defers a cancellation until the call's entry is recorded.

    A replayed call does not yield to the event loop, so all branches of asyncio.gather reach their new calls before one suspends.
    """

    _cancellation: asyncio.CancelledError | None = None

    @contextlib.contextmanager
    def _in_progress(self) -> Iterator[None]:
        with super()._in_progress():
            yield
        if self._cancellation:
            self._journal.note_cut_branch()
            raise self._cancellation

    async def _load(self) -> None:
        """The calls of one loop share a task, so that they continue in the same iteration."""

        async def load() -> None:
            with contextlib.suppress(BaseException):  # The journal remembers the failure.
                await Call._load(self)

        if (loop := asyncio.get_running_loop()) not in self._journal.loads:
            self._journal.loads[loop] = loop.create_task(load())
        await asyncio.shield(self._journal.loads[loop])

    async def _invoke(self, function: Callable[[], Any]) -> object:
        """Gives the function its own task, because it must finish even if a TaskGroup cancels this one for a sibling's suspension."""
        journal, values, errors = self._journal, list[object](), list[BaseException]()

        async def invoke() -> None:
            try:
                journal.raise_if_interrupted()
                values.append(await value if inspect.isawaitable(value := function()) else value)
            except BaseException as error:  # From a task, SystemExit would end the event loop.
                errors.append(error)

        def cancel() -> None:
            if not journal.suspensions and not journal.interrupted.is_set():  # An interruption cancels the function directly.
                running.cancel()

        running = Abandonable(invoke())
        journal.functions[running] = asyncio.get_running_loop()
        await self._outlast(running.start(), cancel)
        del journal.functions[running]
        if not values:
            raise errors.pop() if errors else asyncio.CancelledError()
        return values[0]

    async def _in_background(self, request: Coroutine[Any, Any, R]) -> R:
        return await self._outlast(_background.start(request), lambda: None)

    async def _let_others_begin(self) -> None:
        await asyncio.sleep(0)

    async def _outlast(self, future: asyncio.Future[R], on_cancel: Callable[[], None]) -> R:
        while not future.done():
            try:
                await asyncio.wait([future])
            except asyncio.CancelledError as error:
                self._cancellation = error
                on_cancel()
        return future.result()


def _result_hint(function: Callable[..., Any]) -> Any:
    while isinstance(function, functools.partial):
        function = function.func
    hint = function if isinstance(function, type) else _hints.hints_of(function).get("return", Any)
    return (Any, *get_args(hint))[-1] if get_origin(hint) in (Awaitable, Coroutine) else hint
