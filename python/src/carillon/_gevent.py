"""Runs the clients' event loop in a process that gevent has patched.

A threading.Thread is then a greenlet. asyncio records the running loop per system thread, so a loop in a greenlet would make all other
greenlets look like async code, in which Django refuses to use its ORM. The loop therefore gets a system thread.
"""

from __future__ import annotations

import asyncio
import importlib
import sys
from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T")


def is_active() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return bool(monkey and (monkey.is_module_patched("threading") or monkey.is_module_patched("socket")))


def raise_in_main(error: BaseException) -> None:
    """Raises an exception from a signal handler. With gevent, a handler runs in whichever greenlet is current, usually the hub."""
    gevent = sys.modules["gevent"] if is_active() else None
    if not gevent or (main := gevent.get_hub().parent) is gevent.getcurrent():
        raise error
    gevent.get_hub().loop.run_callback_threadsafe(main.throw, error)


def _original(module: str, name: str) -> Any:
    return sys.modules["gevent.monkey"].get_original(module, name)


class _Loop(asyncio.SelectorEventLoop):
    def run_in_executor(self, executor: Any, func: Callable[..., T], *args: Any) -> asyncio.Future[T]:  # type: ignore[override]
        """Resolves host names. An executor's threads would be greenlets of this thread, which the main thread cannot join at exit."""
        future: asyncio.Future[T] = self.create_future()
        if func is sys.modules["socket"].getaddrinfo:
            func = _original("_socket", "getaddrinfo")

        def settle(setter: Callable[[Any], None], value: object) -> None:
            if not future.cancelled():
                setter(value)

        def work() -> None:
            try:
                self.call_soon_threadsafe(settle, future.set_result, func(*args))
            except Exception as error:
                self.call_soon_threadsafe(settle, future.set_exception, error)

        _original("_thread", "start_new_thread")(work, ())
        return future


def start_loop() -> asyncio.AbstractEventLoop:
    """Does not switch greenlets, so the caller may hold a lock that was made before the patch."""
    started = _original("queue", "SimpleQueue")()

    def serve() -> None:
        try:
            loop = _Loop()  # gevent's selector and sockets belong to the thread that makes them.
        except Exception as error:
            started.put(error)
        else:
            started.put(loop)
            loop.run_forever()

    _original("_thread", "start_new_thread")(serve, ())
    outcome: _Loop | Exception = started.get()
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


def waiter() -> tuple[Callable[[], object], Callable[[], object]]:
    """Returns a function that blocks only its greenlet until another thread has called the second. They share no patched lock."""
    hub, done = sys.modules["gevent"].get_hub(), importlib.import_module("gevent.event").Event()

    def wait() -> None:
        with hub.loop.async_() as watcher:
            watcher.start(lambda: None)  # A hub without a watcher reports a deadlock.
            try:
                done.wait()
            finally:
                watcher.stop()

    return wait, lambda: hub.loop.run_callback_threadsafe(done.set)
