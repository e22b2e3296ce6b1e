"""Lets a worker see that a task is waiting for the result of another job."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from contextvars import ContextVar

observer: ContextVar[Callable[[], AbstractContextManager[object]]] = ContextVar("carillon.waiting", default=nullcontext)
"""Returns a context manager, which a caller is in while it waits."""
