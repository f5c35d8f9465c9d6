"""Lists the public names and signatures of the Python package."""

from __future__ import annotations

import importlib
import inspect
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from unittest import mock

PACKAGE = "quorate"


def lines(source: Path) -> list[str]:
    """Imports the package from the directory `source`, and lists its public modules."""
    files = (file.relative_to(source) for file in (source / PACKAGE).rglob("*.py"))
    names = (".".join(file.with_suffix("").parts).removesuffix(".__init__") for file in files)
    # The lints run before the C library is built, and signatures do not depend on it.
    library = mock.MagicMock(memory=b"")
    without_library = mock.patch.dict(sys.modules, {f"{PACKAGE}._library": library})
    with without_library, mock.patch.object(sys, "path", [str(source), *sys.path]):
        modules = [importlib.import_module(name) for name in names if "._" not in name]
        exports = {
            f"{module.__name__}.{name}": value
            for module in modules
            for name, value in _exports(module)
        }
        return [line for path, value in exports.items() for line in _describe(path, value, exports)]


def _exports(module: ModuleType) -> Iterator[tuple[str, object]]:
    """The names in `__all__`; without that list, the public classes and functions."""
    for name, value in vars(module).items():
        if hasattr(module, "__all__"):
            is_public = name in module.__all__ or name == "__version__"
        else:
            is_public = name[0] != "_" and getattr(value, "__module__", "") == module.__name__
            is_public = is_public and (inspect.isclass(value) or inspect.isfunction(value))
        if is_public:
            yield name, value


def _describe(path: str, value: object, exports: dict[str, object]) -> Iterator[str]:
    if inspect.isclass(value):
        yield f"{path} class"
        yield from _class(path, value, exports)
    elif inspect.isfunction(value):
        yield from _function(path, value)
    else:
        yield f"{path} attribute"


def _class(path: str, class_: type, exports: dict[str, object]) -> Iterator[str]:
    for base in class_.__mro__[1:-1]:
        names = [name for name, value in exports.items() if value is base]
        if names or base.__module__ == "builtins":
            yield f"{path} inherits {min(names, default=base.__name__)}"
    if fields := getattr(class_, "_fields", None):
        # A further field breaks programs that unpack the tuple.
        yield f"{path} exhaustive ({', '.join(fields)})"
        for field in class_._field_defaults:  # type: ignore[attr-defined]
            yield f"{path}.{field} has a default"
    members: dict[str, object] = {}
    for base in filter(_is_ours, reversed(class_.__mro__)):
        members.update(dict.fromkeys(vars(base).get("__annotations__", [])))
        if constructor := vars(base).get("__init__"):
            assigned = re.findall(r"\bself\.(\w+)(?::.*)? = ", inspect.getsource(constructor))
            members.update(dict.fromkeys(assigned))
        members.update(vars(base))
    for name, member in members.items():
        member = getattr(member, "__func__", member)
        if inspect.isfunction(member):
            if _is_public_method(name, member):
                yield from _function(f"{path}.{name}", member)
        elif name[0] != "_":
            yield f"{path}.{name} attribute"
        if name[0] != "_" and isinstance(member, property):
            # Programs reach some classes only through a property, such as `Client.admin`.
            returned = _named_class(member.fget, "return")
            if returned and returned not in exports.values():
                yield from _class(f"{path}.{name}", returned, exports)


def _is_ours(value: object) -> bool:
    return str(getattr(value, "__module__", "")).partition(".")[0] == PACKAGE


def _named_class(function: object, parameter: str) -> type | None:
    """The class of the package that is the annotation of a parameter, if there is one."""
    annotation = getattr(function, "__annotations__", {}).get(parameter)
    found = getattr(function, "__globals__", {}).get(annotation)
    return found if inspect.isclass(found) and _is_ours(found) else None


def _is_public_method(name: str, method: object) -> bool:
    if name == "__init__":
        # Only the package calls a constructor that takes the package's own objects.
        return not any(_named_class(method, key) for key in getattr(method, "__annotations__", {}))
    # `NamedTuple` generates methods, which differ between versions of Python.
    is_special = name.startswith("__") and name not in ("__del__", "__new__", "__repr__")
    return _is_ours(method) and (is_special or name[0] != "_")


def _function(path: str, function: object) -> Iterator[str]:
    assert callable(function)
    signature = inspect.signature(function)
    required = []
    for position, parameter in enumerate(signature.parameters.values()):
        is_variadic = parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
        if parameter.name in ("self", "cls"):
            continue
        if parameter.default is parameter.empty and not is_variadic:
            required.append(parameter.name)
        is_positional = parameter.kind <= parameter.VAR_POSITIONAL
        place = (
            f"{parameter.kind.description} {position}"
            if is_positional
            else parameter.kind.description
        )
        default = "" if parameter.default is parameter.empty else f" = {parameter.default!r}"
        yield f"{path}({parameter.name}) {place}{_annotation(': ', parameter.annotation)}{default}"
    keyword = "async def" if inspect.iscoroutinefunction(function) else "def"
    returned = _annotation(" -> ", signature.return_annotation)
    yield f"{path} {keyword}({', '.join(required)}){returned}"


def _annotation(prefix: str, annotation: object) -> str:
    """The annotation as it is written, without the names of private modules."""
    if annotation is inspect.Signature.empty:
        return ""
    return prefix + re.sub(r"\b_\w+\.", "", str(annotation))
