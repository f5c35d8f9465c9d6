"""Writes the types and signatures of rustdoc's JSON as Rust source, without parameter names."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Callable

Json = Any


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and the content of a serialized enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def listed(opening: str, parts: Iterable[str], closing: str = "") -> str:
    """The parts with commas, between two texts. Empty if there are no parts."""
    text = ", ".join(parts)
    return f"{opening}{text}{closing}" if text else ""


class Printer:
    """Prints the types of one crate. `name_of` gives the path of the item with an id."""

    def __init__(self, name_of: Callable[[int], str]) -> None:
        self._name_of = name_of

    def type(self, value: Json) -> str:
        kind, inner = tagged(value)
        if kind in ("primitive", "generic", "lifetime"):
            return str(inner)
        if kind == "resolved_path":
            return self.path(inner)
        if kind == "borrowed_ref":
            lifetime = f"{inner['lifetime']} " if inner["lifetime"] else ""
            return f"&{lifetime}{'mut ' * inner['is_mutable']}{self.type(inner['type'])}"
        if kind == "raw_pointer":
            return f"*{'mut' if inner['is_mutable'] else 'const'} {self.type(inner['type'])}"
        if kind == "tuple":
            return f"({', '.join(map(self.type, inner))}{',' * (len(inner) == 1)})"
        if kind == "slice":
            return f"[{self.type(inner)}]"
        if kind == "array":
            return f"[{self.type(inner['type'])}; {inner['len']}]"
        if kind == "impl_trait":
            return f"impl {self.bounds(inner)}"
        if kind == "dyn_trait":
            traits = [self.path(bound["trait"]) for bound in inner["traits"]]
            return f"dyn {' + '.join([*sorted(traits), *filter(None, [inner['lifetime']])])}"
        if kind == "function_pointer":
            return f"fn{self.signature(inner['sig'])}"
        if kind == "qualified_path":
            return f"<{self.type(inner['self_type'])}>::{inner['name']}"
        if kind == "type":
            return self.type(inner)
        if kind in ("const", "constant"):
            return str(inner["expr"])
        raise ValueError(f"rustdoc's JSON has an unknown kind of type: {value}")

    def path(self, path: Json) -> str:
        name = self._name_of(path["id"])
        if path["args"] is None:
            return name
        kind, inner = tagged(path["args"])
        if kind == "parenthesized":
            return name + self._call(inner["inputs"], inner["output"])
        arguments = [*map(self.type, inner["args"]), *map(self._constraint, inner["constraints"])]
        return name + listed("<", arguments, ">")

    def bounds(self, bounds: Json) -> str:
        return " + ".join(sorted(map(self._bound, bounds)))

    def signature(self, signature: Json) -> str:
        return self._call([type_ for _, type_ in signature["inputs"]], signature["output"])

    def parameters(self, generics: Json) -> str:
        """The generic parameters. Their bounds are part of `conditions`."""
        names = []
        for parameter in generics["params"]:
            kind, inner = tagged(parameter["kind"])
            if kind == "const":
                names.append(f"const {parameter['name']}: {self.type(inner['type'])}")
            elif not inner.get("is_synthetic"):
                default = f" = {self.type(inner['default'])}" if inner.get("default") else ""
                names.append(parameter["name"] + default)
        return listed("<", names, ">")

    def conditions(self, generics: Json) -> str:
        """All bounds as a `where` clause, wherever the source has them."""
        found: set[str] = set()
        for parameter in generics["params"]:
            _, inner = tagged(parameter["kind"])
            if not inner.get("is_synthetic"):
                bounds = [*map(self._bound, inner.get("bounds", [])), *inner.get("outlives", [])]
                found.update(f"{parameter['name']}: {bound}" for bound in bounds)
        for predicate in generics["where_predicates"]:
            kind, inner = tagged(predicate)
            if kind == "lifetime_predicate":
                found.update(f"{inner['lifetime']}: {bound}" for bound in inner["outlives"])
            else:
                subject = self.type(inner["type"])
                found.update(f"{subject}: {self._bound(bound)}" for bound in inner["bounds"])
        return listed(" where ", sorted(found))

    def _call(self, inputs: Json, output: Json) -> str:
        returned = f" -> {self.type(output)}" if output else ""
        return f"({', '.join(map(self.type, inputs))}){returned}"

    def _constraint(self, constraint: Json) -> str:
        kind, inner = tagged(constraint["binding"])
        if kind == "equality":
            return f"{constraint['name']} = {self.type(inner)}"
        return f"{constraint['name']}: {self.bounds(inner)}"

    def _bound(self, bound: Json) -> str:
        kind, inner = tagged(bound)
        if kind == "trait_bound":
            return ("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"])
        if kind == "use":
            return f"use<{', '.join(tagged(captured)[1] for captured in inner)}>"
        return str(inner)
