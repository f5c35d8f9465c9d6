"""Lists the constants, types and functions of the C header."""

from __future__ import annotations

import re
from collections.abc import Iterator

# The values of these change with the version, or with a field that a message gains.
CHANGING = re.compile(r"QUORATE_VERSION_\w+|QUORATE_MESSAGE_INIT|QUORATE_STATS_INIT")
STRUCT = re.compile(r"typedef struct (\w+) \{(.*?)\} \w+;")


def lines(header: str) -> Iterator[str]:
    code = re.sub(r"/\*.*?\*/|//[^\n]*|\\\n", " ", header, flags=re.DOTALL)
    code = re.sub(r"#ifdef __cplusplus.*?#endif", "", code, flags=re.DOTALL)
    for name, value in re.findall(r"^#define (\w+) +(\S.*)", code, flags=re.MULTILINE):
        yield f"{name} constant" + ("" if CHANGING.fullmatch(name) else f" = {value.strip()}")
    code = " ".join(re.sub(r"^#.*", "", code, flags=re.MULTILINE).split())
    for name, body in STRUCT.findall(code):
        yield from _struct(name, _statements(body))
    for statement in _statements(STRUCT.sub("", code)):
        if function := re.fullmatch(r"([\w *]+?) ?(\w+)(\(.*\))", statement):
            returned, name, parameters = function.groups()
            yield f"{name} function{_without_names(parameters)} -> {returned}"
        elif alias := re.fullmatch(r"typedef ([\w *]+?) ?(\w+)", statement):
            yield f"{alias[2]} type = {alias[1]}"
        else:
            raise ValueError(f"the header has an unknown kind of declaration: {statement}")


def _statements(code: str) -> list[str]:
    return [statement.strip() for statement in code.split(";") if statement.strip()]


def _struct(name: str, fields: list[str]) -> Iterator[str]:
    for position, field in enumerate(fields):
        yield f"{name}.{position:02} field {field}"
    # Without `struct_size`, compiled programs and the library would disagree about the size.
    if fields[0] != "size_t struct_size":
        yield f"{name} exhaustive with {len(fields)} fields"


def _without_names(parameters: str) -> str:
    """Removes the word that ends each parameter, unless it is the only one, as in `(void)`."""
    return re.sub(r"(?:(?<=\w) |(?<=\*))\w+(?=[,)\[])", "", parameters)
