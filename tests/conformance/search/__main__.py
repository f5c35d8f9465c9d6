"""Searches the combinations of features for a difference between the product and its manual."""

import argparse
import os
import shlex
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from runner.cluster import data_directory
from runner.drivers import add_programs, built
from search.generate import generate
from search.known import FILE, KnownFailure, load_known_failures
from search.model.findings import Finding
from search.names import unnamed
from search.pairs import Pairs
from search.play import Result, play
from search.program import Program, parse
from search.real_stage import Equipment, RealStage
from search.shrink import shrink
from search.simulated_stage import SimulatedStage
from search.stage import Stage

COMMAND = "tests/conformance/search.sh"
# The seeds among which a run chooses those with the most new pairs, of each half.
CANDIDATES = 1500
# Further programs follow while a pair is missing, because a play can skip a step.
ROUNDS_MAX = 8
# Of a fault that shows in every second play, that many miss it in one of 65,000 runs.
PLAYS_OF_KNOWN_MAX = 16
SHRUNK_MAX = 2
CALLS_SHOWN = 20


def _program(text: str) -> Program:
    try:
        return parse(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(
            f"{error}\ntests/conformance/search.md has the steps"
        ) from None


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__)
    add = parser.add_argument
    add("programs", nargs="*", type=_program, metavar="PROGRAM", help="plays only these")
    add("--seed", type=int, default=CANDIDATES, help="half of the seeds begin here, and half at 0")
    add("--simulated", type=int, default=100, help="how many programs the simulator plays")
    add("--real", type=int, help="how many are real; by default until each pair has occurred")
    add("--client", help="with --real: only programs with this client")
    add("--shrink", type=float, default=180, metavar="SECONDS", help="for each failure")
    add("--jobs", type=int, default=12, help="programs at a time; real ones mostly wait")
    add("--aloud", action="store_true", help="prints each call of the given programs")
    add("--traces", type=Path, metavar="DIRECTORY", help="gets the calls of each failed program")
    add("--unrepaired", action="store_true", help="treats known failures as new ones")
    add("--simulator", type=Path, help="the test program `simulation`; without it, all are real")
    add_programs(parser)
    return parser.parse_args()


class Search:
    def __init__(self, arguments: argparse.Namespace, stack: ExitStack) -> None:
        self._arguments = arguments
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="search-"))
        data = stack.enter_context(tempfile.TemporaryDirectory(dir=data_directory()))
        self.equipment = Equipment(arguments, Path(directory), Path(data))
        self._real = ThreadPoolExecutor(arguments.jobs)
        self._simulated = ThreadPoolExecutor(min(arguments.jobs, os.cpu_count() or 1))
        for pool in self._real, self._simulated:
            stack.callback(pool.shutdown, cancel_futures=True)

        self.known = [] if arguments.unrepaired else load_known_failures()
        self.pairs = Pairs()
        self.played: Counter[bool] = Counter()
        self.met: Counter[str] = Counter()
        self.failed: list[Result] = []

    def _new_stage(self, program: Program) -> Stage:
        if not program.is_simulated:
            return RealStage(program, self.equipment)
        if self._arguments.simulator is None:
            sys.exit("a simulated program needs --simulator; see tests/conformance/search.md")
        return SimulatedStage(program, built(self._arguments.simulator), self.equipment.environment)

    def start(self, programs: Iterable[Program]) -> Iterator[Result]:
        """The plays begin at once."""
        plays = []
        for program in programs:
            if not program.is_simulated:
                self.equipment.prepare(program.chosen("client"))
            pool = self._simulated if program.is_simulated else self._real
            plays.append(pool.submit(play, program, self._new_stage))
        return (each.result() for each in plays)

    def new_findings(self, result: Result) -> list[Finding]:
        return [it for it in result.found if not any(known.explains(it) for known in self.known)]

    def count(self, results: Iterable[Result]) -> None:
        for result in results:
            self.pairs.count(result.occurred)
            self.played[result.program.is_simulated] += 1
            self.met.update(it.says for it in self.known if any(map(it.explains, result.found)))
            if self._arguments.aloud:
                print("\n".join(result.trace))
            if found := self.new_findings(result):
                self.failed.append(result)
                print(f"FAILED {shlex.quote(str(result.program))}")
                for finding in {each.rule: each for each in reversed(found)}.values():
                    print(f"    {finding}", flush=True)
                self._save(result)

    def _save(self, result: Result) -> None:
        """A real play may not fail again, so its last calls are also printed."""
        if not result.program.is_simulated and not self._arguments.aloud:
            end = result.trace.index(f"FOUND {self.new_findings(result)[0]}")
            print("\n".join(f"    {line[:200]}" for line in result.trace[:end][-CALLS_SHOWN:]))
        if directory := self._arguments.traces:
            kind = "simulated" if result.program.is_simulated else "real"
            directory.mkdir(parents=True, exist_ok=True)
            file = directory / f"{kind}-{result.program.seed}.txt"
            file.write_text("\n".join([str(result.program), *result.trace, ""]))
            print(f"    its calls: {file}", flush=True)

    def cover_pairs(self, seeds: list[range]) -> None:
        """Only real plays count, because only they have every client."""
        pools = [[generate(seed, is_simulated=False) for seed in half] for half in seeds]
        for _ in range(ROUNDS_MAX):
            self.count(self.start(self.pairs.choose(*pools)))

    def repaired(self) -> list[KnownFailure]:
        """The known failures whose programs no longer show them."""
        unseen = self.known
        for attempt in range(PLAYS_OF_KNOWN_MAX):
            programs = [replace(it.program, seed=it.program.seed + attempt) for it in unseen]
            results = zip(unseen, self.start(programs), strict=True)
            unseen = [it for it, result in results if not any(map(it.explains, result.found))]
        return unseen

    def shrink(self, result: Result) -> None:
        rule = self.new_findings(result)[0].rule
        deadline = time.monotonic() + self._arguments.shrink
        last = [result]

        def first_failing(programs: list[Program]) -> Program | None:
            if time.monotonic() > deadline:
                return None
            possible = [it for it in programs if self._arguments.simulator or not it.is_simulated]
            for each in list(self.start(possible)):
                if any(finding.rule == rule for finding in self.new_findings(each)):
                    last[0] = each
                    return each.program
            return None

        width = 2 if result.program.is_simulated else self._arguments.jobs
        program = shrink(result.program, first_failing, width)
        finding = next(each for each in self.new_findings(last[0]) if each.rule == rule)
        print(f"\nSHRUNK from {len(result.program.steps)} steps to {len(program.steps)}: {finding}")
        print(f"    {self._command_for(program)}", flush=True)

    def _command_for(self, program: Program) -> str:
        names = ["simulator"] if program.is_simulated else []
        names += ["broker", "library", "rust_driver"]
        paths = [f"--{name.replace('_', '-')}={getattr(self._arguments, name)}" for name in names]
        return shlex.join([COMMAND, *paths, "--aloud", str(program)])


def _halves(seed: int, count: int) -> list[range]:
    return [range(count // 2), range(seed, seed + count - count // 2)]


def _generated(seed: int, count: int, is_simulated: bool) -> list[Program]:
    return [generate(each, is_simulated) for half in _halves(seed, count) for each in half]


def run_all(search: Search, arguments: argparse.Namespace) -> list[str]:
    """Returns the problems besides failed programs."""
    problems = list(unnamed(search.equipment.quorate))
    print(f"seeds from 0, and from {arguments.seed}", flush=True)
    if arguments.simulator:
        search.count(search.start(_generated(arguments.seed, arguments.simulated, True)))
    else:
        print("NOT RUN: the simulated programs of the search need --simulator")

    if arguments.real is not None:
        programs = _generated(arguments.seed, arguments.real, is_simulated=False)
        chosen = [it for it in programs if not arguments.client or it.has(arguments.client)]
        search.count(search.start(chosen))
        return problems

    search.cover_pairs(_halves(arguments.seed, 2 * CANDIDATES))
    print("\n".join(search.pairs.report()))
    if search.pairs.missing:
        problems.append("some pairs did not occur; search/generate.py must make them more likely")
    return problems + [
        f"repaired, so remove it from {FILE.name}: {it.says}" for it in search.repaired()
    ]


def main() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    arguments, began = parse_arguments(), time.monotonic()
    with ExitStack() as stack:
        search = Search(arguments, stack)
        if arguments.programs:
            search.count(search.start(arguments.programs))
        problems = [] if arguments.programs else run_all(search, arguments)

        # One of each rule, and the simulated ones first, which repeat exactly.
        failed = sorted(search.failed, key=lambda result: result.program.is_simulated)
        by_rule = {search.new_findings(result)[0].rule: result for result in failed}
        is_wanted = arguments.shrink > 0 and not arguments.aloud
        for result in list(by_rule.values())[: SHRUNK_MAX * is_wanted]:
            search.shrink(result)

    for known in search.known:
        if search.met[known.says] or not arguments.programs:
            print(f"known failure, in {search.met[known.says]} programs: {known.says}")
    for problem in problems:
        print(problem)
    played, failed_count = search.played.total(), len(search.failed)
    print(
        f"search: {played - failed_count} passed, {failed_count} failed,"
        f" {search.played[True]} of them simulated, in {time.monotonic() - began:.0f} s"
    )
    return 1 if search.failed or problems else 0


if __name__ == "__main__":
    sys.exit(main())
