"""Consumer groups and work queues: several members share the records of topics."""

from __future__ import annotations

import asyncio
import ctypes
import sys
import weakref
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Coroutine, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from time import monotonic
from types import FrameType
from typing import Any, Callable, Generic, Union

from quorate import _abi, _arguments, _errors, _handlers, _log, _options
from quorate._admin import Json, call_json
from quorate._arguments import Duration
from quorate._base_client import BaseClient, ClientResource
from quorate._caller import Caller, current_caller, lend, numbering, set_caller
from quorate._calls import Call, close_in_background
from quorate._group_record import (
    GroupRecord,
    PartitionNotice,
    PendingBatch,
    R,
    has_failed_its_record,
    is_failure,
)
from quorate._helper_failures import HelperFailures
from quorate._iterators import AsyncSteps
from quorate._library import quick
from quorate._log import logger
from quorate._poller import Poller
from quorate._record_series import PartitionLocks, RecordSeries
from quorate._time_slice import GreenletSlice, TimeSlice
from quorate._unanswered import nack_if_skipped, record_of_failure

Handler = Callable[[GroupRecord], Union[Awaitable[object], object]]
Listener = Callable[[PartitionNotice], Union[Awaitable[object], object]]

# How many records `batches` takes at once, unless the program says otherwise.
BATCH_RECORDS = 100
# The library leaves a group within this time, or finishes that in the background.
_CLOSE_MS = 5000
# An exception drops unrelated records while it unwinds to the end of `with`. So a dropped record
# counts as failed only when the program asks for the next one, or after this delay.
_DROP_SECONDS = 0.5


class Group(ClientResource):
    """A member of a consumer group. `Client.group` creates it.

    Pass a handler to `run`, or iterate it with `async for` and handle each record in a block
    `with record:`. An exception that leaves `async with` counts as a failed attempt of the record
    that was being handled.
    """

    _kind = "group"

    def __init__(
        self,
        client: BaseClient,
        name: str,
        topics: Sequence[str],
        options: dict[str, _options.Value],
        listeners: tuple[Listener | None, Listener | None],
    ) -> None:
        super().__init__()
        if isinstance(topics, (str, bytes)):
            raise _arguments.wrong_type("topics", "a list of names", topics)
        self.name = name
        self.topics = tuple(topics)
        self._client = client
        self._options = options
        self._on_assigned, self._on_revoked = listeners
        self._check_listeners(awaited=True)
        self._poller: Poller | None = None
        self._slice = TimeSlice()
        self._stopped = False
        # The batch that the program got last, until it asks for the next one.
        self._latest: Callable[[], PendingBatch | None] | None = None
        # A notice whose callback has not returned, for the next call that asks for records.
        self._unconfirmed_notice: PendingBatch | None = None
        # Batches that the program has dropped without an answer.
        self._dropped: deque[int] = deque()
        self._release_dropped_on_close = False
        self._helpers = HelperFailures()

    def _name(self) -> str:
        return repr(self.name)

    def _check_listeners(self, *, awaited: bool) -> None:
        for what, listener in ("on_assigned", self._on_assigned), ("on_revoked", self._on_revoked):
            if listener is not None:
                _handlers.check(listener, what, awaited=awaited)

    def _start_open(self, out: object) -> Call:
        client, name = self._client._check(), _arguments.text(self.name, "name")
        topics = [_arguments.text(topic, "a topic") for topic in self.topics]
        names = (ctypes.c_char_p * len(topics))(*topics)
        with _options.config(self._options) as config:
            join = quick.quorate_group_join
            return Call(join, client, name, names, len(names), config.handle, out)

    def _opened(self, handle: int) -> None:
        super()._opened(handle)
        if self._on_assigned is not None or self._on_revoked is not None:
            _errors.check(quick.quorate_consumer_enable_notices(handle))
        self._poller = Poller(quick.quorate_consumer_event_fd(handle), self._slice)
        if self._stopped:
            self._poller.close()
        _log_inherited(self.name, handle)

    # Taking records

    def __aiter__(self) -> AsyncIterator[GroupRecord]:
        return _Iteration(self, GroupRecord)

    async def __anext__(self) -> GroupRecord:
        record = await self.next()
        if record is None:
            raise StopAsyncIteration
        return record

    async def next(self, timeout: Duration | None = None) -> GroupRecord | None:
        """The next record of any partition that this member owns; None after `stop` and `close`.

        Raises `TimeoutError` if none arrives within `timeout` seconds; with 0, if none is waiting
        at the brokers. Raises `GapError` where records are missing; call it again to continue.
        """
        # One at a time: after a failure, the later records of its partition have to wait.
        batch = await self._records(1, _arguments.time_limit(timeout))
        return None if batch is None else batch.records(GroupRecord)[0]

    def batches(self, max: int = BATCH_RECORDS) -> AsyncIterator[list[GroupRecord]]:
        """Iterates lists of up to `max` records: in a work queue, of `max` if as many are waiting.

        Answer them before the next iteration, which counts unanswered ones as failed. A list may
        contain later records of the same partition as one that fails.
        """
        count = _arguments.count(max, "max")
        latest: list[PendingBatch] = []

        async def step() -> list[GroupRecord] | None:
            while latest:
                latest.pop().free()
            if (batch := await self._records(count, None)) is None:
                return None
            latest.append(batch)
            return batch.records(GroupRecord)

        return AsyncSteps(step)

    async def _records(self, count: int, timeout: float | None) -> PendingBatch | None:
        """The next batch with records. Calls the callbacks for the notices before it."""
        while (batch := await self._take(count, timeout)) is not None:
            if batch.unanswered:
                return batch
            await self._notify(batch)
        return None

    async def _take(self, count: int | None, timeout: float | None) -> PendingBatch | None:
        """Records or a notice. Without a count, one record that depends on no unanswered one."""
        self._refuse_if_inherited()
        self._latest = None
        self._fail_dropped()
        if self._poller is None:
            await self._ensure_open()
            assert self._poller is not None
        caller = None if count is None else current_caller(Group.next.__code__)
        if caller is not None:
            # With `commit="on_next"`, taking records answers the earlier ones.
            self._helpers.note_caller(caller)
        if monotonic() >= self._slice.end:
            await self._slice.renew()
        if self._poller.closed:
            if count is not None and self._handle is not None:
                set_caller(caller)
                _errors.check(quick.quorate_consumer_ack_earlier(self._handle))
            return None
        if self._unconfirmed_notice is not None:
            batch, self._unconfirmed_notice = self._unconfirmed_notice, None
            return batch
        consumer = self._check()
        taken = ctypes.c_void_p()
        out = ctypes.byref(taken)
        # Without a time to wait, the brokers are still asked once.
        asks_once = timeout == 0

        def take() -> int:
            if count is None:
                status = quick.quorate_consumer_next_independent(consumer, 0, out)
            elif asks_once:
                status = quick.quorate_consumer_fetch(consumer, count, 0, out)
            else:
                status = quick.quorate_consumer_next(consumer, count, 0, out)
            if status == _abi.END:
                raise _errors.error(_abi.E_WAIT_TIMEOUT, "no record is waiting")
            return int(status)

        # With `commit="on_next"`, the first attempt acknowledges.
        set_caller(caller)
        await self._poller.call(take, None if asks_once else timeout)
        if taken.value is None:
            return None

        batch = PendingBatch(self, taken.value)
        if count is not None:
            self._latest = weakref.ref(batch)
        return batch

    def _drop(self, batch: int) -> None:
        """Called by a destructor, in any thread."""
        assert self._loop is not None
        self._dropped.append(batch)
        if self._closed or self._loop.is_closed():
            self._fail_dropped()
        elif not self._is_inherited():
            later = self._loop.call_later
            self._loop.call_soon_threadsafe(later, _DROP_SECONDS, self._fail_dropped)

    def _fail_dropped(self) -> None:
        with suppress(IndexError):
            while self._dropped:
                quick.quorate_batch_free(self._dropped.popleft())

    def _call_listener(self, batch: PendingBatch) -> object:
        notice = batch.notice()
        assert notice is not None
        listener = self._on_assigned if notice.change == "assigned" else self._on_revoked
        return None if listener is None else listener(notice)

    async def _notify(self, batch: PendingBatch) -> None:
        with self._confirming(batch):
            result = await _handlers.awaited(self._call_listener(batch))
            _handlers.check_result(result, "the callback")

    @contextmanager
    def _confirming(self, batch: PendingBatch) -> Iterator[None]:
        try:
            yield
        except BaseException:
            self._unconfirmed_notice = batch
            raise
        batch.free()

    # Running a handler

    async def run(self, handler: Handler, *, parallel: int = 1) -> None:
        """Calls `handler` for each record until `stop` is called, `parallel` records at a time.

        A record is done when the handler returns, unless it has answered the record itself. If the
        handler raises an exception, that is the reason of a failed attempt, and the record is
        redelivered after the group's backoff; after `Reject`, it is parked. If it returns the
        future of a pool, the result of that future counts.

        Unless the group is a work queue, the records of a partition are handled one after the
        other. Each call of `handler` starts with a copy of the caller's context variables. If the
        task is cancelled, so are the handlers, and their records are delivered again without
        counting an attempt.
        """
        _handlers.check(handler, "the handler", awaited=True)
        ending = asyncio.Event()
        caller = current_caller(Group.run.__code__)

        @_handlers.traced
        async def handle(record: GroupRecord) -> None:
            try:
                with _handlers.ForkBoundary():
                    result = await _handlers.awaited(handler(record))
            except asyncio.CancelledError as error:
                # If all tasks were cancelled at once, this lets the task of `run` notice it.
                await asyncio.sleep(0)
                if ending.is_set():
                    raise
                # The handler has waited for a task of its own that was cancelled.
                _handlers.fail(record, error)
            except Exception as error:
                _handlers.fail(record, error)
            except SystemExit as error:
                _handlers.fail(record, error)
                raise
            else:
                lend(caller)
                _handlers.succeed(record, result)

        async def handle_in_order(record: GroupRecord) -> None:
            lock = locks.of(record)
            waits = lock.locked()
            async with lock:
                if not waits or (record.is_owned and not self._stopped):
                    await handle(record)

        async def handle_series(series: RecordSeries[GroupRecord]) -> None:
            for record in series:
                await _handlers.in_own_context(handle_one(record))

        parallel = _arguments.count(parallel, "parallel")
        locks = PartitionLocks(asyncio.Lock)
        handle_one = handle_in_order if await self._needs_locks(parallel) else handle
        await self._run(GroupRecord, handle_series, self._notify, parallel, ending, self._slice)

    async def _needs_locks(self, parallel: int) -> bool:
        await self._ensure_open()
        return parallel > 1 and self._assignment_json()["order"] == "partition"

    async def _run(
        self,
        kind: type[R],
        handle: Callable[[RecordSeries[R]], Awaitable[None]],
        notify: Callable[[PendingBatch], Awaitable[None]],
        parallel: int,
        ending: asyncio.Event,
        time_slice: TimeSlice | GreenletSlice,
    ) -> None:
        """If `handle` or `notify` raises, stops the member and re-raises when all workers end."""

        def may_go_on() -> bool:
            return not (self._stopped or self._closed or ending.is_set())

        async def work_on(batch: PendingBatch) -> None:
            if not batch.unanswered:
                await notify(batch)
                return

            series = RecordSeries(batch, kind, may_go_on, time_slice, is_alone=parallel == 1)
            with closing(series):
                await handle(series)

        async def work() -> None:
            while True:
                try:
                    # A handler may have suppressed its cancellation.
                    while not ending.is_set() and (batch := await self._take(None, None)):
                        await _handlers.in_own_context(work_on(batch))
                    return
                except _errors.GapError as gap:
                    # Missing records count as done.
                    logger.warning("group %s: %s", self.name, gap)
                except Exception:
                    self.stop()
                    raise

        tasks = [asyncio.ensure_future(work()) for _ in range(parallel)]
        try:
            await asyncio.wait(tasks)
        finally:
            ending.set()
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        for task in tasks:
            task.result()

    def stop(self) -> None:
        """Ends the iteration, and `run` once its running handlers return. Thread-safe.

        The member stays stopped: a later `run` returns at once. Join again for more records.
        """
        self._refuse_if_inherited()
        # The member may be about to join.
        self._stopped = True
        if self._poller is not None:
            self._poller.close_from_any_thread()

    # The member's state

    @numbering
    async def commit(self) -> None:
        """Waits until a majority of the brokers has stored which records were acknowledged.

        Needed only with the option `commit="manual"`, or to be certain. Raises if an
        acknowledgement was lost with its partition or session, also before this call. A loss is
        raised by the next commit of the member, and also by the next commit of each task or thread
        that has answered a record. The first commit in a helper that such a task has started raises
        it too.
        """
        await self._commit(current_caller(Group.commit.__code__))

    async def _commit(self, caller: Caller) -> None:
        await self._ensure_open()
        handle = self._check()

        with self._helpers.reporting(caller):
            set_caller(caller)
            try:
                await Call(quick.quorate_consumer_commit, handle, -1)
            except _errors.Error as error:
                self._helpers.add_for_all(error)
                raise

    @property
    def lag(self) -> int:
        """How many committed records of its partitions this member has not taken yet."""
        lag: int = quick.quorate_consumer_lag(self._open_handle())
        return lag

    @property
    def assignment(self) -> dict[tuple[str, int], int]:
        """Topic and number of each partition that this member owns, with the offset of its first
        record that is not done."""
        owned = self._assignment_json()["partitions"]
        return {(one["topic"], one["partition"]): one["offset"] for one in owned}

    @property
    def inherited(self) -> list[Json]:
        """The settings of the group that this member has not asked for, or that have no effect for
        it, each with `name`, `value` and perhaps `ignored_because`."""
        return list(self._assignment_json()["inherited"])

    def _assignment_json(self) -> Json:
        return call_json(quick.quorate_consumer_assignment, self._open_handle())

    # Closing

    def _record_failure(self, error: BaseException) -> None:
        if not is_failure(error) or has_failed_its_record(error):
            self._release_dropped_on_close = True
            return
        if self._handle is None:
            return
        latest = None if self._latest is None else self._latest()
        self._latest = None
        record = record_of_failure(error, self)
        # The member may have ended, and then its records are delivered again anyway.
        with suppress(_errors.ClosedError):
            if record is not None:
                record.nack(why=error)
            elif latest is not None and latest.unanswered:
                latest.fail(min(latest.unanswered), error)
        self._release_dropped_on_close = record is not None or latest is not None

    async def close(self) -> None:
        """Stores what was acknowledged and leaves the group; other members get its partitions.

        With `commit="manual"` it stores nothing. A named member keeps its partitions until its
        session times out. Takes at most 5 seconds. Records without an answer are delivered again.
        Logs a warning if the last acknowledgements are not confirmed. To get an error,
        call `commit` first.
        """
        await self._end(leave=False)

    async def leave(self) -> None:
        """As `close`, but a named member also releases its partitions."""
        await self._end(leave=True)

    async def _end(self, *, leave: bool) -> None:
        with self._ending() as handle:
            if handle is not None:
                set_caller(current_caller(Group.close.__code__))
                try:
                    await Call(quick.quorate_consumer_close_checked, handle, leave, _CLOSE_MS)
                except _errors.Error as error:
                    text = "group %s: closed, but acknowledgements may not be stored: %s"
                    logger.warning(text, self.name, error)
        await _log.flush()

    def _release(self) -> None:
        with self._ending() as handle:
            if handle is not None:
                _close(handle)

    @contextmanager
    def _ending(self) -> Iterator[int | None]:
        """Yields the handle to close, if there is one."""
        handle = self._take_handle()
        if handle is None:
            yield None
            return
        if self._poller is not None:
            self._poller.close()
        if not self._release_dropped_on_close:
            self._fail_dropped()
        try:
            yield handle
        finally:
            self._unconfirmed_notice = None
            self._fail_dropped()

    def __del__(self) -> None:
        self._release_unclosed(_close)


class RecordLoop(Generic[R]):
    """One loop over a group. While the program answers each record before it asks for the next, the
    loop advances one batch, which takes a single call of the library."""

    def __init__(self, group: Group, kind: type[R]) -> None:
        self._group = group
        self._kind = kind
        # The last record, if there is one. The thread that pops it may advance its batch.
        self._latest: list[R] = []

    def _leave_unanswered(self, caller: FrameType) -> None:
        with suppress(IndexError):
            latest: list[GroupRecord] = [self._latest.pop()]
            latest[0]._batch.release()
            nack_if_skipped(latest, caller)

    def _advance(self) -> R | None:
        """The next record, unless it has to be taken with `Group.next`."""
        try:
            batch = self._latest.pop()._batch
        except IndexError:
            return None
        group = self._group
        record = None if group._dropped or group._stopped else batch.advance(self._kind)
        if record is None:
            batch.release()
        else:
            self._latest.append(record)
        return record

    def _keep(self, record: R) -> R:
        record._batch.is_kept = True
        earlier, self._latest = self._latest, [record]
        # Another thread or task may use the same iterator.
        with suppress(IndexError):
            earlier.pop()._batch.release()
        return record

    def __del__(self) -> None:
        for record in self._latest:
            record._batch.release()


class _Iteration(RecordLoop[GroupRecord]):
    """One `async for` over a group."""

    def __aiter__(self) -> _Iteration:
        return self

    def __anext__(self) -> Coroutine[Any, Any, GroupRecord]:
        if self._latest and self._latest[0]._batch.unanswered:
            self._leave_unanswered(sys._getframe(1))
        return self._next()

    async def _next(self) -> GroupRecord:
        if monotonic() >= self._group._slice.end:
            await self._group._slice.renew()
        return self._advance() or self._keep(await self._group.__anext__())


def _log_inherited(group: str, handle: int) -> None:
    """Logs the settings that a new member inherits from its group."""
    for setting in call_json(quick.quorate_consumer_assignment, handle)["inherited"]:
        # The library warns of those that have no effect.
        if not setting.get("ignored_because"):
            text = "group %s: group.%s = %s is inherited"
            logger.info(text, group, setting["name"], setting["value"])


def _close(handle: int) -> None:
    close_in_background(quick.quorate_consumer_close, handle, _CLOSE_MS)
