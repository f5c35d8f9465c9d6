"""The lines of ../applications.md, for the applications that use HTTP and the command."""

import sys
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Protocol

NO_CODE = "-"


class CallFailed(Exception):
    """A call has failed, and the application goes on."""

    def __init__(self, text: str, code: str = NO_CODE, *, unknown: bool = False) -> None:
        super().__init__(text)
        self.code = code
        # Whether the call may have taken effect.
        self.unknown = unknown

    def line(self) -> str:
        outcome = "unknown" if self.unknown else "not_applied"
        return "\t".join(["error", self.code, outcome, " ".join(str(self).split())])


class Unsupported(CallFailed):
    """The client has no call for this command."""

    def __init__(self, what: str) -> None:
        super().__init__(f"this client has no {what}")


@dataclass(frozen=True)
class Message:
    """A MESSAGE. A field that it lacks is empty."""

    value: str = ""
    key: str = ""
    id: str = ""
    delay_ms: str = ""
    ttl_ms: str = ""
    condition: str = ""

    @property
    def expect_end(self) -> str:
        return self._expected("end")

    @property
    def expect_newest(self) -> str:
        return self._expected("newest")

    def _expected(self, kind: str) -> str:
        name, _, offset = self.condition.partition(":")
        return offset if name == kind else ""

    def record(self) -> dict[str, object]:
        """The fields that `pub --records` and the gateway have in common."""
        optional = {"key": self.key, "id": self.id}
        return {"value": self.value} | {name: text for name, text in optional.items() if text}


def parse_messages(fields: Iterable[str]) -> list[Message]:
    return [Message(*field.split(",")) for field in fields]


def stored_line(receipt: Mapping[str, Any]) -> str:
    duplicate = "true" if receipt["duplicate"] else "false"
    return f"stored\t{receipt['partition']}\t{receipt['offset']}\t{duplicate}"


def records_line(records: Iterable[Mapping[str, Any]]) -> str:
    """Takes records with the fields of `sub --json`, and optionally `handle` and `attempt`."""
    names = ("handle", "topic", "partition", "offset", "attempt", "key", "value", "publisher")

    def text(record: Mapping[str, Any]) -> str:
        return ",".join("" if record.get(name) is None else str(record[name]) for name in names)

    return "\t".join(["records", *map(text, records)])


class Subscription(Protocol):
    def next(self, seconds: float) -> str:
        """The result line of `next`."""

    def close(self) -> None: ...


class Member(Protocol):
    def take(self, seconds: float) -> list[dict[str, Any]]:
        """The next records, for `records_line`."""

    def answer(self, handle: str, name: str) -> None: ...

    def commit(self) -> None: ...

    def close(self) -> None: ...


class Application(ABC):
    """Obeys the commands that are the same for both clients."""

    def __init__(self) -> None:
        self._subscription: Subscription | None = None
        self._member: Member | None = None

    @abstractmethod
    def produce(self, command: list[str]) -> str:
        """Obeys any command that concerns neither the subscription nor the group."""

    @abstractmethod
    def subscribe(self, topics: list[str], until_tail: bool) -> Subscription: ...

    @abstractmethod
    def join(self, group: str, topic: str, style: str, settings: dict[str, str]) -> Member: ...

    @abstractmethod
    def close_producer(self) -> None: ...

    def run(self) -> int:
        """Obeys standard input, and returns the exit status."""
        print("ok", flush=True)
        for line in sys.stdin:
            command = line.rstrip("\n").split("\t")
            if command == ["end", "close"]:
                break
            if command[0] == "end":
                return 0
            try:
                result = self._obey(command)
            except CallFailed as failure:
                result = failure.line()
            print(result, flush=True)
        return self._close()

    def _obey(self, command: list[str]) -> str:
        match command:
            case ["subscribe", topics, *until]:
                if previous := self._subscription:
                    self._subscription = None
                    previous.close()
                self._subscription = self.subscribe(topics.split(","), until == ["tail"])
            case ["next", ms]:
                if self._subscription is None:
                    raise CallFailed("the application has no subscription")
                return self._subscription.next(int(ms) / 1000)
            case ["join", group, topic, style, *options]:
                assert self._member is None, "an application is a member of one group"
                settings = dict(option.split("=", 1) for option in options if option)
                self._member = self.join(group, topic, style, settings)
            case ["take", ms]:
                return records_line(self._joined().take(int(ms) / 1000))
            case ["ack" | "nack" | "reject" as name, handle]:
                self._joined().answer(handle, name)
            case ["commit"]:
                self._joined().commit()
            case _:
                return self.produce(command)
        return "ok"

    def _joined(self) -> Member:
        if self._member is None:
            raise CallFailed("the application has not joined a group")
        return self._member

    def _close(self) -> int:
        parts = [part.close for part in (self._member, self._subscription) if part]
        status = 0
        for close in (self.close_producer, *parts):
            try:
                close()
            except CallFailed as failure:
                print(failure.line(), file=sys.stderr)
                status = 1
        return status
