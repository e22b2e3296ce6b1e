"""Decides what must happen between a failure and the task's next step.

The error of a step without a policy is not recorded at once, because the job's next attempt must call the function again if the task does
not catch it. It is recorded before any call that may be a reaction to it, together with its place among the outcomes.

After any failure, the next step also waits for the steps that are in progress, so that a compensation cannot overtake what it undoes. The
other branches that were in a durable call at the failure are bystanders, and continue as usual.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
from collections.abc import Collection

from .requests import Activity, Request, State, StepError
from .waits import is_unread_failure


class Failures:
    def __init__(self) -> None:
        self.unrecorded: list[StepError] = []
        """The errors that the task has received, and whose writes have not begun."""
        self._bystanders: set[object] | None = None  # None unless steps must wait

    def note_received(self, request: Request, others: Collection[Request]) -> None:
        bystanders = {other.branch for other in others} - {None, request.branch}
        self._bystanders = bystanders if self._bystanders is None else self._bystanders - {request.branch}
        if request.error:
            request.error.branch, request.error.bystanders = request.branch, bystanders
            self.unrecorded.append(request.error)

    def admit(self, request: Request) -> None:
        request.follows = list(self.unrecorded)
        is_effect = request.kind in ("run", "child") and request.state is State.NEW
        request.is_deferred = is_effect and self._bystanders is not None and request.branch not in self._bystanders

    def blockers(self, requests: Collection[Request]) -> list[Request]:
        """Returns the steps that the deferred calls must wait for. If there are none, it lets those calls begin."""
        if self._bystanders is None:
            return []
        if not (steps := [request for request in requests if request.kind == "run" and not request.is_deferred]):
            self._bystanders = None
            for request in requests:
                request.is_deferred = False
        return steps

    def due(self, requests: Collection[Request]) -> list[StepError]:
        """Returns the errors that one of the calls may be a reaction to."""
        return [error for error in self.unrecorded if any(_may_react(request, error) for request in requests)]

    def unnoticed(self, activity: Activity) -> StepError | None:
        """Returns an error that has ended its branch while the task waits for something else, so that a suspension would hide it."""
        return next((error for error in self.unrecorded if _has_ended_branch(error) and error.branch not in activity.joined), None)


def _may_react(request: Request, error: StepError) -> bool:
    return error in request.follows and not (request.branch in error.bystanders and _has_ended_branch(error))


def _has_ended_branch(error: StepError) -> bool:
    if isinstance(error.branch, asyncio.Future):
        return is_unread_failure(error.branch)
    if isinstance(error.branch, concurrent.futures.Future):
        return error.branch.done() and error.branch.exception() is not None
    return error.branch is not None  # A plain thread does not reveal how it has ended.
