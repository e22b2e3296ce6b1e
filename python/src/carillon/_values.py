"""Writes arguments and results as JSON, and reads them back as the types that annotations name."""

from __future__ import annotations

import collections.abc
import contextlib
import dataclasses
import enum
import json
import re
import reprlib
import typing
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from pathlib import PurePath
from typing import Any, NoReturn
from uuid import UUID

from ._hints import field_hints, is_model, is_named_tuple, is_union, item_hints, origin_of, resolve
from ._wire import parse_timestamp

SCALARS = (str, int, float, bool, type(None))
_DURATION = re.compile(r"(-?)P(?=.)(?:(\d+)D)?(?:T(?=.)(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(\.\d+)?S)?)?")
_UNKNOWN_TO_MODEL = {"extra_forbidden", "enum", "literal_error", "union_tag_invalid"}
_FROM_TEXT: dict[Any, Callable[[str], Any]] = {
    datetime: parse_timestamp,
    date: date.fromisoformat,
    time: time.fromisoformat,
    UUID: UUID,
    Decimal: Decimal,
}
_LISTS = (list, collections.abc.Sequence, collections.abc.MutableSequence, collections.abc.Iterable, collections.abc.Collection)
_DICTS = (dict, collections.abc.Mapping, collections.abc.MutableMapping)
_SETS = (collections.abc.Set, collections.abc.MutableSet)


class UnknownArgument(TypeError):
    """A payload has something that a newer version of the task could know."""


def encode(value: object, name: str) -> bytes:
    """Returns a value as JSON, or raises TypeError. The name is for error messages."""
    try:
        with contextlib.suppress(TypeError):  # json passes no keys to _plain. Most values need no conversion of them, which is slower.
            return _dump(value)
        return _dump(_with_plain_keys(value))
    except (TypeError, ValueError, RecursionError) as error:
        raise TypeError(f"cannot write {name} as JSON: {error}") from None


def _dump(value: object) -> bytes:
    return json.dumps(value, default=_plain, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()


def _with_plain_keys(value: object) -> object:
    if isinstance(value, SCALARS):
        return value
    if isinstance(value, list | tuple):
        return [_with_plain_keys(item) for item in value]
    if not isinstance(value, dict):
        return _with_plain_keys(_plain(value))
    plain = {_plain_key(key): _with_plain_keys(item) for key, item in value.items()}
    if len(plain) != len(value):
        raise TypeError("a dictionary's keys must also differ as JSON strings")
    return plain


def _plain_key(key: object) -> str:
    plain = _with_plain_keys(key)
    if not isinstance(plain, SCALARS):
        raise TypeError(f"{type(key).__name__} is not supported as the key of a dictionary")
    return plain if isinstance(plain, str) else json.dumps(plain, allow_nan=False)


def _plain(value: object) -> object:
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, timedelta):
        return _format_duration(value)
    if is_model(type(value)):
        return typing.cast(Any, value).model_dump(mode="json", by_alias=True, round_trip=True)
    if isinstance(value, UUID | Decimal | PurePath):
        return str(value)
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, set | frozenset):
        return sorted(value, key=repr)  # A repeated request must have the same bytes in every process.
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value) if field.init}
    raise TypeError(f"{type(value).__name__} is not supported")


def _format_duration(value: timedelta) -> str:
    """Uses ISO 8601, as pydantic does. A number of seconds would lose microseconds."""
    seconds = f"{abs(value) // timedelta(seconds=1)}.{abs(value).microseconds:06}".rstrip("0").removesuffix(".")
    return f"{'-' if value.days < 0 else ''}PT{seconds}S"


def _parse_duration(text: str) -> timedelta:
    if not (match := _DURATION.fullmatch(text)):
        raise ValueError(text)
    days, hours, minutes, seconds, fraction = map(float, match.groups("0")[1:])
    value = timedelta(days=days, hours=hours, minutes=minutes, seconds=seconds) + timedelta(seconds=fraction)
    return -value if match[1] else value


def parse(data: bytes, name: str) -> Any:
    """Parses JSON, or raises TypeError. Empty data is None."""
    try:
        return json.loads(data.decode(), parse_constant=_reject_constant) if data else None
    except (ValueError, RecursionError) as error:
        raise TypeError(f"{name} is not JSON: {error}") from None


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a number")


def convert(value: Any, hint: Any, path: str) -> Any:
    """Returns a parsed JSON value as the type hint, or raises TypeError. Hints that are not classes, such as a TypeVar, accept anything."""
    if type(value) is hint or hint is Any:
        return value
    if (hint := resolve(hint)) is Any or type(value) is hint:
        return value
    origin = typing.get_origin(hint) or hint
    if is_union(hint):
        return _convert_union(value, hint, path)
    if origin is typing.Literal:
        for choice in typing.get_args(hint):
            plain = choice.value if isinstance(choice, enum.Enum) else choice
            if type(plain) is type(value) and plain == value:
                return choice
        raise _mismatch(value, hint, path, unknown=_resembles(value, typing.get_args(hint)))
    if is_model(origin):
        return _convert_model(value, origin, path)
    if isinstance(value, list):
        return _convert_list(value, hint, path)
    if isinstance(value, dict):
        return _convert_dict(value, hint, path)
    return _convert_scalar(value, origin, path)


def _resembles(value: Any, choices: collections.abc.Iterable[Any]) -> bool:
    """Reports whether a value could be a new member of an enum or a Literal."""
    return any(type(value) is type(choice.value if isinstance(choice, enum.Enum) else choice) for choice in choices)


def union_members(value: Any, hint: Any) -> list[Any]:
    """Returns the members of a union in the order in which they are tried for a JSON value."""
    members = (member for member in typing.get_args(hint) if value is None or member is not type(None))
    return sorted(members, key=lambda member: member is not type(value))


def _convert_union(value: Any, hint: Any, path: str) -> Any:
    errors = []
    for member in union_members(value, hint):
        try:
            return convert(value, member, path)
        except TypeError as error:
            errors.append(error)
    if len(errors) == 1:
        raise errors[0]
    # Members of another JSON type say nothing. One that knows all of an object's fields and tags is the one that was meant.
    causes = [error for error in errors if isinstance(error, UnknownArgument) or not str(error).startswith(f"{path} must be ")]
    raise _mismatch(value, hint, path, unknown=bool(causes) and all(isinstance(error, UnknownArgument) for error in causes))


def _convert_model(value: Any, model: Any, path: str) -> Any:
    try:
        return model.model_validate_json(json.dumps(value))  # A strict model accepts a date as a string only in JSON.
    except ValueError as error:
        problems = typing.cast(Any, error).errors()
        kind = UnknownArgument if any(problem["type"] in _UNKNOWN_TO_MODEL for problem in problems) else TypeError
        place = ".".join(map(str, (path, *problems[0]["loc"])))
        raise kind(f"{path} is not a valid {model.__name__}: {place}: {problems[0]['msg']}") from None


def _convert_scalar(value: Any, hint: Any, path: str) -> Any:
    try:
        if hint is float and type(value) is int:
            return float(value)
        if hint in _FROM_TEXT and isinstance(value, str):
            return _FROM_TEXT[hint](value)
        if issubclass(hint, PurePath) and isinstance(value, str):
            return hint(value)
        if hint is timedelta and isinstance(value, str):
            return _parse_duration(value)
        if hint is Decimal and type(value) in (int, float):
            return Decimal(str(value))
        if issubclass(hint, enum.Enum) or (type(value) in (str, int) and hint is not bool and issubclass(hint, type(value))):
            return typing.cast(Any, hint)(value)
    except (ValueError, ArithmeticError):
        pass
    raise _mismatch(value, hint, path, unknown=issubclass(hint, enum.Enum) and _resembles(value, hint))


def _convert_list(value: list[Any], hint: Any, path: str) -> Any:
    origin, parameters = typing.get_origin(hint) or hint, typing.get_args(hint) or (Any, ...)
    if is_named_tuple(origin):
        return _convert_named_tuple(value, hint, path)
    if origin in _SETS:
        origin = set
    if origin is tuple and parameters[-1] is not ...:
        if len(value) != len(parameters):
            raise _mismatch(value, hint, path)
        return tuple(convert(item, parameters[index], f"{path}[{index}]") for index, item in enumerate(value))
    if origin not in (*_LISTS, tuple, set, frozenset):
        raise _mismatch(value, hint, path)
    items = [convert(item, parameters[0], f"{path}[{index}]") for index, item in enumerate(value)]
    return items if origin in _LISTS else origin(items)


def _convert_named_tuple(value: list[Any], hint: Any, path: str) -> Any:
    origin, hints = origin_of(hint), item_hints(hint)
    if not len(hints) - len(origin._field_defaults) <= len(value) <= len(hints):
        raise _mismatch(value, hint, path, unknown=len(value) > len(hints))
    return origin(*(convert(item, hints[index], f"{path}[{index}]") for index, item in enumerate(value)))


def _convert_dict(value: dict[str, Any], hint: Any, path: str) -> Any:
    origin: Any = typing.get_origin(hint) or hint
    if origin in (*_DICTS, collections.OrderedDict, collections.Counter):
        key_hint, item_hint, *_ = (*typing.get_args(hint), Any, Any)
        items = {_convert_key(key, key_hint, path): convert(item, item_hint, f"{path}[{key!r}]") for key, item in value.items()}
        return items if origin in _DICTS else origin(items)
    is_typed_dict = hasattr(origin, "__required_keys__")
    if not is_typed_dict and not dataclasses.is_dataclass(origin):
        raise _mismatch(value, hint, path)
    hints = field_hints(hint)
    fields = {key: convert(item, hints.get(key, Any), f"{path}.{key}") for key, item in value.items()}
    try:
        return origin(**fields)
    except (TypeError, ValueError) as error:
        kind = UnknownArgument if value.keys() - origin.__dataclass_fields__.keys() else TypeError
        raise kind(f"{path} is not a valid {origin.__name__}: {error}") from None


def _convert_key(key: str, hint: Any, path: str) -> Any:
    """JSON writes every key as a string."""
    try:
        return convert(key, hint, f"a key of {path}")
    except TypeError as error:
        if isinstance(error, UnknownArgument) and not key.lstrip("-").isdigit():
            raise
        return convert(parse(key.encode(), f"the key {key!r} of {path}"), hint, f"a key of {path}")


def _mismatch(value: Any, hint: Any, path: str, *, unknown: bool = False) -> TypeError:
    expected = hint if typing.get_origin(hint) else hint.__name__
    return (UnknownArgument if unknown else TypeError)(f"{path} must be {expected}, but is {reprlib.repr(value)}")
