"""Sends one event to Sentry for each job that becomes a dead letter, if the application has set Sentry up.

Only the server knows whether a failure is final. So an attempt prepares its event where the exception occurs, with the task's tags and
breadcrumbs, and the worker holds it until the server has responded. The worker's client sends it, with the application's filters.
"""

from __future__ import annotations

import contextlib
import itertools
import logging
import pickle
import re
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from . import _sentry_copies as _copies
from ._wire import Message

log = logging.getLogger("carillon.worker")

_MECHANISM = {"type": "carillon", "handled": False}
_WORKER_OPTIONS = ("dsn", "spotlight", "release", "environment", "server_name", "transport", "before_send", "before_breadcrumb")
"""The options that a task process never takes from the worker, even if they are plain data."""
_HINT_NUMBER = "carillon_hint"
"""The key under which a breadcrumb of a task process refers to its hint."""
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
    breadcrumb_hints: dict[int, Message] = field(default_factory=dict)
    """The hints of the breadcrumbs that the application's before_breadcrumb has not seen yet."""

    def pack(self) -> bytes:
        """Prepares it for another process."""
        from sentry_sdk.serializer import serialize

        options = _sdk().get_client().options
        event = serialize(self.event, max_value_length=options["max_value_length"], custom_repr=options.get("custom_repr"))
        hints = {number: _copies.pack_hint(hint) for number, hint in _breadcrumb_hints.copy().items()}
        return pickle.dumps((event, _copies.pack_error(self.error), self.may_retry, hints))

    @staticmethod
    def unpack(data: bytes) -> Report:
        event, error, may_retry, packed_hints = pickle.loads(data)
        hints = {number: hint for number, packed in packed_hints.items() if (hint := _copies.unpack_hint(packed)) is not None}
        return Report(event, _copies.unpack_error(error), may_retry, hints)

    def send(self) -> None:
        if not (sdk := _sdk()):
            return
        hint = {}
        if self.error is not None:
            vars(self.error).pop("_handled_by_sentry", None)  # Version 3 has marked it while the event was prepared.
            hint["exc_info"] = (type(self.error), self.error, self.error.__traceback__)
        with logging_errors(), sdk.isolation_scope() as scope:
            scope.clear_breadcrumbs()  # The event has those of its own task.
            self._filter_breadcrumbs(sdk.get_client().options["before_breadcrumb"])
            sdk.capture_event(self.event, hint, tags=self.event.get("tags", {}))

    def _filter_breadcrumbs(self, before_breadcrumb: Callable[[Message, Message], Message | None] | None) -> None:
        """Drops a breadcrumb if the filter fails, or if it cannot be given the breadcrumb's hint."""
        kept = []
        for crumb in self.event.pop("breadcrumbs", {}).get("values", ()):
            number = crumb.pop(_HINT_NUMBER, None)
            if number is None or before_breadcrumb is None:
                kept.append(crumb)
                continue
            with contextlib.suppress(Exception):
                kept.append(before_breadcrumb(crumb, self.breadcrumb_hints[number]))
        self.event["breadcrumbs"] = {"values": [crumb for crumb in kept if crumb is not None]}


_breadcrumb_hints: dict[int, Message] = {}
"""The hints of the latest breadcrumbs, in a task process in which a Relay is installed."""


def tags_of(task: str, queue: str, job_id: str, execution_id: str, attempt: int) -> dict[str, str]:
    values = {"task": task, "queue": queue, "job_id": job_id, "execution_id": execution_id, "attempt": attempt}
    return {f"carillon.{name}": str(value) for name, value in values.items()}


def begin_attempt(make_tags: Callable[[], Mapping[str, str]]) -> None:
    """Gives an attempt its own tags, breadcrumbs and trace. It is called in the attempt's own context, so nothing needs to undo it."""
    if not (sdk := _sdk()):
        return
    _breadcrumb_hints.clear()
    with logging_errors():
        _ignore_logger("django.tasks")  # Django logs an error for each failed attempt, even one that is retried.
        isolation, current = sdk.Scope.get_isolation_scope().fork(), sdk.Scope.get_current_scope().fork()
        isolation.clear_breadcrumbs()
        current.clear_breadcrumbs()
        isolation.set_new_propagation_context()
        isolation.set_tags(make_tags())
        sdk.Scope.set_isolation_scope(isolation)
        sdk.Scope.set_current_scope(current)


def _ignore_logger(name: str) -> None:
    """Keeps a logger's records from becoming events and breadcrumbs. Version 3 has renamed the function."""
    from sentry_sdk.integrations import logging as integration

    getattr(integration, "ignore_logger_for_events", integration.ignore_logger)(name)


def prepare(error: BaseException, task: str, may_retry: bool) -> Report | None:
    """Returns the report of a failed attempt. It has no event if Sentry has dropped that, as when the task has reported it itself."""
    if not (sdk := _sdk()):
        return None
    report = Report({}, error, may_retry)

    def hold(event: Any, hint: object) -> None:
        """Returns None, which drops the event."""
        _remove_variables_of_callers(event)
        exception = event["exception"]["values"][-1]
        exception["mechanism"] = {**(exception.get("mechanism") or {}), **_MECHANISM}
        report.event.update(event, transaction=task)

    with logging_errors(), sdk.new_scope() as scope:
        scope.add_event_processor(hold)
        sdk.capture_exception(error)
    return report


def _remove_variables_of_callers(event: Any) -> None:
    """Sentry filters a variable by its name, such as password, and would miss the same value among a caller's arguments."""
    for holder in (*event.get("exception", {}).get("values", ()), *event.get("threads", {}).get("values", ())):
        for frame in (holder.get("stacktrace") or {}).get("frames", ()):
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

    It has all of the worker's options that are plain data, such as data_collection. The worker's functions may be impossible to import
    here, so the worker applies them to each event and breadcrumb.
    """

    options: dict[str, Any]
    has_custom_repr: bool
    """Whether the application decides how values are shown. The worker cannot do that afterwards, so only their types are sent."""
    log_levels: list[int | None]
    """The levels from which log records become breadcrumbs and events."""
    ignored_loggers: list[str]

    def install(self, send: Callable[[bytes], None]) -> None:
        if _sdk():
            return
        import sentry_sdk
        from sentry_sdk.integrations import dedupe
        from sentry_sdk.integrations import logging as integration

        numbers = itertools.count()

        def relay(event: Any, hint: Any) -> Any:
            for name in ("release", "environment", "server_name"):  # The worker's client sets them.
                event.pop(name, None)
            _remove_variables_of_callers(event)
            send(Report(event, hint.get("exc_info", (None, None))[1]).pack())
            return event  # There is no transport, but Sentry would forget the exception of an event that is dropped here.

        def keep_hint(crumb: Any, hint: Any) -> Any:
            _breadcrumb_hints[number := next(numbers)] = hint
            _breadcrumb_hints.pop(number - self.options["max_breadcrumbs"], None)
            return {**crumb, _HINT_NUMBER: number}

        for name in self.ignored_loggers:
            _ignore_logger(name)
        breadcrumb_level, event_level = self.log_levels
        is_version_3 = hasattr(integration, "ignore_logger_for_events")
        levels: Any = {"level": None, "breadcrumb_level": breadcrumb_level} if is_version_3 else {"level": breadcrumb_level}
        sentry_sdk.init(
            dsn="",
            release="unused",  # Otherwise it runs git.
            before_send=relay,
            before_breadcrumb=keep_hint,
            default_integrations=False,
            integrations=[dedupe.DedupeIntegration(), integration.LoggingIntegration(event_level=event_level, **levels)],
        )
        options = sentry_sdk.get_client().options
        options.update(self.options)  # init would not take them, because the worker's client has already resolved them.
        if self.has_custom_repr:
            options["custom_repr"] = lambda value: f"<{type(value).__name__}>"


def relay() -> Relay | None:
    """Is called in the worker. It returns None if that has no Sentry."""
    if not (sdk := _sdk()):
        return None
    from sentry_sdk.integrations import logging as integration

    client = sdk.get_client()
    options = {name: value for name, value in client.options.items() if name not in _WORKER_OPTIONS and _copies.is_plain(value)}
    # Sentry has no way to ask for these two settings.
    handlers = getattr(client.get_integration("logging"), "__dict__", {}).values()
    kinds = (integration.BreadcrumbHandler, integration.EventHandler)
    levels = [next((handler.level for handler in handlers if isinstance(handler, kind)), None) for kind in kinds]
    ignored = getattr(integration, "_IGNORED_LOGGERS_EVENTS", getattr(integration, "_IGNORED_LOGGERS", None))
    if ignored is None:  # No record is sent, rather than one that the application has excluded.
        levels = [None, None]
    return Relay(options, client.options.get("custom_repr") is not None, levels, list(ignored or ()))


def is_active() -> bool:
    return _sdk() is not None


def flush(timeout: float) -> None:
    """Sends the events of a process that is about to be killed."""
    if sdk := _sdk():
        with logging_errors():
            sdk.flush(timeout=timeout)
