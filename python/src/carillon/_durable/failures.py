"""Decides what must happen between a failure and the task's next step.

The error of a step without a policy is not recorded at once, because the job's next attempt must call the function again if the task does
not catch it. It is recorded before any call that may be a reaction to it, together with its place among the outcomes.

After any failure, every new step or child waits for the steps that were in progress, so that a compensation cannot overtake what it undoes.
The other branches that were at work at the failure are bystanders. They wait too, because they may read the error from another task.
The bystanders then continue first, and the calls of other branches are deferred until their steps and their ordinary work have ended.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
from collections.abc import Collection

from .requests import Activity, Request, State, StepError
from .waits import is_unread_failure


class Failures:
    """The deferred calls wait for at most max_pause seconds of ordinary work in all, because a bystander may be an endless loop."""

    def __init__(self, max_pause: float) -> None:
        self.unrecorded: list[StepError] = []
        """The errors that the task has received, and whose writes have not begun."""
        self._bystanders: set[object] | None = None  # None unless steps must wait
        self._earlier_steps: set[Request] = set()  # those in progress at the latest failure, as long as any of them still is
        self._max_pause = max_pause
        self._paused = 0.0
        self._pause_began: float | None = None

    def note_received(self, request: Request, others: Collection[Request], activity: Activity) -> None:
        queued = request.error.bystanders if request.error else set()
        bystanders = {*(other.branch for other in others), *activity.busy, *queued} - {None, request.branch}
        self._bystanders = bystanders if self._bystanders is None else self._bystanders - {request.branch}
        self._earlier_steps = {other for other in others if other.kind == "run" and not other.is_withheld} - {request}
        if request.error:
            request.error.branch, request.error.bystanders = request.branch, bystanders
            self.unrecorded.append(request.error)

    def admit(self, request: Request) -> None:
        request.follows = list(self.unrecorded)
        if self._bystanders is not None and request.is_handling:
            self._bystanders = self._bystanders - {request.branch}
        is_effect = request.kind in ("run", "child") and request.state is State.NEW
        request.is_deferred = is_effect and self._bystanders is not None and request.branch not in self._bystanders
        request.awaits_earlier_steps = is_effect and bool(self._earlier_steps)

    def blockers(self, requests: Collection[Request], activity: Activity, now: float) -> list[Request]:
        """Returns the steps that withheld calls must wait for. It lets the deferred calls begin when no bystander is at work either."""
        if self._earlier_steps.isdisjoint(requests):
            self._earlier_steps = set()
            for request in requests:
                request.awaits_earlier_steps = False
        if self._bystanders is None:
            return []
        if self._pause_began is not None:
            self._paused += now - self._pause_began
            self._pause_began = None
        if steps := [request for request in requests if request.kind == "run" and not request.is_deferred]:
            return steps
        if self._bystanders.isdisjoint(activity.busy) or self._paused >= self._max_pause:
            self._bystanders, self._paused = None, 0
            for request in requests:
                request.is_deferred = False
        elif any(request.is_deferred for request in requests):
            self._pause_began = now
        return []

    @property
    def is_pausing(self) -> bool:
        """Whether the deferred calls wait only for the ordinary work of a bystander."""
        return self._pause_began is not None

    def due(self, requests: Collection[Request]) -> list[StepError]:
        """Returns the errors that one of the calls may be a reaction to."""
        return [error for error in self.unrecorded if any(_may_react(request, error) for request in requests)]

    def concern_only_siblings(self, requests: Collection[Request]) -> bool:
        """Reports whether some errors are due, but only to calls of other branches that show no sign of having caught them."""
        pairs = [(request, error) for error in self.unrecorded for request in requests if _may_react(request, error)]
        return bool(pairs) and not any(request.is_handling or request.branch in (None, error.branch) for request, error in pairs)

    def unnoticed(self, activity: Activity) -> StepError | None:
        """Returns an error that has ended its branch while the task waits for something else, so that a suspension would hide it."""
        return next((error for error in self.unrecorded if _has_ended_branch(error) and error.branch not in activity.joined), None)


def _may_react(request: Request, error: StepError) -> bool:
    if error not in request.follows:
        return False
    if isinstance(error.branch, asyncio.Future):
        return not is_unread_failure(error.branch)
    return request.is_handling or request.branch not in error.bystanders or not _has_ended_branch(error)


def _has_ended_branch(error: StepError) -> bool:
    if isinstance(error.branch, asyncio.Future):
        return is_unread_failure(error.branch)
    if isinstance(error.branch, concurrent.futures.Future):
        return error.branch.done() and error.branch.exception() is not None
    return error.branch is not None  # A plain thread does not reveal how it has ended.
