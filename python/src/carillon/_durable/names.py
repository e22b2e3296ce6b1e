"""The names of the durable calls that an attempt has made."""

from __future__ import annotations

import hashlib
from collections import Counter

from .._wire import Message, first_bytes
from .entries import Entries, kind_of
from .requests import Request

MAX_NAME_BYTES = 128


def with_suffix(name: str, suffix: str) -> str:
    """Returns the name of a further entry for a step."""
    if len((name + suffix).encode()) <= MAX_NAME_BYTES:
        return name + suffix
    return f"{first_bytes(name.encode(), 96).decode()}~{hashlib.sha256(name.encode()).hexdigest()[:16]}{suffix}"


class Names:
    def __init__(self, entries: Entries) -> None:
        self.called: set[str] = set()
        """The steps whose functions this attempt has called."""
        self._entries = entries
        self._taken: set[str] = set()
        self._notes: set[str] = set()
        self._failed_tries: Counter[str] = Counter()
        self._steps: dict[str, str] = {}  # the name that the task gave to each further try
        self._history: list[str] = []
        self._received: dict[str, int] = {}  # the length of the history when each outcome was released

    def reserve(self, request: Request) -> str:
        """Returns why a call cannot have its name, or else the empty string. A further try of a step gets an entry of its own."""
        if tries := self._failed_tries[step := request.name]:
            request.name = with_suffix(step, f" (try {tries + 1})")
            self._steps[request.name] = step
        name, entry = request.name, self._entries.by_name.get(request.name)
        if name in self._taken:
            advice = "give each call its own name"
            if request.kind == "wait":
                advice += ', and to wait for one signal repeatedly, use wait_any(f"round {n}", [signal], timeout)'
            return f"the durable step {name!r} is used twice in one attempt; {advice}"
        if entry and kind_of(entry) != request.kind:
            return f"the durable step {name!r} is recorded as a {kind_of(entry)}, so a {request.kind} needs another name"
        self._taken.add(name)
        self._history.append(name)
        return ""

    def free(self, name: str) -> None:
        self._taken.discard(name)

    def note_failed_try(self, name: str) -> None:
        self._failed_tries[self._steps.get(name, name)] += 1

    def claim(self, note: str) -> bool:
        """Reports whether the journal has an entry that no call asks for, which then does not count as skipped."""
        if is_recorded := note in self._entries.by_name:
            self._notes.add(note)
        return is_recorded

    def note_received(self, request: Request) -> None:
        self._received[request.name] = len(self._history)

    def skipped(self) -> list[str]:
        """Returns the entries that this attempt has not asked for."""
        used = self._notes.union(self._history)
        return [name for name in self._entries.by_name if name not in used]

    def skipped_old(self) -> list[Message]:
        """Returns those of them that an SDK up to 0.5.0 has added."""
        entries = map(self._entries.by_name.__getitem__, self.skipped() if self._entries.has_old_entries else ())
        return [entry for entry in entries if not entry.get("recordsFailures")]

    def is_last_word(self, name: str) -> bool:
        """Reports whether no attempt has done a further step after receiving a step's outcome. That may have compensated for it."""
        if name not in self._received:
            return False
        if any(later in self.called or later in self._entries.by_name for later in self._history[self._received[name] :]):
            return False
        return all(self._entries.by_name[other]["position"] < self._entries.by_name[name]["finishOrder"] for other in self.skipped())
