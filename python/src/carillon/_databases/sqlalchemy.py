"""Adapters for SQLAlchemy's sessions and connections."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager
from typing import Any, TypeVar, cast

from sqlalchemy import text
from sqlalchemy.engine import Connection, Engine
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.orm import Session

from .base import Adapter, AsyncAdapter, cannot_join, values_of
from .bridge import Bridge
from .dbapi import in_autocommit_mode, sqlite_autocommits

R = TypeVar("R")


def adapt(target: Any, joins: bool) -> Adapter | AsyncAdapter:
    # The async classes are recognized by their attributes, because importing them needs greenlet.
    if hasattr(target, "session_factory"):  # scoped_session or async_scoped_session
        target = target()
    if isinstance(target, Session | Connection):
        return _Blocking(target, joins)
    if blocking := getattr(target, "sync_session", None) or getattr(target, "sync_connection", None):
        return _Async(target, _Blocking(blocking, joins))
    raise TypeError(f"the outbox and once need a session or an open connection of SQLAlchemy, not {type(target).__name__}")


def autocommits(dialect: str, pooled: Any) -> bool:
    """Reports whether a statement would commit by itself on a connection of SQLAlchemy's pool."""
    if dialect == "sqlite":
        return sqlite_autocommits(pooled.driver_connection)
    return in_autocommit_mode(pooled.dbapi_connection) or in_autocommit_mode(pooled.driver_connection)


def _choose_bind(session: Session, joins: bool) -> Engine | Connection:
    """Returns the database of the outbox, for a session that has no default bind.

    Only enqueue, which joins the caller's changes, may infer it from those. Every delivery of once must choose the same database.
    """
    binds: dict[Any, Engine | Connection] = getattr(session, "binds", None) or getattr(session, "_Session__binds", {})  # 2.1 or 2.0
    named = {bind for key, bind in binds.items() if getattr(key, "name", None) == "carillon_outbox"}
    candidates = named or set(binds.values())
    if len(candidates) != 1 and joins:
        changed = {session.get_bind(type(instance)) for instance in (*session.new, *session.dirty, *session.deleted)}
        candidates = changed or candidates & set(getattr(session.get_transaction(), "_connections", ()))
    if len(candidates) != 1:
        raise TypeError(
            "cannot tell which of the session's databases has the outbox; "
            "add Table('carillon_outbox', MetaData()) to its binds, with that database's engine"
        )
    return candidates.pop()


class _Blocking(Adapter):
    def __init__(self, target: Session | Connection, joins: bool) -> None:
        self._target = target
        self._bind_arguments: dict[str, Any] = {}
        try:
            self._bind = target.get_bind() if isinstance(target, Session) else target
        except UnboundExecutionError:
            self._bind = self._bind_arguments["bind"] = _choose_bind(cast(Session, target), joins)
        self.dialect = self._bind.dialect.name.replace("mariadb", "mysql")

    def execute(self, sql: str, parameters: Sequence[Any]) -> int:
        return int(self._run(sql, parameters).rowcount)

    def fetch_one(self, sql: str, parameters: Sequence[Any]) -> Sequence[Any] | None:
        return values_of(self._run(sql, parameters).first())

    def autocommits(self) -> bool:
        return autocommits(self.dialect, self._pooled_connection())

    def _autocommits_after_rollback(self) -> bool:
        return self.dialect != "mysql"  # There, the server itself has autocommit turned off.

    @contextmanager
    def transaction(self) -> Iterator[Any]:
        is_joining = self._in_block()
        with ExitStack() as stack:
            if not self._target.in_transaction():
                stack.enter_context(self._target.begin())
            if self.autocommits():
                raise RuntimeError("once needs a transaction, but the connection's isolation level is AUTOCOMMIT")
            if self.dialect == "sqlite" and not (pooled := self._pooled_connection()).driver_connection.in_transaction:
                pooled.cursor().execute("BEGIN IMMEDIATE")  # sqlite3 does not begin for a savepoint, whose release would then commit.
            if is_joining:
                stack.enter_context(self._target.begin_nested())
            yield self._target

    def _in_block(self) -> bool:
        """Reports whether the caller is inside `with begin()`, which commits at its end. Refuses any other open transaction."""
        root: object = self._target.get_transaction()
        if root is None and isinstance(self._bind, Connection):  # A session does not commit the transaction of its connection.
            root = self._bind.get_transaction()
        if root is not None and getattr(root, "_trans_subject", None) is None:  # If SQLAlchemy renames this, once refuses to join.
            raise cannot_join("`with session.begin()`" if isinstance(self._target, Session) else "`with connection.begin()`")
        return root is not None

    def _pooled_connection(self) -> Any:
        connection = self._target.connection(dict(self._bind_arguments)) if isinstance(self._target, Session) else self._target
        if not connection.in_transaction():
            connection.begin()  # as the next statement would; an event listener may send BEGIN
        return connection.connection

    def _run(self, sql: str, parameters: Sequence[Any]) -> Any:
        named = {f"p{index}": value for index, value in enumerate(parameters)}
        statement = text(sql % tuple(f":{name}" for name in named))
        if isinstance(self._target, Session):
            return self._target.execute(statement, named, bind_arguments=dict(self._bind_arguments))
        return self._target.execute(statement, named)


class _Async(Bridge):
    def __init__(self, target: Any, adapter: Adapter) -> None:
        super().__init__(adapter)
        self._target = target

    async def call(self, function: Callable[..., R], *args: object) -> R:
        return cast(R, await self._target.run_sync(lambda _: function(*args)))

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[Any]:
        async with super().transaction():
            yield self._target
