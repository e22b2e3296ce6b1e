"""Keeps the jobs of a sequence in order when their creation takes several requests. The server does so within one request."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from ._connection import send_batch
from ._wire import Message
from .errors import CarillonError

SequenceId = tuple[str, str, str]
"""A tenant, a queue and a sequence key."""


def _sequence_of(request: Message) -> SequenceId | None:
    job = request["job"]
    if "sequenceKey" not in job:
        return None
    return str(job.get("tenant", "default")), str(job.get("queue", "default")), str(job["sequenceKey"])


def failed_sequences(requests: list[Message], results: list[Message | CarillonError]) -> set[SequenceId]:
    failed = (request for request, result in zip(requests, results, strict=True) if isinstance(result, CarillonError))
    return {sequence for request in failed if (sequence := _sequence_of(request))}


async def send_in_order(
    requests: list[Message], send: Callable[[list[Message]], Awaitable[Message]], failed_earlier: set[SequenceId]
) -> list[Message | CarillonError]:
    """Is like send_batch, but refuses the jobs of a sequence that has failed, either earlier or in a previous part of a split request."""
    failed = set(failed_earlier)

    async def send_part(part: list[Message]) -> list[Message | CarillonError]:
        allowed = {index: request for index, request in enumerate(part) if _sequence_of(request) not in failed}
        sent = dict(zip(allowed, await send_batch(list(allowed.values()), send, send_part), strict=True)) if allowed else {}
        results = [sent[index] if index in sent else _refusal() for index in range(len(part))]
        failed.update(failed_sequences(part, results))
        return results

    return await send_part(requests)


def _refusal() -> CarillonError:
    return CarillonError("failed_precondition", "not sent, because an earlier job with the same sequence_key failed", not_applied=True)


def to_retry(requests: list[Message], failures: Mapping[int, CarillonError]) -> dict[int, CarillonError]:
    """Returns the indexes of the requests to repeat, each with its cause. In a sequence, the first failure decides for all later ones."""
    first: dict[SequenceId | int, CarillonError] = {}
    causes = {index: first.setdefault(_sequence_of(requests[index]) or index, error) for index, error in failures.items()}
    return {index: cause for index, cause in causes.items() if cause.retryable}
