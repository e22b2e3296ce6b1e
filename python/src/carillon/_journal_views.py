"""What a client can read about an execution's durable steps."""

from __future__ import annotations

from typing import Any, Literal

from ._results import result_of
from ._wire import Message, parse_timestamp

EntryKind = Literal["run", "sleep", "wait", "child", "signal", "cancellation"]
EntryState = Literal["pending", "done", "timed_out", "failed", "cancelled", "too_large"]


class JournalEntry:
    """A snapshot of a durable step, or of a signal that was received."""

    def __init__(self, entry: Message) -> None:
        self.name: str = entry.get("name", "")
        self.kind: EntryKind = entry["kind"].removeprefix("JOURNAL_KIND_").lower()
        self.state: EntryState = entry["state"].removeprefix("JOURNAL_STATE_").lower()
        self.error: str = entry.get("error", "")
        self.failures: int = entry.get("failures", 0)
        """How many calls of a function with a policy have failed."""
        self.child_job_id: str | None = entry.get("childJobId")
        self._entry = entry

    def __repr__(self) -> str:
        return f"<JournalEntry {self.kind} {self.name} {self.state}>"

    def result(self) -> Any:
        """Returns the JSON result or payload, without waiting. Raises ValueError unless the state is "done"."""
        if self.state != "done":
            raise ValueError(f"entry {self.name} has no result, because it is {self.state}")
        return result_of(self._entry, Any, f"entry {self.name}")


class Suspension:
    """What a suspended job waits for. Without signals or children, it sleeps."""

    def __init__(self, suspension: Message) -> None:
        self.name: str = suspension["name"]
        """The first durable step that it waits for."""
        self.deadline = parse_timestamp(suspension["deadline"]) if "deadline" in suspension else None
        self.signals: list[str] = suspension.get("signals", [])
        self.children: int = suspension.get("children", 0)
