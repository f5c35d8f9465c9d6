"""Compares the API with the listings of the last release, or renews these listings.

A listing has one fact in each line, and the API is compatible if every released line still holds.
Facts that forbid an addition, such as all fields of an exhaustive struct, are lines too. A renewal
keeps all lines, and adds those of the items that the documentation shows.
`cargo xtask lint api` and `cargo xtask generate api` run this program after rustdoc.
"""

from __future__ import annotations

import argparse
import json
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Callable

import c_api
import python_api
import rust_api
from rust_types import Json

RELEASED = Path(__file__).with_name("released")
# The facts that most types have several of. A file has them in one line, to stay short.
PLAIN_TRAIT = re.compile(r"(\S+ impl) (\S+)")
PLAIN_TRAITS = re.compile(r"(\S+ impl) (\S+(?: \+ \S+)+)")
# The other lines of an item prove that its shortest path exists.
OWN_PATH = re.compile(r"(\S+) is \1")


def breaks(
    released: Iterable[str], present: Iterable[str], normalized: Callable[[str], str] = str
) -> list[str]:
    """A message for each released line that does not hold, with the lines that replace it."""
    released_lines = {normalized(line): line for line in released}
    present_lines = set(map(normalized, present))
    gained = defaultdict(list)
    for line in sorted(present_lines - released_lines.keys()):
        if not OWN_PATH.fullmatch(line):
            gained[_subject(line)].append(line)
    messages = []
    for line, written in sorted(released_lines.items()):
        # An item may stop needing a Cargo feature.
        without_features = re.sub(r" #\[[^]]*\]", "", line)
        if line in present_lines or without_features in present_lines:
            continue
        replacements = [f"\n+ {replacement}" for replacement in gained[_subject(line)]]
        messages.append(f"- {written}{''.join(replacements)}")
    return messages


def renewed(
    released: Iterable[str], offered: Iterable[str], normalized: Callable[[str], str] = str
) -> list[str]:
    """The released lines, and the offered ones that say something new."""
    kept = list(released)
    known = set(map(normalized, kept))
    return kept + [line for line in offered if normalized(line) not in known]


def _subject(line: str) -> str:
    return line.split()[0]


def to_text(lines: Iterable[str]) -> str:
    traits = defaultdict(list)
    others = []
    for line in sorted(set(lines)):
        if plain := PLAIN_TRAIT.fullmatch(line):
            traits[plain[1]].append(plain[2])
        elif not OWN_PATH.fullmatch(line):
            others.append(line)
    joined = [f"{subject} {' + '.join(names)}" for subject, names in traits.items()]
    return "".join(f"{line}\n" for line in sorted(others + joined))


def from_text(text: str) -> Iterator[str]:
    for line in text.splitlines():
        if plain := PLAIN_TRAITS.fullmatch(line):
            yield from (f"{plain[1]} {name}" for name in plain[2].split(" + "))
        else:
            yield line


def library_packages(root: Path) -> list[Json]:
    """The packages that can be published and have a Rust library."""
    command = ["cargo", "metadata", "--no-deps", "--format-version", "1"]
    packages = json.loads(subprocess.check_output(command, cwd=root))["packages"]
    return [
        package
        for package in packages
        if package["publish"] != []
        and any("lib" in target["kind"] for target in package["targets"])
    ]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=["check", "renew"])
    parser.add_argument("root", type=Path, help="the root of the repository")
    parser.add_argument("rustdoc", type=Path, help="the directory of rustdoc's JSON files")
    arguments = parser.parse_args()

    packages = library_packages(arguments.root)
    files = (arguments.rustdoc / f"{each['name'].replace('-', '_')}.json" for each in packages)
    api = rust_api.Api(json.loads(file.read_bytes()) for file in files)
    features = [line for package in packages for line in rust_api.cargo_features(package)]
    present = {
        "rust": [*api.lines(), *features],
        "c": list(c_api.lines((arguments.root / "include/quorate.h").read_text())),
        "python": python_api.lines(arguments.root / "python/src"),
    }
    released = {
        language: list(from_text((RELEASED / f"{language}.txt").read_text()))
        for language in present
    }

    messages = []
    for language, lines in present.items():
        messages += breaks(released[language], lines, api.normalized)
    if messages:
        print("These released lines (-) do not hold; see CONTRIBUTING.md, 'The public API':")
        print("\n".join(messages))
        return 1
    print("The released Rust, C and Python API is intact.")
    if arguments.action == "renew":
        offered = {**present, "rust": [*api.lines(with_hidden=False), *features]}
        for language, lines in offered.items():
            listing = to_text(renewed(released[language], lines, api.normalized))
            (RELEASED / f"{language}.txt").write_text(listing)
    return 0


if __name__ == "__main__":
    sys.exit(main())
