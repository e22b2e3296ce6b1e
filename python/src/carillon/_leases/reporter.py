"""Delivers outcomes in batches."""

from __future__ import annotations

import asyncio
import base64
import logging
from collections.abc import Callable
from dataclasses import dataclass

from .._connection import TRY_TIMEOUT, Connection, backoff, send_batch
from .._node import ServerTooOld, TooLarge
from .._wire import Message, batches, brief_result, to_base64
from ..errors import CarillonError
from .lease import TIMED_OUT, Lease, failure
from .tasks import Tasks

log = logging.getLogger("carillon.worker")

_LINGER = 0.002
_MAX_IN_FLIGHT = 4
_MAX_BATCH_BYTES = 4 << 20
_MAX_EXCHANGE_BYTES = 256 << 10


@dataclass
class Completion:
    lease: Lease
    item: Message
    tries: int = 0
    is_shortened: bool = False
    is_replaced: bool = False

    def size(self) -> int:
        """Estimates the bytes in a request."""
        item = self.item
        text = item["succeeded"].get("result", "") if "succeeded" in item else item.get("failed", {}).get("error", "")
        return 256 + len(text) + (sum(len(line["text"]) + 100 for line in item["logs"]) if "logs" in item else 0)


class Reporter:
    """Retries each outcome until the server has accepted or rejected it, and then calls settled with the new states, if known."""

    def __init__(self, connection: Connection, worker: str, tasks: Tasks, settled: Callable[[list[tuple[Lease, str]]], None]) -> None:
        self._connection = connection
        self._worker = worker
        self._tasks = tasks
        self._settled = settled
        self._hold = 0.0
        self._has_release = False
        self._fresh: list[Completion] = []
        # Retries are kept apart, so that no exchange waits for a shard that is known to be unavailable.
        self._retries: list[Completion] = []
        self._timer: asyncio.TimerHandle | None = None
        self._in_flight = 0

    def report(self, lease: Lease, item: Message) -> None:
        """A release does not wait for an exchange, because another worker could be running its job."""
        self._fresh.append(Completion(lease, item))
        if "released" in item and not self._has_release:
            self._has_release = True
            self._reschedule()
        elif not self._timer:
            self._schedule()

    def hold(self, seconds: float) -> None:
        """Sets how long outcomes wait for the next exchange."""
        was_holding, self._hold = bool(self._hold), seconds
        if was_holding != bool(seconds):
            self._reschedule()

    def take(self) -> list[Completion]:
        """Hands over the outcomes for an exchange. The caller must pass them to resolve or resend."""
        batch = next(batches(self._fresh, Completion.size, _MAX_EXCHANGE_BYTES), [])
        if batch and batch[0].size() > _MAX_EXCHANGE_BYTES:
            return []
        del self._fresh[: len(batch)]
        self._reschedule()
        return batch

    def resend(self, batch: list[Completion]) -> None:
        self._retries += batch
        self._schedule()

    def resolve(self, batch: list[Completion], results: list[Message | CarillonError]) -> None:
        states = []
        for completion, result in zip(batch, results, strict=True):
            if isinstance(result, CarillonError) and _prepare_retry(completion, result):
                completion.tries += 1
                asyncio.get_running_loop().call_later(backoff(completion.tries, result.retry_after), self.resend, [completion])
            else:
                states.append((completion.lease, "" if isinstance(result, CarillonError) else result.get("state", "")))
        self._settled(states)

    def _reschedule(self) -> None:
        if self._timer:
            self._timer.cancel()
            self._timer = None
        self._schedule()

    def _schedule(self) -> None:
        if (self._fresh or self._retries) and not self._timer and self._in_flight < _MAX_IN_FLIGHT:
            delay = self._hold if self._hold and not self._has_release else _LINGER
            self._timer = asyncio.get_running_loop().call_later(delay, self._flush)

    def _flush(self) -> None:
        self._timer, self._has_release = None, False
        for waiting in (self._fresh, self._retries):
            if batch := next(batches(waiting, Completion.size, _MAX_BATCH_BYTES), None):
                del waiting[: len(batch)]
                self._in_flight += 1
                self._tasks.start(self._send(batch))
        self._schedule()

    async def _send(self, batch: list[Completion]) -> None:
        async def complete(items: list[Message]) -> Message:
            return await self._connection.call("WorkerService/Complete", {"worker": self._worker, "items": items}, timeout=2 * TRY_TIMEOUT)

        self.resolve(batch, await send_batch([completion.item for completion in batch], complete))
        self._in_flight -= 1
        self._schedule()


def _prepare_retry(completion: Completion, error: CarillonError) -> bool:
    """Reports whether to try again. An outcome that is rejected as invalid becomes a failure, so that the execution is not left leased."""
    lease, item = completion.lease, completion.item
    if error.code == "invalid_argument" and "logs" in item:
        log.warning("the outcome of %s was rejected, sending it without its log lines: %s", lease.id, error)
        del item["logs"]
    elif isinstance(error, TooLarge) and "succeeded" in item and not completion.is_shortened:  # The work is done, and must not run again.
        log.warning("the outcome of %s was rejected, sending it with a truncated result: %s", lease.id, error)
        item["succeeded"]["result"] = to_base64(brief_result(base64.b64decode(item["succeeded"]["result"])))
        completion.is_shortened = True
    elif error.code == "invalid_argument" and not completion.is_replaced:
        log.warning("the outcome of %s was rejected, reporting the attempt as failed instead: %s", lease.id, error)
        completion.item, completion.is_replaced = {**lease.reference, **failure(f"outcome refused: {error}", {})}, True
    elif isinstance(error, ServerTooOld):
        completion.tries = max(completion.tries, 5)
    elif error.code in ("unauthenticated", "permission_denied") and error.not_applied:  # The denial of a single item is final.
        if completion.tries == 0:
            log.warning("the outcome of %s was denied, retrying until the credentials are accepted: %s", lease.id, error)
        completion.tries = max(completion.tries, 5)
    elif not error.retryable and error.code not in ("internal", "unknown", "canceled", "resource_exhausted"):
        if not item.get("failed", {}).get("error", "").startswith(TIMED_OUT):  # The server has usually ended such an attempt already.
            log.warning("the outcome of %s was rejected: %s", lease.id, error)
        return False
    return True
