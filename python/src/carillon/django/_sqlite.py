"""Reports SQLite settings under which a transaction that reads and then enqueues fails.

SQLite's default transactions take the write lock at their first write. If they have read before, they cannot wait for it, and fail at
once while the relay or a worker is writing.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from django.core import checks
from django.db import OperationalError, connections


def check(databases: Sequence[str]) -> Iterator[checks.CheckMessage]:
    for alias in databases:
        if _defers_locks(connections[alias]):
            problem = f'transactions on the SQLite database {alias!r} can fail with "database is locked" while the relay is running'
            yield checks.Warning(problem, hint=_remedy(alias), id="carillon.W002")


@contextmanager
def explaining_locks(connection: Any) -> Iterator[None]:
    """Adds the remedy to the error, because application servers do not run system checks."""
    try:
        yield
    except OperationalError as error:
        if "locked" in str(error) and _defers_locks(connection):
            error.add_note(_remedy(connection.alias))  # type: ignore[attr-defined,unused-ignore]
        raise


def _defers_locks(connection: Any) -> bool:
    if connection.vendor != "sqlite" or connection.is_in_memory_db():
        return False
    return str(connection.settings_dict["OPTIONS"].get("transaction_mode")).upper() not in ("IMMEDIATE", "EXCLUSIVE")


def _remedy(alias: str) -> str:
    return f"Set DATABASES[{alias!r}]['OPTIONS']['transaction_mode'] to 'IMMEDIATE'."
