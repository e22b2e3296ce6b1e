"""Resolves annotations. One that cannot be resolved declares nothing, like Any."""

from __future__ import annotations

import inspect
import sys
import types
import typing
from collections.abc import Callable
from functools import cache, wraps
from typing import Any, TypeVar

T = TypeVar("T")

_MAX_CACHED = 4096

if sys.version_info >= (3, 14):  # Reading annotations evaluates them, which fails for names that exist only for type checkers.
    import annotationlib

    def signature_of(function: Callable[..., Any]) -> inspect.Signature:
        return inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)

    def _annotations(owner: Any) -> dict[str, Any]:
        return annotationlib.get_annotations(owner, format=annotationlib.Format.FORWARDREF)
else:
    signature_of = inspect.signature

    def _annotations(owner: Any) -> dict[str, Any]:
        return getattr(owner, "__annotations__", {})


def hints_of(owner: Any) -> dict[str, Any]:
    """Returns the annotations of a function or class, except those whose names exist only for type checkers."""
    hints = {}
    for part in reversed(owner.__mro__) if isinstance(owner, type) else [inspect.unwrap(owner)]:
        module = sys.modules.get(getattr(part, "__module__", ""))
        names = getattr(part, "__globals__", vars(module) if module else {})
        variables = {variable.__name__: variable for variable in getattr(part, "__type_params__", ())}
        for name, annotation in _annotations(part).items():
            try:
                hints.update(typing.get_type_hints(types.SimpleNamespace(__annotations__={name: annotation}), names, variables))
            except (NameError, AttributeError, SyntaxError, TypeError):
                continue
    return hints


_class_hints = cache(hints_of)


def cache_by_identity(function: Callable[[Any], T]) -> Callable[[Any], T]:
    """Caches a function of a hint. Equality would confuse A | B with B | A, and some hints cannot be hashed."""
    entries: dict[int, tuple[Any, T]] = {}

    @wraps(function)
    def cached(hint: Any) -> T:
        if (entry := entries.get(id(hint))) is None:
            if len(entries) >= _MAX_CACHED:
                entries.clear()
            entry = entries[id(hint)] = hint, function(hint)  # It keeps the hint alive, so that its id is not reused.
        return entry[1]

    return cached


def origin_of(hint: Any) -> Any:
    return typing.get_origin(hint) or hint


@cache_by_identity
def field_hints(hint: Any) -> dict[str, Any]:
    """Returns the annotations of a class, which may be generic, as in Page[Order]."""
    hints = _class_hints(origin_of(hint))
    return {name: _substitute(field, hint) for name, field in hints.items()} if typing.get_args(hint) else hints


def _substitute(hint: Any, generic: Any) -> Any:
    """Replaces the type variables in hint by the arguments of generic."""
    arguments = dict(zip(getattr(origin_of(generic), "__parameters__", ()), typing.get_args(generic), strict=False))
    if isinstance(hint, typing.TypeVar):
        return arguments.get(hint, Any)
    if typing.get_origin(hint) and (variables := getattr(hint, "__parameters__", ())):
        return hint[tuple(arguments.get(variable, Any) for variable in variables)]
    return hint


def is_named_tuple(hint: Any) -> bool:
    return isinstance(hint, type) and issubclass(hint, tuple) and hasattr(hint, "_field_defaults")


def item_hints(named_tuple: Any) -> tuple[Any, ...]:
    hints = field_hints(named_tuple)
    return tuple(hints.get(name, Any) for name in origin_of(named_tuple)._fields)


def is_union(hint: Any) -> bool:
    return typing.get_origin(hint) in (typing.Union, types.UnionType)


@cache_by_identity
def resolve(hint: Any) -> Any:
    """Returns the class, union or Literal that a hint stands for, or Any."""
    origin = origin_of(hint)
    if origin is typing.Literal or is_union(hint):
        return hint
    if origin in (typing.Annotated, typing.Final) and origin is not hint:
        return resolve(typing.get_args(hint)[0])
    if isinstance(hint, typing.NewType):
        return resolve(hint.__supertype__)
    if type(origin).__name__ == "TypeAliasType":
        try:
            return resolve(_substitute(origin.__value__, hint))
        except NameError:
            return Any
    return hint if isinstance(origin, type) and origin is not object and not getattr(origin, "_is_protocol", False) else Any


def is_model(hint: Any) -> bool:
    """Reports whether a class is a pydantic model, without importing pydantic."""
    return hasattr(hint, "model_validate_json")


def has_standard_method(model: Any, name: str) -> bool:
    """Reports whether a model has pydantic's own version of a method."""
    return getattr(getattr(model, name, None), "__module__", "") == "pydantic.main"
