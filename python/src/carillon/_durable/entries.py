"""What an attempt knows about its journal, and how recent that knowledge is."""

from __future__ import annotations

import base64
import json
import math
import time
from collections.abc import Iterable

from .._wire import Message, parse_timestamp

MAX_ENTRIES = 2000


def is_pending(entry: Message) -> bool:
    return bool(entry["state"] == "JOURNAL_STATE_PENDING")


def has_failed(entry: Message) -> bool:
    return entry["state"] in ("JOURNAL_STATE_FAILED", "JOURNAL_STATE_CANCELLED")


def details_of(entry: Message) -> Message | None:
    """Returns the order and the description of the recorded error of a step without a policy."""
    is_error = kind_of(entry) == "run" and has_failed(entry) and entry.get("result")
    return json.loads(base64.b64decode(entry["result"])) if is_error else None


def kind_of(entry: Message) -> str:
    return str(entry["kind"]).removeprefix("JOURNAL_KIND_").lower()


class Entries:
    """An order is a number from the journal's counter, which gives one to each addition and each finish."""

    def __init__(self) -> None:
        self.by_name: dict[str, Message] = {}
        self.cancellation: Message | None = None
        self.interruption: Message | None = None
        """The cancellation with the names of its calls, once those are recorded."""
        self.last_order = 0
        self.must_suspend = False
        """Whether a failed child has been requeued, so that only a replay can receive its outcome."""
        self.has_old_entries = False
        """Whether an SDK up to 0.5.0 has added any."""
        self.free_entries: float = MAX_ENTRIES
        self.free_bytes: float = math.inf
        self.as_of: dict[str, int] = {}
        """The latest order at which each entry was seen."""
        self._seen: set[int] = set()
        self._deadlines: dict[str, float] = {}

    def update(self, entries: Iterable[Message], status: Message, unchanged: Iterable[str] = ()) -> None:
        """Takes a response, which may have been overtaken by a later one. unchanged names the entries that it shows to be pending."""
        order = status.get("lastOrder", 0)
        for name in unchanged:
            self.as_of[name] = max(self.as_of[name], order)
        for entry in entries:
            self._add(entry, order, status)
        if "cancellation" in status:
            self.cancellation = status["cancellation"]
            self._seen.add(status["cancellation"]["position"])
        if order >= self.last_order:
            self.last_order, self.free_entries, self.free_bytes = order, status.get("freeEntries", 0), status.get("freeBytes", 0)
            self.must_suspend = status.get("mustSuspend", False)

    def _add(self, entry: Message, order: int, status: Message) -> None:
        name = entry.get("name", "")
        self._seen.update((entry["position"], entry.get("finishOrder", 0)))
        if entry.get("interrupted"):
            self.interruption = entry
        if kind_of(entry) == "cancellation" or (name in self.by_name and not is_pending(self.by_name[name])):
            return
        if details := details_of(entry):  # The task received the error before it was recorded.
            entry = {**entry, "position": details["order"], "finishOrder": details["order"]}
        self.by_name[name] = entry
        self.has_old_entries |= not entry.get("recordsFailures")
        self.as_of[name] = max(self.as_of.get(name, 0), order)
        if is_pending(entry) and "deadline" in entry:
            remaining = parse_timestamp(entry["deadline"]) - parse_timestamp(status["time"])
            self._deadlines[name] = time.monotonic() + remaining.total_seconds()

    def deadline(self, name: str) -> float:
        """Returns when a pending entry's sleep, timeout or retry delay ends, by time.monotonic."""
        return self._deadlines.get(name, -math.inf)

    def has_gap(self, after: int, before: int) -> bool:
        """Reports whether something unknown has happened between two orders."""
        return any(order not in self._seen for order in range(before - 1, after, -1))

    def outcome_orders(self) -> list[float]:
        """Returns the orders of all outcomes, the latest first. A child has two: its start and its end."""
        finishes = [entry["finishOrder"] for entry in self.by_name.values() if not is_pending(entry)]
        starts = [entry["position"] for entry in self.by_name.values() if kind_of(entry) == "child"]
        return sorted(finishes + starts, reverse=True)
