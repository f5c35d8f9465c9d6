//! Control records: records that the brokers write into the log of a Raft group.
//!
//! Invariant: a control batch holds exactly one record and has no offset. Only that of a
//! [`ControlRecord::Skip`] takes offsets; its header has their number as the base sequence, which
//! is 0 in all others.

use bytes::Bytes;

use crate::batch::builder::{BatchBuilder, RecordDraft};
use crate::batch::draft::Stamp;
use crate::batch::layout::{BATCH_HEADER_LEN, BatchError};
use crate::batch::record_batch::RecordBatch;
use crate::batch::records::records;
use crate::ids::{LogIndex, Offset, Sequence};
use crate::wire_code::wire_code;

wire_code! {
    /// Types of control records.
    ControlType(u16) {
        /// See [`ControlRecord::Blank`].
        BLANK = 0,
        /// See [`ControlRecord::Membership`].
        MEMBERSHIP = 1,
        /// See [`ControlRecord::Trim`].
        TRIM = 2,
        /// See [`ControlRecord::DataLoss`].
        DATA_LOSS = 3,
        /// See [`ControlRecord::Metadata`].
        METADATA = 4,
        /// See [`ControlRecord::Duplicates`].
        DUPLICATES = 5,
        /// See [`ControlRecord::Cursors`].
        CURSORS = 6,
        /// See [`ControlRecord::Compact`].
        COMPACT = 7,
        /// See [`ControlRecord::DeleteBelow`].
        DELETE_BELOW = 8,
        /// See [`ControlRecord::Skip`].
        SKIP = 9,
        /// See [`ControlRecord::Promote`].
        PROMOTE = 10,
        /// See [`ControlRecord::Boundary`].
        BOUNDARY = 11,
    }
}

/// The content of a log entry that was not sent by a producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlRecord {
    /// A new leader's first entry.
    Blank,
    /// A membership change of the Raft group, as encoded by the Raft library.
    Membership(Bytes),
    /// Entries up to and including this one are removed from the log.
    Trim {
        /// The last entry to remove.
        up_to: LogIndex,
    },
    /// Acknowledged records from this offset on were lost.
    DataLoss {
        /// The first lost offset.
        from: Offset,
    },
    /// A command of the metadata group, in the encoding of that group.
    Metadata(Bytes),
    /// A batch of a producer whose messages are all in the log already. It is not stored again, but
    /// its sequences are used up. Encoded by the rules of the partition.
    Duplicates(Bytes),
    /// Changes to the positions of consumer groups. Encoded by the rules of the partition.
    Cursors(Bytes),
    /// Only the newest record of each key stays.
    Compact {
        /// Number of the pass.
        pass: u64,
        /// The pass covers the records below this offset.
        until: Offset,
        /// Tombstones below this offset are removed too.
        drop_below: Offset,
    },
    /// The records below an offset are deleted. Their segments are removed later.
    DeleteBelow {
        /// The first offset that stays.
        start: Offset,
    },
    /// The offsets from the end of the log up to this one have no records. Only in a copy, from
    /// feature level 3 on.
    Skip {
        /// The offset of the next record.
        to: Offset,
    },
    /// The copy accepts publishers from here on. From feature level 3 on.
    Promote,
    /// No batch that was routed by fewer partitions follows. From feature level 10 on.
    Boundary {
        /// The new number of partitions.
        partitions: u32,
    },
}

/// Creates a stamped batch with a control record.
///
/// # Errors
/// The content of the record is too large for a batch.
pub fn control_batch(record: &ControlRecord, stamp: Stamp) -> Result<RecordBatch, BatchError> {
    let timestamp_us = stamp.append_time.micros();
    let value = record.encode();
    let mut builder = BatchBuilder::new(BATCH_HEADER_LEN + value.len() + 32);
    builder.push(&RecordDraft {
        key: None,
        value: Some(&value),
        headers: &[],
        timestamp_us,
        id: None,
    })?;
    let skipped = match record {
        ControlRecord::Skip { to } => to.distance_from(stamp.base_offset),
        _ => 0,
    };
    Ok(builder.finish_control(Sequence::new(skipped)).stamp(stamp))
}

impl ControlRecord {
    /// Reads the record of a control batch.
    ///
    /// # Errors
    /// The batch was sent by a producer, or its record is malformed or of an unknown type.
    pub fn decode(batch: &RecordBatch) -> Result<Self, BatchError> {
        if !batch.attributes().control {
            let why = "the batch was sent by a producer";
            return Err(BatchError::Control { why });
        }
        let payload = batch.payload();
        let mut all = records(&payload, batch.record_count(), batch.base_timestamp_us());
        let first = all.next().transpose()?;
        if let Some(more) = all.next() {
            more?;
        }
        let Some(value) = first.and_then(|record| record.value) else {
            let why = "it has no value";
            return Err(BatchError::Control { why });
        };
        Self::from_value(&payload.slice_ref(value))
    }

    fn encode(&self) -> Vec<u8> {
        if let Self::Compact {
            pass,
            until,
            drop_below,
        } = self
        {
            let mut value = ControlType::COMPACT.get().to_le_bytes().to_vec();
            for field in [*pass, until.get(), drop_below.get()] {
                value.extend_from_slice(&field.to_le_bytes());
            }
            return value;
        }
        let (kind, body) = match self {
            Self::Blank => (ControlType::BLANK, &[][..]),
            Self::Membership(change) => (ControlType::MEMBERSHIP, &change[..]),
            Self::Trim { up_to } => (ControlType::TRIM, &up_to.get().to_le_bytes()[..]),
            Self::DataLoss { from } => (ControlType::DATA_LOSS, &from.get().to_le_bytes()[..]),
            Self::DeleteBelow { start } => {
                (ControlType::DELETE_BELOW, &start.get().to_le_bytes()[..])
            }
            Self::Skip { to } => (ControlType::SKIP, &to.get().to_le_bytes()[..]),
            Self::Promote => (ControlType::PROMOTE, &[][..]),
            Self::Boundary { partitions } => (ControlType::BOUNDARY, &partitions.to_le_bytes()[..]),
            Self::Metadata(command) => (ControlType::METADATA, &command[..]),
            Self::Duplicates(note) => (ControlType::DUPLICATES, &note[..]),
            Self::Cursors(changes) => (ControlType::CURSORS, &changes[..]),
            Self::Compact { .. } => (ControlType::COMPACT, &[][..]),
        };
        let mut value = Vec::with_capacity(2 + body.len());
        value.extend_from_slice(&kind.get().to_le_bytes());
        value.extend_from_slice(body);
        value
    }

    fn from_value(value: &Bytes) -> Result<Self, BatchError> {
        let malformed = |why| BatchError::Control { why };
        let Some((kind, body)) = value.split_first_chunk() else {
            return Err(malformed("it ends inside its type"));
        };
        let number = || {
            let bytes = body
                .try_into()
                .map_err(|_| malformed("it is not 8 bytes long"))?;
            Ok(u64::from_le_bytes(bytes))
        };
        match ControlType::new(u16::from_le_bytes(*kind)) {
            ControlType::BLANK if body.is_empty() => Ok(Self::Blank),
            ControlType::BLANK => Err(malformed("a blank record has content")),
            ControlType::MEMBERSHIP => Ok(Self::Membership(value.slice_ref(body))),
            ControlType::TRIM => number().map(|raw| Self::Trim {
                up_to: LogIndex::new(raw),
            }),
            ControlType::DATA_LOSS => number().map(|raw| Self::DataLoss {
                from: Offset::new(raw),
            }),
            ControlType::DELETE_BELOW => number().map(|raw| Self::DeleteBelow {
                start: Offset::new(raw),
            }),
            ControlType::SKIP => number().map(|raw| Self::Skip {
                to: Offset::new(raw),
            }),
            ControlType::PROMOTE if body.is_empty() => Ok(Self::Promote),
            ControlType::BOUNDARY => match body.try_into().map(u32::from_le_bytes) {
                Ok(partitions) => Ok(Self::Boundary { partitions }),
                Err(_) => Err(malformed("it is not 4 bytes long")),
            },
            ControlType::METADATA => Ok(Self::Metadata(value.slice_ref(body))),
            ControlType::DUPLICATES => Ok(Self::Duplicates(value.slice_ref(body))),
            ControlType::CURSORS => Ok(Self::Cursors(value.slice_ref(body))),
            ControlType::COMPACT => match body.as_chunks::<8>() {
                ([pass, until, drop_below], []) => Ok(Self::Compact {
                    pass: u64::from_le_bytes(*pass),
                    until: Offset::new(u64::from_le_bytes(*until)),
                    drop_below: Offset::new(u64::from_le_bytes(*drop_below)),
                }),
                _ => Err(malformed("it is not 24 bytes long")),
            },
            _ => Err(malformed("its type is not known")),
        }
    }
}
