"""Receipts of published messages, and records that were read."""

from __future__ import annotations

import ctypes
import struct
from datetime import datetime, timedelta, timezone
from typing import Callable, Literal, NamedTuple, Optional, TypeVar, cast
from uuid import UUID

from quorate import _abi, _arguments, _errors
from quorate._library import memory, quick
from quorate._message import message_id

Level = Literal["none", "leader", "quorum-memory", "quorum"]

LEVELS: dict[int, Level] = {
    _abi.LEVEL_NONE: "none",
    _abi.LEVEL_LEADER: "leader",
    _abi.LEVEL_QUORUM_MEMORY: "quorum-memory",
    _abi.LEVEL_QUORUM: "quorum",
}

R = TypeVar("R", bound="Record")

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_RECORD = struct.Struct(_abi.RECORD_FORMAT)
_ORIGIN = struct.Struct(_abi.ORIGIN_FORMAT)
_HEADER = struct.Struct(_abi.HEADER_FORMAT)
# Looked up once, and not for each record.
_unpack_record, _new_tuple = _RECORD.unpack_from, tuple.__new__
_unpack_origin = _ORIGIN.unpack_from
_unpack_headers, _HEADER_SIZE = _HEADER.iter_unpack, _HEADER.size
_MEMORY = memoryview(cast(bytes, memory))


class Receipt(NamedTuple):
    """Where a published message is stored, and what the acknowledgement promises."""

    topic: str
    partition: int
    offset: int | None
    """None for level `none`, and for duplicates whose offset the topic has forgotten."""
    term: int | None
    """The term of the leader that appended the message. None without an offset, and for a
    duplicate of which the broker has reported only the offset."""
    timestamp_us: int | None
    """When the leader appended the message, in microseconds since the Unix epoch. None if `term`
    is None."""
    level: Level
    """`quorum`: on the disks of a majority. `quorum-memory`: in the memory of a majority.
    `leader`: in the leader's log. `none`: sent, perhaps not received."""
    duplicate: bool
    """Whether the topic had the message already. The receipt describes the first copy then."""

    @property
    def timestamp(self) -> datetime | None:
        """When the leader appended the message."""
        if self.timestamp_us is None:
            return None
        return _EPOCH + timedelta(microseconds=self.timestamp_us)


def receipt(
    topic: str, partition: int, offset: int, term: int, timestamp_us: int, level: int, flags: int
) -> Receipt:
    """The receipt of a delivery report without an error."""
    duplicate = bool(flags & _abi.DUPLICATE)
    if flags & _abi.NO_OFFSET:
        return Receipt(topic, partition, None, None, None, LEVELS[level], duplicate)
    if term == 0:
        return Receipt(topic, partition, offset, None, None, LEVELS[level], duplicate)
    return Receipt(topic, partition, offset, term, timestamp_us, LEVELS[level], duplicate)


class Record(NamedTuple):
    """One record of a topic."""

    topic: str
    partition: int
    offset: int
    value: bytes | None
    """None if the message was published without a value."""
    key: bytes | None
    headers: tuple[tuple[str, Optional[bytes]], ...]
    """Names and values, in order."""
    id: UUID | None
    """The message id, if it was published with one."""
    timestamp_us: int
    """When the leader appended the record, in microseconds since the Unix epoch."""
    term: int
    """The term of the leader that appended the record."""
    hlc: int
    """The hybrid logical clock, which orders records of different partitions."""
    broker: str
    """The name of the broker that sent the record."""
    attempt: int
    """How many times the record was delivered; always 1 for a subscription."""
    late: bool = False
    """With `ordered_within_ms`: a later record of another partition was returned before."""
    producer_timestamp_us: int = 0
    """The message's `timestamp`, or the producer's clock when it was sent."""
    publisher: str | None = None
    """The principal that has published it, as the leader has verified it. None unless the topic had
    the setting `store_publisher` then."""

    @property
    def place(self) -> str:
        """The record's name in messages, such as `orders/1@42`."""
        return f"{self.topic}/{self.partition}@{self.offset}"

    def derived_id_for(self, author: str, number: int = 0) -> UUID:
        """As `GroupRecord.result_id`, with the name of the service in place of a group's."""
        if not isinstance(author, str):
            raise _arguments.wrong_type("author", "str", author)
        return self._derived_id(number, author)

    def derived_id(self, number: int = 0) -> UUID:
        """As `derived_id_for`, without an author: all readers of the record get the same id.

        If two services publish to one topic with it, the messages of one are dropped as duplicates.
        """
        return self._derived_id(number)

    def _derived_id(self, number: int, *author: str) -> UUID:
        number = _arguments.integer(number, "number", 0, 2**32 - 1)
        return message_id("\n".join((self._identity(), str(number), *author)))

    def _identity(self) -> str:
        """The text from which ids are made. A redriven dead letter has that of its original."""
        # Programs copy headers, so they count only on the record whose topic and id they name.
        named = self._header_text("quorate-redrive").rpartition(" ")[0]
        if named and self.id is not None and named == f"{self.topic} {self.id}":
            original = self._header_text("quorate-original").split(" ", 3)
            if original[0] == self.topic:
                return "\n".join(original)

        return f"{self.topic}\n{self.partition}\n{self.offset}\n{self.hlc}"

    def _header_text(self, name: str) -> str:
        """Empty if there is no such header, or it is not UTF-8."""
        value = next((value for key, value in self.headers if key == name), None)
        try:
            return (value or b"").decode()
        except UnicodeDecodeError:
            return ""

    @property
    def timestamp(self) -> datetime:
        """When the leader appended the record. Never decreases within a partition."""
        return _EPOCH + timedelta(microseconds=self.timestamp_us)

    @property
    def producer_timestamp(self) -> datetime:
        """`producer_timestamp_us` as a time."""
        return _EPOCH + timedelta(microseconds=self.producer_timestamp_us)

    def text(self) -> str:
        """The value as text; empty if there is none. Raises UnicodeDecodeError."""
        return (self.value or b"").decode()


class Texts(dict[int, str]):
    """The decoded strings of a batch, by address. Most records have the same names."""

    def __missing__(self, address: int) -> str:
        text = self[address] = (ctypes.c_char_p(address).value or b"").decode()
        return text


def _headers(address: int, count: int, names: Texts) -> tuple[tuple[str, bytes | None], ...]:
    headers = []
    for name, value, size in _unpack_headers(memory[address : address + count * _HEADER_SIZE]):
        headers.append((names[name], memory[value : value + size] if value else None))
    return tuple(headers)


def call_records(function: Callable[..., int], *arguments: object) -> list[Record]:
    """Calls a function of the library that returns a batch in its last argument."""
    batch = ctypes.c_void_p()
    _errors.check(function(*arguments, ctypes.byref(batch)))
    return take_records(batch)


def take_records(batch: ctypes.c_void_p) -> list[Record]:
    """Copies the records of a batch, and frees it."""
    try:
        return decode(batch.value or 0, Texts())
    finally:
        quick.quorate_batch_free(batch)


def decode(batch: int, texts: Texts) -> list[Record]:
    """Copies the records of a batch, which stay valid when it is freed. `texts` begins empty."""
    count = quick.quorate_batch_len(batch)
    if count == 0:
        return []
    # The records are one array, and so are their origins.
    first = quick.quorate_batch_at(batch, 0)
    first_origin = quick.quorate_batch_origin_at(batch, 0)
    records = _RECORD.iter_unpack(memory[first : first + count * _RECORD.size])
    origins = _ORIGIN.iter_unpack(memory[first_origin : first_origin + count * _ORIGIN.size])
    new, late = tuple.__new__, _abi.RECORD_LATE
    return [
        new(
            Record,
            (
                texts[topic],
                partition,
                offset,
                memory[value : value + value_len] if value else None,
                memory[key : key + key_len] if key else None,
                _headers(headers, headers_len, texts) if headers else (),
                UUID(bytes=memory[id : id + 16]) if id else None,
                timestamp_us,
                term,
                hlc,
                texts[broker],
                attempt,
                flags & late != 0,
                producer_timestamp_us,
                texts[publisher] if publisher else None,
            ),
        )
        for (
            topic,
            broker,
            value,
            value_len,
            key,
            key_len,
            id,
            headers,
            headers_len,
            offset,
            term,
            hlc,
            timestamp_us,
            partition,
            attempt,
            flags,
        ), (producer_timestamp_us, publisher) in zip(records, origins)
    ]


def decode_one(address: int, origin: int, texts: Texts, kind: type[R]) -> R:
    """Copies one record. `decode` does not call this, because a call for each record is slower."""
    (
        topic,
        broker,
        value,
        value_len,
        key,
        key_len,
        id,
        headers,
        headers_len,
        offset,
        term,
        hlc,
        timestamp_us,
        partition,
        attempt,
        flags,
    ) = _unpack_record(_MEMORY, address)
    producer_timestamp_us, publisher = _unpack_origin(_MEMORY, origin)
    return _new_tuple(
        kind,
        (
            texts[topic],
            partition,
            offset,
            memory[value : value + value_len] if value else None,
            memory[key : key + key_len] if key else None,
            # The next record of the batch can have another name at the same address.
            _headers(headers, headers_len, Texts()) if headers else (),
            UUID(bytes=memory[id : id + 16]) if id else None,
            timestamp_us,
            term,
            hlc,
            texts[broker],
            attempt,
            flags & _abi.RECORD_LATE != 0,
            producer_timestamp_us,
            texts[publisher] if publisher else None,
        ),
    )
