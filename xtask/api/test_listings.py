"""Changes of small crates, headers and packages: which ones break the released listing."""

from __future__ import annotations

import json
import subprocess
import tempfile
import unittest
from functools import cache
from pathlib import Path

import c_api
import python_api
import rust_api
from comparison import breaks
from listings import from_text, to_text

CRATE = """
mod inner {
    pub struct Literal { pub a: u8 }
    #[non_exhaustive] pub struct Open { pub b: u8 }
    #[derive(Clone, Copy)] pub enum Closed { A, B { c: u8 } }
    #[non_exhaustive] pub enum Growing { C }
    pub struct Opaque(u8);
    pub trait Host { fn required(&self); }
    impl Open { pub fn get(&self, key: &str) -> Option<Literal> { None } }
}
pub use inner::{Closed, Growing, Host, Literal, Opaque, Open};
pub mod nested { pub struct Deep; pub fn deep(_: Deep) {} pub use crate::inner::Open as Alias; }
#[doc(hidden)] pub fn hidden() {}
#[cfg(feature = "extra")] pub fn extra() {}
pub fn function() {}
"""

HEADER = """
/** A comment; with a semicolon. */
#define QUORATE_OK 0
#define QUORATE_VERSION_MINOR 3
typedef struct fixed_t { uint64_t offset; } fixed_t;
typedef struct growing_t { size_t struct_size; const void *key; } growing_t;
int32_t quorate_send(struct fixed_t *out,
                     void (*done)(int32_t status, void *data), int32_t timeout_ms);
void quorate_free(void);
"""

PACKAGE = """
from __future__ import annotations
from typing import NamedTuple
class Receipt(NamedTuple):
    offset: int
class _Admin:
    def topics(self) -> None: ...
class Client:
    def __init__(self) -> None:
        self.name = ""
    async def send(self, topic: str, value: bytes, *, key: str = "") -> Receipt: ...
    @property
    def admin(self) -> _Admin: ...
__all__ = ["Client", "Receipt"]
"""


@cache
def documented(source: str) -> rust_api.Api:
    flags = '- -o - --crate-name ours --edition 2024 --cap-lints allow --cfg feature="extra"'
    command = [str(Path(__file__).with_name("rustdoc")), *flags.split()]
    document = json.loads(subprocess.check_output(command, input=source.encode()))
    return rust_api.Api([document], ["ours"])


def rust(released: str, present: str) -> list[str]:
    listing = to_text(documented(released).lines())
    return breaks(from_text(listing), documented(present).lines(), documented(present).normalized)


def c(released: str, present: str) -> list[str]:
    return breaks(c_api.lines(released), c_api.lines(present))


def python(released: str, present: str) -> list[str]:
    def lines(source: str) -> list[str]:
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "quorate").mkdir()
            Path(directory, "quorate/__init__.py").write_text(source)
            return python_api.lines(Path(directory))

    return breaks(lines(released), lines(present))


LANGUAGES = {"rust": (rust, CRATE), "c": (c, HEADER), "python": (python, PACKAGE)}

# The language, a text of its source, the replacement, and the released line that is reported.
BREAKING = [
    ("rust", "pub fn function() {}", "", "ours::function fn()"),
    ("rust", "pub fn function", "#[doc(hidden)] pub fn function", "ours::function fn()"),
    ("rust", "pub a: u8", "pub a: u8, pub z: u8", "ours::Literal exhaustive {a}"),
    ("rust", "pub a: u8", "pub a: u8, z: u8", "ours::Literal exhaustive {a}"),
    ("rust", "pub b: u8", "pub b: u16", "ours::Open.b field: u8"),
    ("rust", "{ A, B", "{ A, Z, B", "ours::Closed exhaustive {A, B}"),
    ("rust", "{ c: u8", "{ c: u8, z: u8", "ours::Closed::B exhaustive {c}"),
    ("rust", "pub enum Closed", "#[non_exhaustive] pub enum Closed", "ours::Closed exhaustive"),
    ("rust", "Clone, Copy", "Clone", "ours::Closed impl Copy"),
    ("rust", "Opaque(u8)", "Opaque(std::rc::Rc<u8>)", "ours::Opaque impl Send"),
    ("rust", "required(&self);", "required(&self); fn z(&self);", "ours::Host requires"),
    ("rust", "key: &str", "key: String", "ours::Open::get fn(&Self, &str)"),
    ("rust", "pub use crate::inner::Open as Alias;", "", "ours::nested::Alias is ours::Open"),
    ("rust", "pub fn function", '#[cfg(feature = "extra")] pub fn function', "ours::function fn"),
    ("c", "void quorate_free(void);", "", "quorate_free function(void) -> void"),
    ("c", "int32_t timeout_ms", "int64_t timeout_ms", "quorate_send function"),
    ("c", "int32_t status", "int64_t status", "quorate_send function"),
    ("c", "QUORATE_OK 0", "QUORATE_OK 1", "QUORATE_OK constant = 0"),
    ("c", "uint64_t offset;", "uint64_t offset; int z;", "fixed_t exhaustive"),
    ("c", "const void *key;", "int z; const void *key;", "growing_t.01 field"),
    ("python", '"Client", ', "", "quorate.Client class"),
    ("python", "topic: str", "name: str", "quorate.Client.send(topic)"),
    (
        "python",
        "topic: str, value: bytes",
        "value: bytes, topic: str",
        "quorate.Client.send(topic)",
    ),
    ("python", "*, key", "*, z: int, key", "quorate.Client.send async def(topic, value)"),
    ("python", 'key: str = ""', 'key: str = "z"', "quorate.Client.send(key)"),
    ("python", "async def", "def", "quorate.Client.send async def"),
    ("python", "self.name", "self._name", "quorate.Client.name attribute"),
    ("python", "def topics", "def z", "quorate.Client.admin.topics def"),
    ("python", "offset: int", "offset: int\n    z: int = 0", "quorate.Receipt exhaustive"),
]

COMPATIBLE = [
    ("rust", "pub fn function", "pub fn z() {} pub const fn function"),
    ("rust", "pub b: u8", "pub b: u8, pub z: u8"),
    ("rust", "{ C }", "{ C, Z }"),
    ("rust", "required(&self);", "required(&self); fn z(&self) {}"),
    ("rust", "key: &str", "name: &str"),
    ("rust", "inner", "moved"),
    ("rust", "pub fn hidden", "fn hidden"),
    ("rust", "pub mod nested", "pub use nested::Deep; pub mod nested"),
    ("rust", '#[cfg(feature = "extra")]', ""),
    ("c", "void quorate_free", "int quorate_z(int z);\n#define QUORATE_Z 1\nvoid quorate_free"),
    ("c", "const void *key;", "const void *key; int z;"),
    ("c", "timeout_ms", "wait_ms"),
    ("c", "MINOR 3", "MINOR 4"),
    ("python", "*, key", "z: int = 0, *, y: int = 0, key"),
    ("python", "    @property", "    def z(self) -> None: ...\n    @property"),
]


class Comparison(unittest.TestCase):
    def changed(self, language: str, old: str, new: str) -> list[str]:
        compare, source = LANGUAGES[language]
        assert old in source
        return compare(source, source.replace(old, new))

    def test_breaking_change_is_reported(self) -> None:
        for language, old, new, line in BREAKING:
            with self.subTest(old=old, new=new):
                messages = self.changed(language, old, new)
                assert any(message.startswith(f"- {line}") for message in messages), messages

    def test_compatible_change_passes(self) -> None:
        for language, old, new in COMPATIBLE:
            with self.subTest(old=old, new=new):
                messages = self.changed(language, old, new)
                assert not messages, messages

    def test_listing_has_only_what_the_documentation_shows(self) -> None:
        added = """
        pub fn shown() {}
        #[doc(hidden)] pub fn unlisted_function() {}
        #[doc(hidden)] pub mod unlisted_module { pub struct Unlisted; pub struct Exported; }
        pub use unlisted_module::Exported;
        #[doc(hidden)] pub use inner::Open as UnlistedAlias;
        impl Open { #[doc(hidden)] pub fn unlisted_method() {} }
        use unlisted_module::Unlisted;
        impl From<Unlisted> for Open { fn from(_: Unlisted) -> Self { todo!() } }
        pub enum Mixed { Shown, #[doc(hidden)] UnlistedVariant }
        pub struct Partly { pub shown: u8, #[doc(hidden)] pub unlisted_field: u8 }
        """
        lines = list(documented(CRATE + added).lines())
        expected = ["ours::shown fn()", "ours::Exported struct", "ours::Mixed::Shown variant"]
        assert set(expected) <= set(lines)
        assert not [line for line in lines if "unlisted" in line.lower() or "hidden" in line]
