"""Apps, the tasks that they declare, and jobs, which are calls of tasks."""

from __future__ import annotations

import copy
import functools
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, TypeVar, overload

from . import _framework, _values
from ._settings import ClientOptions
from ._signature import Signature
from ._tracing import with_trace
from ._wire import Duration, Message, to_base64
from .client import Client, JobHandle
from .execution import Execution
from .options import Options, Recurrence, job_spec, merge_options
from .steps import Step, StepOptions, make_step

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

P = ParamSpec("P")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)
Returned = TypeVar("Returned")


@dataclass(frozen=True)
class Job(Generic[R_co]):
    """A call of a task, or a workflow, that can be enqueued, scheduled, or written to an outbox."""

    app: App = field(repr=False)
    spec: Message
    """The API's JobSpec."""
    idempotency_key: str | None
    result_type: Any = field(repr=False)
    create_before: datetime | None = field(default=None, repr=False)

    def enqueue(self) -> JobHandle[R_co]:
        """With the app of Django's backend, a job that is enqueued inside atomic() commits and rolls back with it."""
        handles = _framework.transactions.enqueue(self.app.client, [self])
        return handles[0] if handles else self.app.client.enqueue(self)

    async def enqueue_async(self) -> JobHandle[R_co]:
        handles = await _framework.transactions.from_async(_framework.transactions.enqueue, self.app.client, [self])
        return handles[0] if handles else await self.app.client.aio.enqueue(self)

    def enqueue_and_wait(self, timeout: Duration | None = None) -> R_co:
        """Enqueues the job and returns its result, as AsyncClient.enqueue_and_wait describes."""
        _framework.transactions.refuse(self.app.client, "enqueue_and_wait")
        return self.app.client.enqueue_and_wait(self, timeout)

    async def enqueue_and_wait_async(self, timeout: Duration | None = None) -> R_co:
        await _framework.transactions.from_async(_framework.transactions.refuse, self.app.client, "enqueue_and_wait_async")
        return await self.app.client.aio.enqueue_and_wait(self, timeout)

    def schedule(self, id: str, **recurrence: Unpack[Recurrence]) -> None:
        """Creates or updates the recurring job with this id. Repeating it changes nothing, so a program can call it at every start."""
        _framework.transactions.refuse(self.app.client, "schedule")
        self.app.client.schedule(id, self, **recurrence)

    async def schedule_async(self, id: str, **recurrence: Unpack[Recurrence]) -> None:
        await _framework.transactions.from_async(_framework.transactions.refuse, self.app.client, "schedule_async")
        await self.app.client.aio.schedule(id, self, **recurrence)

    def _as_child(self) -> Message:
        if self.idempotency_key or self.create_before:
            raise ValueError("a child cannot have idempotency_key or create_before, because its name identifies it")
        return with_trace(self.spec)


class Task(Generic[P, R, Returned]):
    """A function that workers run. Declare one with App.task.

    P is its parameters and R its result. Returned is what a direct call returns: R, or a coroutine if the function is async.
    """

    def __init__(self, app: App, name: str, function: Callable[P, Returned], options: Options) -> None:
        functools.update_wrapper(self, function, updated=())
        self.app = app
        self.name = name
        self.function = function
        self._signature = Signature(name, function)
        self._options = options
        self._spec: Message | None = None
        """The part of its jobs that does not depend on their arguments."""

    def __repr__(self) -> str:
        return f"<Task {self.name}>"

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> Returned:
        """Calls the function here, without a server."""
        return self.function(*args, **kwargs)

    @property
    def queue(self) -> str:
        return self._options.get("queue") or "default"

    def options(self, **options: Unpack[Options]) -> Self:
        """Returns a copy of the task with other options, as in send.options(delay=60).enqueue(to="ada")."""
        changed = copy.copy(self)
        changed._options, changed._spec = merge_options(self._options, options), None
        return changed

    def job(self, /, *args: P.args, **kwargs: P.kwargs) -> Job[R]:
        """Prepares a call without enqueueing it. Raises TypeError if the arguments do not fit the task, or would arrive changed."""
        payload = self._signature.encode(args, kwargs)
        self._spec = self._spec or job_spec(self.name, b"", self._options)
        spec = {name: value.copy() if type(value) is dict else value for name, value in self._spec.items()}
        spec["payload"] = to_base64(payload)
        return Job(self.app, spec, self._options.get("idempotency_key"), self._signature.hint("return"), self._options.get("create_before"))

    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> JobHandle[R]:
        """Enqueues a call, and returns when it is stored durably."""
        return self.job(*args, **kwargs).enqueue()

    async def enqueue_async(self, /, *args: P.args, **kwargs: P.kwargs) -> JobHandle[R]:
        return await self.job(*args, **kwargs).enqueue_async()

    def step(self, name: str | None = None, **options: Unpack[StepOptions]) -> Step:
        """Returns a workflow step that runs the task, by default with the task's name, queue, priority, headers and attempt settings.

        A sole parameter receives the step's whole payload. Several parameters, or keyword-only ones, receive the members of an object.
        """
        if "payload" in options:
            self._signature.check_step(options["payload"])
        return make_step(self.name if name is None else name, self.name, {**self._options, "queue": self.queue}, options)


class _Decorator(Protocol):
    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> Task[P, R, R]: ...


class App:
    """A set of tasks, and the client that enqueues them.

    defaults has the options of all its jobs. Each function in middleware takes the execution and returns a context manager, in which a
    worker runs the attempt; it may be async, and the first is the outermost. The other arguments are those of Client.
    """

    def __init__(
        self,
        addresses: str | Sequence[str] | None = None,
        *,
        defaults: Options | None = None,
        middleware: Iterable[Callable[[Execution], AbstractContextManager[object] | AbstractAsyncContextManager[object]]] = (),
        **options: Unpack[ClientOptions],
    ) -> None:
        self.middleware = list(middleware)
        if not all(map(callable, self.middleware)):
            raise TypeError("middleware must be functions that take an execution and return a context manager")
        self.client = Client(addresses, **options)
        self.tasks: dict[str, Task[..., Any, Any]] = {}
        self._carillon_defaults = merge_options({}, defaults or {})
        self._carillon_on_killed: Callable[[Message, Message, str], None] | None = None
        """Is called in a thread of the worker with the API's Lease and Failed and the worker's name, if a task's process has died."""

    @overload
    def task(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def task(self, function: Callable[P, R], /) -> Task[P, R, R]: ...
    @overload
    def task(self, /, *, name: str | None = None, **options: Unpack[Options]) -> _Decorator: ...
    def task(self, function: Callable[..., Any] | None = None, /, *, name: str | None = None, **options: Unpack[Options]) -> Any:
        """Declares a function as a task. Its name, by default the function's, is the kind of its jobs in all languages."""
        merged = merge_options(self._carillon_defaults, options)

        def declare(function: Callable[..., Any]) -> Task[..., Any, Any]:
            if not callable(function):
                raise TypeError(f"task decorates a function, not {function!r}; to name a task, use name=")
            kind = function.__name__ if name is None else name
            if kind in self.tasks:
                raise ValueError(f"the app already has a task named {kind!r}; give one of them another name=")
            job_spec(kind, b"", merged)  # Reports invalid options where they are written.
            task = self.tasks[kind] = Task(self, kind, function, merged)
            return task

        return declare if function is None else declare(function)

    def job(self, kind: str, argument: object = None, **options: Unpack[Options]) -> Job[Any]:
        """Prepares a job whose handler is in another program or language."""
        merged = merge_options(self._carillon_defaults, options)
        spec = job_spec(kind, _values.encode(argument, f"the argument of {kind}"), merged)
        return Job(self, spec, merged.get("idempotency_key"), Any, merged.get("create_before"))

    def step(self, name: str, **options: Unpack[StepOptions]) -> Step:
        """Returns a workflow step whose handler has the same name, in another program or language. Its defaults are the workflow's."""
        return make_step(name, None, {}, options)

    def workflow(self, *steps: Step, payload: object = None, **options: Unpack[Options]) -> Job[Any]:
        """Prepares a job that consists of steps. Its result is that of the last listed step that succeeded."""
        if not steps or not all(isinstance(step, Step) for step in steps):
            raise TypeError("a workflow takes one or more steps, such as task.step() returns, as separate arguments")
        merged = merge_options(self._carillon_defaults, options)
        spec = job_spec(None, b"" if payload is None else _values.encode(payload, "the payload of the workflow"), merged)
        return Job(self, {**spec, "steps": [step.spec for step in steps]}, merged.get("idempotency_key"), Any, merged.get("create_before"))

    def sync_schedules(self, name: str, schedules: Mapping[str, tuple[Job[Any], Recurrence]], *, version: int) -> bool:
        """Declares all of a set's recurring jobs in the app's tenant, as AsyncClient.sync_schedules describes."""
        return self.client.sync_schedules(name, schedules, version=version, tenant=self._carillon_defaults.get("tenant"))

    async def sync_schedules_async(self, name: str, schedules: Mapping[str, tuple[Job[Any], Recurrence]], *, version: int) -> bool:
        return await self.client.aio.sync_schedules(name, schedules, version=version, tenant=self._carillon_defaults.get("tenant"))

    def enqueue_many(self, jobs: Iterable[Job[R]]) -> list[JobHandle[R]]:
        """Enqueues any number of jobs in batches. If some fail, it raises BatchError, which has the outcome of each."""
        jobs = list(jobs)
        return _framework.transactions.enqueue(self.client, jobs) or self.client.enqueue_many(jobs)

    async def enqueue_many_async(self, jobs: Iterable[Job[R]]) -> list[JobHandle[R]]:
        jobs = list(jobs)
        handles = await _framework.transactions.from_async(_framework.transactions.enqueue, self.client, jobs)
        return handles or await self.client.aio.enqueue_many(jobs)
