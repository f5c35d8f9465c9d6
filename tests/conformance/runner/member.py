"""What a scenario can do with a member of a group, in any client."""

from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from typing import Any

from runner.cluster import Cluster


@dataclass(frozen=True)
class Joining:
    """How a member joins."""

    cluster: Cluster
    group: str
    topics: list[str]
    # Without `group.` before their names.
    settings: dict[str, str]
    # How many records the scenario keeps without an answer. It bounds clients that push records.
    holds: int
    # The broker whose gateway an HTTP client uses.
    broker: int
    # Whether the program asks for notices of its partitions.
    notices: bool


@dataclass(frozen=True)
class Delivery:
    """A record that a member has received."""

    receipt: str
    topic: str
    partition: int
    offset: int
    # None if the client does not report it.
    attempt: int | None
    key: str
    value: str
    headers: dict[str, str]
    # Empty if the client gives it only on request.
    result_id: str = field(default="", compare=False)

    @staticmethod
    def from_json(record: dict[str, Any]) -> "Delivery":
        return Delivery(
            record.get("receipt", ""),
            record["topic"],
            record["partition"],
            record["offset"],
            record.get("attempt"),
            record.get("key") or "",
            record["value"],
            record.get("headers", {}),
            record.get("result_id", ""),
        )

    def __str__(self) -> str:
        return f"{self.value}#{self.attempt or '?'}"


@dataclass(frozen=True)
class Answer:
    """One of `scenario.ANSWERS`, with its arguments."""

    name: str
    delay_ms: int | None = None
    reason: str = ""


class Member(ABC):
    """A member of a group. Methods raise `Ended` if the client reports a fatal error.

    A client that lacks a capability in clients.json needs no method for it.
    """

    @abstractmethod
    def join(self) -> None:
        """Returns once the group has accepted the member."""

    @abstractmethod
    def take(self, seconds: float) -> Delivery | None:
        """The next record; None if none comes in time."""

    @abstractmethod
    def answer(self, delivery: Delivery, answer: Answer) -> bool:
        """Returns False if the client says that the answer came too late."""

    @abstractmethod
    def close(self) -> None:
        """Shuts down gracefully."""

    @abstractmethod
    def kill(self) -> None:
        """Kills the member without notifying the broker. Also cleans up one that has exited."""

    def batch(self, most: int, seconds: float) -> list[Delivery]:
        """The records of one call that asks for `most`, and waits `seconds` for the first."""
        raise NotImplementedError("batch")

    def cancel(self) -> Delivery:
        """Runs a handler, and cancels the run when the handler has a record. Returns that."""
        raise NotImplementedError("cancel")

    def stop(self) -> None:
        """Takes no further record, and can still answer those that it has."""
        raise NotImplementedError("stop")

    def commit(self) -> None:
        raise NotImplementedError("commit")

    def result_id(self, delivery: Delivery) -> str:
        return delivery.result_id

    def publish_atomic(self, topic: str, letters: str, expect_end: int | None, ids: bool) -> str:
        """Each letter is a message, with 16 times its byte as the id. Returns `ok` or the error."""
        raise NotImplementedError("atomic")

    def flush(self, topic: str) -> int:
        """Four callers let a message expire. Returns how many of their flushes succeed."""
        raise NotImplementedError("flush")

    def close_client(self) -> None:
        """Closes the client without closing the member first."""
        raise NotImplementedError("close_client")

    def send_signal(self, number: int) -> None:
        raise NotImplementedError("signal")

    def leave(self) -> None:
        raise NotImplementedError("leave")

    def raise_error(self) -> None:
        """Crashes the program with an unhandled error."""
        raise NotImplementedError("raise")

    def notice(self, seconds: float) -> tuple[str, str] | None:
        """`assigned`, `revoked` or `lost`, and a partition as `topic/number`."""
        raise NotImplementedError("notices")
