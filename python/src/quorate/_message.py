"""Messages to publish, and their conversion to the library's C structures."""

from __future__ import annotations

import ctypes
import hashlib
import re
import uuid
from array import array
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timedelta, timezone
from functools import lru_cache
from itertools import accumulate, chain, count
from typing import NamedTuple, Optional, Union

from quorate import _abi, _arguments
from quorate._arguments import Duration
from quorate._library import address

Data = Union[bytes, bytearray, memoryview, str]
# None, which a record may have, is published as an empty value.
Headers = Union[Mapping[str, Optional[Data]], Iterable["tuple[str, Data | None]"]]
Id = Union[uuid.UUID, bytes, str, int]

_UUID = re.compile(rb"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
_UUID_CHARACTERS = 36
_ID_BYTES = 16
_NAMESPACE = uuid.NAMESPACE_OID.bytes
# Headers whose value is Unix time in microseconds, and the arguments that set them.
_TIME_HEADERS = {"quorate-deliver-at": "deliver_at", "quorate-expires": "expires_at"}
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_SIZE = ctypes.sizeof(_abi.Message)
_WORDS = _SIZE // 8
_VALUE = _abi.Message.payload.offset // 8
_KEY = _abi.Message.key.offset // 8
_ID = _abi.Message.id.offset // 8
_HEADERS = _abi.Message.headers.offset // 8
_HEADERS_LEN = _abi.Message.headers_len.offset // 4
_HEADER_SIZE = ctypes.sizeof(_abi.Header)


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
    ttl: Duration | None = None


class OptionalFields(NamedTuple):
    """The fields that most messages leave unset."""

    id: bytes | None
    partition: int | None
    timestamp_us: int
    expires_at_us: int
    deliver_at_us: int
    ttl_us: int
    delay_us: int


# The fields after the id.
_UNSET = None, 0, 0, 0, 0, 0

# Names, each with a NUL at its end, and values in turn.
EncodedHeaders = tuple[bytes, ...]
# Value, key, headers and details. Everything is immutable, because the message is copied later.
Encoded = tuple[Optional[bytes], Optional[bytes], EncodedHeaders, Optional[OptionalFields]]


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
    return id if isinstance(id, uuid.UUID) else uuid.UUID(bytes=_id_bytes(id))


def _id_bytes(id: Id) -> bytes:
    """Making a `UUID` would take longer than the hash."""
    if isinstance(id, str):
        name = id.encode()
    elif isinstance(id, uuid.UUID):
        return id.bytes
    elif isinstance(id, int) and not isinstance(id, bool):
        name = b"%d" % id
    elif isinstance(id, (bytes, bytearray, memoryview)):
        name = bytes(id)
    else:
        raise TypeError(f"id must be UUID, int, str or bytes, not {type(id).__name__}")

    if len(name) == _UUID_CHARACTERS and _UUID.fullmatch(name):
        return bytes.fromhex(name.decode().replace("-", ""))

    digest = bytearray(hashlib.sha1(_NAMESPACE + name, usedforsecurity=False).digest()[:_ID_BYTES])
    # The version and the variant.
    digest[6] = digest[6] & 0x0F | 0x50
    digest[8] = digest[8] & 0x3F | 0x80
    return bytes(digest)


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


def _duration_micros(duration: Duration | None, what: str) -> int:
    if duration is None:
        return 0
    # To the library, 0 means that there is none.
    return min(max(1, round(_arguments.seconds(duration, what) * 1e6)), 2**63 - 1)


def only_id(id: Id) -> OptionalFields:
    """The fields of a message that has none but its id."""
    return tuple.__new__(OptionalFields, (_id_bytes(id), *_UNSET))


def encode(message: Message) -> Encoded:
    """Checks the types of a message and copies what the caller could change."""
    value, key, headers, id, partition, timestamp, expires_at, delay, deliver_at, ttl = message
    no_times = timestamp is None and expires_at is None and deliver_at is None
    if partition is None and no_times and delay is None and ttl is None:
        return encode_common(value, key, headers, None if id is None else only_id(id))

    if delay is not None and deliver_at is not None:
        raise ValueError("a message has delay or deliver_at, not both")
    if ttl is not None and expires_at is not None:
        raise ValueError("a message has ttl or expires_at, not both")
    if partition is not None:
        partition = _arguments.integer(partition, "partition", 0, _arguments.PARTITION_MAX)
    details = OptionalFields(
        None if id is None else _id_bytes(id),
        partition,
        _micros(timestamp, "timestamp"),
        _micros(expires_at, "expires_at"),
        _micros(deliver_at, "deliver_at"),
        _duration_micros(ttl, "ttl"),
        _duration_micros(delay, "delay"),
    )
    return encode_common(value, key, headers, details)


def encode_common(
    value: Data | None,
    key: Data | None,
    headers: Headers | None,
    details: OptionalFields | None = None,
) -> Encoded:
    """As `encode`, for the fields that many messages have."""
    if type(value) is not bytes and value is not None:
        value = as_bytes(value, "value")
    if key is not None:
        key = key.encode() if type(key) is str else as_bytes(key, "key")
    if headers is None:
        return value, key, (), details
    parts: list[bytes] = []
    # The test for a mapping is slow.
    for name, given in headers.items() if type(headers) is dict else pairs(headers):
        if not isinstance(name, str):
            raise _arguments.wrong_type("the name of a header", "str", name)
        if type(given) is str:
            part = given.encode()
        elif given is None:
            part = b""
        else:
            part = given if type(given) is bytes else as_bytes(given, f"header {name}")
        if name in _TIME_HEADERS and not (part.isdigit() and int(part) < 2**64):
            raise ValueError(
                f"the header {name} is {given!r}, not whole microseconds since 1970; "
                f"the argument {_TIME_HEADERS[name]} takes a datetime"
            )
        parts += _header_name(name), part
    return value, key, tuple(parts), details


def pairs(headers: Headers) -> Iterator[tuple[str, Data | None]]:
    """The names and values of headers in any form."""
    for pair in headers.items() if isinstance(headers, Mapping) else headers:
        # A string of two characters would unpack as a name and a value.
        if isinstance(pair, (str, bytes)):
            raise _arguments.wrong_type("a header", "a pair of a name and a value", pair)
        yield pair


@lru_cache(maxsize=256)
def _header_name(name: str) -> bytes:
    return _arguments.text(name, "the name of a header") + b"\0"


class Columns(NamedTuple):
    """Encoded messages as lists of equal length, which are packed faster than a list of tuples."""

    values: list[bytes | None]
    keys: list[bytes | None]
    headers: list[EncodedHeaders]
    details: list[OptionalFields | None]

    @staticmethod
    def empty() -> Columns:
        """Columns without a message."""
        return Columns([], [], [], [])

    def add(self, message: Encoded) -> None:
        """Adds a message."""
        value, key, headers, details = message
        self.values.append(value)
        self.keys.append(key)
        self.headers.append(headers)
        self.details.append(details)

    def part(self, first: int, last: int) -> Columns:
        """The messages from `first` to before `last`."""
        cut = slice(first, last)
        return Columns(self.values[cut], self.keys[cut], self.headers[cut], self.details[cut])

    def size(self) -> int:
        """The bytes of all values and keys."""
        return sum(map(len, filter(None, self.values))) + sum(map(len, filter(None, self.keys)))


class Packed:
    """An array of `quorate_message_t` with everything that it points to."""

    __slots__ = ("_kept", "_messages", "count")

    def __init__(self, messages: Columns) -> None:
        values, keys, headers, details = messages
        self.count = len(values)
        self._messages = array("Q", bytes(_SIZE * self.count))
        self._messages[::_WORDS] = array("Q", [_SIZE]) * self.count
        self._kept: list[object] = []
        self._column(_VALUE, values)
        if keys.count(None) < self.count:
            self._column(_KEY, keys)
        if any(headers):
            self._headers(headers)
        if details.count(None) < self.count:
            self._ids([None if one is None else one.id for one in details])
            for index, of_message in enumerate(details):
                if of_message is not None and of_message[1:] != _UNSET:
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

    def _headers(self, headers: list[EncodedHeaders]) -> None:
        """Makes one array of `quorate_header_t`, and gives each message its part."""
        parts = list(chain.from_iterable(headers))
        joined = b"".join(parts)
        lengths = array("Q", map(len, parts))
        pointers = array("Q", accumulate(lengths, initial=address(joined)))
        table = array("Q", bytes(_HEADER_SIZE * (len(parts) // 2)))
        # The fields are the name, the value and the length of the value.
        table[0::3], table[1::3], table[2::3] = pointers[:-1:2], pointers[1::2], lengths[1::2]
        counts = array("I", [len(of_message) // 2 for of_message in headers])
        sizes = map(_HEADER_SIZE.__mul__, counts[:-1])
        firsts = array("Q", accumulate(sizes, initial=table.buffer_info()[0]))
        self._messages[_HEADERS::_WORDS] = firsts
        halves = memoryview(self._messages).cast("B").cast("I")
        halves[_HEADERS_LEN :: 2 * _WORDS] = counts
        self._kept += joined, table

    def _ids(self, ids: list[bytes | None]) -> None:
        joined = b"".join(filter(None, ids))
        pointers = count(address(joined), _ID_BYTES)
        self._messages[_ID::_WORDS] = array("Q", [next(pointers) if id else 0 for id in ids])
        self._kept.append(joined)

    def _details(self, index: int, details: OptionalFields) -> None:
        message = _abi.Message.from_buffer(self._messages, index * _SIZE)
        message.timestamp_us = details.timestamp_us
        message.expires_at_us = details.expires_at_us
        message.deliver_at_us = details.deliver_at_us
        message.ttl_us = details.ttl_us
        message.delay_us = details.delay_us
        if details.partition is not None:
            message.partition = details.partition
            message.flags = _abi.MSG_HAS_PARTITION
