"""Converts between the calls of a task and their payloads."""

from __future__ import annotations

import reprlib
from collections.abc import Callable
from typing import Any

from . import _ignored_fields, _round_trip
from ._columns import is_preserved
from ._hints import hints_of, is_union, resolve, signature_of
from ._values import SCALARS, UnknownArgument, convert, encode, parse


class Signature:
    """Converts between a task's arguments and its payload, which is a JSON object with a member for each argument."""

    def __init__(self, name: str, function: Callable[..., Any]) -> None:
        self._name = name
        self._function = function
        self._signature = signature_of(function)
        self._hints: dict[str, Any] | None = None
        self._variadic = ""
        parameters = self._signature.parameters.values()
        self._named = [each.name for each in parameters if each.kind is not each.VAR_KEYWORD]
        self._positional = [each.name for each in parameters if each.kind is each.POSITIONAL_OR_KEYWORD]
        self._required = {each.name for each in parameters if each.name in self._named and each.default is each.empty}
        for parameter in parameters:
            if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.VAR_POSITIONAL):
                raise TypeError(f"task {name} cannot have the positional parameter {parameter}, because arguments are stored by name")
            if parameter.kind is parameter.VAR_KEYWORD:
                self._variadic = parameter.name

    def hint(self, name: str) -> Any:
        if self._hints is None:  # Resolved on first use, so that annotations may name classes that are defined after the task.
            self._hints = hints_of(self._function)
        return self._hints.get(name, Any)

    def encode(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
        """Returns the payload of a call. Raises TypeError if a worker would reject it, or receive other values."""
        arguments = self._bind(args, kwargs)
        payload = encode(arguments, f"the arguments of task {self._name}")
        if unproven := {key: value for key, value in arguments.items() if not is_preserved(value, self._argument_hint(key))}:
            self._check(unproven, self.decode(payload))
        return payload

    def _bind(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Returns a call's arguments by name, in the order of the parameters. inspect is slow, and is only asked to explain an error."""
        given = dict(zip(self._positional, args, strict=False), **kwargs)
        arguments = {name: given[name] for name in self._named if name in given}
        if self._variadic:
            arguments.update(given)
        if len(arguments) != len(args) + len(kwargs) or not arguments.keys() >= self._required:
            try:
                self._signature.bind(*args, **kwargs)
            except TypeError as error:
                raise self._unfit(error) from None
        return arguments

    def check_step(self, value: Any) -> None:
        """Raises TypeError if a step would receive another value than its own payload."""
        try:
            payload = encode(value, "the payload")
            received = self._decode_step(payload)
        except TypeError:  # The step fails with this error.
            return
        if sole := self._sole_parameter():
            self._check({sole: value}, received)
        elif received:
            self._check(value if isinstance(value, dict) else {key: getattr(value, key, received[key]) for key in received}, received)
        self.decode_step(payload)  # Raises if the value fits several members of a union.

    def _check(self, sent: dict[str, Any], received: dict[str, Any]) -> None:
        try:
            for key, value in sent.items():
                _round_trip.check(value, received.get(key), self._argument_hint(key), key)
        except (TypeError, RecursionError) as error:
            raise self._unfit(error) from None

    def _argument_hint(self, key: str) -> Any:
        return self.hint(key if key in self._signature.parameters else self._variadic)

    def _sole_parameter(self) -> str | None:
        parameters = list(self._signature.parameters.values())
        return parameters[0].name if len(parameters) == 1 and parameters[0].kind is parameters[0].POSITIONAL_OR_KEYWORD else None

    def decode(self, payload: bytes, *, is_step: bool = False) -> dict[str, Any]:
        """Returns the keyword arguments in a payload, or raises TypeError. A step's models may take only some of the fields."""
        try:
            arguments = parse(payload, "the payload")
            if arguments is None:
                arguments = {}
            if not isinstance(arguments, dict):
                raise TypeError(f"the payload must be a JSON object, but is {reprlib.repr(arguments)}")
            named = self._signature.parameters
            if not self._variadic and (unknown := arguments.keys() - named.keys()):
                raise UnknownArgument(f"got an unexpected keyword argument {min(unknown)!r}")
            if not arguments.keys() >= self._required:
                self._signature.bind(**arguments)  # It explains what is missing.
            values = {key: convert(plain, self._argument_hint(key), key) for key, plain in arguments.items()}
            if not is_step:
                for key, value in values.items():
                    _ignored_fields.refuse(arguments[key], value, self._argument_hint(key), key)
            return values
        except (TypeError, RecursionError) as error:
            raise self._unfit(error) from None

    def decode_step(self, payload: bytes) -> dict[str, Any]:
        """Is like decode for a workflow step, whose payload is any JSON value. The signature decides how it is passed, never the data.

        A task without parameters ignores it, and a sole parameter receives all of it, unless that is keyword-only.
        """
        arguments = self._decode_step(payload)
        for key, value in arguments.items():  # The sender, such as an earlier step, could not check it against this signature.
            if type(value) not in SCALARS and is_union(hint := resolve(self._argument_hint(key))):
                plain = parse(payload, "the payload")
                readings = _round_trip.readings(plain if self._sole_parameter() else plain[key], hint)
                if any(other != value for _, other in readings):
                    raise self._unfit(f"{key} would be read as {type(value).__name__}, but {_round_trip.UNION_ADVICE}")
        return arguments

    def _decode_step(self, payload: bytes) -> dict[str, Any]:
        if not self._signature.parameters:
            return {}
        if not (sole := self._sole_parameter()):
            return self.decode(payload, is_step=True)
        first = self._signature.parameters[sole]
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
        return _round_trip.encode_result(value, self.hint("return"), f"task {self._name}")

    def _unfit(self, error: Exception | str) -> TypeError:
        kind = UnknownArgument if isinstance(error, UnknownArgument) else TypeError
        return kind(f"the arguments do not fit task {self._name}: {error}")
