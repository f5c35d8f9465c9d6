"""Changes of a small C++ header: which ones break the released listing."""

from __future__ import annotations

import unittest
from functools import cache

import cpp_api
from comparison import breaks

# The standard headers would take a second for each change, so the sample declares what it needs.
HEADER = """
using uint32_t = unsigned; using uint64_t = unsigned long;
#define QUORATE_OK 0
namespace quorate {
namespace detail {
inline constexpr int most = 1'000;
struct unique { unique(); unique(const unique &) = delete; };
}
using id = long;
inline constexpr int for_ever = -1;
enum class level { none, leader, quorum = 5 };
struct limits { int count = 10; int bytes{20}; };
inline int id_of(const char *name, int status = QUORATE_OK) { return 0; }
template <typename Item, int size = 4> struct ring { Item top() const; };
class base { public: int lag() const noexcept; };
class consumer : public base {
 public:
  consumer(int handle);
  // Takes records. The two bytes of é shift the offsets of what follows.
  int next(uint32_t count = detail::most, int timeout = for_ever);
  void seek(const char *start);
  void seek(limits to);
  static int version();
  template <typename Handler> void run(Handler &&handler, bool once = false) {}
  friend bool operator==(const consumer &, const consumer &) { return true; }
 private:
  int helper();
};
}
"""

# A text of the header, its replacement, and the released line that is reported.
BREAKING = [
    ("seek(const", "move_to(const", "consumer::seek call (const char *) -> void"),
    ("void seek(limits to);", "", "consumer::seek call (limits) -> void"),
    ("count = detail::most", "count = 1", "consumer::next default (uint32_t = 1000)"),
    ("most = 1'000", "most = 1", "consumer::next default (uint32_t = 1000)"),
    ("count = detail::most", "count", "consumer::next call () -> int"),
    ("*start)", "*start, int z)", "consumer::seek call (const char *) -> void"),
    ("int next", "long next", "consumer::next call () -> int"),
    ("int timeout", "short timeout", "consumer::next call (uint32_t, int) -> int"),
    ("  static int", " private: static int", "consumer::version call () -> int"),
    ("static int version", "int version", "consumer::version call () static"),
    ("lag() const", "lag()", "consumer::lag call () const"),
    (" noexcept", "", "base::lag call () noexcept"),
    ("consumer(int", "explicit consumer(int", "consumer::constructor call (int) implicit"),
    (": public base", ": base", "consumer inherits base"),
    ("int helper();", "detail::unique z;", "consumer is copy constructible"),
    ("once = false", "once = true", "consumer::run default <typename> (T0 &&, bool = false)"),
    ("operator==", "operator!=", "operator== call"),
    ("id = long", "id = int", "id alias = long"),
    ("for_ever = -1", "for_ever = -2", "for_ever variable const int = -1"),
    ("none, leader", "leader, none", "level::none enumerator = 0"),
    ("quorum = 5", "quorum = 6", "level::quorum enumerator = 5"),
    ("count = 10", "count = 11", "limits::count variable int = 10"),
    ("bytes{20}", "bytes{21}", "limits::bytes variable int = {20}"),
    ("int count = 10;", "int z; int count = 10;", "limits::count has position 0"),
    ("status = QUORATE_OK", "status = 1", "id_of default (const char *, int = QUORATE_OK)"),
    ("size = 4", "size = 8", "ring class <typename, int = 4>"),
    ("top()", "front()", "ring::top call () -> T0"),
]

COMPATIBLE = [
    ("void seek(limits to);", "void seek(limits to); void seek(double z); void z();"),
    ("*start)", "*position, int z = 0) const noexcept"),
    ("for_ever);", "for_ever, bool z = false);"),
    ("uint32_t count", "const uint64_t count"),
    ("limits to", "const limits &to"),
    ("count = detail::most", "count = 1000u"),
    ("most", "renamed"),
    ("helper", "renamed"),
    ("Handler", "Renamed"),
    ("Takes records", "Is reworded"),
    ("quorum = 5", "quorum = 5, z"),
    ("bytes{20};", "bytes{20}; int z = 0;"),
    (
        "class base { public: int lag() const noexcept; };",
        "namespace detail { struct z { int lag() const noexcept; }; } struct base : detail::z {};",
    ),
    ("helper();\n};", "helper();\n}; } namespace quorate { int consumer::helper() { return 0; }"),
]


@cache
def lines(header: str) -> list[str]:
    return cpp_api.lines(header, ".")


def changed(old: str, new: str) -> list[str]:
    assert old in HEADER
    return breaks(lines(HEADER), lines(HEADER.replace(old, new)))


class Comparison(unittest.TestCase):
    def test_breaking_change_is_reported(self) -> None:
        for old, new, line in BREAKING:
            with self.subTest(old=old, new=new):
                messages = changed(old, new)
                assert any(each.startswith(f"- quorate::{line}") for each in messages), messages

    def test_compatible_change_passes(self) -> None:
        for old, new in COMPATIBLE:
            with self.subTest(old=old, new=new):
                messages = changed(old, new)
                assert not messages, messages
