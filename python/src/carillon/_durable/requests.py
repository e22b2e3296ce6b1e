"""The messages between a task's durable calls and its scheduler."""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal

from .._wire import Message

Kind = Literal["run", "sleep", "wait", "child", "results"]
"""The kind of the call's entry. A call that awaits the results of children has no entry of its own."""


class State(enum.Enum):
    NEW = enum.auto()
    """It has no entry, and nothing has been done for it."""
    RUNNING = enum.auto()
    FAILED = enum.auto()
    """Its function has no policy and has failed, and the error awaits its turn."""
    RECORDING = enum.auto()
    RECORDED = enum.auto()
    """Its entry is pending, or it has finished and awaits its turn."""


@dataclass(frozen=True)
class Permit:
    """Lets a call run its function once."""

    attempt: int
    """The number of this call of the function, from 1."""
    is_guess: bool = False
    """The call must report an unknown error instead; see the module guesses."""


@dataclass(eq=False)
class StepError:
    """The failure of a step without a policy."""

    name: str
    description: Message
    copy: Exception
    """What the call raises."""
    failure: Message = field(default_factory=dict)
    """The API's JournalFailure, without its details."""
    is_guess: bool = False
    was_read: bool = False
    """Whether the task has read the message or an attribute of a guess."""
    is_recorded: bool = False
    order: float = 0
    """Its place among the outcomes, which lies between two of the journal's orders."""
    branch: object = None
    bystanders: set[object] = field(default_factory=set)
    """The branches that were busy with something else when it was raised."""


Reply = Permit | list[Message] | BaseException
"""The entries are the call's outcome, and an exception is for the call to raise."""


@dataclass(eq=False)
class Request:
    """One durable call, from its beginning until it has its outcome."""

    kind: Kind
    name: str
    item: Message | Exception = field(default_factory=dict)
    """What to record, or why the call's arguments are invalid. Neither matters if the call is already recorded."""
    children: list[str] = field(default_factory=list)
    thread: int | None = None
    """The thread that the call blocks, unless it is async."""
    branch: object = None
    """The asyncio task, the future of a pool or the thread that makes the call, unless the task itself does."""
    is_handling: bool = False
    """Whether the call is made while an exception is being handled."""
    has_policy: bool = False
    state: State = State.NEW
    error: StepError | None = None
    received_order: float = 0
    """The highest order that the task had received when it made the call."""
    follows: list[StepError] = field(default_factory=list)
    """The unrecorded errors that the task had received by then."""
    awaits_earlier_steps: bool = False
    """Whether it follows a failure, and waits for the steps that were in progress then."""
    is_deferred: bool = False
    """Whether it follows a failure, and also waits for the steps that the bystanders have called since."""
    reply: Callable[[Reply], None] = lambda reply: None
    may_compensate: bool = False
    """Whether it is a step that the task has called after it had seen a failure."""
    is_cleanup: bool = False
    cancelled_order: int = 0
    """Is negative if it is about to raise Cancelled, which therefore precedes all other outcomes."""

    @property
    def names(self) -> list[str]:
        """The entries that make up its outcome."""
        return self.children if self.kind == "results" else [self.name]

    @property
    def is_withheld(self) -> bool:
        return self.awaits_earlier_steps or self.is_deferred


@dataclass
class Activity:
    """What a task's branches are doing apart from durable calls."""

    is_settling: bool = False
    """A thread has just received an outcome, and is about to act on it."""
    is_deciding: bool = False
    """A branch of a race has received an outcome and is still working, so it may be about to win."""
    may_grow: bool = False
    """The task is starting threads, and those that have made no durable call yet are invisible."""
    work: list[str] = field(default_factory=list)
    """Where branches that the task awaits are doing ordinary work."""
    background: list[str] = field(default_factory=list)
    """The same for branches that nothing awaits. They may belong to a library, and never end."""
    busy: set[object] = field(default_factory=set)
    """The branches that have made a durable call, and are now doing ordinary work."""
    timed: list[Request] = field(default_factory=list)
    """The calls that race an ordinary timer."""
    joined: set[object] = field(default_factory=set)
    """The asyncio tasks whose outcomes a branch is collecting."""
    blocks_loop: bool = False
    """A blocking call was made on an event loop."""
