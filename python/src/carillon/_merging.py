"""Lets concurrent enqueues share requests. A Merger belongs to one event loop.

A shared request is only a first try. Every job that it does not create continues with a call of its own, so that the job's errors,
retries and deadline are those of a lone enqueue, whatever its neighbours did.
"""

from __future__ import annotations

import asyncio
import copy
import time
from dataclasses import dataclass

from ._connection import Connection, backoff, send_batch
from ._creates import created_nothing, size_of
from ._wire import Message, batches
from .errors import CarillonError

_FREE_REQUESTS = 2
"""While fewer requests are in flight, a job is sent at once. With only one, two callers would take turns."""
_LINGER = 0.02
"""For at most how many seconds a job waits for one of those requests to end."""
_MAX_BATCH_BYTES = 768 << 10
"""Is below the default limit of common proxies."""


@dataclass(slots=True)
class _Pending:
    request: Message
    size: int
    deadline: float
    outcome: asyncio.Future[Message | CarillonError]


class Merger:
    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._pending: list[_Pending] = []
        self._in_flight = 0
        self._timer: asyncio.TimerHandle | None = None
        self._batches: set[asyncio.Task[None]] = set()

    async def create(self, request: Message) -> Message:
        """Returns the receipt for a CreateJobRequest, or raises CarillonError. A job that is cancelled before it is sent is left out."""
        deadline = time.monotonic() + self._connection.timeout
        if "wait" in request:  # A batch cannot wait for results.
            return await self._connection.call("JobService/CreateJob", request)
        if self._in_flight < _FREE_REQUESTS:
            return await self._create_at_once(request)
        loop = asyncio.get_running_loop()
        self._pending.append(pending := _Pending(request, size_of(request), deadline, loop.create_future()))
        self._timer = self._timer or loop.call_later(min(_LINGER, self._connection.timeout / 10), self._flush)
        outcome = await pending.outcome
        if isinstance(outcome, CarillonError):
            return await self._continue_alone(request, deadline, outcome)
        self._connection.budget.credit(0.1)
        return outcome

    async def _create_at_once(self, request: Message) -> Message:
        """Only the first try counts as in flight, so that other jobs do not wait for this one's backoff."""
        is_counted = True

        def release(*_: object) -> None:
            nonlocal is_counted
            if is_counted:
                is_counted = False
                self._request_ended()

        self._in_flight += 1
        try:
            return await self._connection.call("JobService/CreateJob", request, on_retry=release)
        finally:
            release()

    async def _continue_alone(self, request: Message, deadline: float, failure: CarillonError) -> Message:
        """Even a final error is checked, because a neighbour may have caused it, as an earlier job of the same sequence does."""
        delay = backoff(1, failure.retry_after) if failure.retryable else 0
        if time.monotonic() + delay >= deadline or (failure.retry_after is not None and not self._connection.budget.allows(failure)):
            raise failure
        await asyncio.sleep(delay)
        try:
            return await self._connection.call("JobService/CreateJob", request, timeout=deadline - time.monotonic())
        except CarillonError as error:
            error.not_applied = error.not_applied and failure.not_applied
            raise

    def _request_ended(self) -> None:
        self._in_flight -= 1
        if self._pending and self._in_flight < _FREE_REQUESTS:
            self._flush()

    def _flush(self) -> None:
        if self._timer:
            self._timer.cancel()
        waiting, self._pending, self._timer = self._pending, [], None
        for batch in batches(waiting, lambda pending: pending.size, _MAX_BATCH_BYTES):
            self._in_flight += 1
            self._batches.add(task := asyncio.create_task(self._send(batch)))
            task.add_done_callback(self._batches.discard)

    async def _send(self, batch: list[_Pending]) -> None:
        batch = [pending for pending in batch if not pending.outcome.cancelled()]
        try:
            outcomes = await self._try(batch) if batch else []
        except Exception as error:  # A request is not JSON, for example. Its own call raises that again.
            outcomes = [CarillonError("internal", f"a shared request has failed: {error!r}") for _ in batch]
        finally:
            self._request_ended()
        for pending, outcome in zip(batch, outcomes, strict=True):
            if not pending.outcome.cancelled():
                pending.outcome.set_result(outcome)

    async def _try(self, batch: list[_Pending]) -> list[Message | CarillonError]:
        """Tries other nodes, but leaves any backoff to the jobs.

        One stalled shard delays the whole response, so the jobs keep half of their time. The first job's deadline is the earliest.
        """
        deadline = (time.monotonic() + batch[0].deadline) / 2
        ambiguous = False

        def on_retry(failure: CarillonError, moves_on: bool) -> None:
            nonlocal ambiguous
            ambiguous = ambiguous or not failure.not_applied

        async def send(items: list[Message]) -> Message:
            method, timeout = "JobService/BatchCreateJobs", deadline - time.monotonic()
            return await self._connection.call(method, {"items": items}, timeout=timeout, backs_off=False, on_retry=on_retry)

        def outcome_of(result: Message | CarillonError) -> Message | CarillonError:
            if not isinstance(result, CarillonError):
                return result["receipt"]  # type: ignore[no-any-return]
            error = copy.copy(result)  # The items can share one error.
            error.not_applied = not ambiguous and created_nothing(result)
            return error

        return [outcome_of(result) for result in await send_batch([pending.request for pending in batch], send)]
