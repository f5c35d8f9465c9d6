"""Plays with real processes: brokers, the applications of any client, and the command."""

import argparse
import http.client
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from runner.cluster import IDLE_MAX_S
from runner.drivers import built, prepare_driver
from runner.process import DEADLINE_S, Failure, Process
from runner.scenario import SUITE
from runner.wrong_clock import Clock, WrongClock
from search.brokers import ADMINISTRATOR, Brokers, token_of
from search.certificates import Certificates, principal_of
from search.commands import command_of
from search.model.records import Seen
from search.program import Program
from search.stage import Application, Caller, Exited, Refusal, Stage, clock_offset, seen_in_json

Driver = tuple[list[object], dict[str, str]]


class Equipment:
    """What all real stages of a run share."""

    def __init__(self, arguments: argparse.Namespace, directory: Path, data: Path) -> None:
        self.quorate = built(arguments.broker)
        self.data = data
        self.wrong_clock = WrongClock(directory)
        self.certificates = Certificates(self.quorate, directory, self.wrong_clock)
        self.tls = ssl.create_default_context(cafile=self.certificates.ca_file)

        inherited = os.environ.items()
        self.environment = {key: text for key, text in inherited if not key.startswith("QUORATE_")}
        self.environment["XDG_CONFIG_HOME"] = str(directory / "config")
        self._arguments = arguments
        self._directory = directory
        self.drivers: dict[str, Driver] = {}

    def prepare(self, client: str) -> None:
        """Python has two interfaces."""
        for name in {"python": ["asyncio", "blocking"]}.get(client, [client]):
            if name not in self.drivers:
                self.drivers[name] = self._driver(name)

    def _driver(self, name: str) -> Driver:
        if name not in ("http", "command"):
            return prepare_driver("application", name, self._arguments, self._directory)
        variables = {"PYTHONPATH": str(SUITE), "QUORATE_BIN": str(self.quorate)}
        variables["PYTHONPYCACHEPREFIX"] = str(self._directory / "bytecode")
        variables["PYTHONDONTWRITEBYTECODE"] = ""
        return [sys.executable, SUITE / f"drivers/application_{name}.py"], variables


class _RealApplication(Application):
    def __init__(self, process: Process) -> None:
        self.process = process

    def _exited(self) -> Exited:
        return Exited(self.process.wait(), self.process.errors())

    def write(self, *fields: str) -> None:
        try:
            self.process.write("\t".join(fields))
        except Failure:
            raise self._exited() from None

    def read(self, seconds: float) -> list[str] | None:
        try:
            line = self.process.line(seconds)
        except Failure:
            raise self._exited() from None
        return None if line is None else line.split("\t")

    def kill(self) -> None:
        self.process.kill()


class RealStage(Stage):
    def __init__(self, program: Program, equipment: Equipment) -> None:
        super().__init__(program)
        self._program = program
        self._equipment = equipment
        self._identity = program.chosen("identity")
        self._directory = Path(tempfile.mkdtemp(dir=equipment.data))
        self._began = time.monotonic()
        self._applications: dict[str, _RealApplication] = {}
        self._connections: dict[int, http.client.HTTPSConnection] = {}
        self._last_request = 0.0
        self._moves = 0

        self._clients_clock = self._clock("clients", clock_offset(program, "clients"))
        offsets = [*[0] * (self.brokers - 1), clock_offset(program, "broker")]
        self._clocks = [self._clock(f"broker-{at}", offset) for at, offset in enumerate(offsets)]
        self._cluster = self._new_cluster()

    def _clock(self, name: str, offset: int) -> Clock:
        clock = self._equipment.wrong_clock.new(self._directory / f"{name}.s", offset)
        if not offset and self._program.planned_values().isdisjoint(["jump", "hibernation"]):
            clock.variables.clear()
        return clock

    def _new_cluster(self) -> Brokers:
        equipment, directory = self._equipment, self._directory / f"cluster-{self._moves}"
        environments = [equipment.environment | clock.variables for clock in self._clocks]
        cluster = Brokers(
            self._program, equipment.quorate, equipment.certificates, directory, environments
        )
        try:
            cluster.start(cluster.all(), "--init")
        except Refusal:
            cluster.close()
            raise
        return cluster

    def _environment(self, caller: Caller | None) -> dict[str, str]:
        cluster, equipment = self._cluster, self._equipment
        servers = [cluster.address(broker, "client") for broker in cluster.all()]
        gateways = [f"https://{cluster.address(broker, 'gateway')}" for broker in cluster.all()]
        return {
            **equipment.environment,
            **equipment.certificates.variables(self._identity, caller),
            "QUORATE_CLIENT__SERVERS": ",".join(servers),
            "QUORATE_GATEWAY_URL": ",".join(gateways),
            "QUORATE_CLIENT__CONNECT_TIMEOUT_MS": f"{DEADLINE_S:.0f}s",
            "QUORATE_CLIENT__REQUEST_TIMEOUT_MS": f"{DEADLINE_S:.0f}s",
        }

    def now(self) -> float:
        return time.monotonic() - self._began

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def principal(self, caller: Caller) -> str:
        return principal_of(self._identity, caller)

    def start(self, machine: str, caller: Caller, *arguments: str) -> Application:
        client = self._program.chosen("client")
        if client == "python":
            client = "asyncio" if self._program.partitions % 2 else "blocking"
        command, variables = self._equipment.drivers[client]
        environment = self._environment(caller) | variables | self._clients_clock.variables

        if machine in self._applications:
            self._applications[machine].kill()
        self._applications[machine] = _RealApplication(Process([*command, *arguments], environment))
        return self._applications[machine]

    def spool_directory(self, machine: str) -> str:
        return str(self._directory / f"spool-{self._moves}-{machine}")

    def _run(self, *words: object) -> str:
        command = [str(self._equipment.quorate), *map(str, words)]
        done = subprocess.run(
            command,
            env=self._environment(None),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode != 0:
            code = re.search(r"QRT-\w{4}", done.stderr)
            raise Refusal(code[0] if code else "-", f"{command[1:]}: {done.stderr.strip()}")
        return done.stdout

    def operate(self, verb: str, *arguments: str) -> list[str]:
        # A play asks these again and again, and a request costs less than a command.
        if verb == "lag":
            partitions = self._insist(f"groups/{arguments[0]}")["partitions"]
            return [str(sum(partition["lag"] for partition in partitions))]
        if verb == "parked":
            records = self._insist(f"groups/{arguments[0]}/aside")["records"]
            return [f"{record['partition']},{record['offset']}" for record in records]

        self._run(*command_of(verb, *arguments))
        return []

    def allow(self, rules: list[tuple[str, str, str]]) -> None:
        file = self._directory / "rules.toml"
        rule = '[[rule]]\nallow = "{}"\nto = ["{}"]\non = ["{}"]\n'
        file.write_text("".join(rule.format(*each) for each in rules))
        self._run("acl", "apply", file)

    def log(self, topic: str) -> list[Seen]:
        records: list[Seen] = []
        query = ""
        while True:
            page = self._insist(f"topics/{topic}/records?until=tail{query}")
            records += map(seen_in_json, page["records"])
            if page["next"] is None:
                return records
            query = f"&cursor={page['next']}"

    def _insist(self, path: str) -> Any:
        """Repeats a request while a partition has no leader, or the gateway does not answer."""
        deadline = self.now() + DEADLINE_S
        while True:
            try:
                return self.request_as(ADMINISTRATOR, self._cluster.running()[0], path)
            except Refusal as refusal:
                if refusal.code not in ("-", "503", "504") or self.now() > deadline:
                    raise
                time.sleep(0.1)

    def request_as(self, token: str, broker: int, path: str, body: object = None) -> Any:
        if self.now() - self._last_request > IDLE_MAX_S:
            self._disconnect()
        self._last_request = self.now()
        if broker not in self._connections:
            address, tls = self._cluster.address(broker, "gateway"), self._equipment.tls
            connection = http.client.HTTPSConnection(address, timeout=2 * DEADLINE_S, context=tls)
            self._connections[broker] = connection

        headers = {"Authorization": f"Bearer {token_of(token)}", "Content-Type": "application/json"}
        method, text = ("GET", None) if body is None else ("POST", json.dumps(body).encode())
        try:
            self._connections[broker].request(method, f"/v1/{path}", text, headers)
            response = self._connections[broker].getresponse()
            answer = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            self._connections.pop(broker).close()
            raise Refusal("-", f"{method} {path}: {error!r}") from None
        if response.status != 200:
            raise Refusal(str(response.status), f"{method} {path}: {answer}")
        return json.loads(answer)

    def _disconnect(self) -> None:
        while self._connections:
            self._connections.popitem()[1].close()

    def kill_broker(self, broker: int) -> None:
        self._disconnect()
        self._cluster.kill(broker)

    def start_broker(self, broker: int) -> None:
        self._cluster.start([broker])

    def freeze(self, seconds: float) -> None:
        self._cluster.freeze(seconds)

    def jump(self, seconds: int) -> None:
        self._clients_clock.advance(seconds)

    def hibernate(self, seconds: int) -> None:
        self._cluster.await_thaw()
        self._signal_applications(signal.SIGSTOP)
        for broker in self._cluster.running():
            self.kill_broker(broker)

        for clock in self._clients_clock, *self._clocks:
            clock.advance(seconds)
        self._began -= seconds
        self._cluster.start(self._cluster.all())
        self._signal_applications(signal.SIGCONT)

    def _signal_applications(self, number: int) -> None:
        for application in self._applications.values():
            application.process.send_signal(number)

    def move(self, how: str) -> None:
        self._cluster.await_thaw()
        self._moves += 1
        saved = self._directory / f"{how}-{self._moves}"
        if how == "export":
            saved.write_text(self._run("cluster", "export", "--rules"))
            self._run("apply", "--check", saved)
        else:
            self._run("backup", "create", saved)

        self._cluster.check()
        self._disconnect()
        self._cluster.close()
        self._cluster = self._new_cluster()
        if how == "export":
            self._run("apply", "--yes", saved)
        else:
            self._run("backup", "restore", "--rules", "--yes", saved)

    def finish(self) -> None:
        self._cluster.check()

    def close(self) -> None:
        for application in self._applications.values():
            application.kill()
        self._disconnect()
        self._cluster.close()
        # The children of a killed application may still write to its spool.
        shutil.rmtree(self._directory, ignore_errors=True)
