"""Handles the signals that stop a worker or a task."""

from __future__ import annotations

import contextlib
import math
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator

FORCE_SIGNAL: int = getattr(signal, "SIGRTMIN", getattr(signal, "SIGUSR2", 0))
"""Makes a task process raise Interrupted in its task. Applications rarely use it."""

_SAME_SIGNAL = 0.2
"""Signals within this many seconds count as one, because a wrapper may forward what the whole process group has received."""


@contextlib.contextmanager
def on_stop_signals(stop: Callable[[], None]) -> Iterator[None]:
    """Calls stop on SIGINT, SIGTERM and SIGHUP. It has no effect outside the main thread."""
    pid, last_stop = os.getpid(), -math.inf

    def handle(number: int, frame: object) -> None:
        nonlocal last_stop
        if os.getpid() != pid:  # A process that a task has forked inherits this handler, and must still be able to be terminated.
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
        elif time.monotonic() - last_stop >= _SAME_SIGNAL:
            last_stop = time.monotonic()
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
