"""The event loop on which all clients of a process make their calls.

It runs in a thread of its own. Blocking and asyncio clients therefore share one implementation, a client works from any number of event
loops, and health checks continue while a caller waits.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

from . import _gevent

T = TypeVar("T")

_lock = threading.Lock()
_loops: dict[int, asyncio.AbstractEventLoop] = {}
"""By process id. A forked child must keep its parent's loop, because closing that would also disturb the parent's sockets."""


def _after_fork() -> None:
    global _lock
    _lock = threading.Lock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def _loop() -> asyncio.AbstractEventLoop:
    if (pid := os.getpid()) not in _loops:
        with _lock:
            if pid not in _loops:
                _loops[pid] = _gevent.start_loop() if _gevent.is_active() else _start_loop()
    return _loops[pid]


def _start_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="carillon-client", daemon=True).start()
    return loop


class _Call(Generic[T]):
    """A task that another thread starts. It costs much less than asyncio.run_coroutine_threadsafe with its chain of futures."""

    task: asyncio.Task[T]
    """Other threads may read it once on_done has been called."""

    def __init__(self, coroutine: Coroutine[Any, Any, T], on_done: Callable[[asyncio.Task[T]], object]) -> None:
        self._on_done, self._loop = on_done, _loop()
        self._loop.call_soon_threadsafe(self._start, coroutine)

    def cancel(self) -> None:
        self._loop.call_soon_threadsafe(lambda: self.task.cancel())

    def _start(self, coroutine: Coroutine[Any, Any, T]) -> None:
        if sys.version_info >= (3, 12):  # It saves an iteration of the loop.
            self.task = asyncio.Task(coroutine, loop=self._loop, eager_start=True)
        else:
            self.task = self._loop.create_task(coroutine)
        self.task.add_done_callback(self._finish)

    def _finish(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            task.exception()  # The caller may have left, and asyncio would log an exception that nobody has read.
        self._on_done(task)


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine on the loop, and blocks until it has ended."""
    wait, wake = _gevent.waiter() if _gevent.is_active() else _waiter()
    call = _Call(coroutine, lambda _: wake())
    try:
        wait()
    except BaseException:  # such as KeyboardInterrupt or gevent.Timeout
        call.cancel()
        raise
    return call.task.result()


def _waiter() -> tuple[Callable[[], object], Callable[[], object]]:
    """Returns a function that blocks until another thread has called the second."""
    lock = threading.Lock()
    lock.acquire()
    return lock.acquire, lock.release


async def run_async(call: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine on the loop, from any loop."""
    if asyncio.get_running_loop() is _loop():
        return await call
    return await start(call)


def post(function: Callable[..., object], *arguments: object) -> None:
    """Calls a function on the loop, after those that this thread has posted before."""
    _loop().call_soon_threadsafe(function, *arguments)


def start(coroutine: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
    """Starts a coroutine on the loop, and returns a future of the caller's loop."""
    caller = asyncio.get_running_loop()
    future: asyncio.Future[T] = caller.create_future()

    def settle(task: asyncio.Task[T]) -> None:
        if future.cancelled() or task.cancelled():
            future.cancel()
        elif (error := task.exception()) is not None:
            future.set_exception(error)
        else:
            future.set_result(task.result())

    def wake(task: asyncio.Task[T]) -> None:
        with contextlib.suppress(RuntimeError):  # The caller's loop is closed.
            caller.call_soon_threadsafe(settle, task)

    call = _Call(coroutine, wake)
    future.add_done_callback(lambda future: call.cancel() if future.cancelled() else None)
    return future
