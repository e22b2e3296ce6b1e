"""Lets a framework that knows the caller's transaction take over the enqueueing of jobs. carillon.django replaces the instance."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

R = TypeVar("R")


class Transactions:
    """This implementation knows of no transaction."""

    def enqueue(self, client: object, jobs: list[Any]) -> list[Any] | None:
        """Adds jobs to the caller's transaction, and returns their handles. If there is none for the client, it returns None."""
        return None

    def refuse(self, client: object, call: str) -> None:
        """Raises RuntimeError if the caller has a transaction, because a rollback could not undo the call."""

    async def from_async(self, method: Callable[..., R], *arguments: object) -> R | None:
        """Calls one of the other methods in the thread that would have an async caller's transaction, or returns None."""
        return None


transactions = Transactions()
