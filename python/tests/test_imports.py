"""The SDK's modules import each other in one direction. Imports inside functions and under TYPE_CHECKING count too."""

from __future__ import annotations

import ast
import graphlib
from collections.abc import Iterator
from importlib.util import resolve_name
from pathlib import Path

import pytest
from support import SOURCE


def imported_names(file: Path, package: str) -> Iterator[str]:
    """Yields the absolute name of each thing that the file imports, which is a module or a member of one."""
    for node in ast.walk(ast.parse(file.read_bytes())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            module = resolve_name("." * node.level + (node.module or ""), package)
            yield from (f"{module}.{alias.name}" for alias in node.names)


def prefixes(name: str) -> list[str]:
    parts = name.split(".")
    return [".".join(parts[:count]) for count in range(1, len(parts) + 1)]


def import_graph(source: Path) -> dict[str, set[str]]:
    """Maps each module under the directory to the modules that it imports from there."""
    files = {".".join(file.relative_to(source).with_suffix("").parts).removesuffix(".__init__"): file for file in source.rglob("*.py")}
    graph: dict[str, set[str]] = {}
    for module, file in files.items():
        package = ".".join(file.parent.relative_to(source).parts)
        graph[module] = set()
        for name in imported_names(file, package):
            loaded = [prefix for prefix in prefixes(name) if prefix in files]
            # An import also runs the __init__.py of each package on its way, except for the packages that contain the importer.
            graph[module].update(loaded[-1:], set(loaded) - set(prefixes(package)))
    return graph


def find_cycle(source: Path) -> list[str]:
    """Returns a list of modules in which each imports the next and the last is the first, or an empty list."""
    try:
        graphlib.TopologicalSorter(import_graph(source)).prepare()
    except graphlib.CycleError as error:
        return list(reversed(error.args[1]))
    return []


def test_the_modules_have_no_import_cycle() -> None:
    assert "carillon.client" in import_graph(SOURCE)["carillon.app"]
    cycle = find_cycle(SOURCE)
    assert not cycle, f"{' imports '.join(cycle)}; move what they share to a lower module, or describe it there with a Protocol"


@pytest.mark.parametrize(
    "statement",
    [
        "import sdk.high",
        "from . import high",
        "from .high import Name",
        "from . import Name",
        "from .part.inner import Name",
        "def function():\n    from sdk.high import Name",
        "if TYPE_CHECKING:\n    from .high import Name",
    ],
)
def test_every_kind_of_import_can_close_a_cycle(statement: str, tmp_path: Path) -> None:
    package = tmp_path / "sdk"
    (package / "part").mkdir(parents=True)
    (package / "__init__.py").write_text("from .high import Name")
    (package / "high.py").write_text("from . import low")
    (package / "low.py").write_text("import os")
    (package / "part/__init__.py").write_text("from .. import high")
    (package / "part/inner.py").write_text("")
    assert find_cycle(tmp_path) == []

    (package / "low.py").write_text(statement)
    assert "sdk.low" in find_cycle(tmp_path)
