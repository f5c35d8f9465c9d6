//! Messages of SUBSCRIBE and READ streams.

use serde::{Deserialize, Serialize};

use crate::bounded::Text;
use crate::error_code::ErrorCode;
use crate::frame::{FRAME_HEADER_LEN, Flags, FrameHeader};
use crate::ids::{Credit, HybridTime, Offset};
use crate::kind::Kind;
use crate::message::messages;
use crate::wire_code::wire_code;

wire_code! {
    /// Why records are missing.
    GapReason(u16) {
        /// Retention removed them.
        RETENTION = 1,
        /// The subscriber was too slow, and its slow policy is to skip.
        SLOW = 2,
        /// The cluster lost them.
        DATA_LOSS = 3,
        /// They do not match the filter of the subscriber, or newer records of their keys have
        /// replaced them.
        FILTERED = 4,
    }
}

/// Credit of a subscriber: how much the broker may send. Both numbers only increase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreditGrant {
    /// Total number of bytes since the stream was opened.
    pub bytes: Credit,
    /// Total number of records since the stream was opened.
    pub records: Credit,
}

/// The number of subscribers that a gateway serves with this subscription. Without this message it
/// is 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audience {
    /// Number of subscribers; 0 if the subscription serves no live subscriber.
    pub subscribers: u32,
}

/// The lag of the subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// First uncommitted offset.
    pub high_watermark: Offset,
    /// Number of committed records that were not sent yet.
    pub lag: u64,
}

/// Records `[from, to)` will not be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// First missing offset.
    pub from: Offset,
    /// First offset after the gap.
    pub to: Offset,
    /// Why the records are missing.
    pub reason: GapReason,
}

/// Asks for a [`TimeMark`] while there is no new record. It is sent without the CRITICAL flag, so
/// that a broker that does not know it skips it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkTimes {
    /// Time between two marks.
    pub every_ms: u32,
}

/// Every further record of the subscription is later than this time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeMark {
    /// The time.
    pub time: HybridTime,
}

/// What compaction has removed from a partition, from which a reader can tell whether it has missed
/// the deletion of a key. It is sent without the CRITICAL flag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compaction {
    /// No tombstone at or after this offset has expired.
    pub tombstones_end: Offset,
    /// The values that the tombstones below this offset delete are removed.
    pub values_end: Offset,
}

/// The subscription ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    /// Why it ended; `OK` if it reached its end position.
    pub code: ErrorCode,
    /// Human-readable description.
    pub detail: Text<1024>,
}

/// The end of a read: all records of the range, or as many as the limits allow, were sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadEnd {
    /// Offset at which the next read continues.
    pub next: Offset,
    /// First offset in the log.
    pub log_start: Offset,
    /// First uncommitted offset.
    pub high_watermark: Offset,
}

messages! {
    CreditGrant: CREDIT v 1,
    Progress: PROGRESS v 1,
    Gap: GAP v 1,
    Audience: AUDIENCE v 1,
    MarkTimes: MARK_TIMES v 1,
    TimeMark: TIME_MARK v 1,
    Compaction: COMPACTION v 1,
    End: END v 1,
    ReadEnd: READ_END v 1,
}

/// Encodes the header of a Records frame with `total_len` bytes of batches.
pub const fn records_header(total_len: u32) -> [u8; FRAME_HEADER_LEN] {
    let header = FrameHeader {
        body_len: total_len,
        kind: Kind::RECORDS,
        flags: Flags::CRITICAL,
        version: 1,
    };
    header.encode()
}
