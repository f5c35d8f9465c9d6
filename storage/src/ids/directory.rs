//! The files of message ids in the directory of a log: their names, the start file, and recovery.
//!
//! The start file, `ids`:
//!
//! ```text
//! at  field
//!  0  magic "QRTIDST" 01
//!  8  u64 tag
//! 16  u64 offset below which ids are forgotten
//! 24  u64 time of the newest id that was forgotten early
//! 32  crc
//! ```

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::{GroupTag, HybridTime, Offset};

use super::page::PageFile;
use super::table::{IdTable, salt};
use crate::error::{OpenError, ReadError};
use crate::file::{Access, Fault, Storage, read_file, replace};
use crate::layout::{FieldReader, FieldWriter, checked};

const START_FILE: &str = "ids";
const MAGIC: &[u8; 8] = b"QRTIDST\x01";
/// The magic, three u64 and the checksum.
const START_BYTES: usize = 36;

pub(crate) fn start_path(dir: &Path) -> PathBuf {
    dir.join(START_FILE)
}

pub(crate) fn table_path(dir: &Path, first: Offset, end: Offset) -> PathBuf {
    dir.join(format!("{:020}-{:020}.ids", first.get(), end.get()))
}

/// The offsets in the name of a table.
fn table_range(name: &str) -> Option<(Offset, Offset)> {
    let (first, end) = name.strip_suffix(".ids")?.split_once('-')?;
    Some((
        Offset::new(first.parse().ok()?),
        Offset::new(end.parse().ok()?),
    ))
}

pub(crate) fn is_id_file(name: &str) -> bool {
    name == START_FILE || table_range(name).is_some()
}

/// The offset after the last record that a table in the directory covers; zero without tables.
pub(crate) fn tables_end(storage: &dyn Storage, dir: &Path) -> std::io::Result<Offset> {
    let entries = storage.list(dir)?;
    let ranges = entries.iter().filter_map(|entry| table_range(&entry.name));
    Ok(ranges.map(|(_, end)| end).max().unwrap_or(Offset::ZERO))
}

/// The content of the start file. A log that has none has the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct IdStart {
    /// The ids of earlier records are forgotten.
    pub(super) offset: Offset,
    /// The time of the newest id that was forgotten before it had expired; zero if none was.
    pub(super) cut: HybridTime,
}

impl IdStart {
    pub(super) fn encode(&self, tag: GroupTag) -> Vec<u8> {
        let fields = FieldWriter::new(START_BYTES).bytes(MAGIC).u64(tag.get());
        fields
            .u64(self.offset.get())
            .u64(self.cut.get())
            .crc()
            .done()
    }

    fn decode(bytes: &[u8], tag: GroupTag) -> Option<Self> {
        let mut fields = FieldReader::new(checked(bytes)?);
        if fields.bytes(MAGIC.len())? != MAGIC || fields.u64()? != tag.get() {
            return None;
        }
        Some(Self {
            offset: Offset::new(fields.u64()?),
            cut: HybridTime::new(fields.u64()?),
        })
    }
}

/// The directory of one log.
#[derive(Clone, Debug)]
pub(super) struct IdDirectory {
    pub(super) storage: Arc<dyn Storage>,
    pub(super) path: PathBuf,
    pub(super) tag: GroupTag,
}

impl IdDirectory {
    pub(super) fn table_path(&self, first: Offset, end: Offset) -> PathBuf {
        table_path(&self.path, first, end)
    }

    pub(super) fn write_start(&self, start: IdStart) -> Result<(), Fault> {
        replace(
            &*self.storage,
            &start_path(&self.path),
            &start.encode(self.tag),
        )
    }

    /// Removes the tables except those that `keep` accepts, and incomplete ones unless one is
    /// `being_written`.
    pub(super) fn remove_tables(
        &self,
        being_written: bool,
        keep: impl Fn(Offset, Offset) -> bool,
    ) -> Result<(), Fault> {
        let entries = self.storage.list(&self.path);
        for entry in entries.map_err(|error| Fault::of(&self.path, error))? {
            let incomplete = !being_written && entry.name.ends_with(".ids.tmp");
            if incomplete || table_range(&entry.name).is_some_and(|(first, end)| !keep(first, end))
            {
                let path = self.path.join(&entry.name);
                self.storage
                    .remove(&path)
                    .map_err(|error| Fault::fatal(&path, error))?;
            }
        }
        Ok(())
    }

    /// Opens the tables of a log that ends at `log_end`. Ids beyond it are cut off, durably: the
    /// log has lost their records, or has not received them yet.
    pub(super) fn open(&self, log_end: Offset) -> Result<(IdStart, Vec<Arc<IdTable>>), OpenError> {
        let io = |error| OpenError::io(&self.path, error);
        let entries = self.storage.list(&self.path).map_err(io)?;
        if !entries.iter().any(|entry| is_id_file(&entry.name)) {
            return Ok((IdStart::default(), Vec::new()));
        }
        let mut start = self.read_start()?;
        let mut ranges: Vec<_> = entries
            .iter()
            .filter_map(|entry| table_range(&entry.name))
            .collect();
        ranges.retain(|(first, _)| *first < log_end);
        let mut chain = self.chain(&ranges, start.offset)?;
        if start.offset >= log_end {
            chain.clear();
        }
        // After a crash in a merge, its inputs are still there.
        self.remove_tables(false, |first, end| chain.contains(&(first, end)))?;
        let mut tables = Vec::new();
        for (first, end) in chain {
            if end > log_end {
                let (from, to) = (self.table_path(first, end), self.table_path(first, log_end));
                self.storage.rename(&from, &to).map_err(io)?;
            }
            tables.push(Arc::new(self.open_table(first, end.min(log_end))?));
        }
        self.storage.sync_dir(&self.path).map_err(io)?;
        if start.offset > log_end {
            start.offset = log_end;
            self.write_start(start)?;
        }
        Ok((start, tables))
    }

    fn read_start(&self) -> Result<IdStart, OpenError> {
        let path = start_path(&self.path);
        let damaged = || {
            OpenError::damaged(
                &path,
                0,
                "the start of the message ids is damaged, or is another partition's",
            )
        };
        match read_file(&*self.storage, &path, START_BYTES) {
            Ok(None) => Ok(IdStart::default()),
            Ok(Some(bytes)) => IdStart::decode(&bytes, self.tag).ok_or_else(damaged),
            Err(error) if error.kind() == std::io::ErrorKind::InvalidData => Err(damaged()),
            Err(error) => Err(OpenError::io(&path, error)),
        }
    }

    /// The fewest ranges that cover all offsets from `start` to the end of the last one.
    fn chain(
        &self,
        ranges: &[(Offset, Offset)],
        start: Offset,
    ) -> Result<Vec<(Offset, Offset)>, OpenError> {
        let mut chain = Vec::new();
        let mut next = start;
        loop {
            let later = ranges.iter().filter(|(_, end)| *end > next);
            let holding = later.clone().filter(|(first, _)| *first <= next);
            match (
                holding.max_by_key(|(first, end)| (*end, std::cmp::Reverse(*first))),
                later.min(),
            ) {
                (Some(range), _) => {
                    chain.push(*range);
                    next = range.1;
                }
                (None, Some((first, _))) => return Err(self.missing(next, *first)),
                (None, None) => return Ok(chain),
            }
        }
    }

    pub(super) fn missing(&self, first: Offset, end: Offset) -> OpenError {
        let why = "the message ids of these offsets are missing";
        OpenError::damaged(&self.table_path(first, end), 0, why)
    }

    fn open_table(&self, first: Offset, end: Offset) -> Result<IdTable, OpenError> {
        let path = self.table_path(first, end);
        let file = self.storage.open(&path, Access::Read);
        let file = file.map_err(|error| OpenError::io(&path, error))?;
        let pages = PageFile {
            path: path.clone(),
            file,
            salt: salt(self.tag, first),
        };
        IdTable::open(pages, self.tag, first, end).map_err(|error| match error {
            ReadError::Damaged { position, why, .. } => OpenError::damaged(&path, position, why),
            ReadError::Io { source, .. } => OpenError::io(&path, source),
            other => OpenError::io(&path, std::io::Error::other(other)),
        })
    }
}
