"""Messages to publish, and their conversion to the library's C structures."""

from __future__ import annotations

import ctypes
import hashlib
import re
import time
import uuid
from array import array
from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta, timezone
from itertools import accumulate
from typing import NamedTuple, Optional, Union

from quorate import _abi, _arguments
from quorate._arguments import Duration
from quorate._library import address

Data = Union[bytes, bytearray, memoryview, str]
Headers = Union[Mapping[str, Data], Iterable["tuple[str, Data]"]]
Id = Union[uuid.UUID, bytes, str, int]

_UUID = re.compile(rb"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
# Headers whose value is Unix time in microseconds, and the arguments that set them.
_TIME_HEADERS = {"quorate-deliver-at": "deliver_at", "quorate-expires": "expires_at"}
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_SIZE = ctypes.sizeof(_abi.Message)
_WORDS = _SIZE // 8
_VALUE = _abi.Message.payload.offset // 8
_KEY = _abi.Message.key.offset // 8


class Message(NamedTuple):
    """A message with more than a value, for `Producer.send_many`.

    The arguments are those of `Producer.send`.
    """

    value: Data | None
    key: Data | None = None
    headers: Headers | None = None
    id: Id | None = None
    partition: int | None = None
    timestamp: datetime | None = None
    expires_at: datetime | None = None
    delay: Duration | None = None
    deliver_at: datetime | None = None


class OptionalFields(NamedTuple):
    """The fields that most messages leave unset."""

    headers: list[tuple[bytes, bytes]]
    id: bytes | None
    partition: int | None
    timestamp_us: int
    expires_at_us: int
    deliver_at_us: int


# Value, key and details. Everything is immutable, because the message is copied later.
Encoded = tuple[Optional[bytes], Optional[bytes], Optional[OptionalFields]]


def as_bytes(part: Data, what: str) -> bytes:
    """A copy that the caller cannot change. Text is encoded as UTF-8."""
    if isinstance(part, bytes):
        return part
    if isinstance(part, str):
        return part.encode()
    if isinstance(part, (bytearray, memoryview)):
        return bytes(part)
    raise TypeError(f"{what} must be bytes, str or memoryview, not {type(part).__name__}")


def message_id(id: Id) -> uuid.UUID:
    """The id that the clients of all languages compute from a name, such as an order number.

    It is the UUIDv5 of the name in the namespace for object identifiers; the name of a number is
    its decimal digits. A UUID stays as it is, also as text in groups of 8-4-4-4-12 digits.
    """
    if isinstance(id, uuid.UUID):
        return id
    name = b"%d" % id if isinstance(id, int) and not isinstance(id, bool) else as_bytes(id, "id")  # type: ignore[arg-type]
    if _UUID.fullmatch(name):
        return uuid.UUID(name.decode())
    digest = hashlib.sha1(uuid.NAMESPACE_OID.bytes + name, usedforsecurity=False).digest()
    return uuid.UUID(bytes=digest[:16], version=5)


def _micros(moment: datetime | None, what: str) -> int:
    if moment is None:
        return 0
    if not isinstance(moment, datetime):
        raise _arguments.wrong_type(what, "a datetime", moment)
    if moment.tzinfo is None:
        raise ValueError(f"{moment} has no time zone; use datetime.now(timezone.utc), for example")
    micros = (moment - _EPOCH) // timedelta(microseconds=1)
    if micros <= 0:
        raise ValueError(f"{moment} is not after 1970")
    return micros


def _due(delay: Duration | None, deliver_at: datetime | None) -> int:
    if delay is None:
        return _micros(deliver_at, "deliver_at")
    if deliver_at is not None:
        raise ValueError("a message has delay or deliver_at, not both")
    return time.time_ns() // 1000 + round(_arguments.seconds(delay, "delay") * 1e6)


def encode(message: Message) -> Encoded:
    """Checks the types of a message and copies what the caller could change."""
    value, key, headers, id, partition, timestamp, expires_at, delay, deliver_at = message
    if value is not None:
        value = as_bytes(value, "value")
    if key is not None:
        key = as_bytes(key, "key")
    no_times = timestamp is None and expires_at is None and delay is None and deliver_at is None
    if headers is None and id is None and partition is None and no_times:
        return value, key, None
    if partition is not None:
        partition = _arguments.integer(partition, "partition", 0, _arguments.PARTITION_MAX)
    named = headers.items() if isinstance(headers, Mapping) else headers or ()
    details = OptionalFields(
        list(map(_header, named)),
        None if id is None else message_id(id).bytes,
        partition,
        _micros(timestamp, "timestamp"),
        _micros(expires_at, "expires_at"),
        _due(delay, deliver_at),
    )
    return value, key, details


def _header(pair: tuple[str, Data]) -> tuple[bytes, bytes]:
    # A string of two characters would unpack as a name and a value.
    if isinstance(pair, (str, bytes)):
        raise _arguments.wrong_type("a header", "a pair of a name and a value", pair)
    name, given = pair
    encoded = _arguments.text(name, "the name of a header")
    value = as_bytes(given, f"header {name}")
    if name in _TIME_HEADERS and not (value.isdigit() and int(value) < 2**64):
        raise ValueError(
            f"the header {name} is {given!r}, not whole microseconds since 1970; "
            f"the argument {_TIME_HEADERS[name]} takes a datetime"
        )
    return encoded, value


class Columns(NamedTuple):
    """Encoded messages as lists of equal length, which are packed faster than a list of tuples."""

    values: list[bytes | None]
    keys: list[bytes | None]
    details: list[OptionalFields | None]

    def add(self, message: Encoded) -> None:
        """Adds a message."""
        value, key, details = message
        self.values.append(value)
        self.keys.append(key)
        self.details.append(details)

    def part(self, first: int, last: int) -> Columns:
        """The messages from `first` to before `last`."""
        return Columns(self.values[first:last], self.keys[first:last], self.details[first:last])

    def size(self) -> int:
        """The bytes of all values and keys."""
        return sum(map(len, filter(None, self.values))) + sum(map(len, filter(None, self.keys)))


class Packed:
    """An array of `quorate_message_t` with everything that it points to."""

    __slots__ = ("_kept", "_messages", "count")

    def __init__(self, messages: Columns) -> None:
        values, keys, details = messages
        self.count = len(values)
        self._messages = array("Q", bytes(_SIZE * self.count))
        self._messages[::_WORDS] = array("Q", [_SIZE]) * self.count
        self._kept: list[object] = []
        self._column(_VALUE, values)
        if keys.count(None) < self.count:
            self._column(_KEY, keys)
        if details.count(None) < self.count:
            for index, of_message in enumerate(details):
                if of_message is not None:
                    self._details(index, of_message)

    def address(self, index: int) -> int:
        """The address of the message at `index`."""
        return self._messages.buffer_info()[0] + index * _SIZE

    def _column(self, word: int, parts: list[bytes | None]) -> None:
        """Sets a pointer field, and the length field after it, in all messages."""
        missing = parts.count(None)
        present = [part or b"" for part in parts] if missing else parts
        joined = b"".join(present)  # type: ignore[arg-type]
        lengths = array("Q", map(len, present))  # type: ignore[arg-type]
        pointers = array("Q", accumulate(lengths, initial=address(joined)))
        pointers.pop()
        if missing:
            for index, part in enumerate(parts):
                if part is None:
                    pointers[index] = 0
        self._messages[word::_WORDS] = pointers
        self._messages[word + 1 :: _WORDS] = lengths
        self._kept.append(joined)

    def _details(self, index: int, details: OptionalFields) -> None:
        message = _abi.Message.from_buffer(self._messages, index * _SIZE)
        message.timestamp_us = details.timestamp_us
        message.expires_at_us = details.expires_at_us
        message.deliver_at_us = details.deliver_at_us
        if details.partition is not None:
            message.partition = details.partition
            message.flags = _abi.MSG_HAS_PARTITION
        if details.id is not None:
            message.id = address(details.id)
            self._kept.append(details.id)
        if details.headers:
            headers = (_abi.Header * len(details.headers))()
            for header, (name, value) in zip(headers, details.headers):
                header.name = name
                header.value = address(value)
                header.value_len = len(value)
            message.headers = ctypes.addressof(headers)
            message.headers_len = len(details.headers)
            self._kept.extend((headers, details.headers))
