"""The Python client of the Quorate message broker.

    async with quorate.Client() as client:
        async with client.producer("orders") as producer:
            receipt = await producer.send(b"hello", key="customer-1")
        async for record in client.subscribe("orders", start="earliest", until="tail"):
            print(record.offset, record.text())

`quorate.blocking.Client` has the same methods for programs without an event loop.
"""

from quorate import blocking
from quorate._client import Client
from quorate._errors import (
    AlreadyExistsError,
    AuthorizationError,
    BufferFullError,
    ClosedError,
    ConnectError,
    Error,
    ForkedError,
    GapError,
    InvalidArgumentError,
    MessageTooLargeError,
    OffsetOutOfRangeError,
    PreconditionFailedError,
    SpoolFullError,
    TimeoutError,
    UnknownGroupError,
    UnknownTopicError,
)
from quorate._group import Group
from quorate._group_record import GroupRecord, PartitionNotice, Reject
from quorate._library import version
from quorate._message import Message, message_id
from quorate._position import SubscriptionPosition
from quorate._producer import CloseReport, Producer
from quorate._records import Receipt, Record
from quorate._requester import Requester
from quorate._spool import Spool
from quorate._subscription import Page, Read, Subscription
from quorate._table import Table
from quorate._telemetry import enable_opentelemetry

__version__ = version()

# Messages and tracebacks show the names that programs use.
_CLASSES = (Client, Group, GroupRecord, Producer, Spool, Subscription, Table)
for _public in (Error, *Error.__subclasses__(), *_CLASSES):
    _public.__module__ = __name__

__all__ = [
    "AlreadyExistsError",
    "AuthorizationError",
    "BufferFullError",
    "Client",
    "CloseReport",
    "ClosedError",
    "ConnectError",
    "Error",
    "ForkedError",
    "GapError",
    "Group",
    "GroupRecord",
    "InvalidArgumentError",
    "Message",
    "MessageTooLargeError",
    "OffsetOutOfRangeError",
    "Page",
    "PartitionNotice",
    "PreconditionFailedError",
    "Producer",
    "Read",
    "Receipt",
    "Record",
    "Reject",
    "Requester",
    "Spool",
    "SpoolFullError",
    "Subscription",
    "SubscriptionPosition",
    "Table",
    "TimeoutError",
    "UnknownGroupError",
    "UnknownTopicError",
    "blocking",
    "enable_opentelemetry",
    "message_id",
]
