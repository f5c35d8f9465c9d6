//! The frames in a spool's files: a header and a record batch. `sdk/SPOOL-FORMAT.md` specifies
//! the layout.
//!
//! The checksum of a header includes where the frame is, so a frame inside the value of a message
//! is never taken for one.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_protocol::internal::FieldReader;
use quorate_protocol::{
    BATCH_BYTES_MAX, BATCH_HEADER_LEN, BatchBuilder, BatchError, BatchIdentity, Crc32c, DraftBatch,
    ErrorCode, RecordDraft, records,
};

use crate::error::{Error, Result};
use crate::message::MessageRef;
use crate::spool::directory::SpoolFile;

/// Its last byte is the version.
const MAGIC: [u8; 4] = *b"QSP\x01";
const HEADER_LEN: usize = 40;
/// The bytes that the checksum of a header covers, without the checksum in their middle.
pub(super) const PREFIX_LEN: usize = HEADER_LEN + BATCH_HEADER_LEN;
/// In the header of messages that name no partition.
const NO_PARTITION: u32 = u32::MAX;
/// A frame ends at this size, which bounds what one damaged byte destroys.
const FRAME_BYTES: usize = 32 << 10;
/// The least that one read asks for: two full frames, or many small ones.
const READ_BYTES: usize = 64 << 10;
/// The largest message. The rest of a batch is left for its header and for the reason of a
/// rejection.
const MESSAGE_BYTES_MAX: usize = BATCH_BYTES_MAX - 4096;
/// No spool gets as far as this number. In a file, it is damage, because it could overflow as
/// messages are added.
pub(super) const NUMBER_LIMIT: u64 = u64::MAX / 2;

/// Consecutive messages that name the same partition, or none.
#[derive(Debug)]
pub(super) struct FrameBody {
    pub(super) partition: Option<u32>,
    pub(super) count: u32,
    batch: Bytes,
}

impl FrameBody {
    /// The length of its frame.
    pub(super) fn len(&self) -> u64 {
        (HEADER_LEN + self.batch.len()) as u64
    }

    pub(super) fn encode(&self, header: FrameNumbers, at: FrameAddress, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_slice(&MAGIC);
        out.put_u32_le(u32::try_from(self.batch.len()).unwrap_or(u32::MAX));
        out.put_u64_le(header.first);
        out.put_u64_le(header.flushed);
        out.put_u64_le(header.accepted_us);
        out.put_u32_le(self.partition.unwrap_or(NO_PARTITION));
        let checksum = checksum(at, out.get(start..).unwrap_or_default(), &self.batch);
        out.put_u32_le(checksum);
        out.put_slice(&self.batch);
    }
}

/// A body while messages are added.
#[derive(Debug)]
struct OpenFrame {
    batch: BatchBuilder,
    partition: Option<u32>,
    /// In a batch, all messages have an id or none has.
    has_ids: bool,
}

/// Turns messages into bodies.
#[derive(Debug, Default)]
pub(super) struct FrameBuilder {
    open: Option<OpenFrame>,
    done: Vec<FrameBody>,
    bytes: u64,
}

impl FrameBuilder {
    pub(super) fn push(&mut self, message: &MessageRef<'_>, now_us: u64) -> Result<()> {
        let cost = message.cost();
        if cost > MESSAGE_BYTES_MAX {
            let text = "a message exceeds the limit of every topic, 8MiB";
            return Err(Error::new(ErrorCode::BATCH_TOO_LARGE, text));
        }
        if message.partition == Some(NO_PARTITION) {
            let text = format!("no topic has a partition {NO_PARTITION}");
            return Err(Error::new(ErrorCode::UNKNOWN_PARTITION, text));
        }
        let record = RecordDraft {
            key: message.key,
            value: message.value,
            headers: message.headers,
            timestamp_us: message.timestamp_us.unwrap_or(now_us),
            id: message.id,
        };
        self.push_record(&record, message.partition, cost)
    }

    pub(super) fn push_record(
        &mut self,
        record: &RecordDraft<'_>,
        partition: Option<u32>,
        cost: usize,
    ) -> Result<()> {
        let has_ids = record.id.is_some();
        if let Some(open) = &self.open
            && (open.partition != partition
                || open.has_ids != has_ids
                || open.batch.len() + cost > FRAME_BYTES)
        {
            self.seal();
        }
        let open = self.open.get_or_insert_with(|| OpenFrame {
            batch: BatchBuilder::new(BATCH_HEADER_LEN + cost),
            partition,
            has_ids,
        });
        open.batch.push(record).map_err(invalid_batch)
    }

    fn seal(&mut self) {
        if let Some(OpenFrame {
            batch, partition, ..
        }) = self.open.take()
            && !batch.is_empty()
        {
            let body = FrameBody {
                partition,
                count: batch.record_count(),
                batch: batch.finish(BatchIdentity::default()).into_bytes(),
            };
            self.bytes += body.len();
            self.done.push(body);
        }
    }

    /// The length of all frames so far.
    pub(super) fn len(&self) -> u64 {
        let open = self.open.as_ref().map(|open| HEADER_LEN + open.batch.len());
        self.bytes + open.unwrap_or(0) as u64
    }

    pub(super) fn finish(mut self) -> Vec<FrameBody> {
        self.seal();
        self.done
    }
}

pub(super) fn invalid_batch(error: BatchError) -> Error {
    Error::new(error.code(), error.to_string())
}

/// What the writer adds to a body.
#[derive(Debug, Clone, Copy)]
pub(super) struct FrameNumbers {
    /// The number of the first message.
    pub(super) first: u64,
    /// The messages below this number were flushed before the frame was written.
    pub(super) flushed: u64,
    /// When the spool accepted the messages, in microseconds since the Unix epoch.
    pub(super) accepted_us: u64,
}

/// Where a frame begins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct FrameAddress {
    /// The number in the name of the file.
    pub(super) file: u64,
    pub(super) position: u64,
}

fn checksum(at: FrameAddress, header: &[u8], batch: &[u8]) -> u32 {
    let mut checksum = Crc32c::new();
    checksum.update(&at.file.to_le_bytes());
    checksum.update(&at.position.to_le_bytes());
    checksum.update(header);
    checksum.update(batch.get(..BATCH_HEADER_LEN).unwrap_or_default());
    checksum.value()
}

/// A header whose checksum is right.
struct CheckedHeader {
    /// The length of the whole frame.
    len: usize,
    numbers: FrameNumbers,
    partition: Option<u32>,
}

/// A frame whose checksums are right.
#[derive(Debug)]
pub(super) struct StoredFrame {
    pub(super) numbers: FrameNumbers,
    pub(super) partition: Option<u32>,
    pub(super) batch: DraftBatch,
}

impl StoredFrame {
    /// The number after its last message.
    pub(super) fn end(&self) -> u64 {
        let count = u64::from(self.batch.record_count());
        self.numbers.first.saturating_add(count)
    }

    /// Calls `take` with the number of each message and its record.
    pub(super) fn for_each(
        &self,
        mut take: impl FnMut(u64, &RecordDraft<'_>) -> Result<()>,
    ) -> Result<()> {
        let batch = &self.batch;
        let mut ids = batch.message_ids();
        let mut headers = Vec::new();
        let all = records(
            batch.payload(),
            batch.record_count(),
            batch.base_timestamp_us(),
        );
        for (record, number) in all.zip(self.numbers.first..) {
            let record = record.map_err(invalid_batch)?;
            headers.clear();
            headers.extend(record.headers());
            let draft = RecordDraft {
                key: record.key,
                value: record.value,
                headers: &headers,
                timestamp_us: record.timestamp_us,
                id: ids.next(),
            };
            take(number, &draft)?;
        }
        Ok(())
    }
}

/// Reads the frames of one file, and skips all bytes that are not one.
#[derive(Debug)]
pub(super) struct FrameScanner {
    file: Box<dyn SpoolFile>,
    /// Where the search for the next frame begins.
    pub(super) at: FrameAddress,
    /// No byte from here on is read.
    pub(super) limit: u64,
    /// The bytes from `at` on.
    buffer: BytesMut,
}

impl FrameScanner {
    pub(super) fn new(file: Box<dyn SpoolFile>, at: FrameAddress, limit: u64) -> Self {
        Self {
            file,
            at,
            limit,
            buffer: BytesMut::new(),
        }
    }

    pub(super) fn next(&mut self) -> io::Result<Option<StoredFrame>> {
        while self.fill(PREFIX_LEN)? {
            if let Some(CheckedHeader {
                len,
                numbers,
                partition,
            }) = self.header()
                && self.fill(len)?
            {
                let batch = self.buffer.get(HEADER_LEN..len).unwrap_or_default();
                if let Ok(batch) = DraftBatch::parse(BytesMut::from(batch)) {
                    self.advance(len);
                    return Ok(Some(StoredFrame {
                        numbers,
                        partition,
                        batch,
                    }));
                }
            }
            // No frame begins here. The next one can begin only at the first byte of a magic
            // number.
            let rest = self.buffer.iter().skip(1);
            let others = rest.take_while(|byte| Some(*byte) != MAGIC.first()).count();
            self.advance(1 + others);
        }
        Ok(None)
    }

    /// The header of the frame that begins here, if one does.
    fn header(&self) -> Option<CheckedHeader> {
        let (header, batch) = self.buffer.split_at_checked(HEADER_LEN)?;
        let (covered, stored) = header.split_last_chunk::<4>()?;
        let mut fields = FieldReader::new(covered.strip_prefix(&MAGIC)?);
        let len = usize::try_from(fields.u32()?).ok()?;
        let numbers = FrameNumbers {
            first: fields.u64()?,
            flushed: fields.u64()?,
            accepted_us: fields.u64()?,
        };
        let partition = Some(fields.u32()?).filter(|named| *named != NO_PARTITION);
        let is_right = checksum(self.at, covered, batch) == u32::from_le_bytes(*stored);
        let is_possible =
            len <= BATCH_BYTES_MAX && numbers.first.max(numbers.flushed) < NUMBER_LIMIT;
        (is_right && is_possible).then_some(CheckedHeader {
            len: HEADER_LEN + len,
            numbers,
            partition,
        })
    }

    fn advance(&mut self, bytes: usize) {
        self.buffer.advance(bytes);
        self.at.position += bytes as u64;
    }

    /// Whether the buffer has this many bytes, after reading more if it had not.
    fn fill(&mut self, wanted: usize) -> io::Result<bool> {
        let had = self.buffer.len();
        if had < wanted {
            let position = self.at.position + had as u64;
            let left = usize::try_from(self.limit.saturating_sub(position)).unwrap_or(usize::MAX);
            self.buffer
                .resize(had + left.min(READ_BYTES.max(wanted - had)), 0);
            let room = self.buffer.get_mut(had..).unwrap_or_default();
            let read = self.file.read(room, position);
            self.buffer
                .truncate(had + read.as_ref().map_or(0, |bytes| *bytes));
            read?;
        }
        Ok(self.buffer.len() >= wanted)
    }
}
