"""Finds the changes that a durable step's function has left uncommitted. A later rollback would undo them, but not the recorded step.

Changes that the task has made outside the step, and transactions that have only read, do not count.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from contextvars import ContextVar

Check = Callable[[], str | None]
"""Describes a transaction if it is still open and has changes of the step."""

_checks: ContextVar[list[Check]] = ContextVar("carillon.step_writes")

at_step_start: list[Callable[[], None]] = []
"""The functions of libraries that can have changes without running a statement. Each may call note."""


def is_in_step() -> bool:
    return _checks.get(None) is not None


def note(check: Check) -> None:
    """Has check called when the running step's function has returned. Outside a step, it does nothing."""
    _checks.get([]).append(check)


@contextlib.contextmanager
def watching() -> Iterator[list[Check]]:
    """Surrounds a step's function."""
    token = _checks.set(checks := list[Check]())
    try:
        for start in at_step_start:
            start()
        yield checks
    finally:
        with contextlib.suppress(ValueError):  # An abandoned coroutine is closed in another context.
            _checks.reset(token)


def problem(checks: list[Check]) -> str | None:
    """Returns why the step must not be recorded, if it must not."""
    for check in checks:
        with contextlib.suppress(Exception):  # The connection has been closed or released.
            if transaction := check():
                return (
                    f"has left its changes in an open transaction ({transaction}), whose rollback would not undo the recorded step; "
                    "begin and commit the transaction inside the step's function"
                )
    return None
