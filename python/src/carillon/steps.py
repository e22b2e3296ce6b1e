"""The steps of a workflow's definition."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, TypedDict

from . import _values
from ._wire import HANDLER_HEADER, Duration, Message, to_base64
from .options import Options, Retry, enum_value, omit_false, reject_unknown, to_message

Condition = Literal["succeeded", "failed", "always", "cleanup"]


@dataclass(frozen=True)
class Step:
    """A step for App.workflow. Make one with Task.step or App.step."""

    name: str
    spec: Message
    """The API's Step."""


class StepOptions(TypedDict, total=False):
    """The settings of a step. Without payload, payload_from or for_each, it gets the workflow's payload."""

    after: Step | str | Sequence[Step | str]
    """The steps that must finish first. Default: those in payload_from or for_each."""
    when: Condition
    """Run if all steps in after succeeded (the default), if any ancestor failed, or always.

    "cleanup" is like "always", but also runs after the run was cancelled or timed out.
    """
    payload: object
    payload_from: Step | str | Sequence[Step | str]
    """The step whose result is the payload. The results of several form an object, keyed by their names."""
    for_each: Step | str
    """Run once for each element of this step's result, which is a list, or an integer N that stands for range(N)."""
    parallelism: int
    """With for_each, how many items may be unfinished at once. Default: 100."""
    queue: str | None
    priority: int | None
    retry: Retry | None
    at_most_once: bool | None
    attempt_timeout: Duration | None
    lease: Duration | None
    headers: Mapping[str, str] | None


def make_step(name: str, kind: str | None, defaults: Options, options: StepOptions) -> Step:
    """Returns a step, with those of the defaults that apply to steps. The server checks the graph."""
    reject_unknown(options, StepOptions)
    merged: dict[str, Any] = {**defaults, **options}
    given = {key: value for key, value in merged.items() if key in StepOptions.__annotations__ and value is not None}
    omit_false(given, "at_most_once")
    if "headers" in given:
        given["headers"] = {**(defaults.get("headers") or {}), **given["headers"]}
    if kind is not None:
        given["headers"] = {**given.get("headers", {}), HANDLER_HEADER: kind}
    if "payload" in options:
        given["payload"] = to_base64(_values.encode(options["payload"], f"the payload of step {name}"))
        given["content_type"] = "application/json"
    if "payload_from" in given:
        given["payload_from"] = _names(given["payload_from"])
    if "for_each" in given:
        given["for_each"] = _name(given["for_each"])
    given["after"] = _names(given.get("after", given.get("for_each") or given.get("payload_from", [])))
    if "when" in given:
        given["when"] = enum_value("when", given["when"], Condition, prefix="step_condition")
    return Step(name, to_message({"name": name, **given}))


def _names(steps: object) -> list[str]:
    return [_name(step) for step in steps] if isinstance(steps, Sequence) and not isinstance(steps, str) else [_name(steps)]


def _name(step: object) -> str:
    if not isinstance(step, Step | str):
        raise TypeError(f"expected a step, such as task.step() returns, or its name, not {step!r}")
    return step.name if isinstance(step, Step) else step
