"""Decides which durable calls raise the cancellation of an attempt.

Once the journal has a cancellation, no call begins and no wait receives an outcome that came after it. These calls are held. When the
functions in progress have been delivered and only held calls are left, the attempt records their names as the interruption. That is
released like any outcome, and the named calls raise Cancelled, one at a time.

A step that the task calls after it has seen a failure may be a compensation, so it is not held.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection

from ..errors import Cancelled
from .entries import Entries
from .journal import Journal
from .requests import Request, State


class Cancellation:
    def __init__(self, journal: Journal, entries: Entries) -> None:
        self.is_recording = False
        self._journal = journal
        self._entries = entries
        self._is_released = False
        self._owed: list[str] = []  # the names in the interruption that no call had when it was released
        self._raised: list[Cancelled] = []  # until the task has reacted with another call

    @property
    def position(self) -> float:
        """The cancellation's order, which is infinite unless the task has yet to receive it."""
        return self._entries.cancellation["position"] if self._entries.cancellation and not self._is_released else math.inf

    @property
    def order(self) -> float:
        """The same for the interruption."""
        return self._entries.interruption["finishOrder"] if self._entries.interruption and not self._is_released else math.inf

    def stops(self, request: Request) -> bool:
        """Reports whether a call may neither add its entry nor call its function until the interruption is released."""
        return self.position < math.inf and (not request.may_compensate or self.is_recording or self.order < math.inf)

    def name_of(self, request: Request) -> str:
        """Returns a call's name in an interruption. That of a call for results is its first unfinished child."""
        position = (self._entries.cancellation or {}).get("position", 0)
        unfinished = (name for name in request.children if (self._entries.by_name[name].get("finishOrder") or math.inf) > position)
        return next(unfinished, request.name)

    def match(self, requests: Collection[Request]) -> tuple[list[Request], list[str]]:
        """Returns the calls that the interruption names, in its order, and the names that none has."""
        by_name, named, missing = defaultdict[str, list[Request]](list), list[Request](), list[str]()
        for request in requests:
            by_name[self.name_of(request)].append(request)
        for name in (self._entries.interruption or {}).get("interrupted", ()):
            if by_name[name]:
                named.append(by_name[name].pop(0))
            else:
                missing.append(name)
        return named, missing

    def release(self, requests: Collection[Request]) -> None:
        """Marks the calls that raise. If one is missing, a deployment may have renamed it, so those without an entry raise too."""
        named, self._owed = self.match(requests)
        self._is_released = True
        for request in requests:
            request.precedes_cancellation = True
            if self._owed and request.state is State.NEW and not request.may_compensate:
                request.cancelled_order = -1
        for order, request in enumerate(named, start=-len(named) - 1):
            request.cancelled_order = order

    def admit(self, request: Request) -> None:
        """Marks a new call if it has come too late for the release of an interruption that names it."""
        request.may_compensate = request.kind == "run" and self._journal.has_seen_failure
        if self._owed and (name := self.name_of(request)) in self._owed:
            self._owed.remove(name)
            request.cancelled_order = -1

    def error_for(self, request: Request) -> Cancelled:
        self._raised.append(Cancelled(f"the job was cancelled at the durable step {self.name_of(request)!r}"))
        return self._raised[-1]

    def repeat_if_unnoticed(self, requests: Collection[Request]) -> bool:
        """Marks the task's next call if Cancelled has only ended branches that nothing has read, as asyncio.wait allows."""
        if not self._raised or any(request.cancelled_order for request in requests):
            return False
        if not (later := [request for request in requests if not request.precedes_cancellation and not request.may_compensate]):
            return False
        loops = self._journal.loops.copy().values()
        is_unnoticed = all(any(branches.cancellations.is_unread(error) for branches in loops) for error in self._raised)
        self._raised.clear()
        if is_unnoticed:
            later[0].cancelled_order = -1
        return is_unnoticed
