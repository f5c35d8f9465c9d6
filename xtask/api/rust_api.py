"""Lists the items that the documentation of Rust crates shows, from rustdoc's JSON.

Only public paths appear, so an item may move to another private module or to another crate.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator

from rust_types import Json, Printer, listed, tagged

# An item's kind and the path of its definition, which identify it in the JSON of every crate.
Key = tuple[str, ...]

STANDARD_CRATES = ("alloc", "core", "std")
# The compiler implements these, and programs on stable Rust cannot name them.
UNSTABLE_TRAITS = ("Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin")
# The standard library has several items with each of these names.
AMBIGUOUS_NAMES = ("Error", "Iter", "IntoIter", "Ordering", "Result", "Write")
PATH = re.compile(r"\w+(?:::\w+)+")


class Crate:
    """The JSON of one crate."""

    def __init__(self, document: Json) -> None:
        self._document = document
        self.root = self.item(document["root"])
        self.name: str = self.root["name"]

    def item(self, id: int) -> Json:
        return self._document["index"][str(id)]

    def key(self, id: int) -> Key:
        summary = self._document["paths"][str(id)]
        return (summary["kind"], *summary["path"])

    def is_for_own_type(self, implementation: int) -> bool:
        kind, inner = tagged(self.item(implementation)["inner"]["impl"]["for"])
        return kind == "resolved_path" and self.key(inner["id"])[1] == self.name

    def definitions(self) -> Iterator[tuple[Key, Json]]:
        for id, summary in self._document["paths"].items():
            if summary["crate_id"] == 0 and id in self._document["index"]:
                yield self.key(id), self.item(id)


class Api:
    """The items that the crates in `roots` show. The other crates may define some of them."""

    def __init__(self, documents: Iterable[Json], roots: Container[str]) -> None:
        crates = [Crate(document) for document in documents]
        self._definitions = {
            key: (crate, item) for crate in crates for key, item in crate.definitions()
        }
        # The public paths of each item, each with the features that it needs.
        self._paths: dict[Key, dict[str, str]] = defaultdict(dict)
        for crate in crates:
            if crate.name in roots:
                self._visit(crate, crate.root, crate.name, "")
        self._aliases = {
            path: self._name(key) for key, paths in self._paths.items() for path in paths
        }

    def lines(self) -> Iterator[str]:
        for key, paths in self._paths.items():
            name = self._name(key)
            for path, features in paths.items():
                yield f"{path} is {name}{features}"
            if key in self._definitions:
                crate, item = self._definitions[key]
                for line in self._describer(crate).item(name, item):
                    yield line + paths[name]

    def normalized(self, line: str) -> str:
        """The line with one path for each item, so that an item may gain further paths."""
        # In `A is B`, the first path is the fact.
        export, separator, rest = line.rpartition(" is ")
        return export + separator + PATH.sub(lambda path: self._normalized_path(path[0]), rest)

    def _normalized_path(self, path: str) -> str:
        if path in self._aliases:
            return self._aliases[path]
        parent, separator, member = path.rpartition("::")
        return self._normalized_path(parent) + separator + member if parent else path

    def _describer(self, crate: Crate) -> Describer:
        return Describer(crate, Printer(lambda id: self._name(crate.key(id))))

    def _visit(self, crate: Crate, module: Json, prefix: str, inherited: str) -> None:
        for id in module["inner"]["module"]["items"]:
            item = crate.item(id)
            if is_hidden(item):
                continue

            kind, inner = tagged(item["inner"])
            features = inherited + needed_features(item)
            if kind != "use":
                self._add(crate.key(id), f"{prefix}::{item['name']}", features)
            elif inner["is_glob"]:
                self._visit(*self._definitions[crate.key(inner["id"])], prefix, features)
            else:
                self._add(crate.key(inner["id"]), f"{prefix}::{inner['name']}", features)

    def _add(self, key: Key, path: str, features: str) -> None:
        definition = self._definitions.get(key)
        if definition and is_hidden(definition[1]):
            return

        self._paths[key][path] = features
        if key[0] == "module" and definition:
            self._visit(*definition, path, features)

    def _name(self, key: Key) -> str:
        _, crate, *modules = key
        if key in self._definitions and key in self._paths:
            return min(self._paths[key], key=lambda path: (path.count("::"), path))
        # The private modules of the standard library change between versions of Rust.
        if crate in STANDARD_CRATES:
            name = modules[-1]
            is_ambiguous = name in AMBIGUOUS_NAMES and modules[0] != "result"
            return f"{modules[0]}::{name}" if is_ambiguous else name
        if key in self._definitions:
            # The item has no public path.
            return f"{crate}::_::{modules[-1]}"
        return "::".join([crate, *modules])


class Describer:
    """Says what programs can rely on about the items of one crate, one fact in each line."""

    def __init__(self, crate: Crate, printer: Printer) -> None:
        self._crate = crate
        self._printer = printer

    def _listed(self, ids: Iterable[int]) -> list[Json]:
        items = map(self._crate.item, ids)
        return [item for item in items if not is_hidden(item)]

    def item(self, name: str, item: Json) -> Iterator[str]:
        kind, inner = tagged(item["inner"])
        printer = self._printer
        parameters = conditions = ""
        if isinstance(inner, dict) and "generics" in inner:
            parameters = printer.parameters(inner["generics"])
            conditions = printer.conditions(inner["generics"])
        if kind == "function":
            header = inner["header"]
            keyword = f"{'async ' * header['is_async']}{'unsafe ' * header['is_unsafe']}fn"
            yield f"{name} {keyword}{parameters}{printer.signature(inner['sig'])}{conditions}"
            if header["is_const"]:
                yield f"{name} const fn"
        elif kind in ("constant", "assoc_const", "static"):
            yield f"{name} {kind.removeprefix('assoc_')}: {printer.type(inner['type'])}"
        elif kind in ("type_alias", "assoc_type"):
            bounds = f": {printer.bounds(inner['bounds'])}" if inner.get("bounds") else ""
            value = f" = {printer.type(inner['type'])}" if inner["type"] else ""
            yield f"{name} type{parameters}{bounds}{value}{conditions}"
        elif kind in ("module", "macro"):
            yield f"{name} {kind}"
        elif kind == "trait":
            bounds = f": {printer.bounds(inner['bounds'])}" if inner["bounds"] else ""
            yield f"{name} {'unsafe ' * inner['is_unsafe']}trait{parameters}{bounds}{conditions}"
            yield from self._trait(name, inner)
        elif kind in ("struct", "enum"):
            yield f"{name} {kind}{parameters}{conditions}"
            yield from self._fields(name, item) if kind == "struct" else self._variants(name, item)
            yield from self._implementations(name, inner["impls"])
        else:
            raise ValueError(f"{name} is an unknown kind of item: {kind}")

    def _fields(self, name: str, item: Json) -> Iterator[str]:
        """The fields of a struct or a variant."""
        shape, inner = tagged(tagged(item["inner"])[1]["kind"])
        if shape == "tuple":
            ids, is_private = inner, None in inner
        else:
            ids, is_private = (
                (inner["fields"], inner["has_stripped_fields"]) if inner else ([], False)
            )
        fields = self._listed(id for id in ids if id is not None)
        for field in fields:
            type_ = self._printer.type(field["inner"]["struct_field"])
            yield f"{name}.{field['name']} field: {type_}{needed_features(field)}"
        if not is_private and len(fields) == len(ids) and "non_exhaustive" not in item["attrs"]:
            names = ", ".join(sorted(field["name"] for field in fields))
            literal = f"({names})" if shape == "tuple" else f"{{{names}}}" if inner else "unit"
            yield f"{name} exhaustive {literal}"

    def _variants(self, name: str, item: Json) -> Iterator[str]:
        ids = item["inner"]["enum"]["variants"]
        variants = self._listed(ids)
        for variant in variants:
            path = f"{name}::{variant['name']}"
            lines = list(self._fields(path, variant))
            if discriminant := variant["inner"]["variant"]["discriminant"]:
                lines.append(f"{path} = {discriminant['value']}")
            for line in [f"{path} variant", *lines]:
                yield line + needed_features(variant)
        if len(variants) == len(ids) and "non_exhaustive" not in item["attrs"]:
            yield f"{name} exhaustive {{{', '.join(sorted(each['name'] for each in variants))}}}"

    def _trait(self, name: str, trait: Json) -> Iterator[str]:
        members = [self._crate.item(id) for id in trait["items"]]
        for member in self._listed(trait["items"]):
            yield from self._member(f"{name}::{member['name']}", member)
        required = sorted(member["name"] for member in members if is_required(member))
        yield f"{name} requires {{{', '.join(required)}}}"
        if trait["is_dyn_compatible"]:
            yield f"{name} dyn compatible"
        # The crate's own types list their implementations themselves.
        others = [id for id in trait["implementations"] if not self._crate.is_for_own_type(id)]
        yield from self._implementations(name, others)

    def _implementations(self, name: str, ids: list[int]) -> Iterator[str]:
        printer = self._printer
        for item in self._listed(ids):
            block = item["inner"]["impl"]
            if block["is_negative"] or block["blanket_impl"]:
                continue
            trait = printer.path(block["trait"]) if block["trait"] else ""
            subject = printer.type(block["for"])
            if trait in UNSTABLE_TRAITS or "::_::" in trait + subject:
                continue
            generics = block["generics"]
            scope = "" if subject == name else f" for {subject}"
            scope += printer.conditions(generics) + needed_features(item)
            members = [self._crate.item(member) for member in block["items"]]
            if trait:
                # The trait's own lines describe its functions and constants.
                types = (
                    f"{member['name']} = {printer.type(member['inner']['assoc_type']['type'])}"
                    for member in members
                    if "assoc_type" in member["inner"]
                )
                yield f"{name} impl {trait}{listed(' {', sorted(types), '}')}{scope}"
            else:
                for member in self._listed(block["items"]):
                    for line in self._member(f"{name}::{member['name']}", member):
                        yield line + scope

    def _member(self, name: str, member: Json) -> Iterator[str]:
        return (line + needed_features(member) for line in self.item(name, member))


def is_hidden(item: Json) -> bool:
    return {"other": "#[doc(hidden)]"} in item["attrs"]


def is_required(member: Json) -> bool:
    """Whether an implementation of the trait has to define this member."""
    kind, inner = tagged(member["inner"])
    return not inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]


def needed_features(item: Json) -> str:
    """The Cargo features in the item's `cfg` attributes, as a suffix of its lines."""
    texts = (
        attribute.get("other", "") for attribute in item["attrs"] if isinstance(attribute, dict)
    )
    conditions = " ".join(text for text in texts if "CfgTrace" in text)
    names = re.findall(r'name: "feature", value: Some\("([^"]+)"\)', conditions)
    return "".join(f" #[{name}]" for name in names)


def cargo_features(package: Json) -> Iterator[str]:
    """The features of a package of `cargo metadata`, and the ones that are on by default."""
    crate = package["name"].replace("-", "_")
    for feature in package["features"]:
        yield f"{crate} feature {feature}"
    for feature in package["features"].get("default", []):
        yield f"{crate} default feature {feature}"
