"""Reads records of a topic: as they are published, or a range of its history."""

from __future__ import annotations

import asyncio
import ctypes
from collections.abc import AsyncIterator, Generator
from functools import partial
from itertools import islice
from time import monotonic
from typing import Any, NamedTuple

from quorate import _abi, _arguments, _errors, _options
from quorate._arguments import Duration
from quorate._base_client import BaseClient, ClientResource
from quorate._calls import Call, close_in_background
from quorate._iterators import AsyncSteps
from quorate._library import quick
from quorate._poller import Poller
from quorate._position import SubscriptionPosition
from quorate._records import Record, Texts, decode, take_records
from quorate._time_slice import TimeSlice

# The maximum number of records taken at once; decoding them delays the event loop.
RECORDS_MAX = 1000
# How often `position` asks again while a seek is in progress.
_SEEK_POLL_SECONDS = 0.005
_EXPIRES = "quorate-expires"


class Subscription(ClientResource):
    """The records of a topic, in the order of each partition. `Client.subscribe` creates it.

    Iterate it with `async for`. The library reads ahead `subscribe.prefetch_bytes`; while the
    program does not ask for records, brokers send no more.
    """

    _kind = "subscription"

    def __init__(self, client: BaseClient, topic: str, options: dict[str, _options.Value]) -> None:
        super().__init__()
        self.topic = topic
        self._client = client
        self._options = options
        self._poller: Poller | None = None
        self._slice = TimeSlice()
        # Records that were taken from the library, last one first.
        self._prefetched: list[Record] = []
        # Whether any record so far has had an expiry.
        self._has_expiries = False

    def _name(self) -> str:
        return repr(self.topic)

    def _start_open(self, out: object) -> Call:
        client, topic = self._client._check(), _arguments.text(self.topic, "topic")
        with _options.config(self._options) as config:
            return Call(quick.quorate_subscribe, client, topic, config.handle, out)

    def _opened(self, handle: int) -> None:
        super()._opened(handle)
        self._poller = Poller(quick.quorate_consumer_event_fd(handle), self._slice)

    def __aiter__(self) -> Subscription:
        return self

    async def __anext__(self) -> Record:
        if self._prefetched and not self._has_expiries and monotonic() < self._slice.end:
            return self._prefetched.pop()

        record = await self.next()
        if record is None:
            raise StopAsyncIteration
        return record

    async def next(self, timeout: Duration | None = None) -> Record | None:
        """The next record; None at the end and after `close`.

        Raises `TimeoutError` if none arrives within `timeout` seconds. Raises `GapError` where
        records are missing; call it again to continue.
        """
        limit = _arguments.time_limit(timeout)
        if monotonic() >= self._slice.end:
            await self._slice.renew()
        while not (record := self._pop(self._prefetched)):
            records = await self._take(RECORDS_MAX, limit)
            if not records:
                return None
            # Another task may have taken records meanwhile, which are before these.
            self._prefetched[:0] = records[::-1]
        return record

    def _pop(self, prefetched: list[Record]) -> Record | None:
        """Removes the next record that has not expired from a list, which threads may share."""
        while True:
            try:
                record = prefetched.pop()
            except IndexError:
                return None
            if not self._has_expiries:
                return record
            if current := self._unless_expired(record):
                return current

    def _pop_up_to(self, prefetched: list[Record], count: int) -> list[Record]:
        return list(islice(iter(partial(self._pop, prefetched), None), count))

    def _unless_expired(self, record: Record) -> Record | None:
        expires_at = record._header_text(_EXPIRES)
        if not (expires_at.isascii() and expires_at.isdigit() and int(expires_at) < 2**64):
            return record

        topic = record.topic.encode()
        expiry = quick.quorate_consumer_expiry(self._handle, topic, int(expires_at))
        if expiry == _abi.EXPIRY_TOMBSTONE:
            return record._replace(value=None)
        return None if expiry == _abi.EXPIRY_SKIP else record

    def batches(self, max: int = RECORDS_MAX) -> AsyncIterator[list[Record]]:
        """Iterates lists of up to `max` records. Faster than one record at a time."""
        count = _arguments.count(max, "max")

        async def step() -> list[Record] | None:
            await self._slice.renew()
            records = self._pop_up_to(self._prefetched, count)
            return records or await self._take(count, None) or None

        return AsyncSteps(step)

    async def _take(self, max: int, timeout: float | None) -> list[Record]:
        """At least one record; none at the end and after `close`."""
        self._refuse_if_inherited()
        if self._closed:
            return []
        await self._ensure_open()
        # Lets other tasks run although records are always available.
        await asyncio.sleep(0)
        assert self._poller is not None
        batch = await self._poller.batch(self._handle or 0, max, timeout)
        if batch is None:
            return []

        self._slice.begin()
        texts = Texts()
        try:
            records = decode(batch, texts)
        finally:
            quick.quorate_batch_free(batch)
        self._has_expiries |= _EXPIRES in texts.values()
        return records

    async def seek(self, start: _options.Position) -> None:
        """Continues at another position in every partition: `earliest`, `latest`, `offset:N`,
        `time:T`, `last:N` or a time. If the task is cancelled, the subscription still moves.
        If a partition refuses the position, all continue where they were. After a timeout, each
        partition moves once its broker answers. If one then refuses, reading raises that error
        once, and the subscription has ended until the next `seek`."""
        await self._seek(start, self._prefetched)

    async def _seek(self, start: _options.Position, prefetched: list[Record]) -> None:
        await self._ensure_open()
        text = _arguments.text(_options.position(start), "start")
        seeking = Call(quick.quorate_consumer_seek, self._check(), text)
        dropped = prefetched.copy()
        prefetched.clear()

        try:
            await seeking
        except _errors.Error as error:
            if error.outcome == "not_applied":
                prefetched.extend(dropped)
            raise

    async def position(self) -> SubscriptionPosition:
        """The position after the records that the program has taken, for `Client.subscribe`.

        Ask for it before the first record and advance it past each one: then it has an offset for
        each partition.
        """
        return await self._position_before(self._prefetched)

    async def _position_before(self, prefetched: list[Record]) -> SubscriptionPosition:
        """`prefetched`: records that the program does not have yet, last one first."""
        await self._ensure_open()
        text = ctypes.c_void_p()
        while True:
            status = quick.quorate_consumer_position(self._check(), ctypes.byref(text))
            if status != _abi.E_WOULD_BLOCK:
                break
            await asyncio.sleep(_SEEK_POLL_SECONDS)
        _errors.check(status)
        try:
            position = SubscriptionPosition(ctypes.string_at(text).decode())
        finally:
            quick.quorate_string_free(text)
        for record in prefetched:
            position._back_to(record)
        return position

    @property
    def lag(self) -> int:
        """How many committed records the program has not taken yet, as far as the client knows."""
        lag: int = quick.quorate_consumer_lag(self._open_handle())
        return lag + len(self._prefetched)

    async def close(self) -> None:
        """Ends the subscription, and the loops that iterate it."""
        self._release()

    def _release(self) -> None:
        handle = self._take_handle()
        self._prefetched.clear()
        if handle is not None:
            if self._poller is not None:
                self._poller.close()
            _close(handle)

    def __del__(self) -> None:
        # Leaving the loop early is not an error, so nothing is reported. Closing does not wait.
        handle = getattr(self, "_handle", None)
        if handle is not None:
            _close(handle)


def _close(handle: int) -> None:
    close_in_background(quick.quorate_consumer_close, handle, 0)


class Page(NamedTuple):
    """A page of a topic's history."""

    records: list[Record]
    next: str | None
    """The `cursor` of the next page. None if this page has reached the end."""


class Read:
    """A range of the history of a topic or a partition. `Client.read` creates it.

    `await` returns one `Page`; `async for` goes through all records of the range.
    """

    def __init__(self, client: BaseClient, topic: str, options: dict[str, _options.Value]) -> None:
        self._client = client
        self._topic = topic
        self._options = options

    def __await__(self) -> Generator[Any, None, Page]:
        return self.page().__await__()

    async def page(self) -> Page:
        """One page, as `await` returns it."""
        return await self._page(self._options)

    def __aiter__(self) -> AsyncIterator[Record]:
        options: dict[str, _options.Value] | None = self._options
        # The rest of the current page, last record first.
        records: list[Record] = []
        time_slice = TimeSlice()

        async def step() -> Record | None:
            nonlocal options
            if monotonic() >= time_slice.end:
                await time_slice.renew()
            while not records and (asked := options) is not None:
                page = await self._page(asked)
                # Another task may have read this page meanwhile.
                if options is asked:
                    records.extend(reversed(page.records))
                    options = None if page.next is None else {**asked, "read.cursor": page.next}
            return records.pop() if records else None

        return AsyncSteps(step)

    async def _page(self, options: dict[str, _options.Value]) -> Page:
        await self._client._ensure_open()
        client = self._client._check()
        topic = _arguments.text(self._topic, "topic")
        batch, cursor = ctypes.c_void_p(), ctypes.c_void_p()
        out = ctypes.byref(batch), ctypes.byref(cursor)
        with _options.config(options) as config:
            reading = Call(quick.quorate_read, client, topic, config.handle, -1, *out)
        await reading
        try:
            return Page(take_records(batch), ctypes.string_at(cursor).decode() if cursor else None)
        finally:
            quick.quorate_string_free(cursor)
