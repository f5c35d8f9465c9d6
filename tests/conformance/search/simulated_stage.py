"""Plays in the simulator; tests/simulation/stage has the other end."""

import json
from pathlib import Path

from runner.process import Failure, Process
from search.model.records import Seen
from search.program import Program
from search.stage import Application, Caller, Exited, Refusal, Stage, clock_offset, seen_in_json

# Real time for one command, which only a simulator that hangs needs.
COMMAND_S = 600.0


def _milliseconds(seconds: float) -> str:
    return str(max(1, round(seconds * 1000)))


class SimulatedStage(Stage):
    def __init__(self, program: Program, simulator: Path, environment: dict[str, str]) -> None:
        super().__init__(program)
        self._process = Process([simulator, "--stage"], environment)
        self._elapsed = 0.0
        self._hibernated = 0
        self._clients_offset = clock_offset(program, "clients")
        self.machines: set[str] = set()
        access = "open" if program.has("open") else "closed"
        self.call("cluster", program.seed, self.brokers, access, clock_offset(program, "broker"))

    def call(self, *fields: object) -> list[str]:
        """Returns the fields of the reply, without its time."""
        try:
            self._process.write("\t".join(map(str, fields)))
            line = self._process.line(COMMAND_S)
        except Failure as failure:
            raise Refusal("-", f"the simulator: {failure}") from None
        if line is None:
            raise Refusal("-", f"the simulator hangs in {fields}")

        kind, elapsed_ms, *rest = line.split("\t")
        self._elapsed = int(elapsed_ms) / 1000
        if kind in ("error", "broken"):
            raise Refusal(rest[0], " ".join(rest[1:]))
        return [kind, *rest]

    def now(self) -> float:
        return self._elapsed + self._hibernated

    def sleep(self, seconds: float) -> None:
        self.call("sleep", _milliseconds(seconds))

    def principal(self, caller: Caller) -> str:
        return "/".join(filter(None, ["client", caller.application, caller.instance]))

    def start(self, machine: str, caller: Caller, *arguments: str) -> Application:
        self.call("start", machine, self.principal(caller), self._clients_offset)
        self.machines.add(machine)
        return _SimulatedApplication(self, machine)

    def spool_directory(self, machine: str) -> str:
        return "/spool"

    def operate(self, verb: str, *arguments: str) -> list[str]:
        return self.call(verb, *arguments)[1:]

    def log(self, topic: str) -> list[Seen]:
        return [seen_in_json(json.loads(record)) for record in self.operate("log", topic)]

    def kill_broker(self, broker: int) -> None:
        self.call("kill_broker", broker)

    def start_broker(self, broker: int) -> None:
        self.call("start_broker", broker)

    def freeze(self, seconds: float) -> None:
        self.call("freeze", _milliseconds(seconds))

    def jump(self, seconds: int) -> None:
        self._clients_offset += seconds
        for machine in sorted(self.machines):
            self.call("jump", machine, seconds)

    def hibernate(self, seconds: int) -> None:
        self.call("hibernate", seconds)
        self._hibernated += seconds

    def finish(self) -> None:
        self.call("finish")

    def close(self) -> None:
        self._process.kill()


class _SimulatedApplication(Application):
    def __init__(self, stage: SimulatedStage, machine: str) -> None:
        self._stage = stage
        self._machine = machine

    def write(self, *fields: str) -> None:
        self._stage.call("write", self._machine, *fields)

    def read(self, seconds: float) -> list[str] | None:
        kind, *fields = self._stage.call("read", self._machine, _milliseconds(seconds))
        if kind == "ended":
            self._stage.machines.discard(self._machine)
            raise Exited(int(fields[0]), " ".join(fields[1:]))
        return fields if kind == "line" else None

    def kill(self) -> None:
        if self._machine in self._stage.machines:
            self._stage.machines.remove(self._machine)
            self._stage.call("kill", self._machine)
