"""A minimal WebSocket client (RFC 6455) for the gateway."""

import base64
import os
import re
import socket
import ssl
import time
from collections.abc import Mapping

from runner.process import DEADLINE_S, Failure

FINAL, MASKED = 0x80, 0x80
TEXT, CLOSE, PING, PONG = 0x1, 0x8, 0x9, 0xA
# Length values that announce an extended length field, with the size of that field.
LONG_LENGTHS = {126: 2, 127: 8}


class Closed(Failure, ConnectionError):
    """The gateway has ended the connection."""


class NotUpgraded(Failure):
    """The gateway has answered the request for a WebSocket with an error."""

    def __init__(self, head: bytes, body: bytes) -> None:
        super().__init__(f"the gateway refuses a WebSocket: {head.decode()}")
        self.body = body


def connect(address: str, tls: ssl.SSLContext, seconds: float) -> ssl.SSLSocket:
    """Opens a TLS connection to `HOST:PORT` within this time. Its later calls may take longer."""
    host, port = address.rsplit(":", 1)
    plain = socket.create_connection((host, int(port)), seconds)
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection = tls.wrap_socket(plain, server_hostname=host)
    connection.settimeout(DEADLINE_S)
    return connection


class WebSocket:
    def __init__(self, connection: socket.socket, headers: Mapping[str, str]) -> None:
        """Takes over a TLS connection to a gateway. `headers` has `Host`, and any credentials."""
        self._socket = connection
        self._received = b""
        request = [
            "GET /v1/ws HTTP/1.1",
            *(f"{name}: {value}" for name, value in headers.items()),
            "Connection: Upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Version: 13",
            f"Sec-WebSocket-Key: {base64.b64encode(os.urandom(16)).decode()}",
        ]
        self._socket.sendall("\r\n".join([*request, "", ""]).encode())
        while b"\r\n\r\n" not in self._received:
            self._read()
        head, self._received = self._received.split(b"\r\n\r\n", 1)
        if not head.startswith(b"HTTP/1.1 101"):
            length = re.search(rb"(?i)content-length: (\d+)", head)
            while length and len(self._received) < int(length[1]):
                self._read()
            self.close()
            raise NotUpgraded(head, self._received)

    def _read(self) -> None:
        more = self._socket.recv(1 << 16)
        if not more:
            raise Closed("the gateway has closed the WebSocket")
        self._received += more

    def _frame(self) -> tuple[int, bytes] | None:
        """Removes the first frame from what was received, if all of it is there."""
        data = self._received
        if len(data) < 2:
            return None
        start = 2 + LONG_LENGTHS.get(data[1], 0)
        end = start + (int.from_bytes(data[2:start], "big") if start > 2 else data[1])
        if len(data) < end:
            return None
        self._received = data[end:]
        return data[0], data[start:end]

    def _send(self, opcode: int, payload: bytes) -> None:
        size = len(payload)
        length = [MASKED | size] if size < 126 else [MASKED | 126, *size.to_bytes(2, "big")]
        mask = os.urandom(4)
        masked = bytes(byte ^ mask[at % 4] for at, byte in enumerate(payload))
        self._socket.settimeout(DEADLINE_S)
        self._socket.sendall(bytes([FINAL | opcode, *length]) + mask + masked)

    def send(self, text: str) -> None:
        self._send(TEXT, text.encode())

    def receive(self, seconds: float) -> str | None:
        """The next text message; None if there is none in time."""
        deadline = time.monotonic() + seconds
        while True:
            match self._frame():
                case None:
                    self._socket.settimeout(max(0.001, deadline - time.monotonic()))
                    try:
                        self._read()
                    except TimeoutError:
                        return None
                case (first, payload) if first == FINAL | TEXT:
                    return payload.decode()
                case (first, payload) if first == FINAL | PING:
                    self._send(PONG, payload)
                case (first, payload) if first == FINAL | CLOSE:
                    code = int.from_bytes(payload[:2], "big")
                    raise Closed(f"the gateway has closed the WebSocket with code {code}")
                case other:
                    raise Failure(f"unexpected frame {other}")

    def close(self) -> None:
        self._socket.close()
