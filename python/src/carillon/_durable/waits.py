"""Finds out what a blocked asyncio task is waiting for.

asyncio has no API for that, so this reads the task's coroutines. A wait that it does not recognize counts as ordinary work, which is the
safe mistake: the task then stays in memory instead of being suspended.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import types
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

_PRIMITIVES = ("asyncio.locks", "asyncio.queues")
_LONG_SLEEP = 1.0
"""A coroutine that sleeps for this many seconds in a race is taken to be its timer, rather than to pause before its next step."""


@dataclass
class Wait:
    future: object
    place: str = ""
    """The file and line at which the task's own code is blocked."""
    members: list[asyncio.Future[Any]] | None = None
    """The tasks and futures that it joins, if it does."""
    joins_unknown: bool = False
    """It is in as_completed, which does not reveal its members."""
    is_race: bool = False
    primitive: int = 0
    """The id of the lock, semaphore, event or queue that it waits for."""
    is_entering: bool = False
    """It waits for that in `async with`."""
    is_timer: bool = False
    has_timeout: bool = False
    objects: set[int] = field(default_factory=set)
    """The ids of the objects that its coroutines refer to."""
    entered: set[int] = field(default_factory=set)
    """The ids of the async context managers that it is inside."""


def blocker(task: asyncio.Future[Any]) -> asyncio.Future[Any] | None:
    """Returns the future that a task is blocked on, or None if it can run."""
    future: asyncio.Future[Any] | None = getattr(task, "_fut_waiter", None)
    return None if future is None or future.done() else future


def error_of(future: asyncio.Future[Any]) -> BaseException | None:
    """Returns the error with which a future has ended. Future.exception would mark it as read."""
    return getattr(future, "_exception", None)


def is_unread_failure(future: asyncio.Future[Any]) -> bool:
    return bool(getattr(future, "_log_traceback", False))


def frames(coroutine: object) -> list[types.FrameType]:
    return [frame for _, frame in _chain(coroutine)]


def describe(coroutine: object, future: asyncio.Future[Any] | None) -> Wait:
    wait = Wait(future)
    if isinstance(future, asyncio.Task):
        wait.members = [future]
    elif hasattr(future, "_children"):  # gather
        wait.members = list(getattr(future, "_children", ()))
    for depth, (link, frame) in enumerate(_chain(coroutine)):
        referents = gc.get_referents(link, frame)
        wait.objects.update(map(id, _variables(referents)))
        for manager in _entered(referents):
            wait.entered.add(id(manager))
            wait.has_timeout = wait.has_timeout or _is_running_timeout(manager)
        _read_frame(wait, frame, is_outermost=depth == 0)
    return wait


def _read_frame(wait: Wait, frame: types.FrameType, *, is_outermost: bool) -> None:
    module, function = frame.f_globals.get("__name__", ""), frame.f_code.co_name
    if function == "__aexit__" and type(group := frame.f_locals.get("self")).__name__ == "TaskGroup":  # also that of anyio
        wait.members = list(getattr(group, "_tasks", ()))
    elif module in _PRIMITIVES and not wait.joins_unknown:
        wait.primitive = wait.primitive or id(frame.f_locals.get("self"))
        wait.is_entering = wait.is_entering or function == "__aenter__"
    elif module == "asyncio.tasks":
        variables = frame.f_locals
        wait.has_timeout = wait.has_timeout or variables.get("timeout_handle") is not None
        if function == "_wait":
            wait.members, wait.is_race = list(variables["fs"]), variables["return_when"] == asyncio.FIRST_COMPLETED
        elif function == "wait_for" and "waiter" in variables:  # before Python 3.12
            wait.members = [variables["fut"]]
        elif function == "_wait_for_one":
            wait.members, wait.joins_unknown, wait.is_race = [], True, True
        elif function == "sleep":
            wait.is_timer = is_outermost or variables["delay"] >= _LONG_SLEEP
    elif not module.startswith("asyncio."):
        wait.place = f"{frame.f_code.co_filename}:{frame.f_lineno}"


def _chain(link: object) -> Iterator[tuple[object, types.FrameType]]:
    """Yields the coroutines and generators that await each other, the outermost first."""
    while True:
        if type(link).__name__ in ("async_generator_asend", "async_generator_athrow", "coroutine_wrapper"):
            link = gc.get_referents(link)[0]
        if isinstance(link, types.CoroutineType) and link.cr_frame:
            yield link, link.cr_frame
            link = link.cr_await
        elif isinstance(link, types.AsyncGeneratorType) and link.ag_frame:
            yield link, link.ag_frame
            link = link.ag_await
        elif isinstance(link, types.GeneratorType) and link.gi_frame:
            yield link, link.gi_frame
            link = link.gi_yieldfrom
        else:
            return


def _entered(referents: list[Any]) -> Iterator[object]:
    """A coroutine keeps the __aexit__ method of each `async with` on its stack, which only the garbage collector can list."""
    for referent, following in zip(referents, [*referents[1:], None], strict=True):
        if type(referent) is types.MethodType and getattr(referent, "__name__", "") == "__aexit__":
            yield referent.__self__
        elif type(referent) is types.FunctionType and referent.__name__ == "__aexit__":  # from Python 3.14
            yield following


def _variables(referents: list[Any]) -> Iterator[object]:
    for referent in referents:
        if type(referent) is types.CellType:
            with contextlib.suppress(ValueError):  # The variable is unset.
                yield referent.cell_contents
        else:
            yield referent


def _is_running_timeout(value: Any) -> bool:
    return type(value) is getattr(asyncio, "Timeout", None) and getattr(value, "_timeout_handler", None) is not None
