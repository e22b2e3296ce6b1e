"""Reads the progress of a workflow run, and resumes one that has failed."""

from __future__ import annotations

import base64
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from typing import Any, Literal, Protocol, TypeVar

from . import _background, _values
from ._connection import Connection
from ._results import result_of, state_of
from ._wire import Message, new_key
from .errors import CarillonError

_R = TypeVar("_R")

StepState = Literal["pending", "running", "succeeded", "failed", "skipped", "cancelled"]


class StepStatus:
    """A snapshot of one step's progress. A step without for_each has one item."""

    def __init__(self, status: Message) -> None:
        self.name: str = status["name"]
        self.state: StepState = status["state"].removeprefix("STEP_STATE_").lower()
        self.items: int = status.get("items", 0)
        """0 until the step starts."""
        self.active: int = status.get("active", 0)
        self.succeeded: int = status.get("succeeded", 0)
        self.failed: int = status.get("failed", 0)
        self.error: str = status.get("error", "")
        """Why the input was invalid, or the start of the first failed item's error."""

    def __repr__(self) -> str:
        return f"<StepStatus {self.name} {self.state} {self.succeeded}/{self.items}>"


class StepExecution:
    """A snapshot of the execution of a step, or of one of its items."""

    def __init__(self, execution: Message) -> None:
        self.id: str = execution["id"]
        self.step: str = execution["step"]
        self.item: int | None = execution.get("item")
        """The index of the item, if the step has for_each."""
        self.state = state_of(execution)
        """As JobHandle.state returns it. After a permanent failure it is "dead"."""
        self.error: str = execution.get("error", "")
        self._execution = execution

    def __repr__(self) -> str:
        return f"<StepExecution {self._name()} {self.state}>"

    def result(self) -> Any:
        """Returns the JSON result, without waiting. Raises ValueError unless the state is "succeeded", or ResultTruncated."""
        if self.state != "succeeded":
            raise ValueError(f"step {self._name()} has no result, because it is {self.state}")
        return result_of(self._execution, Any, f"step {self._name()}")

    def _name(self) -> str:
        return self.step if self.item is None else f"{self.step}[{self.item}]"


class StepItem(StepExecution):
    """An item as a later step of its run sees it. Get it from Execution.items."""

    @property
    def value(self) -> Any:
        """The element that the item ran for, or None without for_each."""
        return _values.parse(base64.b64decode(self._execution.get("payload", "")), f"the value of step {self._name()}")


class _Caller(Protocol):
    """The methods of AsyncClient that a WorkflowRun uses."""

    async def call(self, method: str, request: Message, *, idempotent: bool = False) -> Message: ...

    async def _carillon_run(self, operation: Callable[[Connection], Awaitable[_R]]) -> _R: ...


class WorkflowRun:
    """One run of a workflow. Get it from JobHandle.workflow_run or Client.workflow_run."""

    def __init__(self, client: _Caller, id: str) -> None:
        self.id = id
        self._client = client

    def __repr__(self) -> str:
        return f"<WorkflowRun {self.id}>"

    def steps(self) -> list[StepStatus]:
        """Returns the progress of all steps, in the order of the definition."""
        return _background.run(self.steps_async())

    async def steps_async(self) -> list[StepStatus]:
        return [StepStatus(status) for status in (await self._page({"pageSize": 1})).get("steps", [])]

    def executions(self, step: str | None = None, *, failed_only: bool = False) -> Iterator[StepExecution]:
        """Iterates over the executions of one step or of all, ordered by step and item. It fetches a page at a time."""
        token: str | None = ""
        while token is not None:
            executions, token = _background.run(self._executions(step, failed_only, token))
            yield from executions

    async def executions_async(self, step: str | None = None, *, failed_only: bool = False) -> AsyncIterator[StepExecution]:
        token: str | None = ""
        while token is not None:
            executions, token = await self._executions(step, failed_only, token)
            for execution in executions:
                yield execution

    def requeue(
        self, *, use_current_definition: bool = False, repeat_steps: str | Sequence[str] = (), keep_steps: str | Sequence[str] = ()
    ) -> None:
        """Resumes a run that is a dead letter from its failed steps and items.

        use_current_definition gives it the job's current steps and settings. repeat_steps run again with the steps after them, even if
        they succeeded. If a step such as a refund or a cleanup has run after the failure, name the steps before it in repeat_steps, or
        in keep_steps if their work is still valid. Raises CarillonError otherwise, or if the run is not a dead letter, or the
        definition does not fit it.
        """
        _background.run(self.requeue_async(use_current_definition=use_current_definition, repeat_steps=repeat_steps, keep_steps=keep_steps))

    async def requeue_async(
        self, *, use_current_definition: bool = False, repeat_steps: str | Sequence[str] = (), keep_steps: str | Sequence[str] = ()
    ) -> None:
        run_id = (await self._page({"pageSize": 1}))["run"]["id"]  # self.id may be that of a step.
        request: Message = {"executionIds": [run_id], "requestId": new_key()}
        if use_current_definition:
            request["useCurrentDefinition"] = True
        if repeat_steps:
            request["repeatSteps"] = [repeat_steps] if isinstance(repeat_steps, str) else list(repeat_steps)
        if keep_steps:
            request["keepSteps"] = [keep_steps] if isinstance(keep_steps, str) else list(keep_steps)
        response = await self._client.call("ExecutionService/RequeueDeadLetters", request, idempotent=True)
        if not int(response["task"].get("doneCount", 0)):
            raise CarillonError("failed_precondition", f"run {run_id} is not a dead letter")

    def cancel(self, *, skip_cleanup: bool = False) -> None:
        """Cancels the run. Its cleanup steps still run, unless skip_cleanup is set."""
        _background.run(self.cancel_async(skip_cleanup=skip_cleanup))

    async def cancel_async(self, *, skip_cleanup: bool = False) -> None:
        run_id = (await self._page({"pageSize": 1}))["run"]["id"]  # self.id may be that of a step.
        await self._client.call("ExecutionService/CancelExecution", {"id": run_id, "skipCleanup": bool(skip_cleanup)}, idempotent=True)

    async def _executions(self, step: str | None, failed_only: bool, token: str) -> tuple[list[StepExecution], str | None]:
        page = await self._page({"step": step, "failedOnly": failed_only, "pageToken": token})
        return [StepExecution(execution) for execution in page.get("executions", [])], page.get("nextPageToken") or None

    async def _page(self, request: Message) -> Message:
        return await self._client.call("ExecutionService/ListSteps", {"id": self.id, **request}, idempotent=True)
