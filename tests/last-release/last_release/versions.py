"""Where the files of the last release and of this checkout are."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from last_release.processes import Variables, run_shown

HERE = Path(__file__).resolve().parents[1]
ROOT = HERE.parents[1]


@dataclass(frozen=True)
class Version:
    name: str
    tree: Path
    quorate: Path
    library: Path
    node_package: Path
    python_variables: Variables

    @staticmethod
    def of_release(build: Path) -> Version:
        library = build / "libquorate.so"
        python = {"PYTHONPATH": build / "python"}
        return Version("old", build / "tree", build / "quorate", library, build / "node", python)

    @staticmethod
    def of_checkout(quorate: Path, library: Path) -> Version:
        python = {"PYTHONPATH": ROOT / "python/src", "QUORATE_LIBRARY": library.resolve()}
        return Version("new", ROOT, quorate.resolve(), library.resolve(), ROOT / "node", python)


def unpack_release(work: Path, *paths: str) -> Path:
    """Returns a tree with these paths of the release, for the parts that need no build of it."""
    run_shown([HERE / "unpack", work / "release", *paths])
    return work / "release"
