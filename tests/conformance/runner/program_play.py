"""Plays one scenario of `programs.json` through one client; ../programs.md lists the steps."""

import json
import os
import re
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any
from uuid import uuid4

from runner.cluster import Cluster, Gateway
from runner.outage_play import LIBRARIES, StartDriver
from runner.process import DEADLINE_S, Failure, Process
from runner.scenario import SUITE

LANGUAGES = {**LIBRARIES, "cpp": "C++", "node": "Node"}
POLL_S = 0.2


@dataclass(frozen=True)
class ProgramScenario:
    name: str
    says: str
    steps: list[dict[str, Any]]
    # The clients that have no such program, each with the reason.
    lacking: dict[str, str] = field(default_factory=dict)
    # By default the name of the scenario.
    program: str = ""
    order: str = "none"
    own_cluster: bool = False

    def __str__(self) -> str:
        return f"programs/{self.name}"


def load_program_scenarios() -> list[ProgramScenario]:
    return [ProgramScenario(**each) for each in json.loads((SUITE / "programs.json").read_text())]


def _expect(count: Callable[[], int], is_right: Callable[[int], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not is_right(found := count()):
        if time.monotonic() > deadline:
            raise Failure(f"found {found}")
        time.sleep(POLL_S)


class ProgramPlay:
    """Each `do_` method is a step."""

    _program: Process

    def __init__(self, cluster: Cluster, start: StartDriver, name: str) -> None:
        self._cluster = cluster
        self._start = start
        self._name = name
        self._gateway = Gateway(cluster)
        self._jobs = 0

    def run(self, scenario: ProgramScenario, client: str) -> None:
        self._gateway.insist("PUT", f"topics/{self._name}", {"partitions": 1})
        self._gateway.insist("PUT", f"topics/{self._name}-results", {"partitions": 2})
        environment = self._cluster.environment | {"QUORATE_GROUP__ORDER": scenario.order}
        if client == "node":
            environment |= self._cluster.gateway_environment(0)

        self._program = self._start([scenario.program or scenario.name, self._name], environment)
        try:
            for step in scenario.steps:
                self._step(step)
        finally:
            self._program.kill()
            self._gateway.close()

    def _step(self, step: dict[str, Any]) -> None:
        (verb, argument), *rest = step.items()
        try:
            getattr(self, f"do_{verb}")(argument, **dict(rest))
        except Failure as failure:
            printed = self._program.errors()
            raise Failure(f"{json.dumps(step)}: {failure}; standard error: {printed!r}") from None

    def do_publish(self, values: list[str], times: int = 1) -> None:
        records = [{"value": value, "id": str(uuid4())} for value in values * times]
        self._gateway.insist("POST", f"topics/{self._name}/records", {"records": records})
        self._jobs += len(records)

    def do_kill_broker(self, broker: int) -> None:
        os.kill(self._cluster.brokers[broker]["pid"], signal.SIGKILL)

    def do_waits(self, where: str) -> None:
        if self._program.line(DEADLINE_S) != "waiting":
            raise Failure(f"the program does not wait {where}")

    def do_resume(self, after_ms: int) -> None:
        time.sleep(after_ms / 1000)
        self._program.write("")

    def do_ends(self, status: int) -> None:
        if (found := self._program.wait()) != status:
            raise Failure(f"the status is {found}")

    def do_prints(self, pattern: str, times: int | None = None) -> None:
        _expect(
            lambda: len(re.findall(pattern, self._program.errors())),
            lambda found: found > 0 if times is None else found == times,
        )

    def do_stored(self, least: int) -> None:
        def count() -> int:
            topic = self._gateway.insist("GET", f"topics/{self._name}-results")
            return sum(each["high_watermark"] or 0 for each in topic["partition_list"])

        _expect(count, lambda found: found >= least)

    def do_lag(self, expected: int) -> None:
        def count() -> int:
            # A program that is refused before it joins leaves all jobs.
            group = self._gateway.describe(self._name) or {"partitions": []}
            return int(group["partitions"][0]["lag"]) if group["partitions"] else self._jobs

        _expect(count, lambda found: found == expected)
