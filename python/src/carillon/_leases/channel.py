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
from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass
from typing import IO, Any

from .._health import Address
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


class StartFailed(RuntimeError):
    """A task process cannot load the app, or the health probe cannot listen."""


@dataclass(frozen=True)
class PoolConfig:
    max_tasks: float
    max_memory: float
    """In bytes. Like max_tasks, it may be infinite."""
    kill_after: float
    capture_logs: bool
    interpreter_flags: list[str]
    packages: frozenset[str] = frozenset()
    """The packages that declare the tasks."""
    setup: bytes = b""
    """What a task process needs to load the app. The lease process does not unpickle it."""


@dataclass(frozen=True)
class Config:
    settings: Settings
    claim: Message
    """The fields that all claims share."""
    concurrency: int
    max_prefetch: int
    grace: float
    stuck_after: float | None
    max_stuck: float
    pool: PoolConfig | None
    health_address: Address | None
    blocked_after: float
    """After how many seconds an event loop that does not respond makes the worker unhealthy."""
    may_kill_worker: bool = False
    """Whether tasks run on the program's main thread, so that the program is useless while one of them blocks it."""


def frame(messages: list[tuple[Any, ...]]) -> bytes:
    data = pickle.dumps(messages)
    return len(data).to_bytes(8, "big") + data


class Decoder:
    """Splits a stream of frames into messages."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[tuple[Any, ...]]:
        self._buffer += data
        messages = []
        while len(self._buffer) >= (end := 8 + int.from_bytes(self._buffer[:8], "big")):
            messages += pickle.loads(self._buffer[8:end])
            del self._buffer[:end]
        return messages


async def receive(reader: asyncio.StreamReader) -> AsyncGenerator[list[tuple[Any, ...]], None]:
    """Yields the messages that have arrived together, until the other process closes its end."""
    decoder = Decoder()
    with contextlib.suppress(ConnectionError):
        while data := await reader.read(1 << 18):
            if messages := decoder.feed(data):
                yield messages


class LeaseProcess:
    """Starts the lease process and talks to it. send and stop never block, and are safe in any thread and in signal handlers."""

    def __init__(self) -> None:
        self._outgoing: queue.SimpleQueue[tuple[Any, ...]] = queue.SimpleQueue()
        self._is_stopping = False
        self._writer_pid: int | None = None  # Set while a thread of that process writes the messages.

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

    async def run(self, config: Config, handle: Callable[[tuple[Any, ...]], None]) -> None:
        """Passes on the process's messages until it has ended, and raises its error, if any."""
        incoming, output = socket.socketpair()
        with output:
            command = [sys.executable, "-c", _PROGRAM, str(output.fileno()), str(os.getpid()), *map(str, sys.path)]
            # In its own session it outlives a SIGKILL for the worker's group, and can kill the task processes.
            process = subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=[output.fileno()], start_new_session=bool(config.pool))
        self._writer_pid = os.getpid()
        threading.Thread(target=self._write, args=[process.stdin, config], name="carillon-leases", daemon=True).start()
        reader, writer = await asyncio.open_connection(sock=incoming)
        batches = receive(reader)
        try:
            async for messages in batches:
                for message in messages:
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
            await batches.aclose()  # uvloop may close before it has finalized the generator.
        if not (self._is_stopping and -process.returncode in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)):  # before it ignored them
            raise RuntimeError(f"the worker's lease process ended unexpectedly, with status {process.returncode}")

    def _write(self, pipe: IO[bytes], config: Config) -> None:
        with contextlib.suppress(OSError), pipe:  # run reports the end of the process.
            messages: list[tuple[Any, ...]] = [("config", config)]
            while _CLOSE not in messages:
                pipe.write(frame(messages))
                pipe.flush()
                messages = [self._outgoing.get()]
                while not self._outgoing.empty() and len(messages) < 1000:
                    messages.append(self._outgoing.get())
        self._writer_pid = None
