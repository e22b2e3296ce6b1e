"""Adapters for database libraries, used by the module outbox. An adapter serves one call. A library is imported only when it is passed."""

from __future__ import annotations

import sys
from typing import Any

from . import dbapi
from .async_drivers import Asyncpg, AsyncPsycopg
from .base import Adapter, AsyncAdapter, packages_of
from .bridge import Inline


def begin_attempt() -> None:
    """Is called in the attempt's own context."""
    if not getattr(sys.modules.get("sqlalchemy"), "__version__", "1.").startswith("1."):
        from . import sqlalchemy_writes

        sqlalchemy_writes.begin_attempt()


def for_blocking(connection: object, *, joins: bool = False) -> AsyncAdapter:
    """Returns an adapter whose coroutines never suspend. With joins, a session with several databases uses the one that it is changing."""
    adapter = _adapt(connection, joins)
    if isinstance(adapter, AsyncAdapter):
        raise TypeError(f"{type(connection).__name__} is an async connection; use enqueue_async, once_async or prune_once_async")
    return Inline(adapter)


def for_async(connection: object, *, joins: bool = False) -> AsyncAdapter:
    adapter = _adapt(connection, joins)
    if isinstance(adapter, Adapter):
        raise TypeError(
            f"{type(connection).__name__} is a blocking connection; call enqueue, once or prune_once in a thread, "
            "with asyncio.to_thread or Django's sync_to_async"
        )
    return adapter


def _adapt(connection: Any, joins: bool) -> Adapter | AsyncAdapter:
    if isinstance(connection, Adapter | AsyncAdapter):
        return connection
    packages = packages_of(connection)
    if "django" in packages and hasattr(connection, "in_atomic_block"):
        from .django import Django

        return Django(connection)
    if "sqlalchemy" in packages and not hasattr(connection, "cursor"):  # Its raw connections are those of DB-API.
        from .sqlalchemy import adapt

        return adapt(connection, joins)
    if "asyncpg" in packages and hasattr(connection, "fetchrow"):
        return Asyncpg(connection)
    if "psycopg" in packages and hasattr(connection, "__aenter__") and hasattr(connection, "cursor"):
        return AsyncPsycopg(connection)
    return dbapi.adapt(connection)
