"""Sends one event to Sentry for each job that becomes a dead letter, if the application has set Sentry up.

Only the server knows whether a failure is final. So an attempt prepares its event where the exception occurs, with the task's tags and
breadcrumbs, and the worker holds it until the server has responded. The worker's client sends it, with the application's filters.
"""

from __future__ import annotations

import contextlib
import logging
import pickle
import re
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ._wire import Message

log = logging.getLogger("carillon.worker")

_MECHANISM = {"type": "carillon", "handled": False}
_SHARED_OPTIONS = ("include_local_variables", "include_source_context", "max_value_length", "max_breadcrumbs", "send_default_pii")
"""The options that apply while an event is prepared."""
_CALLERS = re.compile(r"(carillon|asgiref|django\.tasks)(\.|$)")
"""The modules that pass a job's arguments to its task."""


def _sdk() -> Any:
    """Returns the module sentry_sdk if the application has set it up, and otherwise None. Its version 1 has no is_initialized."""
    sdk = sys.modules.get("sentry_sdk")
    return sdk if sdk and hasattr(sdk, "is_initialized") and sdk.is_initialized() else None


@contextlib.contextmanager
def logging_errors() -> Iterator[None]:
    """A problem with Sentry must not cost an outcome."""
    try:
        yield
    except Exception:
        log.warning("cannot report to Sentry", exc_info=True)


@dataclass
class Report:
    """An event that has not been sent."""

    event: Message
    error: BaseException | None = None
    may_retry: bool = False
    """Whether the job had attempts left."""

    def pack(self) -> bytes:
        """Prepares it for another process. Many exceptions cannot be pickled, but filters need their class and attributes."""
        from sentry_sdk.serializer import serialize

        parts = [type(self.error), self.error.args, vars(self.error)] if self.error is not None else []
        event = serialize(self.event, max_value_length=_sdk().get_client().options["max_value_length"])
        return pickle.dumps((event, [_pickled(part) for part in parts], self.may_retry))

    @staticmethod
    def unpack(data: bytes) -> Report:
        event, parts, may_retry = pickle.loads(data)
        error = None
        with contextlib.suppress(Exception):  # The class may be local to a function.
            kind = pickle.loads(parts[0])
            error = kind.__new__(kind)
            error.args = pickle.loads(parts[1])
            vars(error).update(pickle.loads(parts[2]))
        return Report(event, error, may_retry)

    def send(self) -> None:
        if not (sdk := _sdk()):
            return
        hint = {} if self.error is None else {"exc_info": (type(self.error), self.error, self.error.__traceback__)}
        with logging_errors(), sdk.isolation_scope() as scope:
            scope.clear_breadcrumbs()  # The event has those of its own task.
            sdk.capture_event(self.event, hint, tags=self.event.get("tags", {}))


def _pickled(value: object) -> bytes:
    try:
        return pickle.dumps(value)
    except Exception:
        return b""


def tags_of(task: str, queue: str, job_id: str, execution_id: str, attempt: int) -> dict[str, str]:
    values = {"task": task, "queue": queue, "job_id": job_id, "execution_id": execution_id, "attempt": attempt}
    return {f"carillon.{name}": str(value) for name, value in values.items()}


def begin_attempt(make_tags: Callable[[], Mapping[str, str]]) -> None:
    """Gives an attempt its own tags and breadcrumbs. It is called in the attempt's own context, so nothing needs to undo it."""
    if not (sdk := _sdk()):
        return
    with logging_errors():
        from sentry_sdk.integrations.logging import ignore_logger

        ignore_logger("django.tasks")  # Django logs an error for each failed attempt, even one that is retried.
        scope = sdk.Scope.get_isolation_scope().fork()
        scope.clear_breadcrumbs()
        scope.set_tags(make_tags())
        sdk.Scope.set_isolation_scope(scope)
        sdk.Scope.set_current_scope(sdk.Scope.get_current_scope().fork())


def prepare(error: BaseException, task: str, may_retry: bool) -> Report | None:
    """Returns the report of a failed attempt. It has no event if Sentry has dropped that, as when the task has reported it itself."""
    if not (sdk := _sdk()):
        return None
    report = Report({}, error, may_retry)
    with logging_errors(), sdk.new_scope() as scope:
        from sentry_sdk.utils import event_from_exception

        event, hint = event_from_exception(error, sdk.get_client().options, dict(_MECHANISM))
        _remove_variables_of_callers(event)
        scope.add_event_processor(lambda processed, hint: report.event.update(processed))  # It returns None, which drops the event.
        sdk.capture_event({**event, "transaction": task}, hint)
    return report


def _remove_variables_of_callers(event: Any) -> None:
    """Sentry filters a variable by its name, such as password, and would miss the same value among a caller's arguments."""
    for exception in event["exception"]["values"]:
        for frame in exception.get("stacktrace", {}).get("frames", ()):
            if _CALLERS.match(frame.get("module") or ""):
                frame.pop("vars", None)


class Reports:
    """The reports of a worker's failed attempts, by their numbers."""

    def __init__(self) -> None:
        self._held: dict[int, Report | bytes] = {}

    def hold(self, number: int, report: Report | bytes) -> None:
        self._held.setdefault(number, report)

    def discard(self, number: int) -> None:
        self._held.pop(number, None)

    def send(self, number: int, failed: Message, tags: dict[str, str], is_confirmed: bool) -> None:
        """Reports a dead letter. Without an exception, as when its process has crashed, the event describes the API's Failed."""
        held = self._held.pop(number, None)
        if not _sdk():
            return
        with logging_errors():
            report = Report.unpack(held) if isinstance(held, bytes) else held or Report(_event_without_exception(failed, tags))
            if report.event and (is_confirmed or not report.may_retry):
                report.send()

    def send_now(self, number: int, failed: Message, tags: dict[str, str]) -> None:
        """Reports a dead letter whose task is still running, and ignores what that reports if it ever returns."""
        self.send(number, failed, tags, is_confirmed=True)
        self.hold(number, Report({}))


def _event_without_exception(failed: Message, tags: dict[str, str]) -> Message:
    task, kind = tags["carillon.task"], failed.get("errorType", "Error")
    exception = {"type": kind, "value": failed["error"], "mechanism": dict(_MECHANISM)}
    if "errorLocation" in failed:
        path, _, line = failed["errorLocation"].rpartition(":")
        exception["stacktrace"] = {"frames": [{"filename": path, "lineno": int(line), "in_app": True}]}
    return {"level": "error", "transaction": task, "tags": tags, "fingerprint": [task, kind], "exception": {"values": [exception]}}


@dataclass(frozen=True)
class Relay:
    """Sets Sentry up in a task process that has not done so itself, as when manage.py does that. Its events go to the worker.

    The worker's options cannot simply be copied, because its filters may be functions that the task process cannot import.
    """

    options: dict[str, Any]
    log_levels: list[int | None]
    """The levels from which log records become breadcrumbs and events."""
    ignored_loggers: list[str]

    def install(self, send: Callable[[bytes], None]) -> None:
        if _sdk():
            return
        import sentry_sdk
        from sentry_sdk.integrations.dedupe import DedupeIntegration
        from sentry_sdk.integrations.logging import LoggingIntegration, ignore_logger

        def relay(event: Any, hint: Any) -> Any:
            for name in ("release", "environment", "server_name"):  # The worker's client sets them.
                event.pop(name, None)
            send(Report(event, hint.get("exc_info", (None, None))[1]).pack())
            return event  # There is no transport, but Sentry would forget the exception of an event that is dropped here.

        for name in self.ignored_loggers:
            ignore_logger(name)
        sentry_sdk.init(
            dsn="",
            release="unused",  # Otherwise it runs git.
            before_send=relay,
            default_integrations=False,
            integrations=[DedupeIntegration(), LoggingIntegration(*self.log_levels)],
            **self.options,
        )


def relay() -> Relay | None:
    """Is called in the worker. It returns None if that has no Sentry."""
    if not (sdk := _sdk()):
        return None
    client = sdk.get_client()
    handlers = [getattr(client.get_integration("logging"), name, None) for name in ("_breadcrumb_handler", "_handler")]
    ignored = getattr(sys.modules.get("sentry_sdk.integrations.logging"), "_IGNORED_LOGGERS", ())
    options = {name: client.options[name] for name in _SHARED_OPTIONS}
    return Relay(options, [handler.level if handler else None for handler in handlers], list(ignored))


def is_active() -> bool:
    return _sdk() is not None


def flush(timeout: float) -> None:
    """Sends the events of a process that is about to be killed."""
    if sdk := _sdk():
        with logging_errors():
            sdk.flush(timeout=timeout)
