"""Adapters for DB-API connections."""

from __future__ import annotations

import inspect
from abc import abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from typing import Any

from .base import Adapter, cannot_join, packages_of, values_of

_POSTGRESQL_OPEN = (2, 3)  # libpq's PQTRANS_INTRANS and PQTRANS_INERROR
_MYSQL_IN_TRANSACTION = 1


def adapt(connection: Any) -> Adapter:
    if not callable(getattr(connection, "cursor", None)):
        raise TypeError(f"the outbox and once need a session, an outbox.Adapter or a DB-API connection, not {type(connection).__name__}")
    cursor = connection.cursor()  # It identifies the driver even if a pool has wrapped the connection.
    if inspect.isawaitable(cursor) or inspect.iscoroutinefunction(cursor.execute):
        raise TypeError(f"the async connection {type(connection).__name__} is not supported; wrap it in an outbox.AsyncAdapter")
    with closing(cursor):
        for package, driver in (("sqlite3", _SQLite), ("psycopg", _Psycopg), ("psycopg2", _Psycopg2), ("pymysql", _PyMySQL)):
            if package in packages_of(cursor):
                return driver(connection, cursor.connection)
    return _UnknownDriver(connection)


def in_autocommit_mode(connection: Any) -> bool:
    """Reads the setting of a PostgreSQL or MySQL driver, for which DB-API has no standard."""
    return bool(connection.get_autocommit()) if hasattr(connection, "get_autocommit") else getattr(connection, "autocommit", None) is True


def sqlite_autocommits(connection: Any) -> bool:
    return not connection.in_transaction and (getattr(connection, "autocommit", None) is True or connection.isolation_level is None)


def psycopg_in_transaction(connection: Any) -> bool:
    return connection.info.transaction_status in _POSTGRESQL_OPEN


def psycopg_in_block(connection: Any) -> bool:
    """Reports whether the caller is inside `with connection.transaction()`, which will commit.

    Outside autocommit mode, such a block may be only a savepoint in a transaction that an earlier query has begun.
    """
    return bool(connection.autocommit and getattr(connection, "_num_transactions", 0))


def psycopg_open_transaction(connection: Any) -> str | None:
    is_own = getattr(connection, "_pool", None) is None and psycopg_in_transaction(connection)
    return f"psycopg's transaction on the database {connection.info.dbname!r}" if is_own and not _has_only_read(connection.pgconn) else None


def _has_only_read(pgconn: Any) -> bool:
    """A query after a commit begins another transaction. PostgreSQL gives a transaction its id at the first write."""
    if pgconn.pipeline_status:  # It allows no blocking query.
        return False
    result = pgconn.exec_(b"SELECT txid_current_if_assigned()")
    return bool(result.ntuples) and result.get_value(0, 0) is None


class CursorAdapter(Adapter):
    """Runs statements through cursors."""

    _placeholder = "%s"

    def __init__(self, connection: Any) -> None:
        self._connection = connection

    def execute(self, sql: str, parameters: Sequence[Any] = ()) -> int:
        with self._cursor() as cursor:
            cursor.execute(sql.replace("%s", self._placeholder), parameters)
            return int(getattr(cursor, "rowcount", -1))

    def fetch_one(self, sql: str, parameters: Sequence[Any]) -> Sequence[Any] | None:
        with self._cursor() as cursor:
            cursor.execute(sql.replace("%s", self._placeholder), parameters)
            return values_of(cursor.fetchone())

    def _cursor(self) -> AbstractContextManager[Any]:
        return closing(self._connection.cursor())


class _UnknownDriver(CursorAdapter):
    dialect = ""

    def autocommits(self) -> bool:
        return in_autocommit_mode(self._connection) and not getattr(self._connection, "in_transaction", False)

    def transaction(self) -> AbstractContextManager[Any]:
        raise TypeError(f"once does not know the driver of {type(self._connection).__name__}; wrap it in an outbox.Adapter")


class _Driver(CursorAdapter):
    def __init__(self, connection: Any, unwrapped: Any) -> None:
        super().__init__(connection)
        self._unwrapped = unwrapped

    @abstractmethod
    def _begin_statement(self) -> str | None:
        """Returns the SQL that begins a transaction, or None if the driver does that itself. Refuses an open transaction."""

    @contextmanager
    def transaction(self) -> Iterator[Any]:
        def end(statement: str) -> None:
            if begin:  # In autocommit mode, a driver's own methods may do nothing.
                self.execute(statement.upper())
            else:
                getattr(self._connection, statement)()

        if begin := self._begin_statement():
            self.execute(begin)
        try:
            with self._cursor() as cursor:
                yield cursor
            end("commit")
        except BaseException:
            with suppress(Exception):  # A broken connection has rolled back, and the first error says why.
                end("rollback")
            raise


class _SQLite(_Driver):
    dialect = "sqlite"
    _placeholder = "?"

    def autocommits(self) -> bool:
        return sqlite_autocommits(self._unwrapped)

    def _open_transaction(self) -> str | None:
        is_own = self._connection is self._unwrapped and not self._is_always_in_transaction()
        return "sqlite3's transaction" if is_own and self._unwrapped.in_transaction else None

    def _is_always_in_transaction(self) -> bool:
        return getattr(self._unwrapped, "autocommit", None) is False

    def _begin_statement(self) -> str | None:
        if self._is_always_in_transaction():
            return None
        if self._unwrapped.in_transaction:
            raise cannot_join()
        return "BEGIN IMMEDIATE"

    @contextmanager
    def transaction(self) -> Iterator[Any]:
        changes = self._unwrapped.total_changes
        with super().transaction() as cursor:
            yield cursor
            if self._is_always_in_transaction() and self._unwrapped.total_changes == changes:
                self._connection.rollback()  # The caller's pending changes have already been committed with the first delivery.


class _Psycopg(_Driver):
    dialect = "postgresql"
    _joinable_block = "`with connection.transaction()` in autocommit mode"

    def autocommits(self) -> bool:
        return self._unwrapped.autocommit and not self._in_transaction()

    def _in_transaction(self) -> bool:
        return psycopg_in_transaction(self._unwrapped)

    def _open_transaction(self) -> str | None:
        return psycopg_open_transaction(self._unwrapped) if self._connection is self._unwrapped else None

    def _autocommits_after_rollback(self) -> bool:
        return bool(self._unwrapped.autocommit)

    def _begin_statement(self) -> str | None:
        if self._in_transaction():
            raise cannot_join(self._joinable_block)
        return "BEGIN" if self._unwrapped.autocommit else None

    @contextmanager
    def transaction(self) -> Iterator[Any]:
        block = self._unwrapped.transaction() if psycopg_in_block(self._unwrapped) else super().transaction()
        with block, self._cursor() as cursor:
            yield cursor


class _Psycopg2(_Psycopg):
    _joinable_block = ""

    def _autocommits_after_rollback(self) -> bool:
        return True  # The driver does not notice it, and begins no new transaction.

    def _open_transaction(self) -> None:
        return None  # Its pools do not mark their connections.

    def _in_transaction(self) -> bool:
        if self._unwrapped.autocommit and not super()._in_transaction():
            self.execute("SELECT 1")  # Inside `with connection`, the first statement begins a transaction even in autocommit mode.
        return super()._in_transaction()


class _PyMySQL(_Driver):
    dialect = "mysql"

    def autocommits(self) -> bool:
        return self._unwrapped.get_autocommit() and not self._unwrapped.server_status & _MYSQL_IN_TRANSACTION

    def _autocommits_after_rollback(self) -> bool:
        return False

    def _begin_statement(self) -> str:
        if self._unwrapped.server_status & _MYSQL_IN_TRANSACTION:
            raise cannot_join()
        return "BEGIN"

    @contextmanager
    def transaction(self) -> Iterator[Any]:
        if autocommits := self.autocommits():  # Statements would commit by themselves after a deadlock has ended the transaction.
            self._unwrapped.autocommit(False)
        try:
            with super().transaction() as cursor:
                yield cursor
        finally:
            if autocommits:
                with suppress(Exception):  # The connection is broken.
                    self._unwrapped.rollback()  # Turning autocommit on would commit.
                    self._unwrapped.autocommit(True)
