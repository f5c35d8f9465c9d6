"""Lists the public declarations of the C++ header, from the syntax tree that Clang prints.

A function has a line for each number of arguments that it can be called with, and one for each
default and qualifier. So it may gain a parameter with a default, `const` or `noexcept`.
"""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator

from cpp_text import Json, Spelling, children, descendants, is_parameter, split_function_type

NAMESPACE = "quorate"
PRIVATE_NAMESPACE = "detail"
FUNCTIONS = ("FunctionDecl", "CXXMethodDecl", "CXXConstructorDecl", "CXXConversionDecl")
TEMPLATES = (
    "FunctionTemplateDecl",
    "ClassTemplateDecl",
    "TypeAliasTemplateDecl",
    "VarTemplateDecl",
)
# These promise nothing, or nothing that other lines lack.
UNLISTED = re.compile(r"(AccessSpec|CXXDestructor|StaticAssert|Empty|\w*UsingShadow)Decl")
# Private members decide these too, so the compiler is asked.
TRAITS = {
    "default constructible": "std::is_default_constructible_v",
    "copy constructible": "std::is_copy_constructible_v",
    "copy assignable": "std::is_copy_assignable_v",
    "move constructible": "std::is_move_constructible_v",
    "move constructible without exceptions": "std::is_nothrow_move_constructible_v",
    "move assignable": "std::is_move_assignable_v",
    "destructible": "std::is_destructible_v",
    "destructible through a base": "std::has_virtual_destructor_v",
    "an aggregate": "std::is_aggregate_v",
    "not abstract": "!std::is_abstract_v",
    "not final": "!std::is_final_v",
}


def lines(source: str, include: str) -> list[str]:
    """`include` is the directory of the C header."""
    header = Header(source, _namespaces(source, include, NAMESPACE))
    declared = list(header.lines())

    classes = [line.split()[0] for line in declared if line.endswith(" class")]
    return declared + list(_traits(source, include, classes))


def _namespaces(source: str, include: str, name: str) -> list[Json]:
    """The trees of all blocks of a namespace."""
    flags = f"-std=c++17 -fsyntax-only -w -Xclang -ast-dump=json -Xclang -ast-dump-filter={name}"
    command = ["clang++", *flags.split(), "-I", include, "-x", "c++", "-"]
    output = subprocess.check_output(command, input=source.encode()).decode()

    # Clang prints one document for each declaration whose name contains the filter.
    trees = json.loads("[" + output.replace("\n}\n{", "\n},\n{") + "]")
    return [tree for tree in trees if (tree["kind"], tree.get("name")) == ("NamespaceDecl", name)]


def _traits(source: str, include: str, classes: list[str]) -> Iterator[str]:
    questions = {
        f"{name} is {trait}": f"{test}<class {name}>"
        for name in classes
        for trait, test in TRAITS.items()
    }
    # The tree has the computed value of each enumerator.
    enumerators = ", ".join(f"q{at} = {test}" for at, test in enumerate(questions.values()))
    probe = f"\n#include <type_traits>\nnamespace api_probe {{ enum {{ {enumerators} }}; }}"
    [namespace] = _namespaces(source + probe, include, "api_probe")

    for line, answer in zip(questions, children(namespace["inner"][0])):
        if _computed(answer) in ("true", "1"):
            yield line


def _computed(enumerator: Json) -> str | None:
    values = (node["value"] for node in descendants(enumerator) if node["kind"] == "ConstantExpr")
    return next(values, None)


class Header:
    def __init__(self, source: str, namespaces: list[Json]) -> None:
        self._namespaces = namespaces
        nodes = [node for namespace in namespaces for node in descendants(namespace)]
        self._spelling = Spelling(source, nodes)
        self._classes = {
            node.get("name"): node
            for node in nodes
            if node["kind"] == "CXXRecordDecl" and node.get("completeDefinition")
        }

    def lines(self) -> Iterator[str]:
        for namespace in self._namespaces:
            yield from self._declaration("", namespace, self._spelling)

    def _declaration(self, scope: str, node: Json, spelling: Spelling) -> Iterator[str]:
        kind = node["kind"]
        path = scope + node.get("name", "").replace(" ", "_")
        if node.get("isImplicit") or UNLISTED.fullmatch(kind):
            return

        if kind == "NamespaceDecl":
            if node.get("name") != PRIVATE_NAMESPACE:
                inner_scope = scope if node.get("isInline") else f"{path}::"
                # The class lists a member that is defined outside it.
                for member in children(node):
                    if "parentDeclContextId" not in member:
                        yield from self._declaration(inner_scope, member, spelling)
        elif kind in TEMPLATES:
            # Instantiations follow the declaration.
            declared = next(each for each in children(node) if not is_parameter(each))
            yield from self._declaration(scope, declared, spelling.within_template(node))
        elif kind == "FriendDecl":
            for function in children(node):
                yield from self._declaration(f"{NAMESPACE}::", function, spelling)
        elif kind == "CXXRecordDecl":
            if node.get("completeDefinition"):
                yield from self._class(path, node, spelling)
        elif kind in FUNCTIONS:
            yield from _function(scope, node, spelling)
        elif kind == "EnumDecl":
            yield from _enumeration(path.removesuffix("::"), node, spelling)
        elif kind in ("TypeAliasDecl", "TypedefDecl"):
            yield f"{path} alias{spelling.template} = {spelling.type(node['type'])}"
        elif kind in ("VarDecl", "FieldDecl"):
            value = spelling.initializer(node)
            declared = f"{spelling.template} {spelling.type(node['type'])}"
            yield f"{path} variable{declared}" + (f" = {value}" if value else "")
        elif kind == "UsingDecl":
            base, _, name = node["name"].rpartition("::")
            is_constructor = name in (base.rpartition("::")[2], scope.split("::")[-2])
            yield f"{scope}{'constructor' if is_constructor else name} is that of another scope"
        else:
            raise ValueError(f"the header has an unknown kind of declaration: {kind} {path}")

    def _class(self, path: str, node: Json, spelling: Spelling) -> Iterator[str]:
        yield f"{path} class{spelling.template}"
        for base in self._bases(node):
            if f"{PRIVATE_NAMESPACE}::" not in base["qualType"]:
                yield f"{path} inherits {spelling.type(base)}"

        members = list(self._members(node))
        for access, member in members:
            for line in self._declaration(f"{path}::", member, spelling.within_class()):
                yield line if access == "public" else f"{line} (protected)"

        # A list in braces initializes the fields by their positions.
        if node["definitionData"].get("isAggregate"):
            fields = (member for _, member in members if member["kind"] == "FieldDecl")
            for position, field in enumerate(fields):
                yield f"{path}::{field['name']} has position {position}"

    def _bases(self, node: Json) -> Iterator[Json]:
        """The types of the public bases, and of those that the header gives these."""
        for base in node.get("bases", []):
            if base["access"] == "public":
                yield base["type"]
                yield from self._bases(self._class_of(base["type"]))

    def _class_of(self, type_: Json) -> Json:
        """The definition of a class. It is empty for one of the standard library."""
        name = type_.get("desugaredQualType", type_["qualType"]).partition("<")[0]
        return {} if name.startswith("std::") else self._classes.get(name.split("::")[-1], {})

    def _members(self, node: Json) -> Iterator[tuple[str, Json]]:
        """With the inherited members, so that a method may move to a base."""
        yield from _accessible(node)

        hidden = {member.get("name") for member in children(node)}
        for base in map(self._class_of, self._bases(node)):
            for access, member in _accessible(base):
                is_constructor = member.get("name") == base["name"] or member["kind"] == "UsingDecl"
                if member.get("name") not in hidden and not is_constructor:
                    yield access, member
            hidden.update(member.get("name") for member in children(base))


def _accessible(class_: Json) -> Iterator[tuple[str, Json]]:
    access = "private" if class_.get("tagUsed") == "class" else "public"
    for member in children(class_):
        if member["kind"] == "AccessSpecDecl":
            access = member["access"]
        elif member["kind"] == "FriendDecl":
            yield "public", member
        elif access != "private":
            yield access, member


def _function(scope: str, node: Json, spelling: Spelling) -> Iterator[str]:
    is_constructor = node["kind"] == "CXXConstructorDecl"
    path = scope + ("constructor" if is_constructor else node["name"].replace(" ", "_"))
    parameters = [each for each in children(node) if each["kind"] == "ParmVarDecl"]
    types = [spelling.parameter(each) for each in parameters]
    defaults = [spelling.initializer(each) for each in parameters]

    # The traits of the class cover its default constructor, copying and moving.
    class_ = scope.split("::")[-2]
    is_special = types in ([], [class_], [f"const {class_} &"], [f"{class_} &&"])
    if is_special and (is_constructor or node["name"] == "operator="):
        return
    if node.get("explicitlyDeleted"):
        return

    returned, suffixes = split_function_type(node["type"]["qualType"])
    result = "" if is_constructor else f" -> {spelling.type({'qualType': returned})}"
    reference = "".join(f" {each}" for each in suffixes if each in ("&", "&&"))
    may_convert = is_constructor or node["kind"] == "CXXConversionDecl"
    is_static = node.get("storageClass") == "static"
    qualifiers = {
        "": True,
        " const": "const" in suffixes or is_static,
        " noexcept": "noexcept" in suffixes,
        " static": is_static,
        " virtual": node.get("virtual"),
        " constexpr": node.get("constexpr"),
        " implicit": may_convert and "explicit" not in spelling.specifiers(node),
    }

    for count in range(defaults.count(""), len(types) + 1):
        call = f"{spelling.template} ({', '.join(types[:count])}){reference}"
        for qualifier, applies in qualifiers.items():
            if applies:
                yield f"{path} call{call}{qualifier or result}"
    for position, default in enumerate(defaults):
        if default:
            # The earlier parameters tell the overloads apart.
            leading = ", ".join(types[: position + 1])
            yield f"{path} default{spelling.template} ({leading} = {default})"


def _enumeration(path: str, node: Json, spelling: Spelling) -> Iterator[str]:
    if "name" in node:
        underlying = node.get("fixedUnderlyingType")
        base = f" of {spelling.type(underlying)}" if underlying else ""
        yield f"{path} {'scoped ' if 'scopedEnumTag' in node else ''}enum{base}"

    value = -1
    for enumerator in children(node):
        value = int(_computed(enumerator) or value + 1)
        yield f"{path}::{enumerator['name']} enumerator = {value}"
