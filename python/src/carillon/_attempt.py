"""Runs one attempt of a task in a thread or on the event loop, and turns its end into an outcome."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import contextvars
import functools
import inspect
import logging
import math
import sys
import threading
import time
import traceback
import types
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any

from . import (
    _background,
    _databases,
    _django_connections,
    _gevent,
    _middleware,
    _sentry,
    _signals,
    _sources,
    _thread_context,
    _tracing,
    _values,
    _waiting,
)
from ._abandonable import Abandonable
from ._databases.bridge import run_inline
from ._durable.calls import ChildFailed
from ._durable.journal import Failure, Journal, Suspended
from ._durable.linger import Linger
from ._durable.policy import raise_in_thread
from ._durable.scheduler import Scheduler
from ._durable.store import Batcher, ServerStore
from ._outcomes import Interrupted, NonRetryable, RetryAfter, Snooze
from ._wire import HANDLER_HEADER, MAX_RESULT, Message, duration, parse_duration, to_base64, truncate_result, unavailable_result
from .app import App, Task
from .errors import Cancelled, StepFailed
from .execution import Execution, Reason, running

log = logging.getLogger("carillon.worker")

_FORCE_DELAY = 1.0
"""The seconds that a thread has to react to its timeout before Interrupted is raised in it."""

_POLL_INTERVAL = 0.01
_SIGNAL_LATENCY = 0.05
"""The most seconds that a task which has failed waits for the main thread to run its signal handlers."""

_Recorded = ChildFailed | StepFailed | Cancelled
"""The errors that every attempt would get again."""

active: contextvars.ContextVar[Attempt] = contextvars.ContextVar("carillon.attempt")


class NeedsUpgrade(NonRetryable):
    """The job has an argument that only a newer version of its task could know."""


class ServerNeedsUpgrade(Exception):
    """The cluster has to finish its upgrade before it can record a durable step."""


_JOURNAL_ERRORS = {
    Failure.INTERRUPTED: Interrupted,
    Failure.RETRYABLE: RuntimeError,
    Failure.OLD_SERVER: ServerNeedsUpgrade,
    Failure.PERMANENT: NonRetryable,
}


@dataclass(frozen=True)
class AttemptOptions:
    """The options of a worker that its attempts apply. Durations are seconds."""

    wait_for_upgrade: float
    linger: float
    in_own_process: bool
    forces_replay: bool = False


@dataclass(frozen=True)
class Host:
    """What attempts need from the process in which they run. They call its functions from any thread."""

    worker: str
    app: App
    loop: asyncio.AbstractEventLoop
    options: AttemptOptions
    shutdown: _signals.Shutdown
    send: Callable[[tuple[Any, ...]], None]
    """Sends a message to the lease process."""
    finish: Callable[[int, Message], None]
    """Is called once for each attempt, with its number and the outcome of a CompleteItem."""
    hold_report: Callable[[int, _sentry.Report], None]
    """Is called before finish, with what Sentry is to get if the failure turns out to be final."""

    @functools.cached_property
    def packages(self) -> frozenset[str]:
        return packages_of(self.app)

    @functools.cached_property
    def is_async(self) -> Callable[[Task[..., Any, Any]], bool]:
        return functools.cache(lambda task: inspect.iscoroutinefunction(task.function))

    @functools.cached_property
    def batcher(self) -> Batcher:
        return Batcher(lambda method, request: self.app.client.aio.call(method, request, idempotent=True))


def packages_of(app: App) -> frozenset[str]:
    return _sources.packages_of({name: task.function for name, task in app.tasks.copy().items()})


class Attempt:
    """interrupt, abandon and stack are called on the event loop."""

    def __init__(self, host: Host, number: int, lease: Message) -> None:
        self.execution = Execution(lease, lambda data: host.send(("checkpoint", number, data)))
        self.execution._carillon_list_items = lambda request: host.app.client.aio.call(
            "StepService/ListItems", {"id": lease["executionId"], "leaseToken": lease["leaseToken"], **request}, idempotent=True
        )
        self._journal = self.execution._carillon_journal
        self.execution._carillon_make_scheduler = functools.partial(_scheduler, host, number, lease)
        self.thread_calls: set[Future[Any]] = set()
        """The unfinished calls that an async task has passed to threads."""
        self.call_threads: set[int] = set()
        """The threads in which those calls are running."""
        self.logged_error: BaseException | None = None
        """An exception whose traceback a framework has logged."""
        self.has_returned = self.is_stuck = False
        self.host = host
        self._number = number
        self._journal_error: BaseException | None = None
        self._kind = self.execution.kind
        self._task = host.app.tasks.get(self._kind)
        self._payload = lease.get("payload", "")
        self._has_payload_ref = bool(lease.get("payloadRef"))
        self._deadline = lease["received"] + _timeout_of(lease)
        self._was_called = self._was_forced = self._was_interrupted = False
        self._coroutine: Abandonable | None = None
        self._thread: int | None = None
        self._thread_lock = threading.Lock()
        self._thread_id: int | None = None  # Set while the task's own code runs in the thread.

    def start(self, context: contextvars.Context, run_in_thread: Callable[[Callable[[], None]], None]) -> None:
        context.run(self._fill_context)
        _django_connections.check_shared_thread_at_next_use()  # A plain task can reach it too, through asyncio.run.
        if self._task and self.host.is_async(self._task):
            self._coroutine = Abandonable(self._run_async())
            loop = self.host.loop
            call_soon = loop.call_soon_threadsafe if self.host.options.in_own_process else loop.call_soon  # That needs no system call.
            call_soon(self._coroutine.start, context=context)
        else:
            run_in_thread(functools.partial(context.run, self._run_sync))

    def _fill_context(self) -> None:
        _thread_context.begin_attempt()
        running.set(self.execution)
        active.set(self)
        _signals.notice.set(self.notice_stop_signal)
        _waiting.observer.set(self._waiting_for_result)
        _tracing.continue_trace(self.execution.headers)
        _sentry.begin_attempt(self.sentry_tags)
        _databases.begin_attempt()

    @property
    def is_repeating(self) -> bool:
        """Whether an earlier attempt has already logged what the task is logging."""
        return self._journal.is_repeating

    def give_up_slot(self) -> None:
        """Suspends the task now if it is lingering."""
        _background.post(self.execution._carillon_scheduler().give_up_slot)

    def send(self, kind: str, *details: object) -> None:
        self.host.send((kind, self._number, *details))

    def interrupt(self, reason: Reason) -> None:
        if not self._was_interrupted:
            self._was_interrupted = True
            if not self.execution.cancelled.is_set():  # The task may have noticed the stop signal first.
                self.execution.reason = reason
            self.execution.cancelled.set()
            self._journal.stop_functions(Abandonable.cancel)
            if self._journal.is_used:
                _background.post(self.execution._carillon_scheduler().wake)
            if self._coroutine:
                self._coroutine.cancel()
        if reason == "timeout" and not self._coroutine and not self.host.options.in_own_process:
            self.host.loop.call_later(_FORCE_DELAY, self._force)

    def force_in_own_process(self) -> None:
        """Raises Interrupted wherever the task is still running. It is called in a signal handler, so that also ends a blocking call."""
        self._was_forced = True
        if not self.execution.reason and time.monotonic() >= self._deadline:  # The event loop has had no chance to read the reason.
            self.execution.reason = "timeout"
        for thread in self.call_threads.copy():
            raise_in_thread(thread, Interrupted)
        if self._coroutine and self._thread and not self._was_interrupted:  # The task blocks the event loop.
            raise_in_thread(self._thread, Interrupted)
        elif self._thread_id is not None and not _is_unwinding():
            self._thread_id = None
            _gevent.raise_in_main(Interrupted(self.execution.reason))

    def abandon(self) -> None:
        """Keeps a stuck task from delaying the end of the event loop."""
        self._journal.stop_functions(Abandonable.abandon)
        if self._coroutine:
            self._coroutine.abandon()

    def stack(self) -> str:
        """Describes where the task is."""
        if self._coroutine:
            frames = [frame for part in (self._coroutine, *self._journal.functions) for frame in part.frames()]
        else:
            frame = sys._current_frames().get(self._thread or 0)
            frames = list(traceback.walk_stack(frame))[::-1] if frame else []
        return "Stack (most recent call last):\n" + "".join(traceback.StackSummary.extract(frames[-50:]).format()) if frames else ""

    def final_timeout(self) -> Message | None:
        """Returns the API's Failed for a task that is still running after the timeout of its last attempt."""
        if self.execution.reason != "timeout" or self.execution.attempts_left():
            return None
        place = _sources.location(_sources.frames_in(self.stack()), self.host.packages)
        return {"error": "the attempt timed out, and its task cannot be stopped", **_sources.origin(_sources.TIMEOUT_TYPE, place)}

    def imposed_ending(self, raised: BaseException | None = None) -> BaseException | None:
        """Returns the exception with which a durable call has ended the attempt, whatever the task has returned or raised since."""
        if not self._journal.failure:
            return (self._journal.overriding_error(raised) or Suspended()) if self._journal.snoozed else None
        if not self._journal_error or str(self._journal_error) != self._journal.error:
            self._journal_error = _JOURNAL_ERRORS[self._journal.failure](self._journal.error)
            self._journal_error.__cause__ = raised
        return self._journal_error

    async def notice_stop_signal(self, error: BaseException, is_async: bool) -> None:
        """Interrupts the attempt if the worker's own stop signal has caused an error. Without is_async, it blocks and never suspends."""
        if self.execution.reason or not isinstance(error, Exception | SystemExit) or isinstance(error, Snooze):
            return
        shutdown = self.host.shutdown
        if asyncio._get_running_loop() is None and not self.host.options.in_own_process:
            self._let_signal_handlers_run()
        if not shutdown.may_explain(error):
            return
        deadline = time.monotonic() + _signals.SKEW  # The subprocess may have been faster than the worker.
        while not shutdown.has_begun and time.monotonic() < deadline:
            if is_async:
                await asyncio.sleep(_POLL_INTERVAL)
            else:
                time.sleep(_POLL_INTERVAL)
        if shutdown.has_begun and not self.execution.reason:
            self.execution.reason = "shutdown"
            self.execution.cancelled.set()
            self.send("signalled")

    def _let_signal_handlers_run(self) -> None:
        """Python runs them only in the main thread, which has the event loop of a worker that handles signals."""
        has_run = threading.Event()
        with contextlib.suppress(RuntimeError):  # The worker has ended.
            self.host.loop.call_soon_threadsafe(has_run.set)
            has_run.wait(_SIGNAL_LATENCY)

    def _leave_task(self, kind: object, raised: BaseException | None, trace: object) -> bool:
        """Shows middleware a failed durable call as an exception, and a suspension as a normal return."""
        if (ending := self.imposed_ending(raised)) and not isinstance(ending, Suspended):
            raise ending
        return ending is not None

    @contextlib.contextmanager
    def _waiting_for_result(self) -> Iterator[None]:
        self.send("waiting", 1)
        try:
            yield
        finally:
            self.send("waiting", -1)

    def _force(self) -> None:
        """Raises Interrupted in the task's thread, as soon as that runs Python code."""
        with self._thread_lock:
            if self._thread_id is not None:
                raise_in_thread(self._thread_id, Interrupted)
                self._thread_id = None

    def _set_thread(self, thread_id: int | None) -> None:
        with self._thread_lock:
            self._thread_id = thread_id

    def _run_sync(self) -> None:
        self._thread = self._journal.threads.root = threading.get_ident()
        try:
            result = None  # Middleware may suppress an exception.
            _django_connections.check_at_next_use()
            with contextlib.ExitStack() as stack:
                for middleware in self.host.app.middleware:
                    _middleware.enter(stack, middleware(self.execution), self.host.loop)
                stack.push(self._leave_task)
                has_failed = True
                try:
                    self._set_thread(self._thread)
                    result = self._call()
                    if inspect.iscoroutine(result):  # an async function behind a plain decorator
                        result = asyncio.run(self.await_task(result))
                    has_failed = False
                finally:
                    self._set_thread(None)
                    if self._close(has_failed):
                        _background.run(self.execution._carillon_scheduler().close())
            outcome = self._success(result)
        except BaseException as error:  # Even sys.exit() must fail only this attempt.
            run_inline(self.notice_stop_signal(error, is_async=False))
            outcome = self._failure(error)
        self._finish(outcome)

    async def _run_async(self) -> None:
        self._thread = threading.get_ident()
        try:
            result = None
            async with contextlib.AsyncExitStack() as stack:
                for middleware in self.host.app.middleware:
                    await _middleware.enter_async(stack, middleware(self.execution))
                stack.push(self._leave_task)
                result = await self.await_task(self._call())
            outcome = self._success(result)
        except BaseException as error:
            with contextlib.suppress(asyncio.CancelledError):  # Another interruption has come first.
                await self.notice_stop_signal(error, is_async=True)
            outcome = self._failure(error)
        while self.thread_calls and self.execution.reason:  # The next attempt must not run beside them.
            await asyncio.sleep(0.05)
        self._finish(outcome)

    async def await_task(self, coroutine: Awaitable[Any]) -> Any:
        """Awaits an async task, and then the durable calls that it has left in progress."""
        has_failed = True
        try:
            with self._journal.branches().running(coroutine):
                result = await coroutine
            has_failed = False
            return result
        finally:
            if sys.exc_info()[0] is not GeneratorExit and self._close(has_failed):  # An abandoned task cannot wait.
                closing = _background.start(self.execution._carillon_scheduler().close())
                while not closing.done():
                    with contextlib.suppress(asyncio.CancelledError):  # An interruption reaches the calls through stop_functions.
                        await asyncio.wait([closing])

    def _close(self, has_failed: bool) -> bool:
        """Refuses new durable calls, and reports whether the task has made any."""
        self._journal.has_failed = has_failed
        self._journal.is_closed, self._journal.is_repeating = True, False
        return self._journal.is_used or self.host.options.forces_replay  # A replay that makes no call may have skipped some.

    def _finish(self, outcome: Message) -> None:
        self.has_returned = True
        self.logged_error = self._journal_error = None  # Its traceback would keep the task's variables alive.
        self._journal.forget_errors()
        self._coroutine = None  # An asyncio task refers to the attempt through its context, and cycles are slow to collect.
        if not self._journal.is_used:
            self._journal.loops.clear()
        self.host.finish(self._number, outcome)

    def _call(self) -> Any:
        if not self._task:  # An ordinary failure, so that the job survives a rolling deployment.
            if not self._kind:
                raise LookupError(f"the job names no task, because it has no header {HANDLER_HEADER!r}")
            source = f"the job's header {HANDLER_HEADER!r}" if self.execution.headers.get(HANDLER_HEADER) else "the step's name"
            raise LookupError(f"no task is named {self._kind!r} ({source})")
        if self._has_payload_ref:  # The empty payload would call the task with its default arguments.
            raise NonRetryable(f"task {self._kind} needs its arguments as JSON, not as a payload reference")
        decode = self._task._signature.decode_step if self.execution.step else self._task._signature.decode
        try:
            arguments = decode(base64.b64decode(self._payload))
        except _values.UnknownArgument as error:
            raise NeedsUpgrade(str(error)) from None
        except TypeError as error:
            raise NonRetryable(str(error)) from None
        self.execution.raise_if_cancelled()
        self._was_called = True
        return self._task.function(**arguments)

    def _success(self, result: object) -> Message:
        if ending := self.imposed_ending():
            return self._failure(ending)
        if self._task and isinstance(result, types.GeneratorType | types.AsyncGeneratorType):
            function = inspect.unwrap(self._task.function)
            if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
                raise NonRetryable(f"task {self._kind} has not run, because it is a generator function")
        try:
            data = self._task._signature.encode_result(result) if self._task else b"null"
        except TypeError as error:  # The work is done, and must not run again.
            _warn("job %s has succeeded, but its result is unavailable: %s", self.execution.job_id, error)
            data = unavailable_result(str(error))
        if len(data) > MAX_RESULT:
            _warn("the result of task %s was truncated, because its %d bytes exceed 256 KiB", self._kind, len(data))
        succeeded: Message = {"result": to_base64(truncate_result(data))}
        if self._journal.is_used and (lost := self.execution._carillon_scheduler().lost_children()):
            succeeded["lostChildren"] = lost
        return {"succeeded": succeeded}

    def _failure(self, error: BaseException) -> Message:
        self._journal.is_repeating = False
        error = self.imposed_ending(error) or error
        if isinstance(error, Suspended) and self._journal.snoozed:
            return {"snoozed": self._journal.snoozed}
        error = _recorded_error(error, self._journal) or error
        if self._journal.failure is Failure.INTERRUPTED:  # The lease process may not have confirmed a lost lease yet.
            self.execution.reason = self.execution.reason or "lease_lost"
        if isinstance(error, Snooze):
            return {"snoozed": error._carillon_message}
        if isinstance(error, Interrupted | asyncio.CancelledError) and self.execution.reason:
            if self.execution.reason == "shutdown" and not self._was_called:
                return {"released": {"unstarted": True}}
            if self.execution.reason != "timeout":
                if self._was_forced:  # Its traceback shows what did not stop when it was asked to.
                    self._log_failure(f"was interrupted ({self.execution.reason})", error)
                return {"failed": {"error": f"interrupted: {self.execution.reason}", **self._origin(error)}}
            self._log_failure("timed out", error)
            timeout = TimeoutError("the attempt timed out").with_traceback(error.__traceback__)
            self._prepare_report(timeout)
            return {"failed": {"error": "", **self._origin(timeout)}}
        text = "".join(traceback.format_exception_only(error)).strip()
        failed: Message = {"error": text, **self._origin(error)}
        if isinstance(error, NonRetryable | RetryAfter | ServerNeedsUpgrade | _Recorded):
            failed["error"] = text.partition(": ")[2] or text
        step = error.step if isinstance(error, StepFailed) else self._journal.failed_step(error)
        if step or isinstance(error, NonRetryable | _Recorded):
            failed["nonRetryable"] = True
        if step and self.execution._carillon_scheduler().names.is_last_word(step):
            failed["failedStep"] = step
        if isinstance(error, RetryAfter) and not step:
            failed["retryAfter"] = duration("delay", error.delay)
        is_too_old = isinstance(error, NeedsUpgrade | ServerNeedsUpgrade) or (self._kind and not self._task)
        if is_too_old and self.host.options.wait_for_upgrade:  # The lease process logs this, at a limited rate.
            failed["waitForUpgrade"] = duration("wait_for_upgrade", self.host.options.wait_for_upgrade)
            if not self._was_called:
                failed["unstarted"] = True
        # Waiting uses no attempt, so a later one suggests that the server fails the job instead.
        if not isinstance(error, Cancelled) and ("waitForUpgrade" not in failed or self.execution.attempt > 1):
            is_released = self.execution.reason == "shutdown" and "nonRetryable" not in failed
            self._log_failure("was interrupted (shutdown)" if is_released else "failed", error)
        self._prepare_report(error)
        return {"failed": failed}

    def _origin(self, error: BaseException) -> Message:
        """An error outside the application's code, as in an argument of the wrong type, is located at the task's definition."""
        error = _sources.first_error(error)
        frames = [*_sources.frames_of(error), *(_sources.definition_of(self._task.function) if self._task else ())]
        return _sources.origin(_sources.type_name(error), _sources.location(frames, self.host.packages))

    def sentry_tags(self) -> dict[str, str]:
        execution = self.execution
        return _sentry.tags_of(self._kind, execution.queue, execution.job_id, execution.id, execution.attempt)

    def _prepare_report(self, error: BaseException) -> None:
        if report := _sentry.prepare(error, self._kind, self.execution.attempts_left() > 0):
            self.host.hold_report(self._number, report)

    def _log_failure(self, verb: str, error: BaseException) -> None:
        task = f"task {self._kind}" if self._kind else "the worker"
        unlogged = None if error is self.logged_error else error
        _warn("%s %s in attempt %d of job %s", task, verb, self.execution.attempt, self.execution.job_id, error=unlogged)


def _timeout_of(lease: Message) -> float:
    return parse_duration(lease["attemptTimeout"]) if "attemptTimeout" in lease else math.inf


def _is_unwinding() -> bool:
    """Reports whether this thread is already cleaning up after an interruption."""
    error = sys.exc_info()[1]
    return any(isinstance(found, Interrupted) for found in (error, error and error.__context__))


def _scheduler(host: Host, number: int, lease: Message, journal: Journal) -> Scheduler:
    def send(kind: str, *details: object) -> None:
        """Is called on the clients' event loop, which must not block."""
        with contextlib.suppress(RuntimeError):  # The worker has ended.
            host.loop.call_soon_threadsafe(host.send, (kind, number, *details))

    timeout = _timeout_of(lease)
    item: Message = {"executionId": lease["executionId"], "leaseToken": lease["leaseToken"]}
    if timeout < math.inf:
        item["workerEnforcesTimeout"] = True
    store = ServerStore(host.batcher, lease, {"worker": host.worker, "items": [item]}, journal.interrupted, functools.partial(send, "lost"))
    linger = Linger(host.options.linger, lease["received"] + timeout / 2, functools.partial(send, "lingering"))
    return Scheduler(journal, store, linger, received_order=lease.get("receivedOrder", 0), forces_replay=host.options.forces_replay)


def _recorded_error(error: BaseException, journal: Journal) -> BaseException | None:
    """Returns error if it comes from the journal, or the first member of a group, as from a TaskGroup, that has only such errors."""
    if isinstance(members := getattr(error, "exceptions", None), tuple) and members:  # Python 3.10 has no BaseExceptionGroup.
        found = [_recorded_error(member, journal) for member in members]
        return found[0] if all(found) else None
    return error if isinstance(error, _Recorded) or journal.failed_step(error) else None


def _warn(text: str, *arguments: object, error: BaseException | None = None) -> None:
    with contextlib.suppress(Exception):  # A broken log handler must not cost the outcome.
        log.warning(text, *arguments, exc_info=error)
