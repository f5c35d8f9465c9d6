"""The records that the workers of `Group.run` handle, and their order within a partition."""

from __future__ import annotations

from collections.abc import Iterator
from time import monotonic
from typing import Callable, Generic, TypeVar

from quorate._group_record import GroupRecord, PendingBatch, R
from quorate._time_slice import GreenletSlice, TimeSlice

L = TypeVar("L")


class RecordSeries(Generic[R]):
    """The record of a batch, and after each answer the next one that has arrived.

    Advancing the batch takes one call of the library, and needs no turn of the event loop. So the
    series ends with the time slice, or a backlog would stop all other tasks or greenlets.
    """

    def __init__(
        self,
        batch: PendingBatch,
        kind: type[R],
        may_go_on: Callable[[], bool],
        time_slice: TimeSlice | GreenletSlice,
        *,
        is_alone: bool,
    ) -> None:
        self._batch = batch
        self._kind = kind
        self._may_go_on = may_go_on
        self._slice = time_slice
        self._is_alone = is_alone
        (self._latest,) = batch.records(kind)

    def __iter__(self) -> Iterator[R]:
        batch = self._batch
        record: R | None = self._latest
        while record is not None:
            # A handler may go on after its own answer, which must wake the other workers at once.
            batch.is_kept = self._is_alone
            batch.answerer = None
            self._latest = record
            yield record

            goes_on = batch.is_kept and not batch.unanswered and self._may_go_on()
            has_time = monotonic() < self._slice.end
            record = batch.advance(self._kind) if goes_on and has_time else None

    def close(self) -> None:
        """Gives a record back whose handler was cancelled or interrupted, or has not started."""
        self._batch.release()
        if not self._latest.is_answered:
            self._latest._requeue()


class PartitionLocks(Generic[L]):
    """A handler may still run after it has answered, when the next record is already available."""

    def __init__(self, new_lock: Callable[[], L]) -> None:
        self._new_lock = new_lock
        self._latest: dict[tuple[str, int], tuple[L, PendingBatch, int]] = {}

    def of(self, record: GroupRecord) -> L:
        """The lock that the handler of this record must hold."""
        partition = record.topic, record.partition
        earlier = self._latest.get(partition)
        # An earlier record without an answer was taken from its handler, which may hang.
        lock = (
            earlier[0] if earlier and earlier[1].has_begun_answer(earlier[2]) else self._new_lock()
        )
        self._latest[partition] = lock, record._batch, record._index
        return lock
