"""Reports a durable step's changes in SQLAlchemy to step_writes, through SQLAlchemy's events."""

from __future__ import annotations

import functools
import re
import weakref
from contextvars import ContextVar
from typing import Any

from sqlalchemy import event
from sqlalchemy.engine import Connection, Engine
from sqlalchemy.orm import Session, SessionTransaction

from . import step_writes
from .sqlalchemy import autocommits

_READ = re.compile(r"[\s(]*(select|show|explain|describe|pragma|set|begin|savepoint|release|rollback)\b", re.IGNORECASE)

_transactions: ContextVar[tuple[weakref.ref[SessionTransaction], ...]] = ContextVar("carillon.sqlalchemy")
"""The transactions of sessions that this branch of a task has begun or inherited. Those of a parallel branch are not a step's business."""


def begin_attempt() -> None:
    """Is called in the attempt's own context."""
    _listen()
    _transactions.set(())


@functools.cache
def _listen() -> None:
    event.listen(Engine, "after_cursor_execute", _note_statement)
    event.listen(Session, "after_transaction_create", _note_transaction)
    step_writes.at_step_start.append(_watch_sessions)


def _note_statement(connection: Connection, cursor: object, statement: str, parameters: object, context: Any, is_many: bool) -> None:
    if not step_writes.is_in_step() or _READ.match(statement) or getattr(getattr(context, "invoked_statement", None), "is_select", False):
        return
    if (transaction := connection.get_transaction()) and not autocommits(connection.dialect.name, connection.connection):
        name = f"SQLAlchemy's transaction on the database {connection.engine.url.database!r}"
        step_writes.note(lambda: name if transaction.is_active else None)


def _note_transaction(session: Session, transaction: SessionTransaction) -> None:
    if transaction.parent is None and _transactions.get(None) is not None:
        _keep(transaction)
        if step_writes.is_in_step():
            _watch(session)
            step_writes.note(lambda: _keep(transaction))  # An async step has a context of its own, and the next may use the transaction.


def _open_transactions() -> list[SessionTransaction]:
    return [found for reference in _transactions.get(()) if (found := reference()) and found.is_active]


def _keep(transaction: SessionTransaction) -> None:
    _transactions.set(tuple(map(weakref.ref, {*_open_transactions(), transaction})))


def _watch_sessions() -> None:
    for transaction in _open_transactions():
        _watch(transaction.session)


def _watch(session: Session) -> None:
    """Looks for changes that have not been flushed, and for which there is therefore no statement."""
    before = _changed_objects(session)
    step_writes.note(lambda: "the transaction of a SQLAlchemy session" if _changed_objects(session) - before else None)


def _changed_objects(session: Session) -> set[int]:
    return set(map(id, (*session.new, *session.deleted, *filter(session.is_modified, session.dirty))))
