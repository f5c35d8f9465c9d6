#!/usr/bin/env python3
"""Counts the instructions, allocations, task polls and system calls of one small message.

It runs `quorate bench` with three brokers under Callgrind, at an MTU of 1,500, and prints a
Markdown table. Unlike a time, a count hardly depends on the load of the machine. The kernel's
instructions are not included. The program needs its symbols, as in the profile `dist`.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from isolated import set_mtu
from message_counts.callgrind import CALLS, INCLUSIVE, OWN, SYSTEM_CALLS, Key, Profile, read, total
from rows import ETHERNET
from runner import Runner

HERE = Path(__file__).resolve().parent
PERIOD_S = 5
# About as much as Callgrind slows a message down.
FACTOR = 30
PUBLISHERS, PARTITIONS, RATE = 200, 24, 5_000
# In slowed time. By then nearly all streams are open.
FLEET_S = 5

ALLOCATION = re.compile(r"(malloc|calloc|realloc|posix_memalign)('\d+)?$")
POLL = re.compile(r"tokio::runtime::task::raw::poll\b")
CLOCK = re.compile(r"read_clock$")
FLUSH = re.compile(r"fdatasync$")
# The load generator encodes its histograms in real time, so far too often for slowed messages.
METER = re.compile(r".*::Meter>?::close_row$")


@dataclass(frozen=True)
class Row:
    """The counts of one role for one unit of work."""

    work: str
    role: str
    counts: dict[Key, float]

    def sum(self, kind: str, functions: re.Pattern[str] | None = None) -> float:
        return sum(
            count
            for (of_kind, function), count in self.counts.items()
            if of_kind == kind and (functions is None or functions.match(function))
        )

    def line(self) -> str:
        system_calls = self.sum(SYSTEM_CALLS) - self.sum(CALLS, CLOCK)
        others = self.sum(CALLS, ALLOCATION), self.sum(CALLS, POLL), system_calls
        instructions = self.sum(OWN) - self.sum(INCLUSIVE, METER)
        cells = [f"{round(instructions, -2):,.0f}", *(f"{count:.1f}" for count in others)]
        return f"| {self.work} | {self.role} | {' | '.join(cells)} |"

    def functions(self, most: int) -> Iterator[str]:
        names = [function for kind, function in self.counts if kind == INCLUSIVE]
        names.sort(key=lambda name: -self.counts[INCLUSIVE, name])
        yield f"\n{self.work}, {self.role}: instructions with callees, without them, and calls"
        for name in names[:most]:
            whole, own, calls = (
                self.counts.get((kind, name), 0) for kind in (INCLUSIVE, OWN, CALLS)
            )
            yield f"{whole:9.0f} {own:7.0f} {calls:6.1f}  {name}"


def per(counts: Counter[Key], units: float) -> dict[Key, float]:
    return {key: count / units for key, count in counts.items()}


def run(program: str, arguments: str, directory: Path) -> list[Profile]:
    clock = directory / "slow_clock.so"
    constants = {"FACTOR": FACTOR, "PERIOD_S": PERIOD_S, "ORIGIN_S": int(time.time())}
    defined = [f"-D{name}={value}" for name, value in constants.items()]
    source = HERE / "message_counts/slow_clock.c"
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", *defined, source, "-o", clock], check=True)

    options = (
        f"LD_PRELOAD={clock} valgrind --quiet --tool=callgrind --trace-children=yes"
        " --collect-systime=yes --compress-strings=no --compress-pos=no --separate-recs=1"
        f" --callgrind-out-file={directory}/counts.%p"
    )
    usual = "--nodes 3 --size 128B --warmup 0s"
    Runner("env", directory, echo=False).run(f"{options} {program} bench {arguments} {usual}")
    return [read(path) for path in directory.glob("counts.*")]


def processes(profiles: list[Profile], command: str) -> list[list[Profile]]:
    """The profiles of each process of a command, in the order of their starts."""
    chosen = [one for one in profiles if one.command.split()[1:2] == [command]]
    return [
        [one for one in chosen if one.pid == pid] for pid in sorted({one.pid for one in chosen})
    ]


def steady(client: list[Profile], periods: int) -> Callable[[list[Profile]], Counter[Key]]:
    """Sums the last periods in which the client has published. The very last may have its end."""
    chosen = sorted(one.period for one in client if one.period is not None)[-periods - 1 : -1]
    return lambda profiles: total(one for one in profiles if one.period in chosen)


def instructions(counts: Counter[Key]) -> int:
    return sum(count for (kind, _), count in counts.items() if kind == OWN)


def path_rows(work: str, client: list[Profile], replicas: list[list[Profile]]) -> list[Row]:
    summed = steady(client, periods=3)
    *followers, leader = sorted(map(summed, replicas), key=instructions)
    # With one message in flight, each has a flush of its own.
    messages = Row(work, "", per(leader, 1)).sum(CALLS, FLUSH)
    return [
        Row(work, "client", per(summed(client), messages)),
        Row(work, "leader", per(leader, messages)),
        Row(work, "a follower", per(sum(followers, Counter()), messages * len(followers))),
        Row(work, "all", per(sum(followers, leader + summed(client)), messages)),
    ]


def single(program: str, directory: Path) -> list[Row]:
    profiles = run(program, f"pub --in-flight 1 --duration {5 * PERIOD_S}s --skeleton", directory)
    [client] = processes(profiles, "bench-load")
    *replicas, publisher = processes(profiles, "bench-skeleton")
    return [
        *path_rows("one in flight", client, processes(profiles, "serve")),
        *path_rows("its baseline", publisher, replicas),
    ]


def fleet(program: str, directory: Path) -> list[Row]:
    rate, seconds, periods = RATE // FACTOR, FLEET_S * FACTOR, 6
    arguments = (
        f"e2e --producers {PUBLISHERS} --consumers 2 --rate {rate} --partitions {PARTITIONS}"
        f" --keys 10000 --duration {seconds}s"
    )
    profiles = run(program, arguments, directory)
    loads, brokers = processes(profiles, "bench-load"), processes(profiles, "serve")
    summed = steady(loads[0], periods)

    rows = []
    for role, members in (("clients", loads), ("three brokers", brokers)):
        parts = [one for member in members for one in member]
        rows.append(Row("200 publishers", role, per(summed(parts), rate * PERIOD_S * periods)))
    return rows


WORKLOADS = {"single": single, "fleet": fleet}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path, help="the program")
    parser.add_argument("--only", choices=WORKLOADS, help="one in flight, or 200 publishers")
    parser.add_argument(
        "--functions", type=int, default=0, metavar="N", help="also the largest N of each row"
    )
    arguments = parser.parse_args()
    if os.getpid() != 1:
        isolated = str(HERE / "isolated.py")
        os.execv(sys.executable, [sys.executable, isolated, sys.executable, *sys.argv])
    set_mtu(ETHERNET)

    rows = []
    for name in [arguments.only] if arguments.only else WORKLOADS:
        with tempfile.TemporaryDirectory(prefix="quorate-counts-") as directory:
            rows += WORKLOADS[name](str(arguments.quorate.resolve()), Path(directory))
    if not all(row.sum(CALLS, POLL) for row in rows):
        sys.exit(f"{arguments.quorate} has no symbols; build it with --profile dist")

    print("| work | role | instructions | allocations | task polls | system calls |")
    print("|---|---|---:|---:|---:|---:|")
    print("\n".join(row.line() for row in rows))
    if arguments.functions:
        print("\n".join(line for row in rows for line in row.functions(arguments.functions)))


if __name__ == "__main__":
    main()
