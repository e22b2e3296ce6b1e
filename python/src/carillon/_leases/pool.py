"""Runs attempts in task processes."""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Callable
from typing import Any

from .._wire import Message
from ..execution import Reason
from .channel import PoolConfig
from .lease import Lease
from .runner import Runner
from .slot import EXIT_TIMEOUT, FORCE_DELAY, Slot, State


class Pool(Runner):
    """Calls changed when it has gained or lost an idle slot, unless that follows from the end of an attempt."""

    lingers = False

    def __init__(self, size: int, config: PoolConfig, handle: Callable[[tuple[Any, ...]], None], changed: Callable[[], None]) -> None:
        super().__init__(handle)
        self.stop_time = FORCE_DELAY + config.kill_after
        self._changed = changed
        self._slots = [Slot(config, handle, self._slot_changed) for _ in range(size)]
        self._idle: dict[Slot, None] = {}  # an ordered set
        self._busy: set[Slot] = set()
        self._started = self._reported = 0
        # The end of a socket does not reveal an exit, because the processes that a task forks keep it open.
        asyncio.get_running_loop().add_signal_handler(signal.SIGCHLD, self._check)

    def slots(self) -> int:
        return len(self._idle) + len(self._busy)

    def cannot_start(self) -> bool:
        return all(slot.cannot_start for slot in self._slots)

    def start(self, lease: Lease, granted: Message) -> None:
        slot, _ = self._idle.popitem()
        self._busy.add(slot)
        slot.start(lease, granted)
        self._start_timeout(lease)
        self._started += 1

    def report_starts(self) -> None:
        if self._reported < self._started:
            self._reported = self._started
            self._handle(("started", self._started))

    def interrupt(self, lease: Lease, reason: Reason) -> None:
        for slot in self._busy:
            if slot.lease is lease:
                slot.interrupt(reason)

    def suspend(self, lease: Lease) -> None:
        for slot in self._busy:
            if slot.lease is lease:
                slot.suspend()

    def drain(self) -> None:
        self._idle.clear()
        for slot in self._slots:
            slot.close()

    async def wait_closed(self) -> None:
        deadline = time.monotonic() + EXIT_TIMEOUT
        while time.monotonic() < deadline and any(slot.state is not State.ABSENT for slot in self._slots):
            await asyncio.sleep(0.01)
        self.kill()

    def kill(self) -> None:
        for slot in self._slots:
            slot.kill()

    def _check(self) -> None:
        for slot in self._slots:
            slot.check()

    def _slot_changed(self, slot: Slot) -> None:
        if slot.state is State.IDLE:
            self._idle[slot] = None
        else:
            self._idle.pop(slot, None)
        if slot in self._busy:
            self._busy.remove(slot)
        else:
            self._changed()
