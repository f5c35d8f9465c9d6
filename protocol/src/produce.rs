//! Messages of PRODUCE streams: the client sends batches, the broker sends receipts in the same
//! order.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::error_code::ErrorCode;
use crate::frame::{FRAME_HEADER_LEN, Flags, FrameHeader};
use crate::ids::{BrokerId, Credit, HybridTime, Offset, PartitionId, Sequence, Term};
use crate::kind::Kind;
use crate::message::{DecodeError, messages};
use crate::wire_code::wire_code;

/// Length of a Publish body before its batch.
pub const PUBLISH_HEADER_LEN: usize = 16;

/// Length of a Publish frame before its batch: frame header and publish header.
pub const PUBLISH_PREFIX_LEN: usize = FRAME_HEADER_LEN + PUBLISH_HEADER_LEN;

wire_code! {
    /// The guarantee of a receipt.
    AckLevel(u8) {
        /// None. The receipt has no offset.
        NONE = 0,
        /// The leader has the records.
        LEADER = 1,
        /// A majority has the records in memory.
        QUORUM_MEMORY = 2,
        /// A majority has the records on stable storage.
        QUORUM = 3,
    }
}

/// The fixed part of a Publish body; the rest is one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublishHeader {
    /// The requested guarantee.
    pub level: AckLevel,
    /// 0, or [`PublishHeader::EXPECT_NEWEST`].
    pub flags: u8,
    /// The number of partitions by which the batch was routed; 0 = not stated.
    pub partitions: u16,
    /// Time limit for accepting the batch; 0 = default.
    pub deadline_ms: u32,
    /// Append the batch only if it gets this offset. With [`PublishHeader::EXPECT_NEWEST`]: only if
    /// the newest record of its key has this offset, or the key has none if this is
    /// [`PublishHeader::NO_RECORD`]. For the batch of a spool: only if this is the
    /// [`mark`](crate::SpoolPosition::mark) of its position.
    pub expect_offset: Option<Offset>,
}

/// Receipts for batches, in the order of their sequences.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acks {
    /// The receipts.
    pub acks: Bounded<Ack, 64>,
    /// Total number of bytes that the producer may send since the stream was opened.
    pub credit: Credit,
}

/// The receipt of one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    /// First sequence of the batch.
    pub base_sequence: Sequence,
    /// Number of records.
    pub count: u32,
    /// Offset of the first record. `None` for an old duplicate whose offset is no longer stored.
    pub base_offset: Option<Offset>,
    /// Term of the leader that appended it.
    pub term: Term,
    /// Time at which it was appended.
    pub append_time: HybridTime,
    /// The guarantee of this receipt.
    pub level: AckLevel,
    /// Whether the batch was already in the log, from an earlier attempt.
    pub duplicate: bool,
}

/// Batches that get no receipt. The broker ignores all later batches until a [`Rewind`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nack {
    /// First sequence without a receipt.
    pub from_sequence: Sequence,
    /// First sequence that was certainly not appended. The outcome of the sequences between the two
    /// is unknown.
    pub unproposed_sequence: Sequence,
    /// Why the batches were not appended.
    pub code: ErrorCode,
    /// Human-readable description.
    pub detail: Text<1024>,
    /// The broker that leads the partition, if known.
    pub leader: Option<BrokerId>,
    /// When to retry; 0 = not specified.
    pub retry_after_ms: u32,
    /// Records of the batch that are duplicates, each as a [`KnownRecord`].
    pub duplicates: Bounded<(u32, Offset), 4096>,
}

/// A record of a refused batch whose id the topic has already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KnownRecord {
    /// Its index in the batch.
    pub index: u32,
    /// The partition of the first copy, if that is another one.
    pub partition: Option<PartitionId>,
    /// The offset of the first copy.
    pub offset: Offset,
}

impl KnownRecord {
    /// The bits of the index. Those above have the other partition plus one.
    const INDEX_BITS: u32 = 16;

    /// As in [`Nack::duplicates`].
    pub fn to_wire(self) -> (u32, Offset) {
        let other = self.partition.map_or(0, |partition| partition.get() + 1);
        (other << Self::INDEX_BITS | self.index, self.offset)
    }

    /// The reverse of [`Self::to_wire`].
    pub fn from_wire((number, offset): (u32, Offset)) -> Self {
        let other = (number >> Self::INDEX_BITS).checked_sub(1);
        Self {
            index: number % (1 << Self::INDEX_BITS),
            partition: other.map(PartitionId::new),
            offset,
        }
    }
}

/// The producer continues from this sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewind {
    /// First sequence of the next batch.
    pub sequence: Sequence,
}

messages! {
    Acks: ACKS v 1,
    Nack: NACK v 1,
    Rewind: REWIND v 1,
}

impl PublishHeader {
    /// Version of the layout of the Publish body.
    pub const VERSION: u16 = 1;

    /// `expect_offset` is about the key of the batch, which has one record. Only for compacted
    /// topics.
    pub const EXPECT_NEWEST: u8 = 1;
    /// The key has no record, or its newest record is a tombstone.
    pub const NO_RECORD: Offset = Offset::new(u64::MAX - 1);

    const NO_EXPECTATION: u64 = u64::MAX;

    /// The newest record that the key must have for the batch to be appended, if the batch depends
    /// on it.
    pub fn expect_newest(&self) -> Option<Option<Offset>> {
        let expected = self
            .expect_offset
            .filter(|_| self.flags == Self::EXPECT_NEWEST)?;
        Some(Some(expected).filter(|offset| *offset != Self::NO_RECORD))
    }

    /// Encodes the header.
    pub const fn encode(&self) -> [u8; PUBLISH_HEADER_LEN] {
        let [d0, d1, d2, d3] = self.deadline_ms.to_le_bytes();
        let expect = match self.expect_offset {
            Some(offset) => offset.get(),
            None => Self::NO_EXPECTATION,
        };
        let [e0, e1, e2, e3, e4, e5, e6, e7] = expect.to_le_bytes();
        let level = self.level.get();
        let flags = self.flags;
        let [p0, p1] = self.partitions.to_le_bytes();
        [
            level, flags, p0, p1, d0, d1, d2, d3, e0, e1, e2, e3, e4, e5, e6, e7,
        ]
    }

    /// Encodes the part of a Publish frame before a batch of `batch_len` bytes.
    pub fn frame_prefix(&self, batch_len: u32) -> [u8; PUBLISH_PREFIX_LEN] {
        let frame = FrameHeader {
            body_len: batch_len.saturating_add(16),
            kind: Kind::PUBLISH,
            flags: Flags::CRITICAL,
            version: Self::VERSION,
        };
        let mut prefix = [0; PUBLISH_PREFIX_LEN];
        let bytes = frame.encode().into_iter().chain(self.encode());
        for (slot, byte) in prefix.iter_mut().zip(bytes) {
            *slot = byte;
        }
        prefix
    }

    /// Decodes the start of a Publish body. The batch begins at [`PUBLISH_HEADER_LEN`].
    ///
    /// # Errors
    /// The body is shorter than the header, or reserved bits are set.
    pub fn parse(body: &[u8]) -> Result<Self, DecodeError> {
        let malformed = |why| DecodeError::Malformed {
            what: "Publish",
            why,
        };
        let Some(header) = body.first_chunk::<PUBLISH_HEADER_LEN>() else {
            return Err(malformed("the body ends inside its header"));
        };
        let [level, flags, p0, p1, d0, d1, d2, d3, expect @ ..] = *header;
        if flags > Self::EXPECT_NEWEST {
            return Err(malformed("reserved bits are set"));
        }
        let expect = u64::from_le_bytes(expect);
        Ok(Self {
            level: AckLevel::new(level),
            flags,
            partitions: u16::from_le_bytes([p0, p1]),
            deadline_ms: u32::from_le_bytes([d0, d1, d2, d3]),
            expect_offset: (expect != Self::NO_EXPECTATION).then_some(Offset::new(expect)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publish_header_round_trips() {
        for expect_offset in [None, Some(Offset::ZERO), Some(Offset::new(77))] {
            let header = PublishHeader {
                level: AckLevel::QUORUM,
                flags: 0,
                partitions: 1_024,
                deadline_ms: 5000,
                expect_offset,
            };
            assert_eq!(PublishHeader::parse(&header.encode()), Ok(header));
            assert!(PublishHeader::parse(&header.encode()[..15]).is_err());
        }
    }

    #[test]
    fn expected_newest_record_is_an_offset_or_none() {
        let header = |flags, expect_offset| PublishHeader {
            level: AckLevel::QUORUM,
            flags,
            partitions: 0,
            deadline_ms: 0,
            expect_offset,
        };
        let offset = Some(Offset::new(7));
        let flag = PublishHeader::EXPECT_NEWEST;
        assert_eq!(header(0, offset).expect_newest(), None);
        assert_eq!(header(flag, offset).expect_newest(), Some(offset));
        let none = header(flag, Some(PublishHeader::NO_RECORD));
        assert_eq!(none.expect_newest(), Some(None));
        assert_eq!(PublishHeader::parse(&none.encode()), Ok(none));
    }

    #[test]
    fn reserved_bits_are_refused() {
        for (at, bits) in [(1, 2), (1, 128)] {
            let mut bytes = [0; PUBLISH_HEADER_LEN];
            bytes[at] = bits;
            assert!(PublishHeader::parse(&bytes).is_err());
        }
    }

    #[test]
    fn length_in_the_frame_prefix_includes_header_and_batch() {
        let header = PublishHeader {
            level: AckLevel::LEADER,
            flags: 0,
            partitions: 0,
            deadline_ms: 1,
            expect_offset: None,
        };
        let prefix = header.frame_prefix(100);
        assert_eq!(prefix[..8], [120, 0, 0, 0, 0x20, 1, 1, 0]);
        assert_eq!(prefix[8..], header.encode());
    }
}
