"""Keeps threads from inheriting an attempt's context variables, as they do in free-threaded Python.

A pool starts a thread for one job and reuses it for others, which would get the first job's execution, log, trace and Sentry scopes.
Python offers no way to exempt variables, so Thread.start is wrapped. asyncio.to_thread and Thread(context=...) are not affected.
"""

from __future__ import annotations

import contextvars
import functools
import sys
import threading

_THREADS_INHERIT = bool(getattr(sys.flags, "thread_inherit_context", False))

_outside: contextvars.ContextVar[contextvars.Context] = contextvars.ContextVar("carillon.outside")


def begin_attempt() -> None:
    """Is called in the attempt's own context, before anything else is set there."""
    if _THREADS_INHERIT:
        _outside.set(contextvars.copy_context())
        if not hasattr(threading.Thread.start, "_carillon_wraps"):
            _wrap_start()


def _wrap_start() -> None:
    original = threading.Thread.start

    @functools.wraps(original)
    def start(self: threading.Thread) -> None:
        outside = _outside.get(None)
        return original(self) if outside is None else outside.copy().run(original, self)

    start._carillon_wraps = True  # type: ignore[attr-defined]
    threading.Thread.start = start  # type: ignore[method-assign]
