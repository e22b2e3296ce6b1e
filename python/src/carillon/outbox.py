"""Enqueues jobs in a database transaction, and applies a task's database changes once.

The functions take a connection of Django, psycopg 2 or 3, sqlite3 or PyMySQL, a session or connection of SQLAlchemy, or an Adapter.
Their async forms take one of SQLAlchemy, psycopg or asyncpg, or an AsyncAdapter. All need the tables of `carillon outbox schema`.
"""

from __future__ import annotations

import inspect
import json
import re
from collections.abc import Awaitable, Callable
from typing import Any, Protocol, TypeVar, cast

from ._creates import refuse_own_key
from ._databases import for_async, for_blocking, step_writes
from ._databases.base import Adapter, AsyncAdapter
from ._databases.bridge import run_inline
from ._limits import check_job
from ._once import Once, is_key, prune
from ._outcomes import NonRetryable
from ._tracing import with_trace
from ._wire import Duration
from .app import Job

__all__ = ["Adapter", "AsyncAdapter", "Connection", "enqueue", "enqueue_async", "once", "once_async", "prune_once", "prune_once_async"]

R = TypeVar("R")

_MAX_JOB_BYTES = 4 << 20


class Connection(Protocol):
    """A DB-API connection."""

    def cursor(self) -> Any: ...


def enqueue(connection: object, job: Job[Any], *, sequence_key: str | None = None, max_payload_bytes: int | None = None) -> None:
    """Adds a job to the connection's transaction. After the commit, `carillon outbox run` enqueues it.

    Rows with the same sequence_key are enqueued in order. It defaults to the job's own sequence key, which also makes them run in order.
    Outside a transaction, it raises RuntimeError.

    A job that exceeds the server's limits, or whose options or steps contradict each other, raises ValueError. If the server's
    --max-payload-bytes is not the default of 256 KiB, pass it as max_payload_bytes.

    A job with the unique key of the running job would be dropped, so it raises CarillonError, as a direct enqueue does.
    """
    run_inline(_insert(for_blocking(connection, joins=True), _row(job, sequence_key, max_payload_bytes)))


async def enqueue_async(
    connection: object, job: Job[Any], *, sequence_key: str | None = None, max_payload_bytes: int | None = None
) -> None:
    await _insert(for_async(connection, joins=True), _row(job, sequence_key, max_payload_bytes))


def once(connection: object, function: Callable[[Any], R], *, key: str | None = None) -> R:
    """Calls function in a transaction, unless an earlier delivery of the running execution has committed it.

    The function receives the session or connection with SQLAlchemy and asyncpg, and otherwise a cursor. Inside a transaction block,
    such as Django's atomic(), once is a savepoint and commits with the block.

    The function's result is stored as JSON. Every delivery returns it as read back, with the function's return annotation.
    With a key, the function commits once for that key, whichever job calls it. In a durable step, it defaults to the step's key.
    The function must neither commit nor roll back, and its effects outside the transaction can repeat.

    A second call without a key in one attempt or step raises NonRetryable. A call that has failed may be repeated.
    """

    async def call(handle: object) -> object:
        if inspect.iscoroutine(result := function(handle)):
            result.close()
            raise NonRetryable("once cannot run an async function; use once_async with an async connection, or a plain function")
        return result

    return cast(R, run_inline(Once(for_blocking(connection), function, key).run(call)))


async def once_async(connection: object, function: Callable[[Any], Awaitable[R]], *, key: str | None = None) -> R:
    async def call(handle: object) -> object:
        result = function(handle)
        return await result if inspect.isawaitable(result) else result

    return cast(R, await Once(for_async(connection), function, key).run(call))


def prune_once(connection: object, age: Duration) -> int:
    """Deletes the records of once that are older than age, in small transactions, and returns their number.

    A delivery after its record was deleted takes effect again, so age must exceed all retries, the retention of dead letters, and the
    age of any backup that may be restored.
    """
    return run_inline(prune(for_blocking(connection), age))


async def prune_once_async(connection: object, age: Duration) -> int:
    return await prune(for_async(connection), age)


async def _insert(adapter: AsyncAdapter, row: tuple[str | None, ...]) -> None:
    if await adapter.autocommits():
        raise RuntimeError(
            "the outbox needs a transaction, but it was given a pool, or a connection in autocommit mode that has none open; "
            "begin one, or call the job's enqueue method"
        )
    await adapter.execute("INSERT INTO carillon_outbox (job, idempotency_key, sequence_key) VALUES (%s, %s, %s)", row)
    step_writes.note(adapter._open_transaction)


def _row(job: Job[Any], sequence_key: str | None, max_payload_bytes: int | None) -> tuple[str | None, ...]:
    """Validates a job, and returns the values of its row."""
    if not isinstance(job, Job):
        raise TypeError(f"the outbox needs a job, such as task.job(...) returns, not {type(job).__name__}")
    if job.create_before is not None:
        raise ValueError("create_before cannot be used, because the relay sets it")
    check_job(spec := with_trace(job.spec), max_payload_bytes)
    refuse_own_key(spec)
    if len(text := json.dumps(spec)) > _MAX_JOB_BYTES:
        raise ValueError(f"the job has {len(text)} bytes of JSON, and the limit is 4 MiB")
    if job.idempotency_key is not None and not re.fullmatch("[ -~]{1,128}", job.idempotency_key):
        raise ValueError("idempotency_key must have 1 to 128 printable ASCII characters")
    if (own_key := job.spec.get("sequenceKey")) is not None:
        if sequence_key not in (None, own_key):
            raise ValueError(f"sequence_key differs from the job's own, {own_key!r}; leave it out")
        sequence_key = own_key
    if sequence_key is not None and not is_key(sequence_key, 255):
        raise ValueError("sequence_key must be a string of 1 to 255 bytes of UTF-8 without NUL characters")
    return text, job.idempotency_key, sequence_key
