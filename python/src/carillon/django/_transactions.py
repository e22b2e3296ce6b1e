"""Makes the jobs of a backend's app commit and roll back with Django's transactions, as its tasks do."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from typing import Any, TypeVar

from asgiref.sync import AsyncToSync, sync_to_async
from django.db import transaction
from django.tasks import task_backends

from .. import _framework
from .._wire import new_job_id, new_key, tag_of
from ..app import Job
from ._backend import TaskBackend, open_transactions
from ._handle import OutboxHandle

R = TypeVar("R")


class Transactions(_framework.Transactions):
    def enqueue(self, client: object, jobs: list[Any]) -> list[Any] | None:
        if not (backend := _backend_in_transaction(client)):
            return None
        connection = backend._transaction()
        with transaction.atomic(connection.alias):  # If one job is invalid, none is inserted.
            return [_insert(backend, connection, job) for job in jobs]

    def refuse(self, client: object, call: str) -> None:
        if _backend_in_transaction(client):
            raise RuntimeError(
                f"{call} cannot be part of the open transaction of the database {open_transactions()[0]!r}, whose rollback would not "
                "undo it; call it outside atomic(), or in transaction.on_commit"
            )

    async def from_async(self, method: Callable[..., R], *arguments: object) -> R | None:
        is_called_by_blocking_code = getattr(AsyncToSync.executors, "current", None) is not None  # Only that can use atomic().
        return await sync_to_async(method)(*arguments) if is_called_by_blocking_code else None


def _backend_in_transaction(client: object) -> TaskBackend | None:
    """Another client may belong to another cluster, to which the outbox does not lead."""
    backends = task_backends.all() if open_transactions() else []
    return next((backend for backend in backends if isinstance(backend, TaskBackend) and backend.app.client is client), None)


def _insert(backend: TaskBackend, connection: Any, job: Job[Any]) -> OutboxHandle:
    job, id = _identified(job)
    backend._insert(connection, job)
    return OutboxHandle(job, id, connection)


def _identified(job: Job[Any]) -> tuple[Job[Any], str | None]:
    """Returns the job with an idempotency key, and its id unless the server chooses that."""
    spec = job.spec
    tag_key = spec.get("sequenceKey") or (spec.get("tagId") and spec.get("fairnessKey"))
    if job.idempotency_key is None and not spec.keys() & {"id", "uniqueKey", "debounceKey"}:
        id = (tag_of(tag_key) if tag_key else "") + new_job_id()
        return dataclasses.replace(job, spec={**spec, "id": id}, idempotency_key=id), id
    return dataclasses.replace(job, idempotency_key=job.idempotency_key or new_key()), None if tag_key else spec.get("id")
