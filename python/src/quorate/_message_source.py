"""Reads the messages of `send_many` from an iterable, which may block between them."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Callable

from quorate import _arguments
from quorate._message import Columns, Data, Encoded, Message, encode
from quorate._send_batch import BYTES_MAX, MESSAGES_MAX, OVERHEAD_BYTES, BulkSend, Chunk
from quorate._workers import Workers

# How long buffered messages linger while the iterable blocks.
_PAUSE_SECONDS = 0.01


class MessageSource:
    """The messages of one call. One thread calls `fill`, while another one may call `take`."""

    def __init__(self, messages: Iterable[Message | Data]) -> None:
        # These are iterable, but their elements are not messages.
        if isinstance(messages, (str, bytes, bytearray, memoryview, Message, Mapping)):
            raise _arguments.wrong_type("messages", "a list or an iterator of messages", messages)
        self._may_pause = not isinstance(messages, (list, tuple))
        self._iterator = iter(messages)
        self._taken: deque[Encoded] = deque()
        self._filling = False
        # Held by the watcher thread while it sends on behalf of the thread blocked in `fill`.
        self.lock = threading.RLock()
        self.batches: list[BulkSend] = []

    def fill(self) -> bool:
        """Takes messages for one call of the library. Returns False at the end of the iterable."""
        self._filling = True
        try:
            return self._fill()
        except BaseException:
            # A list still has its messages, but an iterator does not give them again.
            if not self._may_pause:
                self._taken.clear()
            raise
        finally:
            with self.lock:
                self._filling = False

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

    @contextmanager
    def watched(self, workers: Workers, send: Callable[[], object]) -> Iterator[None]:
        """Calls `send` periodically from another thread while `fill` waits for the iterable."""
        ended = threading.Event()

        def watch() -> None:
            while not ended.wait(_PAUSE_SECONDS):
                with self.lock:
                    if self._filling:
                        send()

        if self._may_pause:
            workers.start(watch, urgent=True)
        try:
            yield
        finally:
            ended.set()
