"""Requests and WebSockets that go to the next gateway when one fails."""

import http.client
import itertools
import json
import os
import select
import ssl
import sys
import time
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from application_lines import CallFailed

from runner.websocket import NotUpgraded, WebSocket, connect

# How long a call is repeated, like `producer.delivery_timeout_ms` in the libraries.
RETRY_S = 30.0
RETRY_PAUSE_S = 0.1
# A frozen gateway accepts a connection, and never finishes the handshake.
CONNECT_S = 2.0
# Longer than the gateway's own deadlines, so that its error arrives.
RESPONSE_S = 40.0
# The gateway closes a connection that is idle for 30 s.
IDLE_MAX_S = 10.0

Result = TypeVar("Result")


class Transient(CallFailed):
    """A failure after which the manual says to try again."""


def failure_of(problem: Mapping[str, Any]) -> CallFailed:
    """Reads the error of a request, or that of a WebSocket."""
    is_transient = problem["retryable"] or problem.get("status") in (503, 504)
    kind = Transient if is_transient else CallFailed
    unknown = problem["outcome"] != "not_applied"
    if "qrt" in problem:
        return kind(problem["error"]["message"], problem["qrt"], unknown=unknown)
    return kind(problem["detail"], problem["code"], unknown=unknown)


class Gateways:
    """The gateways of the environment. Calls go to the same one until it fails."""

    def __init__(self) -> None:
        urls = os.environ["QUORATE_GATEWAY_URL"].split(",")
        self._addresses = deque(url.removeprefix("https://").rstrip("/") for url in urls)
        self._connection: http.client.HTTPConnection | None = None
        self._used = 0.0

        self._tls = ssl.create_default_context(cafile=os.environ["QUORATE_CLIENT__CA_FILE"])
        self._credentials = {}
        if token := os.environ.get("QUORATE_GATEWAY_TOKEN"):
            self._credentials["Authorization"] = f"Bearer {token}"
        else:
            certificate = os.environ["QUORATE_CLIENT__CERT_FILE"]
            self._tls.load_cert_chain(certificate, os.environ["QUORATE_CLIENT__KEY_FILE"])

    def insist(self, attempt: Callable[[], Result], *, repeatable: bool = True) -> Result:
        """Repeats an attempt. Unless it is `repeatable`, an unknown outcome ends that."""
        deadline = time.monotonic() + RETRY_S
        unknown = False
        while True:
            try:
                return attempt()
            except CallFailed as failure:
                # The refusal of a repetition says nothing about the attempts before it.
                unknown = failure.unknown = unknown or failure.unknown
                if not isinstance(failure, Transient):
                    raise
                self.move_on(self._addresses[0], failure)
                if (unknown and not repeatable) or time.monotonic() > deadline:
                    raise
            time.sleep(RETRY_PAUSE_S)

    def move_on(self, address: str, failure: CallFailed) -> None:
        """Leaves a gateway that has failed, unless another call has left it already."""
        print(f"leaving {address}: {failure.line()}", file=sys.stderr)
        if address == self._addresses[0]:
            self._addresses.rotate(-1)
            self._disconnect()

    def request(
        self, method: str, path: str, body: object, headers: Mapping[str, str] | None = None
    ) -> Any:
        """Makes one attempt."""
        connection = self._open_connection()
        fields = {"Content-Type": "application/json", **self._credentials, **(headers or {})}
        try:
            connection.request(method, f"/v1/{path}", json.dumps(body).encode(), fields)
            response = connection.getresponse()
            text = response.read()
        except (OSError, http.client.HTTPException) as error:
            raise Transient(f"no response: {error!r}", unknown=True) from None
        self._used = time.monotonic()

        if response.status >= 300:
            raise failure_of(json.loads(text))
        return json.loads(text)

    def open_socket(self) -> "Socket":
        """Makes one attempt."""
        headers = {"Host": self._addresses[0], **self._credentials}
        try:
            return Socket(self._addresses[0], WebSocket(self._connect(), headers))
        except NotUpgraded as refusal:
            raise failure_of(json.loads(refusal.body)) from None
        except OSError as error:
            raise Transient(f"no WebSocket: {error!r}") from None

    def _connect(self) -> ssl.SSLSocket:
        try:
            return connect(self._addresses[0], self._tls, CONNECT_S)
        except OSError as error:
            raise Transient(f"no connection: {error!r}") from None

    def _open_connection(self) -> http.client.HTTPConnection:
        # A request on a connection that has ended would have an unknown outcome for no reason.
        if self._connection and (
            self._connection.sock is None
            or select.select([self._connection.sock], [], [], 0)[0]
            or time.monotonic() - self._used > IDLE_MAX_S
        ):
            self._disconnect()

        if self._connection is None:
            secured = self._connect()
            secured.settimeout(RESPONSE_S)
            self._connection = http.client.HTTPConnection(self._addresses[0])
            self._connection.sock = secured
        return self._connection

    def _disconnect(self) -> None:
        if self._connection:
            self._connection.close()
        self._connection = None


class Socket:
    """The requests and events of one WebSocket."""

    def __init__(self, address: str, socket: WebSocket) -> None:
        self.address = address
        self._socket = socket
        self._ids = itertools.count()
        # Messages that came while a request waited for its reply.
        self.backlog: deque[Any] = deque()

    def request(self, kind: str, **fields: object) -> Any:
        id = next(self._ids)
        try:
            self._socket.send(json.dumps({"type": kind, "request_id": id, **fields}))
        except OSError as error:
            raise Transient(f"the WebSocket has ended: {error!r}", unknown=True) from None

        deadline = time.monotonic() + RESPONSE_S
        while (message := self._receive(deadline)) is not None:
            if message.get("request_id") != id:
                self.backlog.append(message)
            elif message["type"] == "error":
                raise failure_of(message)
            else:
                return message
        raise Transient(f"`{kind}` gets no reply", unknown=True)

    def event(self, deadline: float) -> Any:
        """The next message that is no reply; None if there is none in time."""
        message = self.backlog.popleft() if self.backlog else self._receive(deadline)
        if message is not None and message["type"] == "error":
            raise failure_of(message)
        return message

    def _receive(self, deadline: float) -> Any:
        try:
            text = self._socket.receive(deadline - time.monotonic())
        except OSError as error:
            raise Transient(f"the WebSocket has ended: {error!r}", unknown=True) from None
        return None if text is None else json.loads(text)

    def close(self) -> None:
        self._socket.close()
