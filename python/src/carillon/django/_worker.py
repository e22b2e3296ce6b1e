"""Builds the app that a worker runs: Django's tasks with their signals, inside middleware that manages database connections."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import functools
import inspect
import logging
import time
import traceback
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any

import django
from asgiref.sync import ThreadSensitiveContext, async_to_sync, sync_to_async
from django import db
from django.apps import apps
from django.conf import settings
from django.tasks import Task, TaskContext, TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.tasks.signals import task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json

from .._attempt import NeedsUpgrade, active
from .._durable.journal import Suspended
from .._middleware import Manager
from .._outcomes import NonRetryable, Snooze
from .._values import UnknownArgument
from .._wire import Message
from ..app import App
from ..execution import Execution, current
from ._backend import TaskBackend, backend_named
from ._jobs import POSITIONAL, check_arguments
from ._registry import discover
from ._results import error_of, payload_of, restore, result_id, update


def load(alias: str) -> App:
    """Is called in the worker, and again in each task process."""
    if not apps.ready:
        django.setup()
    _remove_default_console()
    backend, tasks = backend_named(alias), discover()
    app = copy.copy(backend.app)

    def manage_connections(execution: Execution) -> Manager:
        task = app.tasks.get(execution.kind)
        return _OwnThread() if task and inspect.iscoroutinefunction(task.function) else _recycled_connections()

    app.tasks, app.middleware = dict(app.tasks), [manage_connections, *app.middleware]
    for name, task in tasks.items():
        app.task(name=name, queue=task.queue_name)(_handler(backend, task))
    app._carillon_on_killed = functools.partial(_report_killed, backend)
    db.connections.close_all()  # those that imports and system checks have opened
    return app


def _remove_default_console() -> None:
    """With DEBUG, Django's default handler would repeat each line that the worker's root handler prints."""
    if settings.LOGGING_CONFIG and not settings.LOGGING:
        logger = logging.getLogger("django")
        logger.handlers = [handler for handler in logger.handlers if handler.name != "console"]


def default_queues(backend: TaskBackend) -> list[str]:
    declared = {task.queue_name for task in discover().values() if task.backend == backend.alias}
    return sorted(backend.queues | declared | {task.queue for task in backend.app.tasks.values()})


@contextlib.contextmanager
def _recycled_connections() -> Iterator[None]:
    """Treats a job as Django treats a request."""
    _recycle()
    try:
        yield
    finally:
        _recycle()


def _recycle(*, close: bool = False) -> None:
    for connection in db.connections.all(initialized_only=True):
        connection.queries_log.clear()  # db.reset_queries would list the connections again, which is slow.
        # A timeout can interrupt atomic() itself. Later jobs would join that transaction and never commit.
        if is_abandoned := connection.in_atomic_block:
            del db.connections[connection.alias]
        with contextlib.suppress(db.Error):  # A finished job must not fail here.
            if close or is_abandoned:
                connection.close()
            else:
                connection.close_if_unusable_or_obsolete()


class _OwnThread:
    """Gives an async job its own thread for queries, as under ASGI, so that jobs neither share a connection nor wait for each other.

    It is not an async generator, because the event loop would finalize that at its end, and wait for a stuck query.
    """

    async def __aenter__(self) -> None:
        self._context: Any = ThreadSensitiveContext()  # type: ignore[no-untyped-call]
        await self._context.__aenter__()  # type: ignore[no-untyped-call]

    async def __aexit__(self, *exception: object) -> None:
        if exception[0] is GeneratorExit:  # The worker has abandoned the job.
            return
        try:
            await sync_to_async(_recycle)(close=True)
        except asyncio.CancelledError:  # It came too late to change the outcome.
            await sync_to_async(_recycle)(close=True)
        await self._context.__aexit__(*exception)  # It joins the thread, which is idle now.


def _handler(backend: TaskBackend, task: Task) -> Callable[..., Any]:
    """The signals are robust, so that a broken receiver cannot make finished work run again."""
    sender = type(backend)

    def run(**payload: Any) -> Any:
        result = _start(backend.alias, task, payload)
        task_started.send_robust(sender, task_result=result)
        try:
            with _recording(result):
                value = _call(result)
                return _succeed(result, async_to_sync(_await)(value) if inspect.iscoroutine(value) else value)
        finally:
            task_finished.send_robust(sender, task_result=result)

    async def run_async(**payload: Any) -> Any:
        result = _start(backend.alias, task, payload)
        await task_started.asend_robust(sender, task_result=result)
        try:
            with _recording(result):
                return _succeed(result, await _await(_call(result)))
        finally:
            with contextlib.suppress(asyncio.CancelledError):
                await sync_to_async(task_finished.send_robust)(sender, task_result=result)  # Unlike asend, it passes sys.exc_info() on.

    return run_async if inspect.iscoroutinefunction(task.func) else run


async def _await(coroutine: Any) -> Any:
    """Runs an async function, which may be behind a plain decorator."""
    return await active.get().await_task(coroutine)


def _start(alias: str, task: Task, payload: dict[str, Any]) -> TaskResult:
    if not isinstance(payload.get(POSITIONAL, []), list):
        raise NonRetryable(f"the payload's member {POSITIONAL!r} must be a list of positional arguments")
    result = _running(alias, task, current(), payload, active.get().host.worker)
    try:
        check_arguments(task, result.args, result.kwargs)
    except TypeError as error:
        raise (NeedsUpgrade if isinstance(error, UnknownArgument) else NonRetryable)(str(error)) from None
    return result


def _running(alias: str, task: Task, execution: Execution, payload: dict[str, Any], worker: str) -> TaskResult:
    result, now = restore(alias, result_id(execution), task, execution.queue, execution.headers, payload), timezone.now()
    workers = [""] * (execution.attempt - 1) + [worker]  # Django counts the attempts by this list.
    update(result, status=TaskResultStatus.RUNNING, started_at=now, last_attempted_at=now, worker_ids=workers)
    return result


def _report_killed(backend: TaskBackend, lease: Message, failed: Message, worker: str) -> None:
    """Sends task_finished for a task whose process has died before it could."""
    execution = Execution(lease)
    if not (task := discover().get(execution.kind)):
        return
    result = _running(backend.alias, task, execution, payload_of(lease), worker)
    started = timezone.now() - timedelta(seconds=time.monotonic() - lease["received"])
    update(result, status=TaskResultStatus.FAILED, started_at=started, last_attempted_at=started, finished_at=timezone.now())
    result.errors.append(error_of({**failed, "outcome": "OUTCOME_FAILED"}))
    try:
        task_finished.send_robust(type(backend), task_result=result)
    finally:
        _recycle(close=True)


def _call(result: TaskResult) -> Any:
    context = [TaskContext(task_result=result)] if result.task.takes_context else []
    return result.task.func(*context, *result.args, **result.kwargs)


def _succeed(result: TaskResult, value: object) -> object:
    with contextlib.suppress(Exception):  # The worker encodes more types than Django, and marks the others as unavailable.
        value = normalize_json(value)
    update(result, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now(), _return_value=value)
    return value


@contextlib.contextmanager
def _recording(result: TaskResult) -> Iterator[None]:
    """Records an exception in the result."""
    try:
        with _imposed_ending():
            yield
    except Suspended:  # The attempt remembers it. Django would log an exception's traceback at task_finished.
        update(result, status=TaskResultStatus.READY, finished_at=None)
    except Snooze:
        update(result, status=TaskResultStatus.READY)
        raise
    except BaseException as error:
        path = f"{type(error).__module__}.{type(error).__qualname__}"
        result.errors.append(TaskError(exception_class_path=path, traceback="".join(traceback.format_exception(error))))
        update(result, status=TaskResultStatus.FAILED, finished_at=timezone.now())
        if _django_logs_failures():
            active.get().logged_error = error
        raise


@contextlib.contextmanager
def _imposed_ending() -> Iterator[None]:
    attempt = active.get()
    try:
        yield
    except BaseException as error:
        if not attempt.imposed_ending(error):
            raise
    if ending := attempt.imposed_ending():
        raise ending


def _django_logs_failures() -> bool:
    """Reports whether the traceback that Django logs at task_finished reaches the worker's log and the attempt's."""
    logger = logging.getLogger("django.tasks")
    return bool(logging.root.handlers) and logger.isEnabledFor(logging.ERROR) and logger.propagate and logging.getLogger("django").propagate
