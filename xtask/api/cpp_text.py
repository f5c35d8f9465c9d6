"""Writes the types and values of Clang's syntax tree, without names that a program cannot use.

Versions of Clang qualify names differently, so namespaces and the header's classes are left out as
scopes. Other classes stay, as in `system_clock::time_point`.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Iterator
from typing import Any

Json = Any

NAMESPACES = ("quorate", "detail", "std", "chrono")
KEYWORD = re.compile(r"\b(?:typename|class|struct|enum) ")
COMMENT = re.compile(r"/\*.*?\*/|//[^\n]*", re.DOTALL)
TOKEN = re.compile(r'"(?:\\.|[^"])*"|\w[\w\'.]*|\S')
INTEGER = re.compile(r"(\d+)[uUlL]*")


def children(node: Json) -> list[Json]:
    """The inner nodes, without comments and attributes."""
    inner = (each for each in node.get("inner", []) if "kind" in each)
    return [each for each in inner if not each["kind"].endswith(("Comment", "Attr"))]


def descendants(node: Json) -> Iterator[Json]:
    yield node
    for child in children(node):
        yield from descendants(child)


def is_parameter(node: Json) -> bool:
    return bool(node["kind"].endswith("ParmDecl"))


def split_function_type(text: str) -> tuple[str, list[str]]:
    """The returned type, and the words after the parameters."""
    depth = 0
    start = None
    for at, character in enumerate(text):
        if character == "(" and depth == 0:
            start = at
        depth += (character in "(<") - (character in ")>")
        if start is not None and depth == 0:
            suffixes, _, trailing = text[at + 1 :].partition(" -> ")
            return trailing or text[:start].strip(), suffixes.split()
    raise ValueError(f"not the type of a function: {text}")


class Spelling:
    """Writes for one declaration. `template` has the parameters of that, if it is a template."""

    def __init__(self, source: str, nodes: list[Json]) -> None:
        self.template = ""
        # Clang's offsets count bytes.
        self._source = source.encode()
        self._variables = {node["id"]: node for node in nodes if node["kind"] == "VarDecl"}
        classes = (node.get("name") for node in nodes if node["kind"] == "CXXRecordDecl")
        self._scope = re.compile(rf"\b(?:{'|'.join([*NAMESPACES, *filter(None, classes)])})::")
        self._template_names: list[str] = []

    def within_template(self, template: Json) -> Spelling:
        parameters = list(filter(is_parameter, children(template)))
        inner = copy.copy(self)
        inner._template_names = self._template_names + [each.get("name") for each in parameters]
        inner.template = f" <{', '.join(map(inner._template_parameter, parameters))}>"
        return inner

    def within_class(self) -> Spelling:
        inner = copy.copy(self)
        inner.template = ""
        return inner

    def type(self, type_: Json) -> str:
        text = type_["qualType"]
        if "detail::" in text:
            text = re.sub(r"\bdetail::\w+", "detail", type_.get("desugaredQualType", text))

        text = self._scope.sub("", KEYWORD.sub("", text)).replace("> >", ">>")
        text = text.replace("type-parameter-0-", "T")
        return re.sub(r"\w+", lambda word: self._numbered(word[0]), text)

    def parameter(self, node: Json) -> str:
        """The type, without a `const` that concerns only the body of the function."""
        text = self.type(node["type"])
        return (
            text.removesuffix("const") if re.search("[*&]", text) else text.removeprefix("const ")
        )

    def initializer(self, node: Json) -> str:
        """The default or initial value, with constants replaced by their values. May be empty."""
        if "init" not in node and not node.get("hasInClassInitializer"):
            return ""
        return self._expression(children(node)[-1], node.get("name"))

    def specifiers(self, function: Json) -> list[str]:
        """The words before the name. The tree does not have `explicit`."""
        begin = _token(function["range"]["begin"]).start
        return self._source[begin : _token(function["loc"]).start].decode().split()

    def _template_parameter(self, node: Json) -> str:
        text = self.type(node["type"]) if "type" in node else "typename"
        if node.get("isParameterPack"):
            text += "..."

        if "defaultArg" not in node:
            return text
        if node["kind"] == "TemplateTypeParmDecl":
            return f"{text} = {self.type(node['defaultArg']['type'])}"
        return f"{text} = {self._expression(children(children(node)[-1])[-1], None)}"

    def _numbered(self, word: str) -> str:
        return f"T{self._template_names.index(word)}" if word in self._template_names else word

    def _expression(self, node: Json, variable: str | None) -> str:
        begin = _token(node["range"]["begin"]).start
        end = _token(node["range"]["end"]).stop
        text = COMMENT.sub(" ", self._source[begin:end].decode())
        # In `T name(1)`, the expression begins with the name.
        text = re.sub(rf"^(?:{variable}\b|=)", "", text)
        text = self._scope.sub("", text)

        for each in descendants(node):
            if constant := self._variables.get(each.get("referencedDecl", {}).get("id")):
                pieces = re.split(rf"\b{constant['name']}\b", text)
                text = (self.initializer(constant) or constant["name"]).join(pieces)

        tokens = (self._numbered(token) for token in TOKEN.findall(text))
        return "".join(map(_plain_integer, tokens))


def _plain_integer(token: str) -> str:
    integer = INTEGER.fullmatch(token.replace("'", ""))
    return integer[1] if integer else token


def _token(location: Json) -> slice:
    """Where a token is in the source. For one from a macro, that is where the macro is used."""
    location = location.get("expansionLoc", location)
    return slice(location["offset"], location["offset"] + location["tokLen"])
