"""Enqueues jobs in a database transaction, and applies a task's database changes once.

Both take a connection of sqlite3, psycopg or PyMySQL, and need the tables that `carillon outbox schema` prints.
"""

from __future__ import annotations

import contextlib
import inspect
import json
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Protocol, TypeVar

from . import _values
from ._wire import MAX_RESULT, Duration, seconds
from .app import Job
from .execution import NonRetryable, current

R = TypeVar("R")

_MAX_KEY_BYTES = 512 - len("key/")
_MAX_JOB_BYTES = 4 << 20
_MYSQL_DUPLICATE_KEY = 1062
_UNFINISHED = b"[carillon: unfinished]"
"""A record's result while its function runs. Other transactions see it only if the function commits by itself."""
_NOW_MILLISECONDS = {
    "sqlite3": "CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)",
    "psycopg": "CAST(EXTRACT(EPOCH FROM statement_timestamp()) * 1000 AS BIGINT)",
    "pymysql": "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(3)) DIV 1000",
}


class Connection(Protocol):
    """A DB-API connection."""

    def cursor(self) -> Any: ...


def enqueue(connection: Connection, job: Job[Any], *, sequence_key: str | None = None) -> None:
    """Adds a job to the connection's transaction. After the commit, `carillon outbox run` enqueues it.

    Rows with the same sequence_key are enqueued in order. It defaults to the job's own sequence key, which also makes them run in order.
    """
    if not isinstance(job, Job):
        raise TypeError(f"the outbox needs a job, such as task.job(...) returns, not {type(job).__name__}")
    for field in ("id", "tenant", "queue"):
        if not isinstance(name := job.spec.get(field, ""), str) or not re.fullmatch("[A-Za-z0-9._:@+{}-]{0,128}", name):
            raise ValueError(f"{field} must have at most 128 letters, digits and ._:@+{{}}-, but is {name!r:.140}")
    if len(text := json.dumps(job.spec)) > _MAX_JOB_BYTES:
        raise ValueError(f"the job has {len(text)} bytes of JSON, and the limit is 4 MiB")
    if job.idempotency_key is not None and not re.fullmatch("[ -~]{1,128}", job.idempotency_key):
        raise ValueError("idempotency_key must have 1 to 128 printable ASCII characters")
    if (own_key := job.spec.get("sequenceKey")) is not None:
        if not _is_key(own_key, 128):
            raise ValueError("the job's sequence_key must be a string of 1 to 128 bytes of UTF-8 without NUL characters")
        if sequence_key not in (None, own_key):
            raise ValueError(f"sequence_key differs from the job's own, {own_key!r}; leave it out")
        sequence_key = own_key
    if sequence_key is not None and not _is_key(sequence_key, 255):
        raise ValueError("sequence_key must be a string of 1 to 255 bytes of UTF-8 without NUL characters")
    with _cursor(connection) as cursor:
        if _commits_each_statement(cursor):
            raise RuntimeError("the outbox needs a transaction, but the connection is in autocommit mode and has none open; begin one")
        sql = "INSERT INTO carillon_outbox (job, idempotency_key, sequence_key) VALUES (%s, %s, %s)"
        _execute(cursor, sql, text, job.idempotency_key, sequence_key)


def once(connection: Connection, function: Callable[[Any], R], *, key: str | None = None) -> R:
    """Calls function with a cursor in a new transaction, unless an earlier delivery of the running execution has committed it.

    The function's result is stored as JSON. Every delivery returns it as read back, with the function's return annotation.
    With a key, the function commits once for that key, whichever job calls it.
    The function must neither commit nor roll back, and its effects outside the transaction can repeat.
    """
    execution = current()
    marker = execution.id if key is None else f"key/{key}"
    if key is not None and not _is_key(key, _MAX_KEY_BYTES):
        raise NonRetryable(f"the key of once must be a string of 1 to {_MAX_KEY_BYTES} bytes of UTF-8 without NUL characters")
    with _cursor(connection) as cursor:
        driver = _driver(cursor)
        with _without_mysql_autocommit(cursor), _transaction(connection, cursor, driver) as commit:
            if _insert_marker(cursor, driver, marker, execution.fencing):
                with _no_retry_after_rollback(cursor, marker):
                    with _cursor(connection) as own:
                        data = _encode_result(function(own))
                    result = _decode_result(data, function)
                    _execute(cursor, "UPDATE carillon_once SET result = %s WHERE id = %s AND result = %s", data, marker, _UNFINISHED)
                    if cursor.rowcount != 1:  # Committing now would apply the function's later changes without a record.
                        raise RuntimeError("the transaction of once was rolled back while the function was running")
                commit()
                return result
        # The rolled-back transaction's snapshot may predate the commit that it collided with.
        with _transaction(connection, cursor, driver):
            _execute(cursor, "SELECT result FROM carillon_once WHERE id = %s", marker)
            row = cursor.fetchone()
    if row is None:
        raise LookupError(f"the row {marker!r} of carillon_once was deleted while it was being read")
    value = (row["result"] if isinstance(row, Mapping) else row[0]) or b""
    stored = value.encode() if isinstance(value, str) else bytes(value)  # In SQLite, other clients write _UNFINISHED as text.
    if stored == _UNFINISHED:
        raise NonRetryable(
            f"the function of once committed by itself and did not finish; check its changes and the row {marker!r} of carillon_once"
        )
    return _decode_result(stored, function)


def prune_once(connection: Connection, age: Duration) -> int:
    """Deletes the records of once that are older than age, in small transactions, and returns their number.

    A delivery after its record was deleted takes effect again, so age must exceed all retries, the retention of dead letters, and the
    age of any backup that may be restored.
    """
    if (milliseconds := int(seconds("age", age) * 1000)) < 1:
        raise ValueError(f"age must be at least a millisecond, but is {age}")
    deleted = 0
    with _cursor(connection) as cursor:
        driver = _driver(cursor)
        while True:
            with _transaction(connection, cursor, driver) as commit:
                old = f"FROM carillon_once WHERE created_at < {_NOW_MILLISECONDS[driver]} - %s ORDER BY created_at LIMIT 1000"
                sql = f"DELETE {old}" if driver == "pymysql" else f"DELETE FROM carillon_once WHERE id IN (SELECT id {old})"
                _execute(cursor, sql, milliseconds)
                if cursor.rowcount == 0:
                    return deleted
                deleted += cursor.rowcount
                commit()


def _is_key(key: object, max_bytes: int) -> bool:
    """Reports whether every database stores a key unchanged."""
    return isinstance(key, str) and not re.search(r"[\0\ud800-\udfff]", key) and 1 <= len(key.encode()) <= max_bytes


def _decode_result(data: bytes, function: Callable[[Any], R]) -> R:
    name = "the result of once"
    try:
        result: R = _values.convert(_values.parse(data, name), _values.hints_of(function).get("return", Any), name)
    except TypeError as error:
        raise NonRetryable(str(error)) from None
    return result


def _encode_result(result: object) -> bytes:
    try:
        data = _values.encode(result, "the result of once")
    except TypeError as error:
        raise NonRetryable(str(error)) from None
    if len(data) > MAX_RESULT:
        raise NonRetryable(f"the result of once has {len(data)} bytes, and the limit is 256 KiB; nothing was committed")
    return data


@contextlib.contextmanager
def _cursor(connection: Connection) -> Iterator[Any]:
    if not callable(getattr(connection, "cursor", None)):
        raise TypeError(f"the outbox and once need a DB-API connection, not {type(connection).__name__}")
    cursor = connection.cursor()
    if inspect.isawaitable(cursor) or inspect.iscoroutinefunction(cursor.execute):
        raise TypeError("the outbox and once need a blocking DB-API connection, not an async one")
    with contextlib.closing(cursor):
        yield cursor


def _driver(cursor: Any) -> str:
    """Returns the package that a cursor is from, or "" if it is an unknown one."""
    packages = (kind.__module__.partition(".")[0] for kind in type(cursor).__mro__)
    return next((package for package in packages if package in ("sqlite3", "psycopg", "pymysql")), "")


def _commits_each_statement(cursor: Any) -> bool:
    """Reports whether a cursor's connection is known to be in autocommit mode and outside a transaction."""
    if not (driver := _driver(cursor)):
        return False
    connection = cursor.connection
    if driver == "sqlite3":
        return not connection.in_transaction and (getattr(connection, "autocommit", None) is True or connection.isolation_level is None)
    if driver == "psycopg":
        return bool(connection.autocommit and connection.info.transaction_status.name == "IDLE")
    return bool(connection.get_autocommit() and not connection.server_status & 1)


@contextlib.contextmanager
def _without_mysql_autocommit(cursor: Any) -> Iterator[None]:
    """Keeps statements from committing by themselves after a deadlock has ended MySQL's transaction."""
    if _driver(cursor) != "pymysql" or not _commits_each_statement(cursor):
        yield
        return
    cursor.connection.autocommit(False)
    try:
        yield
    finally:
        with contextlib.suppress(Exception):  # The connection is broken.
            cursor.connection.rollback()  # Turning autocommit on would commit.
            cursor.connection.autocommit(True)


@contextlib.contextmanager
def _no_retry_after_rollback(cursor: Any, marker: str) -> Iterator[None]:
    """Makes a failure non-retryable if statements may have committed by themselves after a rollback, because a retry would repeat them.

    Even outside autocommit mode, sqlite3 begins a new transaction only for some statements.
    """
    autocommits = _driver(cursor) == "sqlite3" or (_driver(cursor) == "psycopg" and cursor.connection.autocommit)
    try:
        yield
    except Exception as error:
        if autocommits and _is_rolled_back(cursor, marker):
            reason = "once is not retried, because the function's changes after a rollback may have been committed; check them"
            raise NonRetryable(f"{reason}: {error}") from error
        raise


def _is_rolled_back(cursor: Any, marker: str) -> bool:
    try:
        _execute(cursor, "SELECT 1 FROM carillon_once WHERE id = %s AND result = %s", marker, _UNFINISHED)
        return not cursor.fetchall()
    except Exception:  # PostgreSQL has aborted the transaction, which then commits nothing.
        return False


def _execute(cursor: Any, sql: str, *parameters: object) -> None:
    cursor.execute(sql.replace("%s", "?") if _driver(cursor) == "sqlite3" else sql, parameters)


def _insert_marker(cursor: Any, driver: str, marker: str, fencing: int) -> bool:
    """Reports whether the marker is new. It waits for a concurrent transaction with the same marker."""
    sql = "INSERT INTO carillon_once (id, fencing, result) VALUES (%s, %s, %s)"
    try:
        _execute(cursor, sql if driver == "pymysql" else f"{sql} ON CONFLICT DO NOTHING", marker, fencing, _UNFINISHED)
    except Exception as error:
        if driver == "pymysql" and error.args[:1] == (_MYSQL_DUPLICATE_KEY,):
            return False
        raise
    return bool(cursor.rowcount == 1)


@contextlib.contextmanager
def _transaction(connection: Any, cursor: Any, driver: str) -> Iterator[Callable[[], None]]:
    """Yields a function that commits. Unless that is called, the transaction is rolled back."""
    begin = _begin_statement(connection, driver)
    committed = False

    def end(statement: str) -> None:
        if begin:  # In autocommit mode, a driver's own methods may do nothing.
            cursor.execute(statement.upper())
        else:
            getattr(connection, statement)()

    def commit() -> None:
        nonlocal committed
        end("commit")
        committed = True

    if begin:
        cursor.execute(begin)
    try:
        yield commit
    finally:
        if not committed:
            with contextlib.suppress(Exception):  # A broken connection has rolled back, and the first error says why.
                end("rollback")


def _begin_statement(connection: Any, driver: str) -> str | None:
    """Returns the SQL that begins a transaction, or None if the driver does that itself."""
    if driver == "sqlite3" and getattr(connection, "autocommit", None) is False:  # Such a connection is always in a transaction.
        return None
    begin: str | None
    if driver == "sqlite3":
        is_open, begin = connection.in_transaction, "BEGIN IMMEDIATE"
    elif driver == "psycopg":
        is_open, begin = connection.info.transaction_status.name in ("INTRANS", "INERROR"), "BEGIN" if connection.autocommit else None
    elif driver == "pymysql":
        is_open, begin = connection.server_status & 1, "BEGIN"
    else:
        raise TypeError(f"once needs a connection of sqlite3, psycopg or PyMySQL, not {type(connection).__name__}")
    if is_open:
        raise RuntimeError("once needs a transaction of its own, but the connection has one open; commit or roll back first")
    return begin
