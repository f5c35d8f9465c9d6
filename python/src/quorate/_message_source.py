"""Reads the messages of `send_many` from an iterable, which may block between them."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Callable

from quorate import _abi, _arguments, _errors, _telemetry
from quorate._message import Columns, Data, Encoded, Message, encode
from quorate._send_batch import BYTES_MAX, MESSAGES_MAX, OVERHEAD_BYTES, BulkSend, Chunk
from quorate._watcher import watcher


class MessageSource:
    """The messages of one call. One thread calls `fill`, while another one may call `take`."""

    def __init__(self, messages: Iterable[Message | Data]) -> None:
        # These are iterable, but their elements are not messages.
        if isinstance(messages, (str, bytes, bytearray, memoryview, Message, Mapping)):
            raise _arguments.wrong_type("messages", "a list or an iterator of messages", messages)

        self._may_pause = not isinstance(messages, (list, tuple))
        self._iterator = iter(messages)
        self._taken: deque[Encoded] = deque()
        self._send: Callable[[], object] | None = None
        # Held by the watcher thread while it sends on behalf of the thread blocked in `fill`.
        self._lock = threading.RLock()
        self._is_filling = False
        self.batches: list[BulkSend] = []
        # The spans of the messages may start in another thread.
        recorder = _telemetry.recorder
        self.trace_context = None if recorder is None else recorder.current_context()

    def fill(self) -> bool:
        """Takes messages for one call of the library. Returns False at the end of the iterable."""
        if self._send is not None:
            self._is_filling = True
            watcher.add(self._send_while_filling)
        try:
            return self._fill()
        except BaseException:
            # A list still has its messages, but an iterator does not give them again.
            if not self._may_pause:
                self._taken.clear()
            raise
        finally:
            with self._lock:
                self._is_filling = False
                watcher.discard(self._send_while_filling)

    def _fill(self) -> bool:
        append, size = self._taken.append, 0
        for count, one in enumerate(self._iterator, 1):
            if type(one) is str:
                one = one.encode()
            if type(one) is bytes:
                append((one, None, (), None))
                size += len(one)
            else:
                message = encode(one if isinstance(one, Message) else Message(one))
                append(message)
                size += len(message[0] or b"") + len(message[1] or b"")
            if count == MESSAGES_MAX or size >= BYTES_MAX:
                return True
        return False

    def take(self) -> Chunk | None:
        """The messages that `fill` has taken since the last call, if there are any."""
        pop = self._taken.popleft
        messages = [pop() for _ in range(len(self._taken))]
        if not messages:
            return None
        columns = Columns(*map(list, zip(*messages)))
        return Chunk(columns, columns.size() + OVERHEAD_BYTES * len(messages))

    def take_all(self) -> Chunk:
        """Takes the whole iterable, for an atomic batch."""
        while self.fill():
            pass
        if (chunk := self.take()) is None:
            message = "an atomic batch needs at least one message"
            raise _errors.error(_abi.E_INVALID_ARGUMENT, message)
        return chunk

    @contextmanager
    def watched(self, send: Callable[[], object]) -> Iterator[None]:
        """Calls `send` periodically from another thread while `fill` waits for the iterable."""
        self._send = send if self._may_pause else None
        try:
            yield
        finally:
            self._send = None

    def _send_while_filling(self) -> None:
        with self._lock:
            if self._is_filling and self._send is not None:
                self._send()
