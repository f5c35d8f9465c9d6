"""Batches of in-flight messages, from `send` until each message has its result."""

from __future__ import annotations

import asyncio
import ctypes
import struct
from bisect import bisect_right
from collections.abc import Iterator
from typing import TYPE_CHECKING, Callable, NamedTuple, Union

from quorate import _abi
from quorate._caller import Caller
from quorate._calls import Call, start_in_background
from quorate._errors import Error
from quorate._library import quick
from quorate._losses import Losses
from quorate._message import Columns, Encoded, Packed
from quorate._records import Receipt, receipt

if TYPE_CHECKING:
    from quorate._opentelemetry import Span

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

    __slots__ = (
        "_caller_starts",
        "_callers",
        "_messages",
        "_packed",
        "_packed_from",
        "accepted",
        "bytes",
        "done",
        "spans",
        "unsettled",
    )

    def __init__(self, loop: asyncio.AbstractEventLoop, chunk: Chunk) -> None:
        self._messages, self.bytes = chunk
        self._packed: Packed | None = None
        self._packed_from = 0
        # How many the library has accepted or refused, counted from the first.
        self.accepted = 0
        # How many have no result.
        self.unsettled = len(chunk.messages.values)
        # The callers in the order of their messages, and the index at which each begins.
        self._callers: list[Caller] = []
        self._caller_starts: list[int] = []
        # Set when all have a result.
        self.done: asyncio.Future[None] = loop.create_future()
        # The spans of messages without a result, by their index.
        self.spans: dict[int, Span] = {}

    @property
    def count(self) -> int:
        """How many messages were sent together."""
        raise NotImplementedError

    def add_caller(self, start: int, caller: Caller) -> None:
        """Names the caller of the messages from this index on."""
        self._callers.append(caller)
        self._caller_starts.append(start)

    def caller_at(self, index: int) -> Caller:
        """The caller that has sent a message."""
        return self._callers[bisect_right(self._caller_starts, index) - 1]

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

    def next_callers(self, count: int) -> Iterator[tuple[Caller, int]]:
        """The callers of the next messages, and how many in a row each has sent."""
        start, end = self.accepted, self.accepted + count
        at = bisect_right(self._caller_starts, start)
        for caller, following in zip(self._callers[at - 1 :], [*self._caller_starts[at:], end]):
            yield caller, min(following, end) - start
            if following >= end:
                return
            start = following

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
        if self.spans:
            for at, result in enumerate(results, index):
                if span := self.spans.pop(at, None):
                    span.end(result)

        self._settle(index, results)
        self.unsettled -= len(results)
        if self.unsettled == 0 and not self.done.done():
            self.done.set_result(None)

    def _settle(self, index: int, results: list[Result]) -> None:
        raise NotImplementedError

    def fail(self, error: Callable[[bool], Error], losses: Losses) -> None:
        """Fails each message that has no result. `error` gets whether the library had
        accepted the message."""
        for index in self._without_result():
            failure = error(index < self.accepted)
            self.note_failure(index, failure, losses)
            self.settle(index, [failure])

        # Messages whose futures were cancelled are still counted.
        losses.add(error(True), self.unsettled)
        while self.spans:
            index, span = self.spans.popitem()
            span.end(error(index < self.accepted))
        self.unsettled = 0
        self.settle(0, [])

    def is_awaited(self, index: int) -> bool:
        """Whether a call waits for the result of a message."""
        raise NotImplementedError

    def note_failure(self, index: int, error: Error, losses: Losses) -> None:
        """Precedes `settle`. Counts a message as lost, unless the program gets its error."""
        raise NotImplementedError

    def _without_result(self) -> list[int]:
        raise NotImplementedError


class SingleSends(SendBatch):
    """Messages of `Producer.send`, with a future for each."""

    __slots__ = ("futures", "latest_task")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop, Chunk(Columns.empty(), 0))
        self.futures: list[asyncio.Future[Receipt]] = []
        # The task that has added the last message, or None for a callback. At first it is neither.
        self.latest_task: object = loop

    def is_awaited(self, index: int) -> bool:
        # asyncio has no public way to ask. Without the attribute, `close` counts too many.
        return bool(getattr(self.futures[index], "_callbacks", None))

    def note_failure(self, index: int, error: Error, losses: Losses) -> None:
        future = self.futures[index]
        if future.done():
            losses.add(error)
        elif not future.get_loop().is_closed():
            # This runs after the tasks that await the future.
            future.add_done_callback(lambda failed: losses.add_unless_read(failed, error))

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

    __slots__ = ("is_detached", "results")

    def __init__(self, loop: asyncio.AbstractEventLoop, chunk: Chunk, caller: Caller) -> None:
        super().__init__(loop, chunk)
        self.add_caller(0, caller)
        # Whether the call has ended without returning the results.
        self.is_detached = False
        self.results: list[Result | None] = [None] * len(chunk.messages.values)

    @property
    def count(self) -> int:
        return len(self.results)

    def is_awaited(self, index: int) -> bool:
        return not self.is_detached

    def note_failure(self, index: int, error: Error, losses: Losses) -> None:
        if self.is_detached:
            losses.add(error)

    def _settle(self, index: int, results: list[Result]) -> None:
        self.results[index : index + len(results)] = results

    def _without_result(self) -> list[int]:
        return [index for index, result in enumerate(self.results) if result is None]


class AtomicSend(BulkSend):
    """Messages of `Producer.publish_atomic`. One call of the library has all their results."""

    __slots__ = ("_call", "_expect_end", "_receipts")

    def __init__(
        self, loop: asyncio.AbstractEventLoop, chunk: Chunk, caller: Caller, expect_end: int
    ) -> None:
        super().__init__(loop, chunk, caller)
        self._expect_end = expect_end
        self._receipts = (_abi.Delivery * self.count)()
        self._call: Call | None = None

    def start(self, producer: int, notify: Callable[[], object]) -> None:
        """Passes all messages to the library, or raises why it has accepted none."""
        packed = self._packed = self._packed or Packed(self._messages)
        publish, out = quick.quorate_producer_publish_atomic, ctypes.byref(self._receipts)
        call = Call(publish, producer, packed.address(0), self.count, self._expect_end, 0, out)
        self._call, call.notify = call, notify
        self.advance(self.count)

    def start_without_loop(self, producer: int) -> int:
        """As `start`, for a batch whose call has ended. Returns the library's status."""
        packed = self._packed = self._packed or Packed(self._messages)
        arguments = producer, packed.address(0), self.count, self._expect_end, 0, None
        return start_in_background(quick.quorate_producer_publish_atomic, *arguments)

    def finish(self, topic: str) -> list[Result]:
        """Returns the receipts after `notify` was called, or raises the error of all messages."""
        assert self._call is not None
        self._call.finish()
        reports = struct.iter_unpack(_abi.DELIVERY_FORMAT, bytes(self._receipts))
        return [
            receipt(topic, partition, offset, term, time, level, flags)
            for _, offset, time, term, _, partition, level, _, flags in reports
        ]

    def fail(self, error: Callable[[bool], Error], losses: Losses) -> None:
        if self._call is not None:
            self._call.notify = None
            self._call.abort(error(True))
        super().fail(error, losses)
