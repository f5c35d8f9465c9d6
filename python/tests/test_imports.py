"""The modules of the package form no import cycle."""

from __future__ import annotations

import ast
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

_SOURCE = Path(__file__).parents[1] / "src"


def _sources() -> dict[str, str]:
    sources = {}
    for file in _SOURCE.rglob("*.py"):
        module = ".".join(file.relative_to(_SOURCE).with_suffix("").parts)
        sources[module.removesuffix(".__init__")] = file.read_text()
    return sources


def _imports(source: str, modules: set[str]) -> set[str]:
    """The modules that a source imports, also in functions and under `TYPE_CHECKING`."""
    found = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, "use absolute imports, which this test can follow"
            for alias in node.names:
                submodule = f"{node.module}.{alias.name}"
                found.add(submodule if submodule in modules else str(node.module))
    return found & modules


def _sort(sources: dict[str, str]) -> list[str]:
    """The modules, each after those that it imports. Raises `CycleError` with a cycle."""
    graph = {name: _imports(source, set(sources)) for name, source in sources.items()}
    return list(TopologicalSorter(graph).static_order())


def test_modules_form_no_import_cycle() -> None:
    order = _sort(_sources())
    assert order.index("quorate._abi") < order.index("quorate._client") < order.index("quorate")


@pytest.mark.parametrize(
    "back",
    [
        "import p.a",
        "from p import a",
        "if TYPE_CHECKING:\n    from p.a import A",
        "def f():\n    from p.a import A",
    ],
)
def test_cycle_is_found(back: str) -> None:
    with pytest.raises(CycleError):
        _sort({"p": "", "p.a": "from p.b import B", "p.b": back})
