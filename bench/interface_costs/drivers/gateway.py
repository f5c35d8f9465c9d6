"""Connections to the gateway that the environment names, made with the standard library."""

import base64
import http.client
import json
import os
import socket
import ssl
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]

# The first two bytes of a frame, in RFC 6455.
FINAL, MASKED = 0x80, 0x80
TEXT, PING, PONG = 0x1, 0x9, 0xA
SHORT_LENGTH, LONG_LENGTH = 126, 127
LENGTH_BYTES = {SHORT_LENGTH: 2, LONG_LENGTH: 8}
# This key leaves the payload as it is. Masking in Python would take longer than the gateway's work.
MASKING_KEY = bytes(4)
READ_BYTES = 1 << 16


class Gateway:
    """One HTTP connection."""

    def __init__(self) -> None:
        token = Path(os.environ["QUORATE_GATEWAY_TOKEN_FILE"]).read_text().strip()
        self._authorization = f"Bearer {token}"
        self._address = os.environ["QUORATE_GATEWAY_URL"].removeprefix("https://")
        self._tls = ssl.create_default_context(cafile=os.environ["QUORATE_CLIENT__CA_FILE"])
        self._connection = http.client.HTTPSConnection(self._address, context=self._tls)

    def get(self, path: str) -> Json:
        reply: Json = json.load(self._request("GET", path, None, {}))
        return reply

    def post(self, path: str, body: Json) -> Json:
        return self.post_bytes(path, json.dumps(body).encode(), "application/json")

    def post_bytes(self, path: str, body: bytes, content_type: str) -> Json:
        reply: Json = json.load(self._request("POST", path, body, {"Content-Type": content_type}))
        return reply

    def events(self, path: str) -> Iterator[Json]:
        """The data of each server-sent event."""
        for line in self._request("GET", path, None, {"Accept": "text/event-stream"}):
            if line.startswith(b"event: failed"):
                sys.exit(f"the gateway has ended the events of {path} with a failure")
            if line.startswith(b"data:"):
                yield json.loads(line.removeprefix(b"data:"))

    def web_socket(self) -> "WebSocket":
        """Opens a further connection."""
        host = self._connection.host
        plain = socket.create_connection((host, self._connection.port))
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        stream = self._tls.wrap_socket(plain, server_hostname=host)
        return WebSocket(stream, self._address, self._authorization)

    def _request(
        self, method: str, path: str, body: bytes | None, headers: dict[str, str]
    ) -> http.client.HTTPResponse:
        headers = {"Authorization": self._authorization, **headers}
        self._connection.request(method, f"/v1/{path}", body, headers)
        response = self._connection.getresponse()
        if response.status != http.HTTPStatus.OK:
            sys.exit(f"status {response.status} for {method} {path}: {response.read().decode()}")
        return response


class WebSocket:
    def __init__(self, stream: ssl.SSLSocket, address: str, authorization: str) -> None:
        self._stream = stream
        self._reader = stream.makefile("rb", READ_BYTES)
        request = [
            "GET /v1/ws HTTP/1.1",
            f"Host: {address}",
            f"Authorization: {authorization}",
            "Connection: Upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Version: 13",
            f"Sec-WebSocket-Key: {base64.b64encode(os.urandom(16)).decode()}",
        ]
        stream.sendall("\r\n".join([*request, "", ""]).encode())

        status = self._reader.readline().decode().strip()
        if not status.startswith("HTTP/1.1 101"):
            sys.exit(f"the gateway refuses a WebSocket: {status}")
        http.client.parse_headers(self._reader)

    def send(self, requests: Iterable[Json]) -> None:
        frames = (frame(TEXT, json.dumps(request).encode()) for request in requests)
        self._stream.sendall(b"".join(frames))

    def receive(self, kind: str) -> Json:
        """The next message of this type."""
        while True:
            message: Json = json.loads(self._next_text())
            if message["type"] == kind:
                return message
            if message["type"] == "error":
                sys.exit(f"the gateway has sent {message}")

    def _next_text(self) -> bytes:
        while True:
            first, length = self._read(2)
            if length in LENGTH_BYTES:
                length = int.from_bytes(self._read(LENGTH_BYTES[length]), "big")
            payload = self._read(length)

            if first == FINAL | TEXT:
                return payload
            if first != FINAL | PING:
                sys.exit(f"the gateway has sent the frame {first:#x} with {payload[:200]!r}")
            self._stream.sendall(frame(PONG, payload))

    def _read(self, length: int) -> bytes:
        data = self._reader.read(length)
        if len(data) < length:
            sys.exit("the gateway has closed the WebSocket")
        return data


def frame(opcode: int, payload: bytes) -> bytes:
    size = len(payload)
    if size < SHORT_LENGTH:
        length = bytes([MASKED | size])
    else:
        kind = SHORT_LENGTH if size < 1 << 16 else LONG_LENGTH
        length = bytes([MASKED | kind]) + size.to_bytes(LENGTH_BYTES[kind], "big")
    return bytes([FINAL | opcode]) + length + MASKING_KEY + payload
