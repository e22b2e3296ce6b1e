"""Gives blocking adapters the async interface, so that each algorithm is written once, as a coroutine."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, TypeVar, cast

from .base import Adapter, AsyncAdapter

R = TypeVar("R")


class Bridge(AsyncAdapter):
    """A subclass decides where the blocking calls run."""

    def __init__(self, adapter: Adapter) -> None:
        self._adapter = adapter
        self.dialect = adapter.dialect

    @abstractmethod
    async def call(self, function: Callable[..., R], *args: object) -> R: ...

    async def execute(self, sql: str, parameters: Sequence[Any]) -> int:
        return await self.call(self._adapter.execute, sql, parameters)

    async def fetch_one(self, sql: str, parameters: Sequence[Any]) -> Sequence[Any] | None:
        return await self.call(self._adapter.fetch_one, sql, parameters)

    async def autocommits(self) -> bool:
        return await self.call(self._adapter.autocommits)

    def transaction(self) -> AbstractAsyncContextManager[Any]:
        return _Block(self, self._adapter.transaction())

    def _autocommits_after_rollback(self) -> bool:
        return self._adapter._autocommits_after_rollback()

    def _open_transaction(self) -> str | None:
        return self._adapter._open_transaction()


class _Block:
    def __init__(self, bridge: Bridge, block: AbstractContextManager[Any]) -> None:
        self._bridge = bridge
        self._block = block

    async def __aenter__(self) -> Any:
        return await self._bridge.call(self._block.__enter__)

    async def __aexit__(self, *exception: object) -> bool | None:
        return await self._bridge.call(self._block.__exit__, *exception)


class Inline(Bridge):
    """Blocks the calling thread."""

    async def call(self, function: Callable[..., R], *args: object) -> R:
        return function(*args)


def run_inline(coroutine: Coroutine[Any, Any, R]) -> R:
    """Runs a coroutine that never suspends. It starts no event loop, in whose thread Django would refuse queries."""
    try:
        coroutine.send(None)
    except StopIteration as done:
        return cast(R, done.value)
    except RuntimeError as error:
        if isinstance(error.__cause__, StopIteration) and str(error) == "coroutine raised StopIteration":
            raise error.__cause__ from None  # The caller's own exception, which Python has wrapped.
        raise
    raise AssertionError("a blocking call has suspended")
