"""Records the public API of the Python SDK, or compares it with a baseline.

    python_api.py SOURCE api                 prints the baseline of names and parameters of the package in the directory SOURCE
    python_api.py SOURCE defaults            prints the baseline of the parameters' default values
    python_api.py SOURCE check BASELINE...   prints "BASELINE<tab>CHANGE" for each incompatible change

Each line of a baseline is "PATH: DESCRIPTION". A comparison looks each name up as a program would, so it does not matter which module
defines it. Annotations are not recorded.
"""

from __future__ import annotations

import argparse
import ast
import contextlib
import importlib
import inspect
import pkgutil
import re
import runpy
import sys
import textwrap
import typing
from collections.abc import Iterator
from inspect import Parameter, Signature
from pathlib import Path
from typing import Any
from unittest import mock

PACKAGE = "carillon"
SPECIAL_METHODS = {"__init__", "__call__", "__enter__", "__exit__", "__aenter__", "__aexit__", "__iter__", "__aiter__", "__await__"}

EQUIVALENT_DEFAULTS = {
    # None means 10 unless processes is given, which a release with the default of 10 did not have.
    ("carillon:Worker.__init__(concurrency)", "10", "None"),
    ("carillon.worker:Worker.__init__(concurrency)", "10", "None"),
}
"""The defaults whose values have changed, although a call that omits them behaves as before."""

Facts = Iterator[tuple[str, str]]


def public_names(source: Path) -> Iterator[str]:
    """Yields the name of each public module, and "module:name" for what it defines or lists in __all__."""
    for file in (source / PACKAGE).rglob("*.py"):
        name = ".".join(file.relative_to(source).with_suffix("").parts).removesuffix(".__init__")
        if "._" in name or not all(part.isidentifier() for part in name.split(".")):
            continue
        yield name
        module = importlib.import_module(name)
        for member in getattr(module, "__all__", defined_names(file)):
            if not member.startswith("_") and not isinstance(getattr(module, member), typing.TypeVar | typing.ParamSpec):
                yield f"{name}:{member}"


def defined_names(file: Path) -> Iterator[str]:
    for statement in ast.parse(file.read_bytes()).body:
        match statement:
            case ast.ClassDef(name=name) | ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                yield name
            case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                yield name


def describe(path: str, value: Any) -> Facts:
    yield path, "exported"
    if typing.is_typeddict(value):
        yield f"{path} call", f"dict{format_parameters(keys(value))}"
    elif typing.get_origin(value) is typing.Literal:
        yield from ((f"{path} {choice!r}", "choice") for choice in typing.get_args(value))
    elif inspect.isclass(value):
        yield from describe_class(path, value)
    elif inspect.isfunction(value):
        yield f"{path} call", describe_function(value)


def describe_class(path: str, cls: type) -> Facts:
    members: dict[str, str] = {}
    for base in reversed(cls.__mro__[:-1]):
        if base is not cls and base.__module__ != "typing" and not base.__name__.startswith("_"):
            yield f"{path} <{base.__name__}>", "base class"
        if base.__module__.partition(".")[0] == PACKAGE:
            members.update(own_members(base))
    members = {name: text for name, text in members.items() if not name.startswith("_") or name in SPECIAL_METHODS}
    if getattr(cls, "_is_protocol", False):
        members.pop("__init__", None)
        yield f"{path} protocol", " ".join(sorted(members))  # A new member would break its implementations.
    else:
        members.setdefault("__init__", "def(self, /, *args)" if issubclass(cls, BaseException) else "def(self, /)")
    yield from ((f"{path} .{name}", text) for name, text in members.items())


def own_members(cls: type) -> Facts:
    yield from ((name, "attribute") for name in inspect.get_annotations(cls))
    for node in ast.walk(ast.parse(textwrap.dedent(inspect.getsource(cls)))):
        match node:
            case ast.Attribute(value=ast.Name(id="self"), attr=name, ctx=ast.Store()):
                yield name, "attribute"
    for name, value in vars(cls).items():
        if isinstance(value, classmethod | staticmethod):
            yield name, f"{type(value).__name__} {describe_function(value.__func__)}"
        elif isinstance(value, property) and value.fset is None:
            yield name, "read-only attribute"
        else:
            yield name, describe_function(value) if inspect.isfunction(value) else "attribute"


def describe_function(function: Any) -> str:
    parameters = list(inspect.signature(function).parameters.values())
    if parameters and parameters[0].name == "self":
        parameters[0] = parameters[0].replace(kind=Parameter.POSITIONAL_ONLY)
    if parameters and (unpacked := re.fullmatch(r"Unpack\[(.+)\]", str(parameters[-1].annotation))):
        parameters[-1:] = keys(eval(unpacked[1], inspect.unwrap(function).__globals__))
    is_async = inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function)
    return ("async def" if is_async else "def") + format_parameters(parameters)


def keys(typed_dict: Any) -> list[Parameter]:
    def is_required(name: str) -> bool:
        marker = re.search(r"\b(Not)?Required\[", str(typed_dict.__annotations__[name]))  # __required_keys__ misses those in strings.
        return not marker[1] if marker else name in typed_dict.__required_keys__

    return [
        Parameter(name, Parameter.KEYWORD_ONLY, default=Parameter.empty if is_required(name) else ...)
        for name in typed_dict.__annotations__
    ]


def format_parameters(parameters: list[Parameter]) -> str:
    plain = [Parameter(p.name, p.kind, default=p.empty if p.default is p.empty else ...) for p in parameters]
    return str(Signature(plain)).replace("=Ellipsis", "=...")


def describe_command_line() -> Facts:
    with (
        mock.patch.object(argparse.ArgumentParser, "parse_known_args", autospec=True, side_effect=SystemExit) as parse,
        contextlib.suppress(SystemExit),
    ):
        runpy.run_module(PACKAGE, run_name="__main__")
    return describe_parser(f"python -m {PACKAGE}", parse.call_args.args[0])


def describe_parser(command: str, parser: argparse.ArgumentParser) -> Facts:
    arguments = []
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name, subparser in action.choices.items():
                yield from describe_parser(f"{command} {name}", subparser)
        elif not action.option_strings:
            arguments.append(Parameter(action.dest, Parameter.POSITIONAL_ONLY, default=Parameter.empty if action.required else ...))
        elif action.required:
            arguments.append(Parameter(action.dest, Parameter.KEYWORD_ONLY))
        for flag in action.option_strings:
            yield (
                f"{command} {flag}",
                "switch" if action.nargs == 0 else "values" if isinstance(action, argparse._AppendAction) else "value",
            )
            yield from ((f"{command} {flag} {choice}", "choice") for choice in action.choices or ())
    yield command, "command" + format_parameters(sorted(arguments, key=lambda argument: argument.kind))


def accepts_every_call(old: Signature, new: Signature) -> bool:
    """Tries the old arguments, with and without the optional ones, and with each number of them passed by position."""
    variadic = {Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD}
    if not {p.kind for p in old.parameters.values()} & variadic <= {p.kind for p in new.parameters.values()}:
        return False
    named = [p for p in old.parameters.values() if p.kind not in variadic]
    for passed in (named, [p for p in named if p.default is p.empty]):
        for count in range(sum(p.kind is p.POSITIONAL_ONLY for p in passed), sum(p.kind is not p.KEYWORD_ONLY for p in passed) + 1):
            try:
                bound = new.bind(*passed[:count], **{p.name: p for p in passed[count:]})
            except TypeError:
                return False
            if any(isinstance(p, Parameter) and p.kind is not p.POSITIONAL_ONLY and p.name != name for name, p in bound.arguments.items()):
                return False
    return True


def is_compatible(old: str, new: str) -> bool:
    if old in (new, f"read-only {new}"):
        return True
    (old_kind, _, old_rest), (new_kind, _, new_rest) = old.partition("("), new.partition("(")
    return old_kind == new_kind and accepts_every_call(
        *(inspect.signature(eval(f"lambda {rest[:-1]}: 0")) for rest in (old_rest, new_rest))
    )


def describe_all(names: list[str]) -> dict[str, str]:
    facts = dict(describe_command_line())
    for name in names:
        try:
            value = pkgutil.resolve_name(name) if ":" in name else importlib.import_module(name)
        except (ImportError, AttributeError) as error:
            facts[name] = f"removed ({error})"
        else:
            facts.update(describe(name, value))
    return facts


def defaults(name: str) -> Facts:
    """Yields the default values of a function's parameters, or those of a class's methods. They are written as "= VALUE"."""
    try:
        value = pkgutil.resolve_name(name)
    except (ImportError, AttributeError):
        return
    functions = {name: value}
    if inspect.isclass(value):
        members = [member for member in dir(value) if not member.startswith("_") or member in SPECIAL_METHODS]
        functions = {f"{name}.{member}": inspect.getattr_static(value, member, None) for member in members}
    for path, member in functions.items():
        function = getattr(member, "__func__", member)
        if inspect.isfunction(function) and function.__module__.partition(".")[0] == PACKAGE:
            for position, parameter in enumerate(inspect.signature(function).parameters.values()):
                if parameter.default is not parameter.empty:
                    key = position if parameter.kind is parameter.POSITIONAL_ONLY else parameter.name
                    yield f"{path}({key})", f"= {format_default(parameter.default)}"


def format_default(value: object) -> str:
    """Returns text that is the same in every process, and for equal numbers such as 20 and 20.0."""
    if isinstance(value, float) and value.is_integer():
        return repr(int(value))
    if inspect.isfunction(value):  # Its repr would change when its class moves.
        return f"<function {value.__name__}>"
    if isinstance(value, set | frozenset):
        return "{" + ", ".join(sorted(map(format_default, value))) + "}"
    return re.sub(" at 0x[0-9a-fA-F]+", "", repr(value))


def changes(baseline: Path) -> Iterator[str]:
    lines = baseline.read_text().splitlines()
    if not lines:
        sys.exit(f"{baseline} is empty: restore it, or run make compat-baselines")
    return changed_defaults(lines) if ": = " in lines[0] else changed_api(lines)


def changed_api(lines: list[str]) -> Iterator[str]:
    released = dict(line.rsplit(": ", 1) for line in lines)
    current = describe_all([path for path, text in released.items() if text == "exported"])
    for path, old in released.items():
        if path not in current:
            yield f"{path}: removed"
        elif not is_compatible(old, current[path]):
            yield f"{path}: was {old}, is {current[path]}"


def changed_defaults(lines: list[str]) -> Iterator[str]:
    released = dict(line.split(": = ", 1) for line in lines)
    names = {module + ":" + re.split("[.(]", member)[0] for module, member in (path.split(":") for path in released)}
    current = {path: text.removeprefix("= ") for name in names for path, text in defaults(name)}
    for path, old in released.items():
        if path not in current:
            yield f"{path}: the default was {old}, and there is none"
        elif old != current[path] and (path, old, current[path]) not in EQUIVALENT_DEFAULTS:
            yield f"{path}: the default was {old}, is {current[path]}"


def main(source: str, command: str, *baselines: str) -> None:
    if not Path(source, PACKAGE).is_dir():  # An installed copy must not take its place.
        sys.exit(f"{source} has no package {PACKAGE}")
    sys.path.insert(0, source)
    if command == "check":
        for baseline in baselines:
            for change in changes(Path(baseline)):
                print(f"{baseline}\t{change}")
        return
    names = list(public_names(Path(source)))
    facts = describe_all(names) if command == "api" else {path: text for name in names if ":" in name for path, text in defaults(name)}
    print(*(f"{path}: {text}" for path, text in sorted(facts.items())), sep="\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
