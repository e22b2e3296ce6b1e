"""Writes arguments and results as JSON, and reads them back as the types that annotations name."""

from __future__ import annotations

import collections.abc
import contextlib
import dataclasses
import enum
import functools
import json
import operator
import re
import reprlib
import sys
import typing
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from pathlib import PurePath
from typing import Any, NoReturn
from uuid import UUID

from ._hints import cache_by_identity, field_hints, has_standard_method, is_model, is_named_tuple, is_union, item_hints, origin_of, resolve
from ._records import tags_of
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
LISTS = (list, collections.abc.Sequence, collections.abc.MutableSequence, collections.abc.Iterable, collections.abc.Collection)
DICTS = (dict, collections.abc.Mapping, collections.abc.MutableMapping)
_SETS = (collections.abc.Set, collections.abc.MutableSet)

_Converter = Callable[[Any, str], Any]
"""Is convert for one hint."""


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
    return _ENCODER.encode(value).encode()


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
    return _writer(type(value))(value)


_ENCODER = json.JSONEncoder(default=_plain, allow_nan=False, ensure_ascii=False, separators=(",", ":"))


@cache_by_identity
def _writer(kind: Any) -> Callable[[Any], object]:
    """Returns the function that makes the values of a class plain, but not yet their contents."""
    if issubclass(kind, date | time):
        return operator.methodcaller("isoformat")
    if issubclass(kind, timedelta):
        return _format_duration
    if is_model(kind) and has_standard_method(kind, "model_dump"):  # That method takes as long as the serializer that it calls.
        return lambda value: kind.__pydantic_serializer__.to_python(value, mode="json", by_alias=True, round_trip=True)
    if is_model(kind):
        return operator.methodcaller("model_dump", mode="json", by_alias=True, round_trip=True)
    if issubclass(kind, UUID | Decimal | PurePath):
        return str
    if issubclass(kind, enum.Enum):
        return operator.attrgetter("value")
    if issubclass(kind, set | frozenset):
        return functools.partial(sorted, key=repr)  # A repeated request must have the same bytes in every process.
    if dataclasses.is_dataclass(kind):
        names = [field.name for field in dataclasses.fields(kind) if field.init]
        return lambda value: {name: getattr(value, name) for name in names}
    return _write_proxy


def _write_proxy(value: object) -> object:
    """A lazy object, such as Django's, has the __class__ of the value that it stands for."""
    kind = value.__class__
    if is_model(kind) or dataclasses.is_dataclass(kind) or (write := _writer(kind)) is _write_proxy:
        raise TypeError(f"{type(value).__name__} is not supported")
    return write(value)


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
        return _DECODER.decode(data.decode()) if data else None
    except (ValueError, RecursionError) as error:
        raise TypeError(f"{name} is not JSON: {error}") from None


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a number")


_DECODER = json.JSONDecoder(parse_constant=_reject_constant)


def convert(value: Any, hint: Any, path: str) -> Any:
    """Returns a parsed JSON value as the type hint, or raises TypeError. Hints that are not classes, such as a TypeVar, accept anything."""
    return value if type(value) is hint else _converter(hint)(value, path)


@cache_by_identity
def _converter(hint: Any) -> _Converter:
    """Interprets a hint once. The hints inside it are interpreted when a value needs them, because they may be recursive."""
    hint = resolve(hint)
    origin = origin_of(hint)
    if hint is Any:
        return _unchanged
    if is_union(hint):
        return _union_converter(hint)
    if origin is typing.Literal:
        return _literal_converter(hint)
    if is_model(origin):
        return _model_converter(origin)
    if is_named_tuple(origin) or origin is tuple:
        return _tuple_converter(hint)
    if origin in (*LISTS, *_SETS, set, frozenset):
        return _list_converter(hint)
    if origin in (*DICTS, collections.OrderedDict, collections.Counter):
        return _dict_converter(hint)
    if hasattr(origin, "__required_keys__") or dataclasses.is_dataclass(origin):
        return _object_converter(hint)
    return _scalar_converter(hint)


def _unchanged(value: Any, path: str) -> Any:
    return value


def _literal_converter(hint: Any) -> _Converter:
    choices = [(choice.value if isinstance(choice, enum.Enum) else choice, choice) for choice in typing.get_args(hint)]

    def read(value: Any, path: str) -> Any:
        for plain, choice in choices:
            if type(plain) is type(value) and plain == value:
                return choice
        raise _mismatch(value, hint, path, unknown=_resembles(value, typing.get_args(hint)))

    return read


def _resembles(value: Any, choices: collections.abc.Iterable[Any]) -> bool:
    """Reports whether a value could be a new member of an enum or a Literal."""
    return any(type(value) is type(choice.value if isinstance(choice, enum.Enum) else choice) for choice in choices)


def union_members(value: Any, hint: Any) -> list[Any]:
    """Returns the members of a union in the order in which they are tried for a JSON value."""
    members = (member for member in typing.get_args(hint) if value is None or member is not type(None))
    return sorted(members, key=lambda member: member is not type(value))


def _union_converter(hint: Any) -> _Converter:
    members_by_type: dict[type, list[tuple[_Converter, Any]]] = {}

    def read(value: Any, path: str) -> Any:
        if (members := members_by_type.get(kind := type(value))) is None:
            members = [(_converter(member), tags_of(member).items() if kind is dict else ()) for member in union_members(value, hint)]
            members_by_type[kind] = members
        errors, skipped = [], []
        for member, tags in members:
            for key, texts in tags:
                if key in value and value[key] not in texts:  # It would fail, and its error is expensive and rarely needed.
                    skipped.append(member)
                    break
            else:
                try:
                    return member(value, path)
                except TypeError as error:
                    errors.append(error)
        for member in skipped:
            try:
                return member(value, path)
            except TypeError as error:
                errors.append(error)
        raise _union_error(value, hint, path, errors)

    return read


def _union_error(value: Any, hint: Any, path: str, errors: list[TypeError]) -> TypeError:
    if len(errors) == 1:
        return errors[0]
    # Members of another JSON type say nothing. One that knows all of an object's fields and tags is the one that was meant.
    causes = [error for error in errors if isinstance(error, UnknownArgument) or not str(error).startswith(f"{path} must be ")]
    return _mismatch(value, hint, path, unknown=bool(causes) and all(isinstance(error, UnknownArgument) for error in causes))


def _model_converter(model: Any) -> _Converter:
    is_standard = has_standard_method(model, "model_validate_json")

    def read(value: Any, path: str) -> Any:
        try:
            # A strict model accepts a date as a string only in JSON.
            if is_standard:
                return model.__pydantic_validator__.validate_json(_to_json(value))
            return model.model_validate_json(json.dumps(value))
        except ValueError as error:
            problems = typing.cast(Any, error).errors()
            kind = UnknownArgument if any(problem["type"] in _UNKNOWN_TO_MODEL for problem in problems) else TypeError
            place = ".".join(map(str, (path, *problems[0]["loc"])))
            raise kind(f"{path} is not a valid {model.__name__}: {place}: {problems[0]['msg']}") from None

    return read


def _to_json(value: Any) -> Any:
    """Uses pydantic's writer, which is several times as fast for a small value."""
    try:
        return sys.modules["pydantic_core"].to_json(value)
    except ValueError:  # The value is deeply nested or has invalid text, which the validation explains better.
        return json.dumps(value)


def _scalar_converter(hint: Any) -> _Converter:
    origin = origin_of(hint)
    readers = {kind: reader for kind in SCALARS if (reader := _scalar_reader(origin, kind))}

    def read(value: Any, path: str) -> Any:
        if type(value) is origin:
            return value
        try:
            if reader := readers.get(type(value)):
                return reader(value)
        except (ValueError, ArithmeticError):
            pass
        if type(value) not in SCALARS:
            raise _mismatch(value, hint, path)
        raise _mismatch(value, origin, path, unknown=issubclass(origin, enum.Enum) and _resembles(value, origin))

    return read


def _scalar_reader(target: Any, kind: type) -> Callable[[Any], Any] | None:
    """Returns the function that makes an instance of target from a JSON value of a kind, if there is one."""
    if target in _FROM_TEXT and kind is str:
        return _FROM_TEXT[target]
    if target is timedelta and kind is str:
        return _parse_duration
    if target is Decimal and kind in (int, float):
        return lambda value: Decimal(str(value))
    is_subclass = kind in (str, int) and target is not bool and issubclass(target, kind)
    is_wider = (target is float and kind is int) or (issubclass(target, PurePath) and kind is str)
    return target if is_subclass or is_wider or issubclass(target, enum.Enum) else None


def _list_converter(hint: Any) -> _Converter:
    origin, item_hint = origin_of(hint), resolve((*typing.get_args(hint), Any)[0])
    collect = list if origin in LISTS else set if origin in _SETS else origin
    exact = {item_hint} if isinstance(item_hint, type) else set()

    def read(value: Any, path: str) -> Any:
        if type(value) is not list:
            raise _wrong_kind(value, hint, path)
        if item_hint is not Any and not exact.issuperset(map(type, value)):
            read_item = _converter(item_hint)
            value = [read_item(item, f"{path}[{index}]") for index, item in enumerate(value)]
        return collect(value)

    return read


def _tuple_converter(hint: Any) -> _Converter:
    origin = origin_of(hint)
    hints = typing.get_args(hint) or (Any, ...) if origin is tuple else item_hints(hint)
    if hints and hints[-1] is ...:
        return _list_converter(hint)
    required = len(hints) - len(getattr(origin, "_field_defaults", ()))

    def read(value: Any, path: str) -> Any:
        if type(value) is not list:
            raise _wrong_kind(value, hint, path)
        if not required <= len(value) <= len(hints):
            raise _mismatch(value, hint, path, unknown=origin is not tuple and len(value) > len(hints))
        if tuple(map(type, value)) != hints:
            value = [convert(item, hints[index], f"{path}[{index}]") for index, item in enumerate(value)]
        return tuple(value) if origin is tuple else origin(*value)

    return read


def _dict_converter(hint: Any) -> _Converter:
    origin = origin_of(hint)
    key_hint, item_hint, *_ = map(resolve, (*typing.get_args(hint), Any, Any))
    exact = {item_hint} if isinstance(item_hint, type) else set()
    has_text_keys, collect = key_hint in (str, Any), dict if origin in DICTS else origin

    def read(value: Any, path: str) -> Any:
        if type(value) is not dict:
            raise _wrong_kind(value, hint, path)
        if not has_text_keys or (item_hint is not Any and not exact.issuperset(map(type, value.values()))):
            read_item = _converter(item_hint)
            value = {
                key if has_text_keys else _convert_key(key, key_hint, path): read_item(item, f"{path}[{key!r}]")
                for key, item in value.items()
            }
        return collect(value)

    return read


def _object_converter(hint: Any) -> _Converter:
    """Converts to a dataclass or a TypedDict."""
    origin, hints = origin_of(hint), field_hints(hint)
    converters: dict[str, _Converter] = {}

    def read(value: Any, path: str) -> Any:
        if type(value) is not dict:
            raise _wrong_kind(value, hint, path)
        fields = value.copy()
        for key, item in value.items():
            if key in hints and type(item) is not hints[key]:
                if key not in converters:
                    converters[key] = _converter(hints[key])
                fields[key] = converters[key](item, f"{path}.{key}")
        try:
            return origin(**fields)
        except (TypeError, ValueError) as error:
            kind = UnknownArgument if value.keys() - origin.__dataclass_fields__.keys() else TypeError
            raise kind(f"{path} is not a valid {origin.__name__}: {error}") from None

    return read


def _convert_key(key: str, hint: Any, path: str) -> Any:
    """JSON writes every key as a string."""
    try:
        if hint is not int:
            return convert(key, hint, f"a key of {path}")
    except TypeError as error:
        if isinstance(error, UnknownArgument) and not key.lstrip("-").isdigit():
            raise
    return convert(parse(key.encode(), f"the key {key!r} of {path}"), hint, f"a key of {path}")


def _wrong_kind(value: Any, hint: Any, path: str) -> TypeError:
    return _mismatch(value, origin_of(hint) if type(value) in SCALARS else hint, path)


def _mismatch(value: Any, hint: Any, path: str, *, unknown: bool = False) -> TypeError:
    expected = hint if typing.get_origin(hint) else hint.__name__
    return (UnknownArgument if unknown else TypeError)(f"{path} must be {expected}, but is {reprlib.repr(value)}")
