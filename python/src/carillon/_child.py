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
from multiprocessing import resource_tracker
from typing import Any

from . import _logs, _sentry, _threads, _tracing
from ._attempt import Attempt, Host
from ._leases.channel import Decoder, StartFailed, frame, receive
from ._resources import resident_bytes
from ._signals import FORCE_SIGNAL, Shutdown, on_stop_signals
from ._wire import Message

_FLUSH_TIMEOUT = 3.0
"""For how many seconds events and spans are sent before the process is killed, if their collector is slow."""


class _Child:
    def __init__(self, work: socket.socket, control: socket.socket, shutdown: Shutdown) -> None:
        self._shutdown = shutdown
        self._work = work
        self._control = control
        self._pid = os.getpid()
        self._sending = threading.RLock()  # A finalizer or a signal handler may log.
        self._main_sends = 0  # How many calls of _send the main thread is in.
        self._is_force_due = False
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
            worker, loader, log_levels, sentry_relay, capture_logs, options = pickle.loads(setup)
            app = loader.load()
            if sentry_relay:
                sentry_relay.install(lambda event: self._send(("sentry", event)))
        except BaseException as error:
            self._send(("failed", str(error) if isinstance(error, StartFailed) else traceback.format_exc().strip()))
            os._exit(1)
        # If the app has let gevent patch the standard library, the originals would block the event loop too.
        self._work, self._sending = socket.socket(fileno=self._work.detach()), threading.RLock()
        self._work.setblocking(True)
        signal.signal(FORCE_SIGNAL, self._force)
        faulthandler.register(FORCE_SIGNAL, self._control.fileno(), all_threads=False, chain=True)  # It works without the GIL.
        signal.siginterrupt(FORCE_SIGNAL, True)  # faulthandler would let a blocking call continue.
        log_levels.apply()
        if not _tracing.has_provider():
            self._send(("untraced",))
        if not logging.root.handlers:  # Importing the app has not configured logging.
            logging.root.addHandler(_logs.Forward(self._send))
        host = Host(worker, app, asyncio.new_event_loop(), options, self._shutdown, self._send, self._finish, self._hold_report)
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
        async for messages in receive(reader):
            for message in messages:
                match message, self._attempt:
                    case ("interrupt", reason), Attempt() as attempt:
                        writer.write(attempt.stack().encode(errors="replace"))
                        attempt.interrupt(reason)
                    case ("suspend",), Attempt() as attempt:
                        attempt.give_up_slot()
                    case ("stopping",), _:
                        self._shutdown.begin()

    def _force(self, *signal_details: object) -> None:
        """Is put off while the main thread sends a message, because an exception would leave half of that in the socket."""
        self._is_force_due = self._main_sends > 0
        if self._attempt and not self._is_force_due:
            self._attempt.force_in_own_process()

    def _send(self, message: tuple[Any, ...]) -> None:
        if os.getpid() != self._pid:
            return
        data = frame([message])
        is_main = threading.current_thread() is threading.main_thread()
        if is_main:
            self._main_sends += 1
        try:
            with self._sending, contextlib.suppress(ConnectionError):
                self._work.sendall(data)
        finally:
            if is_main:
                self._main_sends -= 1
        if is_main and self._is_force_due:
            self._force()

    def _hold_report(self, number: int, report: _sentry.Report) -> None:
        with _sentry.logging_errors():
            self._send(("report", number, report.pack()))

    def _finish(self, number: int, outcome: Message) -> None:
        if os.getpid() != self._pid:  # A process that the task has forked must not go on to take jobs.
            os._exit(0 if "succeeded" in outcome else 1)
        attempt, self._attempt = self._attempt, None
        if attempt and attempt.execution.reason:  # The process is killed next.
            self._send(("flushing", outcome))  # The time to clean up may end first.
            flushing = threading.Thread(target=_flush, name="carillon-flush", daemon=True)
            flushing.start()
            flushing.join(_FLUSH_TIMEOUT)
        self._send(("finish", outcome, self._memory()))

    def _memory(self) -> int:
        return resident_bytes() if self._measures_memory else 0


def _flush() -> None:
    _sentry.flush(_FLUSH_TIMEOUT)
    _tracing.flush(_FLUSH_TIMEOUT)


def main(work: int, control: int, tracker: int) -> None:
    for descriptor in (work, control, tracker):
        os.set_inheritable(descriptor, False)
    # multiprocessing gives its own child processes their tracker in the same way. See _leases.tracker.
    resource_tracker._resource_tracker._fd = tracker  # type: ignore[attr-defined]
    faulthandler.enable(control, all_threads=False)
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # A killed process would lose its buffer.
    # Only the worker decides when to stop. The signals are caught, because the programs that tasks start would inherit ignoring them.
    shutdown = Shutdown()
    with on_stop_signals(shutdown, lambda: None):
        _Child(socket.socket(fileno=work), socket.socket(fileno=control), shutdown).serve()
