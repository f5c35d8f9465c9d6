"""Members that are a process of `quorate work` or `quorate sub --group`."""

import itertools
import json
import select
import socket
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from runner.cluster import Gateway
from runner.member import Answer, Delivery, Joining, Member
from runner.process import DEADLINE_S, Failure, Process

HANDLER = Path(__file__).parent.parent / "drivers/handler.sh"
EXIT_STATUS = {"ack": 0, "nack": 1, "reject": 65}
POLL_S = 0.1


class CommandMember(Member):
    def __init__(self, command: Sequence[object], joining: Joining) -> None:
        self._joining = joining
        # A named member has the same id as its predecessor.
        self._others = set() if "member" in joining.settings else self._connected()
        self._process = Process(command, joining.cluster.environment)

    def _connected(self) -> set[str]:
        with closing(Gateway(self._joining.cluster)) as gateway:
            group = gateway.describe(self._joining.group) or {"members": []}
        return {member["id"] for member in group["members"] if member["connected"]}

    def join(self) -> None:
        # The command does not say when it has joined, so the group has to show it.
        deadline = time.monotonic() + DEADLINE_S
        while self._connected() <= self._others:
            self._process.check_running()
            if time.monotonic() > deadline:
                raise Failure(f"the command does not join: {self._process.errors()}")
            time.sleep(POLL_S)

    def publish_atomic(self, topic: str, letters: str, expect_end: int | None, ids: bool) -> str:
        command = ["pub", topic, "--atomic", "--stdin-lines"]
        if expect_end is not None:
            command += ["--expect-end", str(expect_end)]
        done = self._joining.cluster.run(*command, lines="\n".join(letters) + "\n")
        return "ok" if done.returncode == 0 else done.stderr

    def close(self) -> None:
        self._process.terminate()
        self._process.expect_success()

    def kill(self) -> None:
        self._process.kill()


def group_flags(settings: dict[str, str]) -> list[str]:
    return [f"--set=group.{name}={value}" for name, value in settings.items()]


class SubMember(CommandMember):
    """Acknowledges each record when it has printed it."""

    def __init__(self, quorate: Path, joining: Joining) -> None:
        command = [quorate, "sub", *joining.topics, "--json", "--group", joining.group]
        super().__init__([*command, *group_flags(joining.settings)], joining)

    def take(self, seconds: float) -> Delivery | None:
        line = self._process.line(seconds)
        return None if line is None else Delivery.from_json(json.loads(line))

    def answer(self, delivery: Delivery, answer: Answer) -> bool:
        if answer.name != "ack":
            raise NotImplementedError(answer.name)
        return True


class Handlers:
    """Each command that `work` starts connects to this object, and waits for its exit status."""

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._connections: dict[str, socket.socket] = {}
        self._receipts = map(str, itertools.count())
        # The last arguments of `work`.
        self.command = [str(HANDLER), str(self._listener.getsockname()[1])]

    def accept(self, seconds: float) -> Delivery | None:
        """The record of the next command; None if none starts in time, or if it was killed."""
        if not select.select([self._listener], [], [], seconds)[0]:
            return None
        handler, _ = self._listener.accept()
        handler.settimeout(DEADLINE_S)
        with handler.makefile() as lines:
            line = lines.readline()
        if not line.endswith("\n"):
            handler.close()
            return None

        receipt = next(self._receipts)
        self._connections[receipt] = handler
        topic, partition, offset, attempt, key, value, text, result_id = line[:-1].split("\t")
        headers = json.loads(text or "{}")
        place = (topic, int(partition), int(offset))
        return Delivery(receipt, *place, int(attempt), key, value, headers, result_id)

    def finish(self, receipt: str, answer: str) -> None:
        """Lets a command exit with the status of this answer."""
        with self._connections.pop(receipt) as handler:
            handler.sendall(b"%d\n" % EXIT_STATUS[answer])
            # The command has ended when its side is closed.
            handler.recv(1)

    def any_running(self) -> bool:
        """Whether one of the accepted commands still waits for its exit status."""
        connections = list(self._connections.values())
        ended = select.select(connections, [], [], 0)[0]
        return len(ended) < len(connections)

    def close(self) -> None:
        # Commands end with their connections.
        for connection in (self._listener, *self._connections.values()):
            connection.close()


class WorkMember(CommandMember):
    def __init__(self, quorate: Path, joining: Joining) -> None:
        self._handlers = Handlers()
        settings = dict(joining.settings)
        command = [quorate, "work", *joining.topics, "--group", joining.group]
        command += ["--order", settings.pop("order")]
        command += ["--parallel", settings.pop("in_flight_max", str(joining.holds))]
        command += [*group_flags(settings), "--", *self._handlers.command]
        super().__init__(command, joining)

    def take(self, seconds: float) -> Delivery | None:
        deadline = time.monotonic() + seconds
        while (delivery := self._handlers.accept(POLL_S)) is None:
            self._process.check_running()
            if time.monotonic() > deadline:
                return None
        return delivery

    def answer(self, delivery: Delivery, answer: Answer) -> bool:
        self._handlers.finish(delivery.receipt, answer.name)
        return True

    def stop(self) -> None:
        self._process.terminate()
        deadline = time.monotonic() + DEADLINE_S
        while "waiting for running commands" not in self._process.errors():
            if time.monotonic() > deadline:
                raise Failure(f"the command does not stop: {self._process.errors()}")
            time.sleep(POLL_S)

    def kill(self) -> None:
        super().kill()
        self._handlers.close()
