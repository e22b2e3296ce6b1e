"""Tells the application's own source files from those of libraries, to say where a failure has occurred."""

from __future__ import annotations

import contextlib
import functools
import inspect
import os
import re
import sys
import sysconfig
import traceback
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import PurePath

from ._wire import Message, clean_text, first_bytes

Frame = tuple[str, int]
"""A file name and a line number."""

TIMEOUT_TYPE = "TimeoutError"
ORIGIN_FIELDS = ("errorType", "errorLocation")

_SDK = os.path.dirname(os.path.abspath(__file__)) + os.sep
_MAX_TYPE_BYTES = 256
_MAX_LOCATION_BYTES = 512
_MAX_CAUSES = 10


@functools.cache
def _standard_library() -> tuple[str, ...]:
    return tuple(sysconfig.get_path(name) for name in ("stdlib", "platstdlib"))


def is_library(path: str) -> bool:
    """Reports whether an absolute path belongs to Python or to an installed package."""
    pure = PurePath(path)
    return not {"site-packages", "dist-packages"}.isdisjoint(pure.parts) or any(map(pure.is_relative_to, _standard_library()))


@functools.lru_cache(maxsize=1024)
def _relative(path: str) -> str:
    """Returns a path from its entry of sys.path on, which is the same on every machine."""
    path = os.path.normpath(path)
    roots = []
    for entry in [*sys.path, os.curdir]:
        with contextlib.suppress(OSError):  # The current directory may have been deleted.
            if PurePath(path).is_relative_to(root := os.path.abspath(entry)):
                roots.append(root)
    return os.path.relpath(path, max(roots, key=len)) if roots else path


def packages_of(functions: Mapping[str, Callable[..., object]]) -> frozenset[str]:
    """Returns the top-level packages that declare tasks, which are given by name. A Django task is named after its module."""
    modules = {name: getattr(function, "__module__", None) or "" for name, function in functions.items()}
    return frozenset((name if module.startswith("carillon.") else module).partition(".")[0] for name, module in modules.items())


def location(frames: Iterable[Frame], packages: Collection[str]) -> str:
    """Returns the first of the frames that is the application's own, or "". The packages count as its own even if they are installed."""
    for name, line in frames:
        # Code that was generated, or compiled from another language, has no absolute path.
        if not os.path.isabs(name) or name.startswith(_SDK):
            continue
        relative = _relative(name)
        if not is_library(name) or relative.partition(os.sep)[0].removesuffix(".py") in packages:
            return f"{relative}:{line}"
    return ""


def frames_in(stack: str) -> list[Frame]:
    """Reads a stack that traceback or faulthandler has printed, and returns its frames, innermost first."""
    frames = [(name, int(line)) for name, line in re.findall(r'^  File "(.+)", line (\d+),? in ', stack, re.MULTILINE)]
    return frames if "(most recent call first)" in stack else frames[::-1]


def frames_of(error: BaseException | None) -> Iterable[Frame]:
    """Yields the frames of an exception, innermost first, and then those of its causes."""
    for _ in range(_MAX_CAUSES):
        if error is None:
            return
        yield from reversed([(frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(error.__traceback__)])
        error = error.__cause__ or error.__context__


def definition_of(function: Callable[..., object]) -> list[Frame]:
    code = getattr(inspect.unwrap(function), "__code__", None)
    return [(code.co_filename, code.co_firstlineno)] if code else []


def first_error(error: BaseException) -> BaseException:
    """Returns the error, or the first member of a group, as from a TaskGroup."""
    while isinstance(members := getattr(error, "exceptions", None), tuple) and members and isinstance(members[0], BaseException):
        error = members[0]
    return error


def type_name(error: BaseException) -> str:
    """Returns the name under which a program imports the class of an error."""
    kind = type(error)
    module = str(kind.__module__)
    if module in ("builtins", "__main__", "__mp_main__"):
        return kind.__qualname__
    return f"{'carillon' if module.startswith('carillon.') else module}.{kind.__qualname__}"


def origin(error_type: str, place: str = "") -> Message:
    """Returns the fields of the API's Failed that say what has failed, and where."""
    fields = {"errorType": first_bytes(clean_text(error_type), _MAX_TYPE_BYTES).decode()}
    if place:
        fields["errorLocation"] = clean_text(place)[-_MAX_LOCATION_BYTES:].decode(errors="ignore")
    return fields
