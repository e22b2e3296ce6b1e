"""The durable calls of a task. Each is written once, as a coroutine, which a blocking call runs without an event loop."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import hashlib
import inspect
import logging
import re
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from concurrent.futures import Future
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Generic, Protocol, TypeVar, cast, get_args, get_origin

from .. import _background, _django_connections, _hints, _round_trip, _signals, _values
from .._abandonable import Abandonable
from .._databases import step_writes
from .._databases.bridge import run_inline
from .._outcomes import Interrupted, Snooze
from .._results import result_of
from .._wire import MAX_RESULT, Duration, Message, duration, timestamp, to_base64
from ..errors import JobFailed, ResultTruncated, ResultUnavailable, StepFailed
from . import branches, copies, guesses, threads
from .entries import details_of
from .journal import Failure, Journal, Suspended
from .names import MAX_NAME_BYTES
from .policy import Policy, TimedOut, time_limit
from .requests import Kind, Permit, Reply, Request, StepError
from .scheduler import Scheduler

log = logging.getLogger("carillon.worker")

R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)

_CHILD_FAILURES = {"JOURNAL_STATE_FAILED": "dead", "JOURNAL_STATE_CANCELLED": "cancelled"}
_NAME = re.compile(r"[^\x00-\x1f\x7f-\x9f\ud800-\udfff]+")
_UNDECLARED_ADVICE = "give the step a function with a return annotation, which a lambda cannot have"

_ONE_TRY = Policy(1, 0, None, None)

_enclosing: contextvars.ContextVar[FunctionCall] = contextvars.ContextVar("carillon.durable")


class _Handle(Protocol[R_co]):
    def result(self) -> R_co: ...


class Startable(Protocol[R_co]):
    """A carillon.Job, whose module imports this one."""

    @property
    def result_type(self) -> Any: ...
    def enqueue(self) -> _Handle[R_co]: ...
    def _as_child(self) -> Message: ...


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

    def __init__(self, journal: Scheduler, name: str, result_type: Any, job_id: str = "") -> None:
        self.name = name
        self.job_id = job_id
        self._scheduler = journal
        self._result_type = result_type

    def __repr__(self) -> str:
        return f"<Child {self.name}>"

    def result(self) -> R_co:
        """Suspends the task until the child has ended, and returns its result. Raises JobFailed if it did not succeed."""
        return run_inline(Call(self._scheduler).result(self))

    async def result_async(self) -> R_co:
        return await AsyncCall(self._scheduler).result(self)


@dataclass(eq=False)
class FunctionCall:
    """One call of a step's function. A step with a policy can make several in one attempt."""

    journal: Journal
    step: str
    thread_calls: set[Future[Any]] = field(default_factory=set)
    """The unfinished calls that an async function has passed to threads."""

    def key(self) -> str:
        return "step:" + hashlib.sha256(f"{self.journal.key_scope}\0{self.step}".encode()).hexdigest()[:32]


def enclosing_run(journal: Journal) -> FunctionCall | None:
    """Returns the step's function that is running in this thread or coroutine."""
    call = _enclosing.get(None)
    return call if call and call.journal is journal else None


class Call:
    """One blocking durable call. Execution documents the methods."""

    _request: Request

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._journal = scheduler.journal

    async def run(self, name: str, function: Callable[[], Any], policy: Policy | None = None) -> Any:
        hint = _result_hint(function)
        with self._in_progress(Request("run", name, has_policy=policy is not None)):
            reply = await self._exchange(self._scheduler.submit)
            while isinstance(reply, Permit):
                item = self._guess() if reply.is_guess else await self._try(name, function, hint, policy, reply.attempt)
                reply = await self._exchange(functools.partial(self._scheduler.report, item=item))
        (entry,) = reply
        if not policy and (stored := details_of(entry)) and "python" in stored:
            failed = StepError(entry["name"], stored["python"], copies.build(stored["python"]), is_recorded=True)
            self._journal.step_errors.append(failed)
            raise failed.copy
        if entry["state"] == "JOURNAL_STATE_FAILED":
            details = entry.get("error", ""), entry.get("errorType", ""), entry.get("failures", 0), entry.get("timedOut", False)
            raise StepFailed(entry["name"], *details)
        with self._decoding():
            return result_of(entry, hint, f"the durable step {name!r}")

    async def sleep(self, name: str, until: Duration | datetime) -> None:
        await self._outcome_of("sleep", name, lambda: _sleep(until))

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
        try:
            entry = await self._outcome_of("child", name, job._as_child)
        except ValueError as error:
            self._journal.fail(Failure.PERMANENT, f"the durable step {name!r} failed: {error}")
        return Child(self._scheduler, entry["name"], job.result_type, entry["childJobId"])

    async def result(self, child: Child[R]) -> R:
        (outcome,) = await self.gather([child])
        if isinstance(outcome, JobFailed):
            raise outcome
        return outcome

    async def gather(self, children: Iterable[Child[R]]) -> list[R | JobFailed]:
        children = self._own(children)
        with self._in_progress(Request("results", "", children=[child.name for child in children])):
            entries = cast(list[Message], await self._exchange(self._scheduler.submit))
        return [self._child_outcome(child, entry) for child, entry in zip(children, entries, strict=True)]

    async def first(self, name: str, children: Iterable[Child[R]], timeout: Duration | None) -> Child[R] | None:
        by_name = {child.name: child for child in self._own(children)}
        finished = (await self._wait(name, {"children": list(by_name)}, timeout)).get("finishedChild", "")
        if finished and finished not in by_name:
            self._journal.fail(Failure.RETRYABLE, f"the durable step {name!r} was ended by the child {finished!r}, which it no longer has")
        return by_name.get(finished)

    async def _wait(self, name: str, sources: Message, timeout: Duration | None) -> Message:
        return await self._outcome_of("wait", name, lambda: {**sources, "timeout": None if timeout is None else _delay("timeout", timeout)})

    async def _outcome_of(self, kind: Kind, name: str, fields: Callable[[], Message]) -> Message:
        """Returns the entry of a sleep, a wait or a new child."""
        request = Request(kind, name)
        try:
            request.item = {kind: fields(), **({"withKeyScope": True} if kind == "child" else {})}
        except (TypeError, ValueError) as error:
            request.item = error
        with self._in_progress(request):
            return cast(list[Message], await self._exchange(self._scheduler.submit))[0]

    @contextlib.contextmanager
    def _in_progress(self, request: Request) -> Iterator[None]:
        self._request = request
        request.is_handling = sys.exc_info()[1] is not None
        try:
            self._check()
            with self._in_branch():
                self._journal.is_used = True
                yield
        except BaseException:
            _background.post(self._scheduler.withdraw, request)
            raise

    def _check(self) -> None:
        journal, name = self._journal, self._request.name
        if outer := enclosing_run(journal):
            journal.fail(Failure.PERMANENT, f"the function of {outer.step!r} cannot make durable calls; make them in the task")
        if journal.failure:
            raise Interrupted(journal.error)
        if journal.is_closed:
            raise Suspended if journal.snoozed else Interrupted("a durable step cannot begin after its task has returned")
        is_valid = isinstance(name, str) and _NAME.fullmatch(name) and len(name.encode()) <= MAX_NAME_BYTES
        if not is_valid and self._request.kind != "results":
            journal.fail(Failure.PERMANENT, f"a durable step's name must be 1 to 128 bytes without control characters, not {name!r:.200}")
        if journal.snooze:
            raise journal.snooze
        self._request.is_cleanup = journal.cleanup.admit_caller()

    @contextlib.contextmanager
    def _in_branch(self) -> Iterator[None]:
        """Lets the scheduler see that this thread is in a durable call."""
        journal, request = self._journal, self._request
        step = f"the durable step {request.name or ', '.join(request.children[:1])!r}"
        if self._scheduler.has_server and (alias := _django_connections.open_transaction()):
            problem = f"is inside an open transaction of the database {alias!r}, whose rollback would not undo what the journal records"
            journal.fail(Failure.PERMANENT, f"{step} {problem}; use atomic() inside the step's function instead")
        loop = asyncio._get_running_loop()
        blocked = journal.loops.get(loop) if loop else None
        if blocked is not None and len(blocked) > 1 and request.kind not in ("run", "child"):
            journal.fail(Failure.PERMANENT, f"{step} would block the task's other branches; await the call that ends in _async instead")
        request.thread = threading.get_ident()
        if request.thread != journal.threads.root and blocked is None:
            request.branch = journal.threads.branches[request.thread] = threads.current_branch()
        journal.threads.in_call.add(request.thread)
        if blocked is not None:
            blocked.is_blocked = True
        try:
            yield
        finally:
            journal.threads.in_call.discard(request.thread)
            if blocked is not None:
                blocked.is_blocked = False

    async def _exchange(self, send: Callable[[Request], None]) -> Permit | list[Message]:
        """Calls a method of the scheduler, and waits for its reply."""
        if isinstance(reply := await self._reply_to(send), BaseException):
            raise reply
        return reply

    async def _reply_to(self, send: Callable[[Request], None]) -> Reply:
        async def exchange() -> Reply:
            reply: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
            self._request.reply = functools.partial(_resolve, reply)
            send(self._request)
            return await reply

        return _background.run(exchange())

    async def _try(self, name: str, function: Callable[[], Any], hint: Any, policy: Policy | None, attempt: int) -> Message:
        """Calls a function once, and returns the item to record. It raises what is not a failure of the step."""
        self._journal.raise_if_interrupted()
        began = time.monotonic()
        token = _enclosing.set(FunctionCall(self._journal, name))
        try:
            with step_writes.watching() as writes:
                value = await self._invoke(function, policy.timeout if policy else None)
        except BaseException as error:
            if isinstance(error, Snooze):
                self._journal.snooze = error
            if isinstance(error, Snooze) or not isinstance(error, Exception | TimedOut):
                raise
            run_time = {"runTime": duration("time", time.monotonic() - began)}
            if notice_stop_signal := _signals.notice.get(None):
                await notice_stop_signal(error, isinstance(self, AsyncCall))
            if not policy:
                return self._fail_without_policy(error, attempt, run_time)
            self._raise_if_stopped()
            log.warning("the durable step %r failed in its attempt %d", name, attempt, exc_info=error)
            return {"failure": policy.failure(attempt, error) | run_time}
        finally:
            with contextlib.suppress(ValueError):  # An abandoned coroutine is closed in another context.
                _enclosing.reset(token)
        if self._scheduler.has_server and (problem := step_writes.problem(writes)):
            self._journal.fail(Failure.PERMANENT, f"the durable step {name!r} {problem}")
        run: Message = {"runTime": duration("time", time.monotonic() - began), "result": self._encode(value, hint)}
        return {"run": run | {"policy": policy.message} if policy else run}

    def _fail_without_policy(self, error: BaseException, attempt: int, run_time: Message) -> Message:
        """Leaves the error in the request, and returns no item, because it is recorded only if the task goes on."""
        if self._is_stopped():
            raise error
        description = copies.describe(error)
        failure = _ONE_TRY.failure(attempt, error) | run_time
        self._request.error = StepError(self._request.name, description, copies.build(description, error), failure)
        if isinstance(self._request.branch, Future):
            self._request.error.bystanders = threads.pool_siblings()
        return {}

    def _guess(self) -> Message:
        frames = threads.stacks_of(threading.get_ident(), self._journal.threads.root)
        frames += [frame for found in self._journal.loops.copy().values() for frame in found.frames()]
        copy = copies.build(description := guesses.describe_unknown_error(frames))
        self._request.error = StepError(self._request.name, description, copy, _ONE_TRY.failure(1, copy), is_guess=True)
        guesses.watch_reads(self._request.error)
        return {}

    def _is_stopped(self) -> bool:
        return self._journal.interrupted.is_set()

    def _raise_if_stopped(self) -> None:
        """A function that was interrupted has not failed, whatever it raises."""
        self._journal.raise_if_interrupted()

    async def _invoke(self, function: Callable[[], Any], timeout: float | None) -> object:
        values = []
        try:
            with time_limit(timeout):
                values.append(function())
        except TimedOut:
            if not values:  # Otherwise the function has finished just in time.
                raise
        if inspect.iscoroutine(values[0]):
            values[0].close()
            self._journal.fail(Failure.PERMANENT, f"the function of {self._request.name!r} is async; use run_async")
        return values[0]

    def _encode(self, value: object, hint: Any) -> str:
        owner = f"the durable step {self._request.name!r}"
        try:
            data = _round_trip.encode_result(value, hint, owner, _UNDECLARED_ADVICE)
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
        if not all(isinstance(child, Child) and child._scheduler is self._scheduler for child in children):
            raise TypeError("expected children that start has returned in this attempt")
        return children

    def _child_outcome(self, child: Child[R], entry: Message) -> R | JobFailed:
        if entry["state"] in _CHILD_FAILURES:
            return ChildFailed(child.job_id, _CHILD_FAILURES[entry["state"]], entry.get("error", ""))
        if entry["state"] != "JOURNAL_STATE_DONE":
            self._journal.fail(Failure.PERMANENT, f"the child {child.name!r} has no result: {entry.get('error')}")
        with self._decoding():
            return cast(R, result_of(entry, child._result_type, f"the child {child.name!r}"))


class AsyncCall(Call):
    """Cancelling a call cancels its function and waits for that. If the function returns all the same, its result is recorded."""

    _cancellation: asyncio.CancelledError | None = None

    def _in_branch(self) -> contextlib.AbstractContextManager[None]:  # type: ignore[override]
        return self._journal.branches().calling(self._request)

    async def _reply_to(self, send: Callable[[Request], None]) -> Reply:
        loop = asyncio.get_running_loop()
        reply: asyncio.Future[Reply] = loop.create_future()

        def deliver(value: Reply) -> None:
            with contextlib.suppress(RuntimeError):  # The task has closed a loop of its own.
                loop.call_soon_threadsafe(_resolve, reply, value)

        self._request.reply = deliver
        _background.post(send, self._request)
        if self._cancellation:
            raise self._cancellation
        try:
            return await reply
        except asyncio.CancelledError:
            if self._journal.snoozed:
                raise Suspended from None
            raise

    def _is_stopped(self) -> bool:
        return super()._is_stopped() or self._cancellation is not None

    def _raise_if_stopped(self) -> None:
        super()._raise_if_stopped()
        if self._cancellation:
            raise self._cancellation

    async def _invoke(self, function: Callable[[], Any], timeout: float | None) -> object:
        """Gives the function its own task, so that its timeout cancels nothing else."""
        journal, values, errors = self._journal, list[object](), list[BaseException]()

        async def invoke() -> None:
            try:
                if self._cancellation:
                    return
                journal.raise_if_interrupted()
                values.append(await value if inspect.isawaitable(value := function()) else value)
            except BaseException as error:  # From a task, SystemExit would end the event loop.
                errors.append(error)

        running = Abandonable(invoke())
        journal.functions[running] = asyncio.get_running_loop()
        token = branches.owner.set(None)  # The tasks of a function are not branches.
        task = running.start()
        branches.owner.reset(token)
        has_timed_out = await self._outlast(task, running, timeout)
        if has_timed_out and (call := enclosing_run(journal)) and call.thread_calls:  # The retry must not run beside them.
            calls = map(asyncio.wrap_future, call.thread_calls.copy())
            await self._outlast(asyncio.gather(*calls, return_exceptions=True), running, None)
        del journal.functions[running]
        if values:
            return values[0]
        error = errors.pop() if errors else asyncio.CancelledError()
        raise TimedOut().with_traceback(error.__traceback__) if has_timed_out else error

    async def _outlast(self, task: asyncio.Future[Any], function: Abandonable, timeout: float | None) -> bool:
        """Waits until a function has ended, and reports whether its timeout has cancelled it."""
        has_timed_out = False
        while not task.done():
            try:
                await asyncio.wait([task], timeout=None if has_timed_out else timeout)
                has_timed_out = has_timed_out or not task.done()
            except asyncio.CancelledError as error:
                self._cancellation = error
                self._journal.branches().leave_call()  # A replay will not have this wait, so it is like ordinary work.
            if not self._journal.interrupted.is_set():  # An interruption cancels the function directly.
                function.cancel()
        return has_timed_out


def _resolve(future: asyncio.Future[Reply], reply: Reply) -> None:
    if not future.done():
        future.set_result(reply)


def _delay(name: str, value: Duration) -> str:
    """A negative duration means a time in the past, so there is nothing to wait for."""
    amount = value.total_seconds() if isinstance(value, timedelta) else value
    return duration(name, 0 if isinstance(amount, int | float) and amount < 0 else value)


def _sleep(until: Duration | datetime) -> Message:
    if not isinstance(until, datetime):
        return {"duration": _delay("until", until)}
    is_ancient = until.utcoffset() is not None and until.year <= 1970  # The API has no such times.
    return {"duration": "0s"} if is_ancient else {"until": timestamp("until", until)}


def _result_hint(function: Callable[..., Any]) -> Any:
    while isinstance(function, functools.partial):
        function = function.func
    hint = function if isinstance(function, type) else _hints.hints_of(function).get("return", Any)
    return (Any, *get_args(hint))[-1] if get_origin(hint) in (Awaitable, Coroutine) else hint
