"""The lease process's view of the worker."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import signal
import sys
import time
from collections import deque
from typing import Any

from .channel import frame
from .lease import Lease

_RESPONSE_TIMEOUT = 10.0
"""After this many seconds without a response, a stuck task is taken to block the worker's event loop or to hold its GIL."""


class Parent(logging.Handler):
    """The worker's process. As a log handler, it passes records on to the application's logging."""

    def __init__(self, pid: int, writer: asyncio.StreamWriter) -> None:
        super().__init__()
        self._pid = pid
        self._writer = writer
        self._outgoing: list[tuple[Any, ...]] = []
        self._unlogged: deque[tuple[float, str]] = deque()  # reports of stuck tasks, with their deadlines
        self._overdue = 0

    def send(self, *message: Any) -> None:
        if not self._outgoing:
            asyncio.get_running_loop().call_soon(self._write)
        self._outgoing.append(message)

    def _write(self) -> None:
        if not self._writer.is_closing():
            self._writer.write(frame(self._outgoing))
        self._outgoing = []

    def emit(self, record: logging.LogRecord) -> None:
        self.send("log", record.levelno, record.getMessage())

    def report_stuck(self, lease: Lease) -> None:
        """The worker logs the report with the task's stack, and responds."""
        text = f"{lease} cannot be stopped: it is still running after its interruption ({lease.reason}), and keeps its slot"
        self._unlogged.append((time.monotonic() + _RESPONSE_TIMEOUT, text))
        self.send("stuck", lease.number, text)

    def responded(self) -> None:
        if self._overdue:
            self._overdue -= 1
        else:
            self._unlogged.popleft()

    def check_blocked(self) -> bool:
        """Reports whether a response is overdue, and prints the reports that the worker has not been able to log."""
        while self._unlogged and self._unlogged[0][0] <= time.monotonic():
            self._overdue += 1
            _print(f"{self._unlogged.popleft()[1]}; the whole worker is blocked, because a task holds its event loop or the GIL")
        return self._overdue > 0

    async def enforce_exit(self, error: Exception, may_kill: bool) -> None:
        """A worker that is able to raise the error ends this process first."""
        await asyncio.sleep(1 if self._overdue else _RESPONSE_TIMEOUT)
        self.check_blocked()
        _print(error)
        if may_kill and not self.is_gone():
            os.kill(self._pid, signal.SIGKILL)

    def is_gone(self) -> bool:
        """The end of the input does not always show this, because processes that tasks fork keep that open."""
        return os.getppid() != self._pid

    def is_suspended(self) -> bool:
        """Reports whether the parent was stopped by a signal, in which case its leases should expire. Only Linux reveals that."""
        try:
            with open(f"/proc/{self._pid}/stat", "rb") as stat:
                return stat.read().rpartition(b") ")[2].startswith(b"T")
        except OSError:
            return False


def _print(text: object) -> None:
    with contextlib.suppress(OSError):
        print(text, file=sys.stderr, flush=True)
