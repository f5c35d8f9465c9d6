"""Prints this checkout's speed beside the release's. A slow row fails nothing."""

import json
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

from last_release.processes import run_shown
from last_release.versions import ROOT, Version

PAIRS = 5
USUAL = "--nodes 3 --size 128B --duration 3s --warmup 500ms"
WORKLOADS = {
    "publish": "pub",
    "read": "sub --rate 0 --consumers 2 --reread --messages 1000000",
    "one in flight": "pub --in-flight 1",
    "queue": "queue --messages 0",
}
PYTHON_WAYS = "send", "send, id", "run", "blocking run"

# For each row, messages per second and the CPU time of a message in microseconds.
Figures = dict[str, tuple[float, float]]


def last_json(version: Version, work: Path, *arguments: object) -> Any:
    isolated = [sys.executable, ROOT / "bench/isolated.py", "--mtu", 1500]
    variables = {**version.python_variables, "XDG_CONFIG_HOME": work, "TMPDIR": work}
    with (work / "errors.log").open("a") as errors:
        output = run_shown(
            [*isolated, version.quorate, *arguments], variables, hidden="", stderr=errors
        )
    return json.loads(output.splitlines()[-1])


def bench(work: Path, row: str, version: Version) -> Figures:
    report = last_json(version, work, "bench", "--json", *f"{WORKLOADS[row]} {USUAL}".split())
    rate = report["results"]["msgs_per_s"]
    cores = sum(one["cpu_s"] / one["series"][-1]["t_s"] for one in report["processes"])
    # A run of less than a second has no rate.
    return {row: (rate, cores * 1e6 / rate)} if rate else {}


def python(work: Path, version: Version) -> Figures:
    program = [sys.executable, ROOT / "python/bench.py", "--json", "--count", 30_000]
    ways = last_json(version, work, "dev", "--quiet", "--base-port", 0, "--", *program)
    return {f"Python: {way}": (ways[way]["msgs_per_s"], ways[way]["cpu_us"]) for way in PYTHON_WAYS}


def spread(ratios: list[float]) -> str:
    return f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def compare(old: Version, new: Version, measure: Callable[[Version], Figures]) -> None:
    ratios: dict[str, list[list[float]]] = {}
    for pair in range(PAIRS):
        runs = {one.name: measure(one) for one in ((new, old) if pair % 2 else (old, new))}
        for row in filter(runs["old"].get, runs["new"]):
            both = zip(runs["new"][row], runs["old"][row], strict=True)
            ratios.setdefault(row, []).append([ours / theirs for ours, theirs in both])

    for row, pairs in ratios.items():
        rate, cpu = (spread(list(column)) for column in zip(*pairs, strict=True))
        print(f"{row:22}rate {rate}, CPU time {cpu}, {len(pairs)} pairs", flush=True)
    if not ratios:
        print("a row is missing, because its runs were too short for a rate")


def run(old: Version, new: Version, work: Path) -> None:
    probe = "bench pub --json --nodes 1 --rate 10 --warmup 0s --duration 100ms"
    profiles = [last_json(one, work, *probe.split())["tool"]["cargo_profile"] for one in (new, old)]
    print(f"new / old, with the profiles {' / '.join(profiles)}, an MTU of 1,500 and {USUAL}")
    if len(set(profiles)) > 1:
        print(
            "the profiles differ; to compare the code, pass the programs of "
            "`cargo build --release -p quorate-cli -p quorate-ffi`"
        )

    for row in WORKLOADS:
        compare(old, new, partial(bench, work, row))
    compare(old, new, partial(python, work))
