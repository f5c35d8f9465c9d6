#!/usr/bin/env -S python3 -B
"""Prints the CPU time of one message for each feature and interface, beside the Rust client's.

Each figure is in microseconds: the client's time + that of three brokers on this machine. The first
row of a feature is the baseline of the others. A plain HTTP client has a dash, because its time is
not Quorate's. Needs Linux, and an otherwise idle machine.

examples:
  bench/interfaces.py 'work queue|delayed' --rounds 5
  bench/interfaces.py Node --broker OLD/quorate --node-package OLD/node
  bench/interfaces.py '^read: Python$' --sizes 128 --wrap 'perf record -g --'
"""

import argparse
import os
import re
import shlex
import sys
from pathlib import Path

from interface_costs import report
from interface_costs.measurement import Settings, measure
from interface_costs.programs import ROOT, Build, Programs
from interface_costs.stage import Stage, new_stage
from interface_costs.table import FEATURES, Feature, Row
from interface_costs.task import PAYLOAD_SIZES, RowError
from runner import CommandError, temporary_runner

# What a shell reports for a program that SIGINT has ended.
INTERRUPTED = 130


def pattern(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except re.error as error:
        raise argparse.ArgumentTypeError(f"{text} is no regular expression: {error}") from error


def sizes(text: str) -> list[int]:
    given = [int(size) for size in text.split(",")]
    if not all(size in PAYLOAD_SIZES for size in given):
        limits = f"from {PAYLOAD_SIZES[0]} to {PAYLOAD_SIZES[-1]}"
        raise argparse.ArgumentTypeError(f"each size must be {limits}")
    return given


def add_build_options(parser: argparse.ArgumentParser) -> None:
    release = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release"
    group = parser.add_argument_group(
        "the build that is measured", "The defaults are in this checkout, and in target/release."
    )

    def add(option: str, kind: str, default: Path, meaning: str) -> None:
        group.add_argument(option, type=Path, metavar=kind, default=default, help=meaning)

    add("--broker", "FILE", release / "quorate", "the program `quorate`")
    add("--library", "FILE", release / "libquorate.so", "for C, C++ and Python")
    add("--rust-driver", "FILE", release / "examples/interfaces-driver", "also fills the topics")
    add("--include", "DIR", ROOT / "include", "has quorate.h and quorate.hpp")
    add("--python-package", "DIR", ROOT / "python/src", "has the directory quorate")
    add("--node-package", "DIR", ROOT / "node", "has dist; only the default is built if needed")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/interfaces.py",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("rows", nargs="?", type=pattern, default="", metavar="REGEX", help="only these rows")
    add("--list", action="store_true", help="only print the names of the rows, which REGEX matches")
    add("--scale", type=float, default=1, help="multiplies the numbers of messages; default: 1")
    add("--sizes", type=sizes, default="128,16384", help="payloads in bytes; default: 128,16384")
    add("--rounds", type=int, default=1, help="print the median of so many runs; default: 1")
    add("--timeout", type=float, default=120, metavar="SECONDS", help="of each run; default: 120")
    add(
        "--wrap",
        type=shlex.split,
        default=[],
        metavar="COMMAND",
        help="starts each measured client, as a profiler does. No baseline is added to the rows "
        "then, and the rows of commands show the CPU time of COMMAND",
    )
    add_build_options(parser)

    arguments = parser.parse_args()
    for name in ("scale", "rounds", "timeout"):
        if not 0 < getattr(arguments, name) < float("inf"):
            parser.error(f"--{name} must be above 0")
    return arguments


def selected_rows(arguments: argparse.Namespace) -> list[tuple[Feature, Row]]:
    selected: list[tuple[Feature, Row]] = []
    for feature in FEATURES:
        rows = [row for row in feature.rows if arguments.rows.search(feature.name_of(row))]
        # A profiler would record the baseline too.
        if rows and feature.baseline not in rows and not arguments.wrap:
            rows.insert(0, feature.baseline)
        selected += [(feature, row) for row in rows]
    return selected


def print_table(stage: Stage, rows: list[tuple[Feature, Row]], settings: Settings) -> list[str]:
    """Measures and prints each row. Returns the names of the runs that have failed."""
    table = report.Table()
    failed = []
    for feature, row in rows:
        costs: dict[int, report.Cost | None] = {}
        for size in feature.sizes or settings.sizes:
            try:
                costs[size] = measure(stage, feature, row, size, settings)
            except (RowError, CommandError) as error:
                costs[size] = None
                failed.append(f"{feature.name_of(row)}, {size} B")
                print(f"{failed[-1]}: {error}", file=sys.stderr, flush=True)
        print(table.add(feature, row, costs), flush=True)
    return failed


def main() -> None:
    arguments = parse_arguments()
    rows = selected_rows(arguments)
    if not rows:
        sys.exit(f"no row matches {arguments.rows.pattern}; --list prints the names")
    if arguments.list:
        print("\n".join(feature.name_of(row) for feature, row in rows))
        return

    build = Build(
        broker=arguments.broker.resolve(),
        library=arguments.library.resolve(),
        rust_driver=arguments.rust_driver.resolve(),
        include=arguments.include.resolve(),
        python_package=arguments.python_package.resolve(),
        node_package=arguments.node_package.resolve(),
    )
    settings = Settings(arguments.sizes, arguments.scale, arguments.rounds, arguments.wrap)
    with temporary_runner(str(build.broker)) as runner:
        interfaces = {row.interface for _, row in rows}
        programs = Programs.prepare(build, interfaces, runner.directory)
        with new_stage(runner, programs, arguments.timeout) as stage:
            failed = print_table(stage, rows, settings)

    if failed:
        sys.exit("\n  ".join(["these runs have failed:", *failed]))


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(INTERRUPTED)
