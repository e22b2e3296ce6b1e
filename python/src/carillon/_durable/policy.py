"""The retry policy and timeout of a step's function."""

from __future__ import annotations

import contextlib
import ctypes
import threading
import traceback
from collections.abc import Iterator

from .._outcomes import NonRetryable, RetryAfter
from .._wire import Duration, Message, clean_text, duration, first_bytes, seconds

_DAY = 86400
_MAX_ATTEMPTS = 1_000_000


class TimedOut(BaseException):
    """Is raised in a plain function that has exceeded its step's timeout."""


class Policy:
    def __init__(self, max_attempts: int, initial_backoff: Duration, max_backoff: Duration | None, timeout: Duration | None) -> None:
        if isinstance(max_attempts, bool) or not isinstance(max_attempts, int) or not 1 <= max_attempts <= _MAX_ATTEMPTS:
            raise ValueError(f"max_attempts must be 1 to {_MAX_ATTEMPTS:,}, but is {max_attempts!r}")
        self.message: Message = {"maxAttempts": max_attempts, "initialBackoff": _backoff("initial_backoff", initial_backoff)}
        if max_backoff is not None:
            self.message["maxBackoff"] = _backoff("max_backoff", max_backoff)
            if seconds("max_backoff", max_backoff) < seconds("initial_backoff", initial_backoff):
                raise ValueError(f"max_backoff must be at least initial_backoff ({initial_backoff}), but is {max_backoff}")
        self.timeout = None if timeout is None else seconds("timeout", timeout)
        if self.timeout is not None:
            if not 0.001 <= self.timeout <= 30 * _DAY:
                raise ValueError(f"timeout must be 1 millisecond to 30 days, but is {timeout}")
            self.message["timeout"] = duration("timeout", self.timeout)

    def failure(self, attempt: int, error: BaseException) -> Message:
        """Returns the API's JournalFailure."""
        failure: Message = {"attempt": attempt, "policy": self.message}
        if isinstance(error, TimedOut):
            return failure | {"error": f"timed out after {self.timeout:g}s", "errorType": "TimeoutError", "timedOut": True}
        failure["error"] = first_bytes(clean_text(text_of(error)), 4096).decode()
        failure["errorType"] = type(error).__name__
        if isinstance(error, NonRetryable):
            failure["nonRetryable"] = True
        if isinstance(error, RetryAfter):
            failure["retryAfter"] = duration("delay", error.delay)
        return failure


def _backoff(name: str, value: Duration) -> str:
    if seconds(name, value) > 7 * _DAY:
        raise ValueError(f"{name} must be at most 7 days, but is {value}")
    return duration(name, value)


def text_of(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return "".join(traceback.format_exception_only(error)).strip()


def raise_in_thread(thread: int, error: type[BaseException]) -> None:
    """Raises an exception in a thread as soon as that runs Python code."""
    if hasattr(ctypes, "pythonapi"):
        ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), ctypes.py_object(error))


@contextlib.contextmanager
def time_limit(timeout: float | None) -> Iterator[None]:
    """Raises TimedOut in this thread. A function that was left running in another thread could act after its compensation."""
    if timeout is None:
        yield
        return
    thread, lock, is_running = threading.get_ident(), threading.Lock(), True

    def expire() -> None:
        with lock:
            if is_running:
                raise_in_thread(thread, TimedOut)

    timer = threading.Timer(timeout, expire)
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        with lock:
            is_running = False
        timer.cancel()
