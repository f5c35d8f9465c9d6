"""The application of ../applications.md that runs the command `quorate`. It needs Linux."""

import contextlib
import ctypes
import json
import os
import select
import signal
import subprocess
import sys
import tempfile
import time
from typing import Any

from application_lines import (
    NO_CODE,
    Application,
    CallFailed,
    Member,
    Message,
    Subscription,
    Unsupported,
    parse_messages,
    records_line,
    stored_line,
)

from runner.command_member import Handlers, group_flags
from runner.process import DEADLINE_S

GAP = "QRT-080A"
PARTLY_DONE, INTERRUPTED = 3, 130
PR_SET_PDEATHSIG = 1
PARALLEL = 4
POLL_S = 0.05
# Longer than `producer.delivery_timeout_ms`, so that the command's own error arrives.
END_S = 2 * DEADLINE_S

_libc = ctypes.CDLL(None)


class Command:
    """A process of `quorate --json`."""

    def __init__(self, arguments: list[str], text: str = "", *, outlives: bool = False) -> None:
        """`text` is its input. Unless it `outlives` the application, it is killed with that."""
        application = os.getpid()

        def die_with_application() -> None:
            _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
            if os.getppid() != application:
                os._exit(1)

        self._name = arguments[0]
        self._errors = tempfile.TemporaryFile("a+b")  # noqa: SIM115
        self._partial_line = bytearray()
        with tempfile.TemporaryFile() as source:
            source.write(text.encode())
            source.seek(0)
            self.process = subprocess.Popen(
                [os.environ["QUORATE_BIN"], "--json", *arguments],
                bufsize=0,
                stdin=source,
                stdout=subprocess.PIPE,
                stderr=self._errors,
                preexec_fn=None if outlives else die_with_application,
            )
        assert self.process.stdout is not None
        self._output = self.process.stdout

    def has_output(self, seconds: float) -> bool:
        """Whether the command prints something or ends within this time."""
        return bool(select.select([self._output], [], [], max(0.0, seconds))[0])

    def line(self, seconds: float) -> Any:
        """The next line; None if there is none in time. Raises `EOFError` after the last one."""
        deadline = time.monotonic() + seconds
        while self.has_output(deadline - time.monotonic()):
            # A longer read could take a part of the next record out of the pipe.
            byte = self._output.read(1)
            if not byte:
                raise EOFError
            if byte == b"\n":
                line = json.loads(self._partial_line)
                self._partial_line.clear()
                return line
            self._partial_line += byte
        return None

    def error_text(self) -> str:
        size = os.fstat(self._errors.fileno()).st_size
        return os.pread(self._errors.fileno(), size, 0).decode(errors="replace")

    def errors(self) -> list[dict[str, Any]]:
        """The errors so far, also those that have not stopped the command."""
        complete_lines = self.error_text().split("\n")[:-1]
        lines = [line for line in complete_lines if line.startswith('{"error":')]
        return [json.loads(line)["error"] for line in lines]

    def failure(self) -> CallFailed:
        """Why the command has ended."""
        status = self.process.wait()
        errors = self.errors()
        codes = [error["code"] for error in errors if error.get("code")]
        outcomes = {error.get("outcome") for error in errors}
        unknown = status == PARTLY_DONE or status < 0 or outcomes != {"not_applied"}
        reason = errors[-1]["message"] if errors else self.error_text()[-1000:]
        text = f"`{self._name}` has ended with status {status}: {reason}"
        return CallFailed(text, codes[-1] if codes else NO_CODE, unknown=unknown)

    def finish(self, *, seconds: float = END_S, accepted: int = 0) -> list[Any]:
        """Waits for the status 0 or `accepted`, and returns the remaining lines."""
        try:
            output = b"" if self._output.closed else self.process.communicate(timeout=seconds)[0]
            status = self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            self.kill()
            raise CallFailed(f"`{self._name}` does not end", unknown=True) from None

        sys.stderr.write(self.error_text())
        if status not in (0, accepted):
            raise self.failure()
        return [json.loads(line) for line in (self._partial_line + output).splitlines()]

    def close_output(self) -> None:
        self._output.close()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class SubSubscription:
    def __init__(self, topics: list[str], until_tail: bool) -> None:
        until = ["--until", "tail"] if until_tail else []
        self._command = Command(["sub", *topics, "--from", "earliest", *until])
        self._reported_gaps = 0
        self._has_ended = False
        if until_tail:
            # Only a record or the end shows that the command has looked up the tail.
            self._command.has_output(DEADLINE_S)

    def next(self, seconds: float) -> str:
        # The warning of a gap comes before the record after it.
        self._command.has_output(seconds)
        if sum(error.get("code") == GAP for error in self._command.errors()) > self._reported_gaps:
            self._reported_gaps += 1
            return "gap"

        try:
            record = self._command.line(0)
        except EOFError:
            self._has_ended = True
            if self._command.process.wait() != 0:
                raise self._command.failure() from None
            return "end"
        return records_line([record] if record else [])

    def close(self) -> None:
        # `sub` ends when its reader does, as in `quorate sub | head`.
        self._command.close_output()
        if not self._has_ended:
            self._command.finish()


def start_member(group: str, arguments: list[str], *, outlives: bool = False) -> Command:
    """Starts a command, and waits until the group shows it: it does not say when it has joined."""
    client_id = f"application-{os.urandom(8).hex()}"
    name, *rest = arguments
    options = ["--group", group, f"--set=client.client_id={client_id}"]
    command = Command([name, *options, *rest], outlives=outlives)

    deadline = time.monotonic() + DEADLINE_S
    while client_id not in client_ids(group):
        if command.process.poll() is not None:
            raise command.failure()
        if time.monotonic() > deadline:
            command.kill()
            text = f"the group does not show `{name}`: {command.error_text()}"
            raise CallFailed(text, unknown=True)
        time.sleep(POLL_S)
    return command


def client_ids(group: str) -> list[str]:
    """Those of the group's members; none while the group cannot be described."""
    command = Command(["group", "describe", group])
    output, _ = command.process.communicate()
    return [member["client_id"] for member in json.loads(output)["members"]] if output else []


class SubMember:
    """`sub --group`, which acknowledges each record when it has printed it."""

    def __init__(self, group: str, topic: str, settings: dict[str, str]) -> None:
        self._command = start_member(group, ["sub", topic, *group_flags(settings)], outlives=True)

    def take(self, seconds: float) -> list[dict[str, Any]]:
        try:
            record = self._command.line(seconds)
        except EOFError:
            raise self._command.failure() from None
        return [record | {"handle": f"{record['partition']}@{record['offset']}"}] if record else []

    def answer(self, handle: str, name: str) -> None:
        if name != "ack":
            raise Unsupported(f"`{name}` in the style `single`")

    def commit(self) -> None:
        raise Unsupported("`commit`")

    def close(self) -> None:
        self._command.close_output()
        self._command.finish()


class WorkMember:
    """`work`, whose commands wait for their answers."""

    def __init__(self, group: str, topic: str, settings: dict[str, str]) -> None:
        self._handlers = Handlers()
        options = ["--parallel", str(PARALLEL), *group_flags(settings)]
        self._command = start_member(
            group, ["work", topic, *options, "--", *self._handlers.command]
        )
        self._running: dict[str, dict[str, Any]] = {}

    def take(self, seconds: float) -> list[dict[str, Any]]:
        records: list[dict[str, Any]] = []
        while delivery := self._handlers.accept(0 if records else seconds):
            records.append(vars(delivery) | {"handle": delivery.receipt})
            self._running[delivery.receipt] = records[-1]

        if not records and self._command.process.poll() is not None:
            raise self._command.failure()
        return records

    def answer(self, handle: str, name: str) -> None:
        record = self._running.pop(handle)
        with contextlib.suppress(ConnectionError):
            self._handlers.finish(handle, name)

        # Until `work` reports the job, the interruption in `close` could overtake its answer.
        try:
            while report := self._command.line(DEADLINE_S):
                if all(report[field] == record[field] for field in ("partition", "offset")):
                    return
        except EOFError:
            raise self._command.failure() from None
        raise CallFailed("`work` does not report the job", unknown=True)

    def commit(self) -> None:
        raise Unsupported("`commit`")

    def close(self) -> None:
        process = self._command.process
        process.terminate()

        # `work` waits for the commands without an answer, until a further Ctrl-C kills them.
        accepted = 0
        deadline = time.monotonic() + DEADLINE_S
        while process.poll() is None and time.monotonic() < deadline:
            self._handlers.accept(POLL_S)
            if self._handlers.any_running():
                process.send_signal(signal.SIGINT)
                accepted = INTERRUPTED
        self._command.finish(accepted=accepted)


def start_pub(topic: str, messages: list[Message], options: list[str]) -> Command:
    """The first message gives all of them their delay and their time to live."""
    first = messages[0]
    values = {
        "--delay": first.delay_ms and f"{first.delay_ms}ms",
        "--ttl": first.ttl_ms and f"{first.ttl_ms}ms",
        "--expect-end": first.expect_end,
        "--expect-newest": first.expect_newest,
    }
    if len(messages) == 1:
        values |= {"--key": first.key, "--id": first.id}
    flags = [f"{name}={value}" for name, value in values.items() if value]
    arguments = ["pub", topic, *options, *flags]

    if len(messages) == 1:
        return Command([*arguments, "--", first.value])
    if first.expect_newest:
        raise Unsupported("condition `newest` for several messages")
    records = "".join(json.dumps(message.record()) + "\n" for message in messages)
    return Command([*arguments, "--records", "-"], records)


class CommandApplication(Application):
    def __init__(self) -> None:
        super().__init__()
        self._topic = ""
        self._producer_options: list[str] = []
        self._sending: list[Command] = []
        self._spool_directory = ""
        self._spool_topic = ""

    def produce(self, command: list[str]) -> str:
        match command:
            case ["producer", topic, *names]:
                self._topic = topic
                self._producer_options = [f"--set=producer.name={name}" for name in names if name]
            case ["publish", *fields]:
                return stored_line(self._pub(fields).finish()[0])
            case ["atomic", *fields]:
                return stored_line(self._pub(fields, "--atomic").finish()[0])
            case ["send", *fields]:
                self._sending.append(self._pub(fields, "--quiet"))
            case ["spool", directory, topic]:
                self._spool_directory = directory
                self._spool_topic = topic
                Command(["pub", topic, "--spool", directory, "--stdin-lines"]).finish()
            case ["append", *fields]:
                options = ["--spool", self._spool_directory]
                start_pub(self._spool_topic, parse_messages(fields), options).finish()
            case ["drain", ms]:
                drain = Command(["spool", "drain", self._spool_directory, f"--timeout={ms}ms"])
                drain.finish(seconds=int(ms) / 1000 + END_S)
            case _:
                raise Unsupported(f"`{command[0]}`")
        return "ok"

    def _pub(self, fields: list[str], *options: str) -> Command:
        return start_pub(self._topic, parse_messages(fields), [*self._producer_options, *options])

    def subscribe(self, topics: list[str], until_tail: bool) -> Subscription:
        return SubSubscription(topics, until_tail)

    def join(self, group: str, topic: str, style: str, settings: dict[str, str]) -> Member:
        match style:
            case "single":
                return SubMember(group, topic, settings)
            case "handlers":
                return WorkMember(group, topic, settings)
        raise Unsupported(f"style `{style}`")

    def close_producer(self) -> None:
        failures = []
        for command in self._sending:
            try:
                command.finish()
            except CallFailed as failure:
                failures.append(failure)
        if failures:
            raise failures[0]


if __name__ == "__main__":
    sys.exit(CommandApplication().run())
