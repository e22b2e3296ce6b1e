"""Writes arguments and results as JSON, and reads them back as the types that annotations name."""

from __future__ import annotations

import collections.abc
import dataclasses
import enum
import inspect
import json
import reprlib
import sys
import types
import typing
from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from functools import cache
from typing import Any, NoReturn
from uuid import UUID

from ._wire import parse_timestamp

_FROM_TEXT: dict[Any, Callable[[str], Any]] = {datetime: parse_timestamp, date: date.fromisoformat, UUID: UUID, Decimal: Decimal}
_LISTS = (list, collections.abc.Sequence, collections.abc.MutableSequence, collections.abc.Iterable, collections.abc.Collection)
_DICTS = (dict, collections.abc.Mapping, collections.abc.MutableMapping)


class UnknownArgument(TypeError):
    """A payload has something that a newer version of the task could know."""


def encode(value: object, name: str) -> bytes:
    """Returns a value as JSON, or raises TypeError. The name is for error messages."""
    try:
        return json.dumps(value, default=_plain, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise TypeError(f"cannot write {name} as JSON: {error}") from None


def _plain(value: object) -> object:
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, UUID | Decimal):
        return str(value)
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, set | frozenset):
        return sorted(value, key=repr)  # A repeated request must have the same bytes in every process.
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value) if field.init}
    raise TypeError(f"{type(value).__name__} is not supported")


def parse(data: bytes, name: str) -> Any:
    """Parses JSON, or raises TypeError. Empty data is None."""
    try:
        return json.loads(data.decode(), parse_constant=_reject_constant) if data else None
    except (ValueError, RecursionError) as error:
        raise TypeError(f"{name} is not JSON: {error}") from None


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a number")


def hints_of(owner: Any) -> dict[str, Any]:
    """Returns the annotations of a function or class, except those whose names exist only for type checkers."""
    hints = {}
    for part in reversed(owner.__mro__) if isinstance(owner, type) else [inspect.unwrap(owner)]:
        module = sys.modules.get(getattr(part, "__module__", ""))
        names = getattr(part, "__globals__", vars(module) if module else {})
        try:
            annotations = getattr(part, "__annotations__", {})
        except NameError:  # Since Python 3.14 they are evaluated here.
            continue
        for name, annotation in annotations.items():
            try:
                hints.update(typing.get_type_hints(types.SimpleNamespace(__annotations__={name: annotation}), names))
            except (NameError, AttributeError, SyntaxError, TypeError):
                continue
    return hints


_field_hints = cache(hints_of)


def convert(value: Any, hint: Any, path: str) -> Any:
    """Returns a parsed JSON value as the type hint, or raises TypeError. Hints that are not classes, such as a TypeVar, accept anything."""
    if type(value) is hint or hint is Any or hint is object:
        return value
    origin, parameters = typing.get_origin(hint) or hint, typing.get_args(hint)
    if origin in (typing.Union, types.UnionType):
        return _convert_union(value, hint, path)
    if origin is typing.Literal:
        for choice in parameters:
            plain = choice.value if isinstance(choice, enum.Enum) else choice
            if type(plain) is type(value) and plain == value:
                return choice
    elif isinstance(hint, typing.NewType):
        return convert(value, hint.__supertype__, path)
    elif not isinstance(origin, type) or getattr(origin, "_is_protocol", False):
        return value
    elif isinstance(value, list):
        return _convert_list(value, hint, path)
    elif isinstance(value, dict):
        return _convert_dict(value, hint, path)
    else:
        return _convert_scalar(value, origin, path)
    raise _mismatch(value, hint, path)


def _convert_union(value: Any, hint: Any, path: str) -> Any:
    choices = typing.get_args(hint)
    if type(value) in choices:
        return value
    choices = tuple(choice for choice in choices if choice is not type(None))
    for choice in choices:
        try:
            return convert(value, choice, path)
        except TypeError:
            if len(choices) == 1:
                raise
    raise _mismatch(value, hint, path)


def _convert_scalar(value: Any, hint: Any, path: str) -> Any:
    try:
        if hint is float and type(value) is int:
            return float(value)
        if hint in _FROM_TEXT and isinstance(value, str):
            return _FROM_TEXT[hint](value)
        if hint is Decimal and type(value) in (int, float):
            return Decimal(str(value))
        if issubclass(hint, enum.Enum) or (type(value) in (str, int) and hint is not bool and issubclass(hint, type(value))):
            return typing.cast(Any, hint)(value)
    except (ValueError, ArithmeticError):
        pass
    raise _mismatch(value, hint, path)


def _convert_list(value: list[Any], hint: Any, path: str) -> Any:
    origin, parameters = typing.get_origin(hint) or hint, typing.get_args(hint) or (Any, ...)
    if origin is tuple and parameters[-1] is not ...:
        if len(value) != len(parameters):
            raise _mismatch(value, hint, path)
        return tuple(convert(item, parameters[index], f"{path}[{index}]") for index, item in enumerate(value))
    if origin not in (*_LISTS, tuple, set, frozenset):
        raise _mismatch(value, hint, path)
    items = [convert(item, parameters[0], f"{path}[{index}]") for index, item in enumerate(value)]
    return items if origin in _LISTS else origin(items)


def _convert_dict(value: dict[str, Any], hint: Any, path: str) -> Any:
    origin: Any = typing.get_origin(hint) or hint
    if origin in _DICTS:
        key_hint, item_hint = typing.get_args(hint) or (Any, Any)
        return {_convert_key(key, key_hint, path): convert(item, item_hint, f"{path}[{key!r}]") for key, item in value.items()}
    is_typed_dict = hasattr(origin, "__required_keys__")
    if not is_typed_dict and not dataclasses.is_dataclass(origin):
        raise _mismatch(value, hint, path)
    hints = _field_hints(origin)
    fields = {key: convert(item, hints.get(key, Any), f"{path}.{key}") for key, item in value.items()}
    try:
        return origin(**fields)
    except (TypeError, ValueError) as error:
        raise TypeError(f"{path} is not a valid {origin.__name__}: {error}") from None


def _convert_key(key: str, hint: Any, path: str) -> Any:
    """JSON writes every key as a string."""
    try:
        return convert(key, hint, f"a key of {path}")
    except TypeError:
        return convert(parse(key.encode(), f"the key {key!r} of {path}"), hint, f"a key of {path}")


def _mismatch(value: Any, hint: Any, path: str) -> TypeError:
    expected = hint if typing.get_origin(hint) else hint.__name__
    return TypeError(f"{path} must be {expected}, but is {reprlib.repr(value)}")


class Signature:
    """Converts between a task's arguments and its payload, which is a JSON object with a member for each argument."""

    def __init__(self, name: str, function: Callable[..., Any]) -> None:
        self._name = name
        self._function = function
        self._signature = inspect.signature(function)
        self._hints: dict[str, Any] | None = None
        self._variadic = ""
        for parameter in self._signature.parameters.values():
            if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.VAR_POSITIONAL):
                raise TypeError(f"task {name} cannot have the positional parameter {parameter}, because arguments are stored by name")
            if parameter.kind is parameter.VAR_KEYWORD:
                self._variadic = parameter.name

    def hint(self, name: str) -> Any:
        if self._hints is None:  # Resolved on first use, so that annotations may name classes that are defined after the task.
            self._hints = hints_of(self._function)
        return self._hints.get(name, Any)

    def encode(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
        """Returns the payload of a call. Raises TypeError if a worker would reject it."""
        try:
            arguments = self._signature.bind(*args, **kwargs).arguments
        except TypeError as error:
            raise self._unfit(error) from None
        arguments.update(arguments.pop(self._variadic, {}))
        payload = encode(arguments, f"the arguments of task {self._name}")
        self.decode(payload)
        return payload

    def decode(self, payload: bytes) -> dict[str, Any]:
        """Returns the keyword arguments in a payload, or raises TypeError."""
        try:
            arguments = parse(payload, "the payload")
            if arguments is None:
                arguments = {}
            if not isinstance(arguments, dict):
                raise TypeError(f"the payload must be a JSON object, but is {reprlib.repr(arguments)}")
            named = self._signature.parameters
            if not self._variadic and (unknown := arguments.keys() - named.keys()):
                raise UnknownArgument(f"got an unexpected keyword argument {min(unknown)!r}")
            self._signature.bind(**arguments)
            return {key: convert(value, self.hint(key if key in named else self._variadic), key) for key, value in arguments.items()}
        except (TypeError, RecursionError) as error:
            raise self._unfit(error) from None

    def decode_step(self, payload: bytes) -> dict[str, Any]:
        """Is like decode for a workflow step, whose payload is any JSON value. The signature decides how it is passed, never the data.

        A task without parameters ignores it, and a sole parameter receives all of it, unless that is keyword-only.
        """
        if not self._signature.parameters:
            return {}
        first, *others = self._signature.parameters.values()
        if others or first.kind is not first.POSITIONAL_OR_KEYWORD:
            return self.decode(payload)
        if not payload and first.default is not first.empty:
            return {}
        value = None
        try:
            value = parse(payload, "the payload")
            return {first.name: convert(value, self.hint(first.name), first.name)}
        except (TypeError, RecursionError) as error:
            if isinstance(value, dict) and first.name in value:
                advice = f"a step's sole parameter receives the whole payload, unless it is declared as (*, {first.name})"
                raise self._unfit(f"{error}; {advice}") from None
            raise self._unfit(error) from None

    def encode_result(self, value: object) -> bytes:
        """Returns what the task returned as JSON, or raises TypeError."""
        return encode(value, f"the result of task {self._name}")

    def _unfit(self, error: Exception | str) -> TypeError:
        kind = UnknownArgument if isinstance(error, UnknownArgument) else TypeError
        return kind(f"the arguments do not fit task {self._name}: {error}")
