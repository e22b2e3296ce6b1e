"""The asyncio tasks that make up one attempt on one event loop. Of its methods, other threads call only observe and frames."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import threading
import types
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from ..errors import Cancelled
from .cleanup import Cleanup
from .requests import Activity, Request
from .waits import Wait, blocker, describe, error_of, frames

Task = asyncio.Future[Any]

_QUIET_ITERATIONS = 3
"""The end of a task reaches the one that awaits it through callbacks, during which neither can run."""
_MAX_ITERATIONS = 1000
"""A branch that spins on sleep(0) for longer counts as ordinary work."""
_RECHECK = 0.01

owner: contextvars.ContextVar[Branches | None] = contextvars.ContextVar("carillon.branches", default=None)
"""Gets the tasks that are created in this context."""


class _TaskFactory:
    """Reports new tasks to their owner. It wraps the application's own factory, if there is one."""

    def __init__(self, inner: Callable[..., Task] | None) -> None:
        self._inner = inner

    def __call__(self, loop: asyncio.AbstractEventLoop, coroutine: Any, /, **options: Any) -> Any:
        task = self._inner(loop, coroutine, **options) if self._inner else asyncio.Task(coroutine, loop=loop, **options)
        if (branches := owner.get()) is not None and branches.loop is loop:
            branches.add(task, coroutine)
            if branches.cleanup.includes_caller():
                branches.cleanup.add(task)
        return task


class Branches:
    """With owns_loop, the attempt has created the loop itself, so all of its tasks are branches."""

    def __init__(self, cleanup: Cleanup, *, owns_loop: bool) -> None:
        self.loop = asyncio.get_running_loop()
        self.thread = threading.get_ident()
        self.is_blocked = False
        """Whether a blocking durable call keeps the loop from running."""
        self.cleanup = cleanup
        self._owns_loop = owns_loop
        self._root: Task | None = None
        self._coroutines: dict[Task, object] = {}
        self._calls: dict[Task, Request] = {}
        self._free: set[Task] = set()  # those that are not in a durable call
        self._receivers: set[Task] = set()  # those that have made one
        self._waits: dict[Task, Wait] = {}
        self._new_calls: set[Task] = set()
        self._timed_calls: set[Task] = set()
        self._cancelled: set[Task] = set()

    def __len__(self) -> int:
        return len(self._coroutines)

    @contextlib.contextmanager
    def running(self, coroutine: object) -> Iterator[None]:
        """Surrounds the task's own coroutine, which the current asyncio task awaits."""
        if not isinstance(factory := self.loop.get_task_factory(), _TaskFactory):
            self.loop.set_task_factory(_TaskFactory(factory))
        root = self._root = _current_task()
        self._coroutines[root] = coroutine
        self._free.add(root)
        token = owner.set(self)
        try:
            yield
        finally:
            with contextlib.suppress(ValueError):  # An abandoned coroutine is closed in another context.
                owner.reset(token)
            if root in self._cancelled and hasattr(root, "uncancel"):  # Middleware continues in this task.
                root.uncancel()
            self._forget(root)

    def add(self, task: Task, coroutine: object) -> None:
        if task not in self._coroutines:
            self._coroutines[task] = coroutine
            self._free.add(task)
            task.add_done_callback(self._ended)

    @contextlib.contextmanager
    def calling(self, request: Request) -> Iterator[None]:
        task = _current_task()
        self.add(task, task.get_coro())
        request.branch = None if task is self._root else task
        self._calls[task] = request
        self._free.discard(task)
        self._receivers.add(task)
        self._new_calls.add(task)
        try:
            yield
        finally:
            self.leave_call(task)

    def leave_call(self, task: Task | None = None) -> None:
        task = task or _current_task()
        self._calls.pop(task, None)
        self._waits.pop(task, None)
        self._new_calls.discard(task)
        self._timed_calls.discard(task)
        if task in self._coroutines:
            self._free.add(task)

    def _ended(self, task: Task) -> None:
        if (error := error_of(task)) and (isinstance(error, Cancelled) or not isinstance(error, Exception)):
            task.exception()  # The attempt's ending is not this branch's error, so asyncio need not log it.
        self._forget(task)

    def _forget(self, task: Task) -> None:
        self._coroutines.pop(task, None)
        self._waits.pop(task, None)
        self._free.discard(task)
        self._receivers.discard(task)

    def frames(self) -> list[types.FrameType]:
        return [frame for coroutine in self._coroutines.copy().values() for frame in frames(coroutine)]

    async def observe(self, activity: Activity) -> None:
        """Waits until no branch can run, and adds what they are doing to activity."""
        caller = asyncio.get_running_loop()
        seen: asyncio.Future[Activity] = caller.create_future()
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            self.loop.call_soon_threadsafe(self._settle, lambda found: caller.call_soon_threadsafe(seen.set_result, found))
        while not seen.done() and not self.is_blocked and self.loop.is_running():
            await asyncio.wait([seen], timeout=_RECHECK)
        activity.blocks_loop |= self.is_blocked
        if seen.done():
            activity.is_deciding |= seen.result().is_deciding
            activity.work += seen.result().work
            activity.background += seen.result().background
            activity.timed += seen.result().timed
            activity.busy |= seen.result().busy
            activity.joined |= seen.result().joined

    def _settle(self, report: Callable[[Activity], object], quiet: int = 0, iterations: int = 0) -> None:
        if self._owns_loop and quiet == _QUIET_ITERATIONS - 1:
            for task in asyncio.all_tasks(self.loop).difference(self._coroutines):
                self.add(task, task.get_coro())
        quiet = quiet + 1 if all(map(blocker, self._free)) else 0
        if quiet < _QUIET_ITERATIONS and iterations < _MAX_ITERATIONS:
            self.loop.call_soon(self._settle, report, quiet, iterations + 1)
        else:
            report(self._activity())

    def _activity(self) -> Activity:
        self._timed_calls.update(task for task in self._new_calls if self._wait(task).has_timeout)
        self._new_calls.clear()
        activity = Activity(timed=[self._calls[task] for task in self._timed_calls])
        activity.joined = {member for task in self._free for member in self._wait(task).members or ()}
        working = self._working()
        activity.busy = {task for task in working & self._receivers if task is not self._root}
        races = [task for task in self._free if self._wait(task).is_race]
        for task in self._free:
            if self._wait(task).has_timeout or (task in races and self._has_timer(task)):
                activity.timed += [self._calls[member] for member in self._reachable([task]) if member in self._calls]
        if working:
            awaited = self._reachable(self._roots())
            is_unknown = any(self._wait(task).joins_unknown or self._wait(task).primitive for task in awaited & self._free - working)
            for task in working:
                (activity.work if is_unknown or task in awaited else activity.background).append(self._wait(task).place)
            activity.is_deciding = bool(races and working & self._receivers)
        return activity

    def _working(self) -> set[Task]:
        """Returns the branches that can continue without the outcome of a durable call."""
        primitives = {wait.primitive: wait for wait in map(self._wait, self._free) if wait.primitive}
        shared = {primitive for primitive, wait in primitives.items() if self._is_shared(wait)}

        def is_working(wait: Wait) -> bool:
            if wait.members is not None:
                return any(member not in self._coroutines and not member.done() for member in wait.members)
            return wait.has_timeout or wait.primitive not in shared

        return {task for task in self._free if is_working(self._wait(task))}

    def _is_shared(self, wait: Wait) -> bool:
        """Reports whether another branch could release a lock, set an event or fill a queue. Otherwise that is up to another job."""
        others = (other for other in map(self._wait, self._coroutines) if other.primitive != wait.primitive)
        return any(wait.primitive in (other.entered if wait.is_entering else other.objects) for other in others)

    def _has_timer(self, race: Task) -> bool:
        return any(member in self._free and self._wait(member).is_timer for member in self._wait(race).members or ())

    def _roots(self) -> list[Task]:
        return [self._root] if self._root else list(self._coroutines)

    def _reachable(self, tasks: Iterable[Task]) -> set[Task]:
        """Returns some branches, and those that they await."""
        found, queue = set[Task](), list(tasks)
        for task in queue:
            if task in self._coroutines and task not in found:
                found.add(task)
                queue += (self._wait(task).members or ()) if task in self._free else ()
        return found

    def _wait(self, task: Task) -> Wait:
        future = blocker(task)
        if task not in self._waits or self._waits[task].future is not future:
            self._waits[task] = describe(self._coroutines[task], future)
        return self._waits[task]

    def unwind(self) -> None:
        """Cancels the branches that wait for others, before the attempt's end reaches those. They would take it for a result, or hang."""
        idle, awaited = self._free - self._working(), self._reachable(self._roots())
        self._cancelled = {task for task in idle if task in awaited or self._wait(task).primitive}
        for task in self._cancelled:
            task.cancel()


def _current_task() -> asyncio.Task[Any]:
    if not (task := asyncio.current_task()):
        raise RuntimeError("an async durable call needs an asyncio task")
    return task
