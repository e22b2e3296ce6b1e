"""Starts, talks to and kills one task process, whose program is carillon._child."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import glob
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from .._signals import FORCE_SIGNAL
from .channel import Decoder, frame
from .tracker import Tracker

_PROGRAM = """\
import sys
sys.path[:] = sys.argv[4:]
from carillon._child import main
main(*map(int, sys.argv[1:4]))
"""
_MAX_STACK_BYTES = 32 << 10


class TaskProcess:
    """A new interpreter in its own session, so that it shares no connections or locks, and can be killed with its subprocesses.

    The work socket carries messages in both directions. The control socket carries interruptions to the process, and stack traces back.
    """

    def __init__(self, interpreter_flags: list[str], handle: Callable[[tuple[Any, ...]], None]) -> None:
        self.has_unread_input = False
        """Whether the process is known to have ended without reading its last message."""
        self.stack = ""
        """Where the process crashed or was interrupted. It is set by force or close."""
        self._handle = handle
        self._loop = asyncio.get_running_loop()
        self._decoder = Decoder()
        self._unsent = bytearray()
        with contextlib.ExitStack() as ours, contextlib.ExitStack() as theirs:

            def connect() -> tuple[socket.socket, int]:
                near, far = socket.socketpair()
                near.setblocking(False)
                return ours.enter_context(near), theirs.enter_context(far).fileno()

            (self._work, work), (self._control, control), (_, lifeline) = connect(), connect(), connect()
            registrations, tracker = connect()
            command = [sys.executable, *interpreter_flags, "-c", _PROGRAM, str(work), str(control), str(tracker), *sys.path]
            descriptors = [work, control, tracker, lifeline]
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, pass_fds=descriptors, start_new_session=True)
            self._sockets = ours.pop_all()
            self.pid = self._process.pid
            _kill_on_hangup(lifeline, self.pid)
        self._loop.add_reader(self._work, self._read)
        self._tracker = Tracker(registrations)

    def send(self, *message: Any) -> None:
        self._unsent += frame([message])
        self._write()

    def control(self, *message: str) -> None:
        """Sends a message that the process reads even while its task is running."""
        with contextlib.suppress(OSError):
            self._control.send(frame([message]))

    def force(self) -> None:
        """Makes the process raise Interrupted in its task."""
        self._read_stack()
        self._process.send_signal(FORCE_SIGNAL)

    def end_input(self) -> None:
        """Lets the process exit normally."""
        with contextlib.suppress(OSError):
            self._work.shutdown(socket.SHUT_WR)

    def kill(self) -> None:
        """Kills the process group and, on Linux, the descendants that have left it."""
        descendants = [] if self.has_exited() else _descendants(self.pid)
        for pid in (-self.pid, *descendants):
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)

    def has_exited(self) -> bool:
        return self._process.poll() is not None

    def close(self) -> str:
        """Is called after the exit. It passes on the last messages, and describes how the process ended."""
        self.kill()
        while self._read():
            pass
        self._read_stack()
        self._tracker.close()
        self._loop.remove_reader(self._work)
        self._loop.remove_writer(self._work)
        self._sockets.close()
        if not (name := self.fatal_signal()):
            return f"exited with status {self._process.returncode}"
        return f"was killed by {name}" + (", possibly for lack of memory" if name == "SIGKILL" else "")

    def fatal_signal(self) -> str:
        """Is called after the exit. It returns the name of the signal that has ended the process, if any."""
        number = -self._process.returncode
        return next((known.name for known in signal.Signals if known == number), f"signal {number}") if number > 0 else ""

    def _read_stack(self) -> None:
        """Keeps the first one, because that after FORCE_SIGNAL shows only the main thread."""
        with contextlib.suppress(OSError):
            self.stack = self.stack or self._control.recv(_MAX_STACK_BYTES).decode(errors="replace").strip()

    def _write(self) -> None:
        try:
            del self._unsent[: self._work.send(self._unsent)]
        except BlockingIOError:
            pass
        except OSError:
            self.has_unread_input = True
            self._unsent.clear()
        if self._unsent:
            self._loop.add_writer(self._work, self._resume_writing)

    def _resume_writing(self) -> None:
        self._loop.remove_writer(self._work)
        self._write()

    def _read(self) -> bool:
        try:
            data = self._work.recv(1 << 16)
        except BlockingIOError:
            return False
        except ConnectionResetError:
            self.has_unread_input, data = True, b""
        if not data:
            self._loop.remove_reader(self._work)
        for message in self._decoder.feed(data):
            self._handle(message)
        return bool(data)


def _kill_on_hangup(descriptor: int, group: int) -> None:
    """Makes Linux kill a process group when the other end of a silent socket closes, that is, even if the lease process is killed.

    Elsewhere the task process does that itself, as soon as its task releases the GIL.
    """
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            fcntl.fcntl(descriptor, fcntl.F_SETOWN, -group)
            fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_ASYNC)


def _descendants(pid: int) -> list[int]:
    found = [pid]
    for parent in found:
        for path in glob.glob(f"/proc/{parent}/task/*/children"):
            with contextlib.suppress(OSError):
                found += map(int, Path(path).read_text().split())
    return found[1:]
