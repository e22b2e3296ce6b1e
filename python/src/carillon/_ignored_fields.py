"""Finds the fields of a payload that pydantic has dropped, such as one that only a newer version of a model has."""

from __future__ import annotations

import dataclasses
import sys
import typing
from itertools import chain
from typing import Any, NamedTuple

from ._hints import cache_by_identity, field_hints, is_model, is_named_tuple, origin_of, resolve
from ._records import fields_of
from ._values import UnknownArgument

_CONTAINERS = frozenset((list, dict))
_MAX_HINTS = 500
"""A recursive generic type can stand for any number of hints."""

_Found = tuple[str, str] | None
"""The place of a field relative to a value, and the name of the class that lacks it."""


class _Layout(NamedTuple):
    attributes: dict[str, str | None]
    """The attribute for each name and alias of a field, or None if the field is only a part of that key's value."""
    ignores_extra: bool
    is_root: bool


def refuse(plain: Any, received: Any, hint: Any, path: str) -> None:
    """Takes a parsed JSON value, and the value that it was converted to. Raises UnknownArgument if that lacks one of its fields."""
    if "pydantic" in sys.modules and _may_drop(hint) and (found := _find(plain, received)):
        place, kind = path + found[0], found[1]
        raise UnknownArgument(f'{place:.200} is not a field of {kind}; declare it, or set extra="ignore" on the model to drop it')


@cache_by_identity
def _may_drop(hint: Any) -> bool:
    """Reports whether a model is among the types in a hint, or a dataclass whose own code could make one."""
    remaining, seen = [hint], {}
    while remaining:
        if id(hint := resolve(remaining.pop())) in seen or (origin := origin_of(hint)) is typing.Literal:
            continue
        seen[id(hint)], is_dataclass = hint, dataclasses.is_dataclass(origin)
        if is_model(origin) or (is_dataclass and fields_of(hint) is None) or len(seen) > _MAX_HINTS:
            return True
        remaining += typing.get_args(hint)
        if is_dataclass or is_named_tuple(origin) or hasattr(origin, "__required_keys__"):
            remaining += field_hints(hint).values()
    return False


def _find(plain: Any, received: Any) -> _Found:
    if plain is received or type(plain) not in _CONTAINERS:
        return None
    layout = _layout_of(type(received))
    if layout and layout.is_root:
        return _find(plain, received.root)
    if type(plain) is list:
        if isinstance(received, list | tuple) and not _is_flat_and_known(plain, received):
            for index, found in enumerate(map(_find, plain, received)):
                if found:
                    return f"[{index}]{found[0]}", found[1]
    elif isinstance(received, dict):
        for key, item in zip(plain, received.values(), strict=False):  # The keys may have been converted.
            if type(plain[key]) in _CONTAINERS and (found := _find(plain[key], received.get(key, item))):
                return f"[{key!r}]{found[0]}", found[1]
    elif layout:
        return _find_in_object(plain, received, layout)
    return None


def _is_flat_and_known(plain: list[Any], received: list[Any] | tuple[Any, ...]) -> bool:
    """Examines a whole list at once, if it has only scalars or only objects without nested values."""
    if (kinds := set(map(type, plain))) != {dict}:
        return _CONTAINERS.isdisjoint(kinds)
    keys, layouts = set(chain.from_iterable(plain)), map(_layout_of, set(map(type, received)))
    are_known = all(layout and not layout.is_root and keys <= layout.attributes.keys() for layout in layouts)
    return are_known and _CONTAINERS.isdisjoint(map(type, chain.from_iterable(map(dict.values, plain))))


def _find_in_object(plain: dict[str, Any], received: Any, layout: _Layout) -> _Found:
    for key, item in plain.items():
        if key in layout.attributes:
            if type(item) not in _CONTAINERS or not (name := layout.attributes[key]):
                continue
            found = _find(item, getattr(received, name, None))
        elif key in (extra := getattr(received, "model_extra", None) or {}):
            found = _find(item, extra[key])
        else:
            found = None if layout.ignores_extra else ("", type(received).__name__)
        if found:
            return f".{key}{found[0]}", found[1]
    return None


@cache_by_identity
def _layout_of(kind: Any) -> _Layout | None:
    if not is_model(kind) and not dataclasses.is_dataclass(kind):
        return None
    attributes = {}
    for name, field in (kind.model_fields if is_model(kind) else kind.__dataclass_fields__).items():
        alias = getattr(field, "validation_alias", None) or name
        for choice in (name, *getattr(alias, "choices", [alias])):
            key, *deeper = getattr(choice, "path", [choice])
            attributes[key] = None if deeper else name
    ignores_extra = getattr(kind, "model_config", {}).get("extra") == "ignore"  # It is there only if the model has asked for it.
    return _Layout(attributes, ignores_extra, getattr(kind, "__pydantic_root_model__", False))
