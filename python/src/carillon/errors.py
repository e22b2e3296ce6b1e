"""The exceptions that clients and workers raise."""

from __future__ import annotations

from typing import Any


class CarillonError(Exception):
    """A call, or one item of a batch, has failed."""

    job_id: str | None = None
    """The id of a job that was created, or may have been, although the call has failed. None if the server was to derive the id."""
    idempotency_key: str | None = None
    """Is set if the outcome of an enqueue is unknown. Repeating it with this key, and with job_id as its id, creates no second job."""

    def __init__(self, code: str, message: str = "", *, not_applied: bool = False, retry_after: float | None = None) -> None:
        super().__init__(code, message)
        self.code = code
        """The API's error code, such as "invalid_argument", "already_exists" or "unavailable"."""
        self.message = message
        self.not_applied = not_applied
        """Whether every try is known to have had no effect. Otherwise the call may or may not have been applied."""
        self.retry_after = retry_after
        """The seconds that the server asked to wait before a retry."""

    def __str__(self) -> str:
        text = f"{self.code}: {self.message.removeprefix(self.code + ': ')}"
        if self.idempotency_key is None:
            return text
        identity = (f"id={self.job_id!r}, " if self.job_id else "") + f"idempotency_key={self.idempotency_key!r}"
        return f"{text}; the job may have been created, so enqueue it again only with {identity}"

    @property
    def retryable(self) -> bool:
        """Whether the same request may succeed later."""
        # Without a retry hint, resource_exhausted means a quota.
        return self.code in ("unavailable", "deadline_exceeded") or (self.code == "resource_exhausted" and self.retry_after is not None)


class BatchError(Exception):
    """Some jobs of a batch have failed. The others were enqueued."""

    def __init__(self, results: list[Any | CarillonError]) -> None:
        failed = [(index, result) for index, result in enumerate(results) if isinstance(result, CarillonError)]
        super().__init__(f"{len(failed)} of {len(results)} jobs failed; the first is at index {failed[0][0]}: {failed[0][1]}")
        self.results = results
        """A JobHandle or a CarillonError for each job, in order."""


class JobFailed(Exception):
    """A job has ended without succeeding."""

    def __init__(self, job_id: str, state: str, error: str) -> None:
        super().__init__(job_id, state, error)
        self.job_id = job_id
        self.state = state
        """One of "dead", "cancelled", "expired" and "skipped"."""
        self.error = error
        """The message of the last failed attempt, if any."""

    def __str__(self) -> str:
        return f"job {self.job_id} is {self.state}" + (f": {self.error}" if self.error else "")


class JobNotFinished(TimeoutError):
    """The timeout of enqueue_and_wait has passed. The job continues."""

    def __init__(self, job_id: str) -> None:
        super().__init__(job_id)
        self.job_id = job_id

    def __str__(self) -> str:
        return f"job {self.job_id} has not finished"


class StepFailed(Exception):
    """A durable step with a policy has failed permanently. Every attempt gets the same one, so a task that raises it is not retried."""

    def __init__(self, step: str, message: str, error_type: str, attempts: int, timed_out: bool) -> None:
        super().__init__(step, message, error_type, attempts, timed_out)
        self.step = step
        self.message = message
        self.error_type = error_type
        """The name of the last exception's class."""
        self.attempts = attempts
        """How many calls of the function have failed."""
        self.timed_out = timed_out
        """Whether the last call exceeded the policy's timeout."""

    def __str__(self) -> str:
        attempts = f"{self.attempts} attempt{'' if self.attempts == 1 else 's'}"
        return f"the durable step {self.step!r} failed after {attempts}: " + ": ".join(filter(None, (self.error_type, self.message)))


class Cancelled(Exception):
    """A job with cleanup_timeout was cancelled. Its task may clean up, and the job then ends as cancelled.

    The functions that are running finish first. Then every call that is waiting, or that would begin new work, raises it, and every replay
    raises it at the same calls. Once the task has received the failure of a step or a child, its further steps may be compensations, so
    they never raise it.

    Make the cleanup's calls in the except or finally block that handles it. Until a branch has done so, its other calls raise it again.
    """


class ResultTruncated(Exception):
    """A job has succeeded, but its result exceeded 256 KiB or a proxy's limit, and was stored only in part."""


class ResultUnavailable(Exception):
    """A job has succeeded, but its worker could not encode what it returned, or it would be read back as another value."""


class WorkerStuck(Exception):
    """A worker has ended, because too many of its tasks cannot be stopped."""
