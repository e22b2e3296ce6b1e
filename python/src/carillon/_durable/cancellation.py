"""Decides which durable calls raise the cancellation of an attempt.

Once the journal has a cancellation, no call begins and no wait receives an outcome that came after it. These calls are held. When the
functions in progress have been delivered and only held calls are left, the attempt records their names as the interruption. That is
released like any outcome, and the named calls raise Cancelled, one at a time.

A step that the task calls after it has seen a failure may be a compensation, so it is not held. Apart from such steps, only the
cleanup makes calls after the interruption. Any other call raises Cancelled again.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection

from ..errors import Cancelled
from .entries import Entries
from .journal import Journal
from .requests import Request


class Cancellation:
    def __init__(self, journal: Journal, entries: Entries) -> None:
        self.is_recording = False
        self._journal = journal
        self._entries = entries
        self._is_released = False
        self._owed: list[str] = []  # the names in the interruption that no call had when it was released
        self._is_unrestricted = False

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
        """Marks the calls that raise. Those that the interruption does not name came too late for it, or a deployment has renamed them."""
        named, self._owed = self.match(requests)
        self._is_released = True
        self._journal.cleanup.begin(self._journal.threads.root)
        for request in requests:
            if request not in named and self._is_forbidden(request):
                request.cancelled_order = -1
        for order, request in enumerate(named, start=-len(named) - 1):
            request.cancelled_order = order

    def admit(self, request: Request) -> None:
        """Marks a new call if it is no cleanup, or has come too late for the release of an interruption that names it."""
        request.may_compensate = request.kind == "run" and self._journal.has_seen_failure
        if self._owed and (name := self.name_of(request)) in self._owed:
            self._owed.remove(name)
            request.cancelled_order = -1
        elif self._is_released and self._is_forbidden(request):
            request.cancelled_order = -1

    def _is_forbidden(self, request: Request) -> bool:
        if request.is_cleanup or request.may_compensate or not self._entries.interruption:
            return False
        entries, order = [self._entries.by_name.get(name, {}) for name in request.names], self._entries.interruption["finishOrder"]
        # Up to 0.5.0, any call could follow the interruption, and a replay of such a journal takes the same branch.
        self._is_unrestricted |= any(entry.get("position", 0) > order and not entry.get("recordsFailures") for entry in entries)
        return not self._is_unrestricted and any((entry.get("finishOrder") or math.inf) > order for entry in entries)

    def error_for(self, request: Request) -> Cancelled:
        return Cancelled(f"the job was cancelled at the durable step {self.name_of(request)!r}")
