"""The threads of one attempt: that of a plain task, and any other from its first durable call on."""

from __future__ import annotations

import gc
import sys
import threading
import time
import traceback
from collections.abc import Collection
from concurrent.futures import Future
from types import FrameType

from .requests import Activity, Request

_SETTLE_TIME = 0.25
"""For how many seconds a thread that has begun to run is expected to reach its next durable call or wait."""
_START_TIME = 1.0
"""For how many seconds after a new thread's first durable call others are expected."""


class Threads:
    """Python does not say what a thread is waiting for, so observe reads their stacks."""

    def __init__(self) -> None:
        self.root: int | None = None
        """The thread that runs a plain task."""
        self.in_call: set[int] = set()
        """Is maintained by the threads themselves."""
        self.known: dict[int, float] = {}
        """When each thread was last known to be waiting."""
        self.branches: dict[int, object] = {}
        """The branch of each thread's latest call, which the thread itself sets."""
        self._last_new = -_START_TIME

    def note(self, thread: int) -> None:
        if thread not in self.known and thread != self.root:
            self._last_new = time.monotonic()
        self.known[thread] = time.monotonic()
        if self.root is not None:
            self.known.setdefault(self.root, time.monotonic())

    def observe(self, activity: Activity, requests: Collection[Request], loop_threads: Collection[int]) -> None:
        """Adds what the threads are doing to activity."""
        now = time.monotonic()
        activity.may_grow = now - self._last_new < _START_TIME
        if not self.known or not (others := self.known.keys() - {request.thread for request in requests} - {*loop_threads}):
            return
        stacks = {thread: _stack(frame) for thread, frame in sys._current_frames().items() if thread in others}
        is_racing = any(_is_in(stack, "concurrent.futures._base", "wait", "as_completed") for stack in stacks.values())
        for thread in others:
            stack = stacks.get(thread, [])
            if thread in self.in_call:
                activity.is_settling = True
            elif not stack or _is_parked(stack):
                self.known[thread] = now
                if thread == self.root and _has_timeout(stack):
                    activity.timed += requests
            else:
                activity.is_settling |= now - self.known[thread] < _SETTLE_TIME
                activity.is_deciding |= is_racing
                place = f"{stack[0].f_code.co_filename}:{stack[0].f_lineno}"
                (activity.work if thread == self.root else activity.background).append(place)
                if (branch := self.branches.get(thread)) and not (isinstance(branch, Future) and branch.done()):
                    activity.busy.add(branch)


def current_branch() -> object:
    """Identifies the calling thread's work. A pool's thread may go on to unrelated work, so there it is the future."""
    pooled = (frame for frame in _stack(sys._getframe()) if _is_in([frame], "concurrent.futures.thread", "run"))
    return next(
        (frame.f_locals["self"].future for frame in pooled if hasattr(frame.f_locals["self"], "future")), threading.current_thread()
    )


def pool_siblings() -> set[object]:
    """Returns the futures that the calling thread's pool, if it has one, has queued or is working on."""
    if (queue := _worker_variables(_stack(sys._getframe())).get("work_queue")) is None:
        return set()
    items = gc.get_referents(queue)  # A SimpleQueue has no way to list its items.
    items += [item for referent in items if isinstance(referent, list) for item in referent]  # before Python 3.13
    for stack in map(_stack, sys._current_frames().values()):
        if (variables := _worker_variables(stack)).get("work_queue") is queue and not _is_parked(stack):
            items.append(variables.get("work_item"))
    return {future for item in items if isinstance(future := getattr(item, "future", None), Future)}


def _worker_variables(stack: list[FrameType]) -> dict[str, object]:
    return next((dict(frame.f_locals) for frame in stack if _is_in([frame], "concurrent.futures.thread", "_worker")), {})


def stacks_of(*threads: int | None) -> list[FrameType]:
    return [frame for thread, innermost in sys._current_frames().items() if thread in threads for frame in _stack(innermost)]


def _stack(innermost: FrameType) -> list[FrameType]:
    return [frame for frame, _ in traceback.walk_stack(innermost)]


def _is_in(frames: list[FrameType], module: str, *functions: str) -> bool:
    return any(frame.f_code.co_name in functions and frame.f_globals.get("__name__") == module for frame in frames)


def _is_parked(stack: list[FrameType]) -> bool:
    """Reports whether a thread waits for another thread, or for work in a pool."""
    if _is_in(stack[:1], "threading", "wait"):
        variables = stack[0].f_locals
        is_unnotified = variables.get("waiter") in getattr(variables["self"], "_waiters", ())
        is_pause = variables.get("timeout") is not None and not _has_timeout(stack)
        return is_unnotified and not is_pause and not _is_in(stack[:3], "threading", "start")
    return _is_in(stack[:1], "threading", "join", "_wait_for_tstate_lock") or _is_in(stack[:1], "concurrent.futures.thread", "_worker")


def _has_timeout(stack: list[FrameType]) -> bool:
    """Reports whether a parked thread waits for futures with a timeout."""
    return _is_in(stack[:3], "concurrent.futures._base", "result", "wait", "as_completed") and stack[0].f_locals.get("timeout") is not None
