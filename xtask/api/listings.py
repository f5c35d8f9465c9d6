"""Compares the API with the listings of the last release, or renews these listings.

A listing has one fact in each line, and the API is compatible if every released line still holds.
Facts that forbid an addition, such as all fields of an exhaustive struct, are lines too. A renewal
replaces the listings by the present API.
`cargo xtask lint api node` and `cargo xtask generate api` run this program.
"""

from __future__ import annotations

import argparse
import json
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Callable

import c_api
import cpp_api
import http_api
import python_api
import rust_api
from comparison import OWN_PATH, breaks
from rust_types import Json

RELEASED = Path(__file__).with_name("released")
# The facts that most types have several of. A file has them in one line, to stay short.
PLAIN_TRAIT = re.compile(r"(\S+ impl) (\S+)")
PLAIN_TRAITS = re.compile(r"(\S+ impl) (\S+(?: \+ \S+)+)")
LANGUAGES = ("rust", "c", "cpp", "python", "node", "http")
# The packages that applications use. The others may change freely.
RUST_PACKAGES = ("quorate", "quorate-test")


@dataclass
class Present:
    """The API of one language in the source tree."""

    lines: list[str]
    normalized: Callable[[str], str] = str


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


def rust_present(root: Path, rustdoc: Path) -> Present:
    packages = library_packages(root)
    files = (rustdoc / f"{crate_name(each['name'])}.json" for each in packages)
    roots = [crate_name(name) for name in RUST_PACKAGES]
    api = rust_api.Api((json.loads(file.read_bytes()) for file in files), roots)

    listed = (package for package in packages if package["name"] in RUST_PACKAGES)
    features = [line for package in listed for line in rust_api.cargo_features(package)]
    return Present([*api.lines(), *features], api.normalized)


def crate_name(package: str) -> str:
    return package.replace("-", "_")


def node_lines(package: Path) -> list[str]:
    script = Path(__file__).with_name("node") / "list.mjs"
    return subprocess.check_output(["node", script, package], encoding="utf-8").splitlines()


def present(language: str, root: Path, rustdoc: Path) -> Present:
    include = root / "include"
    if language == "rust":
        return rust_present(root, rustdoc)
    if language == "c":
        return Present(list(c_api.lines((include / "quorate.h").read_text())))
    if language == "cpp":
        return Present(cpp_api.lines((include / "quorate.hpp").read_text(), str(include)))
    if language == "python":
        return Present(python_api.lines(root / "python/src"))
    if language == "node":
        return Present(node_lines(root / "node"))
    return Present(http_api.lines(json.loads((root / "gateway/openapi.json").read_bytes())))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=["check", "renew"])
    parser.add_argument("root", type=Path, help="the root of the repository")
    parser.add_argument("languages", nargs="+", choices=LANGUAGES)
    parser.add_argument("--rustdoc", type=Path, help="the directory of rustdoc's JSON files")
    arguments = parser.parse_args()
    if "rust" in arguments.languages and not arguments.rustdoc:
        parser.error("rust needs --rustdoc; `cargo xtask lint api` builds these files")

    apis = {each: present(each, arguments.root, arguments.rustdoc) for each in arguments.languages}
    files = {language: RELEASED / f"{language}.txt" for language in apis}
    if arguments.action == "renew":
        for language, api in apis.items():
            files[language].write_text(to_text(api.lines))
        return 0

    is_intact = True
    for language, api in apis.items():
        released = from_text(files[language].read_text())
        if messages := breaks(released, api.lines, api.normalized):
            print(f"These lines (-) of {language}.txt do not hold;", end=" ")
            print("see CONTRIBUTING.md, 'The public API':", *messages, sep="\n")
            is_intact = False
    if not is_intact:
        return 1
    print(f"The released API is intact: {', '.join(apis)}.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
