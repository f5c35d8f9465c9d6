"""A client of one cluster."""

from __future__ import annotations

import asyncio
import ctypes
import weakref
from collections import deque
from collections.abc import AsyncIterator, Mapping, Sequence
from datetime import datetime
from typing import Literal

from quorate import _abi, _errors, _options
from quorate._admin import Admin, Json, described
from quorate._group import Group
from quorate._library import quick, waiting
from quorate._message import Columns, Data, Headers, Id, Message, Packed, encode
from quorate._opened import CLOSE_SECONDS, INTERRUPTED_SECONDS, Opened, release, warn_unclosed
from quorate._options import Position, Value
from quorate._producer import Producer
from quorate._records import Receipt, Record, decode, receipt
from quorate._subscription import Read, Subscription
from quorate._workers import Workers

_IDENTITY = ("servers", "ca_file", "cert_file", "key_file")


class Client(Opened):
    """A client of one cluster: `async with quorate.Client() as client`.

    Without arguments it connects as the `quorate` command does: with the context in use and the
    options of the environment. Arguments override both. If servers and all three files are given,
    neither is read.

    Everything that a client creates belongs to the event loop that opened the client.

    Args:
        context: a context of the `quorate` command, instead of the one in use.
        servers: addresses of brokers, such as `a:4747,b:4747`; the client finds the others.
        ca_file: certificate (PEM) that verifies the brokers.
        cert_file: certificate (PEM) of this client.
        key_file: private key (PEM) of this client.
        settings: options of any section, such as `{"producer.linger_us": 500}`.
        options: other options of the section `client`, such as `connect_timeout_ms=2000`.
    """

    _what = "client"

    def __init__(
        self,
        context: str | None = None,
        *,
        servers: str | Sequence[str] | None = None,
        ca_file: Value | None = None,
        cert_file: Value | None = None,
        key_file: Value | None = None,
        settings: Mapping[str, Value] | None = None,
        **options: Value | None,
    ) -> None:
        super().__init__()
        self._context = context
        named = dict(zip(_IDENTITY, (servers, ca_file, cert_file, key_file)))
        self._options = {**_options.of_section("client", {**named, **options}), **(settings or {})}
        self._workers = Workers()
        self._children: weakref.WeakSet[Opened] = weakref.WeakSet()
        # Events that came after their loop was cancelled.
        self._untaken_events: deque[Json] = deque()

    @property
    def admin(self) -> Admin:
        """Topics, consumer groups and the state of the cluster."""
        return Admin(self)

    async def _open(self) -> int:
        def connect() -> int:
            handle = ctypes.c_void_p()
            with _options.config({}) as config:
                complete = all(f"client.{key}" in self._options for key in _IDENTITY)
                if self._context is not None or not complete:
                    config.load(self._context)
                config.set(self._options)
                _errors.check(waiting.quorate_connect(config.handle, -1, ctypes.byref(handle)))
            return handle.value or 0

        return await self._workers.run(connect, dispose=_close)

    def producer(self, topic: str, **options: Value | None) -> Producer:
        """A producer for a topic: `async with client.producer("orders") as producer`.

        Args:
            topic: must exist.
            options: those of the section `producer`, such as `compression="lz4"`.
        """
        return Producer(self, topic, _options.of_section("producer", options))

    async def publish(
        self,
        topic: str,
        value: Data | None,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        id: Id | None = None,
        partition: int | None = None,
        timestamp: datetime | None = None,
        expires_at: datetime | None = None,
        expect_end: int | None = None,
        expect_newest: int | Literal["none"] | None = None,
    ) -> Receipt:
        """Publishes one message and waits for its receipt. For many, a producer is much faster.

        The arguments are those of `Producer.send`. With `expect_end`, the message is stored at that
        offset or not at all: then it raises `PreconditionFailedError`. With `expect_newest`, it is
        stored only if the newest message of its key has that offset, or if the key has none:
        `"none"`.
        """
        columns = Columns([], [], [])
        columns.add(encode(Message(value, key, headers, id, partition, timestamp, expires_at)))
        message = Packed(columns)
        await self._ensure_open()
        client = self._check()

        def publish() -> Receipt:
            report = _abi.Delivery()
            place = client, topic.encode(), message.address(0)
            out = ctypes.byref(report)
            if expect_newest is not None:
                newest = _abi.NO_MESSAGE if expect_newest == "none" else expect_newest
                status = waiting.quorate_publish_after(*place, newest, -1, out)
            elif expect_end is None:
                status = waiting.quorate_publish(*place, -1, out)
            else:
                status = waiting.quorate_publish_at(*place, expect_end, -1, out)
            _errors.check(status)
            return receipt(
                topic,
                report.partition,
                report.offset,
                report.term,
                report.timestamp_us,
                report.level,
                report.flags,
            )

        return await self._workers.run(publish)

    async def get(self, topic: str, key: str | bytes) -> Record | None:
        """The newest message of a key in a compacted topic. None if it has none, or is deleted.

        Takes into account everything that was acknowledged before the call.
        """
        await self._ensure_open()
        client, name = self._check(), topic.encode()
        wanted = key.encode() if isinstance(key, str) else bytes(key)

        def get() -> Record | None:
            batch = ctypes.c_void_p()
            out = ctypes.byref(batch)
            _errors.check(waiting.quorate_get(client, name, wanted, len(wanted), -1, out))
            try:
                records = decode(batch.value or 0)
            finally:
                quick.quorate_batch_free(batch)
            return records[0] if records else None

        return await self._workers.run(get)

    def subscribe(
        self,
        topic: str,
        *,
        start: Position | None = None,
        until: Position | None = None,
        **options: Value | None,
    ) -> Subscription:
        """The records of a topic: `async for record in client.subscribe("orders")`.

        Args:
            topic: must exist. `"audit,orders.*"` reads several topics, also those whose names match
                later; `ordered_within_ms=50` returns all their records in the order of their times.
            start: `earliest`, `latest` (the default), `offset:N`, `time:T`, `last:N` or a time.
            until: where it ends, excluded: `tail`, `offset:N`, `time:T` or a time. Without it, the
                subscription goes on with what is published later.
            options: others of the section `subscribe`, such as `partitions=[0, 2]`, or
                `position=..` to continue where `Subscription.position` was.
        """
        return Subscription(self, topic, _range("subscribe", start, until, options))

    def read(
        self,
        topic: str,
        *,
        partition: int = 0,
        start: Position | None = None,
        until: Position | None = None,
        limit: int | None = None,
        cursor: str | None = None,
    ) -> Read:
        """A range of a partition's history.

        `await` it for one page, or go through all its records with `async for`.

        Args:
            topic: must exist.
            partition: one partition of the topic.
            start: as for `subscribe`, but `earliest` by default.
            until: as for `subscribe`, but `tail` by default.
            limit: the most records of a page.
            cursor: `next` of the page before.
        """
        options = {"partition": partition, "limit": limit, "cursor": cursor}
        return Read(self, topic, _range("read", start, until, options))

    def group(self, name: str, topics: Sequence[str], **options: Value | None) -> Group:
        """A member of a consumer group: `async with client.group("billing", ["orders"]) as group`.

        Args:
            name: the group. The first member creates it.
            topics: their names; `*` stands for any characters.
            options: those of the section `group`, such as `order="none"` for a work queue.
        """
        if isinstance(topics, str):
            raise TypeError("topics must be a list of names, not str")
        return Group(self, name, topics, _options.of_section("group", options))

    async def events(self) -> AsyncIterator[Json]:
        """What the client did or noticed by itself, for logs: `async for event in client.events()`.

        Each event is a dictionary such as `{"event": "disconnected", "address": "b1:4747", "error":
        {..}}`. The client keeps the latest 256 since it has connected. The iteration ends when the
        client is closed. Each event is in one iteration only.
        """
        await self._ensure_open()
        client = self._check()
        while True:
            while self._untaken_events:
                yield self._untaken_events.popleft()
            try:
                event = await self._workers.run(
                    lambda: described(waiting.quorate_next_event, client),
                    dispose=self._untaken_events.append,
                )
            except _errors.ClosedError:
                return
            yield event

    async def _leave(self, *, interrupted: bool) -> None:
        await self.close(INTERRUPTED_SECONDS if interrupted else CLOSE_SECONDS)

    async def close(self, timeout: float = CLOSE_SECONDS) -> None:
        """Closes the groups, producers and subscriptions that are open, then the connections.

        Waits at most `timeout` seconds for the receipts of messages that were sent. Closing again
        does nothing.
        """
        if self._handle is None:
            self._closed = True
            return
        handle = self._check()
        children = list(self._children)
        # Handlers of a group may still publish.
        await asyncio.gather(*(child.close() for child in children if isinstance(child, Group)))
        await asyncio.gather(
            *(child.close(timeout) for child in children if isinstance(child, Producer))
        )
        for child in children:
            await child.close()
        self._handle = None
        self._closed = True
        await asyncio.shield(self._workers.run(lambda: _close(handle), urgent=True))

    def __del__(self) -> None:
        handle = getattr(self, "_handle", None)
        if handle is not None:
            warn_unclosed(self)
            release(lambda: _close(handle))


def _range(
    section: str,
    start: Position | None,
    until: Position | None,
    options: Mapping[str, Value | None],
) -> dict[str, Value]:
    ends = {
        "from": None if start is None else _options.position(start),
        "until": None if until is None else _options.position(until),
    }
    return _options.of_section(section, {**ends, **options})


def _close(handle: int) -> None:
    waiting.quorate_close(handle, 0, None)
