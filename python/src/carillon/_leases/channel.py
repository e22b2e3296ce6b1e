"""The messages between a worker and its lease process, and the worker's end of their exchange."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pickle
import queue
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from typing import IO, Any

from .._settings import Settings
from .._wire import Message

# A terminal or a service manager signals both processes, but only the worker decides when to stop.
_PROGRAM = """\
import sys
sys.path[:] = sys.argv[3:]
import signal
for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
    signal.signal(number, signal.SIG_IGN)
from carillon._leases.process import main
main(int(sys.argv[1]), int(sys.argv[2]))
"""
_CLOSE = ("close",)
_MAX_QUEUED = 1000


@dataclass(frozen=True)
class Config:
    settings: Settings
    claim: Message
    """The fields that all claims share."""
    concurrency: int
    grace: float


def frame(messages: list[tuple[Any, ...]]) -> bytes:
    data = pickle.dumps(messages)
    return len(data).to_bytes(8, "big") + data


async def receive(reader: asyncio.StreamReader) -> AsyncIterator[tuple[Any, ...]]:
    """Yields messages until the other process closes its end."""
    with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
        while True:
            size = int.from_bytes(await reader.readexactly(8), "big")
            for message in pickle.loads(await reader.readexactly(size)):
                yield message


class LeaseProcess:
    """Starts the lease process and talks to it. send and stop never block, and are safe in any thread and in signal handlers."""

    def __init__(self, config: Config) -> None:
        self._outgoing: queue.SimpleQueue[tuple[Any, ...]] = queue.SimpleQueue()
        self._is_stopping = False
        self._writer_pid: int | None = None  # Set while a thread of that process writes the messages.
        self.send(("config", config))

    def send(self, message: tuple[Any, ...]) -> None:
        self._outgoing.put(message)

    def send_paced(self, message: tuple[Any, ...]) -> None:
        """Is for what tasks send without limit. It waits while many messages are queued, and drops those that nobody would write."""
        while self._writer_pid == os.getpid():
            if self._outgoing.qsize() < _MAX_QUEUED:
                return self.send(message)
            time.sleep(0.001)

    def stop(self) -> None:
        self._is_stopping = True
        self.send(("stop",))

    async def run(self, handle: Callable[[tuple[Any, ...]], None]) -> None:
        """Passes on the process's messages until it has ended, and raises its error, if any."""
        incoming, output = socket.socketpair()
        with output:
            command = [sys.executable, "-c", _PROGRAM, str(output.fileno()), str(os.getpid()), *map(str, sys.path)]
            process = subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=[output.fileno()])
        self._writer_pid = os.getpid()
        threading.Thread(target=self._write, args=[process.stdin], name="carillon-leases", daemon=True).start()
        reader, writer = await asyncio.open_connection(sock=incoming)
        try:
            async for message in receive(reader):
                if message[0] != "exit":
                    handle(message)
                elif message[1]:
                    raise message[1]
                else:
                    return
        finally:
            self.send(_CLOSE)
            writer.close()
            process.kill()
            process.wait()
        if not (self._is_stopping and -process.returncode in (signal.SIGINT, signal.SIGTERM)):  # signalled before it could ignore that
            raise RuntimeError(f"the worker's lease process ended unexpectedly, with status {process.returncode}")

    def _write(self, pipe: IO[bytes]) -> None:
        with contextlib.suppress(OSError), pipe:  # run reports the end of the process.
            while True:
                messages = [self._outgoing.get()]
                while not self._outgoing.empty() and len(messages) < 1000:
                    messages.append(self._outgoing.get())
                if _CLOSE in messages:
                    break
                pipe.write(frame(messages))
                pipe.flush()
        self._writer_pid = None
