"""Compares a value with what its receiver will decode, so that none changes silently."""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import typing
from collections.abc import Iterable, Iterator
from datetime import datetime
from decimal import Decimal
from typing import Any, NamedTuple

from ._columns import are_identical, is_preserved
from ._hints import field_hints, is_model, is_named_tuple, is_union, item_hints, origin_of, resolve
from ._values import SCALARS, convert, encode, parse, union_members
from ._wire import MAX_RESULT

UNION_ADVICE = "members of its union have the same JSON form; declare one type, or give each class a Literal field that tells them apart"
_UNDECLARED_ADVICE = "annotate it with a type that its module has at run time, not only under TYPE_CHECKING"


class _Difference(NamedTuple):
    is_change: bool
    """False if the value only becomes its declared type, as a tuple does for list[int]."""
    path: str
    sent: Any
    received: Any
    advice: str = "declare its exact type, or pass a value that JSON preserves"

    def in_union(self) -> _Difference:
        """Returns the difference for a value that another member of its union would have preserved."""
        return self._replace(is_change=True, advice=UNION_ADVICE)

    def summary(self) -> str:
        """Names only types, because values may be secret."""
        sent, received = type(self.sent).__name__, type(self.received).__name__
        change = "would arrive with another value" if sent == received else f"is {sent}, but would arrive as {received}"
        return f"{change}: {self.advice}"


def check(sent: Any, received: Any, hint: Any, path: str, if_undeclared: str = "") -> None:
    """Raises TypeError if a value would change. if_undeclared is the advice without a hint."""
    difference = None if are_identical(sent, received) else _compare(sent, received, hint, path)
    if not difference or not difference.is_change:
        return
    if hint is Any and if_undeclared:
        difference = difference._replace(advice=if_undeclared)
    raise TypeError(f"{difference.path} {difference.summary()}")


def encode_as(value: object, hint: Any, name: str, if_undeclared: str) -> bytes:
    """Returns a value as JSON. Raises TypeError unless a reader that converts it to the type hint gets the same value."""
    data = encode(value, name)
    if not is_preserved(value, hint):
        check(value, convert(parse(data, name), hint, name), hint, name, if_undeclared)
    return data


def encode_result(value: object, hint: Any, owner: str, if_undeclared: str = "") -> bytes:
    """Returns a result as JSON. Raises TypeError if it is not JSON, or would be read as another value."""
    name = f"the result of {owner}"
    try:
        data = encode(value, name)
    except TypeError:
        raise
    except Exception as error:  # Reading a value can run its code, as with an ORM's lazy attributes.
        raise TypeError(f"cannot write {name} as JSON: {error!r}") from error
    if value is None or len(data) > MAX_RESULT or is_preserved(value, hint):
        return data
    try:
        received = convert(parse(data, name), hint, name)
    except Exception:  # A reader that uses the annotation gets this error.
        return data
    with contextlib.suppress(RecursionError):
        check(value, received, hint, "the result", if_undeclared)
    return data


def readings(plain: Any, union: Any) -> Iterator[tuple[Any, Any]]:
    """Yields each member of a union that accepts a JSON value, with the value that it makes. A receiver uses the first."""
    for member in union_members(plain, union):
        try:
            value = convert(plain, member, "")
        except Exception:  # A constructor may raise anything for another class's data.
            continue
        yield member, value


def _worst(differences: Iterable[_Difference | None]) -> _Difference | None:
    return max(filter(None, differences), key=lambda difference: difference.is_change, default=None)


def _compare(sent: Any, received: Any, hint: Any, path: str) -> _Difference | None:
    if type(sent) is type(received) and type(sent) in SCALARS and sent == received:
        return None
    if is_union(hint := resolve(hint)):
        return _compare_union(sent, received, hint, path)
    return _worst([_compare_types(sent, received, hint, path), *_compare_contents(sent, received, hint, path)])


def _compare_union(sent: Any, received: Any, hint: Any, path: str) -> _Difference | None:
    members = [member for member in typing.get_args(hint) if member is not type(None)]
    if len(members) == 1:
        return _compare(sent, received, members[0], path)
    candidates = readings(_json_form(sent), hint)
    chosen, _ = next(candidates, (Any, None))
    if (difference := _compare(sent, received, chosen, path)) and resolve(chosen) is not Any:
        for member, value in candidates:
            if (type(value) is type(sent) is not type(received)) or not _compare(sent, value, member, path):
                return difference.in_union()
    return difference


def _are_arrays(*values: Any) -> bool:
    return all(isinstance(value, list | tuple | set | frozenset) for value in values)


def _compare_types(sent: Any, received: Any, hint: Any, path: str) -> _Difference | None:
    if type(sent) is type(received):
        return None
    if hint is Any:
        return _Difference(True, path, sent, received, _UNDECLARED_ADVICE)
    other_class = all(
        isinstance(value, enum.Enum) or dataclasses.is_dataclass(value) or is_model(type(value)) or is_named_tuple(type(value))
        for value in (sent, received)
    )
    rounded = isinstance(sent, int) and isinstance(received, float) and sent != received
    return _Difference(other_class or rounded, path, sent, received)


def _compare_contents(sent: Any, received: Any, hint: Any, path: str) -> Iterator[_Difference | None]:
    if is_model(type(sent)):
        if type(sent) is type(received):
            yield from _compare_models(sent, received, path)
    elif dataclasses.is_dataclass(sent) or dataclasses.is_dataclass(received):
        yield from _compare_fields(sent, received, hint, path)
    elif isinstance(sent, dict) and isinstance(received, dict):
        yield from _compare_dicts(sent, received, hint, path)
    elif _are_arrays(sent, received):
        yield from _compare_items(sent, received, hint, path)
    elif type(sent) is type(received) and not _equal(sent, received):
        yield _Difference(True, path, sent, received)


def _compare_models(sent: Any, received: Any, path: str) -> Iterator[_Difference]:
    """A model has already converted its fields, except for defaults such as 0 for a float, so any other difference is a change."""
    for name in (*type(sent).model_fields, "model_extra"):
        before, after = getattr(sent, name, None), getattr(received, name, None)
        difference = _compare(before, after, Any, f"{path}.{name}")
        is_default = name != "model_extra" and name not in sent.model_fields_set
        if difference and not ((is_default or type(difference.sent) is int) and _equal(before, after)):
            yield difference._replace(is_change=True, advice=f"{type(sent).__name__} does not restore it from its own JSON")


def _compare_fields(sent: Any, received: Any, hint: Any, path: str) -> Iterator[_Difference | None]:
    """One of the two may be a dict."""
    hints, before, after = field_hints(hint), _fields(sent), _fields(received)
    for name, value in before.items():
        if name in after:
            field_hint = hints.get(name, Any)
            # A dict has not been through __post_init__, whose changes are part of becoming the declared type.
            arrived = convert(_json_form(value), field_hint, path) if isinstance(sent, dict) else after[name]
            yield _compare(value, arrived, field_hint, f"{path}.{name}")
    for field in dataclasses.fields(sent) if type(sent) is type(received) else ():
        values = getattr(sent, field.name, None), getattr(received, field.name, None)
        if not field.init and field.compare and not _equal(*values):
            advice = "a field with init=False is not sent; remove that, or add compare=False if its value may be lost"
            yield _Difference(True, f"{path}.{field.name}", *values, advice)


def _fields(value: Any) -> dict[str, Any]:
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value) if field.init}
    return value if isinstance(value, dict) else {}


def _compare_dicts(sent: dict[Any, Any], received: dict[Any, Any], hint: Any, path: str) -> Iterator[_Difference | None]:
    if len(sent) != len(received):
        yield _Difference(True, path, sent, received, "its keys must also differ as JSON strings")
        return
    fields = field_hints(hint) if hasattr(origin_of(hint), "__required_keys__") else {}
    key_hint, item_hint, *_ = (*(() if fields else typing.get_args(hint)), Any, Any)
    for key, new_key in zip(sent, received, strict=True):
        difference = _compare(key, new_key, key_hint, f"a key of {path}")
        if difference and type(key) in typing.get_args(resolve(key_hint)):  # Every key is a string, even for int | str.
            difference = difference.in_union()
        yield difference
        yield _compare(sent[key], received[new_key], fields.get(key, item_hint), f"{path}[{key!r}]")


def _compare_items(sent: Any, received: Any, hint: Any, path: str) -> Iterator[_Difference | None]:
    is_named = is_named_tuple(origin_of(hint))
    hints = item_hints(hint) if is_named else typing.get_args(hint) or (Any, ...)
    by_position = is_named or (origin_of(hint) is tuple and hints[-1] is not ...)
    items = sorted(sent, key=repr) if isinstance(sent, set | frozenset) else sent
    if isinstance(received, set | frozenset):  # It has no order by which to pair the items.
        equals = {item: item for item in received} if isinstance(sent, set | frozenset) else {}
        received = [equals[item] if equals and item in equals else convert(_json_form(item), hints[0], path) for item in items]
    if len(items) != len(received):
        yield _Difference(True, path, sent, received)
        return
    for index, item in enumerate(items):
        yield _compare(item, received[index], hints[index if by_position else 0], f"{path}[{index}]")


def _equal(sent: Any, received: Any) -> bool:
    if isinstance(sent, datetime | Decimal) and str(sent) == str(received):  # NaN and times in a repeated hour equal no copy.
        return True
    try:
        return bool(sent == received)
    except Exception:  # such as an array or a tensor
        return False


def _json_form(value: Any) -> Any:
    return parse(encode(value, "a value"), "a value")
