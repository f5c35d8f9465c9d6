//! The types and constants of `quorate.h`, in the memory layout of C.
//!
//! Invariant: fields are only appended. They are never moved, renamed or given another type.
#![expect(
    non_camel_case_types,
    reason = "these are the names that C programs use"
)]

use std::ffi::{c_char, c_void};

/// `QUORATE_OK`, `QUORATE_END`, `QUORATE_PENDING`, or a negative `QUORATE_E_...`. A negative status
/// is minus the error code of the protocol and of `quorate explain`.
pub type quorate_status_t = i32;

/// The call succeeded.
pub const QUORATE_OK: quorate_status_t = 0;
/// The subscription has reached the end that `subscribe.until` sets.
pub const QUORATE_END: quorate_status_t = 1;
/// The call was deferred with `quorate_defer`, and goes on.
pub const QUORATE_PENDING: quorate_status_t = 2;

/// The request did not take effect and will not.
pub const QUORATE_OUTCOME_NOT_APPLIED: u8 = 0;
/// The request took effect.
pub const QUORATE_OUTCOME_APPLIED: u8 = 1;
/// The request may have taken effect. It is safe to send the message again with the same id.
pub const QUORATE_OUTCOME_UNKNOWN: u8 = 2;

/// The message was sent; it may be lost.
pub const QUORATE_LEVEL_NONE: u8 = 0;
/// The message is in the leader's log.
pub const QUORATE_LEVEL_LEADER: u8 = 1;
/// The message is in the memory of a majority of the replicas.
pub const QUORATE_LEVEL_QUORUM_MEMORY: u8 = 2;
/// The message is on the disks of a majority of the replicas.
pub const QUORATE_LEVEL_QUORUM: u8 = 3;

/// `quorate_delivery_t.flags`: the message was stored before; the report names the first copy.
pub const QUORATE_DUPLICATE: u8 = 1;
/// `quorate_delivery_t.flags`: `offset`, `term` and `timestamp_us` are unknown.
pub const QUORATE_NO_OFFSET: u8 = 2;
/// `quorate_delivery_t.flags`: `term` and `timestamp_us` are unknown.
pub const QUORATE_NO_TIMESTAMP: u8 = 4;
/// `quorate_delivery_t.partition` after a failed `quorate_publish`: the partition is unknown.
pub const QUORATE_NO_PARTITION: u32 = 0xFFFF_FFFF;
/// For `quorate_publish_after`: the key has no message.
pub const QUORATE_NO_MESSAGE: u64 = u64::MAX;
/// For `quorate_producer_publish_atomic`: the partition may end at any offset.
pub const QUORATE_ANY_END: u64 = u64::MAX;
/// `quorate_message_t.flags`: send the message to `partition`, whatever its key is.
pub const QUORATE_MSG_HAS_PARTITION: u32 = 1;
/// `quorate_record_t.flags`: with "subscribe.ordered_within_ms", a later record of another
/// partition was returned before this one.
pub const QUORATE_RECORD_LATE: u32 = 1;

/// Result of `quorate_consumer_expiry`: the record has not expired.
pub const QUORATE_EXPIRY_PENDING: u32 = 0;
/// Result of `quorate_consumer_expiry`: the record has expired, and is left out.
pub const QUORATE_EXPIRY_SKIP: u32 = 1;
/// Result of `quorate_consumer_expiry`: the record has expired, and counts as a tombstone.
pub const QUORATE_EXPIRY_TOMBSTONE: u32 = 2;

/// `quorate_notice_t.change`: the partition was assigned to the member.
pub const QUORATE_PARTITION_ASSIGNED: u32 = 1;
/// `quorate_notice_t.change`: the partition moves to another member when the notice is freed.
pub const QUORATE_PARTITION_REVOKED: u32 = 2;
/// `quorate_notice_t.change`: another member may own the partition already; a commit is too late.
pub const QUORATE_PARTITION_LOST: u32 = 3;

/// `quorate_client_state`: connected to at least one broker.
pub const QUORATE_STATE_CONNECTED: i32 = 1;
/// `quorate_client_state`: not connected, or not yet. The client keeps trying.
pub const QUORATE_STATE_RECONNECTING: i32 = 2;
/// `quorate_client_state`: no broker accepts the client, usually because of its certificate.
pub const QUORATE_STATE_REFUSED: i32 = 3;

/// Only errors.
pub const QUORATE_LOG_ERROR: i32 = 1;
/// Errors and warnings.
pub const QUORATE_LOG_WARN: i32 = 2;
/// Also events of interest to operators.
pub const QUORATE_LOG_INFO: i32 = 3;
/// Also events of interest to developers.
pub const QUORATE_LOG_DEBUG: i32 = 4;
/// All log messages.
pub const QUORATE_LOG_TRACE: i32 = 5;

/// The version of this header.
pub const QUORATE_VERSION_MAJOR: u32 = 0;
/// See `QUORATE_VERSION_MAJOR`.
pub const QUORATE_VERSION_MINOR: u32 = 11;
/// See `QUORATE_VERSION_MAJOR`.
pub const QUORATE_VERSION_PATCH: u32 = 0;
/// `major * 10000 + minor * 100 + patch`.
pub const QUORATE_VERSION_NUMBER: u32 = 1100;
/// The ABI version a program was compiled for. Compare it with `quorate_abi_version()`.
pub const QUORATE_ABI_VERSION: u32 = 0;

/// A set of options: text values under `section.key`.
#[derive(Debug)]
pub struct quorate_config_t {
    _never: (),
}

/// A client of one cluster, with the thread that serves its connections. Thread-safe.
#[derive(Debug)]
pub struct quorate_client_t {
    _never: (),
}

/// Publishes messages to one topic, in order. Thread-safe.
#[derive(Debug)]
pub struct quorate_producer_t {
    _never: (),
}

/// Reads one topic, or the partitions that a member of a consumer group owns. Thread-safe: each
/// record is returned to one caller.
#[derive(Debug)]
pub struct quorate_consumer_t {
    _never: (),
}

/// A batch of records, valid and unchanged until `quorate_batch_free`.
#[derive(Debug)]
pub struct quorate_batch_t {
    _never: (),
}

/// The newest record of every key of a compacted topic, in memory. Thread-safe.
#[derive(Debug)]
pub struct quorate_table_t {
    _never: (),
}

/// A directory that accepts messages without a broker, and forwards each exactly once. Thread-safe.
#[derive(Debug)]
pub struct quorate_spool_t {
    _never: (),
}

/// Sends requests, and receives their replies through one topic. Thread-safe.
#[derive(Debug)]
pub struct quorate_requester_t {
    _never: (),
}

/// A completion queue: reports the calls that `quorate_defer` has started. Thread-safe.
#[derive(Debug)]
pub struct quorate_completions_t {
    _never: (),
}

/// A partition that is assigned to a member of a consumer group, or taken from it.
#[repr(C)]
#[derive(Debug, Clone, Copy)]
pub struct quorate_notice_t {
    /// The topic's name.
    pub topic: *const c_char,
    /// The partition.
    pub partition: u32,
    /// `QUORATE_PARTITION_...`.
    pub change: u32,
}

/// A header of a message: a name and a value.
#[repr(C)]
#[derive(Debug, Clone, Copy)]
pub struct quorate_header_t {
    /// UTF-8. A NUL in a name, which other clients can publish, is read as U+FFFD.
    pub name: *const c_char,
    /// The value; may be NULL if `value_len` is 0.
    pub value: *const c_void,
    /// Size of `value` in bytes.
    pub value_len: usize,
}

/// A message to publish. Initialize it with `QUORATE_MESSAGE_INIT`. Everything it points to is
/// copied during the call.
#[repr(C)]
#[derive(Debug, Clone, Copy)]
pub struct quorate_message_t {
    /// Must be `sizeof(quorate_message_t)`.
    pub struct_size: usize,
    /// The value. NULL: no value; with a key, that is a tombstone, which deletes the key.
    pub payload: *const c_void,
    /// Size of `payload` in bytes.
    pub payload_len: usize,
    /// Messages with the same key go to the same partition, in order. NULL: no key.
    pub key: *const c_void,
    /// Size of `key` in bytes.
    pub key_len: usize,
    /// The message's 16-byte id, for example a UUID in the byte order of its text. A second message
    /// with the same id within the topic's deduplication window is not stored. NULL: no id.
    pub id: *const u8,
    /// An array of `headers_len` headers, or NULL.
    pub headers: *const quorate_header_t,
    /// The application's timestamp in microseconds since the Unix epoch; 0: the current time.
    pub timestamp_us: i64,
    /// Number of headers.
    pub headers_len: u32,
    /// The partition; used only with `QUORATE_MSG_HAS_PARTITION`.
    pub partition: u32,
    /// 0 or `QUORATE_MSG_HAS_PARTITION`.
    pub flags: u32,
    /// Must be 0.
    pub reserved: u32,
    /// Subscriptions, consumer groups and `quorate_get` do not return the message after this time,
    /// in microseconds since the Unix epoch; 0: it does not expire. Stored as the header
    /// `quorate-expires`.
    pub expires_at_us: i64,
    /// Work queues deliver the message at this time or soon after it, a Unix time in microseconds;
    /// 0: at once. Subscriptions, and groups that keep the order of partitions, ignore it.
    /// Stored as the header `quorate-deliver-at`.
    pub deliver_at_us: i64,
    /// In place of `expires_at_us`: the message expires so many microseconds after it is accepted.
    /// That does not depend on the clock of this machine. 0: not set.
    pub ttl_us: i64,
    /// In place of `deliver_at_us`, in the same way.
    pub delay_us: i64,
}

/// The report of one message: its receipt or its error.
#[repr(C)]
#[derive(Debug, Clone, Copy)]
pub struct quorate_delivery_t {
    /// The `user_data` that was passed to `quorate_producer_send`.
    pub user_data: *mut c_void,
    /// The message's offset in the partition; see `QUORATE_NO_OFFSET`.
    pub offset: u64,
    /// When the leader appended the message, in microseconds since the Unix epoch; see
    /// `QUORATE_NO_TIMESTAMP`.
    pub timestamp_us: i64,
    /// The leader's term, which is at least 1. It is 0 with `QUORATE_NO_TIMESTAMP`: without an
    /// offset, and for a duplicate of which the broker has reported only the offset.
    pub term: u64,
    /// `QUORATE_OK`, or why the message failed.
    pub status: quorate_status_t,
    /// The message's partition, or `QUORATE_NO_PARTITION`.
    pub partition: u32,
    /// `QUORATE_LEVEL_...`: how durable the message is.
    pub level: u8,
    /// `QUORATE_OUTCOME_...`: whether the message was stored.
    pub outcome: u8,
    /// A combination of `QUORATE_DUPLICATE`, `QUORATE_NO_OFFSET` and `QUORATE_NO_TIMESTAMP`.
    pub flags: u8,
    /// Always 0.
    pub reserved: [u8; 5],
}

/// One record. Its pointers are valid until `quorate_batch_free`.
#[repr(C)]
#[derive(Debug, Clone, Copy)]
pub struct quorate_record_t {
    /// The topic's name.
    pub topic: *const c_char,
    /// The name of the broker that sent the record.
    pub broker: *const c_char,
    /// The value; NULL if the record has none.
    pub payload: *const c_void,
    /// Size of `payload` in bytes.
    pub payload_len: usize,
    /// The key; NULL if the record has none.
    pub key: *const c_void,
    /// Size of `key` in bytes.
    pub key_len: usize,
    /// The application's 16-byte id; NULL if the record has none.
    pub id: *const u8,
    /// The headers, in order; NULL if there are none.
    pub headers: *const quorate_header_t,
    /// Number of headers.
    pub headers_len: usize,
    /// The record's offset in the partition.
    pub offset: u64,
    /// The term of the leader that appended the record.
    pub term: u64,
    /// The hybrid time at which the record was appended. Comparable across partitions and brokers.
    pub hlc: u64,
    /// When the leader appended the record, in microseconds since the Unix epoch. Never decreases
    /// within a partition.
    pub timestamp_us: i64,
    /// The record's partition.
    pub partition: u32,
    /// How many times the record was delivered; always 1 for a subscription.
    pub attempt: u32,
    /// 0 or `QUORATE_RECORD_LATE`.
    pub flags: u32,
    /// Always 0.
    pub reserved: u32,
}

/// Who has produced a record, and when. See `quorate_batch_origin_at`.
#[repr(C)]
#[derive(Debug, Clone, Copy)]
pub struct quorate_origin_t {
    /// The `timestamp_us` of the message, or the producer's clock when it was sent.
    pub producer_timestamp_us: i64,
    /// The principal that has published the record, such as "client/press-7", as the leader has
    /// verified it. NULL unless the topic had the setting "store_publisher" then.
    pub publisher: *const c_char,
}

/// The result of closing a client or producer.
#[repr(C)]
#[derive(Debug, Clone, Copy)]
pub struct quorate_close_report_t {
    /// Messages that got a receipt while closing.
    pub flushed: u64,
    /// Messages that failed or were given up while closing, and earlier failures that no flush or
    /// report has returned. They may have been stored.
    pub abandoned: u64,
}

/// The counters of a client since its start. Initialize it with `QUORATE_STATS_INIT`.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default)]
pub struct quorate_stats_t {
    /// `sizeof(quorate_stats_t)`. Later versions add fields at the end.
    pub struct_size: usize,
    /// Messages sent to brokers. A repeated message counts once.
    pub messages_sent: u64,
    /// Batches sent to brokers. A repeated batch counts once.
    pub batches_sent: u64,
    /// How often batches were sent again.
    pub batches_resent: u64,
    /// Messages with a receipt.
    pub messages_acked: u64,
    /// Receipts of messages that the topic had already.
    pub duplicates: u64,
    /// Messages that failed.
    pub messages_failed: u64,
    /// Bytes of batches that were sent.
    pub bytes_sent: u64,
    /// Records that subscriptions have received.
    pub records_received: u64,
    /// Bytes of batches that subscriptions have received.
    pub bytes_received: u64,
    /// Bytes of messages that are accepted and not yet answered. Only this value can fall.
    pub in_flight_bytes: u64,
}
