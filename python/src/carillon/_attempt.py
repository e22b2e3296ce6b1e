"""Runs one attempt of a task in a thread or on the event loop, and turns its end into an outcome."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import contextvars
import ctypes
import inspect
import logging
import threading
import traceback
from collections.abc import Callable, Iterator
from typing import Any

from . import _values
from ._wire import HANDLER_HEADER, MAX_RESULT, Message, duration, to_base64, truncate_result
from .app import App
from .execution import Execution, Interrupted, NonRetryable, Reason, RetryAfter, Snooze, running

log = logging.getLogger("carillon.worker")

_FORCE_DELAY = 1.0
"""The seconds that a thread has to react to its timeout before Interrupted is raised in it."""


class Attempt:
    """start and interrupt are called on the event loop. finish is called once, with the outcome of a CompleteItem, from any thread."""

    def __init__(self, app: App, lease: Message, finish: Callable[[Message], None], send_checkpoint: Callable[[str], None]) -> None:
        self.execution = Execution(lease, send_checkpoint)
        self._kind = self.execution.kind
        self._middleware = app.middleware
        self._task = app.tasks.get(self._kind)
        self._payload = lease.get("payload", "")
        self._has_payload_ref = bool(lease.get("payloadRef"))
        self._finish = finish
        self._coroutine: asyncio.Task[None] | None = None
        self._awaiting = False
        self._thread_lock = threading.Lock()
        self._thread_id: int | None = None  # Set while the task's own code runs in a thread.

    def start(self, context: contextvars.Context, run_in_thread: Callable[[Callable[[], None]], None]) -> None:
        context.run(running.set, self.execution)
        if self._task and inspect.iscoroutinefunction(self._task.function):
            self._coroutine = context.run(asyncio.create_task, self._run_async())
        else:
            run_in_thread(lambda: context.run(self._run_sync))

    def interrupt(self, reason: Reason) -> None:
        if not self.execution.cancelled.is_set():
            self.execution.reason = reason
            self.execution.cancelled.set()
            if self._coroutine and self._awaiting:
                self._coroutine.cancel()
        if reason == "timeout" and not self._coroutine:
            asyncio.get_running_loop().call_later(_FORCE_DELAY, self._force)

    def _force(self) -> None:
        """Raises Interrupted in the task's thread, as soon as that runs Python code."""
        with self._thread_lock:
            if self._thread_id is not None and hasattr(ctypes, "pythonapi"):
                ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(self._thread_id), ctypes.py_object(Interrupted))
                self._thread_id = None

    def _set_thread(self, thread_id: int | None) -> None:
        with self._thread_lock:
            self._thread_id = thread_id

    def _run_sync(self) -> None:
        try:
            result = None  # Middleware may suppress an exception.
            with self._in_middleware():
                try:
                    self._set_thread(threading.get_ident())
                    result = self._call()
                    if inspect.iscoroutine(result):  # an async function behind a plain decorator
                        result = asyncio.run(result)
                finally:
                    self._set_thread(None)
            outcome = self._success(result)
        except BaseException as error:  # Even sys.exit() must fail only this attempt.
            outcome = self._failure(error)
        self._finish(outcome)

    async def _run_async(self) -> None:
        self._awaiting = True  # Cancelling a coroutine before it has started would skip all of this.
        try:
            result = None
            with self._in_middleware():
                result = await self._call()
            outcome = self._success(result)
        except BaseException as error:
            outcome = self._failure(error)
        self._finish(outcome)

    @contextlib.contextmanager
    def _in_middleware(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for middleware in self._middleware:
                stack.enter_context(middleware(self.execution))
            yield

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
        except TypeError as error:
            raise NonRetryable(str(error)) from None
        self.execution.raise_if_cancelled()
        return self._task.function(**arguments)

    def _success(self, result: object) -> Message:
        try:
            data = _values.encode(result, f"the result of task {self._kind}")
        except TypeError as error:
            raise NonRetryable(str(error)) from None
        if len(data) > MAX_RESULT:
            log.warning("the result of task %s was truncated, because its %d bytes exceed 256 KiB", self._kind, len(data))
        return {"succeeded": {"result": to_base64(truncate_result(data))}}

    def _failure(self, error: BaseException) -> Message:
        if isinstance(error, Snooze):
            return {"snoozed": error._message}
        if isinstance(error, Interrupted | asyncio.CancelledError) and self.execution.reason:
            return {"failed": {"error": "" if self.execution.reason == "timeout" else f"interrupted: {self.execution.reason}"}}
        text = "".join(traceback.format_exception_only(error)).strip()
        failed: Message = {"error": text}
        if isinstance(error, NonRetryable | RetryAfter):
            failed["error"] = text.partition(": ")[2] or text
        if isinstance(error, NonRetryable):
            failed["nonRetryable"] = True
        if isinstance(error, RetryAfter):
            failed["retryAfter"] = duration("delay", error.delay)
        with contextlib.suppress(Exception):  # A broken log handler must not cost the outcome.
            task = f"task {self._kind}" if self._kind else "the worker"
            log.warning("%s failed in attempt %d of job %s", task, self.execution.attempt, self.execution.job_id, exc_info=error)
        return {"failed": failed}
