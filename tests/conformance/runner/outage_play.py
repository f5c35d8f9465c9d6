"""Plays one scenario of `outages.json` through one client."""

import json
import shutil
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from runner.cluster import Cluster, Gateway
from runner.process import DEADLINE_S, Failure, Process
from runner.scenario import SUITE
from runner.spool_play import CLIENTS

# The clients that have all of these objects, and their titles.
LIBRARIES = {name: title for name, title in CLIENTS.items() if name != "pub"}
OBJECTS = ("table", "requester", "subscription", "group", "producer", "spool")
# A client gives up after brokers have refused it for 30 s, and tries again every 10 s.
PATIENCE_S = 4 * DEADLINE_S

StartDriver = Callable[[Sequence[object], Mapping[str, str]], Process]


@dataclass(frozen=True)
class OutageScenario:
    name: str
    says: str
    steps: list[dict[str, Any]]
    own_cluster: bool = False

    def __str__(self) -> str:
        return f"outages/{self.name}"


def load_outage_scenarios() -> list[OutageScenario]:
    return [OutageScenario(**each) for each in json.loads((SUITE / "outages.json").read_text())]


class OutagePlay:
    """Each `during_` method is an outage. Every object has a topic of its own."""

    _driver: Process

    def __init__(self, cluster: Cluster, start: StartDriver, directory: Path) -> None:
        self._cluster, self._start, self._directory = cluster, start, directory
        self._name = directory.name
        self._value = 0

    def run(self, scenario: OutageScenario) -> None:
        self._create_topics()
        self._install(self._issue("first"))
        environment = dict(self._cluster.environment)
        for part in ("ca", "cert", "key"):
            file = self._directory / f"{part}.pem"
            environment[f"QUORATE_CLIENT__{part.upper()}_FILE"] = str(file)
        environment["QUORATE_CLIENT__RECONNECT_MS_MAX"] = "1000"
        self._driver = self._start([self._directory / "spool", f"{self._name}-"], environment)
        try:
            if self._driver.line(PATIENCE_S) != "ok":
                raise Failure(f"the objects are not opened: {self._driver.errors()}")
            self._check_objects((), ())
            for step in scenario.steps:
                try:
                    self._play(**step)
                except Failure as failure:
                    raise Failure(f"{json.dumps(step)}: {failure}") from None
        finally:
            self._driver.kill()

    def _play(self, outage: str, causes: Sequence[str] = (), may_end: Sequence[str] = ()) -> None:
        with getattr(self, f"during_{outage}")():
            if causes:
                self._call_until("table", causes, [str(self._value)])
        self._call_until("client", [str(self._value)], causes)
        self._check_objects(causes, may_end)

    def _check_objects(self, causes: Sequence[str], may_end: Sequence[str]) -> None:
        """Each object handles a new value. Until then, it fails only with one of `causes`."""
        earlier = ["none", *map(str, range(self._value + 1))]
        self._value += 1
        value = str(self._value)
        for name in ("table", "subscription", "group"):
            self._must("pub", f"{self._name}-{name}", value, "--key", "key")
        for name in OBJECTS:
            # A table lags for a moment, and a group may deliver a record again.
            outdated = {"table": earlier, "group": earlier[1:]}.get(name, [])
            final = [value, *causes] if name in may_end else [value]
            self._call_until(name, final, [*causes, *outdated])

    def _call_until(self, name: str, final: Sequence[str], meanwhile: Sequence[str]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while True:
            self._driver.write(f"{name}\t{self._value}")
            answer = self._driver.line(PATIENCE_S)
            if answer in final:
                return
            if answer not in meanwhile or time.monotonic() > deadline:
                raise Failure(f"the {name} answers {answer}, not one of {final}")
            time.sleep(0.2)

    def _must(self, *arguments: object) -> None:
        done = self._cluster.run(*map(str, arguments))
        if done.returncode != 0:
            raise Failure(f"quorate {arguments} has failed: {done.stderr}")

    def _create_topics(self) -> None:
        with closing(Gateway(self._cluster)) as gateway:
            for name in OBJECTS:
                storage = {"storage": "compacted"} if name == "table" else {}
                gateway.insist("PUT", f"topics/{self._name}-{name}", {"partitions": 1, **storage})

    def _issue(self, label: str, *options: str) -> Path:
        out, authority = self._directory / label, self._cluster.authority
        self._must("cert", "issue", "client", self._name, "--ca", authority, "--out", out, *options)
        return out

    def _install(self, issued: Path) -> None:
        for file in issued.iterdir():
            shutil.move(file, self._directory / file.name)

    @contextmanager
    def during_restart(self) -> Iterator[None]:
        self._cluster.crash(1)
        yield

    @contextmanager
    def during_expire(self) -> Iterator[None]:
        expired = self._issue("expired", "--ttl", "1s")
        time.sleep(2)
        self._install(expired)
        self._cluster.crash(1)
        yield
        self._install(self._issue("second"))

    @contextmanager
    def during_revoke(self) -> Iterator[None]:
        self._must("cert", "revoke", f"client/{self._name}")
        yield
        self._must("cert", "revoke", f"client/{self._name}", "--undo")

    @contextmanager
    def during_recreate(self) -> Iterator[None]:
        with closing(Gateway(self._cluster)) as gateway:
            for name in OBJECTS:
                gateway.insist("DELETE", f"topics/{self._name}-{name}")
        yield
        self._create_topics()
