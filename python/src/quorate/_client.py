"""A client of one cluster."""

from __future__ import annotations

import asyncio
import ctypes
import math
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from datetime import datetime
from typing import Any, Literal

from quorate import _abi, _arguments, _exit, _log, _options, _telemetry
from quorate._admin import Admin, Json
from quorate._arguments import Duration
from quorate._base_client import BaseClient
from quorate._calls import Call, close_in_background
from quorate._errors import ClosedError, Error
from quorate._group import Group, Listener
from quorate._iterators import AsyncSteps
from quorate._library import quick
from quorate._losses import close_error
from quorate._message import Columns, Data, Headers, Id, Message, Packed, as_bytes, encode
from quorate._options import Position, Value
from quorate._producer import Producer
from quorate._records import Receipt, Record, receipt, take_records
from quorate._requester import Requester, address_reply
from quorate._resource import CLOSE_SECONDS, INTERRUPTED_SECONDS
from quorate._subscription import Read, Subscription
from quorate._table import Table

# The default of `expect_newest`, which distinguishes an explicit None from no argument.
_NO_CONDITION: Any = ...

# How late `events` may return an event.
_EVENTS_POLL_SECONDS = 0.1

_State = Literal["connected", "reconnecting", "refused", "closed"]
_STATES: dict[int, _State] = {
    _abi.STATE_CONNECTED: "connected",
    _abi.STATE_RECONNECTING: "reconnecting",
    _abi.STATE_REFUSED: "refused",
}


class Client(BaseClient):
    """A client of one cluster: `async with quorate.Client() as client`.

    Without arguments it connects as the `quorate` command does: with the context in use and the
    options of the environment. Arguments override both. If servers and all three files are given,
    neither is read. If `context` is given, addresses in the environment that may belong to another
    cluster are refused. Overriding `tunnel` drops `servers`. Overriding `servers` keeps the tunnel
    only if it leads to them.

    Everything that a client creates belongs to the event loop that opened the client.

    Args:
        context: a context of the `quorate` command, instead of the one in use.
        servers: addresses of brokers, such as `a:4747,b:4747`; the client finds the others.
        ca_file: certificate (PEM) that verifies the brokers.
        cert_file: certificate (PEM) of this client.
        key_file: private key (PEM) of this client.
        settings: options of any section, such as `{"producer.linger_us": 500}`.
        options: other options of the section `client`, such as `connect_timeout_ms=2000`. With
            `connect="lazy"`, opening waits for no broker. `ca_pem`, `cert_pem` and `key_pem` take
            the text of the three files. `tunnel="host:4750"` reaches all brokers through one TCP
            address, and can replace `servers`.
    """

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
        # The losses that the library has found while it closed the client.
        self._close_error: Error | None = None
        self._event_pauses: set[asyncio.Future[None]] = set()
        named = dict(zip(_options.IDENTITY, (servers, ca_file, cert_file, key_file)))
        self._options = {**_options.of_section("client", {**named, **options}), **(settings or {})}

    @property
    def admin(self) -> Admin:
        """Topics, consumer groups and the state of the cluster."""
        return Admin(self)

    @property
    def state(self) -> _State:
        """The state of the connections, without waiting. It is "closed" until the client is opened.

        It can take some seconds to show that a broker is gone; `ping` asks one.
        """
        self._refuse_if_inherited()
        state = ctypes.c_int32()
        if quick.quorate_client_state(self._handle, ctypes.byref(state)) != _abi.OK:
            return "closed"
        return _STATES[state.value]

    async def ping(self, timeout: Duration | None = None) -> None:
        """Raises an error unless a broker answers. Needs no permission.

        Args:
            timeout: in seconds; `client.request_timeout_ms` is the limit in any case. It does not
                apply to opening the client.
        """
        limit = -1 if timeout is None else _arguments.milliseconds(timeout, "timeout")
        await self._ensure_open()
        await Call(quick.quorate_ping, self._check(), limit)

    def _start_open(self, out: object) -> Call:
        _log.start()
        _exit.start()
        with _options.client_config(self._context, self._options) as config:
            return Call(quick.quorate_connect, config.handle, -1, out)

    def producer(self, topic: str, **options: Value | None) -> Producer:
        """A producer for a topic: `async with client.producer("orders") as producer`.

        Args:
            topic: must exist.
            options: those of the section `producer`, such as `compression="none"`.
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
        ttl: Duration | None = None,
        expires_at: datetime | None = None,
        delay: Duration | None = None,
        deliver_at: datetime | None = None,
        expect_end: int | None = None,
        expect_newest: int | Literal["none"] | None = _NO_CONDITION,
    ) -> Receipt:
        """Publishes one message and waits for its receipt. For many, a producer is much faster.

        The arguments are those of `Producer.send`. With `expect_end`, the message is stored at that
        offset or not at all: then it raises `PreconditionFailedError`. With `expect_newest`, it is
        stored only if the newest message of its key has that offset, or if the key has none:
        `"none"`. None raises `ValueError`, because it could mean that or no condition.
        """
        name = _arguments.text(topic, "topic")
        function, condition = _condition(expect_end, expect_newest)
        times = timestamp, expires_at, delay, deliver_at, ttl
        columns = Columns.empty()
        columns.add(encode(Message(value, key, headers, id, partition, *times)))

        with _telemetry.sending(self, topic, columns) as spans:
            message = Packed(columns)
            await self._ensure_open()
            report = _abi.Delivery()
            out = ctypes.byref(report)
            await Call(function, self._check(), name, message.address(0), *condition, -1, out)
            stored = receipt(
                topic,
                report.partition,
                report.offset,
                report.term,
                report.timestamp_us,
                report.level,
                report.flags,
            )
            for span in spans:
                span.set_place(stored)
        return stored

    def requester(self, reply_topic: str) -> Requester:
        """Sends requests whose replies come through a topic: `await client.requester("replies")`.

        It reads all replies in that topic, so give each busy application its own.
        """
        return Requester(self, reply_topic)

    async def reply(
        self,
        request: Record,
        value: Data | None,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
    ) -> Receipt:
        """Publishes the reply to a request of a `Requester`, in any language.

        The request names the topic in its header `quorate-reply-to`. If requests come from
        applications with fewer rights than this one, check that header first.
        """
        topic, addressed = address_reply(request, headers)
        return await self.publish(topic, value, key=key, headers=addressed)

    async def get(self, topic: str, key: str | bytes) -> Record | None:
        """The newest message of a key in a compacted topic. None if it has none, or is deleted.

        Sees every message that was acknowledged before the call.
        """
        name = _arguments.text(topic, "topic")
        wanted = as_bytes(key, "key")
        await self._ensure_open()
        batch = ctypes.c_void_p()
        out = ctypes.byref(batch)
        await Call(quick.quorate_get, self._check(), name, wanted, len(wanted), -1, out)
        found = take_records(batch)
        return found[0] if found else None

    def table(self, topic: str) -> Table:
        """The newest record of every key of a compacted topic: `await client.table("prices")`.

        The memory grows with the number of keys.
        """
        return Table(self, topic)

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
                subscription continues with records that are published later.
            options: others of the section `subscribe`, such as `partitions=[0, 2]`, or
                `position=..` to continue where `Subscription.position` was.
        """
        return Subscription(self, topic, _range("subscribe", start, until, options))

    def read(
        self,
        topic: str,
        *,
        partition: int | None = None,
        start: Position | None = None,
        until: Position | None = None,
        limit: int | None = None,
        cursor: str | None = None,
    ) -> Read:
        """A range of a topic's history, one partition after the other.

        `await` it for one page, or go through all its records with `async for`.

        Args:
            topic: must exist.
            partition: reads only this one. An offset needs it if the topic has several.
            start: as for `subscribe`, but `earliest` by default.
            until: as for `subscribe`, but `tail` by default.
            limit: the maximum number of records in a page.
            cursor: `next` of the previous page.
        """
        options = {"partition": partition, "limit": limit, "cursor": cursor}
        return Read(self, topic, _range("read", start, until, options))

    def group(
        self,
        name: str,
        topics: Sequence[str],
        *,
        start: Position | None = None,
        on_assigned: Listener | None = None,
        on_revoked: Listener | None = None,
        **options: Value | None,
    ) -> Group:
        """A member of a consumer group: `async with client.group("billing", ["orders"]) as group`.

        Args:
            name: the group. The first member creates it.
            topics: their names; `*` matches any characters.
            start: where a new group begins, which is the option `group.from`.
            on_assigned: called with a `PartitionNotice` before the first record of a partition.
            on_revoked: called before a partition goes to another member, or after it was lost.
                Both are called while the program asks for records, and never in a work queue.
            options: those of the section `group`, such as `order="none"` for a work queue.
        """
        named = _range("group", start, None, options)
        return Group(self, name, topics, named, (on_assigned, on_revoked))

    def events(self) -> AsyncIterator[Json]:
        """Background events of the client, for logging: `async for event in client.events()`.

        Each event is a dictionary such as `{"event": "disconnected", "address": "b1:4747", "error":
        {..}}`. The client keeps the latest 256 since it has connected. The iteration ends when the
        client is closed. Each event goes to only one iterator.
        """
        has_begun = False

        async def step() -> Json | None:
            nonlocal has_begun
            if not has_begun:
                await self._ensure_open()
                has_begun = True
            # A call that waits for an event would hide it from `_delivery_error`.
            while not self._events:
                if self._closed:
                    return None
                self._check()
                self._read_events()
                if not self._events:
                    await self._pause_events()
            return self._events.popleft()

        return AsyncSteps(step)

    async def _pause_events(self) -> None:
        """Waits until it is time to look for events again, or the client is closed."""
        pause = asyncio.get_running_loop().create_future()
        self._event_pauses.add(pause)
        try:
            await asyncio.wait([pause], timeout=_EVENTS_POLL_SECONDS)
        finally:
            self._event_pauses.discard(pause)

    def _record_failure(self, error: BaseException) -> None:
        for child in list(self._children):
            child._record_failure(error)

    async def _close_on_exit(self, *, interrupted: bool) -> None:
        # Each message has its delivery timeout, which a quota extends.
        await self._close(INTERRUPTED_SECONDS if interrupted else math.inf)

    async def close(self, timeout: Duration = CLOSE_SECONDS) -> None:
        """Closes the groups, producers and subscriptions that are open, then the connections.

        Waits at most `timeout` seconds for the receipts of messages that were sent, also by a
        cancelled `publish`. Closing again does nothing. If the task is cancelled, everything is
        closed in the background.

        Raises:
            ClosedError: a message has no receipt, and the program has not got an error for it from
                its own call or future, a `flush` or an earlier `close`. The client is closed.
        """
        await self._close(timeout)
        self._raise_losses()

    def _raise_losses(self) -> None:
        if error := self._take_losses():
            raise error

    def _log_losses(self) -> None:
        if error := self._take_losses():
            _log.logger.warning("%s", error)

    def _take_losses(self) -> Error | None:
        of_library, self._close_error = self._close_error, None
        return None if self._is_inherited() else close_error(self._producer_losses) or of_library

    async def _close(self, timeout: Duration) -> None:
        limit = _arguments.time_limit(timeout)
        began = time.monotonic()
        if self._handle is None or self._is_inherited():
            self._take_handle()
            return

        self._check()
        children = list(self._children)
        try:
            # Handlers of a group may still publish.
            await asyncio.gather(*(one.close() for one in children if isinstance(one, Group)))
            await asyncio.gather(
                *(one._close(timeout) for one in list(self._children) if isinstance(one, Producer))
            )
        except BaseException:
            self._release()
            raise

        if (handle := self._release_children()) is None:
            return
        rest = None if limit is None else limit - (time.monotonic() - began)
        rest_ms = -1 if rest is None else _arguments.milliseconds(rest, "timeout")
        try:
            await Call(quick.quorate_close, handle, rest_ms, None)
        except ClosedError as error:
            self._close_error = error
        await _log.flush()

    def _release_children(self) -> int | None:
        """Closes everything but the connections, without waiting. Returns the client's handle."""
        for child in list(self._children):
            child._release()
        while self._event_pauses:
            self._event_pauses.pop().set_result(None)
        return self._take_handle()

    def _release(self) -> None:
        if (handle := self._release_children()) is not None:
            close_in_background(quick.quorate_close, handle, 0, None)

    def __del__(self) -> None:
        self._release_unclosed(_close_dropped)


def _condition(end: int | None, newest: int | str | None) -> tuple[Any, tuple[int, ...]]:
    """The library's function for a publish, and its argument for the condition."""
    if newest is None and end is None:
        raise ValueError(
            'expect_newest=None is no condition; write "none" for a key without a message, or '
            "leave the argument out"
        )
    if newest is None or newest is _NO_CONDITION:
        if end is None:
            return quick.quorate_publish, ()
        end = _arguments.integer(end, "expect_end", 0, _arguments.OFFSET_MAX)
        return quick.quorate_publish_at, (end,)
    if end is not None:
        raise ValueError("a message has expect_end or expect_newest, not both")
    if not isinstance(newest, str):
        newest = _arguments.integer(newest, "expect_newest", 0, _arguments.OFFSET_MAX)
        return quick.quorate_publish_after, (newest,)
    if newest != "none":
        raise ValueError(f'expect_newest is {newest!r}; it must be an offset or "none"')
    return quick.quorate_publish_after, (_abi.NO_MESSAGE,)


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


def _close_dropped(handle: int) -> None:
    """Its messages get their full time, and the exit waits for them."""
    close_in_background(quick.quorate_close, handle, -1, None)
