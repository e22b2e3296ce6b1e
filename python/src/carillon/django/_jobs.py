"""Translates a call of a Django task to a job.

The payload is a JSON object of the keyword arguments, as for any task, with the positional ones as a list in the member "*".
"""

from __future__ import annotations

import bisect
import functools
import json
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

from django.tasks import Task
from django.utils import timezone
from django.utils.json import normalize_json

from .._columns import is_preserved
from .._hints import signature_of
from .._values import UnknownArgument
from .._wire import new_job_id, tag_of
from ..app import App, Job
from ..options import Options, job_spec, merge_options

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")

POSITIONAL = "*"
PRIORITY_HEADER = "django-priority"
RUN_AFTER_HEADER = "django-run-after"
ENQUEUED_HEADER = "django-enqueued-at"

PER_CALL = {
    "queue": "use queue_name",
    "priority": "use Django's priority",
    "at": "use run_after",
    **dict.fromkeys(("id", "idempotency_key", "unique_key", "debounce_key", "create_before"), "pass it to carillon.django.job"),
}
"""The options that a backend or task cannot have, with the remedy."""

_PRIORITY_BOUNDS = (-99, -49, -19, -4, 0, 1, 5, 20, 50)
"""The lowest Django priority of each of the levels 1 to 9. The ranges are narrow near 0, where most priorities are."""

_signature_of = functools.lru_cache(maxsize=4096)(signature_of)


def options(**options: Unpack[Options]) -> Callable[[T], T]:
    """Gives a Django task options such as retry and attempt_timeout. Write it above or below @task. Other backends ignore it."""
    check_options(options, {**PER_CALL, "tenant": "set it in the backend's defaults"})

    def decorate(target: T) -> T:
        function: Any = getattr(target, "func", target)
        function._carillon_options = merge_options(getattr(function, "_carillon_options", Options()), options)
        return target

    return decorate


def check_options(options: Options, refused: Mapping[str, str]) -> None:
    for name in sorted(options.keys() & refused.keys()):
        raise TypeError(f"a Django task cannot have the option {name}; {refused[name]}")
    job_spec("", b"", merge_options({}, options))


def check_arguments(task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
    """Raises TypeError if the task cannot be called so. It is an UnknownArgument if a newer version of the task might accept the call."""
    signature, context = _signature_of(task.func), [None] if task.takes_context else []
    try:
        # A decorator may supply the missing arguments.
        (signature.bind_partial if hasattr(task.func, "__wrapped__") else signature.bind)(*context, *args, **kwargs)
    except TypeError as error:
        try:
            signature.bind_partial(*context, *args, **kwargs)
        except TypeError as surplus:
            raise UnknownArgument(f"the arguments do not fit task {task.module_path}: {surplus}") from None
        raise TypeError(f"the arguments do not fit task {task.module_path}: {error}") from None


def new_result_id(app: App, task: Task) -> str:
    """Returns a job id that the server will not change. A result needs its id before the outbox has delivered the job."""
    merged: Options = {**app._carillon_defaults, **getattr(task.func, "_carillon_options", Options())}
    key = merged.get("sequence_key") or (merged.get("tag_id") and merged.get("fairness_key"))
    return (tag_of(key) if key else "") + new_job_id()


def make_job(app: App, task: Task, args: Sequence[Any], kwargs: Mapping[str, Any], overrides: Options) -> Job[Any]:
    check_arguments(task, args, kwargs)
    if POSITIONAL in kwargs:
        raise TypeError(f"a task's argument cannot be named {POSITIONAL!r}")
    payload = normalize_json({**kwargs, POSITIONAL: list(args)} if args else kwargs)
    headers = {PRIORITY_HEADER: str(int(task.priority))}
    own: Options = {"queue": task.queue_name, "priority": bisect.bisect(_PRIORITY_BOUNDS, task.priority), "headers": headers}
    if task.run_after is not None:
        at = task.run_after if timezone.is_aware(task.run_after) else timezone.make_aware(task.run_after, timezone.get_default_timezone())
        own["at"], headers[RUN_AFTER_HEADER] = at, at.isoformat()
    merged = merge_options(merge_options(getattr(task.func, "_carillon_options", Options()), own), overrides)
    job = app.job(task.module_path, payload, **merged)
    is_plain = all(is_preserved(argument, Any) for argument in (*args, *kwargs.values()))
    if not is_plain and json.loads(json.dumps(payload)) != payload:
        raise TypeError(f"the arguments of task {task.module_path} would arrive changed; the keys of a dictionary must be strings")
    return job
