//! The manifest: the list of a compacted log's files. Replacing it atomically commits the work of a
//! compaction pass.
//!
//! ```text
//!  at  field
//!   0  magic "QRTCMPT" 01
//!   8  the order: u64 pass, u64 end, u64 offset below which tombstones are removed
//!  32  the table of keys: u64 length, u32 checksum
//!  44  u64 log start
//!  52  u64 offset up to which the parts are of this pass
//!  60  u64 offset from which on there are segments
//!  68  for each part {u64 pass, u64 first offset, u64 next offset, u64 length, u64 records,
//!                     u64 time of the last record, u32 checksum}
//! end  crc
//! ```

use std::path::{Path, PathBuf};

use quorate_protocol::{HybridTime, Offset};

use crate::error::OpenError;
use crate::file::{Access, Fault, Storage, read_file, replace};
use crate::layout::{FieldReader, FieldWriter, checked};

const MAGIC: &[u8; 8] = b"QRTCMPT\x01";
const FILE: &str = "compacted";
const PART_SUFFIX: &str = ".part";
const KEYS_SUFFIX: &str = ".keys";
/// 52 bytes a part: enough for 20 TiB.
const BYTES_MAX: usize = 20 << 20;

/// What a pass does. All replicas do the same passes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionOrder {
    /// Number of the pass, from 1 on.
    pub pass: u64,
    /// It covers the records below this offset.
    pub until: Offset,
    /// Tombstones below this offset are removed too.
    pub drop_below: Offset,
}

/// One part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PartInfo {
    /// The offsets that it covers.
    pub(crate) first: Offset,
    pub(crate) next: Offset,
    pub(crate) bytes: u64,
    pub(crate) records: u64,
    /// Time of the last record.
    pub(crate) last_time: HybridTime,
    pub(crate) crc: u32,
}

/// The length of a file, and the CRC32C of its bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileSum {
    pub(crate) bytes: u64,
    pub(crate) crc: u32,
}

/// The files of a compacted log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Manifest {
    /// The newest pass whose keys are complete.
    pub(crate) order: CompactionOrder,
    /// The keys of all records that stay.
    pub(crate) keys: FileSum,
    /// First offset of the log.
    pub(crate) start: Offset,
    /// The offsets below this one are in parts of that pass.
    pub(crate) done: Offset,
    /// The offsets below this one are in no segment.
    pub(crate) end: Offset,
    /// The parts in the order of their offsets: those of that pass, then what is left of the pass
    /// before.
    pub(crate) parts: Vec<(u64, PartInfo)>,
}

impl Manifest {
    /// Whether the newest pass has completed.
    pub(crate) fn is_complete(&self) -> bool {
        self.done >= self.order.until
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.parts.iter().map(|(_, part)| part.bytes).sum()
    }

    /// Names of all files of the compacted log.
    pub(crate) fn files(&self) -> Vec<String> {
        let parts = self
            .parts
            .iter()
            .map(|(pass, part)| part_name(part.first, *pass));
        let keys = (self.order.pass > 0).then(|| keys_name(self.order.pass));
        parts.chain(keys).collect()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut fields = FieldWriter::new(80 + self.parts.len() * 52)
            .bytes(MAGIC)
            .u64(self.order.pass)
            .u64(self.order.until.get())
            .u64(self.order.drop_below.get())
            .u64(self.keys.bytes)
            .u32(self.keys.crc)
            .u64(self.start.get())
            .u64(self.done.get())
            .u64(self.end.get());
        for (pass, part) in &self.parts {
            fields = fields
                .u64(*pass)
                .u64(part.first.get())
                .u64(part.next.get())
                .u64(part.bytes)
                .u64(part.records)
                .u64(part.last_time.get())
                .u32(part.crc);
        }
        fields.crc().done()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader::new(checked(bytes)?);
        if fields.bytes(MAGIC.len())? != MAGIC {
            return None;
        }
        let mut manifest = Self {
            order: CompactionOrder {
                pass: fields.u64()?,
                until: Offset::new(fields.u64()?),
                drop_below: Offset::new(fields.u64()?),
            },
            keys: FileSum {
                bytes: fields.u64()?,
                crc: fields.u32()?,
            },
            start: Offset::new(fields.u64()?),
            done: Offset::new(fields.u64()?),
            end: Offset::new(fields.u64()?),
            parts: Vec::new(),
        };
        while !fields.is_empty() {
            let pass = fields.u64()?;
            let part = PartInfo {
                first: Offset::new(fields.u64()?),
                next: Offset::new(fields.u64()?),
                bytes: fields.u64()?,
                records: fields.u64()?,
                last_time: HybridTime::new(fields.u64()?),
                crc: fields.u32()?,
            };
            manifest.parts.push((pass, part));
        }
        Some(manifest)
    }

    /// Commits this manifest. Durable when this returns.
    pub(crate) fn write(&self, storage: &dyn Storage, dir: &Path) -> Result<(), Fault> {
        replace(storage, &manifest_path(dir), &self.encode())
    }

    /// Reads the manifest of a log; `None` if the log was never compacted.
    pub(crate) fn read(storage: &dyn Storage, dir: &Path) -> Result<Option<Self>, OpenError> {
        let path = manifest_path(dir);
        let io = |error| OpenError::io(&path, error);
        let Some(bytes) = read_file(storage, &path, BYTES_MAX).map_err(io)? else {
            return Ok(None);
        };
        let manifest = Self::decode(&bytes);
        let why = "the manifest of the compacted files is damaged";
        let manifest = manifest.ok_or_else(|| OpenError::damaged(&path, 0, why))?;
        manifest.check_files(storage, dir)?;
        Ok(Some(manifest))
    }

    /// Checks that the files exist and have their lengths. Their bytes are checked when they are
    /// read.
    fn check_files(&self, storage: &dyn Storage, dir: &Path) -> Result<(), OpenError> {
        let parts = self
            .parts
            .iter()
            .map(|(pass, part)| (part_path(dir, part.first, *pass), part.bytes));
        let keys = (keys_path(dir, self.order.pass), self.keys.bytes);
        for (path, bytes) in parts.chain([keys]) {
            let file = storage.open(&path, Access::Read);
            if file
                .and_then(|file| file.len())
                .is_ok_and(|length| length == bytes)
            {
                continue;
            }
            let why = "a file of the compacted log is missing or has another length";
            return Err(OpenError::damaged(&path, 0, why));
        }
        Ok(())
    }
}

pub(crate) fn manifest_path(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

fn part_name(first: Offset, pass: u64) -> String {
    format!("{:020}-{pass:010}{PART_SUFFIX}", first.get())
}

/// The first offset and the pass in the file name of a part.
pub(crate) fn part_of_name(name: &str) -> Option<(Offset, u64)> {
    let (first, pass) = name.strip_suffix(PART_SUFFIX)?.split_once('-')?;
    Some((Offset::new(first.parse().ok()?), pass.parse().ok()?))
}

pub(crate) fn part_path(dir: &Path, first: Offset, pass: u64) -> PathBuf {
    dir.join(part_name(first, pass))
}

fn keys_name(pass: u64) -> String {
    format!("{pass:020}{KEYS_SUFFIX}")
}

pub(crate) fn keys_path(dir: &Path, pass: u64) -> PathBuf {
    dir.join(keys_name(pass))
}

/// Whether a file name is that of a compacted log's file.
pub(crate) fn is_compacted(name: &str) -> bool {
    name == FILE || name.ends_with(PART_SUFFIX) || name.ends_with(KEYS_SUFFIX)
}

/// Whether a log has parts or keys.
pub(crate) fn has_files(storage: &dyn Storage, dir: &Path) -> Result<bool, OpenError> {
    let files = storage
        .list(dir)
        .map_err(|error| OpenError::io(dir, error))?;
    let mut names = files.iter().map(|entry| &entry.name);
    // Indexes of newer records can be rebuilt.
    Ok(names.any(|name| is_compacted(name) && name.starts_with(|c: char| c.is_ascii_digit())))
}

/// Removes the files that the manifest does not name: those of an interrupted pass, or of an
/// earlier one.
pub(crate) fn remove_others(
    storage: &dyn Storage,
    dir: &Path,
    manifest: Option<&Manifest>,
) -> Result<(), OpenError> {
    let kept = manifest.map(Manifest::files).unwrap_or_default();
    let io = |error| OpenError::io(dir, error);
    for entry in storage.list(dir).map_err(io)? {
        let name = entry.name;
        if is_compacted(&name) && name != FILE && !kept.contains(&name) {
            storage.remove(&dir.join(&name)).map_err(io)?;
        }
    }
    Ok(())
}
