"""The adapter for Django's connections."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from django.db import transaction

from .dbapi import CursorAdapter


class Django(CursorAdapter):
    def __init__(self, connection: Any) -> None:
        super().__init__(connection)
        self.dialect = connection.vendor

    def autocommits(self) -> bool:
        return not self._connection.in_atomic_block and self._connection.get_autocommit()

    def _autocommits_after_rollback(self) -> bool:
        return self.dialect != "mysql"  # There, the server itself has autocommit turned off.

    @contextmanager
    def transaction(self) -> Iterator[Any]:
        connection = self._connection
        with transaction.atomic(using=connection.alias):
            if not connection.in_atomic_block:
                raise RuntimeError("once needs this thread's connection from django.db.connections, which the ORM uses")
            if not connection.commit_on_exit:
                raise RuntimeError("once needs Django's autocommit mode, without which atomic() does not commit")
            with self._cursor() as cursor:
                yield cursor
