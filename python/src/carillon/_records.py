"""Recognizes records: the dataclasses and pydantic models that only store their fields, and run no code that could change a value.

Whatever is not known to be harmless makes a class no record, so a new feature of pydantic costs time but never safety.
"""

from __future__ import annotations

import dataclasses
import inspect
import types
import typing
from datetime import date, datetime
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID

from ._hints import cache_by_identity, field_hints, has_standard_method, is_model, origin_of, resolve

_SIMPLE_SCHEMAS = {"any": Any, "bool": bool, "int": int, "float": float, "str": str}
_SIMPLE_SCHEMAS |= {"date": date, "datetime": datetime, "decimal": Decimal, "uuid": UUID}
_HARMLESS_CONFIG = {"title", "strict", "extra_fields_behavior", "validate_default", "from_attributes", "hide_input_in_errors"}
_HARMLESS_CONFIG |= {"populate_by_name", "validate_by_name", "serialize_by_alias", "revalidate_instances", "loc_by_alias"}
_HARMLESS_KEYS = {"type", "ref", "metadata", "strict", "frozen", "microseconds_precision", "model_name", "generic_origin"}
_KEYS_BY_TYPE = {
    "model": {"cls", "schema", "config"},
    "model-fields": {"fields"},
    "model-field": {"schema", "validation_alias", "serialization_alias"},
    "default": {"schema", "default", "default_factory", "default_factory_takes_data", "validate_default", "copy_default"},
    "nullable": {"schema"},
    "list": {"items_schema"},
    "dict": {"keys_schema", "values_schema"},
    "literal": {"expected"},
    "enum": {"cls", "members", "sub_type"},
    "definition-ref": {"schema_ref"},
}
"""The keys of pydantic's core schemas that are examined here. Any other, such as a constraint or a serializer, is not harmless."""


class Field(NamedTuple):
    name: str
    key: str
    """Its name in JSON."""
    hint: Any


class _NotRecord(Exception):
    pass


@cache_by_identity
def fields_of(hint: Any) -> list[Field] | None:
    """Returns the fields of a record, or None for any other type."""
    origin = origin_of(hint)
    if is_model(origin):
        try:
            return _model_fields(origin)
        except Exception:  # also if the schema is incomplete, or has an unknown form
            return None
    if not dataclasses.is_dataclass(origin) or not _only_stores(origin):
        return None
    hints = field_hints(hint)
    return [Field(field.name, field.name, hints.get(field.name, Any)) for field in dataclasses.fields(origin)]


@cache_by_identity
def tags_of(hint: Any) -> dict[str, tuple[str, ...]]:
    """Returns the keys for which a class accepts only certain strings, with those strings. They tell the members of a union apart."""
    hint = resolve(hint)
    if dataclasses.is_dataclass(origin_of(hint)) and not is_model(origin_of(hint)):
        hints = field_hints(hint)  # They are checked before the constructor runs.
    else:
        hints = {field.key: field.hint for field in fields_of(hint) or ()}
    choices = {key: typing.get_args(resolve(field)) for key, field in hints.items() if origin_of(resolve(field)) is typing.Literal}
    return {key: texts for key, texts in choices.items() if all(type(text) is str for text in texts)}


def _only_stores(kind: Any) -> bool:
    names = {field.name for field in dataclasses.fields(kind)}
    code = getattr(kind.__init__, "__code__", None)
    if not code or (code.co_filename, code.co_firstlineno) != ("<string>", 2):  # That is where dataclasses compiles its __init__.
        return False
    attributes = [inspect.getattr_static(kind, name, None) for name in names]
    return (
        set(code.co_varnames[1 : code.co_argcount + code.co_kwonlyargcount]) == names  # no InitVar, and no init=False
        and not hasattr(kind, "__post_init__")
        and type(kind).__call__ is type.__call__
        and kind.__new__ is object.__new__
        and kind.__getattribute__ is object.__getattribute__
        and (kind.__setattr__ is object.__setattr__ or kind.__dataclass_params__.frozen)
        and all(isinstance(each, types.MemberDescriptorType) or not hasattr(each, "__set__") for each in attributes)
    )


def _model_fields(model: Any) -> list[Field]:
    schema, definitions = model.__pydantic_core_schema__, {}
    if schema["type"] == "definitions":
        schema, definitions = schema["schema"], {each["ref"]: each for each in schema["definitions"]}
    schema = _harmless(schema, definitions)
    config = schema["config"]
    is_standard = has_standard_method(model, "model_dump") and has_standard_method(model, "model_validate_json")
    is_standard = is_standard and model.__getattribute__ is object.__getattribute__ and model.__new__ is object.__new__
    settings = {key for key, value in config.items() if (key, value) != ("validate_by_alias", True)}
    if not is_standard or schema["type"] != "model" or settings - _HARMLESS_CONFIG or config.get("extra_fields_behavior") == "allow":
        raise _NotRecord
    fields: list[Field] = []
    for name, field in _harmless(schema["schema"], definitions)["fields"].items():
        key = _harmless(field, definitions).get("serialization_alias", name)
        if field.get("validation_alias", name) != key or any(key == other.key for other in fields):
            raise _NotRecord
        fields.append(Field(name, key, _hint_of(field["schema"], definitions)))
    return fields


def _harmless(schema: dict[str, Any], definitions: dict[str, Any]) -> dict[str, Any]:
    """Returns a core schema, or the one that it refers to. Raises _NotRecord if it has a setting that is not examined here."""
    settings = {key for key, value in schema.items() if value is not None and value is not False and (type(value) is not list or value)}
    if settings - _HARMLESS_KEYS - _KEYS_BY_TYPE.get(schema["type"], set()):
        raise _NotRecord
    return _harmless(definitions[schema["schema_ref"]], definitions) if schema["type"] == "definition-ref" else schema


def _hint_of(schema: dict[str, Any], definitions: dict[str, Any]) -> Any:
    """Reads the schema instead of the annotation, because it has all that pydantic will do."""

    def inner(key: str) -> Any:
        return _hint_of(schema[key], definitions) if key in schema else Any

    schema = _harmless(schema, definitions)
    match schema["type"]:
        case "model" | "enum":
            return schema["cls"]
        case "default":
            return inner("schema")
        case "nullable":
            return typing.Optional[inner("schema")]  # noqa: UP045
        case "literal" if {type(choice) for choice in schema["expected"]} in ({str}, {int}):
            return typing.Literal[tuple(schema["expected"])]
        case "list":
            return types.GenericAlias(list, inner("items_schema"))
        case "dict" if inner("keys_schema") in (str, Any):
            return types.GenericAlias(dict, (str, inner("values_schema")))
    return _SIMPLE_SCHEMAS[schema["type"]]
