"""Enters plain and async middleware around plain and async tasks. A context manager that is both counts as plain."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, AbstractContextManager

Manager = AbstractContextManager[object] | AbstractAsyncContextManager[object]


def enter(stack: contextlib.ExitStack, manager: Manager, loop: asyncio.AbstractEventLoop) -> None:
    """Is called in a task's thread, while the loop runs in another."""
    stack.enter_context(manager if isinstance(manager, AbstractContextManager) else _on_loop(_checked(manager), loop))


async def enter_async(stack: contextlib.AsyncExitStack, manager: Manager) -> None:
    if isinstance(manager, AbstractContextManager):
        stack.enter_context(manager)
    else:
        await stack.enter_async_context(_checked(manager))


def _checked(manager: object) -> AbstractAsyncContextManager[object]:
    if not isinstance(manager, AbstractAsyncContextManager):
        advice = "use contextlib.contextmanager or asynccontextmanager"
        raise TypeError(f"middleware must return a context manager, not {type(manager).__name__}; {advice}")
    return manager


@contextlib.contextmanager
def _on_loop(manager: AbstractAsyncContextManager[object], loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Enters and leaves in one asyncio task, as locks and cancel scopes require, and shows the thread the context variables that it set.

    Exceptions travel as values, because futures and tasks give CancelledError and SystemExit a meaning of their own.
    """
    entered: Future[contextvars.Context | BaseException] = Future()
    ended: asyncio.Queue[BaseException | None] = asyncio.Queue()

    async def surround() -> BaseException | None:
        try:
            async with manager:
                entered.set_result(contextvars.copy_context())
                if (error := await ended.get()) is not None:
                    raise error
        except BaseException as raised:
            if not entered.done():
                entered.set_result(raised)
            return raised
        return None

    left = asyncio.run_coroutine_threadsafe(surround(), loop)
    if isinstance(context := entered.result(), BaseException):
        raise context
    tokens = [variable.set(value) for variable, value in context.items()]
    try:
        yield
    except BaseException as error:
        loop.call_soon_threadsafe(ended.put_nowait, error)
    else:
        loop.call_soon_threadsafe(ended.put_nowait, None)
    for token in tokens:
        token.var.reset(token)
    if (failure := left.result()) is not None:
        raise failure
