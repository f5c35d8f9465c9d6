#!/usr/bin/env python3
"""Measures the stripped size of the C library.

library_sizes.py check LIBRARY   fails if the library of the optimised tests exceeds its budget
library_sizes.py table           builds the library in each form, and writes the manual's table
"""

import platform
import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PAGE = ROOT / "docs/clients/c.md"

# About 3 % above the present size on x86-64. Raise it only for a change that is worth its bytes.
BUDGET_BYTES = 20_500_000

FORMS = (("release", "aws-lc"), ("release", "ring"), ("device", "ring"))
HEAD = """\
| profile | `--tls` | shared library | `publish.c`, linked statically |
|---|---|---:|---:|
"""


def stripped_bytes(file: Path) -> int:
    with tempfile.TemporaryDirectory() as work:
        copy = Path(work, "stripped")
        subprocess.run(["strip", "-o", copy, file], check=True)
        return copy.stat().st_size


def check(library: Path) -> None:
    size = stripped_bytes(library)
    print(f"{library.name} has {size:,} bytes when stripped; the budget is {BUDGET_BYTES:,}")
    if platform.machine() != "x86_64":
        print("the budget applies to x86-64 only")
    elif size > BUDGET_BYTES:
        sys.exit(f"the C library has grown: make it smaller, or raise BUDGET_BYTES in {__file__}")


def measure(profile: str, tls: str) -> tuple[int, int]:
    """The sizes of the installed shared library, and of a static program."""
    with tempfile.TemporaryDirectory() as prefix:
        options = ["--prefix", prefix, "--profile", profile, "--tls", tls]
        subprocess.run(["bash", ROOT / "ffi/install.sh", *options], check=True)

        package = f"{prefix}/lib/pkgconfig/quorate.pc"
        asking = ["pkg-config", "--static", "--cflags", "--libs", package]
        flags = subprocess.check_output(asking, text=True).split()
        program = Path(prefix, "publish")
        source = ROOT / "ffi/examples/publish.c"
        subprocess.run(["cc", "-static", "-o", program, source, *flags], check=True)

        return stripped_bytes(Path(prefix, "lib/libquorate.so")), stripped_bytes(program)


def write_table() -> None:
    table = HEAD
    for profile, tls in FORMS:
        library, program = measure(profile, tls)
        table += f"| `{profile}` | `{tls}` | {library / 1e6:.1f} MB | {program / 1e6:.1f} MB |\n"

    page, count = re.subn(re.escape(HEAD) + r"(\|.*\n)*", table, PAGE.read_text())
    if count != 1:
        sys.exit(f"{PAGE} has no table of sizes")
    PAGE.write_text(page)
    print(table)


def main(arguments: list[str]) -> None:
    if arguments == ["table"]:
        write_table()
    elif len(arguments) == 2 and arguments[0] == "check":
        check(Path(arguments[1]))
    else:
        sys.exit(__doc__)


if __name__ == "__main__":
    main(sys.argv[1:])
