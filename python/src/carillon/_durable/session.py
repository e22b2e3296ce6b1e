"""An attempt's requests to the server, and what their responses add to its entries."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from typing import Any

from .._node import TooLarge
from .._wire import Message
from ..errors import CarillonError
from .entries import Entries, kind_of
from .journal import Failure, Journal
from .requests import Request, State
from .store import LeaseLost, OldServer, Store

_EARLY_RESPONSE_PAUSE = 0.05


class Session:
    """Its methods start requests and return. It calls changed after each response, and passes errors to the journal."""

    def __init__(self, journal: Journal, store: Store, changed: Callable[[], None]) -> None:
        self.entries = Entries()
        self.recording: dict[Request, int] = {}
        """The calls whose items are on their way, with the last order that was known when they were sent."""
        self.unchecked: set[str] = set()
        """The sleeps and waits of earlier attempts. They may have ended, because the server finishes them only on request."""
        self._journal = journal
        self._store = store
        self._changed = changed
        self._tasks: set[asyncio.Task[None]] = set()
        self._poll: asyncio.Task[None] | None = None
        self._polled: set[str] = set()
        self._is_long_poll = False
        self._renewal: asyncio.Task[None] | None = None

    async def load(self) -> None:
        async def load() -> None:
            entries, status = await self._store.load()
            if status:
                self.entries.update(entries, status)
            self.unchecked = {name for name, entry in self.entries.by_name.items() if kind_of(entry) in ("sleep", "wait")}

        await self._guard("reading the journal", load)

    def record(self, request: Request, item: Message) -> None:
        async def record() -> None:
            try:
                entry, status = await self._store.record({"name": request.name, **item})
                self.entries.update([entry], status)
                self._journal.has_recorded = True
            finally:
                request.state = State.RECORDED if request.name in self.entries.by_name else State.NEW
                del self.recording[request]

        request.state = State.RECORDING
        self.recording[request] = self.entries.last_order
        self._start(f"the durable step {request.name!r}" if request.name else "recording the interrupted calls", record)

    def record_interruption(self, names: list[str]) -> None:
        self.record(Request("results", ""), {"interruption": {"names": names}})  # The write belongs to no call.

    def poll(self, names: list[str], wait: float) -> None:
        """Asks for the outcomes of pending entries, unless the request in progress will do."""

        async def poll() -> None:
            began = time.monotonic()
            known = {"knowsCancellation": self.entries.cancellation is not None, "watchesMustSuspend": not self.entries.must_suspend}
            entries, status = await self._store.poll(names, wait, known)
            self.entries.update(entries, status, names)
            self.unchecked.difference_update(names)
            if not entries and "cancellation" not in status and time.monotonic() - began < wait / 2:  # as from a node that shuts down
                await asyncio.sleep(_EARLY_RESPONSE_PAUSE)

        if self._poll and not self._poll.done() and (not self._is_long_poll or (wait and self._polled.issuperset(names))):
            return
        self.stop_polling()
        self._polled, self._is_long_poll = set(names), wait > 0
        self._poll = self._start(f"the durable step {names[0]!r}", poll)

    def stop_polling(self) -> None:
        if self._poll:
            self._poll.cancel()
            self._poll = None

    def has_lease(self) -> bool:
        """Reports whether the lease is certain not to have ended. Otherwise it asks the server."""
        if time.monotonic() < self._store.lease_end:
            return True
        if not self.is_renewing:
            self._renewal = self._start("renewing the lease", self._store.renew)
        return False

    @property
    def is_renewing(self) -> bool:
        return bool(self._renewal and not self._renewal.done())

    def _start(self, action: str, request: Callable[[], Coroutine[Any, Any, None]]) -> asyncio.Task[None]:
        task = asyncio.create_task(self._guard(action, request))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _guard(self, action: str, request: Callable[[], Coroutine[Any, Any, None]]) -> None:
        try:
            await request()
        except LeaseLost:
            self._journal.note_failure(Failure.INTERRUPTED, "the lease was lost")
        except OldServer as error:
            self._journal.note_failure(Failure.OLD_SERVER, str(error))
        except Exception as error:
            is_invalid = isinstance(error, CarillonError) and error.code == "invalid_argument" and not isinstance(error, TooLarge)
            self._journal.note_failure(Failure.PERMANENT if is_invalid else Failure.RETRYABLE, f"{action} failed: {error}")
        self._changed()
