"""The client for programs without an event loop.

    with quorate.blocking.Client() as client:
        client.publish("orders", "hello")
        for record in client.subscribe("orders", start="earliest", until="tail"):
            print(record.offset, record.text())

Classes, methods and arguments are those of `quorate`, but calls wait for their results. Everything
may be used from several threads at once. Ctrl-C ends a call that waits.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from functools import wraps
from types import TracebackType
from typing import TYPE_CHECKING, Any, Callable, Literal, TypeVar, overload

from quorate import _admin, _client, _group, _producer, _subscription
from quorate._errors import Error
from quorate._message import Data, Headers, Id, Message
from quorate._opened import CLOSE_SECONDS, Opened
from quorate._options import Position, Value
from quorate._parcel import take_some
from quorate._portal import Portal
from quorate._position import SubscriptionPosition
from quorate._records import Receipt, Record
from quorate._subscription import Page

if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec

    P = ParamSpec("P")

T = TypeVar("T")
Self = TypeVar("Self", bound="_Opened")


def _waiting(
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Any, P], T]:
    """The same method, with the same arguments, for callers without an event loop."""

    @wraps(method)
    def wait(self: Any, /, *arguments: P.args, **options: P.kwargs) -> T:
        result: T = self._call(method(self._inner, *arguments, **options))
        return result

    return wait


class _Opened:
    """Something that is open, and closes at the end of `with`."""

    def __init__(self, portal: Portal, inner: Opened) -> None:
        self._portal = portal
        self._inner = inner
        self._call(inner._ensure_open())

    def _call(self, work: Coroutine[Any, Any, T]) -> T:
        return self._portal.call(work)

    def close(self) -> object:
        """Frees everything. Closing again does nothing."""
        return None if self._inner._closed else self._call(self._inner.close())

    def __enter__(self: Self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def __repr__(self) -> str:
        return repr(self._inner).replace("quorate.", "quorate.blocking.", 1)


class Client(_Opened):
    """A client of one cluster; see `quorate.Client`. Connects at once."""

    _inner: _client.Client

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
        client = _client.Client(
            context,
            servers=servers,
            ca_file=ca_file,
            cert_file=cert_file,
            key_file=key_file,
            settings=settings,
            **options,
        )
        portal = Portal()
        try:
            super().__init__(portal, client)
        except BaseException:
            portal.stop()
            raise
        self.admin = Admin(portal, client.admin)

    def producer(self, topic: str, **options: Value | None) -> Producer:
        """A producer for a topic; see `quorate.Client.producer`."""
        return Producer(self._portal, self._inner.producer(topic, **options))

    publish = _waiting(_client.Client.publish)
    get = _waiting(_client.Client.get)

    def subscribe(
        self,
        topic: str,
        *,
        start: Position | None = None,
        until: Position | None = None,
        **options: Value | None,
    ) -> Subscription:
        """The records of a topic; see `quorate.Client.subscribe`."""
        inner = self._inner.subscribe(topic, start=start, until=until, **options)
        return Subscription(self._portal, inner)

    def read(
        self,
        topic: str,
        *,
        partition: int = 0,
        start: Position | None = None,
        until: Position | None = None,
        limit: int | None = None,
        cursor: str | None = None,
    ) -> Page:
        """One page of a partition's history; see `quorate.Client.read`."""
        read = self._inner.read(
            topic, partition=partition, start=start, until=until, limit=limit, cursor=cursor
        )
        return self._call(read.page())

    def group(self, name: str, topics: Sequence[str], **options: Value | None) -> Group:
        """A member of a consumer group; see `quorate.Client.group`."""
        return Group(self._portal, self._inner.group(name, topics, **options))

    def events(self) -> Iterator[_admin.Json]:
        """What the client did or noticed by itself; see `quorate.Client.events`."""
        events = self._inner.events()

        async def take() -> _admin.Json | None:
            async for event in events:
                return event
            return None

        while (event := self._call(take())) is not None:
            yield event

    def close(self, timeout: float = CLOSE_SECONDS) -> None:
        """Closes everything that is open; see `quorate.Client.close`."""
        if not self._inner._closed:
            self._call(self._inner.close(timeout))
            self._portal.stop()
            self._portal.join()

    def __del__(self) -> None:
        if hasattr(self, "_portal"):
            self._portal.stop()


class Producer(_Opened):
    """Publishes to one topic, in order; see `quorate.Producer`."""

    _inner: _producer.Producer

    def send(
        self,
        value: Data | None,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        id: Id | None = None,
        partition: int | None = None,
        timestamp: datetime | None = None,
        expires_at: datetime | None = None,
    ) -> Receipt:
        """Sends a message and waits for its receipt. `send_many` is much faster for many."""

        async def send() -> Receipt:
            return await self._inner.send(
                value,
                key=key,
                headers=headers,
                id=id,
                partition=partition,
                timestamp=timestamp,
                expires_at=expires_at,
            )

        return self._call(send())

    @overload
    def send_many(
        self,
        messages: Iterable[Message | Data],
        *,
        return_exceptions: Literal[False] = False,
    ) -> list[Receipt]: ...

    @overload
    def send_many(
        self, messages: Iterable[Message | Data], *, return_exceptions: bool
    ) -> list[Receipt | Error]: ...

    def send_many(
        self, messages: Iterable[Message | Data], *, return_exceptions: bool = False
    ) -> list[Receipt] | list[Receipt | Error]:
        """Sends messages in order and waits for receipts; see `quorate.Producer.send_many`."""
        # The iterable may wait for something, so it is not used in the loop.
        source = iter(messages)
        parcels = []
        while (some := take_some(source)).messages.values:
            parcels.append(self._call(self._inner._send_some(some)))
        results = self._call(self._inner._results(parcels))
        return results if return_exceptions else _producer.receipts(results)

    def close(self, timeout: float = CLOSE_SECONDS) -> _producer.CloseReport:
        """Waits for receipts and frees the producer; see `quorate.Producer.close`."""
        if self._inner._closed:
            return _producer.CloseReport(0, 0)
        return self._call(self._inner.close(timeout))


class Subscription(_Opened):
    """The records of a topic; see `quorate.Subscription`."""

    _inner: _subscription.Subscription

    def __init__(self, portal: Portal, inner: _subscription.Subscription) -> None:
        super().__init__(portal, inner)
        # Records that were taken, last one first.
        self._ahead: list[Record] = []

    def __iter__(self) -> Iterator[Record]:
        return self

    def __next__(self) -> Record:
        """The next record. Raises `GapError` where records are missing; iterate again to go on."""
        while True:
            try:
                return self._ahead.pop()
            except IndexError:
                records = self._call(self._inner._take(_subscription.RECORDS_MAX))
                if not records:
                    raise StopIteration from None
                # Another thread may have taken records meanwhile, which are before these.
                self._ahead = records[::-1] + self._ahead

    def position(self) -> SubscriptionPosition:
        """The position after the records that were taken; see `quorate.Subscription.position`."""
        return self._call(self._inner._position_before(self._ahead))

    def seek(self, start: Position) -> None:
        """Continues at another position in every partition; see `quorate.Subscription.seek`."""
        self._call(self._inner.seek(start))
        self._ahead.clear()


class GroupRecord(_group.GroupRecord):
    """A record of a consumer group, which the program has to answer."""

    _portal: Portal

    def ack_wait(self) -> None:  # type: ignore[override]
        """The record is done. Waits until a majority of the brokers has stored that."""
        self._portal.call(super().ack_wait())


Handler = Callable[[GroupRecord], object]


class Group(_Opened):
    """A member of a consumer group; see `quorate.Group`."""

    _inner: _group.Group

    def __iter__(self) -> Iterator[GroupRecord]:
        return self

    def __next__(self) -> GroupRecord:
        """The next record of any partition that this member owns."""

        async def next() -> _group.GroupRecord | None:
            try:
                return await self._inner.__anext__()
            except StopAsyncIteration:
                return None

        record = self._call(next())
        if record is None:
            raise StopIteration
        return self._own(record)

    def run(self, handler: Handler, *, parallel: int = 1) -> None:
        """Calls `handler` for each record until `stop` is called, in `parallel` threads.

        Otherwise as `quorate.Group.run`. Ctrl-C is raised after the handlers that have begun.
        """
        with ThreadPoolExecutor(parallel, thread_name_prefix="quorate-handler") as threads:

            async def handle(record: _group.GroupRecord) -> None:
                loop = asyncio.get_running_loop()
                await loop.run_in_executor(threads, handler, self._own(record))

            running = self._portal.start(self._inner.run(handle, parallel=parallel))
            try:
                running.result()
            except KeyboardInterrupt:
                self.stop()
                running.result()
                raise

    def stop(self) -> None:
        """Ends the iteration, and `run` after the handlers that have begun. Does not wait."""
        self._portal.soon(self._inner.stop)

    commit = _waiting(_group.Group.commit)

    def _own(self, record: _group.GroupRecord) -> GroupRecord:
        own: GroupRecord = tuple.__new__(GroupRecord, record)
        own._portal = self._portal
        own._share(record)
        return own


class Admin:
    """Topics, consumer groups and the state of the cluster; see `quorate.Client.admin`."""

    def __init__(self, portal: Portal, inner: _admin.Admin) -> None:
        self._call = portal.call
        self._inner = inner

    create_topic = _waiting(_admin.Admin.create_topic)
    alter_topic = _waiting(_admin.Admin.alter_topic)
    delete_topic = _waiting(_admin.Admin.delete_topic)
    delete_records = _waiting(_admin.Admin.delete_records)
    list_topics = _waiting(_admin.Admin.list_topics)
    describe_topic = _waiting(_admin.Admin.describe_topic)
    cluster_status = _waiting(_admin.Admin.cluster_status)
    list_groups = _waiting(_admin.Admin.list_groups)
    describe_group = _waiting(_admin.Admin.describe_group)
    reset_group = _waiting(_admin.Admin.reset_group)
    redrive_group = _waiting(_admin.Admin.redrive_group)
    create_group = _waiting(_admin.Admin.create_group)
    alter_group = _waiting(_admin.Admin.alter_group)
    list_aside = _waiting(_admin.Admin.list_aside)
    drop_aside = _waiting(_admin.Admin.drop_aside)
    redrive_dead_letters = _waiting(_admin.Admin.redrive_dead_letters)
    delete_group = _waiting(_admin.Admin.delete_group)
