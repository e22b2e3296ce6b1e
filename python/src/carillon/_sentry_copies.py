"""Copies what Sentry's filters look at, which is exceptions and hints, from a task process to the worker."""

from __future__ import annotations

import contextlib
import logging
import pickle
from typing import Any, NamedTuple


class PackedError(NamedTuple):
    """Many exceptions cannot be pickled as a whole, but filters need their class and attributes."""

    module: str
    name: str
    classes: list[bytes]
    """The class and its bases."""
    args: list[bytes]
    attributes: dict[str, bytes]


def is_plain(value: object) -> bool:
    """Reports whether any process can unpickle a value without importing the application."""
    if type(value) is dict:
        return all(map(is_plain, value.items()))
    if isinstance(value, list | tuple | set | frozenset):
        return type(value).__module__ == "builtins" and all(map(is_plain, value))
    return value is None or type(value) in (str, bytes, int, float, bool)


def pack_error(error: BaseException | None) -> PackedError | None:
    if error is None:
        return None
    kind, attributes = type(error), {name: _pickled(value) for name, value in vars(error).items()}
    return PackedError(kind.__module__, kind.__qualname__, [*map(_pickled, kind.__mro__)], [*map(_pickled, error.args)], attributes)


def unpack_error(packed: PackedError | None) -> BaseException | None:
    """A class that is local to a function becomes one with the same name, and with the nearest base that can be imported."""
    if packed is None:
        return None
    classes = [*map(_unpickled, packed.classes)]
    kind = next(found for found in classes if isinstance(found, type) and issubclass(found, BaseException))
    if kind is not classes[0]:
        kind = type(packed.name.rpartition(".")[2], (kind,), {"__module__": packed.module, "__qualname__": packed.name})
    args = tuple(map(_unpickled, packed.args))
    error = _instance(kind, args)
    error.args = args
    vars(error).update({name: _unpickled(value) for name, value in packed.attributes.items()})
    return error


def _instance(kind: type[BaseException], args: tuple[Any, ...]) -> BaseException:
    """Does not call __init__, whose parameters need not be args. Some classes, such as exception groups, need those in __new__."""
    for given in ((), args):
        with contextlib.suppress(Exception):
            return kind.__new__(kind, *given)
    return Exception()


def pack_hint(hint: dict[str, Any]) -> bytes:
    """A log record has its message in place of arguments that cannot be pickled, and no traceback."""
    if isinstance(record := hint.get("log_record"), logging.LogRecord):
        with contextlib.suppress(Exception):  # Its arguments do not fit its message.
            fields = {**vars(record), "exc_info": record.exc_info and (*record.exc_info[:2], None)}
            if not _pickled(record.args):
                fields.update(msg=record.getMessage(), args=None)
            hint = {**hint, "log_record": logging.makeLogRecord(fields)}
    return _pickled(hint)


def unpack_hint(data: bytes) -> dict[str, Any] | None:
    hint: dict[str, Any] | None = _unpickled(data)
    return hint


def _pickled(value: object) -> bytes:
    try:
        return pickle.dumps(value)
    except Exception:
        return b""


def _unpickled(data: bytes) -> Any:
    try:
        return pickle.loads(data)
    except Exception:
        return None
