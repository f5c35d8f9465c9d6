//! Frames: each holds one entry and a chain value, so that a frame left over from an overwritten
//! tail can never follow a newer one.
//!
//! ```text
//! at  field
//!  0  u64 index
//!  8  u32 length of the batch, from 96 up to 8 MiB
//! 12  u8 kind: 0 data, 1 blank, 2 membership, 3 control; three zeros
//! 16  u32 chain value
//! 20  crc
//! 24  the batch as on the wire; zeros up to a multiple of 8
//! ```
//!
//! The chain value is the CRC32C of the previous chain value, the bytes 0..16 of the frame, and the
//! two checksums of the batch. So logs with equal chain values are equal.
//!
//! Of the header of the batch, which `quorate_protocol` defines, the log reads these fields:
//!
//! ```text
//! at  field
//!  0  u64 base offset, u64 term, u64 append time
//! 24  u32 CRC32C of the bytes 0..24 and 28..40
//! 28  u32 length of the batch from byte 40 on
//! 40  u32 CRC32C of the bytes from 44 on
//! 60  u32 number of records
//! 64  u64 base sequence
//! ```

use quorate_protocol::{BATCH_BYTES_MAX, BATCH_HEADER_LEN, HybridTime, LogIndex, Offset, Term};

use crate::entry::EntryKind;
use crate::layout::{Crc, FieldReader, FieldWriter, crc32c, field_u32};

/// Length of the frame header; the batch follows it.
pub(crate) const FRAME_LEN: usize = 24;
/// The bytes that a chain value covers.
const CHAINED_LEN: usize = 28;
/// Positions in a batch: its length without the first 40 bytes, and the checksum of its body.
const BATCH_LEN_AT: usize = 28;
const BODY_CRC_AT: usize = 40;
/// Zeros that pad a frame to a multiple of eight bytes.
pub(crate) const PADDING: [u8; ALIGNMENT] = [0; ALIGNMENT];
const ALIGNMENT: usize = 8;

/// Length of the frame of a batch, including header and padding.
#[must_use]
pub fn frame_len(batch_len: usize) -> u64 {
    (FRAME_LEN + padded(batch_len)) as u64
}

/// Length of a batch with its padding.
pub(crate) const fn padded(batch_len: usize) -> usize {
    batch_len.next_multiple_of(ALIGNMENT)
}

/// The header of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Frame {
    pub(crate) index: LogIndex,
    pub(crate) batch_len: usize,
    pub(crate) kind: EntryKind,
    pub(crate) chain: u32,
}

impl Frame {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let fields = self.with_fields(FieldWriter::new(FRAME_LEN));
        fields.u32(self.chain).crc().done()
    }

    /// Decodes and checks the header, but not the chain value.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        const SHORT: &str = "the file ends inside a frame";
        let bytes = bytes.get(..FRAME_LEN).ok_or(SHORT)?;
        let body = crate::layout::checked(bytes).ok_or("a frame fails its checksum")?;
        Self::decode_fields(body).ok_or("a frame has fields out of range")
    }

    fn decode_fields(body: &[u8]) -> Option<Self> {
        let mut fields = FieldReader::new(body);
        let index = LogIndex::new(fields.u64()?);
        let batch_len = usize::try_from(fields.u32()?).ok()?;
        let kind = EntryKind::from_byte(fields.u8()?)?;
        let reserved_is_zero = fields.bytes(3)? == [0; 3];
        let chain = fields.u32()?;
        let sound = reserved_is_zero && (BATCH_HEADER_LEN..=BATCH_BYTES_MAX).contains(&batch_len);
        sound.then_some(Self {
            index,
            batch_len,
            kind,
            chain,
        })
    }

    /// Length in the segment, including header and padding.
    pub(crate) fn total_len(&self) -> u64 {
        frame_len(self.batch_len)
    }

    /// Appends the fields before the chain value.
    fn with_fields(&self, writer: FieldWriter) -> FieldWriter {
        let len = field_u32(self.batch_len);
        writer
            .u64(self.index.get())
            .u32(len)
            .bytes(&[self.kind.to_byte(), 0, 0, 0])
    }

    /// The chain value of this frame if it follows one with the chain value `previous`.
    pub(crate) fn chain_after(&self, previous: u32, header_crc: u32, body_crc: u32) -> u32 {
        let covered = FieldWriter::new(CHAINED_LEN).u32(previous);
        let covered = self.with_fields(covered).u32(header_crc).u32(body_crc);
        crc32c(&covered.done())
    }
}

/// The fields of a batch that the log uses, read from the batch header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BatchSummary {
    pub(crate) base_offset: Offset,
    pub(crate) term: Term,
    pub(crate) time: HybridTime,
    pub(crate) header_crc: u32,
    pub(crate) body_crc: u32,
    pub(crate) record_count: u32,
    /// Of a control batch, the number of offsets that it skips.
    pub(crate) base_sequence: u64,
}

impl BatchSummary {
    /// Reads the fields and checks the checksum of the header, but not that of the body.
    pub(crate) fn decode(batch: &[u8]) -> Option<Self> {
        let mut fields = FieldReader::new(batch.get(..BATCH_HEADER_LEN)?);
        let stamped = fields.bytes(24)?;
        let header_crc = fields.u32()?;
        let fixed = fields.bytes(12)?;
        let mut crc = Crc::new();
        crc.update(stamped);
        crc.update(fixed);
        if crc.value() != header_crc {
            return None;
        }
        let body_crc = fields.u32()?;
        fields.bytes(16)?;
        let record_count = fields.u32()?;
        let base_sequence = fields.u64()?;
        let mut stamped = FieldReader::new(stamped);
        Some(Self {
            base_offset: Offset::new(stamped.u64()?),
            term: Term::new(stamped.u64()?),
            time: HybridTime::new(stamped.u64()?),
            header_crc,
            body_crc,
            record_count,
            base_sequence,
        })
    }

    /// The number of offsets that an entry of this kind takes.
    pub(crate) fn offsets(&self, kind: EntryKind) -> u64 {
        match kind {
            EntryKind::Data => u64::from(self.record_count),
            _ => self.base_sequence,
        }
    }
}

/// Whether a batch has the length in its header and a body that matches its checksum.
pub(crate) fn batch_is_whole(batch: &[u8]) -> bool {
    let mut fields = FieldReader::new(batch);
    let body_crc = (|| {
        fields.bytes(BODY_CRC_AT)?;
        fields.u32()
    })();
    let body = batch.get(BODY_CRC_AT + 4..).unwrap_or_default();
    let mut fields = FieldReader::new(batch.get(BATCH_LEN_AT..).unwrap_or_default());
    let len = fields
        .u32()
        .map(|len| crate::layout::in_memory(u64::from(len)));
    len == batch.len().checked_sub(BODY_CRC_AT) && body_crc == Some(crc32c(body))
}
