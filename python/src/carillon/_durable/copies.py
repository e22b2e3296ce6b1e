"""Describes the exception of a step's function as JSON, and builds a copy from that description.

The task gets the copy in the first run too, so it cannot act on anything that a replay would lack. A copy has the exception's classes,
message, arguments, attributes and causes. Classes are looked up among those that are loaded, so a journal cannot make a worker import one.
"""

from __future__ import annotations

import base64
import contextlib
import functools
import json
import sys
import types
from collections.abc import Iterable, Iterator
from typing import Any

from .. import _values
from .._wire import Message
from .policy import text_of

_MAX_DEPTH = 3
_MAX_MEMBERS = 10
_MAX_VALUE_BYTES = 8 << 10
_SHORT_VALUE_BYTES = 256
_MAX_BYTES = 64 << 10
_LINKS = ("__cause__", "__context__")


def name_of(kind: type) -> str:
    module = "__main__" if kind.__module__ == "__mp_main__" else kind.__module__  # as in a task's own process
    return f"{module}:{kind.__qualname__}"


def describe(error: BaseException) -> Message:
    """If the whole description is too large, it leaves out the causes, then shortens the values, and then leaves those out."""
    for depth, limit in ((_MAX_DEPTH, _MAX_VALUE_BYTES), (1, _MAX_VALUE_BYTES), (0, _MAX_VALUE_BYTES), (0, _SHORT_VALUE_BYTES)):
        if len(json.dumps(description := _describe(error, depth, limit))) <= _MAX_BYTES:
            return description
    return {"types": description["types"], "message": description["message"]}


def _describe(error: BaseException, depth: int, limit: int) -> Message:
    description: Message = {
        "types": [name_of(kind) for kind in type(error).__mro__ if issubclass(kind, Exception)],
        "message": text_of(error)[:4096],
        "args": [_store(value, limit) or {"value": None} for value in error.args],
        "attributes": {name: stored for name, value in _attributes(error) if (stored := _store(value, limit))},
    }
    if depth > 0:
        describe_inner = functools.partial(_describe, depth=depth - 1, limit=limit)
        description |= {link: describe_inner(found) for link in _LINKS if isinstance(found := getattr(error, link), Exception)}
        if isinstance(members := getattr(error, "exceptions", None), tuple):  # Python 3.10 has no BaseExceptionGroup.
            description["members"] = [describe_inner(member) for member in members[:_MAX_MEMBERS] if isinstance(member, Exception)]
    return description


def _attributes(value: object) -> Iterator[tuple[str, Any]]:
    """Includes slots, such as the errno of an OSError."""
    yield from getattr(value, "__dict__", {}).items()
    for kind in type(value).__mro__:
        for name, slot in vars(kind).items():
            if isinstance(slot, types.MemberDescriptorType) and not name.startswith("__") and getattr(value, name, None) is not None:
                yield name, getattr(value, name)


def _store(value: object, limit: int) -> Message | None:
    """Of an object that JSON does not preserve, such as a response, it keeps only the numbers, because its text may have credentials."""
    if type(value) is str:
        return {"value": value[:limit]}
    if type(value) is bytes:
        return {"bytes": base64.b64encode(value[:limit]).decode()}
    with contextlib.suppress(Exception):
        data = _values.encode(value, "the value")
        for stored in ({"value": json.loads(data)}, {"value": json.loads(data), "type": name_of(type(value))}):
            if len(data) <= limit and type(loaded := _load(stored)) is type(value) and loaded == value:
                return stored
    with contextlib.suppress(Exception):
        if numbers := {name: item for name, item in _attributes(value) if type(item) in (int, bool) and not name.startswith("_")}:
            return {"numbers": numbers}
    return None


def _load(stored: Message) -> Any:
    if "bytes" in stored:
        return base64.b64decode(stored["bytes"])
    if "numbers" in stored:
        return types.SimpleNamespace(**stored["numbers"])
    if "type" not in stored:
        return stored["value"]
    module, _, path = stored["type"].partition(":")
    kind: Any = sys.modules[module]
    for name in path.split("."):
        kind = getattr(kind, name)
    return _values.convert(stored["value"], kind, "the value")


def build(description: Message, original: BaseException | None = None) -> Exception:
    """The original only provides the tracebacks."""
    originals = dict(enumerate(getattr(original, "exceptions", ()))) if "members" in description else {}
    members = [build(member, originals.get(index)) for index, member in enumerate(description.get("members", ()))]
    error = next(_candidates(description, members))
    for link in _LINKS:
        if link in description:
            setattr(error, link, build(description[link], getattr(original, link, None)))
    return error.with_traceback(original.__traceback__ if original else None)


def _candidates(description: Message, members: list[Exception]) -> Iterator[Exception]:
    """Yields the possible copies, the most faithful first. The last one is always possible."""
    names = description["types"]
    loaded = sorted((kind for kind in _subclasses() if name_of(kind) in names), key=lambda kind: names.index(name_of(kind)))
    if len(exact := [kind for kind in loaded if name_of(kind) == names[0]]) == 1:
        with contextlib.suppress(Exception):
            if str(error := _instance(exact[0], description, members))[:4096] == description["message"]:
                yield error
    for first in range(len(loaded) + 1):
        with contextlib.suppress(Exception):
            yield _instance(_stand_in(description, loaded[first:]), description, members)


def _subclasses() -> list[type[Exception]]:
    found: list[type[Exception]] = [Exception]
    seen = set(found)
    for kind in found:
        new = [child for child in type.__subclasses__(kind) if child not in seen and "_carillon_stand_in" not in vars(child)]
        seen.update(new)
        found += new
    return found


def _stand_in(description: Message, ancestors: Iterable[type[Exception]]) -> type[Exception]:
    """Returns a class with the original's name and message. A local class may exist several times, and it derives from all of them."""
    module, _, name = description["types"][0].partition(":")
    body = {"__module__": module, "__qualname__": name, "__str__": lambda _: description["message"], "_carillon_stand_in": True}
    kind: type[Exception] = type(name.rpartition(".")[2], (Exception,), body)
    bases: list[type[Exception]] = []
    for ancestor in ancestors:
        with contextlib.suppress(Exception):  # It is final, or its layout conflicts with that of another.
            if not issubclass(kind, ancestor):
                extended = [*(base for base in bases if not issubclass(ancestor, base)), ancestor]
                kind, bases = type(kind.__name__, tuple(extended), body), extended
    return kind


def _instance(kind: type[Exception], description: Message, members: list[Exception]) -> Exception:
    """Does not call the class's own constructor, whose parameters need not be the exception's args."""
    values = {}
    for key, stored in (*enumerate(description.get("args", ())), *description.get("attributes", {}).items()):
        with contextlib.suppress(Exception):  # A deployment has changed the value's class.
            values[key] = _load(stored)
    args = [values.pop(index, None) for index in range(len(description.get("args", ())))]
    builtin = kind
    while builtin.__module__ != "builtins" or "_carillon_stand_in" in vars(builtin):
        builtin = builtin.__base__ or Exception
    error = builtin.__new__(kind, args[0], members) if members else builtin.__new__(kind)
    error.args = (args[0], members) if members else tuple(args)
    for name, value in values.items():
        with contextlib.suppress(Exception):  # It is read-only.
            object.__setattr__(error, name, value)
    return error
