"""Handlers for the root logger, which pass records on to an attempt's log and from a task process to the worker."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from typing import Any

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
            self._send(("record", {key: _plain(value) for key, value in fields.items()}, _has_own_handler(record.name)))
        except Exception:
            self.handleError(record)


def replay(fields: dict[str, Any], was_handled: bool) -> None:
    """If a handler below the root has had the record in the task process, its counterpart here is skipped."""
    record = logging.makeLogRecord(fields)
    if not was_handled:
        logging.getLogger(record.name).handle(record)
    elif logging.root.handlers:
        logging.root.callHandlers(record)


def levels() -> dict[str, int]:
    """Returns the levels that are set, by logger name."""
    loggers = {"": logging.root, **logging.root.manager.loggerDict}
    return {name: logger.level for name, logger in loggers.items() if isinstance(logger, logging.Logger) and (logger.level or not name)}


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
