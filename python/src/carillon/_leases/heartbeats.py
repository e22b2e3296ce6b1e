"""Renews leases, and sends the logs and checkpoints of running attempts."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Callable

from .._connection import TRY_TIMEOUT, Connection, send_batch
from .._wire import Message, batches
from ..errors import CarillonError
from ..execution import Reason
from .lease import Lease
from .tasks import Tasks

log = logging.getLogger("carillon.worker")

_TICK = 0.1
_LOG_INTERVAL = 1.0
_MAX_LOG_BYTES = 128 << 10
_CHECKPOINT_INTERVAL = 1.0
_CHECKPOINT_TIMEOUT = 3.0
_MAX_CHECKPOINT_BATCH_BYTES = 512 << 10


class Heartbeats:
    """Calls interrupt when the server has cancelled an execution or ended its lease, and otherwise renewed.

    Sends nothing while is_suspended returns True.
    """

    def __init__(
        self,
        connection: Connection,
        worker: str,
        tasks: Tasks,
        interrupt: Callable[[Lease, Reason], None],
        renewed: Callable[[Lease], None],
        is_suspended: Callable[[], bool],
    ) -> None:
        self.leases: set[Lease] = set()
        self._connection = connection
        self._worker = worker
        self._tasks = tasks
        self._interrupt = interrupt
        self._renewed = renewed
        self._is_suspended = is_suspended
        self._is_failing = False

    async def renew_forever(self) -> None:
        while True:
            await asyncio.sleep(_TICK)
            now = time.monotonic()
            if all(lease.next_heartbeat > now for lease in self.leases) or self._is_suspended():
                continue
            # Those that are nearly due share the request. It runs in the background, because it may hang for longer than a short lease.
            due = [lease for lease in self.leases if lease.next_heartbeat <= now + lease.interval / 8]
            for lease in due:
                lease.next_heartbeat = now + lease.interval
            for batch in batches(due, lambda lease: 0, 0):
                self._tasks.start(self._renew(batch))

    async def _renew(self, leases: list[Lease]) -> None:
        sent = time.monotonic()
        items = [{**lease.reference, "workerEnforcesTimeout": lease.timeout < math.inf} for lease in leases]
        results = await self._send(items, min(lease.interval for lease in leases))
        error = None
        for lease, result in zip(leases, results, strict=True):
            if isinstance(result, CarillonError):
                error = result
                lease.next_heartbeat = min(lease.next_heartbeat, time.monotonic() + max(lease.interval / 10, 1))
            elif result.get("status") == "HEARTBEAT_STATUS_LOST":
                self.leases.discard(lease)
                self._interrupt(lease, lease.why_ended())
            else:
                lease.note_renewal(sent)
                if result.get("status") == "HEARTBEAT_STATUS_CANCEL_REQUESTED":
                    self._interrupt(lease, "cancelled")
                else:
                    self._renewed(lease)
        if error and not self._is_failing:
            log.warning("heartbeat failed, retrying until the server responds: %s", error)
        elif self._is_failing and not error:
            log.info("heartbeats are succeeding again")
        self._is_failing = error is not None

    def expedite(self) -> None:
        """Makes all heartbeats due."""
        for lease in self.leases:
            lease.next_heartbeat = -math.inf

    async def send_logs_forever(self) -> None:
        """Lines travel in requests of their own, so that no lease depends on a large one. Attempts take turns."""
        while True:
            await asyncio.sleep(_LOG_INTERVAL)
            waiting = sorted((lease for lease in self.leases if lease.log), key=lambda lease: lease.log_sent)
            if not waiting or self._is_suspended():
                continue
            batch = next(batches(waiting, lambda lease: lease.log.size(), _MAX_LOG_BYTES))
            items: list[Message] = [{**lease.reference, "logs": lease.log.unsent()} for lease in batch]
            for lease, item, result in zip(batch, items, await self._send(items, TRY_TIMEOUT), strict=True):
                lease.log_sent = time.monotonic()
                if isinstance(result, CarillonError):
                    is_done = result.code == "invalid_argument"
                else:  # After the end of a lease, only its completion can add lines.
                    is_done = result.get("status") != "HEARTBEAT_STATUS_LOST"
                if is_done:
                    lease.log.acknowledge(item["logs"][-1]["number"])

    async def send_checkpoints_forever(self, sent: Callable[[], None]) -> None:
        """Makes one request at a time, so that checkpoints are stored in order, and calls sent after each."""
        while True:
            await asyncio.sleep(_TICK)
            now = time.monotonic()
            due = [lease for lease in self.leases if lease.checkpoint and lease.next_checkpoint <= now]
            if not due or self._is_suspended():
                continue
            for batch in batches(due, lambda lease: len(lease.checkpoint or ""), _MAX_CHECKPOINT_BATCH_BYTES):
                items: list[Message] = [{**lease.reference, "progress": lease.checkpoint} for lease in batch]
                for lease in batch:
                    lease.next_checkpoint = now + _CHECKPOINT_INTERVAL
                for lease, item, result in zip(batch, items, await self._send(items, _CHECKPOINT_TIMEOUT), strict=True):
                    if isinstance(result, CarillonError):
                        if result.code != "invalid_argument":
                            continue
                        log.warning("the checkpoint of %s was rejected: %s", lease.id, result)
                    if lease.checkpoint == item["progress"]:
                        lease.checkpoint = None
                sent()

    async def _send(self, items: list[Message], timeout: float) -> list[Message | CarillonError]:
        return await send_batch(
            items, lambda part: self._connection.call("WorkerService/Heartbeat", {"worker": self._worker, "items": part}, timeout=timeout)
        )
