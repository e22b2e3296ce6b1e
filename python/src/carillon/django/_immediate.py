"""Gives each task of Django's immediate backend an execution, so that tests can run tasks that use once or current."""

from __future__ import annotations

from contextvars import Token

from django.tasks import TaskResult
from django.tasks.backends.immediate import ImmediateBackend
from django.tasks.signals import task_finished, task_started

from .._attempt import active
from .._wire import HANDLER_HEADER, timestamp
from ..execution import Execution, running

_tokens: dict[str, Token[Execution]] = {}


def connect() -> None:
    task_started.connect(_begin)
    task_finished.connect(_end)


def _begin(sender: type, task_result: TaskResult, **details: object) -> None:
    is_in_worker = active.get(None) is not None  # There, once must use the id that a retry will have.
    if is_in_worker or not issubclass(sender, ImmediateBackend):
        return
    lease = {
        "executionId": task_result.id,
        "jobId": task_result.id,
        "tenant": "default",
        "queue": task_result.task.queue_name,
        "attempt": 1,
        "maxAttempts": 1,
        "headers": {HANDLER_HEADER: task_result.task.module_path},
        "nominalTime": timestamp("enqueued_at", task_result.enqueued_at.astimezone()),
    }
    _tokens[task_result.id] = running.set(Execution(lease))


def _end(task_result: TaskResult, **details: object) -> None:
    if token := _tokens.pop(task_result.id, None):
        running.reset(token)
