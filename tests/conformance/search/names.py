"""Checks that names.json says of each option and command whether the search varies it."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from runner.scenario import ROOT, SUITE
from search.dimensions import CHOICES, VALUES

FILE = SUITE / "names.json"
# The SDK generates both pages.
PAGES = "client-options.md", "topic-settings.md"


def _options() -> Iterator[str]:
    for name in PAGES:
        page = (ROOT / "docs/reference" / name).read_text()
        yield from re.findall(r"^\| `(\w+\.\w+)` \|", page, re.MULTILINE)


def _commands(quorate: Path, *words: str) -> Iterator[str]:
    """Those that have no further ones below them."""
    command = [str(quorate), *words, "--help"]
    text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    listing = text.partition("\nCommands:" if words else "\nUsage:")[2].partition("\nOptions:")[0]
    inner = [name for name in re.findall(r"^  ([a-z][\w-]*)  ", listing, re.M) if name != "help"]
    if not inner:
        yield " ".join(words)
    for name in inner:
        yield from _commands(quorate, *words, name)


def unnamed(quorate: Path) -> Iterator[str]:
    """What the file lacks, and what it has too much."""
    written = json.loads(FILE.read_text())
    listed = {name for part in written.values() for names in part.values() for name in names}
    present = {*_options(), *_commands(quorate)}
    for name in sorted(present - listed):
        yield f"no dimension names `{name}`: vary it in search/, or say in {FILE.name} why not"
    for name in sorted(listed - present):
        yield f"{FILE.name} has `{name}`, which is no option and no command"
    for name in sorted(written["varied by"].keys() - {*CHOICES, *VALUES}):
        yield f"{FILE.name} has `{name}`, which is no dimension and no value of one"
