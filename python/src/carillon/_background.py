"""The event loop on which all clients of a process make their calls.

It runs in a thread of its own. Blocking and asyncio clients therefore share one implementation, a client works from any number of event
loops, and health checks continue while a caller waits.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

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
    if os.getpid() not in _loops:
        with _lock:
            if os.getpid() not in _loops:
                _loops[os.getpid()] = _gevent.start_loop() if _gevent.is_active() else _start_loop()
    return _loops[os.getpid()]


def _start_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="carillon-client", daemon=True).start()
    return loop


def run(call: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine on the loop, and blocks until it has ended."""
    if _gevent.is_active():
        return _gevent.run(call, _loop())
    future = asyncio.run_coroutine_threadsafe(call, _loop())
    try:
        return future.result()
    finally:
        future.cancel()  # after KeyboardInterrupt


async def run_async(call: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine on the loop, from any loop."""
    if asyncio.get_running_loop() is _loop():
        return await call
    return await start(call)


def post(function: Callable[..., object], *arguments: object) -> None:
    """Calls a function on the loop, after those that this thread has posted before."""
    _loop().call_soon_threadsafe(function, *arguments)


def start(call: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
    """Starts a coroutine on the loop, and returns a future of the caller's loop."""
    return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(call, _loop()))
