"""The main program of a task process, which runs one attempt at a time for _leases.task_process.

Plain tasks run in the main thread. A second thread has the event loop, which runs async tasks and receives interruptions.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import faulthandler
import io
import logging
import os
import pickle
import signal
import socket
import sys
import threading
import traceback
from typing import Any

from . import _logs, _threads
from ._attempt import Attempt, Host
from ._leases.channel import Decoder, StartFailed, frame, receive
from ._resources import resident_bytes
from ._signals import on_stop_signals
from ._wire import Message


class _Child:
    def __init__(self, work: socket.socket, control: socket.socket) -> None:
        self._work = work
        self._control = control
        self._pid = os.getpid()
        self._sending = threading.RLock()  # A finalizer or a signal handler may log.
        self._attempt: Attempt | None = None
        self._measures_memory = False

    def serve(self) -> None:
        """Returns when the supervisor has no more work for this process."""
        decoder = Decoder()
        while data := self._work.recv(1 << 16):
            for message in decoder.feed(data):
                match message:
                    case ("setup", setup, measures_memory):
                        self._measures_memory = measures_memory
                        host = self._set_up(setup)
                        self._send(("ready", self._memory()))
                    case ("start", number, lease):
                        self._attempt = Attempt(host, number, lease)
                        self._attempt.start(contextvars.copy_context(), lambda work: work())

    def _set_up(self, setup: bytes) -> Host:
        try:
            worker, loader, log_levels, capture_logs, options = pickle.loads(setup)
            app = loader.load()
        except BaseException as error:
            self._send(("failed", str(error) if isinstance(error, StartFailed) else traceback.format_exc().strip()))
            os._exit(1)
        # If the app has let gevent patch the standard library, the originals would block the event loop too.
        self._work, self._sending = socket.socket(fileno=self._work.detach()), threading.RLock()
        self._work.setblocking(True)
        for name, level in log_levels.items():
            logging.getLogger(name).setLevel(level)
        if not logging.root.handlers:  # Importing the app has not configured logging.
            logging.root.addHandler(_logs.Forward(self._send))
        host = Host(worker, app, asyncio.new_event_loop(), options, self._send, self._finish)
        if capture_logs:
            logging.root.addHandler(_logs.Capture(host))
        threading.Thread(target=self._run_loop, args=[host.loop], name="carillon-loop", daemon=True).start()
        return host

    def _run_loop(self, loop: asyncio.AbstractEventLoop) -> None:
        try:
            asyncio.set_event_loop(loop)
            loop.set_default_executor(_threads.Executor())
            loop.run_until_complete(self._receive_interruptions())
        except BaseException:  # A task has stopped the loop.
            traceback.print_exc()
            os._exit(1)
        os.killpg(self._pid, signal.SIGKILL)  # The supervisor is gone.

    async def _receive_interruptions(self) -> None:
        reader, writer = await asyncio.open_connection(sock=self._control)
        async for message in receive(reader):
            match message, self._attempt:
                case ("interrupt", reason), Attempt() as attempt:
                    writer.write(attempt.stack().encode(errors="replace"))
                    attempt.interrupt(reason)
                case ("suspend",), Attempt() as attempt:
                    attempt.give_up_slot()

    def _send(self, message: tuple[Any, ...]) -> None:
        if os.getpid() == self._pid:
            data = frame([message])
            with self._sending, contextlib.suppress(ConnectionError):
                self._work.sendall(data)

    def _finish(self, number: int, outcome: Message) -> None:
        if os.getpid() != self._pid:  # A process that the task has forked must not go on to take jobs.
            os._exit(0 if "succeeded" in outcome else 1)
        self._attempt = None
        self._send(("finish", outcome, self._memory()))

    def _memory(self) -> int:
        return resident_bytes() if self._measures_memory else 0


def main(work: int, control: int) -> None:
    for descriptor in (work, control):
        os.set_inheritable(descriptor, False)
    faulthandler.enable(control, all_threads=False)
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # A killed process would lose its buffer.
    # Only the worker decides when to stop. The signals are caught, because the programs that tasks start would inherit ignoring them.
    with on_stop_signals(lambda: None):
        _Child(socket.socket(fileno=work), socket.socket(fileno=control)).serve()
