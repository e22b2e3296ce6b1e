"""What a running task can know about its execution, its durable steps, and the exceptions by which it chooses an outcome."""

from __future__ import annotations

import base64
import contextlib
import contextvars
import functools
import logging
import re
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from datetime import datetime
from typing import Any, Literal, ParamSpec, TypeVar, cast, overload

from . import _background, _round_trip, _values
from ._databases.bridge import run_inline
from ._durable.calls import AsyncCall, Call, Child, Signal, Startable, enclosing_run
from ._durable.journal import Journal
from ._durable.linger import Linger
from ._durable.policy import Policy
from ._durable.scheduler import Scheduler
from ._durable.store import Store
from ._granted import step_name, task_name
from ._outcomes import Interrupted
from ._wire import ITEM_HEADER, Duration, Message, parse_timestamp, to_base64
from .errors import JobFailed
from .runs import StepItem

_P = ParamSpec("_P")
_R = TypeVar("_R")

Reason = Literal["cancelled", "timeout", "lease_lost", "shutdown"]

_MAX_CHECKPOINT_BYTES = 16 << 10

_logger = logging.getLogger("carillon.task")
if _logger.level == logging.NOTSET:
    _logger.setLevel(logging.INFO)


class Execution:
    """One attempt at a job. Get it with current().

    run, sleep, wait, wait_any, start and first are durable steps, whose outcomes are stored by name in the execution's journal. Every
    attempt runs the task from the top, and a step that has finished returns its outcome at once. A suspended task holds no worker.
    """

    def __init__(self, lease: Message, send_checkpoint: Callable[[str], None] = lambda data: None) -> None:
        self.id: str = lease["executionId"]
        """The same for all attempts."""
        self.job_id: str = lease["jobId"]
        self.tenant: str = lease["tenant"]
        self.queue: str = lease["queue"]
        self.attempt: int = lease["attempt"]
        """Counts from 1."""
        self.max_attempts: int = lease["maxAttempts"]
        self.fencing = int(lease.get("fencingNumber", 0))
        """Increases with each lease of the execution, so a data store can reject writes from an earlier one."""
        self.headers: dict[str, str] = lease.get("headers", {})
        self.step = step_name(lease)
        """The name of the workflow step, if the execution is one."""
        item = self.headers.get(ITEM_HEADER, "")
        self.item = int(item) if self.step is not None and re.fullmatch("[0-9]{1,10}", item) else None
        """The index of the item, from 0, if the step has for_each."""
        step_headers = {} if self.step is None else self.headers
        self.failed_step = step_headers.get("carillon-failed-step")
        """The name of the step's first ancestor that failed, if any."""
        self.step_error = step_headers.get("carillon-error")
        """The start of that ancestor's error. items has the whole text."""
        self.run_stopped = step_headers.get("carillon-run-stopped")
        """Is "cancelled" or "timed-out" in a cleanup step that runs for that reason."""
        self.kind = task_name(lease)
        """The name of the task: the header "handler", or else the name of the step."""
        self.nominal_time: datetime = parse_timestamp(lease["nominalTime"])
        """The time for which the execution was scheduled."""
        self.cancelled = threading.Event()
        """Set when the task should stop."""
        self.reason: Reason | None = None
        """Why cancelled is set."""
        self.logger = logging.LoggerAdapter(_logger, {"execution_id": self.id, "job_id": self.job_id, "attempt": self.attempt})
        """A logger at level INFO, whose records name the execution."""
        # Private names begin with _carillon, so that middleware can store any name of its own here.
        self._carillon_checkpoint: str = lease.get("progress", "")
        self._carillon_send_checkpoint = send_checkpoint
        self._carillon_shares_job_id = lease.get("kind") != "EXECUTION_KIND_SCHEDULE" or bool(lease.get("recurring"))
        self._carillon_list_items: Callable[[Message], Awaitable[Message]] | None = None
        self._carillon_uncounted_attempts: int = lease.get("uncountedAttempts", 0)
        self._carillon_journal = Journal(lease, self.cancelled)
        self._carillon_make_scheduler: Callable[[Journal], Scheduler] = lambda journal: Scheduler(journal, Store(), Linger())
        self._carillon_schedulers: dict[None, Scheduler] = {}

    def _carillon_scheduler(self) -> Scheduler:
        """Makes the scheduler at the first durable call. If threads make one each, setdefault picks the same for all."""
        made = self._carillon_schedulers
        return made.get(None) or made.setdefault(None, self._carillon_make_scheduler(self._carillon_journal))

    def attempts_left(self) -> int:
        """Returns how many more attempts follow if this one fails. Suspensions, new steps and requeues use none."""
        counted = 1 if self._carillon_journal.has_recorded else self.attempt - self._carillon_uncounted_attempts
        return max(0, self.max_attempts - counted)

    @property
    def checkpoint(self) -> Any:
        """The JSON value that this attempt or an earlier one has saved last, or None."""
        return _values.parse(base64.b64decode(self._carillon_checkpoint), "the checkpoint")

    def save_checkpoint(self, value: object) -> None:
        """Saves up to 16 KiB of JSON for the next attempt. It is sent in the background, so after a crash an earlier one may remain."""
        data = _round_trip.encode_as(value, Any, "the checkpoint", "save plain JSON")
        if len(data) > _MAX_CHECKPOINT_BYTES:
            raise ValueError(f"the checkpoint has {len(data)} bytes, and the limit is 16 KiB")
        self._carillon_checkpoint = to_base64(data)
        self._carillon_send_checkpoint(self._carillon_checkpoint)

    def items(self, step: str) -> Iterator[StepItem]:
        """Iterates over the items that an ancestor of this step has started, in order. It fetches a page at a time."""
        token: str | None = ""
        while token is not None:
            items, token = _background.run(self._carillon_items(step, token))
            yield from items

    async def items_async(self, step: str) -> AsyncIterator[StepItem]:
        token: str | None = ""
        while token is not None:
            items, token = await self._carillon_items(step, token)
            for item in items:
                yield item

    async def _carillon_items(self, step: str, token: str) -> tuple[list[StepItem], str | None]:
        if self._carillon_list_items is None:
            raise RuntimeError("items works only in a task that a worker has started; in a test, use carillon.testing")
        page = await self._carillon_list_items({"step": step, "pageToken": token})
        return [StepItem(execution) for execution in page.get("executions", [])], page.get("nextPageToken") or None

    def raise_if_cancelled(self) -> None:
        """Raises Interrupted if the task should stop. A task that returns normally has succeeded, even after it was asked to stop."""
        if self.cancelled.is_set():
            raise Interrupted(self.reason)

    def run(self, name: str, function: Callable[_P, _R], /, *args: _P.args, **kwargs: _P.kwargs) -> _R:
        """Calls function unless its result is stored, and returns the stored JSON as the function's return annotation declares.

        If function raises an exception, run raises a copy with the same classes, message and plain attributes. If the task does not catch
        it, the job is retried. If the task goes on, the failure is recorded, and every replay raises the same copy.

        A crash before the result is stored repeats the function. It cannot make durable calls.
        """
        return StepRunner(self, None).run(name, function, *args, **kwargs)

    async def run_async(self, name: str, function: Callable[_P, Awaitable[_R]], /, *args: _P.args, **kwargs: _P.kwargs) -> _R:
        return await StepRunner(self, None).run_async(name, function, *args, **kwargs)

    def with_policy(
        self, *, max_attempts: int = 3, initial_backoff: Duration = 1, max_backoff: Duration | None = None, timeout: Duration | None = None
    ) -> StepRunner:
        """Returns run and run_async for steps that are retried on their own, as in job.with_policy(timeout=30).run("ship", ship, order).

        The task sees no error until max_attempts calls have failed, or one has raised NonRetryable. That failure is stored, and every
        attempt gets the same StepFailed. The delay doubles from initial_backoff up to max_backoff, by default an hour, unless the
        function raises RetryAfter. At its timeout, an async function is cancelled, and a plain one is stopped once it runs Python code.
        """
        return StepRunner(self, Policy(max_attempts, initial_backoff, max_backoff, timeout))

    def durable_key(self) -> str:
        """In a function of run, returns an idempotency key that is the same in every attempt. once uses it by default."""
        if not (call := enclosing_run(self._carillon_journal)):
            raise RuntimeError("durable_key works only in a function that run has called")
        return call.key()

    def sleep(self, name: str, until: Duration | datetime) -> None:
        """Suspends the task for a duration, which counts from the first call, or until a time. The past means no wait."""
        run_inline(Call(self._carillon_scheduler()).sleep(name, until))

    async def sleep_async(self, name: str, until: Duration | datetime) -> None:
        await AsyncCall(self._carillon_scheduler()).sleep(name, until)

    @overload
    def wait(self, signal: str, timeout: Duration | None = None) -> Any: ...
    @overload
    def wait(self, signal: str, timeout: Duration | None = None, *, payload_type: type[_R]) -> _R | None: ...
    def wait(self, signal: str, timeout: Duration | None = None, *, payload_type: Any = Any) -> Any:
        """Suspends the task until it has the signal. Returns the payload, True if that is absent, or None at the timeout."""
        return run_inline(Call(self._carillon_scheduler()).wait(signal, timeout, payload_type))

    @overload
    async def wait_async(self, signal: str, timeout: Duration | None = None) -> Any: ...
    @overload
    async def wait_async(self, signal: str, timeout: Duration | None = None, *, payload_type: type[_R]) -> _R | None: ...
    async def wait_async(self, signal: str, timeout: Duration | None = None, *, payload_type: Any = Any) -> Any:
        return await AsyncCall(self._carillon_scheduler()).wait(signal, timeout, payload_type)

    def wait_any(self, name: str, signals: Iterable[str], timeout: Duration | None = None) -> Signal | None:
        """Suspends the task until it has one of up to 100 signals. Returns the first, or None at the timeout."""
        return run_inline(Call(self._carillon_scheduler()).wait_any(name, signals, timeout))

    async def wait_any_async(self, name: str, signals: Iterable[str], timeout: Duration | None = None) -> Signal | None:
        return await AsyncCall(self._carillon_scheduler()).wait_any(name, signals, timeout)

    def start(self, name: str, job: Startable[_R]) -> Child[_R]:
        """Creates a child from task.job(...) or a workflow. It is cancelled with this job, or if it loses a race."""
        return run_inline(Call(self._carillon_scheduler()).start(name, job))

    async def start_async(self, name: str, job: Startable[_R]) -> Child[_R]:
        return await AsyncCall(self._carillon_scheduler()).start(name, job)

    def gather(self, children: Iterable[Child[_R]]) -> list[_R | JobFailed]:
        """Suspends the task until all the children have ended. Returns a result or a JobFailed for each, in order."""
        return run_inline(Call(self._carillon_scheduler()).gather(children))

    async def gather_async(self, children: Iterable[Child[_R]]) -> list[_R | JobFailed]:
        return await AsyncCall(self._carillon_scheduler()).gather(children)

    def first(self, name: str, children: Iterable[Child[_R]], timeout: Duration | None = None) -> Child[_R] | None:
        """Suspends the task until one of up to 100 children has ended. Returns the first, or None at the timeout."""
        return run_inline(Call(self._carillon_scheduler()).first(name, children, timeout))

    async def first_async(self, name: str, children: Iterable[Child[_R]], timeout: Duration | None = None) -> Child[_R] | None:
        return await AsyncCall(self._carillon_scheduler()).first(name, children, timeout)

    @contextlib.contextmanager
    def _carillon_as_current(self) -> Iterator[None]:
        """Makes current and once work in a thread that the task has started."""
        token = running.set(self)
        try:
            yield
        finally:
            running.reset(token)


class StepRunner:
    """Runs durable steps with the policy that was given to Execution.with_policy."""

    def __init__(self, execution: Execution, policy: Policy | None) -> None:
        self._execution = execution
        self._policy = policy

    def run(self, name: str, function: Callable[_P, _R], /, *args: _P.args, **kwargs: _P.kwargs) -> _R:
        call = Call(self._execution._carillon_scheduler())
        with self._execution._carillon_as_current():
            return cast(_R, run_inline(call.run(name, functools.partial(function, *args, **kwargs), self._policy)))

    async def run_async(self, name: str, function: Callable[_P, Awaitable[_R]], /, *args: _P.args, **kwargs: _P.kwargs) -> _R:
        call = AsyncCall(self._execution._carillon_scheduler())
        return cast(_R, await call.run(name, functools.partial(function, *args, **kwargs), self._policy))


running: contextvars.ContextVar[Execution] = contextvars.ContextVar("carillon.execution")


def current() -> Execution:
    """Returns the execution of the task that is running in this thread or coroutine."""
    try:
        return running.get()
    except LookupError:
        raise RuntimeError("no task is running here: carillon.current() works only in a task that a worker has started") from None
