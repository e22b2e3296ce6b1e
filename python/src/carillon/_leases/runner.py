"""Where the attempts of a lease process run."""

from __future__ import annotations

import abc
from collections.abc import Callable
from typing import Any

from .._wire import Message
from ..execution import Reason
from .lease import Lease


class Runner(abc.ABC):
    """Reports to handle, with the messages that the package describes. The defaults are those of a runner without processes."""

    stop_time = 0.0
    """The seconds after an interruption within which the runner stops a task by itself."""
    lingers = True
    """Whether free slots briefly wait for the others, to share a claim."""

    def __init__(self, handle: Callable[[tuple[Any, ...]], None]) -> None:
        self._handle = handle

    @abc.abstractmethod
    def slots(self) -> int:
        """Returns how many tasks can run at present."""

    @abc.abstractmethod
    def start(self, lease: Lease, granted: Message) -> None:
        """Is called only while a slot is free."""

    @abc.abstractmethod
    def interrupt(self, lease: Lease, reason: Reason) -> None: ...

    @abc.abstractmethod
    def suspend(self, lease: Lease) -> None:
        """Asks a task that is lingering in a durable call to give up its slot."""

    def cannot_start(self) -> bool:
        """Reports whether all its processes have failed to start."""
        return False

    def report_starts(self) -> None:
        """Updates the worker's count of attempts, unless the worker starts them itself."""
        return

    def drain(self) -> None:
        """Lets each process exit after its task."""
        return

    async def wait_closed(self) -> None:
        return

    def kill(self) -> None:
        return

    def _start_timeout(self, lease: Lease) -> None:
        lease.set_timer(lease.timeout, self._handle, ("timeout", lease.number))


class InWorker(Runner):
    """Runs attempts in the worker's threads and on its event loop."""

    def __init__(self, concurrency: int, send: Callable[..., None], handle: Callable[[tuple[Any, ...]], None]) -> None:
        super().__init__(handle)
        self._concurrency = concurrency
        self._send = send

    def slots(self) -> int:
        return self._concurrency

    def start(self, lease: Lease, granted: Message) -> None:
        self._start_timeout(lease)
        self._send("start", lease.number, granted)

    def interrupt(self, lease: Lease, reason: Reason) -> None:
        self._send("interrupt", lease.number, reason)

    def suspend(self, lease: Lease) -> None:
        self._send("suspend", lease.number)
