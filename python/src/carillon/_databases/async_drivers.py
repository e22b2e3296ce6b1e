"""Adapters for the asyncio drivers of PostgreSQL."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, nullcontext
from typing import Any

from .base import AsyncAdapter, cannot_join, values_of
from .dbapi import psycopg_in_block, psycopg_in_transaction, psycopg_open_transaction


class AsyncPsycopg(AsyncAdapter):
    dialect = "postgresql"

    def __init__(self, connection: Any) -> None:
        self._connection = connection

    async def execute(self, sql: str, parameters: Sequence[Any]) -> int:
        async with await self._connection.execute(sql, parameters) as cursor:
            return int(cursor.rowcount)

    async def fetch_one(self, sql: str, parameters: Sequence[Any]) -> Sequence[Any] | None:
        async with await self._connection.execute(sql, parameters) as cursor:
            return values_of(await cursor.fetchone())

    async def autocommits(self) -> bool:
        return self._connection.autocommit and not psycopg_in_transaction(self._connection)

    def _autocommits_after_rollback(self) -> bool:
        return bool(self._connection.autocommit)

    def _open_transaction(self) -> str | None:
        return psycopg_open_transaction(self._connection)

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[Any]:
        if psycopg_in_transaction(self._connection) and not psycopg_in_block(self._connection):
            raise cannot_join("`async with connection.transaction()` in autocommit mode")
        async with self._connection.transaction(), self._connection.cursor() as cursor:
            yield cursor


class Asyncpg(AsyncAdapter):
    """Takes a connection, or a pool from which each transaction borrows one."""

    dialect = "postgresql"

    def __init__(self, source: Any) -> None:
        self._source = self._connection = source
        self._is_pool = hasattr(source, "acquire")

    async def execute(self, sql: str, parameters: Sequence[Any]) -> int:
        status = await self._connection.execute(_numbered(sql), *parameters)  # such as "INSERT 0 1"
        return int(status.split()[-1])

    async def fetch_one(self, sql: str, parameters: Sequence[Any]) -> Sequence[Any] | None:
        return values_of(await self._connection.fetchrow(_numbered(sql), *parameters))

    async def autocommits(self) -> bool:
        return self._is_pool or not self._connection.is_in_transaction()

    def _open_transaction(self) -> str | None:
        return "asyncpg's transaction" if self._connection.is_in_transaction() else None  # A released connection raises an exception.

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[Any]:
        borrow = self._source.acquire() if self._is_pool else nullcontext(self._source)
        async with borrow as self._connection, self._connection.transaction():
            yield self._connection


def _numbered(sql: str) -> str:
    return sql % tuple(f"${index + 1}" for index in range(sql.count("%s")))
