"""Tasks, schedules and workers for the Carillon job scheduler.

    app = carillon.App()

    @app.task
    def add(a: int, b: int) -> int:
        return a + b

    add.enqueue(1, 2).result(timeout=10)

Start a worker with `python -m carillon worker module:app`. Apps and clients are safe to share among threads and event loops, and
keep working after a fork.
"""

from . import outbox
from ._durable.calls import Child, Signal
from ._durable.journal import Suspended
from ._journal_views import JournalEntry, Suspension
from ._outcomes import Interrupted, NonRetryable, RetryAfter, Snooze
from .app import App, Job, Task
from .client import AsyncClient, Client, JobHandle
from .errors import (
    BatchError,
    Cancelled,
    CarillonError,
    JobFailed,
    JobNotFinished,
    ResultTruncated,
    ResultUnavailable,
    StepFailed,
    WorkerStuck,
)
from .execution import Execution, StepRunner, current
from .options import Options, Recurrence, Retry
from .outbox import once, once_async
from .runs import StepExecution, StepItem, StepStatus, WorkflowRun
from .steps import Step, StepOptions
from .worker import Worker

__all__ = [
    "App",
    "AsyncClient",
    "BatchError",
    "Cancelled",
    "CarillonError",
    "Child",
    "Client",
    "Execution",
    "Interrupted",
    "Job",
    "JobFailed",
    "JobHandle",
    "JobNotFinished",
    "JournalEntry",
    "NonRetryable",
    "Options",
    "Recurrence",
    "ResultTruncated",
    "ResultUnavailable",
    "Retry",
    "RetryAfter",
    "Signal",
    "Snooze",
    "Step",
    "StepExecution",
    "StepFailed",
    "StepItem",
    "StepOptions",
    "StepRunner",
    "StepStatus",
    "Suspended",
    "Suspension",
    "Task",
    "Worker",
    "WorkerStuck",
    "WorkflowRun",
    "current",
    "once",
    "once_async",
    "outbox",
]
