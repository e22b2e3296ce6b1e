"""Checks the state of database connections, in any worker whose application has loaded Django."""

from __future__ import annotations

import contextlib
import sys
from concurrent.futures import Future
from typing import Any

_pending: Future[None] | None = None


def _connections() -> list[Any]:
    """Returns the connections that this thread has used."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is None or not sys.modules["django.conf"].settings.configured or sys.modules["django"].VERSION < (4, 1):
        return []
    return list(connections.all(initialized_only=True))


def open_transaction() -> str | None:
    """Returns the alias of a database for which this thread is inside atomic(), or has turned autocommit off."""
    for connection in _connections():
        is_manual = connection.connection is not None and not connection.autocommit and connection.settings_dict["AUTOCOMMIT"]
        if connection.in_atomic_block or is_manual:
            return str(connection.alias)
    return None


def check_at_next_use() -> None:
    """Makes Django test this thread's open connections before their next query, and reconnect if necessary."""
    for connection in _connections():
        if not connection.in_atomic_block:
            connection.health_check_enabled, connection.health_check_done = True, False


def check_shared_thread_at_next_use() -> None:
    """Does the same in the thread that runs the queries of async tasks, ahead of their next call. It does not wait."""
    global _pending
    executor = getattr(getattr(sys.modules.get("asgiref.sync"), "SyncToAsync", None), "single_thread_executor", None)
    if executor and getattr(executor, "_threads", True) and (_pending is None or _pending.done()):
        with contextlib.suppress(RuntimeError):  # The main thread has ended, and the executor with it.
            _pending = executor.submit(check_at_next_use)
