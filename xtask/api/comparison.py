"""Decides which released lines hold.

The first word of a line is its subject. A line holds if the present API has the same line, or one
about the same subject that promises more, such as a wider range of accepted numbers.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable
from typing import Callable

# The other lines of an item prove that its shortest path exists.
OWN_PATH = re.compile(r"(\S+) is \1")
FIELDS = re.compile(r"(accepts|always has) \{(.*)\}")
RANGE = re.compile(r"(accepts .+) from (\S+) to (\S+)")
SOME_STRINGS = re.compile(r'accepts (["`]|string\b).*')
CPP_PARAMETERS = re.compile(r"(.*?\()(.*?)((?: = .*)?\)(?: .*)?)")
# Parameters of C++, and those that take the same arguments and more.
WIDER_CPP_TYPES = {
    "uint8_t": ("uint16_t", "uint32_t", "uint64_t"),
    "uint16_t": ("uint32_t", "uint64_t"),
    "uint32_t": ("uint64_t",),
    "int32_t": ("int64_t",),
    "const string &": ("string", "string_view"),
}


def breaks(
    released: Iterable[str], present: Iterable[str], normalized: Callable[[str], str] = str
) -> list[str]:
    """A message for each released line that does not hold, with the lines that replace it."""
    released_lines = {normalized(line): line for line in released}
    present_lines = set(map(normalized, present))
    by_subject = defaultdict(list)
    for line in sorted(present_lines):
        if not OWN_PATH.fullmatch(line):
            by_subject[_subject(line)].append(line)

    messages = []
    for line, written in sorted(released_lines.items()):
        # An item may stop needing a Cargo feature.
        without_features = re.sub(r" #\[[^]]*\]", "", line)
        if line in present_lines or without_features in present_lines:
            continue
        related = by_subject[_subject(line)]
        if any(_implies(_fact(other), _fact(line)) for other in related):
            continue
        replacements = [f"\n+ {other}" for other in related if other not in released_lines]
        messages.append(f"- {written}{''.join(replacements)}")
    return messages


def _subject(line: str) -> str:
    return line.partition(" ")[0]


def _fact(line: str) -> str:
    return line.partition(" ")[2]


def _implies(present: str, released: str) -> bool:
    if present == "accepts anything":
        return released.startswith("accepts ")
    if present == "accepts string":
        return bool(SOME_STRINGS.fullmatch(released))

    if (new := FIELDS.fullmatch(present)) and (old := FIELDS.fullmatch(released)):
        new_fields = set(new[2].replace(",", "").split())
        old_fields = set(old[2].replace(",", "").split())
        holds = new_fields <= old_fields if new[1] == "accepts" else new_fields >= old_fields
        return new[1] == old[1] and holds
    if (new := RANGE.fullmatch(present)) and (old := RANGE.fullmatch(released)):
        holds = float(new[2]) <= float(old[2]) and float(new[3]) >= float(old[3])
        return new[1] == old[1] and holds
    return released.startswith(("call ", "default ")) and _has_wider_parameters(present, released)


def _has_wider_parameters(present: str, released: str) -> bool:
    """Whether two facts about a C++ function differ only in parameters that take more."""
    new = CPP_PARAMETERS.fullmatch(present)
    old = CPP_PARAMETERS.fullmatch(released)
    if not new or not old or new.group(1, 3) != old.group(1, 3):
        return False

    new_types = new[2].split(", ")
    old_types = old[2].split(", ")
    return len(new_types) == len(old_types) and all(
        wide in (narrow, f"const {narrow} &", *WIDER_CPP_TYPES.get(narrow, ()))
        for wide, narrow in zip(new_types, old_types)
    )
