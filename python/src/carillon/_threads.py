"""The threads in which tasks run. None of them can be killed, so a stuck one must not keep the process alive."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import os
import queue
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, TypeVar

from . import _django_connections
from ._attempt import Attempt, active
from ._durable.calls import enclosing_run

T = TypeVar("T")

_EXIT_TIMEOUT = 5.0


class Threads:
    """A pool of daemon threads. Those of ThreadPoolExecutor would keep the process alive for a task that never returns.

    Waking a thread costs more than a short task, so threads wake one at a time: each wakes the next before it begins, if more work is
    queued. That one proceeds when a task blocks, and often finds that the first has done everything.
    """

    def __init__(self) -> None:
        self._work: deque[Callable[[], None]] = deque()
        self._wakeups: queue.SimpleQueue[bool] = queue.SimpleQueue()  # False ends a thread.
        self._is_waking = False  # If set, a thread is about to check for work.
        self._count = 0

    def run(self, work: Callable[[], None], threads_needed: int) -> None:
        self._work.append(work)
        self._wake()
        if self._count < threads_needed:
            self._count += 1
            threading.Thread(target=self._serve, name=f"carillon-task-{self._count}", daemon=True).start()

    def close(self) -> None:
        for _ in range(self._count):
            self._wakeups.put(False)

    def _wake(self) -> None:
        if not self._is_waking:
            self._is_waking = True
            self._wakeups.put(True)

    def _serve(self) -> None:
        while self._wakeups.get():
            self._is_waking = False
            while work := self._take():
                work()

    def _take(self) -> Callable[[], None] | None:
        try:
            work = self._work.popleft()
        except IndexError:
            return None
        if self._work:
            self._wake()
        return work


class Executor(ThreadPoolExecutor):
    """The default executor of a worker's event loop. It links calls of asyncio.to_thread, which may hang too, to their attempts."""

    has_stuck_calls = False

    def submit(self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        attempt = active.get(None)
        threads = attempt.call_threads if attempt else set()
        cleanup = attempt.execution._carillon_journal.cleanup if attempt else None
        scope = cleanup.in_pool_thread() if cleanup and cleanup.includes_caller() else contextlib.nullcontext()

        def run() -> T:
            _django_connections.check_at_next_use()
            threads.add(threading.get_ident())
            try:
                with scope:
                    return function(*args, **kwargs)
            finally:
                threads.discard(threading.get_ident())

        call = super().submit(contextvars.copy_context().run, run)  # Unlike to_thread, run_in_executor passes no context on.
        if attempt:
            attempt.thread_calls.add(call)
            call.add_done_callback(attempt.thread_calls.discard)
            if step := enclosing_run(attempt.execution._carillon_journal):
                step.thread_calls.add(call)
                call.add_done_callback(step.thread_calls.discard)
        return call

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        super().shutdown(wait and not self.has_stuck_calls, cancel_futures=cancel_futures)


def install_executor(threads: int, owns_loop: bool) -> Executor | None:
    """Returns the running loop's Executor. It replaces asyncio's own, but never one that the application may have chosen."""
    loop = asyncio.get_running_loop()
    current = getattr(loop, "_default_executor", "hidden, as in uvloop")
    if owns_loop or current is None or getattr(current, "_thread_name_prefix", "") == "asyncio":
        loop.set_default_executor(current := Executor(threads))
    return current if isinstance(current, Executor) else None


def limit_exit(stuck: list[Attempt]) -> None:
    """Once the program has ended, limits how long the interpreter waits for threads that the stuck attempts have started."""
    exiting = threading.Event()

    def watch() -> None:
        exiting.wait()
        time.sleep(_EXIT_TIMEOUT)
        if not all(attempt.has_returned for attempt in stuck):
            with contextlib.suppress(Exception):
                sys.stdout.flush()
            os._exit(1)

    threading.Thread(target=watch, name="carillon-exit", daemon=True).start()
    # The functions of the atexit module run only after that wait.
    threading._register_atexit(exiting.set)  # type: ignore[attr-defined]
