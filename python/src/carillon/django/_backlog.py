"""Reads the outbox's rows, to find unsent tasks and to report a missing relay."""

from __future__ import annotations

import json
import logging
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from django.core import checks
from django.db import Error, connections

from .._wire import Message

log = logging.getLogger("carillon.outbox")

_OVERDUE_SECONDS = 30


def find(alias: str, key: str) -> tuple[Message, str | None]:
    """Returns the JobSpec with an idempotency key, or an empty one, and why the relay has given up on it, if it has."""
    with connections[alias].cursor() as cursor:
        cursor.execute("SELECT job, state, error FROM carillon_outbox WHERE idempotency_key = %s LIMIT 1", [key])
        job, state, error = cursor.fetchone() or ("{}", None, None)
    return json.loads(job), f"the job's outbox row is {state}: {error}" if state in ("parked", "ambiguous") else None


def _problems(alias: str) -> Iterator[str]:
    with connections[alias].cursor() as cursor:
        cursor.execute("SELECT state, MIN(created_at) FROM carillon_outbox GROUP BY state")
        ages = {state: time.time() - oldest / 1000 for state, oldest in cursor.fetchall()}
    name = f"the outbox of the database {alias!r}"
    if (age := ages.get("pending", 0)) > _OVERDUE_SECONDS:
        yield f"a task has been in {name} for {age:.0f} s; check that a relay is running (manage.py carillon_relay)"
    if ages.keys() & {"parked", "ambiguous"}:
        yield f"{name} has tasks that the relay could not send; see `manage.py carillon_relay --database {alias} list`"


@checks.register(checks.Tags.database)
def _check(databases: Sequence[str] | None = None, **kwargs: object) -> list[checks.CheckMessage]:
    migrated = [alias for alias in databases or () if "carillon_outbox" in connections[alias].introspection.table_names()]
    return [checks.Warning(problem, id="carillon.W001") for alias in migrated for problem in _problems(alias)]


@contextmanager
def watching(databases: Sequence[str]) -> Iterator[None]:
    """Logs the outboxes' problems periodically. The thread is not joined, because an unreachable database must not delay a shutdown."""
    stopped = threading.Event()

    def watch() -> None:
        while not stopped.is_set():
            for alias in databases:
                try:
                    for problem in _problems(alias):
                        log.warning("%s", problem)
                except Error as error:
                    log.warning("cannot read the outbox of the database %r, which manage.py migrate creates: %s", alias, error)
            connections.close_all()
            stopped.wait(_OVERDUE_SECONDS)

    threading.Thread(target=watch, name="carillon-outbox-watch", daemon=True).start()
    try:
        yield
    finally:
        stopped.set()
