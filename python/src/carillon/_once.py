"""Applies a task's database changes once, by committing a record in carillon_once with them."""

from __future__ import annotations

import re
import weakref
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from . import _hints, _round_trip, _values
from ._databases import step_writes
from ._databases.base import AsyncAdapter
from ._durable.calls import FunctionCall, enclosing_run
from ._outcomes import NonRetryable
from ._wire import MAX_RESULT, Duration, seconds
from .execution import Execution, running

_ROLLED_BACK = "the transaction of once was rolled back while the function was running"
_MAX_KEY_BYTES = 512 - len("key/")
_UNFINISHED = b"[carillon: unfinished]"
"""A record's result while its function runs. Other transactions see it only if the function commits by itself."""


class _Statements(NamedTuple):
    insert: str
    """It waits for a concurrent transaction with the same id, and changes no row if the id exists."""
    select: str
    prune: str


_INTO = "INTO carillon_once (id, fencing, result) VALUES (%s, %s, %s)"
_SELECT = "SELECT result, fencing, created_at, {} AS location FROM carillon_once WHERE id = %s"
_OLD = "FROM carillon_once WHERE created_at < {} - %s ORDER BY created_at LIMIT 1000"
_PRUNE = f"DELETE FROM carillon_once WHERE id IN (SELECT id {_OLD})"
_DIALECTS = {
    "postgresql": _Statements(
        f"INSERT {_INTO} ON CONFLICT DO NOTHING",
        _SELECT.format("concat_ws(' ', current_database(), tableoid, xmin)"),
        _PRUNE.format("CAST(EXTRACT(EPOCH FROM statement_timestamp()) * 1000 AS BIGINT)"),
    ),
    "mysql": _Statements(
        f"INSERT IGNORE {_INTO}",
        # The snapshot may predate the commit that the insert collided with.
        _SELECT.format("CONCAT_WS(' ', DATABASE(), @@hostname, @@port)") + " LOCK IN SHARE MODE",
        "DELETE " + _OLD.format("TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(3)) DIV 1000"),
    ),
    "sqlite": _Statements(
        f"INSERT {_INTO} ON CONFLICT DO NOTHING",
        _SELECT.format("(SELECT file FROM pragma_database_list WHERE name = 'main')"),
        _PRUNE.format("CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)"),
    ),
}


@dataclass
class _History:
    """The calls without a key that have succeeded in one attempt or durable step. One for each database is legitimate."""

    written: list[AsyncAdapter] = field(default_factory=list)
    replayed: list[Sequence[Any]] = field(default_factory=list)
    """Each record's fencing number, creation time and location."""


_histories: weakref.WeakKeyDictionary[Execution | FunctionCall, _History] = weakref.WeakKeyDictionary()


class Once:
    """One call of once. The function is only read for its return annotation."""

    def __init__(self, adapter: AsyncAdapter, function: Callable[[Any], Any], key: str | None) -> None:
        if (execution := running.get(None)) is None:
            advice = "in a test, enqueue it with the fixture carillon_server or Django's immediate backend"
            raise RuntimeError(f"no task is running here: once works only in a task that was enqueued; {advice}")
        self._execution = execution
        if key is not None and not is_key(key, _MAX_KEY_BYTES):
            raise NonRetryable(f"the key of once must be a string of 1 to {_MAX_KEY_BYTES} bytes of UTF-8 without NUL characters")
        self._adapter = adapter
        self._hint = _hints.hints_of(function).get("return", Any)
        step = enclosing_run(execution._carillon_journal)
        self._history = _histories.setdefault(step or execution, _History()) if key is None else _History()
        if step and key is None:
            key = step.key()
        self._marker = execution.id if key is None else f"key/{key}"
        self._replayed: Sequence[Any] | None = None
        self._fatal: NonRetryable | None = None

    async def run(self, call: Callable[[Any], Awaitable[object]]) -> Any:
        adapter, written = self._adapter, self._history.written
        is_applied = False
        try:
            async with adapter.transaction() as handle:
                statements = _statements(adapter)
                inserted = await adapter.execute(statements.insert, (self._marker, self._execution.fencing, _UNFINISHED))
                if inserted == 0:
                    return self._replay(await adapter.fetch_one(statements.select, (self._marker,)))
                if inserted != 1:
                    raise RuntimeError(f"once needs the number of inserted rows, but the connection reported {inserted!r}")
                result = await self._apply(call, handle)
                written.append(adapter)  # before the commit, for which a concurrent call may be waiting
                is_applied = True
        except BaseException:
            if is_applied:
                written.remove(adapter)
            if self._replayed:  # The task may repeat a call that has failed.
                self._history.replayed.remove(self._replayed)
            if self._fatal:  # Rolling back to a savepoint that no longer exists raises another error, which would be retried.
                raise self._fatal from self._fatal.__cause__
            raise
        if not is_applied:  # The block has swallowed an exception, such as psycopg.Rollback.
            raise RuntimeError(_ROLLED_BACK)
        step_writes.note(adapter._open_transaction)
        return result

    async def _apply(self, call: Callable[[Any], Awaitable[object]], handle: object) -> Any:
        autocommits = self._adapter._autocommits_after_rollback()
        try:
            data = _encode_result(await call(handle), self._hint)
            result = _decode_result(data, self._hint)
            sql = "UPDATE carillon_once SET result = %s WHERE id = %s AND result = %s"
            if await self._adapter.execute(sql, (data, self._marker, _UNFINISHED)) != 1:
                raise RuntimeError(_ROLLED_BACK)  # Committing now would apply the function's later changes without a record.
        except Exception as error:
            if autocommits and await self._is_rolled_back():
                reason = "once is not retried, because the function's changes after a rollback may have been committed; check them"
                self._fatal = NonRetryable(f"{reason}: {error}")
                raise self._fatal from error
            raise
        return result

    async def _is_rolled_back(self) -> bool:
        sql = "SELECT 1 FROM carillon_once WHERE id = %s AND result = %s"
        try:
            return await self._adapter.fetch_one(sql, (self._marker, _UNFINISHED)) is None
        except Exception:  # PostgreSQL or the ORM has aborted the transaction, which then commits nothing.
            return False

    def _replay(self, row: Sequence[Any] | None) -> Any:
        name = f"the row {self._marker!r} of carillon_once"
        if row is None:
            raise LookupError(f"{name} was deleted while it was being read")
        value, *identity = row
        stored = value.encode() if isinstance(value, str) else bytes(value or b"")  # In SQLite, other clients write _UNFINISHED as text.
        if stored == _UNFINISHED:
            raise NonRetryable(
                f"the function of once committed by itself and did not finish, or called once again; check its changes and {name}"
            )
        if identity in self._history.replayed or (self._history.written and identity[0] == self._execution.fencing):
            raise NonRetryable(
                "once was called again without a key in the same attempt or step, and cannot apply a second function; "
                "make all changes in one call, or give each call its own key"
            )
        result = _decode_result(stored, self._hint)
        self._replayed = identity
        self._history.replayed.append(identity)
        return result


async def prune(adapter: AsyncAdapter, age: Duration) -> int:
    if (milliseconds := int(seconds("age", age) * 1000)) < 1:
        raise ValueError(f"age must be at least a millisecond, but is {age}")
    deleted = 0
    while True:
        async with adapter.transaction():
            count = await adapter.execute(_statements(adapter).prune, (milliseconds,))
        if count <= 0:
            return deleted
        deleted += count


def _statements(adapter: AsyncAdapter) -> _Statements:
    if adapter.dialect not in _DIALECTS:
        raise TypeError(f"once supports the dialects {', '.join(_DIALECTS)}, not {adapter.dialect!r}")
    return _DIALECTS[adapter.dialect]


def is_key(key: object, max_bytes: int) -> bool:
    """Reports whether every database stores a key unchanged."""
    return isinstance(key, str) and not re.search(r"[\0\ud800-\udfff]", key) and 1 <= len(key.encode()) <= max_bytes


def _decode_result(data: bytes, hint: Any) -> Any:
    name = "the result of once"
    try:
        return _values.convert(_values.parse(data, name), hint, name)
    except TypeError as error:
        raise NonRetryable(str(error)) from None


def _encode_result(result: object, hint: Any) -> bytes:
    try:
        data = _round_trip.encode_result(result, hint, "once")
    except TypeError as error:
        raise NonRetryable(str(error)) from None
    if len(data) > MAX_RESULT:
        raise NonRetryable(f"the result of once has {len(data)} bytes, and the limit is 256 KiB; nothing was committed")
    return data
