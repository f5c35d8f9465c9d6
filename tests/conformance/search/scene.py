"""What the parts of a play share: the stage, the model, and the names of topics and callers."""

import math
from collections.abc import Callable

from search.model.findings import Findings
from search.model.group import BACKOFF_S, Group
from search.model.records import Record, Seen
from search.model.topic import Topic
from search.program import Program
from search.stage import Application, Caller, Exited, Refusal, Stage

TOPIC, LETTERS, REPLIES, GROUP = "jobs", "failed", "replies", "billing"
WRITER, READER, OTHER_READER, NOBODY = "shop", "billing", "audit", "nobody"
SHORT_RETENTION_S = 15
# How long the play waits for what must happen. That covers a delivery timeout of 30 s, or a session
# of 10 s with the further wait of a crashed member's records, or the lease of an HTTP worker.
PATIENCE_S = 40.0
# How long a reader waits for records before the play turns to the next one.
POLL_S = 0.1

_ORDERS = {"partition-order": "partition", "no-order": "none", "key-order": "key"}


def records_in(reply: list[str]) -> list[tuple[str, Seen]]:
    """The records of a line `records`, each with its handle."""
    rows = [field.split(",") for field in reply[1:] if field]
    return [
        (handle, Seen((int(partition), int(offset)), key, value, publisher))
        for handle, _, partition, offset, _, key, value, publisher in rows
    ]


class Scene:
    def __init__(self, program: Program, stage: Stage, findings: Findings) -> None:
        self.program = program
        self.stage = stage
        self.findings = findings
        self.order = _ORDERS[program.chosen("order")]
        self.has_group = False
        # Serves the members while another caller waits.
        self.serve: Callable[[], None] = lambda: stage.sleep(POLL_S)
        self.forget_records(program.partitions)

    def forget_records(self, partitions: int) -> None:
        """The cluster has its topic and group, and no records."""
        has = self.program.has
        self.topic = Topic(
            self.findings,
            partitions,
            is_compacted=has("compacted"),
            stores_publisher=has("store-publisher"),
            retention=SHORT_RETENTION_S if has("short-retention") else math.inf,
        )
        self.group = Group(self.findings, self.topic, self.order, has("manual-commit"))

    @property
    def now(self) -> float:
        return self.stage.now()

    def trace(self, text: str) -> None:
        self.findings.trace.append(f"{self.now:7.2f} {text}")

    def caller(self, application: str, number: int = 0) -> Caller:
        has_instances = self.program.has("several-certificates")
        return Caller(application, "ab"[number % 2] if has_instances else "")

    def group_settings(self) -> list[str]:
        settings = [f"order={self.order}", f"retry_backoff_ms={round(BACKOFF_S * 1000)}"]
        if self.program.has("dead-letters"):
            settings += [f"dead_letter={LETTERS}", "retry_attempts_max=0"]
        return settings

    def open(self, machine: str, caller: Caller, *arguments: str) -> Application:
        application = self.stage.start(machine, caller, *arguments)
        try:
            self.reply(application, f"{machine} opens")
        except Refusal:
            application.kill()
            raise
        return application

    def call(self, application: Application, *fields: str) -> list[str]:
        """Raises `Refusal`. No member is served meanwhile."""
        application.write(*fields)
        return self.reply(application, " ".join(fields))

    def call_beside_members(self, application: Application, *fields: str) -> list[str]:
        application.write(*fields)
        deadline = self.now + 2 * PATIENCE_S
        reply = application.read(4 * POLL_S)
        while reply is None and self.now < deadline:
            self.serve()
            reply = application.read(0)
        return self._checked(reply, " ".join(fields))

    def reply(self, application: Application, what: str) -> list[str]:
        return self._checked(application.read(2 * PATIENCE_S), what)

    def _checked(self, reply: list[str] | None, what: str) -> list[str]:
        if reply is None:
            raise self.findings.give_up("hang", f"`{what}` does not return")
        if any(reply[1:]) or reply[0] != "records":
            self.trace(f"  {what} -> {' '.join(reply)}")
        if reply[0] == "error":
            raise Refusal(reply[1], f"in `{what}`: {' '.join(reply[3:])}", reply[2])
        return reply

    def end(self, application: Application, how: str) -> Exited:
        application.write("end", how)
        try:
            reply = application.read(2 * PATIENCE_S)
        except Exited as exited:
            self.trace(f"  end {how} -> {exited}")
            return exited
        raise self.findings.give_up("hang", f"`end {how}` gives {reply} and does not end")

    def operate(self, verb: str, *arguments: str) -> list[str]:
        result = self.stage.operate(verb, *arguments)
        self.trace(f"  {verb} {' '.join(arguments)} -> {' '.join(result)}")
        return result

    def audit(self) -> None:
        self.topic.audit(self.stage.log(TOPIC), self.now)

    def learn(self, seen: Seen) -> Record:
        # The log also has the headers, and the records before this one.
        if seen.place not in self.topic.records:
            self.audit()
        return self.topic.learn(seen, self.now)

    def serve_until(self, holds: Callable[[], bool], seconds: float = PATIENCE_S) -> bool:
        deadline = self.now + seconds
        while not holds():
            if self.now > deadline:
                return False
            for _ in range(4):
                self.serve()
        return True
