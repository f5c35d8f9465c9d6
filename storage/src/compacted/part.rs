//! A part of a compacted log: runs of records in blocks, and an index of the blocks at the end.
//!
//! ```text
//! part   at  field
//! head    0  magic "QRTPART" 01
//!         8  u32 group, u64 tag, u32 topic hash
//!        24  u64 first offset, u32 zero
//!        36  crc
//! block   0  u32 length of the runs, u32 their CRC32C
//!         8  runs
//! index      for each block {u64 first offset, u64 time of its first run, u32 position,
//!                            u64 term of its first run}
//! end     0  u32 number of blocks, u32 position of the index
//!         8  u64 next offset, u64 last time, u64 records
//!        32  u32 CRC32C from the index on
//! ```
//!
//! The bytes depend only on the records, so they are the same on all replicas.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::{
    GroupId, GroupTag, HybridTime, Offset, RecordBatch, RecordRun, RunOrigin, RunPosition, Term,
};

use crate::compacted::manifest::PartInfo;
use crate::error::ReadError;
use crate::file::{Access, Fault, File, Staged, Storage};
use crate::layout::{Crc, FieldReader, FieldWriter, checked, crc32c, field_u32, in_memory};
use crate::read_mode::ReadMode;

const MAGIC: &[u8; 8] = b"QRTPART\x01";
// The lengths of the fixed parts that the module's comment shows.
const HEAD_BYTES: usize = 40;
const END_BYTES: usize = 36;
const BLOCK_HEAD_BYTES: usize = 8;
const INDEXED_BYTES: usize = 28;
/// A block ends with the run that makes it at least this long, and longer runs are split: a lookup
/// of one record reads its whole block.
const BLOCK_BYTES: usize = 32 << 10;
/// Bytes that are flushed at once.
const FLUSH_BYTES: u64 = 2 << 20;
/// The index of a longer part is not read.
const INDEX_BYTES_MAX: u64 = 64 << 20;

/// The header of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PartHead {
    pub(crate) tag: GroupTag,
    pub(crate) origin: RunOrigin,
    /// First offset of the part, even if that record was removed.
    pub(crate) first: Offset,
}

impl PartHead {
    fn encode(&self) -> Vec<u8> {
        FieldWriter::new(HEAD_BYTES)
            .bytes(MAGIC)
            .u32(self.origin.group.get())
            .u64(self.tag.get())
            .u32(self.origin.topic_hash)
            .u64(self.first.get())
            .u32(0)
            .crc()
            .done()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader::new(checked(bytes)?);
        if fields.bytes(MAGIC.len())? != MAGIC {
            return None;
        }
        let group = fields.u32()?;
        let tag = fields.u64()?;
        let topic_hash = fields.u32()?;
        Some(Self {
            tag: GroupTag::new(tag),
            origin: RunOrigin {
                group: GroupId::new(group),
                topic_hash,
            },
            first: Offset::new(fields.u64()?),
        })
    }
}

/// Where a block begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BlockStart {
    offset: Offset,
    time: HybridTime,
    position: u32,
    term: Term,
}

impl BlockStart {
    fn before(&self) -> RunPosition {
        RunPosition {
            offset: self.offset,
            term: self.term,
            time: self.time,
        }
    }
}

/// Writes a part.
#[derive(Debug)]
pub(crate) struct PartWriter {
    staged: Staged,
    head: PartHead,
    block: Vec<u8>,
    start: BlockStart,
    at: RunPosition,
    blocks: Vec<BlockStart>,
    position: u64,
    /// The bytes before this position are durable.
    flushed: u64,
    records: u64,
    crc: Crc,
    /// The part ends with the block that makes it at least this long.
    bytes_max: u64,
}

impl PartWriter {
    pub(crate) fn create(
        storage: &dyn Storage,
        path: &Path,
        head: PartHead,
        bytes_max: u64,
    ) -> Result<Self, Fault> {
        let staged = Staged::create_unreserved(storage, path)?;
        let mut writer = Self {
            staged,
            head,
            block: Vec::new(),
            start: BlockStart {
                offset: head.first,
                time: HybridTime::new(0),
                position: 0,
                term: Term::new(0),
            },
            at: RunPosition::default(),
            blocks: Vec::new(),
            position: 0,
            flushed: 0,
            records: 0,
            crc: Crc::new(),
            bytes_max,
        };
        writer.write(&head.encode())?;
        Ok(writer)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.staged.write(bytes, self.position)?;
        self.crc.update(bytes);
        self.position += bytes.len() as u64;
        Ok(())
    }

    /// Adds a run. Returns whether the part is full: it must be finished then.
    pub(crate) fn push(&mut self, run: &RecordRun<'_>) -> Result<bool, Fault> {
        let mut left = Some(*run);
        while let Some(run) = left {
            let (first, rest) = run.split(BLOCK_BYTES);
            self.add_to_block(&first)?;
            left = rest;
        }
        Ok(self.position >= self.bytes_max)
    }

    fn add_to_block(&mut self, run: &RecordRun<'_>) -> Result<(), Fault> {
        if self.block.is_empty() {
            self.start = BlockStart {
                offset: run.base_offset,
                time: run.append_time,
                position: field_u32(self.position),
                term: run.term,
            };
            self.at = self.start.before();
        }
        run.encode(&mut self.block, &self.at);
        self.at = RunPosition::after(run);
        self.records += u64::from(run.count);
        if self.block.len() >= BLOCK_BYTES.min(in_memory(self.bytes_max)) {
            self.end_block()?;
        }
        Ok(())
    }

    fn end_block(&mut self) -> Result<(), Fault> {
        if self.block.is_empty() {
            return Ok(());
        }
        let runs = std::mem::take(&mut self.block);
        let length = field_u32(runs.len());
        let head = FieldWriter::new(BLOCK_HEAD_BYTES)
            .u32(length)
            .u32(crc32c(&runs))
            .done();
        self.write(&head)?;
        self.write(&runs)?;
        self.blocks.push(self.start);
        // One flush of the whole part would delay those of publishers.
        if self.position - self.flushed >= FLUSH_BYTES {
            self.staged.flush()?;
            self.flushed = self.position;
        }
        Ok(())
    }

    /// Completes the part, which covers the offsets before `next`. Durable when this returns.
    pub(crate) fn finish(mut self, storage: &dyn Storage, next: Offset) -> Result<PartInfo, Fault> {
        self.end_block()?;
        let index_at = field_u32(self.position);
        let capacity = self.blocks.len() * INDEXED_BYTES + END_BYTES;
        let mut fields = FieldWriter::new(capacity);
        for block in &self.blocks {
            fields = fields
                .u64(block.offset.get())
                .u64(block.time.get())
                .u32(block.position)
                .u64(block.term.get());
        }
        let tail = fields
            .u32(field_u32(self.blocks.len()))
            .u32(index_at)
            .u64(next.get())
            .u64(self.at.time.get())
            .u64(self.records)
            .crc()
            .done();
        self.write(&tail)?;
        self.staged.flush()?;
        self.staged.publish(storage)?;
        Ok(PartInfo {
            first: self.head.first,
            next,
            bytes: self.position,
            records: self.records,
            last_time: self.at.time,
            crc: self.crc.value(),
        })
    }

    /// Removes the unfinished file.
    pub(crate) fn discard(self, storage: &dyn Storage) -> Result<(), Fault> {
        self.staged.discard(storage)
    }
}

/// A complete part that is open for reading.
#[derive(Debug)]
pub(crate) struct Part {
    path: PathBuf,
    file: Arc<dyn File>,
    head: PartHead,
    blocks: Vec<BlockStart>,
    /// Position after the last block.
    end: u64,
}

impl Part {
    /// Opens a part and reads its index. May wait for the device.
    pub(crate) fn open(storage: &dyn Storage, path: &Path) -> Result<Self, ReadError> {
        let io = |error| ReadError::io(path, error);
        let file = storage.open(path, Access::Read).map_err(io)?;
        let len = file.len().map_err(io)?;
        let mut head = vec![0; HEAD_BYTES];
        file.read_at(&mut head, 0).map_err(io)?;
        let damaged = |why| ReadError::damaged(path, 0, why);
        let head = PartHead::decode(&head).ok_or_else(|| damaged("its header is damaged"))?;
        let mut end = vec![0; END_BYTES];
        let end_at = len.saturating_sub(END_BYTES as u64);
        file.read_at(&mut end, end_at).map_err(io)?;
        let mut fields = FieldReader::new(&end);
        let (_blocks, index_at) = (fields.u32(), fields.u32());
        let index_at = index_at.map_or(0, u64::from);
        let mut tail = vec![0; in_memory(len.saturating_sub(index_at).min(INDEX_BYTES_MAX))];
        file.read_at(&mut tail, index_at).map_err(io)?;
        let blocks = decode_tail(&tail).ok_or_else(|| damaged("its index is damaged"))?;
        Ok(Self {
            path: path.into(),
            file,
            head,
            blocks,
            end: index_at,
        })
    }

    /// Reads batches from the first record at `from` or after it, as long as they begin below
    /// `until`: at least one if there is one, then as many as fit `bytes_max`. `None`: the read
    /// would have to wait for the device.
    pub(crate) fn read(
        &self,
        from: Offset,
        until: Offset,
        bytes_max: usize,
        mode: ReadMode,
    ) -> Result<Option<Vec<RecordBatch>>, ReadError> {
        let first = self
            .blocks
            .partition_point(|block| block.offset <= from)
            .saturating_sub(1);
        let mut batches = Vec::new();
        let mut bytes = 0;
        let blocks = self.blocks.iter().enumerate().skip(first);
        for (number, block) in blocks.take_while(|(_, block)| block.offset < until) {
            let Some(runs) = self.runs(number, block, mode)? else {
                return Ok((!batches.is_empty()).then_some(batches));
            };
            let mut rest = &*runs;
            let mut at = block.before();
            while !rest.is_empty() {
                let damaged = || self.damaged(block, "a run of records is damaged");
                let run = RecordRun::decode(&mut rest, &mut at).ok_or_else(damaged)?;
                if run.next_offset() <= from {
                    continue;
                }
                let full = bytes >= bytes_max && !batches.is_empty();
                if run.base_offset >= until || full {
                    return Ok(Some(batches));
                }
                let batch = run.to_batch(self.head.origin);
                bytes += batch.len();
                batches.push(batch);
            }
        }
        Ok(Some(batches))
    }

    /// The number of blocks.
    pub(crate) const fn blocks(&self) -> usize {
        self.blocks.len()
    }

    /// The batches of one block; `None` if it cannot be read. May wait for the device.
    pub(crate) fn block(&self, number: usize) -> Option<Vec<RecordBatch>> {
        let from = self.blocks.get(number)?.offset;
        let next = self.blocks.get(number + 1);
        let until = next.map_or(Offset::new(u64::MAX), |next| next.offset);
        self.read(from, until, usize::MAX, ReadMode::Blocking)
            .ok()?
    }

    fn runs(
        &self,
        number: usize,
        block: &BlockStart,
        mode: ReadMode,
    ) -> Result<Option<Vec<u8>>, ReadError> {
        let next = self.blocks.get(number + 1);
        let end = next.map_or(self.end, |next| u64::from(next.position));
        let at = u64::from(block.position);
        let mut bytes = vec![0; in_memory(end.saturating_sub(at))];
        let io = |error| ReadError::io(&self.path, error);
        let count = match mode {
            ReadMode::Blocking => self.file.read_at(&mut bytes, at).map_err(io)?,
            ReadMode::NoWait => match self.file.read_at_nowait(&mut bytes, at).map_err(io)? {
                Some(count) if count == bytes.len() => count,
                _ => return Ok(None),
            },
        };
        bytes.truncate(count);
        let mut fields = FieldReader::new(&bytes);
        let length = fields.u32();
        let crc = fields.u32();
        let runs = bytes.split_off(BLOCK_HEAD_BYTES.min(bytes.len()));
        let whole = length.map(|length| in_memory(length.into())) == Some(runs.len())
            && crc == Some(crc32c(&runs));
        if whole {
            Ok(Some(runs))
        } else {
            Err(self.damaged(block, "a block of records fails its checksum"))
        }
    }

    fn damaged(&self, block: &BlockStart, why: &'static str) -> ReadError {
        ReadError::damaged(&self.path, u64::from(block.position), why)
    }

    /// An offset at or before the first record that was appended at this time or later.
    pub(crate) fn offset_before(&self, time: HybridTime) -> Offset {
        let later = self.blocks.partition_point(|block| block.time < time);
        let block = later.checked_sub(1).and_then(|at| self.blocks.get(at));
        block.map_or(self.head.first, |block| block.offset)
    }
}

fn decode_tail(tail: &[u8]) -> Option<Vec<BlockStart>> {
    let body = checked(tail)?;
    let (index, end) = body.split_at_checked(tail.len().checked_sub(END_BYTES)?)?;
    let mut end = FieldReader::new(end);
    let count = in_memory(end.u32()?.into());
    if count.checked_mul(INDEXED_BYTES)? != index.len() {
        return None;
    }
    let mut fields = FieldReader::new(index);
    let mut blocks = Vec::with_capacity(count);
    while !fields.is_empty() {
        blocks.push(BlockStart {
            offset: Offset::new(fields.u64()?),
            time: HybridTime::new(fields.u64()?),
            position: fields.u32()?,
            term: Term::new(fields.u64()?),
        });
    }
    Some(blocks)
}
