"""Records of a consumer group, and the program's answers to them."""

from __future__ import annotations

import ctypes
import math
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Callable, Literal, NamedTuple, Protocol, TypeVar
from uuid import UUID

from quorate import _abi, _arguments, _errors, _telemetry
from quorate._arguments import Duration
from quorate._base_client import BaseClient
from quorate._caller import Caller, current_caller, set_caller
from quorate._calls import Call
from quorate._helper_failures import HelperFailures
from quorate._library import quick
from quorate._records import Record, Texts, decode, decode_one

if TYPE_CHECKING:
    from quorate._opentelemetry import Attempt

R = TypeVar("R", bound="GroupRecord")

Change = Literal["assigned", "revoked", "lost"]

_CHANGES: dict[int, Change] = {
    _abi.PARTITION_ASSIGNED: "assigned",
    _abi.PARTITION_REVOKED: "revoked",
    _abi.PARTITION_LOST: "lost",
}

# The attribute of an exception that `with record:` has counted as an attempt.
_COUNTED = "_quorate_counted"

_ack_at: Callable[[int, int], int] = quick.quorate_batch_ack_at
# A copy without declared arguments, whose conversion would take as long as the call. The library
# refuses the handle of a batch that was freed.
_advance = quick["quorate_batch_advance"]
_advance.restype = ctypes.c_void_p


class Reject(Exception):
    """Raised in a handler or in `with record:`: the record can never be handled and is parked."""


def is_failure(error: BaseException) -> bool:
    """Whether an exception counts as an attempt, unlike an interrupt, a cancellation or exit 0."""
    if isinstance(error, SystemExit):
        return error.code not in (None, 0)
    return isinstance(error, Exception)


def has_failed_its_record(error: BaseException) -> bool:
    """Whether an exception, or the first of a group, has left `with record:`."""
    if sys.version_info >= (3, 11) and isinstance(error, BaseExceptionGroup):  # noqa: F821
        return has_failed_its_record(error.exceptions[0])
    return _COUNTED in vars(error)


class PartitionNotice(NamedTuple):
    """A partition that was assigned to this member or taken from it."""

    change: Change
    """`revoked`: the member owns the partition until the callback returns. `lost`: another member
    may own it already."""
    topic: str
    partition: int


class BatchOwner(Protocol):
    """What a batch needs from the `Group` that returned it."""

    name: str
    _client: BaseClient
    _helpers: HelperFailures

    def _drop(self, batch: int) -> None: ...

    def _refuse_if_inherited(self) -> None: ...


class PendingBatch:
    """A batch of the library: a notice, or records of which some have no answer.

    Freeing it confirms the notice, and counts a failed attempt for each record without an answer.
    """

    __slots__ = (
        "__weakref__",
        "_last",
        "_origin",
        "_pointer",
        "_texts",
        "answerer",
        "group",
        "handle",
        "is_kept",
        "unanswered",
    )

    def __init__(self, group: BatchOwner, handle: int) -> None:
        self.group = group
        self.handle: int | None = handle
        self.unanswered = set(range(quick.quorate_batch_len(handle)))
        # Whether a loop keeps the batch after its last answer, to advance it.
        self.is_kept = False
        # The caller that has begun the latest answer.
        self.answerer: Caller | None = None
        self._last = len(self.unanswered) - 1
        # Each record that the batch advances to has its origin at this address too.
        self._origin: int = quick.quorate_batch_origin_at(handle, 0)
        self._texts = Texts()
        self._pointer = ctypes.c_void_p(handle)

    def records(self, kind: type[R]) -> list[R]:
        """The records, each of which holds a reference to this batch."""
        records = [tuple.__new__(kind, record) for record in decode(self.handle or 0, Texts())]
        for index, record in enumerate(records):
            record._batch, record._index = self, index
        return records

    def advance(self, kind: type[R]) -> R | None:
        """The member's next record if it has arrived, and all of this batch have an answer."""
        address = _advance(self._pointer)
        if address is None:
            return None
        self._last = index = self._last + 1
        self.unanswered.add(index)
        record = decode_one(address, self._origin, self._texts, kind)
        record._batch = self
        record._index = index
        return record

    def release(self) -> None:
        """The loop does not advance the batch any further."""
        self.is_kept = False
        if not self.unanswered:
            self.free()

    def notice(self) -> PartitionNotice | None:
        """None if the batch has records."""
        if self.unanswered:
            return None
        raw = _abi.Notice.from_address(quick.quorate_batch_notice(self.handle))
        return PartitionNotice(
            _CHANGES[raw.change], ctypes.string_at(raw.topic).decode(), raw.partition
        )

    def fail(self, index: int, why: str | BaseException, delay_ms: int = -1) -> bool:
        """Counts a failed attempt. Returns whether the answer came in time."""
        reason = _reason(why)
        return self.answer(index, quick.quorate_batch_nack_because_at, reason, delay_ms)

    def answer(self, index: int, function: Callable[..., int], *arguments: object) -> bool:
        """Answers a record with a function of the library. Returns whether that was in time."""
        self.note_answerer(current_caller())
        handle = self.handle
        status = _abi.E_STALE_GENERATION if handle is None else function(handle, index, *arguments)
        try:
            return _is_in_time(status)
        finally:
            self.note_answer(index)

    def note_answerer(self, caller: Caller) -> None:
        """Precedes an answer. From then on, a lost answer fails the next commit of the caller."""
        self.answerer = caller
        self.group._helpers.note_caller(caller)
        set_caller(caller)

    def has_begun_answer(self, index: int) -> bool:
        """For a batch with one record at a time. Another thread may advance it meanwhile."""
        return self.answerer is not None or index < self._last

    def note_answer(self, index: int) -> None:
        """Frees the batch after its last answer."""
        self.unanswered.discard(index)
        if not (self.is_kept or self.unanswered):
            self.free()

    def free(self) -> None:
        """Does nothing the second time."""
        handle, self.handle = self.handle, None
        if handle is not None:
            quick.quorate_batch_free(handle)

    def __del__(self) -> None:
        if self.handle is not None:
            self.group._drop(self.handle)


def _is_in_time(status: int) -> bool:
    """Whether an answer with this status counts. Raises any other error."""
    return status != _abi.E_STALE_GENERATION and _errors.check(status) == _abi.OK


def _with_causes(error: BaseException | None) -> str:
    """The type and text of an exception, and of those that it was raised from."""
    # By identity, because causes can form a cycle.
    texts: dict[int, str] = {}
    while error is not None and id(error) not in texts:
        try:
            text = str(error)
        except Exception:
            text = "(its text cannot be made)"
        texts[id(error)] = f"{type(error).__name__}: {text}" if text else type(error).__name__
        error = error.__cause__
    return ": ".join(texts.values())


def _reason(why: str | BaseException) -> bytes:
    if isinstance(why, BaseException):
        why = _with_causes(why)
    elif not isinstance(why, str):
        raise _arguments.wrong_type("why", "str or an exception", why)
    return why.replace("\0", " ").encode(errors="backslashreplace")


class GroupRecord(Record):
    """A record of a consumer group, which the program has to answer.

    `with record:` answers at the end of the block, unless the block has done so. It acknowledges,
    or parks the record after `Reject`. Any other exception is a failed attempt, and is raised on.

    Without an answer, the group delivers it again once the program has dropped it. Its answers
    may come from any thread. Pickling turns it into a plain `Record`, since only this process can
    answer.
    """

    _batch: PendingBatch
    _index: int
    _is_acking = False
    _has_copies = False
    _span: Attempt | None = None
    # Whether `with record:` has started the span, and not `run`.
    _is_span_of_block = False

    def result_id(self, number: int = 0) -> UUID:
        """An id made from this record, its group and a number: the same in every delivery.

        A message about the record gets it as its `id`, and a row in a database as a unique key:
        then a record that is delivered again changes nothing. `number` distinguishes the messages
        about one record.
        """
        return self.derived_id_for(self._batch.group.name, number)

    def ack(self) -> bool:
        """Acknowledges the record.

        Returns False if that came too late, so that the record is delivered again: its partition
        was assigned to another member, or `group.handle_timeout_ms` has passed.
        """
        # The same as `PendingBatch.answer`, with fewer calls.
        batch, index = self._batch, self._index
        if self._is_acking or index not in batch.unanswered or batch.handle is None:
            return self._open().answer(index, _ack_at)
        if (caller := current_caller()) is not batch.answerer:
            batch.note_answerer(caller)
        status = _ack_at(batch.handle, index)
        batch.unanswered.discard(index)
        try:
            return not status or _is_in_time(status)
        finally:
            if not batch.is_kept:
                batch.note_answer(index)

    def nack(
        self, delay: Duration | None = None, *, why: str | BaseException | None = None
    ) -> bool:
        """Reports a failed attempt: the group redelivers the record after `delay` seconds.

        None: after the group's backoff. Later records of the partition wait, except in a work
        queue. `why` is the reason, which a dead letter carries. Returns as `ack` does.
        """
        delay_ms = -1 if delay is None else math.ceil(_arguments.seconds(delay, "delay") * 1000)
        self._fail_span("nack", "" if why is None else why)
        if why is None:
            return self._open().answer(self._index, quick.quorate_batch_nack_at, delay_ms)
        return self._open().fail(self._index, why, delay_ms)

    def reject(self, why: str | BaseException = "") -> bool:
        """Rejects a record that can never be handled: the group parks it and continues.

        `why` is the reason, which a dead letter carries. Returns as `ack` does.
        """
        self._fail_span("reject", why)
        return self._open().answer(self._index, quick.quorate_batch_reject_at, _reason(why))

    def extend(self) -> bool:
        """Extends the lease of the record: restarts `group.handle_timeout_ms`.

        Returns False if the record was answered, or another member gets it.
        """
        self._batch.group._refuse_if_inherited()
        status: int = quick.quorate_batch_extend_at(self._batch.handle, self._index)
        return status == _abi.OK

    async def ack_wait(self) -> None:
        """As `ack`, and waits until a majority of the brokers has stored it.

        Raises an error where `ack` returns False. If the task is cancelled while it waits, the
        record is still acknowledged. A task that is cancelled before its start gives no answer.
        """
        batch = self._open()
        # `run` must not answer it meanwhile.
        self._is_acking = True
        try:
            if batch.handle is None:
                message = f"the answer came too late; {self.place} is delivered again"
                raise _errors.error(_abi.E_STALE_GENERATION, message)
            batch.note_answerer(current_caller(GroupRecord.ack_wait.__code__))
            await Call(quick.quorate_batch_ack_wait_at, batch.handle, self._index, -1)
        finally:
            batch.note_answer(self._index)

    @property
    def is_answered(self) -> bool:
        """Whether `ack`, `nack` or `reject` was called."""
        return self._index not in self._batch.unanswered or self._is_acking

    @property
    def is_owned(self) -> bool:
        """Whether an answer would still count. If not, a long handler may give up."""
        self._batch.group._refuse_if_inherited()
        return bool(quick.quorate_batch_is_owned_at(self._batch.handle, self._index))

    def __enter__(self: R) -> R:
        if _telemetry.recorder is not None and self._span is None:
            self._start_span()
            self._is_span_of_block = True
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool | None:
        try:
            if self.is_answered:
                return isinstance(error, Reject)

            if error is None:
                self.ack()
            else:
                self._answer_error(error)
            return isinstance(error, Reject)
        finally:
            if self._is_span_of_block:
                self._end_span()

    def _answer_error(self, error: BaseException) -> None:
        if isinstance(error, Reject):
            self.reject(str(error))
            return

        # These would hide the program's exception, and need no answer from here.
        with suppress(_errors.ClosedError, _errors.ForkedError):
            if is_failure(error):
                vars(error)[_COUNTED] = True
                self.nack(why=error)
            else:
                self._requeue()

    def _start_span(self) -> None:
        assert _telemetry.recorder is not None
        group = self._batch.group
        self._span = _telemetry.recorder.start_process(group._client._host, group.name, self)

    def _fail_span(self, kind: str, why: str | BaseException) -> None:
        """Precedes the answer, because only the first one counts."""
        if (span := self._span) is not None and not self.is_answered:
            span.fail(kind, _reason(why).decode(), why)

    def _end_span(self) -> None:
        self._fail_span("cancelled", "")
        span, self._span = self._span, None
        if span is not None:
            span.leave()

    def _requeue(self) -> None:
        """Gives the record back without counting an attempt."""
        self._fail_span("cancelled", "")
        # Closing the group has done the same.
        with suppress(_errors.ClosedError):
            self._open().answer(self._index, quick.quorate_batch_requeue_at)

    def _open(self) -> PendingBatch:
        if self.is_answered:
            raise _errors.error(
                _abi.E_INVALID_ARGUMENT, f"the record {self.place} was answered before"
            )
        return self._batch

    def __copy__(self: R) -> R:
        self._has_copies = True
        copy = tuple.__new__(type(self), self)
        copy.__dict__ = self.__dict__
        return copy

    def __reduce__(self) -> tuple[Any, ...]:
        return Record, tuple(self)
