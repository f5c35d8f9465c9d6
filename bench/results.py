"""Measures this machine, and rewrites the performance page and the figures of the README.

Usage: python3 bench/results.py [--trial] [--pairs N] [--minutes N] [--brokers FILE]
                                QUORATE [ROW]...
       python3 bench/results.py --pages

QUORATE is a build of the profile `dist` or `pgo` with the feature `rivals`, and has libquorate.so
beside it. `rabbitmq-server` and `nats-server` must be on the PATH, and the machine must be idle.

With `--brokers`, the brokers run FILE, such as the command of a package. The load still comes from
QUORATE, so that no client of any broker has the advantage of a trained build.

A ROW is the name of a row or a table in bench/rows.py. The default is all rows. Each result is
saved in bench/results.json as soon as it is measured. A run of all rows keeps no earlier result.
If rows are named, the others keep theirs only if they are from the same programs and the same
machine. With `--minutes`, the rows that have not finished within that time are left out.

A row has five pairs of runs, or as many as `--pairs` says, after one that is discarded. With
`--trial` it has one, any profile is accepted, and nothing is saved.
`--pages` rewrites the pages from the saved results.
"""

import argparse
import hashlib
import json
import math
import os
import re
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import replace
from functools import cache, reduce
from operator import getitem
from pathlib import Path

import page
from isolated import set_mtu, use_veth
from long_link import LongLink, connected
from rows import (
    CPU,
    RATE,
    RIVALS,
    TABLES,
    UNCOMPRESSED,
    Metric,
    Other,
    Result,
    Row,
    Table,
)
from runner import CommandError, Json, Runner, temporary_runner

RECORDED = Path(__file__).with_suffix(".json")
PAIRS = 5
COMMAND_S_MAX = 1_200


def bench(runner: Runner, arguments: str, deadline: float) -> Json:
    seconds = min(COMMAND_S_MAX, deadline - time.monotonic())
    if seconds <= 0:
        raise CommandError("the time of --minutes is over")

    with runner.start(f"bench {arguments}") as process:
        try:
            output, _ = process.communicate(timeout=seconds)
        except subprocess.TimeoutExpired:
            raise CommandError(f"no result within {seconds:.0f} s") from None
        finally:
            process.terminate()
    if process.returncode != 0:
        raise CommandError(f"exit status {process.returncode}")

    report: Json = json.loads(output)
    return report


def no_value(metric: Metric, broker: str, results: Json) -> CommandError:
    seconds = results["duration_s"]
    return CommandError(
        f"{broker} has no {metric.name} in some run. The median run took {seconds:.2f} s, and a"
        " rate needs 1 s: lengthen the row in bench/rows.py"
    )


def value(report: Json, metric: Metric) -> float:
    path = metric.name.split(".")
    found: object = reduce(getitem, path, report if path[0] in report else report["results"])
    if not isinstance(found, int | float) or found <= 0:
        raise no_value(metric, "Quorate", report["results"])
    return found


def spread(values: list[float]) -> list[float]:
    ordered = [float(f"{value:.5g}") for value in sorted(values)]
    return [ordered[len(ordered) // 2], ordered[0], ordered[-1]]


def find(entries: list[Json], metric: Metric, broker: str, results: Json) -> Json:
    for entry in entries:
        if entry["metric"] == metric.name:
            return entry
    raise no_value(metric, broker, results)


def rival_runs(report: Json, rival: Json, metric: Metric) -> tuple[list[float], list[float]]:
    """The rival's value in each pair after the first, and Quorate's ratio to it."""
    entry = find(rival["figures"], metric, f"Quorate or {rival['name']}", rival["results"])
    ratios = entry["ratio"]["values"][1:]
    return [
        own / ratio for own, ratio in zip(repeated(report, metric), ratios, strict=True)
    ], ratios


def against_rival(report: Json, rival: Json, row: Row) -> Other:
    name, results = rival["name"], rival["results"]
    number = re.findall(r"\d+\.\d+\.\d+", rival["version"])[0]
    version = f"{RIVALS[name].product} {number}"

    if row.may_time_out and results["errors"]:
        return Other(version=version, value=None, ratio=[])
    for fault in ("errors", "lost", "duplicates"):
        if results[fault]:
            raise CommandError(f"{name}: {results[fault]} {fault}")

    values, ratios = rival_runs(report, rival, row.metric)
    other = Other(version=version, value=spread(values)[0], ratio=spread(ratios))
    if row.metric is RATE:
        other["cpu_us"] = spread(rival_runs(report, rival, CPU)[0])[0]
    return other


@cache
def alternate(
    runner: Runner,
    mtu: int,
    link: LongLink | None,
    commands: tuple[str, ...],
    pairs: int,
    deadline: float,
) -> list[list[Json]]:
    """The reports of each round. Rows that differ only in their metric share them."""
    set_mtu(mtu)
    rounds = []
    with ExitStack() as links:
        options = links.enter_context(connected(link)) if link else []
        whole = [" ".join([command, *options]) for command in commands]
        for number in range(pairs):
            step = -1 if number % 2 else 1
            rounds.append([bench(runner, command, deadline) for command in whole[::step]][::step])
    return rounds


def repeated(report: Json, metric: Metric) -> list[float]:
    """The value of each run of a command with `--repeat`, without the first."""
    values: list[float] = find(report["repeats"], metric, "Quorate", report["results"])["values"]
    return values[1:]


def against_itself(values: list[float], plain: list[float]) -> Other:
    ratios = [one / other for one, other in zip(values, plain, strict=True)]
    return Other(version="", value=spread(plain)[0], ratio=spread(ratios))


def command_of(table: Table, row: Row) -> str:
    if row.python:
        return f"python/bench.py {row.arguments}"

    against = f" --against {row.against}" if row.against else ""
    return table.command(f"{row.arguments} {row.change}".strip()) + against


@cache
def digest(*programs: str) -> str:
    """Tells apart the builds between two releases, which have the same version."""
    return hashlib.sha256(b"".join(Path(one).read_bytes() for one in programs)).hexdigest()[:16]


def have_same_origin(one: Result, other: Result) -> bool:
    return one["program"] == other["program"] and page.origin(one) == page.origin(other)


@cache
def describe(runner: Runner) -> Json:
    """A report with the machine and the build."""
    return runner.bench("pub --nodes 1 --rate 10 --warmup 0s --duration 100ms")


def builds(runner: Runner, brokers: Runner) -> str:
    tools = describe(brokers)["tool"], describe(runner)["tool"]
    served, load = (f"Quorate {one['version']}, profile `{one['cargo_profile']}`" for one in tools)
    return served if served == load else f"{served} (load generator: {load})"


@cache
def disk_rate(directory: Path) -> str:
    """Writes 512 MB, with a flush after each one."""
    block, blocks = os.urandom(1_000_000), 512
    with tempfile.TemporaryFile(dir=directory) as file:
        began = time.monotonic()
        for _ in range(blocks):
            file.write(block)
            file.flush()
            os.fdatasync(file)
        return f"{blocks / (time.monotonic() - began):.0f} MB/s"


def python_run(runner: Runner, brokers: Runner, row: Row) -> Json:
    library = Path(runner.program).with_name("libquorate.so")
    variables = f"PYTHONPATH={page.ROOT}/python/src QUORATE_LIBRARY={library}"
    program = f"env {variables} {sys.executable} {page.ROOT}/python/bench.py {row.arguments}"
    costs: Json = brokers.json(f"dev --quiet --base-port 0 -- {program}")[row.python]
    return costs


def measure(
    runner: Runner, brokers: Runner, table: Table, row: Row, pairs: int, deadline: float
) -> Result:
    command, metric = command_of(table, row), row.metric
    options = use_veth(table.mtu) if table.veth else []
    options.append(f"--broker-program {brokers.program}")

    def rounds(count: int, *commands: str) -> list[list[Json]]:
        whole = tuple(" ".join([one, *options]) for one in commands)
        load = replace(runner, in_memory=row.in_memory)
        return alternate(load, table.mtu, row.link, whole, count, deadline)

    others: dict[str, Other] = {}
    if row.python:
        set_mtu(table.mtu)
        runs = [python_run(runner, brokers, row) for _ in range(pairs + 1)][1:]
        values, cpu = [one["msgs_per_s"] for one in runs], [one["cpu_us"] for one in runs]
    elif row.against:
        # One command alternates the brokers, and starts their servers once.
        [[report]] = rounds(1, f"{command} --repeat {pairs + 1}")
        values = repeated(report, metric)
        others = {rival["name"]: against_rival(report, rival, row) for rival in report["rivals"]}
        cpu = repeated(report, CPU) if metric is RATE else []
        if row.uncompressed:
            [[plain]] = rounds(
                1, f"{table.command(row.arguments)} {UNCOMPRESSED} --repeat {pairs + 1}"
            )
            others["uncompressed"] = against_itself(values, repeated(plain, metric))
    else:
        separate = [table.command(row.arguments)] if row.change and not row.unchanged else []
        reports = rounds(1 if row.is_long else pairs + 1, command, *separate)[-pairs:]
        values = [value(one[0], metric) for one in reports]
        cpu = [value(one[0], CPU) for one in reports if metric is RATE]
        if row.change:
            unchanged = [value(one[-1], row.unchanged or metric) for one in reports]
            others["unchanged"] = against_itself(values, unchanged)

    host = describe(runner)["host"]
    result = Result(
        command=command,
        mtu=table.mtu,
        link=row.link_options(),
        machine=f"{host['cores']} cores of {host['cpu']}, {host['fs']}",
        build=builds(runner, brokers),
        program=digest(runner.program, brokers.program),
        runs=len(values),
        disk=disk_rate(runner.directory),
        value=spread(values),
        others=others,
    )
    if cpu:
        result["cpu_us"] = spread(cpu)[0]
    return result


def load() -> page.Results:
    """The recorded results, without those of rows that were changed or removed since."""
    recorded: page.Results = json.loads(RECORDED.read_text())
    rows = {
        row.name: (command_of(table, row), table.mtu, row.link_options())
        for table, row in choose([])
    }
    measured = {name: (one["command"], one["mtu"], one["link"]) for name, one in recorded.items()}
    return {name: one for name, one in recorded.items() if rows.get(name) == measured[name]}


def save(results: page.Results) -> None:
    rows = [f"{json.dumps(name)}: {json.dumps(results[name])}" for name in sorted(results)]
    RECORDED.write_text("{\n" + ",\n".join(rows) + "\n}\n")
    page.write(results)


def choose(names: list[str]) -> list[tuple[Table, Row]]:
    chosen = []
    rows = [(table, row) for table in TABLES for row in table.rows]
    for name in names:
        named = [(table, row) for table, row in rows if name in (table.name, row.name)]
        if not named:
            sys.exit(f"there is no row {name}; use {', '.join(row.name for _, row in rows)}")
        chosen += named
    return chosen or rows


def main() -> None:
    if sys.argv[1:] == ["--pages"]:
        page.write(load() or sys.exit("no saved result belongs to a row of bench/rows.py"))
        return

    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--trial", action="store_true")
    parser.add_argument("--pairs", type=int, choices=range(1, 101), default=PAIRS, metavar="N")
    parser.add_argument("--minutes", type=float, default=math.inf, metavar="N")
    parser.add_argument("--brokers", metavar="FILE")
    parser.add_argument("quorate")
    parser.add_argument("rows", nargs="*")
    arguments = parser.parse_args()
    chosen = choose(arguments.rows)
    if os.getpid() != 1:
        isolated = str(Path(__file__).with_name("isolated.py"))
        os.execv(sys.executable, [sys.executable, isolated, sys.executable, *sys.argv])

    deadline = time.monotonic() + 60 * arguments.minutes
    pairs = 1 if arguments.trial else arguments.pairs
    results = load() if arguments.rows else {}
    failed = []
    with (
        temporary_runner(arguments.quorate, echo=True) as runner,
        temporary_runner(arguments.brokers or arguments.quorate, echo=True) as brokers,
    ):
        for one in (runner, brokers):
            profile = describe(one)["tool"]["cargo_profile"]
            if profile not in ("dist", "pgo") and not arguments.trial:
                sys.exit(f"{one.program} has the profile `{profile}`; use --profile dist")

        for table, row in chosen:
            began = time.monotonic()
            try:
                result = measure(runner, brokers, table, row, pairs, deadline)
            except CommandError as error:
                failed.append(row.name)
                seconds = time.monotonic() - began
                print(f"{row.name} FAILED after {seconds:.0f} s: {error}", flush=True)
                continue

            results = {name: one for name, one in results.items() if have_same_origin(one, result)}
            results[row.name] = result
            if not arguments.trial:
                save(results)
            shown = "\n".join(page.lines(row, result))
            print(f"{row.name} took {time.monotonic() - began:.0f} s\n{shown}", flush=True)

    if failed:
        sys.exit(f"these rows were not measured; name them to try again: {' '.join(failed)}")


if __name__ == "__main__":
    main()
