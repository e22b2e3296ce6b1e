"""Loads and records the journal entries of attempts. All coroutines here run on the clients' event loop."""

from __future__ import annotations

import asyncio
import contextvars
import json
import math
import threading
import time
from collections.abc import Awaitable, Callable
from typing import Any

from .._connection import backoff, item_results, send_batch
from .._node import ServerTooOld
from .._wire import Message, batches, duration, parse_duration
from ..errors import CarillonError

_ERROR_COPY_LEVEL = 6
"""The state machine level from which the server stores the copy of a caught error."""
_MAX_BATCH_BYTES = 3 << 20
_MAX_IN_FLIGHT = 4
_STOP_INTERVAL = 3.0
"""An interrupted attempt waits for the server for one to two of these intervals, in seconds. It must not come to count as stuck."""


class LeaseLost(Exception):
    """The server has ended the attempt's lease."""


class OldServer(Exception):
    """The cluster has to finish its upgrade before it can record an entry."""


class Store:
    """The store of an execution without a server, as in Django's immediate backend. Time passes at once, and no signal arrives.

    Its methods return the API's JournalEntry and JournalStatus.
    """

    has_server = False
    lease_end = math.inf
    """Until when the lease is certain to last, by time.monotonic."""

    def __init__(self) -> None:
        self._order = 0

    async def load(self) -> tuple[list[Message], Message]:
        return [], {}

    async def record(self, item: Message) -> tuple[Message, Message]:
        """Takes a RecordJournalItem without its lease."""
        if "child" in item or ("wait" in item and not item["wait"]["timeout"]):
            raise RuntimeError("children and waits without a timeout need a worker; in a test, use the fixture carillon_server")
        self._order += 1
        kind = next((kind for kind in ("sleep", "wait") if kind in item), "run")
        entry = {"name": item["name"], "kind": f"JOURNAL_KIND_{kind.upper()}", "position": self._order, "finishOrder": self._order}
        entry |= {"state": "JOURNAL_STATE_TIMED_OUT" if kind == "wait" else "JOURNAL_STATE_DONE", **item.get("run", {})}
        if failure := item.get("failure"):
            entry |= {**failure, "state": "JOURNAL_STATE_FAILED", "failures": failure["attempt"]}
            if failure["attempt"] < failure["policy"]["maxAttempts"] and not failure.get("nonRetryable"):
                entry |= {"state": "JOURNAL_STATE_PENDING", "finishOrder": 0}
        return entry, {"lastOrder": self._order, "freeEntries": math.inf, "freeBytes": math.inf}

    async def poll(self, names: list[str], wait: float, known: Message) -> tuple[list[Message], Message]:
        """known has the fields of the request that say which changes of the status end the wait."""
        return [], {}

    async def renew(self) -> None:
        return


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
    """Outlasts outages until the attempt is interrupted. Its methods raise LeaseLost, OldServer or CarillonError."""

    has_server = True

    def __init__(
        self, batcher: Batcher, lease: Message, heartbeat: Message, interrupted: threading.Event, report_lost: Callable[[], None]
    ) -> None:
        self._batcher = batcher
        self._id, self._token = lease["executionId"], lease["leaseToken"]
        self._level, self._has_journal = lease.get("level", 0), lease.get("hasJournal")
        self._length = parse_duration(lease.get("leaseLength", "1s"))
        self._heartbeat = heartbeat
        self.lease_end = lease["confirmAfter"]
        self._interrupted = interrupted
        self._report_lost = report_lost

    async def load(self) -> tuple[list[Message], Message]:
        entries, status, token = list[Message](), dict[str, Any](), ""
        while self._has_journal:
            page = await self._read("LoadJournal", {"pageToken": token or None, "understandsFailures": True})
            entries += page.get("entries", [])
            status = {**page["status"], "lastOrder": (status or page["status"]).get("lastOrder", 0)}
            if not (token := page.get("nextPageToken", "")):
                break
        return entries, status

    async def record(self, item: Message) -> tuple[Message, Message]:
        if "details" in item.get("failure", ()) and self._level < _ERROR_COPY_LEVEL:
            raise OldServer(f"to catch the error of the durable step {item['name']!r}, finish the upgrade of all nodes to version 0.6.0")
        item = {"recordsFailures": True, **item}
        result = await self._persist(lambda: self._batcher.record({"executionId": self._id, "leaseToken": self._token, **item}))
        if result.get("leaseLost"):
            raise self._lost()
        return {**result["entry"], **({} if result.get("duplicate") else item.get("run", {}))}, result["status"]

    async def poll(self, names: list[str], wait: float, known: Message) -> tuple[list[Message], Message]:
        request = {"names": names, "wait": duration("wait", wait), **known}
        response = await self._read("AwaitJournal", request)
        return response.get("entries", []), response["status"]

    async def renew(self) -> None:
        """The lease process renews the lease too, but its news would have to pass through an event loop that the task can block."""

        async def send() -> Message:
            sent = time.monotonic()
            (result,) = item_results((await self._batcher.call("WorkerService/Heartbeat", self._heartbeat))["results"])
            if isinstance(result, CarillonError):
                raise result
            if result.get("status") == "HEARTBEAT_STATUS_LOST":
                raise self._lost()
            self.lease_end = sent + self._length
            return result

        await self._persist(send)

    async def _read(self, method: str, fields: Message) -> Message:
        request = {"id": self._id, "leaseToken": self._token, **{name: value for name, value in fields.items() if value is not None}}
        try:
            return await self._persist(lambda: self._batcher.call(f"JournalService/{method}", request))
        except CarillonError as error:
            raise (self._lost() if error.code == "failed_precondition" else error) from None

    def _lost(self) -> LeaseLost:
        self._report_lost()
        return LeaseLost()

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
            if not error.retryable and error.retry_after is None and not isinstance(error, ServerTooOld):
                raise
            tries += 1
            await asyncio.sleep(backoff(tries, error.retry_after))
