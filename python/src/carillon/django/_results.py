"""Describes jobs and their executions as Django's TaskResult."""

from __future__ import annotations

import base64
import builtins
import contextlib
import copy
import functools
import json
import re
import sys
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from django.conf import settings
from django.tasks import Task, TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.tasks.exceptions import TaskResultDoesNotExist
from django.utils import timezone

from .._results import result_of, state_of
from .._wire import HANDLER_HEADER, Message, parse_timestamp
from ..errors import CarillonError, ResultTruncated, ResultUnavailable
from ..execution import Execution
from ._jobs import ENQUEUED_HEADER, POSITIONAL, PRIORITY_HEADER, RUN_AFTER_HEADER
from ._registry import discover

_STATUSES = {
    "leased": TaskResultStatus.RUNNING,
    "succeeded": TaskResultStatus.SUCCESSFUL,
    **dict.fromkeys(("dead", "cancelled", "expired", "skipped"), TaskResultStatus.FAILED),
}
_FAILURES = {
    "OUTCOME_FAILED": "builtins.Exception",
    "OUTCOME_FAILED_FINAL": "carillon.NonRetryable",
    "OUTCOME_TIMED_OUT": "builtins.TimeoutError",
    "OUTCOME_LOST": "carillon.Interrupted",
}


class _Result(TaskResult):
    @property
    def return_value(self) -> Any:
        if isinstance(value := super().return_value, ResultTruncated | ResultUnavailable):
            raise value
        return value


class _ReportedError(TaskError):
    @property
    def exception_class(self) -> type[BaseException]:
        """Is a substitute with the same name unless the class is loaded. Django would import it, but the name comes from a job."""
        module, names = self.exception_class_path, list[str]()
        while module and module not in sys.modules:
            module, _, name = module.rpartition(".")
            names.insert(0, name)
        found: object = sys.modules.get(module)
        for name in names:
            found = getattr(found, "__dict__", {}).get(name)
        return found if isinstance(found, type) and issubclass(found, BaseException) else _substitute(self.exception_class_path)


@functools.lru_cache(maxsize=256)
def _substitute(path: str) -> type[Exception]:
    module, _, name = path.rpartition(".")
    return type(name, (Exception,), {"__module__": module})


def update(frozen: object, **fields: object) -> None:
    """Changes a frozen dataclass, as Django's own backends do."""
    for name, value in fields.items():
        object.__setattr__(frozen, name, value)


def result_id(execution: Execution) -> str:
    """Returns the job's id if it has no other execution, and otherwise the execution's, which is shorter without the tenant."""
    return execution.id.partition("~")[2] if execution._carillon_shares_job_id else execution.job_id


def new_result(backend: str, id: str, task: Task, args: object, kwargs: object, enqueued_at: datetime | None) -> TaskResult:
    times = {"enqueued_at": enqueued_at, "started_at": None, "last_attempted_at": None, "finished_at": None}
    return _Result(
        task=task, id=id, status=TaskResultStatus.READY, args=args, kwargs=kwargs, backend=backend, errors=[], worker_ids=[], **times
    )


def restore(backend: str, id: str, declared: Task, queue: str, headers: Mapping[str, str], payload: dict[str, Any]) -> TaskResult:
    """Returns the result that enqueue has returned for a job."""
    task, enqueued_at = copy.copy(declared), None  # Task.using would refuse a queue that has been removed from the settings.
    update(task, backend=backend, queue_name=queue)
    with contextlib.suppress(ValueError):  # Other clients can write any headers.
        update(task, priority=int(headers.get(PRIORITY_HEADER, task.priority)), run_after=_time(headers.get(RUN_AFTER_HEADER)))
        enqueued_at = _time(headers.get(ENQUEUED_HEADER))
    kwargs = dict(payload)
    return new_result(backend, id, task, kwargs.pop(POSITIONAL, []), kwargs, enqueued_at)


def payload_of(message: Message) -> dict[str, Any]:
    try:
        return dict(json.loads(base64.b64decode(message.get("payload", ""))))
    except (TypeError, ValueError):  # The job fails, and its errors say why.
        return {}


def from_job(backend: str, job: Message) -> TaskResult:
    """Takes the API's Job or JobSpec."""
    if job.get("redacted"):
        raise CarillonError("permission_denied", f"reading job {job['id']} needs a token with --read-payloads")
    headers = job.get("headers", {})
    if (task := discover().get(name := headers.get(HANDLER_HEADER, ""))) is None:
        raise TaskResultDoesNotExist(f"job {job['id']} names {name!r}, which is not a Django task that this process has imported")
    result = restore(backend, job["id"], task, job["queue"], headers, payload_of(job))
    update(result, enqueued_at=result.enqueued_at or _time(job.get("createTime")))
    return result


def from_execution(backend: str, id: str, job: Message, execution: Message) -> TaskResult:
    """Describes one run of a recurring job, or a workflow's step. The execution must have its payload."""
    headers = job.get("headers", {})
    for step in job.get("steps", ()):
        if step["name"] == execution.get("step"):
            headers = {HANDLER_HEADER: step["name"], **step.get("headers", {})}
    own = {"id": id, "queue": execution["queue"], "payload": execution.get("payload", ""), "createTime": execution["nominalTime"]}
    result = from_job(backend, {**job, **own, "headers": headers})
    add_execution(result, execution)
    return result


def add_execution(result: TaskResult, execution: Message) -> None:
    state = state_of(execution)
    attempts = [attempt for attempt in execution.get("attempts", ()) if attempt.get("outcome") not in ("OUTCOME_RELEASED", "OUTCOME_LATE")]
    workers = {attempt.get("number"): attempt.get("worker", "") for attempt in attempts}  # The server omits the middle of a long history.
    update(
        result,
        status=_STATUSES.get(state, TaskResultStatus.READY),
        started_at=_time(execution.get("startTime")),
        finished_at=_time(execution.get("finishTime")),
        last_attempted_at=_time(attempts[-1].get("startTime")) if attempts else None,
        worker_ids=[workers.get(number + 1, "") for number in range(execution.get("attempt", 0))],
        errors=[error_of(attempt) for attempt in attempts if attempt.get("outcome") in _FAILURES],
    )
    if state == "succeeded":
        try:
            update(result, _return_value=result_of(execution, Any, f"job {result.id}"))
        except (ResultTruncated, ResultUnavailable) as error:
            update(result, _return_value=error)
    elif result.is_finished and not (state == "dead" and result.errors):
        fail(result, f"job {result.id} is {state}")


def fail(result: TaskResult, reason: str) -> None:
    """Records a failure that no attempt has caused."""
    update(result, status=TaskResultStatus.FAILED)
    result.errors.append(_ReportedError(exception_class_path="carillon.JobFailed", traceback=reason + "\n"))


def error_of(attempt: Message) -> TaskError:
    """Takes the API's Attempt."""
    outcome = attempt["outcome"]
    path, text = _FAILURES[outcome], attempt.get("error") or outcome.removeprefix("OUTCOME_").replace("_", " ").lower()
    if outcome in ("OUTCOME_FAILED", "OUTCOME_FAILED_FINAL"):
        path = _class_path(attempt.get("errorType", "")) or (outcome == "OUTCOME_FAILED" and _class_path(text)) or path
    return _ReportedError(exception_class_path=path, traceback=text + "\n")


def _class_path(text: str) -> str | None:
    """Returns the path of the class with which a text begins. Only servers since 0.5.0 store the class apart from the message."""
    if not (named := re.match(r"((?:[\w<>]+\.)*)(\w+)(: |\n|$)", text)):
        return None
    if named[1]:
        return named[1] + named[2]
    builtin = getattr(builtins, named[2], None)
    return f"builtins.{named[2]}" if isinstance(builtin, type) and issubclass(builtin, BaseException) else None


def _time(text: str | None) -> datetime | None:
    if text is None:
        return None
    time = parse_timestamp(text)
    return time if settings.USE_TZ else timezone.make_naive(time, timezone.get_default_timezone())
