"""The state of one lease."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Callable
from datetime import datetime, timezone

from .._granted import task_name
from .._sentry import tags_of
from .._sources import ORIGIN_FIELDS, TIMEOUT_TYPE, origin
from .._wire import Message, clean_text, first_bytes, parse_duration, timestamp
from ..execution import Reason

TIMED_OUT = "attempt timed out"
"""The server recognizes the report of a timeout by these first words."""

UNSTARTED: Message = {"released": {"unstarted": True}}
"""The outcome of a task that was never called."""

_PREFETCH_ALLOWANCE = 1.0
"""The seconds by which the server postpones the timeout of a prefetched lease."""
_MAX_ERROR_BYTES = 4096
_MAX_LINE_BYTES = 4096
_HEAD_BYTES = 16 << 10
_TAIL_BYTES = 48 << 10
_LINE_OVERHEAD = 32
_LEVELS = ((logging.ERROR, "ERROR"), (logging.WARNING, "WARN"), (logging.INFO, "INFO"))


class Log:
    """The unsent lines of an attempt. Like the server, it keeps only the beginning and the end of a long log."""

    def __init__(self) -> None:
        self._head: list[tuple[int, Message]] = []  # with their sizes
        self._tail: list[tuple[int, Message]] = []
        self._count = self._total_bytes = self._tail_bytes = 0

    def add(self, created: float, level: int, text: str) -> None:
        fields = {
            "time": timestamp("time", datetime.fromtimestamp(created, timezone.utc)),
            "level": "LOG_LEVEL_" + next((name for least, name in _LEVELS if level >= least), "DEBUG"),
        }
        for line in clean_text(text).removesuffix(b"\n").split(b"\n"):
            line, start = line.removesuffix(b"\r"), 0
            while True:
                part = first_bytes(line[start : start + _MAX_LINE_BYTES], _MAX_LINE_BYTES)
                self._count += 1
                self._append(len(part) + _LINE_OVERHEAD, {**fields, "number": self._count, "text": part.decode()})
                if (start := start + len(part)) == len(line):
                    break

    def _append(self, size: int, line: Message) -> None:
        self._total_bytes += size
        if self._total_bytes <= _HEAD_BYTES:
            self._head.append((size, line))
            return
        self._tail.append((size, line))
        self._tail_bytes += size
        while self._tail_bytes > _TAIL_BYTES:
            self._tail_bytes -= self._tail.pop(0)[0]

    def __bool__(self) -> bool:
        return bool(self._head or self._tail)

    def size(self) -> int:
        return sum(size for size, _ in self._head) + self._tail_bytes

    def unsent(self) -> list[Message]:
        return [line for _, line in (*self._head, *self._tail)]

    def acknowledge(self, number: int) -> None:
        while self._head and self._head[0][1]["number"] <= number:
            self._head.pop(0)
        while self._tail and self._tail[0][1]["number"] <= number:
            self._tail_bytes -= self._tail.pop(0)[0]


class Lease:
    """Exists from a claim until the outcome has been delivered or given up. Times are those of time.monotonic."""

    def __init__(self, number: int, granted: Message, began: float = math.inf, is_prefetched: bool = False) -> None:
        """began is the earliest time at which the server can have granted the lease."""
        now = time.monotonic()
        self.number = number
        self.id: str = granted["executionId"]
        self.job_id: str = granted["jobId"]
        self.kind = task_name(granted)
        self.reference = {"executionId": self.id, "leaseToken": granted["leaseToken"]}
        self.length = max(1.0, parse_duration(granted.get("leaseLength", "1s")))
        self.interval = self.length / 3
        self.renewed = min(began, now)
        self.timeout = parse_duration(granted["attemptTimeout"]) if "attemptTimeout" in granted else math.inf
        server_timeout = self.timeout + _PREFETCH_ALLOWANCE if is_prefetched else self.timeout
        self.attempt_deadline = now + server_timeout
        # The server ends the lease at the timeout unless a heartbeat has arrived by then. Short tasks need none.
        self.next_heartbeat = self.renewed + min(self.interval, server_timeout / 4)
        self.confirm_after = self.renewed + min(self.length, server_timeout) / 2
        """From then on, no work begins without another heartbeat."""
        self.has_timed_out = self.is_reported = self.is_settled = False
        self.asks_for_restart = False
        """Whether the outcome lets a task that was called start again without having failed."""
        self.awaited_results = 0
        """For how many results of other jobs the task is waiting."""
        self._timer: asyncio.TimerHandle | None = None
        self.reason: Reason | None = None
        """Why the task was first asked to stop."""
        self.log = Log()
        self.log_sent = -math.inf
        self.checkpoint: str | None = None
        """The last checkpoint, in base64, until the server has stored or rejected it."""
        self.next_checkpoint = -math.inf
        self.failed: Message | None = None
        """The API's Failed, once the task has failed or timed out, even if the job is released instead."""
        self._queue: str = granted.get("queue", "")
        self._attempt: int = granted.get("attempt", 1)
        attempts_left = granted.get("maxAttempts", math.inf) - self._attempt + granted.get("uncountedAttempts", 0)
        self._is_last: bool = granted.get("atMostOnce", False) or attempts_left <= 0

    def __str__(self) -> str:
        return f"task {self.kind} of job {self.job_id}"

    def set_timer(self, delay: float, action: Callable[..., None], *arguments: object) -> None:
        """Replaces the lease's one timer. The delay may be infinite."""
        self.cancel_timer()
        if delay < math.inf:
            self._timer = asyncio.get_running_loop().call_later(delay, action, *arguments)

    def cancel_timer(self) -> None:
        if self._timer:
            self._timer.cancel()
            self._timer = None

    def note_renewal(self, sent: float) -> None:
        self.renewed = max(self.renewed, sent)
        self.confirm_after = self.renewed + self.length / 2

    def why_ended(self) -> Reason:
        """A lease that was renewed up to the attempt's deadline cannot have expired, so the server has seen the timeout first."""
        return "timeout" if self.renewed + self.length >= self.attempt_deadline else "lease_lost"

    def completion(self, outcome: Message) -> Message:
        """Returns the CompleteItem for what the task did, given why it was asked to stop."""
        failed = self.failed = self._failure(outcome["failed"]) if "failed" in outcome else None
        if failed is not None and self.reason == "shutdown" and not failed.get("nonRetryable"):
            outcome = {"released": {}}
        elif failed is not None:
            outcome = {"failed": failed}
        self.is_reported, self.asks_for_restart = True, "snoozed" in outcome or outcome.get("released") == {}
        item = self.reference | outcome
        if self.log:
            item["logs"], self.log = self.log.unsent(), Log()
        return item

    def _failure(self, failed: Message) -> Message:
        if self.reason == "timeout":
            kept = {name: failed[name] for name in ORIGIN_FIELDS if name in failed}
            failed = {"error": f"{TIMED_OUT}: {failed['error']}" if failed["error"] else TIMED_OUT, **kept}
        return failed | {"error": _error_text(failed["error"])}

    def may_be_dead(self) -> bool:
        """Is for an outcome that the server has rejected, as it does if it has already ended the attempt at its timeout."""
        return self.reason == "timeout" and self._is_last

    def dead_letter(self) -> tuple[Message, dict[str, str]]:
        """Returns the API's Failed and the tags for Sentry, given that the job has become a dead letter."""
        if self.reason == "timeout":
            unreported = failure(TIMED_OUT, origin(TIMEOUT_TYPE))
        else:
            unreported = failure("the job has become a dead letter, because it may not start again", origin("carillon.Interrupted"))
        return self.failed or unreported["failed"], tags_of(self.kind, self._queue, self.job_id, self.id, self._attempt)


def failure(text: str, origin: Message) -> Message:
    return {"failed": {"error": _error_text(text), **origin}}


def _error_text(text: str) -> str:
    return first_bytes(clean_text(text), _MAX_ERROR_BYTES).decode()
