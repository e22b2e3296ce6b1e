"""Keeps one task process alive, and replaces it when it has crashed, was interrupted or has reached a limit."""

from __future__ import annotations

import asyncio
import enum
import logging
import math
import time
from collections.abc import Callable
from typing import Any

from .. import _sources
from .._wire import Message
from ..execution import Reason
from .channel import PoolConfig, StartFailed
from .lease import UNSTARTED, Lease, failure
from .task_process import TaskProcess

log = logging.getLogger("carillon.worker")

# All in seconds.
FORCE_DELAY = 2.0
"""How long a task that was asked to stop has to return, before Interrupted is raised in it."""
_TIMEOUT_FORCE_DELAY = 0.5
EXIT_TIMEOUT = 5.0
_START_TIMEOUT = 300.0
_RESTART_DELAYS = (1, 2, 4, 8)
"""Importing the app may fail briefly, for example while its database restarts."""
_MIN_LIFETIME = 10.0
"""A process that dies this soon after it was ready, without a task, has failed to start."""


class State(enum.Enum):
    ABSENT = enum.auto()
    STARTING = enum.auto()
    IDLE = enum.auto()
    BUSY = enum.auto()
    INTERRUPTED = enum.auto()
    """The outcome is reported only when the process and its subprocesses have been killed, so that no retry runs beside them."""
    EXITING = enum.auto()


class Slot:
    """Passes the messages of attempts to handle, and calls changed when it has become idle or has lost its process.

    changed comes before the attempt's "finish", which may start the next job.
    """

    _process: TaskProcess  # except while ABSENT
    lease: Lease  # while BUSY or INTERRUPTED
    _granted: Message  # likewise

    def __init__(self, config: PoolConfig, handle: Callable[[tuple[Any, ...]], None], changed: Callable[[Slot], None]) -> None:
        self.state = State.ABSENT
        self.cannot_start = False
        """Whether the last process has failed to start."""
        self._config = config
        self._handle = handle
        self._changed = changed
        self._timer: asyncio.TimerHandle | None = None
        self._outcome: Message | None = None  # of an interrupted task that has returned
        self._start_error = ""
        self._tasks = self._failed_starts = 0
        self._ready_time = -math.inf
        self._is_closed = False
        self._after(0, self._spawn)

    def start(self, lease: Lease, granted: Message) -> None:
        self.state, self.lease, self._outcome = State.BUSY, lease, None
        self._granted = granted
        self._tasks += 1
        self._process.send("start", lease.number, granted)

    def interrupt(self, reason: Reason) -> None:
        if self.state is State.BUSY:
            self.state = State.INTERRUPTED
            self._process.control("interrupt", reason)
            self._after(_TIMEOUT_FORCE_DELAY if reason == "timeout" else FORCE_DELAY, self._force)

    def _force(self) -> None:
        if self._config.kill_after:
            self._process.force()
        self._after(self._config.kill_after, self._process.kill)

    def suspend(self) -> None:
        if self.state is State.BUSY:
            self._process.control("suspend")

    def close(self) -> None:
        """Ends the process after its task, and starts no other."""
        self._is_closed = True
        if self.state is State.IDLE:
            self._retire()
        elif self.state is State.STARTING:
            self.kill()
        elif self.state is State.BUSY:
            self._process.control("stopping")

    def kill(self) -> None:
        if self.state is not State.ABSENT:
            self._process.kill()

    def check(self) -> None:
        """Deals with the exit of the process, if it has exited."""
        if self.state is State.ABSENT or not self._process.has_exited():
            return
        ending = self._process.close()
        state, self.state = self.state, State.ABSENT
        self._after(0, self._spawn)
        self._changed(self)
        if state is State.STARTING or (not self._tasks and time.monotonic() - self._ready_time < _MIN_LIFETIME):
            self._start_failed(self._start_error or f"it {ending}\n{self._process.stack}".strip())
        else:
            self._failed_starts = 0
            if state is State.IDLE:
                log.warning("the idle task process %d %s", self._process.pid, ending)
            elif state is not State.EXITING:
                self._handle(("finish", self.lease.number, self._outcome or self._outcome_of_death(ending)))

    def _outcome_of_death(self, ending: str) -> Message:
        if self._process.has_unread_input and not self.lease.reason:  # It died before the task began.
            return UNSTARTED
        error = f"the task's process was killed ({self.lease.reason})" if self.lease.reason else f"the task's process {ending}"
        text = f"{self.lease} failed: {error}\n{self._process.stack}".strip()
        log.warning("%s", text)
        if self._config.capture_logs:
            self.lease.log.add(time.time(), logging.WARNING, text)
        if self.lease.reason:
            error_type = _sources.TIMEOUT_TYPE if self.lease.reason == "timeout" else "carillon.Interrupted"
        else:
            error_type = self._process.fatal_signal() or "SystemExit"
        place = _sources.location(_sources.frames_in(self._process.stack), self._config.packages)
        outcome = failure(error, _sources.origin(error_type, place))
        self._handle(("killed", self._granted, outcome["failed"]))
        return outcome

    def _spawn(self) -> None:
        if self._is_closed:
            return
        try:
            self._process = TaskProcess(self._config.interpreter_flags, self._receive)
        except OSError as error:
            return self._start_failed(str(error))
        self.state, self._tasks, self._start_error = State.STARTING, 0, ""
        self._process.send("setup", self._config.setup, self._config.max_memory < math.inf)
        self._after(_START_TIMEOUT, lambda: self._receive(("failed", f"importing the app took more than {_START_TIMEOUT:.0f} seconds")))

    def _start_failed(self, why: str) -> None:
        if self._is_closed:
            return
        self.cannot_start = True
        if self._ready_time == -math.inf or self._failed_starts == len(_RESTART_DELAYS):
            self._is_closed = True
            self._handle(("fatal", StartFailed(f"a task process cannot start: {why}")))
        else:
            log.warning("a task process cannot start, retrying: %s", why)
            self._after(_RESTART_DELAYS[self._failed_starts], self._spawn)
            self._failed_starts += 1

    def _receive(self, message: tuple[Any, ...]) -> None:
        match message:
            case ("flushing", outcome):
                self._outcome = outcome
            case ("finish", outcome, _) if self.state is State.INTERRUPTED:
                self._outcome = outcome
                self._process.kill()
            case ("finish", outcome, memory):
                self._finished(outcome, memory)
            case ("ready", memory):
                if memory > self._config.max_memory and self._ready_time == -math.inf:
                    log.warning("a new task process has %d MiB, more than max_memory_per_process, so each runs only one task", memory >> 20)
                self._cancel_timer()
                self.cannot_start = False
                self.state, self._ready_time = State.IDLE, time.monotonic()
                self._changed(self)
            case ("failed", why):
                self._start_error = why
                self._process.kill()
            case _:
                self._handle(message)

    def _finished(self, outcome: Message, memory: int) -> None:
        self.state = State.IDLE
        if memory > self._config.max_memory:
            log.info("replacing the task process %d, which uses %d MiB after %s", self._process.pid, memory >> 20, self.lease)
        if memory > self._config.max_memory or self._tasks >= self._config.max_tasks or self._is_closed:
            self._retire()
        self._changed(self)
        self._handle(("finish", self.lease.number, outcome))

    def _retire(self) -> None:
        self.state = State.EXITING
        self._process.end_input()
        self._after(EXIT_TIMEOUT, self._process.kill)

    def _after(self, delay: float, action: Callable[[], None]) -> None:
        self._cancel_timer()
        self._timer = asyncio.get_running_loop().call_later(delay, action)

    def _cancel_timer(self) -> None:
        if self._timer:
            self._timer.cancel()
