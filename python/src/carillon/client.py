"""The asyncio client, the blocking client that wraps it, and handles of enqueued jobs."""

from __future__ import annotations

import asyncio
import math
import os
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Protocol, TypeVar

from . import _background, _round_trip, _waiting
from ._connection import Connection
from ._creates import create_many, create_request, own_key_error, with_identity
from ._journal_views import JournalEntry, Suspension
from ._merging import Merger
from ._results import result_of, state_of
from ._schedule_sets import sync_set
from ._settings import ClientOptions, Settings
from ._wire import Duration, Message, duration, new_key, seconds, to_base64
from .errors import BatchError, CarillonError, JobFailed, JobNotFinished
from .options import Recurrence, recurring_spec
from .runs import WorkflowRun

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)

_CREATE_WAIT = 0.25
"""The seconds that a create waits. It is short because until it returns, the caller does not have the job's id."""
_RESULT_POLL = 30.0
"""The seconds that one request waits for a result, which is below the idle timeout of common proxies."""


class _Job(Protocol[R_co]):
    """A carillon.Job, as clients see it. The class itself is in the module app, which imports this one."""

    @property
    def spec(self) -> Message: ...
    @property
    def idempotency_key(self) -> str | None: ...
    @property
    def create_before(self) -> datetime | None: ...
    @property
    def result_type(self) -> Any: ...

    def enqueue(self) -> JobHandle[R_co]:
        """Clients do not call this. Type checkers infer the type of the result from it."""


class _Link(NamedTuple):
    """What one process needs to make calls."""

    connection: Connection
    merger: Merger


@contextmanager
def _naming_job(job_id: str) -> Iterator[None]:
    """Adds a job's id to the errors of the wait for its result."""
    try:
        yield
    except TimeoutError:
        raise JobNotFinished(job_id) from None
    except CarillonError as error:
        error.job_id, error.not_applied = job_id, False
        raise


class AsyncClient:
    """A client for asyncio. It connects on first use, retries, and fails over among its addresses.

    addresses defaults to CARILLON_ADDR, or else 127.0.0.1:7070. Failed calls raise CarillonError.
    """

    def __init__(self, addresses: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]) -> None:
        self._carillon_settings = Settings(addresses, options)
        self._carillon_links: dict[int, _Link] = {}  # By process id, because a forked child cannot share its parent's.

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections. A later call opens new ones."""
        if link := self._carillon_links.pop(os.getpid(), None):
            await _background.run_async(link.connection.close())

    async def enqueue(self, job: _Job[R]) -> JobHandle[R]:
        """Returns when the job is stored durably. If the outcome is unknown, the CarillonError has the job's id and idempotency key.

        Concurrent calls share requests, but each has its own outcome and time limit.
        """
        return await self._carillon_create(job, {})

    async def _carillon_create(self, job: _Job[R], fields: Message) -> JobHandle[R]:
        request = {**create_request(job.spec, job.idempotency_key, job.create_before), **fields}

        async def create() -> Message:
            return await self._carillon_link().merger.create(request)

        try:
            receipt = await _background.run_async(create())
        except CarillonError as error:
            raise with_identity(error, request) from error.__cause__
        if refusal := own_key_error(receipt):
            raise refusal
        return JobHandle(self, receipt, job.result_type)

    async def enqueue_and_wait(self, job: _Job[R], timeout: Duration | None = None) -> R:
        """Enqueues a job and returns its result, as JobHandle.result does. A job that ends within 250 ms takes a single request.

        If the job was created but the wait fails, the JobNotFinished or CarillonError has its job_id, from which handle can continue.
        """
        handle, left = await self._carillon_create_and_wait(job, timeout)
        with _naming_job(handle.id):
            return await handle.result_async(left)

    async def _carillon_create_and_wait(self, job: _Job[R], timeout: Duration | None) -> tuple[JobHandle[R], float | None]:
        """Creates a job and waits briefly for its end. It also returns what is left of the timeout."""
        limit, began = math.inf if timeout is None else max(0, seconds("timeout", timeout)), time.monotonic()
        handle = await self._carillon_create(job, {"wait": duration("wait", min(limit, _CREATE_WAIT))})
        return handle, None if timeout is None else max(0, began + limit - time.monotonic())

    async def enqueue_many(self, jobs: Iterable[_Job[R]]) -> list[JobHandle[R]]:
        """Enqueues any number of jobs in batches. If some fail, it raises BatchError, which has the outcome of each.

        The jobs of a sequence are created in order. After one has failed, the later ones of its sequence fail too.
        """
        jobs = list(jobs)
        requests = [create_request(job.spec, job.idempotency_key, job.create_before) for job in jobs]
        receipts = await self._carillon_run(lambda connection: create_many(connection, requests))
        results: list[JobHandle[Any] | CarillonError] = [
            with_identity(receipt, request)
            if isinstance(receipt, CarillonError)
            else own_key_error(receipt) or JobHandle(self, receipt, job.result_type)
            for job, request, receipt in zip(jobs, requests, receipts, strict=True)
        ]
        handles = [result for result in results if isinstance(result, JobHandle)]
        if len(handles) < len(results):
            raise BatchError(results)
        return handles

    async def schedule(self, id: str, job: _Job[Any], **recurrence: Unpack[Recurrence]) -> None:
        """Creates or updates the recurring job with this id. Repeating it changes nothing, so a program can call it at every start."""
        spec = recurring_spec(job.spec, recurrence)
        request = {"id": id, "job": spec, "idempotencyKey": new_key()}
        await self._carillon_run(lambda connection: connection.call("JobService/PutJob", request))

    async def sync_schedules(
        self, name: str, schedules: Mapping[str, tuple[_Job[Any], Recurrence]], *, version: int, tenant: str | None = None
    ) -> bool:
        """Creates or updates a set's recurring jobs, which are keyed by id, and deletes those that it no longer declares.

        version must grow with each deploy. If a higher one has been synced, this changes nothing, warns and returns False.
        Nothing changes if a job is invalid or belongs to another set. After any other error, call it again to finish.
        """
        specs = {}
        for id, entry in schedules.items():
            if not (isinstance(entry, tuple) and len(entry) == 2 and hasattr(entry[0], "spec") and isinstance(entry[1], Mapping)):
                raise TypeError(f"schedule {id} must be a pair such as (task.job(), {{'cron': '@daily'}})")
            try:
                specs[id] = recurring_spec(entry[0].spec, entry[1])
            except (TypeError, ValueError) as error:
                raise type(error)(f"schedule {id}: {error}") from None
        return await self._carillon_run(lambda connection: sync_set(connection, name, specs, version, tenant))

    async def delete(self, id: str, *, tenant: str | None = None) -> None:
        """Deletes a job, cancels its pending runs and asks workers to stop its running ones."""
        await self.call("JobService/DeleteJob", {"id": id, "tenant": tenant, "idempotencyKey": new_key()}, idempotent=True)

    def handle(self, id: str, *, tenant: str | None = None, incarnation: int | None = None) -> JobHandle[Any]:
        """Returns the handle of a job that was enqueued earlier. Without its incarnation, it reaches whichever job has the id."""
        return JobHandle(self, {"id": id, "tenant": tenant, "incarnation": incarnation}, Any)

    def workflow_run(self, execution_id: str) -> WorkflowRun:
        """Returns the workflow run with this execution id. The id of one of its steps, such as current().id, works too."""
        return WorkflowRun(self, execution_id)

    async def signal_execution(self, execution_id: str, name: str, payload: object = ..., *, payload_type: Any = Any) -> None:
        """Is like JobHandle.signal for any execution, such as a run of a recurring job or a workflow's step."""
        await self.call("JournalService/SignalExecution", {"id": execution_id, **_signal(name, payload, payload_type)}, idempotent=True)

    async def journal(self, execution_id: str) -> list[JournalEntry]:
        """Returns an execution's durable steps and signals, in the order in which they were added."""
        request, entries = {"id": execution_id, "pageSize": 1000}, list[JournalEntry]()
        while True:
            page = await self.call("JournalService/GetJournal", request, idempotent=True)
            entries += map(JournalEntry, page.get("entries", []))
            if not page.get("nextPageToken"):
                return entries
            request["pageToken"] = page["nextPageToken"]

    async def queue_demand(self, queue: str) -> int:
        """Counts a queue's executions that are running or could start now, given its pauses and limits. Scale workers by it."""
        return int((await self.call("ScalingService/GetQueueDemand", {"name": queue}, idempotent=True))["demand"])

    async def call(self, method: str, request: Message, *, idempotent: bool = False) -> Message:
        """Makes any call of the API in its canonical JSON, as in call("JobService/GetJob", {"id": "report"}).

        Unless the call is idempotent, it is retried only if it is known to have had no effect.
        """
        return await self._carillon_run(lambda connection: connection.call(method, request, idempotent=idempotent))

    async def _carillon_run(self, operation: Callable[[Connection], Awaitable[R]]) -> R:
        async def run() -> R:
            return await operation(self._carillon_link().connection)

        return await _background.run_async(run())

    def _carillon_link(self) -> _Link:
        """Is called on the clients' event loop."""
        if not (link := self._carillon_links.get(os.getpid())):
            connection = Connection(self._carillon_settings)
            link = self._carillon_links[os.getpid()] = _Link(connection, Merger(connection))
        return link


class Client:
    """A blocking client. AsyncClient documents its arguments and methods."""

    def __init__(self, addresses: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]) -> None:
        self.aio = AsyncClient(addresses, **options)
        """The same client for asyncio."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        _background.run(self.aio.close())

    def enqueue(self, job: _Job[R]) -> JobHandle[R]:
        return _background.run(self.aio.enqueue(job))

    def enqueue_and_wait(self, job: _Job[R], timeout: Duration | None = None) -> R:
        handle, left = _background.run(self.aio._carillon_create_and_wait(job, timeout))
        with _naming_job(handle.id):
            return handle.result(left)

    def enqueue_many(self, jobs: Iterable[_Job[R]]) -> list[JobHandle[R]]:
        return _background.run(self.aio.enqueue_many(list(jobs)))  # A generator must run in its caller's thread.

    def schedule(self, id: str, job: _Job[Any], **recurrence: Unpack[Recurrence]) -> None:
        _background.run(self.aio.schedule(id, job, **recurrence))

    def sync_schedules(
        self, name: str, schedules: Mapping[str, tuple[_Job[Any], Recurrence]], *, version: int, tenant: str | None = None
    ) -> bool:
        return _background.run(self.aio.sync_schedules(name, schedules, version=version, tenant=tenant))

    def delete(self, id: str, *, tenant: str | None = None) -> None:
        _background.run(self.aio.delete(id, tenant=tenant))

    def handle(self, id: str, *, tenant: str | None = None, incarnation: int | None = None) -> JobHandle[Any]:
        return self.aio.handle(id, tenant=tenant, incarnation=incarnation)

    def workflow_run(self, execution_id: str) -> WorkflowRun:
        return self.aio.workflow_run(execution_id)

    def signal_execution(self, execution_id: str, name: str, payload: object = ..., *, payload_type: Any = Any) -> None:
        _background.run(self.aio.signal_execution(execution_id, name, payload, payload_type=payload_type))

    def journal(self, execution_id: str) -> list[JournalEntry]:
        return _background.run(self.aio.journal(execution_id))

    def queue_demand(self, queue: str) -> int:
        return _background.run(self.aio.queue_demand(queue))

    def call(self, method: str, request: Message, *, idempotent: bool = False) -> Message:
        return _background.run(self.aio.call(method, request, idempotent=idempotent))


class JobHandle(Generic[R_co]):
    """An enqueued job. Once that has been deleted and its id reused, the methods raise CarillonError with the code not_found."""

    def __init__(self, client: AsyncClient, receipt: Message, result_type: Any) -> None:
        self.id: str = receipt["id"]
        self.tenant: str = receipt.get("tenant") or "default"
        self.incarnation: int | None = int(receipt.get("incarnation") or 0) or None
        """Distinguishes the job from others that had or will have its id."""
        self.existed = receipt.get("outcome") in ("CREATE_OUTCOME_EXISTS", "CREATE_OUTCOME_REPLACED")
        """Whether the unique or debounce key matched an earlier job."""
        self._client = client
        self._result_type = result_type
        self._carillon_ended: Message | None = receipt.get("execution") if receipt.get("finished") else None

    def __repr__(self) -> str:
        return f"<JobHandle {self.id}>"

    def result(self, timeout: Duration | None = None) -> R_co:
        """Waits through retries and failovers until the job has ended, and returns its result.

        If a newer job with the same debounce key replaces the job, the result is that one's.

        Raises JobFailed if it did not succeed, ResultTruncated, ResultUnavailable, or TimeoutError. A timeout does not cancel the job.
        """
        with _waiting.observer.get()():
            return self._result_of(_background.run(self._wait(timeout)))

    async def result_async(self, timeout: Duration | None = None) -> R_co:
        with _waiting.observer.get()():
            return self._result_of(await self._wait(timeout))

    def state(self) -> str:
        """Returns "waiting", "ready", "leased" (at a worker), "retrying", "succeeded", "dead", "cancelled", "expired" or "skipped".

        A job in a sequence can also be "blocked", and a workflow "running". Neither state is final. A suspended job is "retrying".
        """
        return _background.run(self.state_async())

    async def state_async(self) -> str:
        return state_of(await self._execution())

    def blocked_by(self) -> str | None:
        """Returns the id of the first job of the sequence, if this job is blocked."""
        return _background.run(self.blocked_by_async())

    async def blocked_by_async(self) -> str | None:
        return (await self._execution()).get("blockedBy") or None

    def workflow_run(self) -> WorkflowRun:
        """Returns the run of a workflow, from which to read its steps."""
        return _background.run(self.workflow_run_async())

    async def workflow_run_async(self) -> WorkflowRun:
        if not (execution := await self._execution()):
            raise CarillonError("failed_precondition", f"job {self.id} has no run yet, because it is paused")
        return self._client.workflow_run(execution["id"])

    def signal(self, name: str, payload: object = ..., *, payload_type: Any = Any) -> None:
        """Sends a signal to a one-shot job, even before it waits. Repeating it succeeds, but another payload raises CarillonError.

        A payload that is not plain JSON needs the payload_type that the task passes to Execution.wait.
        """
        _background.run(self.signal_async(name, payload, payload_type=payload_type))

    async def signal_async(self, name: str, payload: object = ..., *, payload_type: Any = Any) -> None:
        await self._change("JournalService/SignalJob", _signal(name, payload, payload_type))

    def suspension(self) -> Suspension | None:
        """Returns what the job waits for, if a durable step has suspended it."""
        return _background.run(self.suspension_async())

    async def suspension_async(self) -> Suspension | None:
        return Suspension(found) if (found := (await self._execution()).get("suspension")) else None

    def journal(self) -> list[JournalEntry]:
        """Returns the job's durable steps and signals."""
        return _background.run(self.journal_async())

    async def journal_async(self) -> list[JournalEntry]:
        return await self._client.journal(execution["id"]) if (execution := await self._execution()) else []

    def requeue(self, *, forget: str | Sequence[str] = (), detach: bool = False) -> None:
        """Retries a dead letter, or raises CarillonError. It keeps its journal, except for the durable steps in forget.

        A child needs detach if its parent may have compensated for its failure. For a workflow, see WorkflowRun.requeue.
        """
        _background.run(self.requeue_async(forget=forget, detach=detach))

    async def requeue_async(self, *, forget: str | Sequence[str] = (), detach: bool = False) -> None:
        if execution := await self._execution():
            request: Message = {"executionIds": [execution["id"]], "requestId": new_key(), "detach": bool(detach)}
            request["forget"] = [forget] if forget and isinstance(forget, str) else list(forget or ())
            response = await self._client.call("ExecutionService/RequeueDeadLetters", request, idempotent=True)
            if int(response["task"].get("doneCount", 0)):
                return
        raise CarillonError("failed_precondition", f"job {self.id} is not a dead letter")

    def cancel(self, *, skip_cleanup: bool = False) -> None:
        """Cancels the job, unless it has ended. If it is running, its worker is asked to stop it.

        A job with cleanup_timeout first cleans up, as does a workflow with cleanup steps. skip_cleanup prevents or ends that.
        """
        _background.run(self.cancel_async(skip_cleanup=skip_cleanup))

    async def cancel_async(self, *, skip_cleanup: bool = False) -> None:
        if not (execution := await self._execution()):  # A paused job has none.
            return await self._change("JobService/DeleteJob", {"idempotencyKey": new_key()})
        request = {"id": execution["id"], "skipCleanup": bool(skip_cleanup)}
        try:
            await self._client.call("ExecutionService/CancelExecution", request, idempotent=True)
        except CarillonError as error:
            if error.code != "failed_precondition":
                raise

    def _identity(self) -> Message:
        return {"id": self.id, "tenant": self.tenant, **({"incarnation": str(self.incarnation)} if self.incarnation else {})}

    async def _change(self, method: str, fields: Message) -> None:
        await self._client.call(method, {**self._identity(), **fields}, idempotent=True)

    async def _execution(self) -> Message:
        response = await self._client.call("ActivityService/WaitJob", {**self._identity(), "wait": "0s"}, idempotent=True)
        return dict(response.get("execution", {}))

    async def _wait(self, timeout: Duration | None) -> Message | None:
        ended, self._carillon_ended = self._carillon_ended, None  # It is used once, because a dead letter can be requeued.
        if ended:
            return ended
        deadline = math.inf if timeout is None else time.monotonic() + seconds("timeout", timeout)
        return await self._client._carillon_run(lambda connection: self._poll(connection, deadline))

    async def _poll(self, connection: Connection, deadline: float) -> Message | None:
        """Returns the execution once it has ended, or None at the deadline."""
        job = self._identity()
        while True:
            began = time.monotonic()
            left = max(0, deadline - began)
            wait = min(left, _RESULT_POLL)
            request = {**job, "wait": duration("wait", wait), "followReplacements": True}
            try:
                response = await connection.call("ActivityService/WaitJob", request, timeout=min(wait + connection.timeout, left + 2))
            except CarillonError as error:
                if error.code == "deadline_exceeded" and time.monotonic() >= deadline:
                    return None
                raise
            execution: Message = response.get("execution", {})
            if response.get("finished"):
                return execution
            if execution:  # The next poll is for this job, which may be a replacement, even if its id is reused meanwhile.
                job.update(id=execution["jobId"], incarnation=execution["incarnation"])
            if time.monotonic() >= deadline:
                return None
            if time.monotonic() - began < wait / 2:  # A node that shuts down responds early.
                await asyncio.sleep(0.1)

    def _result_of(self, execution: Message | None) -> R_co:
        if execution is None:
            raise TimeoutError(f"job {self.id} has not finished")
        if (state := state_of(execution)) != "succeeded":
            raise JobFailed(self.id, state, execution.get("error", ""))
        result: R_co = result_of(execution, self._result_type, f"job {self.id}")
        return result


def _signal(name: str, payload: object, hint: Any) -> Message:
    """Sends None as null, because a wait reads an absent payload as True."""
    advice = "pass its type as payload_type to both signal and wait, or send plain JSON"
    data = b"" if payload is ... else _round_trip.encode_as(payload, hint, f"the payload of signal {name}", advice)
    return {"name": name, "payload": to_base64(data)}
