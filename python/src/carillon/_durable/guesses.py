"""Replays the journals of SDKs up to 0.5.0, which did not record the failure of a step without a policy.

If such a step has no entry, and the task does not reach the entries that follow, then either the step failed and the task went on, or a
deployment has added it. To find out, the step raises an error instead of calling its function. If the task then reaches one of those
entries, the failure is recorded. Otherwise a note says that the step is new, and the next attempt calls its function.
"""

from __future__ import annotations

import builtins
import dis
import sys
import traceback
import types
from collections.abc import Callable, Iterable, Iterator

from .._wire import Message
from ..errors import Cancelled, JobFailed, StepFailed
from .copies import name_of
from .entries import kind_of
from .names import Names, with_suffix
from .requests import Request, StepError

_MAX_GUESSES = 100
_MATCHES = ("CHECK_EXC_MATCH", "CHECK_EG_MATCH", "JUMP_IF_NOT_EXC_MATCH")
_BOUNDARIES = ("PUSH_EXC_INFO", "DUP_TOP", "POP_TOP", "STORE_", "RETURN_", "RAISE_", "RERAISE", *_MATCHES)
"""The instructions that end a statement or begin an except clause."""
_NOT_FROM_FUNCTIONS = (Exception, Cancelled, JobFailed, StepFailed)
_LIBRARIES = ("carillon", "asyncio", "concurrent", "threading", "contextlib", "traceback")
"""The packages that pass an error on or print it, but do not choose the task's branch."""


class _Unresolved(Exception):
    """Stands for what an except clause computes."""


def note_for(step: str) -> str:
    return with_suffix(step, " (added)")


class Guesses:
    def __init__(self, names: Names) -> None:
        self.errors: list[StepError] = []
        """Those that the task has received, and that are neither confirmed nor refuted."""
        self._names = names
        self._suspects: dict[str, Message] = {}

    def applies_to(self, request: Request) -> bool:
        """Reports whether a step without an entry may have failed. If so, it notes the entries that would confirm that."""
        if request.kind != "run" or request.has_policy or self._names.claim(note_for(request.name)):
            return False
        suspects = [entry for entry in self._names.skipped_old() if entry["position"] > request.received_order]
        self._suspects.update((entry["name"], entry) for entry in suspects)
        return bool(suspects) and len(self.errors) < _MAX_GUESSES

    def are_confirmed_by(self, requests: Iterable[Request]) -> bool:
        return bool(self.errors) and any(request.name in self._suspects for request in requests)

    def take(self) -> list[StepError]:
        errors, self.errors, self._suspects = self.errors, [], {}
        return errors

    def doubt(self) -> str:
        """Returns why a guess that the task has not confirmed may still be right, or else the empty string."""
        step = next((error.name for error in self.errors if error.was_read or len(error.description["types"]) > 1), None)
        effect = next((name for name, entry in self._suspects.items() if kind_of(entry) in ("run", "child")), None)
        if step is None or effect is None:
            return ""
        return (
            f"the durable step {step!r} was not run, because it may have failed under an SDK up to 0.5.0, which then ran {effect!r}; "
            "if a deployment has added the step, give it a policy and requeue the job"
        )


def describe_unknown_error(frames: Iterable[types.FrameType]) -> Message:
    """Describes an error that has every class that the task's own frames catch."""
    caught = {kind for frame in frames for kind in _caught_in(frame)}.difference(_NOT_FROM_FUNCTIONS)
    names = sorted(name_of(kind) for kind in caught if issubclass(kind, Exception))
    return {"types": ["carillon:UnknownError", *names], "message": "an SDK up to 0.5.0 did not record this step's error"}


def watch_reads(guess: StepError) -> None:
    """Notes when the task examines a guess, whose class has no other instance. An isinstance that fails reads __class__."""

    def watched(method: Callable[..., object]) -> Callable[..., object]:
        def read(*args: object) -> object:
            callers = [_package_of(frame) for frame, _ in traceback.walk_stack(sys._getframe(1))]
            guess.was_read |= callers[0] not in _LIBRARIES and "logging" not in callers
            return method(*args)

        return read

    kind = type(guess.copy)
    for name in ("__getattribute__", "__str__", "__repr__"):
        setattr(kind, name, watched(getattr(kind, name)))


def _package_of(frame: types.FrameType) -> str:
    return str(frame.f_globals.get("__name__", "")).partition(".")[0]


def _caught_in(frame: types.FrameType) -> Iterator[type]:
    """Yields the classes in a function's except clauses. If it can also test an error with a call, it yields all that it names."""
    if _package_of(frame) in _LIBRARIES:
        return
    scope = vars(builtins) | frame.f_globals | dict(frame.f_locals)
    tests_with_calls = not {"suppress", "isinstance"}.isdisjoint(frame.f_code.co_names)
    loaded: list[object] = []
    for instruction in dis.get_instructions(frame.f_code):
        if instruction.opname in ("LOAD_ATTR", "LOAD_METHOD") and loaded:
            owner = loaded.pop()
            loaded.append(getattr(owner, instruction.argval, None) if isinstance(owner, type | types.ModuleType) else None)
        elif instruction.opname.startswith("LOAD_") and isinstance(instruction.argval, str):
            loaded.append(scope.get(instruction.argval))
        elif instruction.opname.startswith(_BOUNDARIES):
            values = [item for value in loaded for item in (value if isinstance(value, tuple) else (value,))]
            if instruction.opname in _MATCHES:
                yield from (value if isinstance(value, type) else _Unresolved for value in values)
            elif tests_with_calls:
                yield from (value for value in values if isinstance(value, type))
            loaded = []
