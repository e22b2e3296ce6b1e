"""The interface between a database library and the outbox."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any


class Traits:
    """What blocking and async adapters have in common."""

    dialect: str
    """One of "postgresql", "mysql" and "sqlite"."""

    def _autocommits_after_rollback(self) -> bool:
        """Reports whether statements may commit by themselves once the transaction has been rolled back behind the library's back."""
        return True

    def _open_transaction(self) -> str | None:
        """Describes the connection's open transaction. It returns None if a pool may have passed the connection on to another task."""
        return None


class Adapter(Traits, ABC):
    """Subclass it to use the outbox and once with another database library. Set dialect. Statements have %s placeholders."""

    @abstractmethod
    def execute(self, sql: str, parameters: Sequence[Any]) -> int:
        """Runs a statement, and returns the number of rows that it changed."""

    @abstractmethod
    def fetch_one(self, sql: str, parameters: Sequence[Any]) -> Sequence[Any] | None:
        """Runs a query, and returns the values of its first row, if there is one."""

    @abstractmethod
    def autocommits(self) -> bool:
        """Reports whether a statement would commit by itself now, because it would be outside a transaction."""

    @abstractmethod
    def transaction(self) -> AbstractContextManager[Any]:
        """Returns a block that commits at its end, or rolls back on an exception. Its value is passed to the function of once.

        Inside a transaction that will be committed, it is a savepoint. Inside any other, it raises an exception.
        """


class AsyncAdapter(Traits, ABC):
    """Is like Adapter, for asyncio."""

    @abstractmethod
    async def execute(self, sql: str, parameters: Sequence[Any]) -> int: ...

    @abstractmethod
    async def fetch_one(self, sql: str, parameters: Sequence[Any]) -> Sequence[Any] | None: ...

    @abstractmethod
    async def autocommits(self) -> bool: ...

    @abstractmethod
    def transaction(self) -> AbstractAsyncContextManager[Any]: ...


def packages_of(value: object) -> set[str]:
    """Returns the packages that define a value's class and its bases, which identifies a library without importing it."""
    return {kind.__module__.partition(".")[0] for kind in value.__class__.__mro__}


def values_of(row: Any) -> Sequence[Any] | None:
    return None if row is None else tuple(row.values() if isinstance(row, Mapping) else row)


def cannot_join(block: str = "") -> RuntimeError:
    """Returns the error for an open transaction, in which an effect would be lost unless the application remembers to commit."""
    advice = f", or put them and once inside {block}" if block else ""
    return RuntimeError(
        "once needs a transaction that is sure to commit, but the connection has one open, which even a read can begin; "
        f"commit or roll back first, or move the earlier queries into the function of once{advice}"
    )
