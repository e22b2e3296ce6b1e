"""Finds the fields of a payload that pydantic has dropped, such as one that only a newer version of a model has."""

from __future__ import annotations

import dataclasses
import sys
from collections.abc import Iterator
from typing import Any

from ._hints import is_model
from ._values import UnknownArgument


def refuse(plain: Any, received: Any, path: str) -> None:
    """Takes a parsed JSON value, and the value that it was converted to. Raises UnknownArgument if that lacks one of its fields."""
    if "pydantic" in sys.modules and (found := next(_find(plain, received, path), None)):
        place, kind = found
        raise UnknownArgument(f'{place:.200} is not a field of {kind}; declare it, or set extra="ignore" on the model to drop it')


def _find(plain: Any, received: Any, path: str) -> Iterator[tuple[str, str]]:
    if plain is received or not isinstance(plain, list | dict):
        return
    if getattr(received, "__pydantic_root_model__", False):
        yield from _find(plain, received.root, path)
    elif isinstance(plain, list):
        for index, pair in enumerate(zip(plain, received if isinstance(received, list | tuple) else (), strict=False)):
            yield from _find(*pair, f"{path}[{index}]")
    elif isinstance(received, dict):
        for key, item in zip(plain, received.values(), strict=False):  # The keys may have been converted.
            yield from _find(plain[key], received.get(key, item), f"{path}[{key!r}]")
    elif is_model(type(received)) or dataclasses.is_dataclass(received):
        known = _values_by_key(received)
        for key, item in plain.items():
            if key in known:
                yield from _find(item, known[key], f"{path}.{key}")
            elif getattr(received, "model_config", {}).get("extra") != "ignore":  # It is there only if the model has asked for it.
                yield f"{path}.{key}", type(received).__name__


def _values_by_key(instance: Any) -> dict[str, Any]:
    """Returns the fields of a model or dataclass under their names and aliases."""
    values = dict(getattr(instance, "model_extra", None) or {})
    for name, field in (type(instance).model_fields if is_model(type(instance)) else instance.__dataclass_fields__).items():
        alias = getattr(field, "validation_alias", None) or name
        for choice in (name, *getattr(alias, "choices", [alias])):
            key, *deeper = getattr(choice, "path", [choice])
            values[key] = None if deeper else getattr(instance, name, None)
    return values
