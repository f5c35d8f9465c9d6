"""Plays the scenarios through each client against real brokers."""

import argparse
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from runner import page
from runner.cluster import Cluster, data_directory
from runner.command_member import SubMember, WorkMember
from runner.drivers import (
    add_programs,
    built,
    compile_driver,
    prepare_driver,
    python_environment,
)
from runner.http_member import SocketMember, TakeMember
from runner.library_member import LibraryMember, start_node_member
from runner.member import Joining, Member
from runner.outage_play import (
    LIBRARIES,
    OutagePlay,
    OutageScenario,
    StartDriver,
    load_outage_scenarios,
)
from runner.play import Play
from runner.process import Failure, Process
from runner.program_play import LANGUAGES, ProgramPlay, ProgramScenario, load_program_scenarios
from runner.scenario import ROOT, SUITE, Client, Scenario, gaps, load_clients, load_scenarios
from runner.spool_client import CommandSpool, LibrarySpool, Open
from runner.spool_play import CLIENTS, SpoolPlay, SpoolScenario, load_spool_scenarios
from runner.wrong_clock import CLOCKS, WrongClock

Start = Callable[[Joining], Member]
AnyScenario = Scenario | SpoolScenario | OutageScenario | ProgramScenario

# They all call the `Group` of the Rust client, which plays each scenario in every order.
ON_RUST = ("c", "asyncio", "blocking", "work", "sub")


def parse_arguments(clients: list[Client]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/conformance/run", description=__doc__)
    add = parser.add_argument
    add("filters", nargs="*", metavar="TEXT", help="only scenarios whose FILE/NAME/ORDER has this")
    names = {*(each.name for each in clients), *CLIENTS, *LANGUAGES}
    add("--client", action="append", choices=sorted(names), help="only this one")
    add_programs(parser)
    add("--jobs", type=int, default=6, help="scenarios of each client at a time")
    add("--repeat", type=int, default=1, help="play each so often, to find rare failures")
    add("--clock", choices=CLOCKS, help="of the clients; by default the plays take turns")
    add("--seed", type=int, default=0, help=f"chooses the one order of {', '.join(ON_RUST)}")
    add("--all-orders", action="store_true", help="these play every order, as with TEXT")
    add("--full", action="store_true", help="spool/crashes at its full size, which takes minutes")
    add("--verbose", action="store_true", help="also print each scenario that passes")
    add("--check", action="store_true", help="only check the coverage and its page")
    return parser.parse_args()


def prepare_process(
    kind: str, client: str, arguments: argparse.Namespace, directory: Path
) -> StartDriver:
    driver, own = prepare_driver(kind, client, arguments, directory)
    return lambda words, environment: Process([*driver, *words], {**environment, **own})


def prepare_spool(client: str, arguments: argparse.Namespace, directory: Path) -> Open:
    """Builds what the client needs. Returns the function that opens a spool with it."""
    if client == "pub":
        return partial(CommandSpool, built(arguments.broker))
    driver, own = prepare_driver("spool", client, arguments, directory)

    def open_spool(spool: Path, topic: str, environment: Mapping[str, str]) -> LibrarySpool:
        return LibrarySpool(driver, spool, topic, {**environment, **own})

    return open_spool


def prepare(client: str, arguments: argparse.Namespace, directory: Path) -> Start:
    """Builds what the client needs. Returns the function that starts one of its members."""
    match client:
        case "rust":
            return partial(LibraryMember, [built(arguments.rust_driver)], {})
        case "c":
            driver = compile_driver("driver.c", arguments, directory, "-pthread")
            return partial(LibraryMember, [driver], {"LD_LIBRARY_PATH": str(directory)})
        case "asyncio" | "blocking":
            python = [sys.executable, SUITE / "drivers/driver.py", client]
            return partial(LibraryMember, python, python_environment(arguments, directory))
        case "node":
            subprocess.run([ROOT / "node/build.sh"], check=True)
            return start_node_member
        case "work" | "sub":
            return partial(WorkMember if client == "work" else SubMember, built(arguments.broker))
        case _:
            return {"http": TakeMember, "websocket": SocketMember}[client]


def play_all(plays: list[tuple[AnyScenario, str]], arguments: argparse.Namespace) -> int:
    """Returns how many have failed."""
    with ExitStack() as stack:
        temporary = partial(tempfile.TemporaryDirectory, prefix="conformance-")
        directory = Path(stack.enter_context(temporary()))
        data = Path(stack.enter_context(temporary(dir=data_directory())))
        clients = {client for _, client in plays}
        of_spools = {client for it, client in plays if isinstance(it, SpoolScenario)}
        of_groups = {client for it, client in plays if isinstance(it, Scenario)}
        of_outages = {client for it, client in plays if isinstance(it, OutageScenario)}
        of_programs = {client for it, client in plays if isinstance(it, ProgramScenario)}
        drivers = {it: prepare_process("outage", it, arguments, directory) for it in of_outages}
        programs = {it: prepare_process("program", it, arguments, directory) for it in of_programs}
        opens = {client: prepare_spool(client, arguments, directory) for client in of_spools}
        starts = {client: prepare(client, arguments, directory) for client in of_groups}
        quorate = built(arguments.broker)
        wrong_clock = WrongClock(directory)
        new_cluster = partial(Cluster, quorate, wrong_clock.for_older_certificates())
        # One broker for all would be busy with hundreds of topics and groups, in a debug build.
        shared = {}
        for client in clients:
            shared[client] = new_cluster(data / client, 1)
            stack.callback(shared[client].stop)
        cancelled = threading.Event()

        def play(number: int, scenario: AnyScenario, client: str) -> tuple[bool, str]:
            if cancelled.is_set():
                return False, ""
            began, cluster = time.monotonic(), shared[client]
            clock = arguments.clock or list(CLOCKS)[number % len(CLOCKS)]
            try:
                if isinstance(scenario, OutageScenario):
                    if scenario.own_cluster:
                        cluster = new_cluster(data / str(number), 1, "100ms")
                elif isinstance(scenario, ProgramScenario):
                    if scenario.own_cluster:
                        cluster = new_cluster(data / str(number), 1)
                elif scenario.brokers > 1:
                    respawn = "100ms" if isinstance(scenario, SpoolScenario) else "0"
                    cluster = new_cluster(data / str(number), scenario.brokers, respawn)

                seen = cluster.with_variables(wrong_clock.variables(clock))
                if isinstance(scenario, OutageScenario):
                    OutagePlay(seen, drivers[client], data / f"outage-{number}").run(scenario)
                elif isinstance(scenario, ProgramScenario):
                    ProgramPlay(seen, programs[client], f"p{number}").run(scenario, client)
                elif isinstance(scenario, SpoolScenario):
                    spool = data / f"spool-{number}"
                    SpoolPlay(seen, opens[client], spool, full=arguments.full).run(scenario)
                else:
                    Play(scenario, seen, starts[client], f"p{number}-").run(cancelled.is_set)
            except Failure as failure:
                return False, f"FAILED {scenario} --client {client} --clock {clock}\n    {failure}"
            finally:
                if cluster is not shared[client]:
                    cluster.stop()
            return True, f"ok {time.monotonic() - began:5.1f} s {scenario} --client {client}"

        threads = {client: ThreadPoolExecutor(arguments.jobs) for client in clients}
        for pool in threads.values():
            stack.callback(pool.shutdown)
        stack.callback(cancelled.set)
        running = [threads[it[1]].submit(play, number, *it) for number, it in enumerate(plays)]
        failed = 0
        for each in as_completed(running):
            passed, line = each.result()
            failed += not passed
            if arguments.verbose or not passed:
                print(line, flush=True)
        return failed


def in_one_order(plays: list[tuple[Scenario, str]], seed: int) -> list[tuple[Scenario, str]]:
    """Leaves the clients of `ON_RUST` one order of each scenario, and different ones."""
    orders: dict[tuple[str, str], list[Scenario]] = {}
    for scenario, client in plays:
        orders.setdefault((f"{scenario.file}/{scenario.name}", client), []).append(scenario)

    kept = []
    for (name, client), variants in orders.items():
        if client in ON_RUST:
            first = random.Random(f"{seed} {name}").randrange(len(variants))
            kept.append((variants[(first + ON_RUST.index(client)) % len(variants)], client))
        else:
            kept += [(variant, client) for variant in variants]
    return kept


def main() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    began = time.monotonic()
    scenarios, clients = load_scenarios(), load_clients()
    arguments = parse_arguments(clients)
    problems = list(gaps(scenarios, clients))
    if not page.is_fresh(scenarios, clients):
        problems += ["tests/conformance/coverage.md is stale: run cargo xtask generate clients"]
    for problem in problems:
        print(problem)
    if arguments.check:
        return 1 if problems else 0

    chosen = [
        (scenario, client)
        for scenario in scenarios
        if any(text in str(scenario) for text in arguments.filters or [""])
        for client in clients
        if client.name in (arguments.client or [client.name])
    ]
    possible = [(client.adapt(it), client.name) for it, client in chosen if not client.reasons(it)]
    impossible = len(chosen) - len(possible)
    has_all_orders = arguments.all_orders or arguments.filters
    plays: list[tuple[AnyScenario, str]]
    plays = [*(possible if has_all_orders else in_one_order(possible, arguments.seed))]
    plays += [
        (scenario, client)
        for scenario in load_spool_scenarios()
        if any(text in str(scenario) for text in arguments.filters or [""])
        for client in CLIENTS
        if client in (arguments.client or CLIENTS)
    ]
    plays += [
        (scenario, client)
        for scenario in load_program_scenarios()
        if any(text in str(scenario) for text in arguments.filters or [""])
        for client in LANGUAGES
        if client in (arguments.client or LANGUAGES) and client not in scenario.lacking
    ]
    # First, because they mostly wait.
    plays[:0] = [
        (scenario, client)
        for scenario in load_outage_scenarios()
        if any(text in str(scenario) for text in arguments.filters or [""])
        for client in LIBRARIES
        if client in (arguments.client or LIBRARIES)
    ]
    if not plays:
        sys.exit("these clients can play no such scenario; see tests/conformance/coverage.md")
    failed = play_all(plays * arguments.repeat, arguments)
    print(
        f"conformance: {len(plays) * arguments.repeat - failed} passed, {failed} failed,"
        f" {impossible} not possible, in {time.monotonic() - began:.0f} s"
    )
    return 1 if failed or problems else 0


if __name__ == "__main__":
    sys.exit(main())
