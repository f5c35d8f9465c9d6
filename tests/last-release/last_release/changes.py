"""Which tests of the release differ from those of this checkout. The others run there anyway."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from last_release.versions import ROOT


@dataclass(frozen=True)
class TestFile:
    # The source of each test, by its name.
    tests: dict[str, str]
    # All other lines. What the pattern of a test misses is here, and so concerns every test.
    helpers: list[str]


def read_tests(file: Path, test: re.Pattern[str]) -> TestFile:
    """`test` matches a whole test, and has its name in the group `name`."""
    text = file.read_text() if file.is_file() else ""
    tests: dict[str, str] = {}
    for found in test.finditer(text):
        tests[found["name"]] = tests.get(found["name"], "") + found[0].rstrip()
    return TestFile(tests, [line for line in test.sub("", text).splitlines() if line])


def differing(release: Path, *patterns: str) -> list[Path]:
    """The files of the release that this checkout lacks, or has with another content."""
    files = [file for pattern in patterns for file in release.glob(pattern) if file.is_file()]
    return [file for file in files if not _are_equal(file, ROOT / file.relative_to(release))]


def _are_equal(released: Path, today: Path) -> bool:
    return today.is_file() and today.read_bytes() == released.read_bytes()


def names_one_of(source: str, files: Iterable[Path]) -> bool:
    """Whether a string has the name of one of these files, with or without path and extension."""
    return any(re.search(rf"""["'/]{re.escape(file.stem)}["'.]""", source) for file in files)


def readers(released: TestFile, files: list[Path]) -> set[str]:
    """The tests that name one of these files, or whose helpers do."""
    helpers = "\n".join(released.helpers)
    return {name for name, test in released.tests.items() if names_one_of(helpers + test, files)}


def helpers_differ(release: Path, file: Path, test: re.Pattern[str], inputs: list[Path]) -> bool:
    """Whether the code between the tests of a file differs, or names one of `inputs`."""
    helpers = read_tests(file, test).helpers
    today = read_tests(ROOT / file.relative_to(release), test)
    return helpers != today.helpers or names_one_of("\n".join(helpers), inputs)


def changed_tests(release: Path, file: Path, test: re.Pattern[str], inputs: list[Path]) -> set[str]:
    """The tests of a file that differ, whose helpers differ, or that read one of `inputs`."""
    released = read_tests(file, test)
    if helpers_differ(release, file, test, inputs):
        return set(released.tests)

    today = read_tests(ROOT / file.relative_to(release), test)
    edited = {name for name, source in released.tests.items() if today.tests.get(name) != source}
    return edited | readers(released, inputs)
