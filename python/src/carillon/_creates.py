"""Creates jobs so that no retry can create one twice."""

from __future__ import annotations

import asyncio
import copy
import os
import time
from datetime import datetime

from ._connection import Connection, backoff, mark_ambiguous
from ._sequences import SequenceId, failed_sequences, send_in_order, to_retry
from ._tracing import with_trace
from ._wire import Message, batches, new_job_id, new_key, timestamp, unique_id_prefix
from .errors import CarillonError
from .execution import running

_MAX_BATCH_BYTES = 4 << 20
_REFUSALS = {"invalid_argument", "already_exists", "failed_precondition", "resource_exhausted", "unauthenticated", "permission_denied"}


def create_request(spec: Message, idempotency_key: str | None, create_before: datetime | None) -> Message:
    """Returns a CreateJobRequest that is safe to repeat."""
    if idempotency_key is None and not spec.keys() & {"id", "uniqueKey", "debounceKey"}:
        spec = {**spec, "id": new_job_id()}
    deadline = {"createBefore": timestamp("create_before", create_before)} if create_before else {}
    return {"job": with_trace(spec), "idempotencyKey": idempotency_key or new_key(), **deadline}


def created_nothing(error: CarillonError) -> bool:
    return error.not_applied or (error.code in _REFUSALS and not error.retryable)


def with_identity(error: CarillonError, request: Message) -> CarillonError:
    """Returns the error of a create, with what finds its job if the outcome is unknown."""
    if created_nothing(error):
        return error
    named = copy.copy(error)  # The items of a batch can share one error.
    named.job_id, named.idempotency_key = request["job"].get("id"), request["idempotencyKey"]
    return named


def own_key_error(receipt: Message) -> CarillonError | None:
    """Returns an error if a create did nothing because the caller's own job has the unique key. No job would run after that one."""
    tenant, _, id = _running_job()
    is_own = receipt.get("outcome") == "CREATE_OUTCOME_EXISTS" and (receipt["tenant"], receipt["id"]) == (tenant, id)
    return _own_key_refusal(id) if is_own else None


def refuse_own_key(spec: Message) -> None:
    """Raises the same error without a receipt. A job's id is derived from its unique key and the queue in which it was created.

    A dead letter that was requeued to another queue keeps its id, but no longer holds the key in the first one.
    """
    tenant, queue, id = _running_job()
    is_same_queue = (spec.get("tenant") or "default", spec.get("queue") or "default") == (tenant, queue)
    if (key := spec.get("uniqueKey")) and is_same_queue and id.startswith(unique_id_prefix(queue, key)):
        raise _own_key_refusal(id)


def _running_job() -> tuple[str, str, str]:
    """Returns the tenant, queue and id of the caller's job. The variables are those of a program that `carillon work` runs."""
    if execution := running.get(None):
        return execution.tenant, execution.queue, execution.job_id
    return os.getenv("CARILLON_TENANT", ""), os.getenv("CARILLON_QUEUE", ""), os.getenv("CARILLON_JOB_ID", "")


def _own_key_refusal(id: str) -> CarillonError:
    problem = f"no job was created, because the running job {id} has this unique key itself"
    return CarillonError("failed_precondition", f"{problem}; to run it again later, raise carillon.Snooze", not_applied=True)


async def create_many(connection: Connection, requests: list[Message]) -> list[Message | CarillonError]:
    """Returns a receipt or an error for each request. The client's timeout applies to each batch, and an outage ends the work."""
    results: list[Message | CarillonError] = []
    failed: set[SequenceId] = set()
    for batch in batches(requests, size_of, _MAX_BATCH_BYTES):
        results += await _create_batch(connection, batch, failed)
        failed |= failed_sequences(batch, results[-len(batch) :])
        if isinstance(last := results[-1], CarillonError) and last.retryable:
            unsent = CarillonError(last.code, f"not sent, because an earlier job failed: {last.message}", not_applied=True)
            return results + [unsent] * (len(requests) - len(results))
    return results


def size_of(request: Message) -> int:
    """Estimates the bytes of a CreateJobRequest."""
    job = request["job"]
    return sum(len(part.get("payload", "")) + 512 for part in (job, *job.get("steps", ())))


async def _create_batch(connection: Connection, requests: list[Message], failed: set[SequenceId]) -> list[Message | CarillonError]:
    deadline = time.monotonic() + connection.timeout
    ambiguous = False

    def record(error: CarillonError, moves_on: bool = False) -> None:
        nonlocal ambiguous
        ambiguous = ambiguous or not error.not_applied

    async def send(items: list[Message]) -> Message:
        timeout = deadline - time.monotonic()
        return await connection.call("JobService/BatchCreateJobs", {"items": items}, timeout=timeout, on_retry=record)

    results: dict[int, Message | CarillonError] = {}
    pending, tries = list(range(len(requests))), 0
    while pending:
        tries += 1
        for index, result in zip(pending, await send_in_order([requests[index] for index in pending], send, failed), strict=True):
            results[index] = mark_ambiguous(result) if ambiguous else result
        failures = {index: result for index in pending if isinstance(result := results[index], CarillonError)}
        for failure in failures.values():
            if failure.retryable:
                record(failure)
        causes = to_retry(requests, failures)
        if pending := list(causes):
            slowest = max(causes.values(), key=lambda failure: failure.retry_after or 0)
            delay = backoff(tries, slowest.retry_after)
            if time.monotonic() + delay >= deadline or not connection.budget.allows(slowest):
                break
            await asyncio.sleep(delay)
    return [result if isinstance(result, CarillonError) else result["receipt"] for result in results.values()]
