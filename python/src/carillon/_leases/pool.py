"""Runs attempts in task processes, and keeps a short queue of prefetched jobs in front of them."""

from __future__ import annotations

import asyncio
import signal
import time
from collections import OrderedDict, deque
from collections.abc import Callable
from typing import Any

from .._wire import Message
from ..execution import Reason
from .channel import PoolConfig
from .lease import UNSTARTED, Lease
from .runner import Runner
from .slot import EXIT_TIMEOUT, FORCE_DELAY, Slot, State

_MAX_WAIT = 1.0
"""After this many seconds without a process, or after a tenth of its timeout, a job is released for other workers."""
_WINDOW_SHARE = 0.4
"""The part of that time for which jobs are prefetched."""


class Pool(Runner):
    """Prefetched jobs wait here rather than in a process, so that a crash or a slow task does not affect them.

    Killing the whole worker still costs them an attempt, so a last attempt never waits, and the pool does not prefetch while it gets any.
    """

    lingers = False

    def __init__(self, size: int, config: PoolConfig, handle: Callable[[tuple[Any, ...]], None], changed: Callable[[], None]) -> None:
        super().__init__(handle)
        self.stop_time = FORCE_DELAY + config.kill_after
        self._changed = changed
        self._slots = [Slot(config, handle, self._slot_changed) for _ in range(size)]
        self._idle: dict[Slot, None] = {}  # an ordered set
        self._busy: dict[Slot, float] = {}  # with the times at which their tasks began
        self._waiting: OrderedDict[Lease, Message] = OrderedDict()
        self._window = _MAX_WAIT * _WINDOW_SHARE
        self._recent: deque[float] = deque(maxlen=config.max_prefetch)  # when short tasks ended
        self._started = 0
        self._max_prefetch = config.max_prefetch
        self._jobs_until_prefetch = 0
        # The end of a socket does not reveal an exit, because the processes that a task forks keep it open.
        asyncio.get_running_loop().add_signal_handler(signal.SIGCHLD, self._check)

    def slots(self) -> int:
        return len(self._idle) + len(self._busy)

    def cannot_start(self) -> bool:
        return all(slot.cannot_start for slot in self._slots)

    def prefetch(self) -> int:
        """Expects as many short tasks to end in the next window as in the last."""
        oldest = time.monotonic() - self._window
        while self._recent and self._recent[0] < oldest:
            self._recent.popleft()
        return len(self._recent) if self.slots() and not self._jobs_until_prefetch else 0

    def start(self, lease: Lease, granted: Message) -> None:
        max_wait = min(_MAX_WAIT, lease.timeout / 10)
        self._window = max_wait * _WINDOW_SHARE
        self._waiting[lease] = granted
        lease.set_timer(max_wait, self._release, lease)
        self._dispatch()
        self._jobs_until_prefetch = self._max_prefetch if lease.is_last_chance else max(self._jobs_until_prefetch - 1, 0)
        if lease.is_last_chance and lease in self._waiting:
            self._release(lease)

    def interrupt(self, lease: Lease, reason: Reason) -> None:
        if lease in self._waiting:
            self._release(lease)
        for slot in self._busy:
            if slot.lease is lease:
                slot.interrupt(reason)

    def suspend(self, lease: Lease) -> None:
        for slot in self._busy:
            if slot.lease is lease:
                slot.suspend()

    def drain(self) -> None:
        for lease in list(self._waiting):
            self._release(lease)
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
        began, now = self._busy.pop(slot, None), time.monotonic()
        if slot.state is State.IDLE:
            if began is not None and now - began < self._window:
                self._recent.append(now)
            self._idle[slot] = None
            self._dispatch()
        else:
            self._idle.pop(slot, None)
        self._changed()

    def _dispatch(self) -> None:
        if self._waiting and self._idle:
            (slot, _), (lease, granted) = self._idle.popitem(), self._waiting.popitem(last=False)
            self._busy[slot] = time.monotonic()
            slot.start(lease, granted)
            self._start_timeout(lease)
            self._started += 1
            self._report_started()

    def _release(self, lease: Lease) -> None:
        del self._waiting[lease]
        self._recent.clear()
        self._handle(("finish", lease.number, UNSTARTED))
        self._report_started()

    def _report_started(self) -> None:
        """Avoids waking the worker for each job of a backlog."""
        if not self._waiting or self._started % 100 == 0:
            self._handle(("started", self._started))
