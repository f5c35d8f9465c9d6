"""The member of a consumer group in application_driver.py, in each style and for both faces."""

import asyncio
import itertools
import queue
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from functools import partial
from typing import Any, Literal, TypeVar

from faces import result, run_without_loop

import quorate
from quorate import GroupRecord

T = TypeVar("T")
Answer = Literal["ack", "nack", "reject"]

BATCH_RECORDS = 8
HANDLERS = 4
# Between two checks whether `run` has passed the result of a handler to the library.
ANSWER_POLL_S = 0.0005


def in_thread(call: Callable[[], T]) -> Future[T]:
    """Unlike the thread of a pool, this one does not delay the end of the interpreter."""
    outcome: Future[T] = Future()

    def work() -> None:
        try:
            outcome.set_result(call())
        except Exception as error:
            outcome.set_exception(error)

    threading.Thread(target=work, daemon=True).start()
    return outcome


class Style(ABC):
    """How an application gets and answers its records."""

    @abstractmethod
    async def take(self, seconds: float) -> list[GroupRecord]: ...

    @abstractmethod
    async def answer(self, record: GroupRecord, answer: Answer) -> None: ...

    @abstractmethod
    async def stop(self) -> None:
        """Precedes the closing of the group."""


class Loop(Style):
    """A style in which the program asks for its records."""

    def __init__(self, group: Any, *, commits_on_next: bool) -> None:
        self._group = group
        self._commits_on_next = commits_on_next
        self._unanswered = 0

    @abstractmethod
    async def _next(self, seconds: float) -> list[GroupRecord]: ...

    async def take(self, seconds: float) -> list[GroupRecord]:
        while True:
            with suppress(quorate.GapError):
                records = await self._next(seconds)
                self._unanswered += len(records)
                return records

    async def answer(self, record: GroupRecord, answer: Answer) -> None:
        self._unanswered -= 1
        if answer == "nack":
            record.nack()
        elif answer == "reject":
            record.reject("rejected")
        elif not self._commits_on_next:
            record.ack()

    async def stop(self) -> None:
        self._group.stop()
        if self._commits_on_next and not self._unanswered:
            # The last step of a loop that was stopped acknowledges its last record.
            await result(self._group.next())


class Single(Loop):
    async def _next(self, seconds: float) -> list[GroupRecord]:
        try:
            return [await result(self._group.next(timeout=seconds))]
        except quorate.TimeoutError:
            return []


class Batches(Loop):
    _batches: Any = None

    def _iterator(self) -> Any:
        # The next step of the same loop would fail the records that the application still holds.
        if self._batches is None or self._unanswered:
            self._batches = self._group.batches(BATCH_RECORDS)
        return self._batches


class AsyncioBatches(Batches):
    async def _next(self, seconds: float) -> list[GroupRecord]:
        try:
            return list(await asyncio.wait_for(anext(self._iterator()), seconds))
        except asyncio.TimeoutError as error:
            if isinstance(error, quorate.Error):
                raise
            return []


class BlockingBatches(Batches):
    """A step of `batches` has no timeout, so it runs in a thread and can outlast its `take`."""

    _step: Future[list[GroupRecord]] | None = None

    async def _next(self, seconds: float) -> list[GroupRecord]:
        step = self._step = self._step or in_thread(partial(next, self._iterator()))
        if not wait([step], seconds).done:
            return []

        self._step = None
        return step.result()

    async def stop(self) -> None:
        if self._step is None:
            await super().stop()
        else:
            # With `on_next`, a further step would acknowledge the records that this one has got.
            self._group.stop()
            wait([self._step])


class Handlers(Style):
    """Each handler waits for a future, which the answer of its record completes."""

    _run: "asyncio.Future[None] | Future[None]"

    def __init__(self, group: Any) -> None:
        self._group = group
        # None wakes `take` at the end of the run.
        self._started: queue.SimpleQueue[GroupRecord | None] = queue.SimpleQueue()
        # By the identity of the record, because two deliveries can be equal.
        self._endings: dict[int, Future[None]] = {}

    @abstractmethod
    async def _block(self, call: Callable[[], T]) -> T:
        """Makes a call that waits, and lets the handlers run meanwhile."""

    def _begin(self, record: GroupRecord) -> Future[None]:
        ending = self._endings[id(record)] = Future()
        self._started.put(record)
        return ending

    def _wait_for_records(self, seconds: float) -> list[GroupRecord]:
        started = []
        with suppress(queue.Empty):
            started.append(self._started.get(timeout=seconds))
            while True:
                started.append(self._started.get_nowait())
        return [record for record in started if record is not None]

    async def take(self, seconds: float) -> list[GroupRecord]:
        records = await self._block(partial(self._wait_for_records, seconds))
        if not records and self._run.done():
            self._run.result()
        return records

    async def answer(self, record: GroupRecord, answer: Answer) -> None:
        ending = self._endings.pop(id(record))
        if answer == "ack":
            ending.set_result(None)
        else:
            ending.set_exception(quorate.Reject("rejected") if answer == "reject" else OSError())

        # Otherwise a commit could overtake the answer.
        while not (record.is_answered or self._run.done()):
            await self._block(partial(time.sleep, ANSWER_POLL_S))


class AsyncioHandlers(Handlers):
    def __init__(self, group: quorate.Group) -> None:
        super().__init__(group)
        self._task = self._run = asyncio.ensure_future(group.run(self._handle, parallel=HANDLERS))
        self._task.add_done_callback(lambda _: self._started.put(None))

    async def _handle(self, record: GroupRecord) -> None:
        await asyncio.wrap_future(self._begin(record))

    async def _block(self, call: Callable[[], T]) -> T:
        return await asyncio.to_thread(call)

    async def stop(self) -> None:
        self._task.cancel()
        with suppress(asyncio.CancelledError):
            await self._task


class BlockingHandlers(Handlers):
    def __init__(self, group: quorate.blocking.Group) -> None:
        super().__init__(group)
        self._stopped: Future[None] = Future()
        self._thread = self._run = in_thread(partial(group.run, self._handle, parallel=HANDLERS))
        self._thread.add_done_callback(lambda _: self._started.put(None))

    def _handle(self, record: GroupRecord) -> None:
        ending = self._begin(record)
        wait([ending, self._stopped], return_when="FIRST_COMPLETED")
        if ending.done():
            ending.result()
            return

        # A cancellation in `with` gives the record back without counting an attempt.
        with suppress(asyncio.CancelledError), record:
            raise asyncio.CancelledError

    async def _block(self, call: Callable[[], T]) -> T:
        return call()

    async def stop(self) -> None:
        self._group.stop()
        self._stopped.set_result(None)
        self._thread.result()


class Member:
    _group: Any
    _style: Style

    def __init__(self, client: Any, settings: dict[str, str]) -> None:
        self._client = client
        self._is_blocking = isinstance(client, quorate.blocking.Client)
        self._settings = settings
        self._handles = map(str, itertools.count())
        self._held: dict[str, GroupRecord] = {}
        # The library reports lost acknowledgements once, so the next `commit` passes these on.
        self._failures_at_notices: list[quorate.Error] = []

    async def join(self, name: str, topic: str, style: str) -> None:
        options: dict[str, Any] = dict(self._settings)
        options["start"] = options.pop("from", None)
        if options.get("commit") == "manual":
            options["on_revoked"] = self._on_revoked
        self._group = await result(self._client.group(name, [topic], **options))

        commits_on_next = options.get("commit") == "on_next"
        match style, self._is_blocking:
            case "single", _:
                self._style = Single(self._group, commits_on_next=commits_on_next)
            case "batches", False:
                self._style = AsyncioBatches(self._group, commits_on_next=commits_on_next)
            case "batches", True:
                self._style = BlockingBatches(self._group, commits_on_next=commits_on_next)
            case "handlers", False:
                self._style = AsyncioHandlers(self._group)
            case "handlers", True:
                self._style = BlockingHandlers(self._group)
            case _:
                raise RuntimeError(f"unknown style {style}")

    def _on_revoked(self, notice: quorate.PartitionNotice) -> object:
        work = self._commit_if_revoked(notice)
        return run_without_loop(work) if self._is_blocking else work

    async def _commit_if_revoked(self, notice: quorate.PartitionNotice) -> None:
        try:
            if notice.change == "revoked":
                await result(self._group.commit())
        except quorate.Error as error:
            self._failures_at_notices.append(error)

    async def take(self, seconds: float) -> dict[str, GroupRecord]:
        records = {next(self._handles): each for each in await self._style.take(seconds)}
        self._held |= records
        return records

    async def answer(self, handle: str, answer: Answer) -> None:
        """A request whose reply fails gets a nack in place of its ack."""
        record = self._held.pop(handle)
        try:
            if answer == "ack" and "quorate-reply-to" in dict(record.headers):
                await result(self._client.reply(record, record.value))
        except quorate.Error:
            await self._style.answer(record, "nack")
            raise
        await self._style.answer(record, answer)

    async def commit(self) -> None:
        try:
            await result(self._group.commit())
        finally:
            failures, self._failures_at_notices = self._failures_at_notices, []
        if failures:
            raise failures[0]

    async def close(self) -> None:
        try:
            await self._style.stop()
            if self._settings.get("commit") == "manual":
                await self.commit()
        finally:
            await result(self._group.close())
