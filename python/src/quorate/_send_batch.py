"""Batches of in-flight messages, from `send` until each message has its result."""

from __future__ import annotations

import asyncio
from typing import Callable, NamedTuple, Union

from quorate._errors import Error
from quorate._message import Columns, Encoded, Packed
from quorate._records import Receipt

Result = Union[Receipt, Error]

# How many messages and bytes the library gets at once. Copying more would delay the event loop.
MESSAGES_MAX = 1024
BYTES_MAX = 1 << 20
# The memory that Python uses for a message and its future.
OVERHEAD_BYTES = 256


def _size(message: Encoded) -> int:
    return len(message[0] or b"") + len(message[1] or b"")


class Chunk(NamedTuple):
    """Messages for one call of the library, and the memory that they take in the queue."""

    messages: Columns
    bytes: int


class SendBatch:
    """Messages that were sent together. Their results arrive in any order."""

    __slots__ = ("_messages", "_packed", "_packed_from", "accepted", "bytes", "done", "unsettled")

    def __init__(self, loop: asyncio.AbstractEventLoop, chunk: Chunk) -> None:
        self._messages, self.bytes = chunk
        self._packed: Packed | None = None
        self._packed_from = 0
        # How many the library has accepted or refused, counted from the first.
        self.accepted = 0
        # How many have no result.
        self.unsettled = len(chunk.messages.values)
        # Set when all have a result.
        self.done: asyncio.Future[None] = loop.create_future()

    @property
    def count(self) -> int:
        """How many messages were sent together."""
        raise NotImplementedError

    def packed(self) -> tuple[int, int]:
        """The address and the number of the next messages for the library."""
        packed = self._packed
        if packed is None or self.accepted == self._packed_from + packed.count:
            chunk = self._messages.part(self.accepted, self.accepted + MESSAGES_MAX)
            if self.bytes > 2 * BYTES_MAX:
                while len(chunk.values) > 1 and chunk.size() > BYTES_MAX:
                    chunk = chunk.part(0, len(chunk.values) // 2)
            packed = self._packed = Packed(chunk)
            self._packed_from = self.accepted
        first = self.accepted - self._packed_from
        return packed.address(first), packed.count - first

    def advance(self, count: int) -> bool:
        """Advances past messages that were accepted or refused. Returns whether none are left."""
        self.accepted += count
        if self.accepted < len(self._messages.values):
            return False
        # The library has copied them.
        self._packed = None
        self._messages = Columns.empty()
        return True

    def settle(self, index: int, results: list[Result]) -> None:
        """Stores the results of consecutive messages."""
        self._settle(index, results)
        self.unsettled -= len(results)
        if self.unsettled == 0 and not self.done.done():
            self.done.set_result(None)

    def _settle(self, index: int, results: list[Result]) -> None:
        raise NotImplementedError

    def fail(self, error: Callable[[bool], Error]) -> None:
        """Fails each message that has no result. `error` gets whether the library had
        accepted the message."""
        for index in self._without_result():
            self.settle(index, [error(index < self.accepted)])

    def _without_result(self) -> list[int]:
        raise NotImplementedError


class SingleSends(SendBatch):
    """Messages of `Producer.send`, with a future for each."""

    __slots__ = ("futures",)

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop, Chunk(Columns.empty(), 0))
        self.futures: list[asyncio.Future[Receipt]] = []

    @property
    def count(self) -> int:
        return len(self.futures)

    def add(self, message: Encoded, future: asyncio.Future[Receipt]) -> int:
        """Adds a message at the end. Returns how many there are."""
        self._messages.add(message)
        self.bytes += _size(message) + OVERHEAD_BYTES
        self.futures.append(future)
        self.unsettled += 1
        return self.unsettled

    def _settle(self, index: int, results: list[Result]) -> None:
        for future, result in zip(self.futures[index : index + len(results)], results):
            # A task that waited for it may have been cancelled.
            if not future.done():
                if isinstance(result, Error):
                    future.set_exception(result)
                else:
                    future.set_result(result)

    def _without_result(self) -> list[int]:
        return [index for index, future in enumerate(self.futures) if not future.done()]


class BulkSend(SendBatch):
    """Messages of `Producer.send_many`."""

    __slots__ = ("results",)

    def __init__(self, loop: asyncio.AbstractEventLoop, chunk: Chunk) -> None:
        super().__init__(loop, chunk)
        self.results: list[Result | None] = [None] * len(chunk.messages.values)

    @property
    def count(self) -> int:
        return len(self.results)

    def _settle(self, index: int, results: list[Result]) -> None:
        self.results[index : index + len(results)] = results

    def _without_result(self) -> list[int]:
        return [index for index, result in enumerate(self.results) if result is None]
