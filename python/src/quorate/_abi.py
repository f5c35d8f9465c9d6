"""The part of `include/quorate.h` that this package uses, as ctypes declarations.

`tests/test_header.py` compares each structure, constant and function with the header.
"""

from __future__ import annotations

import ctypes
from ctypes import (
    POINTER,
    c_char_p,
    c_int32,
    c_int64,
    c_size_t,
    c_ssize_t,
    c_uint8,
    c_uint32,
    c_uint64,
    c_void_p,
)
from typing import Any

ABI_VERSION = 0

OK = 0
END = 1
E_INVALID_ARGUMENT = -0x0408
E_WAIT_TIMEOUT = -0x0809
E_WOULD_BLOCK = -0x0804
E_CLOSED = -0x0805
E_FORKED = -0x0807
E_STALE_GENERATION = -0x0706

OUTCOME_NOT_APPLIED = 0
OUTCOME_APPLIED = 1
OUTCOME_UNKNOWN = 2

LEVEL_NONE = 0
LEVEL_LEADER = 1
LEVEL_QUORUM_MEMORY = 2
LEVEL_QUORUM = 3

DUPLICATE = 1
NO_MESSAGE = 2**64 - 1
NO_OFFSET = 2
MSG_HAS_PARTITION = 1
RECORD_LATE = 1

PARTITION_ASSIGNED = 1
PARTITION_REVOKED = 2
PARTITION_LOST = 3


class Header(ctypes.Structure):
    """`quorate_header_t`"""

    _fields_ = [("name", c_char_p), ("value", c_void_p), ("value_len", c_size_t)]


class Message(ctypes.Structure):
    """`quorate_message_t`"""

    _fields_ = [
        ("struct_size", c_size_t),
        ("payload", c_void_p),
        ("payload_len", c_size_t),
        ("key", c_void_p),
        ("key_len", c_size_t),
        ("id", c_void_p),
        ("headers", c_void_p),
        ("timestamp_us", c_int64),
        ("headers_len", c_uint32),
        ("partition", c_uint32),
        ("flags", c_uint32),
        ("reserved", c_uint32),
        ("expires_at_us", c_int64),
        ("deliver_at_us", c_int64),
    ]


class Delivery(ctypes.Structure):
    """`quorate_delivery_t`"""

    _fields_ = [
        ("user_data", c_void_p),
        ("offset", c_uint64),
        ("timestamp_us", c_int64),
        ("term", c_uint64),
        ("status", c_int32),
        ("partition", c_uint32),
        ("level", c_uint8),
        ("outcome", c_uint8),
        ("flags", c_uint8),
        ("reserved", c_uint8 * 5),
    ]


class Record(ctypes.Structure):
    """`quorate_record_t`"""

    _fields_ = [
        ("topic", c_char_p),
        ("broker", c_char_p),
        ("payload", c_void_p),
        ("payload_len", c_size_t),
        ("key", c_void_p),
        ("key_len", c_size_t),
        ("id", c_void_p),
        ("headers", c_void_p),
        ("headers_len", c_size_t),
        ("offset", c_uint64),
        ("term", c_uint64),
        ("hlc", c_uint64),
        ("timestamp_us", c_int64),
        ("partition", c_uint32),
        ("attempt", c_uint32),
        ("flags", c_uint32),
        ("reserved", c_uint32),
    ]


class Notice(ctypes.Structure):
    """`quorate_notice_t`"""

    _fields_ = [("topic", c_char_p), ("partition", c_uint32), ("change", c_uint32)]


# The same structures for the module `struct`, which decodes arrays faster.
DELIVERY_FORMAT = "=QQqQiIBBB5x"
RECORD_FORMAT = "=12QqIII4x"
HEADER_FORMAT = "=3Q"

HANDLE = c_void_p
_OUT = POINTER(c_void_p)
_TEXT_OUT = POINTER(c_void_p)

Signature = tuple[Any, list[Any]]

# Functions that return at once. Python's global lock stays held, which is faster than releasing it,
# and makes each call the only one on its batch.
QUICK: dict[str, Signature] = {
    "quorate_abi_version": (c_uint32, []),
    "quorate_version": (c_char_p, []),
    "quorate_status_name": (c_char_p, [c_int32]),
    "quorate_strerror": (c_char_p, [c_int32]),
    "quorate_status_retryable": (c_uint8, [c_int32]),
    "quorate_last_error": (c_char_p, []),
    "quorate_last_error_outcome": (c_uint8, []),
    "quorate_last_error_retryable": (c_uint8, []),
    "quorate_config_new": (HANDLE, []),
    "quorate_config_free": (None, [HANDLE]),
    "quorate_config_set": (c_int32, [HANDLE, c_char_p, c_char_p]),
    "quorate_config_load": (c_int32, [HANDLE, c_char_p]),
    "quorate_producer_send_batch": (
        c_int32,
        [HANDLE, c_void_p, c_size_t, c_void_p, POINTER(c_size_t), c_int32],
    ),
    "quorate_producer_poll": (c_ssize_t, [HANDLE, c_void_p, c_size_t, c_int32]),
    "quorate_producer_flush": (c_int32, [HANDLE, c_int32]),
    "quorate_producer_event_fd": (c_int32, [HANDLE]),
    "quorate_consumer_next": (c_int32, [HANDLE, c_size_t, c_int32, _OUT]),
    "quorate_consumer_next_independent": (c_int32, [HANDLE, c_int32, _OUT]),
    "quorate_consumer_enable_notices": (c_int32, [HANDLE]),
    "quorate_consumer_assignment": (c_int32, [HANDLE, _TEXT_OUT]),
    "quorate_consumer_event_fd": (c_int32, [HANDLE]),
    "quorate_consumer_lag": (c_uint64, [HANDLE]),
    "quorate_batch_len": (c_size_t, [HANDLE]),
    "quorate_batch_at": (c_void_p, [HANDLE, c_size_t]),
    "quorate_batch_free": (None, [HANDLE]),
    "quorate_batch_notice": (c_void_p, [HANDLE]),
    "quorate_batch_is_owned_at": (c_uint8, [HANDLE, c_size_t]),
    "quorate_batch_ack_at": (c_int32, [HANDLE, c_size_t]),
    "quorate_batch_nack_because_at": (c_int32, [HANDLE, c_size_t, c_char_p, c_int64]),
    "quorate_batch_extend_at": (c_int32, [HANDLE, c_size_t]),
    "quorate_batch_nack_at": (c_int32, [HANDLE, c_size_t, c_int64]),
    "quorate_batch_reject_at": (c_int32, [HANDLE, c_size_t, c_char_p]),
    "quorate_table_get": (c_int32, [HANDLE, c_void_p, c_size_t, _OUT]),
    "quorate_table_len": (c_size_t, [HANDLE]),
    "quorate_table_changed": (c_int32, [HANDLE, c_int32]),
    "quorate_table_event_fd": (c_int32, [HANDLE]),
    "quorate_string_free": (None, [c_void_p]),
}

# Functions that may wait for a broker. They run in a worker thread, without Python's global lock.
WAITING: dict[str, Signature] = {
    "quorate_connect": (c_int32, [HANDLE, c_int32, _OUT]),
    "quorate_close": (c_int32, [HANDLE, c_int32, c_void_p]),
    "quorate_next_event": (c_int32, [HANDLE, c_int32, _TEXT_OUT]),
    "quorate_publish": (c_int32, [HANDLE, c_char_p, c_void_p, c_int32, c_void_p]),
    "quorate_publish_at": (
        c_int32,
        [HANDLE, c_char_p, c_void_p, c_uint64, c_int32, c_void_p],
    ),
    "quorate_publish_after": (
        c_int32,
        [HANDLE, c_char_p, c_void_p, c_uint64, c_int32, c_void_p],
    ),
    "quorate_get": (c_int32, [HANDLE, c_char_p, c_void_p, c_size_t, c_int32, _OUT]),
    "quorate_producer_open": (c_int32, [HANDLE, c_char_p, HANDLE, _OUT]),
    "quorate_producer_close": (c_int32, [HANDLE, c_int32, c_void_p]),
    "quorate_subscribe": (c_int32, [HANDLE, c_char_p, HANDLE, _OUT]),
    "quorate_consumer_seek": (c_int32, [HANDLE, c_char_p]),
    "quorate_consumer_commit": (c_int32, [HANDLE, c_int32]),
    "quorate_consumer_close": (c_int32, [HANDLE, c_int32]),
    "quorate_consumer_position": (c_int32, [HANDLE, _TEXT_OUT]),
    "quorate_read": (c_int32, [HANDLE, c_char_p, HANDLE, c_int32, _OUT, _TEXT_OUT]),
    "quorate_group_join": (
        c_int32,
        [HANDLE, c_char_p, POINTER(c_char_p), c_size_t, HANDLE, _OUT],
    ),
    "quorate_batch_ack_wait_at": (c_int32, [HANDLE, c_size_t, c_int32]),
    "quorate_consumer_leave": (c_int32, [HANDLE, c_int32]),
    "quorate_table_open": (c_int32, [HANDLE, c_char_p, c_int32, _OUT]),
    "quorate_table_records": (c_int32, [HANDLE, _OUT]),
    "quorate_table_close": (c_int32, [HANDLE]),
    "quorate_topic_create": (c_int32, [HANDLE, c_char_p, HANDLE, c_int32]),
    "quorate_topic_alter": (c_int32, [HANDLE, c_char_p, HANDLE, c_int32, c_int32, _TEXT_OUT]),
    "quorate_topic_delete": (c_int32, [HANDLE, c_char_p, c_int32]),
    "quorate_topic_delete_records": (
        c_int32,
        [HANDLE, c_char_p, c_char_p, c_int64, c_int32, c_int32, _TEXT_OUT],
    ),
    "quorate_topic_list": (c_int32, [HANDLE, c_int32, _TEXT_OUT]),
    "quorate_topic_describe": (c_int32, [HANDLE, c_char_p, c_int32, _TEXT_OUT]),
    "quorate_cluster_status": (c_int32, [HANDLE, c_int32, _TEXT_OUT]),
    "quorate_group_list": (c_int32, [HANDLE, c_int32, _TEXT_OUT]),
    "quorate_group_describe": (c_int32, [HANDLE, c_char_p, c_int32, _TEXT_OUT]),
    "quorate_group_reset": (
        c_int32,
        [HANDLE, c_char_p, c_char_p, c_char_p, c_int32, c_int32, _TEXT_OUT],
    ),
    "quorate_group_redrive": (
        c_int32,
        [HANDLE, c_char_p, c_char_p, c_int32, c_int32, POINTER(c_uint64)],
    ),
    "quorate_group_create": (c_int32, [HANDLE, c_char_p, HANDLE, c_int32, _TEXT_OUT]),
    "quorate_group_alter": (c_int32, [HANDLE, c_char_p, HANDLE, c_int32, _TEXT_OUT]),
    "quorate_group_aside": (c_int32, [HANDLE, c_char_p, c_char_p, c_int32, _TEXT_OUT]),
    "quorate_group_aside_page": (
        c_int32,
        [HANDLE, c_char_p, c_char_p, c_char_p, c_size_t, c_int32, _TEXT_OUT],
    ),
    "quorate_group_drop": (c_int32, [HANDLE, c_char_p, c_char_p, c_int32, POINTER(c_uint64)]),
    "quorate_group_redrive_dead_letters": (
        c_int32,
        [HANDLE, c_char_p, c_int32, c_int32, POINTER(c_uint64)],
    ),
    "quorate_group_delete": (c_int32, [HANDLE, c_char_p, c_int32]),
}
