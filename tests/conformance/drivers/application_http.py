"""The application of ../applications.md that uses HTTP and WebSockets, without a library."""

import itertools
import sys
import time
from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from application_gateways import Gateways, Socket, Transient, failure_of
from application_lines import (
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

from runner.http_member import STALE_GENERATION, settlement
from runner.member import Answer

HOLD_MS = 15_000
# The rest of a lease has to outlast a frozen gateway and an election.
EXTEND_AFTER_S = 2.0
TAKE_MAX = {"single": 1, "batches": 8}
# The search leaves up to two records without an answer, and still expects the next one.
UNANSWERED_MAX = 3
# The gateway chooses these options of its members itself, and no result depends on them.
IGNORED_SETTINGS = ("session_timeout_ms", "commit_interval_ms", "in_flight_max")


class Stream(ABC):
    """Events of a WebSocket, which starts again at the next gateway when its connection ends."""

    def __init__(self, gateways: Gateways) -> None:
        self._gateways = gateways
        self.socket: Socket | None = gateways.insist(self._open)

    @abstractmethod
    def start(self, socket: Socket) -> None:
        """Makes the first request of a connection."""

    def _open(self) -> Socket:
        socket = self._gateways.open_socket()
        try:
            self.start(socket)
        except CallFailed:
            socket.close()
            raise
        return socket

    def event(self, deadline: float) -> Any:
        """The next event or notice; None if there is none in time."""
        if self.socket is None:
            self.socket = self._gateways.insist(self._open)
        try:
            return self.socket.event(deadline)
        except Transient as failure:
            self.abandon(failure)
            return None
        except CallFailed:
            self.disconnect()
            raise

    def abandon(self, failure: Transient) -> None:
        assert self.socket is not None, "only an open connection fails"
        self._gateways.move_on(self.socket.address, failure)
        self.disconnect()

    def disconnect(self) -> None:
        if self.socket:
            self.socket.close()
        self.socket = None


def record_of(event: dict[str, Any]) -> dict[str, Any]:
    return {**event, **event["message"], "value": event["message"].get("payload")}


class SocketSubscription(Stream):
    def __init__(self, gateways: Gateways, topic: str, until_tail: bool) -> None:
        self._topic = topic
        self._until_tail = until_tail
        self._has_ended = False
        # The next offset of each partition, once a gateway has accepted the subscription.
        self._resume: dict[str, int] | None = None
        super().__init__(gateways)

    def start(self, socket: Socket) -> None:
        position = {"from": "earliest"} if self._resume is None else {"resume": self._resume}
        request = {"topic": self._topic, "client_id": "application", "policy": "pause"}
        self._resume = socket.request("subscribe", **request, **position, raw=True)["resume"]

    def next(self, seconds: float) -> str:
        deadline = time.monotonic() + seconds
        while not self._has_ended:
            event = self.event(deadline)
            assert self._resume is not None, "the constructor has subscribed"
            match event:
                case None:
                    return records_line([])
                case {"type": "event", "partition": partition, "offset": offset}:
                    self._resume[str(partition)] = offset + 1
                    return records_line([record_of(event)])
                case {"msg": "gap", "partition": partition, "to": offset}:
                    self._resume[str(partition)] = offset
                    return "gap"
                case {"msg": "caught_up"} if self._until_tail:
                    self._has_ended = True
                    self.disconnect()
        return "end"

    def close(self) -> None:
        self.disconnect()


class Answers:
    """Keeps the failure of an answer for the next `commit`, as the libraries do."""

    def __init__(self) -> None:
        self._failure: CallFailed | None = None

    def fail(self, text: str, code: str = STALE_GENERATION) -> None:
        print(text, file=sys.stderr)
        # Other answers were stored, and a repeated one may have been stored the first time.
        self._failure = self._failure or CallFailed(text, code, unknown=True)

    def commit(self) -> None:
        if failure := self._failure:
            self._failure = None
            raise failure


class SocketMember(Stream):
    """A member of a group in partition order."""

    def __init__(self, gateways: Gateways, group: str, topic: str) -> None:
        self._group = group
        self._topic = topic
        self._handles = map(str, itertools.count())
        # The receipts of the unanswered records, by handle. They end with their connection.
        self._receipts: dict[str, str] = {}
        self._answers = Answers()
        super().__init__(gateways)

    def start(self, socket: Socket) -> None:
        self._receipts.clear()
        request = {"group": self._group, "topics": [self._topic], "max": UNANSWERED_MAX}
        socket.request("join", **request, raw=True)

    def take(self, seconds: float) -> list[dict[str, Any]]:
        deadline = time.monotonic() + seconds
        while (event := self.event(deadline)) is not None:
            if event["type"] == "event":
                handle = next(self._handles)
                self._receipts[handle] = event["receipt"]
                return [record_of(event) | {"handle": handle}]
        return []

    def answer(self, handle: str, name: str) -> None:
        receipt = self._receipts.pop(handle, None)
        if receipt is None or self.socket is None:
            self._answers.fail(f"the connection of the record {handle} has ended")
            return

        try:
            self.socket.request("settle", **settlement(receipt, Answer(name)))
        except CallFailed as failure:
            self._answers.fail(str(failure), failure.code)
            if failure.code == STALE_GENERATION:
                return
            if not isinstance(failure, Transient):
                raise
            # Only the end of the connection is sure to give the record back.
            self.abandon(failure)

    def commit(self) -> None:
        self._answers.commit()

    def close(self) -> None:
        if self.socket:
            try:
                self._leave(self.socket)
            except Transient as failure:
                # The member also leaves with its connection, and each answer has had its reply.
                self.abandon(failure)
        self.disconnect()
        self.commit()

    def _leave(self, socket: Socket) -> None:
        socket.request("stop", group=self._group)
        waiting = [event["receipt"] for event in socket.backlog if event["type"] == "event"]
        if unanswered := [*self._receipts.values(), *waiting]:
            socket.request("settle", requeue=unanswered)
        socket.request("leave", group=self._group)


@dataclass
class Lease:
    receipt: str
    # When the lease was given or extended, by the monotonic clock; None once it is lost.
    renewed: float | None


class QueueMember:
    """A worker that polls a work queue."""

    def __init__(self, gateways: Gateways, group: str, topic: str, most: int) -> None:
        self._gateways = gateways
        self._group = group
        self._request = {"topics": [topic], "max": most, "hold_ms": HOLD_MS}
        self._handles = map(str, itertools.count())
        self._leases: dict[str, Lease] = {}
        self._answers = Answers()

    def _post(self, route: str, body: object) -> Any:
        return self._gateways.request("POST", f"groups/{self._group}/{route}", body)

    def take(self, seconds: float) -> list[dict[str, Any]]:
        deadline = time.monotonic() + seconds

        def attempt() -> Any:
            self._extend()
            wait_s = min(max(0.0, deadline - time.monotonic()), EXTEND_AFTER_S)
            return self._post("take", self._request | {"wait_ms": round(wait_s * 1000)})

        while True:
            asked = time.monotonic()
            records: list[dict[str, Any]] = self._gateways.insist(attempt)["records"]
            if records or time.monotonic() >= deadline:
                break

        for record in records:
            record["handle"] = next(self._handles)
            self._leases[record["handle"]] = Lease(record["receipt"], asked)
        return records

    def _extend(self) -> None:
        now = time.monotonic()
        due = [
            lease
            for lease in self._leases.values()
            if lease.renewed is not None and now - lease.renewed > EXTEND_AFTER_S
        ]
        if due:
            lost = self._post("settle", {"extend": [lease.receipt for lease in due]})["lost"]
            for lease in due:
                lease.renewed = None if lease.receipt in lost else now

    def answer(self, handle: str, name: str) -> None:
        body = settlement(self._leases.pop(handle).receipt, Answer(name))
        try:
            lost = self._gateways.insist(lambda: self._post("settle", body))["lost"]
        except CallFailed as failure:
            self._answers.fail(str(failure), failure.code)
            raise
        if lost:
            self._answers.fail(f"the gateway lists the record {handle} as lost")

    def commit(self) -> None:
        self._answers.commit()

    def close(self) -> None:
        """HTTP cannot give a job back, so the unanswered ones wait for the end of their leases."""
        self.commit()


def record_body(message: Message) -> dict[str, object]:
    numbers = {
        "delay_ms": message.delay_ms,
        "ttl_ms": message.ttl_ms,
        "expect_end": message.expect_end,
    }
    return message.record() | {name: int(text) for name, text in numbers.items() if text}


class HttpApplication(Application):
    def __init__(self) -> None:
        super().__init__()
        self._gateways = Gateways()
        self._topic = ""

    def produce(self, command: list[str]) -> str:
        match command:
            case ["producer", topic, *_]:
                self._topic = topic
                return "ok"
            case ["publish" | "atomic" as name, *fields]:
                messages = parse_messages(fields)
                receipt = self._gateways.insist(
                    lambda: self._publish(messages, atomic=name == "atomic"),
                    repeatable=all(message.id for message in messages),
                )
                return stored_line(receipt)
        raise Unsupported(f"`{command[0]}`")

    def _publish(self, messages: list[Message], atomic: bool) -> Any:
        if messages[0].expect_newest:
            if atomic:
                raise Unsupported("atomic batch with the condition `newest`")
            return self._put_key(messages[0])

        body = {"atomic": atomic, "records": list(map(record_body, messages))}
        result = self._gateways.request("POST", f"topics/{self._topic}/records", body)["results"][0]
        if "error" in result:
            raise failure_of(result["error"])
        return result

    def _put_key(self, message: Message) -> Any:
        path = f"topics/{self._topic}/keys/{quote(message.key, safe='')}"
        body = {name: value for name, value in record_body(message).items() if name != "key"}
        newest = message.expect_newest
        condition = {"If-None-Match": "*"} if newest == "none" else {"If-Match": f'"{newest}"'}
        return self._gateways.request("PUT", path, body, condition)

    def subscribe(self, topics: list[str], until_tail: bool) -> Subscription:
        if len(topics) > 1:
            raise Unsupported("subscription to several topics")
        return SocketSubscription(self._gateways, topics[0], until_tail)

    def join(self, group: str, topic: str, style: str, settings: dict[str, str]) -> Member:
        if settings.pop("commit", "on_ack") != "on_ack":
            raise Unsupported("option `commit`")
        if style not in TAKE_MAX:
            raise Unsupported(f"style `{style}`")

        # The gateway refuses the other options of a member, because they are not the group's.
        shared = {name: value for name, value in settings.items() if name not in IGNORED_SETTINGS}
        # `take` and a WebSocket name only the order. Creating the group needs further rights.
        if shared.keys() - {"order"}:
            body = {**shared, "topics": [topic]}
            self._gateways.insist(lambda: self._gateways.request("PUT", f"groups/{group}", body))

        order = shared.get("order", "partition")
        if order != "partition":
            return QueueMember(self._gateways, group, topic, TAKE_MAX[style])
        if style != "single":
            raise Unsupported(f"style `{style}` in partition order")
        return SocketMember(self._gateways, group, topic)

    def close_producer(self) -> None:
        """Each publish has had its response."""


if __name__ == "__main__":
    sys.exit(HttpApplication().run())
