"""Members that use a gateway: `take` and `settle`, or a WebSocket."""

import itertools
import json
import time
from collections import deque
from contextlib import closing
from typing import Any
from uuid import UUID

from runner.cluster import Gateway, Refused
from runner.member import Answer, Delivery, Joining, Member
from runner.process import DEADLINE_S, Ended, Failure
from runner.websocket import WebSocket, connect

# The error for an answer that comes too late.
STALE_GENERATION = "QRT-0706"

# The gateway may share one member among callers with equal arguments; these make them differ.
_holds_ms = itertools.count(600_000)


def _create_group(joining: Joining, settings: dict[str, str]) -> None:
    """Over HTTP, the settings that belong to the group are a request of their own."""
    with closing(Gateway(joining.cluster)) as gateway:
        try:
            gateway.insist("PUT", f"groups/{joining.group}", settings)
        except Refused as refused:
            raise Ended(str(refused)) from None


def settlement(receipt: str, answer: Answer) -> dict[str, list[object]]:
    """The fields of a `settle` with this answer."""
    # The gateway confirms an acknowledgement when it is stored.
    name = "ack" if answer.name == "ack_wait" else answer.name
    if name in ("ack", "extend"):
        return {name: [receipt]}
    entry: dict[str, object] = {"receipt": receipt}
    if answer.delay_ms is not None:
        entry["delay_ms"] = answer.delay_ms
    if answer.reason:
        entry["why"] = answer.reason
    return {name: [entry]}


class TakeMember(Member):
    """Takes records at the gateway that the scenario names, and answers at the first one."""

    def __init__(self, joining: Joining) -> None:
        self._joining = joining
        self._taking = Gateway(joining.cluster, joining.broker)
        self._settling = Gateway(joining.cluster)
        self._shared = dict(joining.settings)
        self._hold_ms = int(self._shared.pop("handle_timeout_ms", next(_holds_ms)))

    def join(self) -> None:
        _create_group(self._joining, self._shared)

    def take(self, seconds: float) -> Delivery | None:
        return next(iter(self.batch(1, seconds)), None)

    def batch(self, most: int, seconds: float) -> list[Delivery]:
        request = {
            "topics": self._joining.topics,
            "order": self._shared["order"],
            "max": most,
            "wait_ms": round(seconds * 1000),
            "hold_ms": self._hold_ms,
        }
        records = self._taking.call("POST", f"groups/{self._joining.group}/take", request)
        return list(map(Delivery.from_json, records["records"]))

    def answer(self, delivery: Delivery, answer: Answer) -> bool:
        path = f"groups/{self._joining.group}/settle"
        return not self._settling.call("POST", path, settlement(delivery.receipt, answer))["lost"]

    def publish_atomic(self, topic: str, letters: str, expect_end: int | None, ids: bool) -> str:
        records: list[dict[str, object]] = [{"value": letter} for letter in letters]
        if ids:
            for record, letter in zip(records, letters, strict=True):
                record["id"] = str(UUID(bytes=letter.encode() * 16))
        if expect_end is not None:
            records[0]["expect_end"] = expect_end
        body = {"atomic": True, "records": records}
        try:
            self._settling.call("POST", f"topics/{topic}/records", body)
        except Refused as refused:
            return str(refused)
        return "ok"

    def stop(self) -> None:
        """The caller makes no further call, but the gateway's member stays."""

    def close(self) -> None:
        self._taking.close()
        self._settling.close()

    def kill(self) -> None:
        self.close()


class SocketMember(Member):
    def __init__(self, joining: Joining) -> None:
        self._joining = joining
        cluster = joining.cluster
        address = cluster.brokers[joining.broker]["gateway"]
        headers = {"Host": address, "Authorization": cluster.authorization}
        self._socket = WebSocket(connect(address, cluster.tls, DEADLINE_S), headers)
        self._ids = itertools.count()
        # Messages that came while a request waited for its reply.
        self._events: deque[Any] = deque()

    def _request(self, kind: str, **members: object) -> None:
        id = next(self._ids)
        self._socket.send(json.dumps({"type": kind, "request_id": id, **members}))
        deadline = time.monotonic() + DEADLINE_S
        while (text := self._socket.receive(deadline - time.monotonic())) is not None:
            message = json.loads(text)
            if message.get("request_id") != id:
                self._events.append(message)
            elif message["type"] == "ack":
                return
            else:
                raise Ended(text)
        raise Failure(f"`{kind}` gets no reply")

    def join(self) -> None:
        shared = dict(self._joining.settings)
        most = int(shared.pop("in_flight_max", self._joining.holds))
        request = {"group": self._joining.group, "topics": self._joining.topics, "max": most}
        if most > 1:
            request["one_per_partition"] = False
        if limit := shared.pop("handle_timeout_ms", None):
            request |= {"handle_timeout_ms": int(limit), "resume": []}

        _create_group(self._joining, shared)
        self._request("join", **request)

    def take(self, seconds: float) -> Delivery | None:
        if self._events:
            event = self._events.popleft()
        elif (text := self._socket.receive(seconds)) is not None:
            event = json.loads(text)
        else:
            return None
        if event.get("msg") == "lost":
            return self.take(seconds)
        if event["type"] != "event":
            raise (Ended if event["type"] == "error" else Failure)(json.dumps(event))
        message = event["message"]
        return Delivery.from_json({**event, **message, "value": message["payload"]})

    def answer(self, delivery: Delivery, answer: Answer) -> bool:
        try:
            self._request("settle", **settlement(delivery.receipt, answer))
        except Ended as refusal:
            if STALE_GENERATION not in str(refusal):
                raise
            return False
        return True

    def stop(self) -> None:
        self._request("stop", group=self._joining.group)

    def close(self) -> None:
        self._request("leave", group=self._joining.group)
        self._socket.close()

    def kill(self) -> None:
        self._socket.close()
