"""The lease process's main program: it fills the worker's slots, relays messages, and shuts down gracefully."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import math
import os
import socket
import sys
import time
from collections.abc import AsyncIterator, Callable
from typing import Any

from .._connection import Connection
from .._wire import Message
from ..errors import CarillonError
from ..execution import Reason
from .channel import Config, frame, receive
from .claims import Claims
from .heartbeats import Heartbeats
from .lease import Lease
from .reporter import Reporter
from .tasks import Tasks

log = logging.getLogger("carillon.worker")

_INTERRUPT_WAIT = 3.0
"""How many seconds interrupted tasks have to return at shutdown before their jobs are released without them."""
_DRAIN_TIMEOUT = 10.0
"""For at least how many seconds a stopping worker retries its last outcomes."""
_CHECKPOINT_WAIT = 5.0
"""For at most how many seconds an outcome waits for its attempt's last checkpoint to be stored."""
_MAX_UNREPORTED = 1000
"""Claims pause while this many outcomes are waiting for the server."""


class _Parent(logging.Handler):
    """The worker's process. As a log handler, it passes records on to the application's logging."""

    def __init__(self, pid: int, writer: asyncio.StreamWriter) -> None:
        super().__init__()
        self._pid = pid
        self._writer = writer
        self._outgoing: list[tuple[Any, ...]] = []

    def send(self, *message: Any) -> None:
        if not self._outgoing:
            asyncio.get_running_loop().call_soon(self._write)
        self._outgoing.append(message)

    def _write(self) -> None:
        self._writer.write(frame(self._outgoing))
        self._outgoing = []

    def emit(self, record: logging.LogRecord) -> None:
        self.send("log", record.levelno, record.getMessage())

    async def watch(self) -> None:
        """Exits when the parent is gone. The end of the input does not suffice, because processes that tasks fork keep that open."""
        while os.getppid() == self._pid:
            await asyncio.sleep(0.2)
        os._exit(0)

    def is_suspended(self) -> bool:
        """Reports whether the parent was stopped by a signal, in which case its leases should expire. Only Linux reveals that."""
        try:
            with open(f"/proc/{self._pid}/stat", "rb") as stat:
                return stat.read().rpartition(b") ")[2].startswith(b"T")
        except OSError:
            return False


class _Manager:
    def __init__(self, config: Config, parent: _Parent, tasks: Tasks) -> None:
        connection = Connection(config.settings)
        self._config = config
        self._parent = parent
        self._tasks = tasks
        self._reporter = Reporter(connection, config.claim["worker"], tasks, self._settled)
        self._heartbeats = Heartbeats(connection, config.claim["worker"], tasks, self._interrupt, parent.is_suspended)
        self._claims = Claims(connection, config, self._reporter)
        self._numbers = itertools.count()
        self._running: dict[int, Lease] = {}
        self._unreported: set[Lease] = set()
        self._stops = 0
        self._error: CarillonError | None = None
        self._waiters: dict[asyncio.Future[None], Callable[[], object]] = {}

    async def run(self, messages: AsyncIterator[tuple[Any, ...]]) -> None:
        self._tasks.start(self._receive(messages))
        self._tasks.start(self._heartbeats.renew_forever())
        self._tasks.start(self._heartbeats.send_logs_forever())
        self._tasks.start(self._heartbeats.send_checkpoints_forever(self._notify))
        claiming = self._tasks.start(self._fill_slots())
        await self._wait_until(lambda: self._stops or self._error)
        claiming.cancel()
        await asyncio.wait([claiming])
        await self._shut_down()
        self._parent.send("exit", self._error)

    async def _receive(self, messages: AsyncIterator[tuple[Any, ...]]) -> None:
        async for message in messages:
            match message:
                case ("finish", number, outcome) if number in self._running:
                    self._finish(self._running[number], outcome)
                case ("line", number, created, level, text) if number in self._running:
                    self._running[number].log.add(created, level, text)
                case ("checkpoint", number, data) if number in self._running:
                    self._running[number].checkpoint = data
                case ("stop",):
                    self._stops += 1
                    self._notify()
        os._exit(0)

    async def _fill_slots(self) -> None:
        while True:
            await self._wait_until(lambda: len(self._running) < self._config.concurrency and len(self._unreported) < _MAX_UNREPORTED)
            if self._claims.linger:
                await self._wait_until(lambda: not self._running, self._claims.linger)
            while self._parent.is_suspended():  # Every further lease would expire, and bring its job closer to being a dead letter.
                await asyncio.sleep(0.2)
            try:
                response, was_repeated = await self._claims.claim(self._config.concurrency - len(self._running))
            except CarillonError as error:
                self._error = error
                self._notify()
                return
            for granted in response.get("leases", ()):
                self._start(granted, was_repeated)
            if response.get("heartbeatNow"):
                self._heartbeats.expedite()

    def _start(self, granted: Message, was_repeated: bool) -> None:
        lease = Lease(next(self._numbers), granted)
        if was_repeated:  # The lease may date from the claim's first try.
            lease.next_heartbeat = -math.inf
        if lease.attempt_deadline < math.inf:
            lease.timer = asyncio.get_running_loop().call_later(
                lease.attempt_deadline - time.monotonic(), self._interrupt, lease, "timeout"
            )
        self._running[lease.number] = lease
        self._heartbeats.leases.add(lease)
        self._parent.send("start", lease.number, granted)

    def _interrupt(self, lease: Lease, reason: Reason) -> None:
        if lease.number in self._running and (lease.reason is None or reason == "timeout"):
            lease.reason = lease.reason or reason
            self._parent.send("interrupt", lease.number, reason)

    def _finish(self, lease: Lease, outcome: Message) -> None:
        """Reports even an attempt whose lease is lost. The server rejects that, but records it and stores its log."""
        self._running.pop(lease.number, None)
        if lease.timer:
            lease.timer.cancel()
        self._unreported.add(lease)
        item = lease.completion(outcome)
        if lease.checkpoint and lease in self._heartbeats.leases:
            self._tasks.start(self._report_after_checkpoint(lease, item))
        else:
            self._reporter.report(lease, item)
        self._notify()

    async def _report_after_checkpoint(self, lease: Lease, item: Message) -> None:
        lease.next_checkpoint = -math.inf
        await self._wait_until(lambda: not lease.checkpoint, _CHECKPOINT_WAIT)
        self._reporter.report(lease, item)

    def _settled(self, lease: Lease) -> None:
        self._unreported.remove(lease)
        self._heartbeats.leases.discard(lease)
        self._notify()

    async def _shut_down(self) -> None:
        self._claims.stop_exchanging()
        recovery = self._tasks.start(self._release_interrupted_claim())
        if self._running:
            log.info("stopping: %d running tasks have %g seconds to finish", len(self._running), self._config.grace)
        grace_end = time.monotonic() + self._config.grace
        await self._wait_until(lambda: not self._running or self._stops > 1, self._config.grace)
        for lease in self._running.values():
            self._interrupt(lease, "shutdown")
        await self._wait_until(lambda: not self._running, _INTERRUPT_WAIT)
        for lease in list(self._running.values()):
            log.warning("releasing %s, although its task has not returned", lease.id)
            self._finish(lease, {"released": {}})
        await recovery
        drain_end = time.monotonic() + _DRAIN_TIMEOUT
        await self._wait_until(lambda: not self._unreported or self._stops > 1, grace_end - time.monotonic())
        await self._wait_until(lambda: not self._unreported, drain_end - time.monotonic())
        for lease in self._unreported:
            log.warning("the outcome of %s was not delivered, so the attempt will count as lost when its lease expires", lease.id)

    async def _release_interrupted_claim(self) -> None:
        for granted in await self._claims.recover():
            self._finish(Lease(next(self._numbers), granted), {"released": {}})

    async def _wait_until(self, condition: Callable[[], object], timeout: float | None = None) -> None:
        if condition():
            return
        waiter = asyncio.get_running_loop().create_future()
        self._waiters[waiter] = condition
        try:
            await asyncio.wait([waiter], timeout=timeout)
        finally:
            del self._waiters[waiter]

    def _notify(self) -> None:
        for waiter, condition in self._waiters.items():
            if not waiter.done() and condition():
                waiter.set_result(None)


async def _serve(output: int, parent_pid: int) -> None:
    reader = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin.buffer)
    _, writer = await asyncio.open_connection(sock=socket.socket(fileno=output))
    parent, tasks, messages = _Parent(parent_pid, writer), Tasks(), receive(reader)
    logging.getLogger("carillon").addHandler(parent)
    logging.getLogger("carillon").setLevel(logging.INFO)
    tasks.start(parent.watch())
    with contextlib.suppress(StopAsyncIteration):
        _, config = await anext(messages)
        tasks.start(_Manager(config, parent, tasks).run(messages))
        await tasks.failure  # The worker ends this process when it has read the last message.


def main(output: int, parent_pid: int) -> None:
    asyncio.run(_serve(output, parent_pid))
