"""Publishes messages to one topic, in order."""

from __future__ import annotations

import asyncio
import ctypes
import math
import struct
import sys
import threading
from array import array
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime
from time import monotonic
from typing import Callable, Literal, NamedTuple, overload

from quorate import _abi, _arguments, _errors, _exit, _options, _telemetry
from quorate._arguments import Duration
from quorate._base_client import BaseClient, ClientResource
from quorate._caller import Caller, current_caller, numbering, set_caller
from quorate._calls import Call, close_in_background
from quorate._errors import Error, Outcome
from quorate._helper_failures import HelperFailures
from quorate._library import quick
from quorate._losses import Losses, close_error
from quorate._message import Data, Headers, Id, Message, as_bytes, encode, encode_common, only_id
from quorate._message_source import MessageSource
from quorate._records import LEVELS, Receipt, receipt
from quorate._report_reader import ReportReader
from quorate._resource import CLOSE_SECONDS, INTERRUPTED_SECONDS
from quorate._send_batch import (
    MESSAGES_MAX,
    AtomicSend,
    BulkSend,
    Chunk,
    Result,
    SendBatch,
    SingleSends,
)
from quorate._time_slice import TimeSlice
from quorate._watcher import PAUSE_SECONDS, watcher

_REPORTS_MAX = 2048
_REPORT = struct.Struct(_abi.DELIVERY_FORMAT)
# A message's tag is the number of its batch and its index there.
_INDEX_BITS = 32
_INDEX_MASK = (1 << _INDEX_BITS) - 1
# The memory of messages that wait for space in the library's buffers.
_QUEUED_BYTES_MAX = 256 << 20
# Other producers of the client may free buffer space without waking this one, so it polls.
_SPACE_RETRY_SECONDS = 0.005


class CloseReport(NamedTuple):
    """The result of closing a producer."""

    flushed: int
    """Messages that got a receipt while closing."""
    abandoned: int
    """Messages that failed or were given up while closing, and earlier failures that no call was
    waiting for and no `flush` has raised. They may have been stored. A close that returns has such
    messages only if the program has got an error for them."""


class Producer(ClientResource):
    """Publishes to one topic, in order. `Client.producer` creates it.

    Offsets follow the order of sending, with any number of messages in flight.
    """

    _kind = "producer"

    def __init__(self, client: BaseClient, topic: str, options: dict[str, _options.Value]) -> None:
        super().__init__()
        self.topic = topic
        self._client = client
        self._options = options
        self._last_number = 0
        # Batches with messages that have no result yet, by their number.
        self._batches: dict[int, SendBatch] = {}
        # Those that the library has not fully accepted yet, in order.
        self._queue: deque[tuple[int, SendBatch]] = deque()
        # The last batch of the queue, while `send` adds to it.
        self._singles: SingleSends | None = None
        # Messages that were accepted since `drain` last yielded to the event loop.
        self._since_pause = 0
        self._space: asyncio.Future[None] | None = None
        self._retry: asyncio.TimerHandle | None = None
        self._slice = TimeSlice()
        self._submitted_at = 0.0
        # For the close report: all failed messages, and those whose error no call has got.
        self._failed = 0
        self._abandoned = 0
        self._losses = Losses(client._producer_losses)
        self._helpers = HelperFailures()
        # Whether the reports that are being processed have an error.
        self._reports_have_error = False
        self._reports = ctypes.create_string_buffer(_REPORTS_MAX * _REPORT.size)
        self._reports_at = ctypes.addressof(self._reports)
        self._reader: ReportReader | None = None
        # Guards the queue, from which the watcher sends while the program blocks the event loop.
        self._sending = threading.RLock()

    def _name(self) -> str:
        return repr(self.topic)

    def _start_open(self, out: object) -> Call:
        client, topic = self._client._check(), _arguments.text(self.topic, "topic")
        with _options.config(self._options) as config:
            return Call(quick.quorate_producer_open, client, topic, config.handle, out)

    def _opened(self, handle: int) -> None:
        super()._opened(handle)
        event_fd = _errors.check(quick.quorate_producer_event_fd(handle))
        self._reader = ReportReader(event_fd, self._take_reports)
        _exit.senders.add(self)

    # Sending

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
    ) -> asyncio.Future[Receipt]:
        """Sends a message, whose place in the order is fixed when this returns.

        Await the result for the receipt, at once or later: any number of messages may be in flight.
        It is also sent if the waiting task is cancelled, or the program blocks the event loop.

        Args:
            value: the content. None with a key is a tombstone, which deletes the key.
            key: messages with the same key go to the same partition, in order.
            headers: names and values; pairs if a name occurs several times.
            id: detects duplicates: a second message with the same id is not stored, and its receipt
                names the first. A name or a number is hashed to a UUID. An empty name is refused.
            partition: the partition, whatever the key is.
            timestamp: the application's time; without it, the time of sending.
            ttl: subscriptions, groups and `get` do not return the message after so many seconds.
            expires_at: the same, as an absolute time of the cluster's clock.
            delay: work queues deliver the message after so many seconds. Subscriptions, and groups
                that keep the order of partitions, ignore it.
            deliver_at: the same, as an absolute time.

        Raises:
            BufferFullError: too many messages wait for space; `drain` waits for it.
        """
        plain = partition is None and timestamp is None and ttl is None
        if plain and expires_at is None and delay is None and deliver_at is None:
            message = encode_common(value, key, headers, None if id is None else only_id(id))
        else:
            times = timestamp, expires_at, delay, deliver_at, ttl
            message = encode(Message(value, key, headers, id, partition, *times))

        self._check()
        loop = self._loop
        assert loop is not None

        with self._sending:
            if len(self._queue) > 1:
                self._refuse_if_full()
            singles = self._singles
            if singles is None:
                singles = self._singles = SingleSends(loop)
                self._enqueue(singles)
                # Messages that are sent before the loop continues go to the library together.
                loop.call_soon(self._submit)

            if (task := asyncio.current_task(loop)) is not singles.latest_task:
                singles.latest_task = task
                singles.add_caller(singles.count, current_caller())
            if _telemetry.recorder is not None:
                message, span = _telemetry.recorder.start_send(
                    self._client._host, self.topic, message
                )
                singles.spans[singles.count] = span

            future: asyncio.Future[Receipt] = loop.create_future()
            if singles.add(message, future) == MESSAGES_MAX:
                self._submit()
        return future

    @overload
    async def send_many(
        self,
        messages: Iterable[Message | Data],
        *,
        return_exceptions: Literal[False] = False,
    ) -> list[Receipt]: ...

    @overload
    async def send_many(
        self, messages: Iterable[Message | Data], *, return_exceptions: bool
    ) -> list[Receipt | Error]: ...

    async def send_many(
        self, messages: Iterable[Message | Data], *, return_exceptions: bool = False
    ) -> list[Receipt] | list[Receipt | Error]:
        """Sends messages in order, and waits for their receipts. The fastest way to publish.

        Takes messages from the iterable only while the buffers have space, so a generator may
        return any number of them. If the task is cancelled, messages that it took are still sent.
        They are also sent while a generator blocks, although that blocks the event loop.

        Args:
            messages: values, or a `Message` for each that has more than that.
            return_exceptions: as for `asyncio.gather`: puts errors in the places of their receipts,
                instead of raising the first one after all messages have a result.
        """
        source = MessageSource(messages)
        self._check()
        caller = current_caller(Producer.send_many.__code__)

        def send_for_blocked_loop() -> None:
            self._enqueue_taken(source, caller)
            self._submit_for_blocked_loop()

        try:
            with source.watched(send_for_blocked_loop):
                more = True
                while more:
                    try:
                        more = source.fill()
                    finally:
                        self._send_taken(source, caller)
                    await self.drain()
            results = await self._results(source.batches)
        except BaseException:
            self._detach(source.batches)
            raise
        return results if return_exceptions else receipts(results)

    async def publish_atomic(
        self, messages: Iterable[Message | Data], *, expect_end: int | None = None
    ) -> list[Receipt]:
        """Stores messages next to each other in one partition, or none, and returns the receipts.

        Messages without key and partition follow the others. All have an id or none has. If the
        topic knows all ids, the receipts are duplicates; if only some, the batch fails with the
        kind `PartialDuplicate`. If the task is cancelled, the batch is still sent. In a topic with
        several partitions, a batch with ids needs a key or a partition.

        Args:
            messages: values, or a `Message` for each that has more than that.
            expect_end: stores the batch only if its first message gets this offset.

        Raises:
            InvalidArgumentError: the batch is empty or spans partitions. Nothing was sent.
            MessageTooLargeError: the messages do not fit one batch. Nothing was sent.
            PreconditionFailedError: the partition does not end at `expect_end`.
        """
        return await self._publish_atomic(MessageSource(messages).take_all(), expect_end)

    async def _publish_atomic(self, chunk: Chunk, expect_end: int | None) -> list[Receipt]:
        end = _abi.ANY_END
        if expect_end is not None:
            end = _arguments.integer(expect_end, "expect_end", 0, _arguments.OFFSET_MAX)

        self._check()
        self._refuse_if_full()
        caller = current_caller(Producer.publish_atomic.__code__)
        batch = AtomicSend(asyncio.get_running_loop(), chunk, caller, end)
        if (recorder := _telemetry.recorder) is not None:
            batch.spans.update(
                enumerate(recorder.start_sends(self._client._host, self.topic, chunk.messages))
            )

        self._enqueue(batch)
        self._submit()
        try:
            results = await self._results([batch])
        except BaseException:
            self._detach([batch])
            raise
        return receipts(results)

    def partition_of(self, key: Data) -> int:
        """The partition of messages with this key."""
        handle, data, out = self._open_handle(), as_bytes(key, "key"), ctypes.c_uint32()
        status = quick.quorate_producer_partition_of(handle, data, len(data), ctypes.byref(out))
        _errors.check(status)
        return out.value

    def _send_taken(self, source: MessageSource, caller: Caller) -> None:
        self._check()
        self._enqueue_taken(source, caller)
        self._submit()

    def _enqueue_taken(self, source: MessageSource, caller: Caller) -> None:
        assert self._loop is not None
        if (chunk := source.take()) is not None:
            source.batches.append(BulkSend(self._loop, chunk, caller))
            if (recorder := _telemetry.recorder) is not None:
                spans = recorder.start_sends(
                    self._client._host, self.topic, chunk.messages, source.trace_context
                )
                source.batches[-1].spans.update(enumerate(spans))
            self._enqueue(source.batches[-1])

    def _detach(self, batches: Iterable[BulkSend]) -> None:
        """Leaves the failures of a call that returns no results to `flush` and `close`."""
        for batch in batches:
            batch.is_detached = True
            failed = [result for result in batch.results if isinstance(result, Error)]
            if failed:
                self._losses.add(failed[0], len(failed))
            if failed and not self._closed:
                self._abandoned += len(failed)
                self._helpers.note_unnoticed(batch.caller_at(0))

    async def _results(self, batches: Iterable[BulkSend]) -> list[Receipt | Error]:
        results: list[Receipt | Error] = []
        for batch in batches:
            await asyncio.shield(batch.done)
            results += filter(None, batch.results)
        return results

    async def drain(self) -> None:
        """Waits while the buffers are full.

        Call it between messages when sending more than memory should hold.
        """
        self._refuse_if_inherited()
        if self._retry is None and len(self._queue) > 1:
            # The watcher's thread may have found the buffers full, and it sets no timer.
            self._submit()

        if self._retry is not None:
            await self._wait_for_space()
        elif self._since_pause >= MESSAGES_MAX:
            # Lets other tasks run, and the loop process delivery reports.
            self._since_pause = 0
            await asyncio.sleep(0)
        elif monotonic() >= self._slice.end:
            await self._slice.renew()

    async def _wait_for_space(self) -> None:
        """Waits until the library has accepted all messages that were sent."""
        while self._queue:
            if self._space is None:
                self._space = asyncio.get_running_loop().create_future()
            await asyncio.shield(self._space)

    @numbering
    async def flush(self) -> None:
        """Waits until all messages that were sent have a result.

        A failure is raised by the next flush of the producer, and also by the next flush of each
        task or thread whose message it may concern. The first flush in a helper that such a task
        has started raises it too, unless the task has awaited that message and the helper has sent
        messages of its own. A cancelled flush does not count.
        """
        self._check()
        caller = current_caller(Producer.flush.__code__)
        self._submit()
        await self._wait_for_space()
        if self._handle is None:
            raise _errors.closed(self._kind).copy("unknown")

        set_caller(caller)
        flushing = Call(quick.quorate_producer_flush, self._handle, -1)
        try:
            with self._helpers.reporting(caller):
                # Before the call is finished, after which a cancellation would lose its failure.
                for batch in list(self._batches.values()):
                    await asyncio.shield(batch.done)
                await flushing
        except Error:
            if not self._closed:
                self._abandoned = 0
                self._losses.take()
            raise
        finally:
            flushing.cancel()

    @property
    def in_flight(self) -> int:
        """How many messages have no result yet."""
        self._refuse_if_inherited()
        return sum(batch.unsettled for batch in list(self._batches.values()))

    # Between the queue and the library

    def _enqueue(self, batch: SendBatch) -> None:
        assert self._reader is not None
        self._reader.kept = self
        with self._sending:
            if self._singles is not batch:
                self._singles = None
            self._last_number += 1
            self._batches[self._last_number] = batch
            self._queue.append((self._last_number, batch))
            watcher.add(self._submit_for_blocked_loop)

    def _refuse_if_full(self) -> None:
        with self._sending:
            waiting_bytes = sum(batch.bytes for _, batch in self._queue)
        if waiting_bytes > _QUEUED_BYTES_MAX:
            raise _errors.error(
                _abi.E_WOULD_BLOCK,
                f"{waiting_bytes >> 20} MiB of messages wait for space in the producer's buffers",
                help="await producer.drain() between messages",
            )

    def _submit(self) -> None:
        """Passes the queue to the library, as far as its buffers have space."""
        assert self._loop is not None
        self._submitted_at = monotonic()
        if self._retry is not None:
            self._retry.cancel()
            self._retry = None

        with self._sending:
            self._singles = None
            while self._queue and self._handle is not None:
                number, batch = self._queue[0]
                if isinstance(batch, AtomicSend):
                    status = self._offer_atomic(number, batch)
                else:
                    status = self._offer()
                if status == _abi.E_WOULD_BLOCK:
                    self._retry = self._loop.call_later(_SPACE_RETRY_SECONDS, self._submit)
                    return
                if status < 0:
                    self._fail(*self._skip_refused())
            watcher.discard(self._submit_for_blocked_loop)

        if self._space is not None and not self._space.done():
            self._space.set_result(None)
        self._space = None

    def _submit_for_blocked_loop(self) -> None:
        """As `_submit`, in the watcher's thread, which must leave all futures to the loop."""
        assert self._loop is not None
        if monotonic() - self._submitted_at < PAUSE_SECONDS:
            return

        with self._sending:
            self._offer_without_loop(has_loop_ended=self._loop.is_closed())
            if not self._queue:
                watcher.discard(self._submit_for_blocked_loop)

    def _offer_at_exit(self) -> int:
        if self._is_inherited():
            return 0

        with self._sending:
            self._offer_without_loop(has_loop_ended=True)
            return sum(batch.count - batch.accepted for _, batch in self._queue)

    def _offer_without_loop(self, *, has_loop_ended: bool) -> None:
        """Passes the queue to the library, as far as its buffers have space."""
        assert self._loop is not None
        self._singles = None
        while self._queue and self._handle is not None:
            _, batch = self._queue[0]
            if isinstance(batch, AtomicSend):
                # The receipts of an atomic batch can only go to the loop that has started its call.
                if not has_loop_ended:
                    return
                status = batch.start_without_loop(self._handle)
                if status == _abi.E_WOULD_BLOCK:
                    return
                if status < 0:
                    self._add_refusal(batch.count, _errors.last_error())
                self._queue.popleft()
            elif (status := self._offer()) == _abi.E_WOULD_BLOCK:
                return
            elif status < 0:
                # If the loop has ended, only the library's warning reports the message.
                with suppress(RuntimeError):
                    self._loop.call_soon_threadsafe(self._fail, *self._skip_refused())

    def _skip_refused(self) -> tuple[int, int, list[Result]]:
        """Advances past the message that `_offer` stopped at. Returns the arguments of `_fail`."""
        error = _errors.last_error()
        self._add_refusal(1, error)

        number, batch = self._queue[0]
        index = batch.accepted
        if batch.advance(1):
            self._queue.popleft()
        return number, index, [error]

    def _add_refusal(self, count: int, error: Error) -> None:
        """Makes `flush` raise for messages that the library has not accepted."""
        status = _errors.status_of(error.code)
        text = error.message.encode()
        _errors.check(quick.quorate_producer_add_failure(self._handle, count, status, text))

    def _name_sender(self, batch: SendBatch) -> None:
        caller = batch.caller_at(batch.accepted)
        self._helpers.note_caller(caller)
        set_caller(caller)

    def _offer(self) -> int:
        """Passes the first messages of the queue to the library, and returns its status."""
        number, batch = self._queue[0]
        address, count = batch.packed()
        first = (number << _INDEX_BITS) + batch.accepted
        tags = array("Q", range(first, first + count))
        accepted = ctypes.c_size_t()
        callers = array("Q")
        for caller, length in batch.next_callers(count):
            self._helpers.note_caller(caller)
            callers.extend([caller.number] * length)

        columns = tags.buffer_info()[0], callers.buffer_info()[0]
        status: int = quick.quorate_producer_send_batch_as(
            self._handle, address, count, *columns, ctypes.byref(accepted), 0
        )
        self._since_pause += accepted.value
        if batch.advance(accepted.value):
            self._queue.popleft()
        return status

    def _offer_atomic(self, number: int, batch: AtomicSend) -> int:
        """As `_offer`, but settles a batch that is refused."""

        def errors(error: Error) -> list[Result]:
            return [error.copy(error.outcome)] * batch.count

        def finish() -> None:
            try:
                self._settle(number, 0, batch.finish(self.topic))
            except Error as error:
                self._fail(number, 0, errors(error))

        assert self._handle is not None
        self._name_sender(batch)
        try:
            batch.start(self._handle, finish)
        except _errors.BufferFullError:
            return _abi.E_WOULD_BLOCK
        except Error as error:
            # The batch was never accepted, so it fails no flush if its call raises the refusal.
            if batch.is_detached:
                self._add_refusal(batch.count, error)
            self._fail(number, 0, errors(error), fails_flush=batch.is_detached)
        self._queue.popleft()
        return _abi.OK

    def _fail(
        self, number: int, index: int, results: list[Result], *, fails_flush: bool = True
    ) -> None:
        """As `_settle`, for results that may have errors."""
        # A close may have overtaken a refusal in the watcher's thread.
        if (batch := self._batches.get(number)) is None:
            return

        failed = {at: one for at, one in enumerate(results, index) if isinstance(one, Error)}
        self._failed += len(failed)
        self._abandoned += sum(self._closed or not batch.is_awaited(at) for at in failed)
        if fails_flush:
            for at, error in failed.items():
                caller = batch.caller_at(at)
                self._helpers.add(caller, error)
                if not batch.is_awaited(at):
                    self._helpers.note_unnoticed(caller)

        for at, error in failed.items():
            batch.note_failure(at, error, self._losses)
        self._settle(number, index, results)

    def _settle(self, number: int, index: int, results: list[Result]) -> None:
        batch = self._batches[number]
        batch.settle(index, results)
        if batch.unsettled == 0:
            del self._batches[number]
            if not self._batches and self._reader is not None:
                self._reader.kept = None

    def _take_reports(self) -> None:
        """Called when the library has results."""
        count = quick.quorate_producer_poll(self._handle, self._reports_at, _REPORTS_MAX, 0)
        if count < 0:
            if count != _abi.E_WOULD_BLOCK:
                error = _errors.last_error()
                self._stop(lambda outcome: error.copy(outcome))
            return

        self._reports_have_error = False
        topic = self.topic
        new = tuple.__new__
        reports = memoryview(self._reports)[: count * _REPORT.size]
        results: list[Result] = [
            self._decode_report(offset, time, term, status, partition, level, outcome, flags)
            if status or flags
            else new(Receipt, (topic, partition, offset, term, time, LEVELS[level], False))
            for _, offset, time, term, status, partition, level, outcome, flags in (
                _REPORT.iter_unpack(reports)
            )
        ]

        tags = reports.cast("B").cast("Q")[:: _REPORT.size // 8].tolist()
        settle = self._fail if self._reports_have_error else self._settle
        at = 0
        while at < count:
            tag = tags[at]
            number, index = tag >> _INDEX_BITS, tag & _INDEX_MASK
            # Unless messages go to several partitions, their reports are in the same order.
            end = min(count, at + self._batches[number].count - index)
            if tags[end - 1] - tag != end - 1 - at or tags[at:end] != [*range(tag, tag + end - at)]:
                end = at + 1
                while end < count and tags[end] - tag == end - at:
                    end += 1
            settle(number, index, results[at:end])
            at = end

        if self._queue:
            self._submit()

    def _decode_report(
        self,
        offset: int,
        time: int,
        term: int,
        status: int,
        partition: int,
        level: int,
        outcome: int,
        flags: int,
    ) -> Result:
        """The result of a report that has an error or flags."""
        if status == _abi.OK:
            return receipt(self.topic, partition, offset, term, time, level, flags)
        ended = _errors.OUTCOMES[outcome]
        self._reports_have_error = True
        return self._client._delivery_error(self.topic, partition, status, ended)

    # Closing

    async def _close_on_exit(self, *, interrupted: bool) -> None:
        # Each message has its delivery timeout, which a quota extends.
        await self._close(INTERRUPTED_SECONDS if interrupted else math.inf)

    async def close(self, timeout: Duration = CLOSE_SECONDS) -> CloseReport:
        """Waits at most `timeout` seconds for the results of all messages, then frees the producer.

        Messages without a result fail with the outcome `unknown`.

        Raises:
            ClosedError: a message has no receipt, and the program has not got an error for it from
                its own call or future, a `flush` or an earlier `close`. The producer is freed.
        """
        report = await self._close(timeout)
        self._raise_losses()
        return report

    def _raise_losses(self) -> None:
        if not self._is_inherited() and (error := close_error([self._losses])):
            raise error

    async def _close(self, timeout: Duration) -> CloseReport:
        limit = _arguments.time_limit(timeout)
        if self._handle is None or self._is_inherited():
            self._take_handle()
            return self._closed_report()

        # Another task may be closing it already. This one waits for the same results.
        handle = self._handle
        if asyncio.get_running_loop() is not self._loop:
            raise self._other_loop()

        caller = current_caller(Producer.close.__code__)
        in_flight = self.in_flight
        failed_before = self._failed

        # New messages are refused from here on.
        self._closed = True
        waiting_for = [batch.done for batch in self._batches.values()]
        try:
            if waiting_for:
                self._submit()
                # Ends the lingering. A flush that is cancelled takes no failure from another one.
                Call(quick.quorate_producer_flush, handle, -1).cancel()
                await asyncio.wait(waiting_for, timeout=limit)
        except BaseException:
            self._release()
            raise

        closing = self._abandon()
        report = _abi.CloseReport()
        set_caller(caller)
        await Call(quick.quorate_producer_close, closing, 0, ctypes.byref(report))
        # The library also counts this caller's failures that the flush of another has raised.
        self._abandoned = max(self._abandoned, report.abandoned)
        return CloseReport(in_flight - (self._failed - failed_before), self._abandoned)

    def _closed_report(self) -> CloseReport:
        return CloseReport(0, 0 if self._is_inherited() else self._abandoned)

    def _release(self) -> None:
        if (handle := self._abandon()) is not None:
            _close_in_background(handle, 0)

    def _abandon(self) -> int | None:
        """Fails the messages without a result. Returns the handle, unless it is closed."""
        with self._sending:
            handle = self._take_handle()
            self._stop(lambda outcome: _errors.closed(self._kind).copy(outcome))
        return handle

    def _stop(self, failure: Callable[[Outcome], Error]) -> None:
        """Stops everything that needs the handle, and fails the messages without a result."""
        if self._reader is not None:
            self._reader.stop()
        if self._retry is not None:
            self._retry.cancel()
            self._retry = None
        with self._sending:
            self._handle = None
            self._queue.clear()
            watcher.discard(self._submit_for_blocked_loop)

        batches, self._batches = self._batches, {}
        for batch in batches.values():
            self._failed += batch.unsettled
            self._abandoned += batch.unsettled
            batch.fail(
                lambda accepted: failure("unknown" if accepted else "not_applied"), self._losses
            )
        if self._space is not None and not self._space.done():
            self._space.set_result(None)

    def __del__(self) -> None:
        handle = getattr(self, "_handle", None)
        if handle is None or self._is_inherited() or sys.is_finalizing():
            return

        # If its event loop has ended, it may have messages in flight. They get their full time.
        assert self._reader is not None
        self._reader.stop_then(lambda: _close_in_background(handle, -1))


def receipts(results: list[Result]) -> list[Receipt]:
    """The receipts, if there is no error among them. Raises the first one."""
    if set(map(type, results)) - {Receipt}:
        raise next(result for result in results if isinstance(result, Error))
    return results  # type: ignore[return-value]


def _close_in_background(handle: int, timeout_ms: int) -> None:
    close_in_background(quick.quorate_producer_close, handle, timeout_ms, None)
