"""The worker, which runs tasks in threads and on an event loop. Package _leases talks to the server for it, from a child process."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import logging
import math
import os
import queue
import re
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from ._attempt import Attempt
from ._leases.channel import Config, LeaseProcess
from ._wire import Duration, Message, duration, seconds
from .app import App
from .execution import Execution, running

log = logging.getLogger("carillon.worker")

_SAME_SIGNAL = 0.2
"""Signals within this many seconds count as one, because a wrapper may forward what the whole process group has received."""


class Worker:
    """Claims an app's jobs and runs their tasks. It runs once.

    queues: by default, those of the app's tasks. A mapping gives each queue a weight from 1 to 1,000.
    concurrency: how many tasks run at once.
    lease: how long the worker may go without a heartbeat before it loses a job. Default: each job's own lease.
    grace: how long running tasks may continue after a stop. They are then interrupted, and their jobs released.
    name: identifies the worker in histories. Default: the host name and process id.
    capture_logs: whether to store what tasks log with their attempts.
    """

    def __init__(
        self,
        app: App,
        queues: Sequence[str] | Mapping[str, int] | None = None,
        *,
        concurrency: int = 10,
        lease: Duration | None = None,
        grace: Duration = 20,
        name: str | None = None,
        capture_logs: bool = False,
    ) -> None:
        if isinstance(queues, str):
            queues = [queues]
        if not app.tasks:
            raise ValueError("the app has no tasks; import the modules that declare them before starting a worker")
        self.queues = sorted({task.queue for task in app.tasks.values()}) if queues is None else list(queues)
        if not 1 <= len(self.queues) <= 64:
            raise ValueError(f"a worker needs 1 to 64 queues, but has {len(self.queues)}")
        if not isinstance(concurrency, int) or not 1 <= concurrency <= 100_000:
            raise ValueError(f"concurrency must be 1 to 100,000, but is {concurrency!r}")
        if lease is not None and not 1 <= seconds("lease", lease) <= 24 * 3600:
            raise ValueError(f"lease must be 1 second to 24 hours, but is {lease}")
        self.name = name or f"{re.sub(r'[^A-Za-z0-9.-]', '-', socket.gethostname())[:100]}-{os.getpid()}"
        self.attempts_started = 0
        claim = {
            "worker": self.name,
            "queues": self.queues,
            "weights": dict(queues) if isinstance(queues, Mapping) else None,
            "lease": None if lease is None else duration("lease", lease),
        }
        self._app = app
        self._capture_logs = capture_logs
        self._leases = LeaseProcess(Config(app.client.aio._settings, claim, concurrency, seconds("grace", grace)))
        self._attempts: dict[int, Attempt] = {}  # By the numbers that the lease process gives them.
        self._numbers: dict[Execution, int] = {}
        self._threads = _Threads()
        self._has_run = False

    def run(self) -> None:
        """Works until stop is called or, in the main thread, until SIGTERM or SIGINT. A second signal ends the grace period.

        It outlasts outages, and raises CarillonError only if the server rejects its claims permanently.
        """
        with self._stopping_on_signals():
            asyncio.run(self.run_async())

    async def run_async(self) -> None:
        """Is like run, but async tasks use the caller's event loop and signals are left alone. Cancelling it calls stop."""
        if self._has_run:
            raise RuntimeError("a worker runs only once; create another")
        self._has_run = True
        serving = asyncio.create_task(self._serve())
        try:
            await asyncio.shield(serving)
        except asyncio.CancelledError:
            self.stop()
            await serving
            raise

    def stop(self) -> None:
        """Begins a graceful shutdown and returns. A second call ends the grace period. It is safe in any thread and in signal handlers."""
        self._leases.stop()

    async def _serve(self) -> None:
        capture = _LogCapture(self._store_line)
        if self._capture_logs:
            logging.root.addHandler(capture)
        log.info("worker %s is serving the queues %s", self.name, ", ".join(self.queues))
        try:
            await self._leases.run(self._receive)
        finally:
            for attempt in list(self._attempts.values()):
                attempt.interrupt("lease_lost")
            self._threads.close()
            logging.root.removeHandler(capture)

    def _receive(self, message: tuple[Any, ...]) -> None:
        match message:
            case ("start", number, lease):
                self._start(number, lease)
            case ("interrupt", number, reason):
                if attempt := self._attempts.get(number):
                    attempt.interrupt(reason)
            case ("log", level, text):
                log.log(level, "%s", text)

    def _start(self, number: int, lease: Message) -> None:
        def finish(outcome: Message) -> None:
            del self._numbers[self._attempts.pop(number).execution]
            self._leases.send(("finish", number, outcome))

        def send_checkpoint(data: str) -> None:
            self._leases.send_paced(("checkpoint", number, data))

        attempt = self._attempts[number] = Attempt(self._app, lease, finish, send_checkpoint)
        self._numbers[attempt.execution] = number
        self.attempts_started += 1
        attempt.start(contextvars.copy_context(), lambda work: self._threads.run(work, len(self._attempts)))

    def _store_line(self, record: logging.LogRecord, formatter: logging.Handler) -> None:
        if (execution := running.get(None)) and (number := self._numbers.get(execution)) is not None:
            self._leases.send_paced(("line", number, record.created, record.levelno, formatter.format(record)))

    @contextlib.contextmanager
    def _stopping_on_signals(self) -> Iterator[None]:
        pid, last_stop = os.getpid(), -math.inf

        def handle(number: int, frame: object) -> None:
            nonlocal last_stop
            if os.getpid() != pid:  # A process that a task has forked inherits this handler, and must still be able to be terminated.
                signal.signal(number, signal.SIG_DFL)
                signal.raise_signal(number)
            elif time.monotonic() - last_stop >= _SAME_SIGNAL:
                last_stop = time.monotonic()
                self.stop()

        is_main = threading.current_thread() is threading.main_thread()
        previous = {number: signal.signal(number, handle) for number in (signal.SIGINT, signal.SIGTERM) if is_main}
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler)


class _Threads:
    """A pool of daemon threads. Those of ThreadPoolExecutor would keep the process alive for a task that never returns."""

    def __init__(self) -> None:
        self._work: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._count = 0

    def run(self, work: Callable[[], None], threads_needed: int) -> None:
        self._work.put(work)
        if self._count < threads_needed:
            self._count += 1
            threading.Thread(target=self._serve, name=f"carillon-task-{self._count}", daemon=True).start()

    def close(self) -> None:
        for _ in range(self._count):
            self._work.put(None)

    def _serve(self) -> None:
        while work := self._work.get():
            work()


class _LogCapture(logging.Handler):
    """A handler for the root logger."""

    def __init__(self, store: Callable[[logging.LogRecord, logging.Handler], None]) -> None:
        super().__init__()
        self._store = store

    def handle(self, record: logging.LogRecord) -> bool:
        try:
            self._store(record, self)
        except Exception:
            self.handleError(record)
        # An application without handlers expects its warnings on standard error, which the presence of this one would prevent.
        if logging.root.handlers == [self] and logging.lastResort and record.levelno >= logging.lastResort.level:
            logging.lastResort.handle(record)
        return True
