"""Records for unit tests of handlers, which need no broker."""

from __future__ import annotations

from typing import Literal, TypeVar
from uuid import UUID

from quorate import _abi, _arguments, _errors
from quorate._arguments import Duration
from quorate._group_record import GroupRecord
from quorate._message import Data, Headers, Id, as_bytes, message_id, pairs
from quorate._records import Record

_F = TypeVar("_F", bound="FakeRecord")
Answer = Literal["ack", "nack", "reject"]


class FakeRecord(GroupRecord):
    """A `GroupRecord`, and so a `Record`, that keeps its answer: `FakeRecord.of("3 apples")`."""

    answer: Answer | None = None
    why: str | BaseException | None = None
    """The reason that `nack` or `reject` has got."""
    delay: float | None = None
    """The seconds that `nack` has got."""
    _group: str

    @classmethod
    def of(
        cls: type[_F],
        value: Data | None,
        *,
        key: Data | None = None,
        headers: Headers = (),
        id: Id | None = None,
        topic: str = "test",
        partition: int = 0,
        offset: int = 0,
        timestamp_us: int = 0,
        publisher: str | None = None,
        attempt: int = 1,
        group: str = "test",
    ) -> _F:
        """The record that a member of `group` would get for such a message."""
        fields = Record(
            topic,
            partition,
            offset,
            None if value is None else as_bytes(value, "value"),
            None if key is None else as_bytes(key, "key"),
            tuple((name, as_bytes(part or b"", name)) for name, part in pairs(headers)),
            None if id is None else message_id(id),
            timestamp_us,
            term=1,
            hlc=0,
            broker="test",
            attempt=attempt,
            producer_timestamp_us=timestamp_us,
            publisher=publisher,
        )
        record = tuple.__new__(cls, fields)
        record._group = group
        return record

    def result_id(self, number: int = 0) -> UUID:
        return self.derived_id_for(self._group, number)

    def ack(self) -> bool:
        return self._keep("ack", None, None)

    async def ack_wait(self) -> None:
        self.ack()

    def nack(
        self, delay: Duration | None = None, *, why: str | BaseException | None = None
    ) -> bool:
        seconds = None if delay is None else _arguments.seconds(delay, "delay")
        return self._keep("nack", why, seconds)

    def reject(self, why: str | BaseException = "") -> bool:
        return self._keep("reject", why, None)

    def extend(self) -> bool:
        return self.is_owned

    @property
    def is_answered(self) -> bool:
        return self.answer is not None

    @property
    def is_owned(self) -> bool:
        return self.answer is None

    def _start_span(self) -> None:
        """No group has delivered the record."""

    def _requeue(self) -> None:
        """An interrupt leaves the record without an answer."""

    def _keep(self, answer: Answer, why: str | BaseException | None, delay: float | None) -> bool:
        if self.is_answered:
            message = f"the record {self.place} was answered before"
            raise _errors.error(_abi.E_INVALID_ARGUMENT, message)
        self.answer, self.why, self.delay = answer, why, delay
        return True
