"""Loads and records the journal entries of attempts. All coroutines here run on the clients' event loop."""

from __future__ import annotations

import asyncio
import contextvars
import json
import threading
from collections.abc import Awaitable, Callable

from ._connection import backoff, send_batch
from ._wire import Message, batches
from .errors import CarillonError

_MAX_BATCH_BYTES = 3 << 20
_MAX_IN_FLIGHT = 4
_STOP_INTERVAL = 3.0
"""An interrupted attempt waits for the server for one to two of these intervals, in seconds. It must not come to count as stuck."""


class LeaseLost(Exception):
    """The server has ended the attempt's lease."""


class Store:
    """The store of an execution without a server, as in Django's immediate backend. Time passes at once, and no signal arrives."""

    has_entries = False

    async def load(self) -> list[Message]:
        return []

    async def record(self, item: Message) -> Message:
        """Takes a RecordJournalItem without its lease, and returns the stored JournalEntry."""
        if "child" in item or ("wait" in item and not item["wait"]["timeout"]):
            raise RuntimeError("children and waits without a timeout need a worker; in a test, use the fixture carillon_server")
        return {"state": "JOURNAL_STATE_TIMED_OUT" if "wait" in item else "JOURNAL_STATE_DONE", **item.get("run", {})}


class Batcher:
    """Lets the attempts of a process share RecordJournal calls. An item waits only while the most calls are in flight."""

    def __init__(self, call: Callable[[str, Message], Awaitable[Message]]) -> None:
        self.call = call
        self._queued: list[tuple[int, Message, asyncio.Future[Message]]] = []  # with their sizes
        self._senders: list[asyncio.Task[None]] = []

    async def record(self, item: Message) -> Message:
        result: asyncio.Future[Message] = asyncio.get_running_loop().create_future()
        self._queued.append((len(json.dumps(item)), item, result))
        self._senders = [sender for sender in self._senders if not sender.done()]
        if len(self._senders) < _MAX_IN_FLIGHT:  # In its caller's context, a sender would write to that attempt's log.
            self._senders.append(contextvars.Context().run(lambda: asyncio.create_task(self._send())))
        return await result

    async def _send(self) -> None:
        while batch := next(batches(self._queued, lambda queued: queued[0], _MAX_BATCH_BYTES), None):
            del self._queued[: len(batch)]
            items = [item for _, item, _ in batch]
            try:
                results = await send_batch(items, lambda part: self.call("JournalService/RecordJournal", {"items": part}))
            except Exception as error:  # Otherwise the attempts would wait for ever.
                results = [CarillonError("internal", repr(error))] * len(batch)
            for (_, _, future), result in zip(batch, results, strict=True):
                if future.cancelled():
                    continue
                if isinstance(result, CarillonError):
                    future.set_exception(result)
                else:
                    future.set_result(result)


class ServerStore(Store):
    """Outlasts outages until the attempt is interrupted. Its methods raise LeaseLost or CarillonError."""

    def __init__(self, batcher: Batcher, lease: Message, interrupted: threading.Event) -> None:
        self.has_entries = bool(lease.get("hasJournal"))
        self._batcher = batcher
        self._id, self._token = lease["executionId"], lease["leaseToken"]
        self._interrupted = interrupted
        self._loading: asyncio.Task[list[Message]] | None = None

    async def load(self) -> list[Message]:
        self._loading = self._loading or asyncio.create_task(self._load())
        return await asyncio.shield(self._loading)

    async def record(self, item: Message) -> Message:
        result = await self._persist(lambda: self._batcher.record({"executionId": self._id, "leaseToken": self._token, **item}))
        if result.get("leaseLost"):
            raise LeaseLost
        return {**result["entry"], **({} if result.get("duplicate") else item.get("run", {}))}

    async def _load(self) -> list[Message]:
        request, entries = {"id": self._id, "leaseToken": self._token}, []
        while True:
            try:
                page = await self._persist(lambda: self._batcher.call("JournalService/LoadJournal", request))
            except CarillonError as error:
                raise (LeaseLost() if error.code == "failed_precondition" else error) from None
            entries += page.get("entries", [])
            if not page.get("nextPageToken"):
                return entries
            request["pageToken"] = page["nextPageToken"]

    async def _persist(self, send: Callable[[], Awaitable[Message]]) -> Message:
        sending, is_last_interval = asyncio.create_task(_resend(send)), False
        try:
            while not is_last_interval:
                is_last_interval = self._interrupted.is_set()
                await asyncio.wait([sending], timeout=_STOP_INTERVAL)
                if sending.done():
                    return sending.result()
        finally:
            sending.cancel()
        raise CarillonError("unavailable", "the attempt was interrupted before the server responded")


async def _resend(send: Callable[[], Awaitable[Message]]) -> Message:
    tries = 0
    while True:
        try:
            return await send()
        except CarillonError as error:
            if not error.retryable and error.retry_after is None:
                raise
            tries += 1
            await asyncio.sleep(backoff(tries, error.retry_after))
