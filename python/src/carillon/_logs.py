"""Handlers for the root logger, which pass records on to an attempt's log and from a task process to the worker."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from typing import Any

from . import _sentry
from ._attempt import Host, active


class Capture(logging.Handler):
    """Stores what a task logs with its attempt. Other workers in the same process are not affected."""

    def __init__(self, host: Host) -> None:
        super().__init__()
        self._host = host

    def handle(self, record: logging.LogRecord) -> bool:
        try:
            if (attempt := active.get(None)) and attempt.host is self._host and not attempt.is_repeating:
                attempt.send("line", record.created, record.levelno, self.format(record))
        except Exception:
            self.handleError(record)
        # An application without handlers expects its warnings on standard error, which the presence of this one would prevent.
        if logging.root.handlers == [self]:
            _last_resort(record)
        return True


class Forward(logging.Handler):
    """Sends the records of a task process to the worker, which passes them to replay."""

    def __init__(self, send: Callable[[tuple[Any, ...]], None]) -> None:
        super().__init__()
        self._send = send
        self._pid = os.getpid()

    def emit(self, record: logging.LogRecord) -> None:
        if os.getpid() != self._pid:  # A task has forked.
            return _last_resort(record)
        try:
            self.format(record)  # sets message and exc_text
            fields = vars(record) | {"msg": record.message, "args": None, "exc_info": None}
            plain = {key: _plain(value) for key, value in fields.items()}
            self._send(("record", plain, _has_own_handler(record.name), _sentry.is_active()))
        except Exception:
            self.handleError(record)


def replay(fields: dict[str, Any], was_handled: bool, sentry_has_seen: bool) -> None:
    """If a handler below the root, or Sentry, has had the record in the task process, its counterpart here is skipped."""
    record = logging.makeLogRecord(fields)
    logger = logging.root if was_handled else logging.getLogger(record.name)
    if was_handled and not logger.handlers:
        return
    if not sentry_has_seen:
        logger.handle(record)
    elif not logger.disabled and logger.filter(record):
        _call_handlers(logger, record)


def _call_handlers(logger: logging.Logger, record: logging.LogRecord) -> None:
    """Does what Logger.callHandlers does, which Sentry has patched."""
    handlers = list(logger.handlers)
    while logger.propagate and logger.parent:
        logger = logger.parent
        handlers += logger.handlers
    for handler in handlers:
        if record.levelno >= handler.level:
            handler.handle(record)
    if not handlers:
        _last_resort(record)


def enable_own_loggers() -> None:
    """Undoes disable_existing_loggers, the default of logging.config, for the SDK, which is usually imported before that runs."""
    for name, logger in _loggers().items():
        if name.partition(".")[0] == "carillon":
            logger.disabled = False


class Levels:
    """The state of the worker's loggers. A task process imports modules in another order, so its configuration would disable others."""

    def __init__(self) -> None:
        self._levels = {name: logger.level for name, logger in _loggers().items() if logger.level or not name}
        self._enabled = {name for name, logger in _loggers().items() if not logger.disabled}

    def apply(self) -> None:
        for name, logger in _loggers().items():
            if name in self._enabled:
                logger.disabled = False
        enable_own_loggers()
        for name, level in self._levels.items():
            logging.getLogger(name).setLevel(level)


def _loggers() -> dict[str, logging.Logger]:
    loggers = {"": logging.root, **logging.root.manager.loggerDict}
    return {name: logger for name, logger in loggers.items() if isinstance(logger, logging.Logger)}


def _plain(value: object) -> object:
    """Records pass through the lease process, which must not unpickle the application's types."""
    return value if value is None or type(value) in (str, int, float, bool) else f"{value}"


def _has_own_handler(name: str) -> bool:
    logger = logging.getLogger(name)
    while logger.parent and not logger.handlers:
        logger = logger.parent
    return logger is not logging.root


def _last_resort(record: logging.LogRecord) -> None:
    if logging.lastResort and record.levelno >= logging.lastResort.level:
        logging.lastResort.handle(record)
