"""What enqueue_and_wait needs: a create that also waits, and errors that name the job."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from ._wire import Duration, seconds
from .errors import CarillonError, JobNotFinished

_CREATE_WAIT = 0.25
"""The seconds that a create waits. It is short because until it returns, the caller does not have the job's id."""

_current: ContextVar[CreateWait | None] = ContextVar("carillon.create_wait", default=None)
"""Passes through enqueue, whose parameters are fixed because subclasses override it."""


class CreateWait:
    """One call of enqueue_and_wait."""

    def __init__(self, job: object, timeout: Duration | None) -> None:
        self.job = job
        self._deadline = None if timeout is None else time.monotonic() + seconds("timeout", timeout)

    def left(self) -> float | None:
        return None if self._deadline is None else max(0, self._deadline - time.monotonic())

    @contextmanager
    def enqueueing(self) -> Iterator[None]:
        """Makes the create of the job wait for its end."""
        token = _current.set(self)
        try:
            yield
        finally:
            _current.reset(token)

    @contextmanager
    def waiting(self, job_id: str) -> Iterator[None]:
        """Adds the job's id to the errors of the wait."""
        try:
            yield
        except TimeoutError:
            raise JobNotFinished(job_id) from None
        except CarillonError as error:
            error.job_id, error.not_applied = job_id, False
            raise


def create_wait_of(job: object) -> float | None:
    """Returns the seconds that the create of a job should wait, or None if its caller has not asked for the result."""
    call = _current.get()
    if call is None or call.job is not job:
        return None
    left = call.left()
    return _CREATE_WAIT if left is None else min(left, _CREATE_WAIT)
