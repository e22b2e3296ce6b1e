"""Two quick tests that spare most values the detailed comparison of _round_trip. False only means that the comparison must decide.

Both work on columns: the values of one field in all the objects of a list are examined together. The loops over values thus run in C, and
hints are interpreted once for a column instead of once for a value.
"""

from __future__ import annotations

import dataclasses
import enum
import math
import typing
from collections.abc import Iterable, Iterator
from datetime import date, datetime, timedelta
from decimal import Decimal
from itertools import chain
from operator import attrgetter, itemgetter
from typing import Any
from uuid import UUID

from ._hints import cache_by_identity, field_hints, is_model, is_named_tuple, is_union, item_hints, origin_of, resolve
from ._records import fields_of, tags_of
from ._values import DICTS, LISTS, SCALARS, convert, encode, parse, union_members

_MAX_DEPTH = 48
"""Deeper values are really decoded, because parsers limit nesting."""
_MAX_EXACT_INTEGER = 2**53
_ALWAYS_PRESERVED = (str, int, bool, type(None), UUID, date, timedelta)
_KEYS = (str, int, UUID)
"""The types whose different values stay different in a set or as keys."""


def is_preserved(value: Any, hint: Any) -> bool:
    """Reports whether the types alone show that a value will arrive unchanged. The value must have been encoded, which excludes cycles."""
    if type(value) in SCALARS and (hint is type(value) or hint is Any):
        return True
    try:
        return _fits([value], hint, 0, False)
    except Exception:  # such as a missing attribute
        return False


def _fits(column: list[Any], hint: Any, depth: int, in_model: bool) -> bool:
    kinds = set(map(type, column))
    if len(kinds) == 1 and type(column[0]) is hint and hint in _ALWAYS_PRESERVED:
        return True
    hint = resolve(hint)
    for kind in kinds:
        values = column if len(kinds) == 1 else [value for value in column if type(value) is kind]
        if depth > _MAX_DEPTH or not _kind_fits(values, kind, hint, depth + 1, in_model):
            return False
    return True


def _kind_fits(values: list[Any], kind: Any, hint: Any, depth: int, in_model: bool) -> bool:
    """All values have the exact type kind."""
    if is_union(hint):
        member = _member_for(kind, hint)
        return member is not None and _kind_fits(values, kind, resolve(member), depth, in_model)
    if hint is Any:
        if kind not in (*SCALARS, list, dict):
            return False
        hint = kind
    origin, parameters = origin_of(hint), typing.get_args(hint)
    if origin is typing.Literal:
        return (
            kind in (str, int) and set(map(type, parameters)) <= set(SCALARS) and set(values) <= {p for p in parameters if type(p) is kind}
        )
    if kind is int and hint is float:
        return bool(max(map(abs, values)) <= _MAX_EXACT_INTEGER)
    if origin in LISTS and (kind is list or (kind is tuple and not in_model)):  # pydantic would have converted a tuple.
        return _fits(_flatten(values), parameters[0] if parameters else Any, depth, in_model)
    if kind is dict:
        return _dicts_fit(values, hint, depth, in_model)
    if kind is not origin:
        return False
    if kind is tuple or (is_named_tuple(kind) and "_fields" in vars(kind)):
        return _tuples_fit(values, hint, depth)
    if kind in (set, frozenset):
        items = _flatten(values)
        has_keys = all(each in _KEYS or issubclass(each, enum.Enum) for each in set(map(type, items)))
        return has_keys and _fits(items, parameters[0] if parameters else Any, depth, in_model)
    if (fields := fields_of(hint)) is None:
        return _leaves_fit(values, kind)
    if (in_model := is_model(kind)) and set(map(len, map(vars, values))) != {len(fields)}:  # model_construct and model_copy check nothing.
        return False
    return all(_fits(list(map(attrgetter(field.name), values)), field.hint, depth, in_model) for field in fields)


def _member_for(kind: type, union: Any) -> Any:
    """Returns the member as which every value of a class is read, or None if that is not certain."""
    if kind in SCALARS and kind in typing.get_args(union):
        return kind
    members = union_members({}, union)
    if len(members) == 1:
        return members[0]
    if kind not in members or (fields := fields_of(kind)) is None:
        return None
    own = {field.key: texts for field in fields if (texts := tags_of(kind).get(field.key))}
    for earlier in members[: members.index(kind)]:
        if earlier not in SCALARS and not any(set(own[key]).isdisjoint(texts) for key, texts in tags_of(earlier).items() if key in own):
            return None
    return kind


def _dicts_fit(values: list[dict[Any, Any]], hint: Any, depth: int, in_model: bool) -> bool:
    key_kinds = set(map(type, chain.from_iterable(values)))
    if origin_of(hint) in DICTS:
        key_hint, item_hint, *_ = (*typing.get_args(hint), Any, Any)
        key_kind = str if resolve(key_hint) is Any else resolve(key_hint)
        return key_kind in _KEYS and key_kinds <= {key_kind} and _fits(_flatten(map(dict.values, values)), item_hint, depth, in_model)
    if not hasattr(origin_of(hint), "__required_keys__") or key_kinds - {str}:
        return False
    hints, keys = field_hints(hint), set(chain.from_iterable(values))
    return keys <= hints.keys() and all(_fits([each[key] for each in values if key in each], hints[key], depth, in_model) for key in keys)


def _tuples_fit(values: list[tuple[Any, ...]], hint: Any, depth: int) -> bool:
    hints = item_hints(hint) if is_named_tuple(origin_of(hint)) else typing.get_args(hint) or (Any, ...)
    if hints[-1] is ...:
        return _fits(_flatten(values), hints[0], depth, False)
    columns = (list(map(itemgetter(index), values)) for index in range(len(hints)))
    return set(map(len, values)) == {len(hints)} and all(_fits(*pair, depth, False) for pair in zip(columns, hints, strict=True))


def _leaves_fit(values: list[Any], kind: Any) -> bool:
    """The conditions are pydantic's: it may write NaN as null, refuses it as a Decimal, and drops the seconds of a UTC offset."""
    if kind is float:
        return math.isfinite(sum(values))
    if kind is Decimal:
        return all(map(Decimal.is_finite, values))
    if kind is datetime:
        return not any(offset and offset % timedelta(minutes=1) for offset in set(map(datetime.utcoffset, values)))
    return kind in _ALWAYS_PRESERVED or (issubclass(kind, enum.Enum) and set(map(id, values)) <= _preserved_members(kind))


@cache_by_identity
def _preserved_members(kind: Any) -> set[int]:
    """Returns the ids of an enum's members that are read back as themselves."""
    simple = (member for member in kind if type(member.value) in (str, int))
    return {id(member) for member in simple if convert(parse(encode(member, ""), ""), kind, "") is member}


def are_identical(sent: Any, received: Any) -> bool:
    """Reports whether two values are equal and have the same types, at every depth."""
    try:
        return _match([sent], [received], set())
    except Exception:  # Comparing can run the values' own code.
        return False


def _match(sent: list[Any], received: list[Any], seen: set[int]) -> bool:
    kinds = list(map(type, sent))
    if kinds != list(map(type, received)):
        return False
    if len(distinct := set(kinds)) == 1:
        return _kind_matches(sent, received, kinds[0], seen)
    if distinct.issubset(SCALARS):
        return sent == received
    return all(
        _kind_matches([each for each in sent if type(each) is kind], [each for each in received if type(each) is kind], kind, seen)
        for kind in distinct
    )


def _kind_matches(sent: list[Any], received: list[Any], kind: Any, seen: set[int]) -> bool:
    if is_model(kind) or dataclasses.is_dataclass(kind):
        if not seen.isdisjoint(map(id, received)):  # Fields that are not sent may form a cycle, in which columns would grow without end.
            return False
        seen.update(map(id, received))
        return all(_fields_match(sent, received, kind, seen))
    if not issubclass(kind, list | tuple | dict | set | frozenset):
        return sent == received
    if list(map(len, sent)) != list(map(len, received)):
        return False
    if issubclass(kind, set | frozenset):
        sent, received = ([sorted(each, key=repr) for each in column] for column in (sent, received))
    if issubclass(kind, dict) and not _match(_flatten(map(kind.values, sent)), _flatten(map(kind.values, received)), seen):
        return False
    return _match(_flatten(sent), _flatten(received), seen)


def _fields_match(sent: list[Any], received: list[Any], kind: Any, seen: set[int]) -> Iterator[bool]:
    if is_model(kind):
        names = floats = [*kind.model_fields, "__pydantic_extra__"]
    else:
        names = [field.name for field in dataclasses.fields(kind) if field.init or field.compare]
        floats = [name for name, hint in field_hints(kind).items() if hint in (float, float | None)]
    for name in names:
        before, after = list(map(attrgetter(name), sent)), list(map(attrgetter(name), received))
        if name in floats and set(map(type, after)) <= {float, type(None)} and set(map(type, before)) <= {int, float, type(None)}:
            yield before == after  # An int may become the declared float.
        else:
            yield _match(before, after, seen)


def _flatten(containers: Iterable[Iterable[Any]]) -> list[Any]:
    return list(chain.from_iterable(containers))
