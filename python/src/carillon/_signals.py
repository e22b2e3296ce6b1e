"""Handles the signals that stop a worker or a task, and recognizes the failures that they cause."""

from __future__ import annotations

import contextlib
import contextvars
import math
import os
import signal
import subprocess
import threading
import time
from collections.abc import Awaitable, Callable, Iterator

FORCE_SIGNAL: int = getattr(signal, "SIGRTMIN", getattr(signal, "SIGUSR2", 0))
"""Makes a task process raise Interrupted in its task. Applications rarely use it."""

_SAME_SIGNAL = 0.2
"""Signals within this many seconds count as one, because a wrapper may forward what the whole process group has received."""

SKEW = 0.5
"""The most seconds between the worker's signal and the end of a subprocess for them to have the same cause."""

_KILLED = {code for number in (1, 2, 15) for code in (-number, 128 + number)}
"""The exit codes of a process that SIGHUP, SIGINT or SIGTERM has ended, as Python and shells report them."""

notice: contextvars.ContextVar[Callable[[BaseException, bool], Awaitable[None]]] = contextvars.ContextVar("carillon.signals")
"""Interrupts the running attempt if the worker's stop signal has caused an error. Only a worker sets it."""


class Shutdown:
    """What one process knows of its worker's shutdown. It is safe in any thread and in signal handlers.

    Ctrl-C, dumb-init and systemd signal a worker and its tasks' subprocesses together. The worker cannot see the signals that a
    subprocess receives, so it infers them from the exit code and from the time of the failure.
    """

    def __init__(self) -> None:
        self._began = self._signalled = -math.inf

    @property
    def has_begun(self) -> bool:
        return self._began > -math.inf

    def begin(self) -> None:
        if not self.has_begun:
            self._began = time.monotonic()

    def note_signal(self) -> None:
        self._signalled = time.monotonic()

    def may_explain(self, error: BaseException) -> bool:
        """Reports whether an error is due to a stop signal, provided that the shutdown has begun or is about to."""
        codes = {found.returncode for found in _related(error) if isinstance(found, subprocess.CalledProcessError)}
        since = max(self._signalled, self._began) if codes else self._signalled  # The application may handle the signals itself.
        return bool(codes & _KILLED) or time.monotonic() - since < SKEW


def _related(error: BaseException) -> list[BaseException]:
    """Returns an error, its causes, and the members of the groups among them."""
    found = [error]
    for one in found:
        members = getattr(one, "exceptions", None)  # Python 3.10 has no BaseExceptionGroup.
        for inner in (one.__cause__ or one.__context__, *(members if isinstance(members, tuple) else ())):
            if isinstance(inner, BaseException) and not any(inner is known for known in found):
                found.append(inner)
    return found


@contextlib.contextmanager
def on_stop_signals(shutdown: Shutdown, stop: Callable[[], None]) -> Iterator[None]:
    """Calls stop on SIGINT, SIGTERM and SIGHUP. It has no effect outside the main thread."""
    pid, last_stop = os.getpid(), -math.inf

    def handle(number: int, frame: object) -> None:
        nonlocal last_stop
        if os.getpid() != pid:  # A process that a task has forked inherits this handler, and must still be able to be terminated.
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
        elif time.monotonic() - last_stop >= _SAME_SIGNAL:
            last_stop = time.monotonic()
            shutdown.note_signal()
            stop()

    numbers = [signal.SIGINT, signal.SIGTERM]
    if signal.getsignal(signal.SIGHUP) == signal.SIG_DFL:  # nohup ignores it, and an application may use it to reload.
        numbers.append(signal.SIGHUP)
    is_main = threading.current_thread() is threading.main_thread()
    previous = {number: signal.signal(number, handle) for number in numbers if is_main}
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
