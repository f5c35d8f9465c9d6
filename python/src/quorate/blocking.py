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
import os
import sys
import threading
from collections.abc import Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from contextvars import copy_context
from datetime import datetime
from typing import Any, Callable, Literal, TypeVar, overload

from quorate import (
    _admin,
    _arguments,
    _client,
    _group,
    _group_record,
    _handlers,
    _producer,
    _requester,
    _spool,
    _subscription,
    _table,
)
from quorate._arguments import Duration
from quorate._blocking_resource import _attribute, _Resource, _waiting
from quorate._caller import current_caller, lend, this_thread
from quorate._errors import Error
from quorate._group_record import PartitionNotice, PendingBatch
from quorate._handler_threads import HandlerThreads
from quorate._iterators import Steps
from quorate._message import Data, Headers, Id, Message
from quorate._message_source import MessageSource
from quorate._options import Position, Value
from quorate._portal import Call, Portal
from quorate._position import SubscriptionPosition
from quorate._record_series import PartitionLocks, RecordSeries
from quorate._records import Receipt, Record
from quorate._resource import CLOSE_SECONDS
from quorate._subscription import Page

T = TypeVar("T")


class Client(_Resource):
    """A client of one cluster; see `quorate.Client`. Opens at once."""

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

    @property
    def admin(self) -> Admin:
        """Topics, consumer groups and the state of the cluster."""
        return Admin(self._portal, self._inner.admin)

    def producer(self, topic: str, **options: Value | None) -> Producer:
        """A producer for a topic; see `quorate.Client.producer`."""
        return Producer(self._portal, self._inner.producer(topic, **options))

    state: str = _attribute("state")
    ping = _waiting(_client.Client.ping)
    publish = _waiting(_client.Client.publish)
    get = _waiting(_client.Client.get)
    reply = _waiting(_client.Client.reply)

    def requester(self, reply_topic: str) -> Requester:
        """Sends requests whose replies come through a topic; see `quorate.Client.requester`."""
        return Requester(self._portal, self._inner.requester(reply_topic))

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
        partition: int | None = None,
        start: Position | None = None,
        until: Position | None = None,
        limit: int | None = None,
        cursor: str | None = None,
    ) -> Page:
        """One page of a topic's history; see `quorate.Client.read`."""
        read = self._inner.read(
            topic, partition=partition, start=start, until=until, limit=limit, cursor=cursor
        )
        return self._call(read.page())

    def group(
        self,
        name: str,
        topics: Sequence[str],
        *,
        start: Position | None = None,
        on_assigned: Callable[[PartitionNotice], object] | None = None,
        on_revoked: Callable[[PartitionNotice], object] | None = None,
        **options: Value | None,
    ) -> Group:
        """A member of a consumer group; see `quorate.Client.group`.

        The callbacks run in the thread that asks for records, or in a thread of `Group.run`.
        """
        inner = self._inner.group(
            name, topics, start=start, on_assigned=on_assigned, on_revoked=on_revoked, **options
        )
        inner._check_listeners(awaited=False)
        return Group(self._portal, inner)

    def table(self, topic: str) -> Table:
        """The newest record of every key of a compacted topic; see `quorate.Client.table`."""
        return Table(self._portal, self._inner.table(topic))

    def events(self) -> Iterator[_admin.Json]:
        """Background events of the client; see `quorate.Client.events`."""
        events = self._inner.events()

        async def take() -> _admin.Json | None:
            async for event in events:
                return event
            return None

        return Steps(lambda: self._call(take()))

    def close(self, timeout: Duration = CLOSE_SECONDS) -> None:
        """Closes everything that is open; see `quorate.Client.close`."""
        if self._needs_close():
            self._close_with(self._inner.close(timeout))

    def _close_with(self, closing: Coroutine[Any, Any, None]) -> None:
        try:
            self._call(closing)
        except Error:
            # An error for lost messages comes when the client is closed.
            self._end_loop()
            raise
        self._end_loop()

    def _end_loop(self) -> None:
        self._portal.stop()
        self._portal.join()


class Producer(_Resource):
    """Publishes to one topic, in order; see `quorate.Producer`."""

    _inner: _producer.Producer
    topic: str = _attribute("topic")
    in_flight: int = _attribute("in_flight")

    drain = _waiting(_producer.Producer.drain)
    flush = _waiting(_producer.Producer.flush)

    def _call(self, work: Coroutine[Any, Any, T]) -> T:
        # The call's task starts with a copy of this context.
        context = copy_context()
        context.run(lend, this_thread.caller)
        return context.run(self._portal.call, work)

    def send(
        self,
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
                ttl=ttl,
                expires_at=expires_at,
                delay=delay,
                deliver_at=deliver_at,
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
        inner, caller = self._inner, this_thread.caller
        source = MessageSource(messages)
        inner._open_handle()

        async def send() -> None:
            inner._send_taken(source, caller)
            await inner.drain()

        def send_meanwhile() -> None:
            if not inner._closed:
                inner._send_taken(source, caller)

        try:
            with source.watched(lambda: self._portal.soon(send_meanwhile)):
                more = True
                while more:
                    # The iterable may wait for something, so it is not used in the loop.
                    more = source.fill()
                    self._call(send())
            results = self._call(inner._results(source.batches))
        except BaseException:
            # An interrupt may also have cancelled `send` before its start.
            self._portal.soon(send_meanwhile)
            self._portal.soon(lambda: inner._detach(source.batches))
            raise
        return results if return_exceptions else _producer.receipts(results)

    def publish_atomic(
        self, messages: Iterable[Message | Data], *, expect_end: int | None = None
    ) -> list[Receipt]:
        """Stores all messages in one partition, or none; see `quorate.Producer.publish_atomic`."""
        chunk = MessageSource(messages).take_all()
        return self._call(self._inner._publish_atomic(chunk, expect_end))

    def partition_of(self, key: Data) -> int:
        """The partition of messages with this key."""
        return self._inner.partition_of(key)

    def _needs_close(self) -> bool:
        # While one thread closes the producer, the others wait for the same results.
        inner = self._inner
        return super()._needs_close() or not (inner._handle is None or inner._is_inherited())

    def close(self, timeout: Duration = CLOSE_SECONDS) -> _producer.CloseReport:
        """Waits for receipts and frees the producer; see `quorate.Producer.close`."""
        if not self._needs_close():
            return self._inner._closed_report()
        return self._call(self._inner.close(timeout))


class Subscription(_Resource):
    """The records of a topic; see `quorate.Subscription`."""

    _inner: _subscription.Subscription
    topic: str = _attribute("topic")

    def __init__(self, portal: Portal, inner: _subscription.Subscription) -> None:
        super().__init__(portal, inner)
        # Records that were taken, last one first.
        self._prefetched: list[Record] = []

    def __iter__(self) -> Iterator[Record]:
        return self

    def __next__(self) -> Record:
        record = self.next()
        if record is None:
            raise StopIteration
        return record

    def next(self, timeout: Duration | None = None) -> Record | None:
        """The next record, or None at the end; see `quorate.Subscription.next`."""
        limit = None if timeout is None else _arguments.time_limit(timeout)
        self._inner._refuse_if_inherited()
        self._portal.give_turn()

        while True:
            if record := self._inner._pop(self._prefetched):
                return record
            records = self._call(self._inner._take(_subscription.RECORDS_MAX, limit))
            if not records:
                return None
            # Another thread may have taken records meanwhile, which are before these.
            self._prefetched[:0] = records[::-1]

    def batches(self, max: int = _subscription.RECORDS_MAX) -> Iterator[list[Record]]:
        """Iterates lists of up to `max` records. Faster than one record at a time."""
        count = _arguments.count(max, "max")

        def step() -> list[Record] | None:
            self._inner._refuse_if_inherited()
            self._portal.give_turn()

            records = self._inner._pop_up_to(self._prefetched, count)
            return records or self._call(self._inner._take(count, None)) or None

        return Steps(step)

    @property
    def lag(self) -> int:
        """How many committed records the program has not taken yet, as far as the client knows."""
        return self._inner.lag + len(self._prefetched)

    def position(self) -> SubscriptionPosition:
        """The position after the records that were taken; see `quorate.Subscription.position`."""
        return self._call(self._inner._position_before(self._prefetched))

    def seek(self, start: Position) -> None:
        """Continues at another position in every partition; see `quorate.Subscription.seek`."""
        self._call(self._inner._seek(start, self._prefetched))


class Table(_Resource):
    """The newest record of every key of a compacted topic; see `quorate.Table`."""

    _inner: _table.Table
    topic: str = _attribute("topic")

    def get(self, key: Data) -> Record | None:
        """The newest record of a key. None if it has none, is deleted or has expired."""
        return self._inner.get(key)

    def records(self) -> list[Record]:
        """All records, in the order of their keys."""
        return self._inner.records()

    def __contains__(self, key: Data) -> bool:
        return key in self._inner

    def __len__(self) -> int:
        return len(self._inner)

    changed = _waiting(_table.Table.changed)


class Requester(_Resource):
    """Sends requests, and receives their replies through one topic; see `quorate.Requester`."""

    _inner: _requester.Requester
    reply_topic: str = _attribute("reply_topic")

    request = _waiting(_requester.Requester.request)


class Spool(_Resource):
    """A directory that accepts messages without a broker; see `quorate.Spool`. Opens at once."""

    _inner: _spool.Spool
    topic: str = _attribute("topic")

    def __init__(
        self,
        directory: str | os.PathLike[str],
        topic: str,
        *,
        context: str | None = None,
        servers: str | Sequence[str] | None = None,
        ca_file: Value | None = None,
        cert_file: Value | None = None,
        key_file: Value | None = None,
        settings: Mapping[str, Value] | None = None,
        **options: Value | None,
    ) -> None:
        spool = _spool.Spool(
            directory,
            topic,
            context=context,
            servers=servers,
            ca_file=ca_file,
            cert_file=cert_file,
            key_file=key_file,
            settings=settings,
            **options,
        )
        super().__init__(Portal(), spool)

    send = _waiting(_spool.Spool.send)
    send_many = _waiting(_spool.Spool.send_many)
    drain = _waiting(_spool.Spool.drain)
    status = _waiting(_spool.Spool.status)

    def close(self) -> None:
        """Flushes and unlocks the directory. Waiting messages stay in it: call `drain` first."""
        if self._needs_close():
            self._close_with(self._inner.close())

    def _close_with(self, closing: Coroutine[Any, Any, None]) -> None:
        try:
            self._call(closing)
        finally:
            self._portal.stop()


class GroupRecord(_group_record.GroupRecord):
    """A record of a consumer group, which the program has to answer."""

    def ack_wait(self) -> None:  # type: ignore[override]
        """Acknowledges the record, and waits until a majority of the brokers has stored that."""
        context = copy_context()
        context.run(lend, current_caller())
        context.run(self._portal.call, super().ack_wait())

    _portal: Portal


Handler = Callable[[GroupRecord], object]


class Group(_Resource):
    """A member of a consumer group; see `quorate.Group`."""

    _inner: _group.Group
    name: str = _attribute("name")
    topics: tuple[str, ...] = _attribute("topics")
    lag: int = _attribute("lag")
    assignment: dict[tuple[str, int], int] = _attribute("assignment")
    inherited: list[_admin.Json] = _attribute("inherited")

    def __iter__(self) -> Iterator[GroupRecord]:
        return _Iteration(self)

    def __next__(self) -> GroupRecord:
        record = self.next()
        if record is None:
            raise StopIteration
        return record

    def next(self, timeout: Duration | None = None) -> GroupRecord | None:
        """The next record, or None after `stop` and `close`; see `quorate.Group.next`."""
        batch = self._records(1, _arguments.time_limit(timeout))
        return None if batch is None else self._own(batch)[0]

    def batches(self, max: int = _group.BATCH_RECORDS) -> Iterator[list[GroupRecord]]:
        """Iterates lists of up to `max` records; see `quorate.Group.batches`."""
        count = _arguments.count(max, "max")
        latest: list[PendingBatch] = []

        def step() -> list[GroupRecord] | None:
            while latest:
                latest.pop().free()
            if (batch := self._records(count, None)) is None:
                return None
            latest.append(batch)
            return self._own(batch)

        return Steps(step)

    def _records(self, count: int, timeout: float | None) -> PendingBatch | None:
        while (batch := self._take(count, timeout)) is not None:
            if batch.unanswered:
                return batch
            self._notify(batch)
        return None

    def _take(self, count: int, timeout: float | None) -> PendingBatch | None:
        # The loop's task may outlive this call, and must not keep the records then.
        taken: list[PendingBatch | None] = []
        caller = current_caller()

        async def take() -> None:
            lend(caller)
            taken.append(await self._inner._take(count, timeout))

        self._call(take())
        return taken.pop()

    def _notify(self, batch: PendingBatch) -> None:
        with self._inner._confirming(batch):
            returned = _handlers.waited(self._inner._call_listener(batch))
            _handlers.check_result(returned, "the callback")

    def _own(self, batch: PendingBatch) -> list[GroupRecord]:
        records = batch.records(GroupRecord)
        for record in records:
            record._portal = self._portal
        return records

    def run(self, handler: Handler, *, parallel: int = 1) -> None:
        """Calls `handler` for each record until `stop` is called, in `parallel` threads.

        Otherwise as `quorate.Group.run`. Ctrl-C, and `sys.exit` in a handler, are raised once the
        running handlers have returned.
        """
        _handlers.check(handler, "the handler", awaited=False)
        parallel = _arguments.count(parallel, "parallel")
        # The exceptions that end the run. An asyncio future cannot carry every exception.
        failures: list[BaseException] = []
        caller = current_caller()
        context = copy_context()
        locks = PartitionLocks(threading.Lock)

        @_handlers.traced_blocking
        def handle(record: GroupRecord) -> None:
            record._portal = self._portal
            try:
                with _handlers.ForkBoundary():
                    returned = _handlers.waited(handler(record))
            except BaseException as error:
                _handlers.fail(record, error)
                if not isinstance(error, (Exception, asyncio.CancelledError)):
                    raise
            else:
                lend(caller)
                _handlers.succeed(record, returned)

        def handle_in_order(record: GroupRecord) -> None:
            lock = locks.of(record)
            waits = lock.locked()
            with lock:
                if not waits or (record.is_owned and not self._inner._stopped):
                    handle(record)

        def in_thread(function: Callable[[T], None]) -> Callable[[T], asyncio.Future[None]]:
            def call(argument: T) -> None:
                try:
                    context.copy().run(function, argument)
                except BaseException as error:
                    failures.append(error)
                    self.stop()

            return lambda argument: asyncio.wrap_future(threads.submit(lambda: call(argument)))

        async def run() -> None:
            handle_one = handle_in_order if await self._inner._needs_locks(parallel) else handle

            def handle_series(series: RecordSeries[GroupRecord]) -> None:
                for record in series:
                    context.copy().run(handle_one, record)

            handling, notifying = in_thread(handle_series), in_thread(self._notify)
            await self._inner._run(
                GroupRecord, handling, notifying, parallel, asyncio.Event(), self._portal.slice
            )

        with closing(HandlerThreads()) as threads:
            running = Call(run())
            self._portal.start(running)
            try:
                running.result()
            except BaseException:
                # Ctrl-C, or an exception of a signal handler.
                self.stop()
                running.result()
                raise
        if failures:
            raise failures[0]

    def stop(self) -> None:
        """Ends the iteration, and `run` once its running handlers return. Does not wait."""
        self._inner.stop()

    def commit(self) -> None:
        """Waits until the acknowledgements are stored; see `quorate.Group.commit`."""
        self._call(self._inner._commit(current_caller()))

    def leave(self) -> None:
        """As `close`, but a named member also releases its partitions."""
        if self._needs_close():
            self._call(self._inner.leave())


class _Iteration(_group.RecordLoop[GroupRecord]):
    """One `for` over a group."""

    def __init__(self, group: Group) -> None:
        super().__init__(group._inner, GroupRecord)
        self._blocking = group

    def __iter__(self) -> _Iteration:
        return self

    def __next__(self) -> GroupRecord:
        if any(record._batch.unanswered for record in self._latest[:]):
            self._leave_unanswered(sys._getframe(1))
        self._blocking._portal.give_turn()

        record = self._advance() or self._keep(next(self._blocking))
        record._portal = self._blocking._portal
        return record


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
    replay_group = _waiting(_admin.Admin.replay_group)
    redrive_group = _waiting(_admin.Admin.redrive_group)
    create_group = _waiting(_admin.Admin.create_group)
    alter_group = _waiting(_admin.Admin.alter_group)
    pause_group = _waiting(_admin.Admin.pause_group)
    resume_group = _waiting(_admin.Admin.resume_group)
    list_jobs = _waiting(_admin.Admin.list_jobs)
    retry_job = _waiting(_admin.Admin.retry_job)
    finish_job = _waiting(_admin.Admin.finish_job)
    list_parked = _waiting(_admin.Admin.list_parked)
    drop_parked = _waiting(_admin.Admin.drop_parked)
    redrive_dead_letters = _waiting(_admin.Admin.redrive_dead_letters)
    delete_group = _waiting(_admin.Admin.delete_group)
