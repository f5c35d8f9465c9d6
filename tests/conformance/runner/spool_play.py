"""Plays one scenario of `spool.json` through one client."""

import json
import random
import socket
import subprocess
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from runner.cluster import Cluster, Gateway
from runner.process import DEADLINE_S, Failure
from runner.scenario import SUITE
from runner.spool_client import Open, Spool

# The clients that have a spool, and their titles.
CLIENTS = {
    "rust": "Rust",
    "c": "C",
    "asyncio": "Python asyncio",
    "blocking": "Python blocking",
    "pub": "`pub --spool`",
}
EXCEPTIONS = ("dropped", "rejected", "damaged", "maybe_repeated", "lost_by_cluster")


@dataclass(frozen=True)
class SpoolScenario:
    name: str
    says: str
    steps: list[dict[str, Any]]
    brokers: int = 1

    def __str__(self) -> str:
        return f"spool/{self.name}"


def load_spool_scenarios() -> list[SpoolScenario]:
    return [SpoolScenario(**each) for each in json.loads((SUITE / "spool.json").read_text())]


class SpoolPlay:
    """Each `do_` method is a step. The value of message N is N."""

    def __init__(self, cluster: Cluster, open_spool: Open, directory: Path, *, full: bool) -> None:
        self._cluster, self._open, self._directory, self._full = (
            cluster,
            open_spool,
            directory,
            full,
        )
        self._topic = directory.name
        self._programs: list[Spool] = []
        self._silent = socket.socket(type=socket.SOCK_DGRAM)
        self._silent.bind(("127.0.0.1", 0))

    def run(self, scenario: SpoolScenario) -> None:
        try:
            for step in scenario.steps:
                (name, value), *options = step.items()
                try:
                    getattr(self, f"do_{name}")(value, **dict(options))
                except Failure as failure:
                    raise Failure(f"{json.dumps(step)}: {failure}") from None
        finally:
            self._silent.close()
            for program in self._programs:
                program.kill()

    def _call(self, method: str, body: object = None) -> Any:
        gateway = Gateway(self._cluster)
        try:
            return gateway.insist(method, f"topics/{self._topic}", body)
        finally:
            gateway.close()

    def do_create(self, settings: Mapping[str, object]) -> None:
        self._call("PUT", settings)

    def do_open(self, network: str, settings: Mapping[str, str] | None = None) -> None:
        environment = dict(self._cluster.environment)
        for name, value in (settings or {}).items():
            environment[f"QUORATE_SPOOL__{name.upper()}"] = value
        if network == "offline":
            environment["QUORATE_CLIENT__SERVERS"] = f"127.0.0.1:{self._silent.getsockname()[1]}"
        self._programs.append(self._open(self._directory, self._topic, environment))
        expect(self._programs[-1].opened, "ok")

    def do_send(self, end: int, keys: int = 0, result: str = "ok") -> None:
        self._programs[-1].begin_send(end, keys)
        expect(self._programs[-1].result(), result)

    def do_drain(self, result: str, milliseconds: int = int(3000 * DEADLINE_S)) -> None:
        expect(self._programs[-1].drain(milliseconds), result)

    def do_end(self, how: str) -> None:
        getattr(self._programs.pop(), how)()

    def do_status(self, expected: Mapping[str, object], some: str = "") -> None:
        status = self._programs[-1].status()
        wanted = {**dict.fromkeys(EXCEPTIONS, 0), **expected}
        if some:
            wanted[some] = max(status[some], 1)
        expect({name: status[name] for name in wanted}, wanted)

    def do_damage(self, position: int) -> None:
        oldest = min(self._directory.glob("*.spool"))
        content = bytearray(oldest.read_bytes())
        content[position] ^= 1
        oldest.write_bytes(content)

    def do_crashes(self, size: Mapping[str, int], full: Mapping[str, int], keys: int) -> None:
        """Kills the program at random moments while it sends and forwards, and leaders too."""
        size = full if self._full else size
        kills, leaders = size["kills"], size["leaders"]
        for kill in range(1, kills + 1):
            self.do_open("online")
            self._programs[-1].begin_send(size["messages"] * kill // (kills + 1), keys)
            time.sleep(random.uniform(0, 0.3))
            if kill * leaders // kills > (kill - 1) * leaders // kills:
                self._cluster.crash(self._leader())
            self.do_end("kill")
        self.do_open("online")
        self.do_send(size["messages"], keys)

    def _leader(self) -> int:
        deadline = time.monotonic() + DEADLINE_S
        while time.monotonic() < deadline:
            described = self._cluster.run("topic", "describe", self._topic, "--json")
            partitions = json.loads(described.stdout or "{}").get("partition_list", [])
            if leaders := [each["leader"] for each in partitions if each["leader"]]:
                return int(random.choice(leaders))
        raise Failure("the topic has no leader")

    def do_stored(self, after: str) -> None:
        """The topic has every accepted message once and in order, except the first `after`."""
        status = self._programs[-1].status()
        arguments = ["sub", self._topic, "--from", "earliest", "--until", "tail", "--json"]
        read: subprocess.CompletedProcess[str] = self._cluster.run(*arguments)
        partitions: dict[int, list[int]] = {}
        for record in map(json.loads, read.stdout.splitlines()):
            partitions.setdefault(record["partition"], []).append(int(record["value"]))
        if any(values != sorted(values) for values in partitions.values()):
            raise Failure("a partition has its messages out of order")
        values = sorted(value for values in partitions.values() for value in values)
        expected = range(status.get(after, 0), status["accepted"])
        if values != list(expected):
            raise Failure(f"{len(values)} messages are stored, not {expected}: {read.stderr}")


def expect(found: object, expected: object) -> None:
    if found != expected:
        raise Failure(f"expected {expected}, got {found}")
