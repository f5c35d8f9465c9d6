//! A file that maps sorted keys to offsets: an immutable B-tree, written once in key order.
//!
//! Neither writing nor searching needs memory for more than one page per level.
//!
//! The file is the pages (`key_page.rs`), followed by a trailer:
//!
//! ```text
//! at  field
//!  0  magic "QRTKEYS" 01
//!  8  u64 number of the root page
//! 16  u64 pages
//! 24  u64 entries
//! 32  crc
//! ```

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::Offset;

use crate::compacted::key_page::{KEY_BYTES_MAX, PAGE_BYTES, PageBuilder, PageCursor};
use crate::compacted::manifest::FileSum;
use crate::error::ReadError;
use crate::file::{Access, Fault, File, Staged, Storage};
use crate::layout::{Crc, FieldReader, FieldWriter, checked, in_memory};

const MAGIC: &[u8; 8] = b"QRTKEYS\x01";
/// Bytes written or read at once.
const CHUNK_BYTES: usize = 256 << 10;

/// Where the newest record of a key is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyEntry {
    /// The offset of the record.
    pub offset: Offset,
    /// Whether the record is a tombstone.
    pub deleted: bool,
}

impl KeyEntry {
    pub(crate) fn encode(self) -> u64 {
        self.offset.get() << 1 | u64::from(self.deleted)
    }

    pub(crate) const fn decode(value: u64) -> Self {
        Self {
            offset: Offset::new(value >> 1),
            deleted: value & 1 == 1,
        }
    }
}

/// Writes a table.
#[derive(Debug)]
pub(crate) struct KeyTableWriter {
    staged: Staged,
    /// The page that is being filled on each level, and how many pages of the level are complete.
    levels: Vec<(PageBuilder, u64)>,
    buffer: Vec<u8>,
    /// Number of pages, those in the buffer included.
    pages: u64,
    entries: u64,
    crc: Crc,
}

impl KeyTableWriter {
    pub(crate) fn create(storage: &dyn Storage, path: &Path) -> Result<Self, Fault> {
        Ok(Self {
            staged: Staged::create_unreserved(storage, path)?,
            levels: vec![(PageBuilder::new(0), 0)],
            buffer: Vec::new(),
            pages: 0,
            entries: 0,
            crc: Crc::new(),
        })
    }

    /// Begins a table in an unlinked file: it takes space only as long as the writer or the table
    /// exists.
    pub(crate) fn create_unlinked(storage: &dyn Storage, path: &Path) -> Result<Self, Fault> {
        let writer = Self::create(storage, path)?;
        Staged::remove_leftover(storage, path)?;
        Ok(writer)
    }

    /// Adds an entry. Its key must be greater than those before.
    pub(crate) fn push(&mut self, key: &[u8], entry: KeyEntry) -> Result<(), Fault> {
        // Keys are read from the disk, so this is no invariant.
        if key.len() > KEY_BYTES_MAX {
            let why = format!(
                "a stored key has {} bytes, more than a compacted topic allows",
                key.len()
            );
            return Err(Fault::fatal(self.staged.path(), io::Error::other(why)));
        }
        self.entries += 1;
        self.push_at(0, key, entry.encode())
    }

    #[expect(clippy::indexing_slicing, reason = "a level exists before it is used")]
    fn push_at(&mut self, level: usize, key: &[u8], value: u64) -> Result<(), Fault> {
        if !self.levels[level].0.push(key, value) {
            self.finish_page(level)?;
            let fits = self.levels[level].0.push(key, value);
            assert!(fits, "a key fits an empty page");
        }
        Ok(())
    }

    /// Writes the page of a level and adds it to its parent level.
    #[expect(clippy::indexing_slicing, reason = "a level exists before it is used")]
    fn finish_page(&mut self, level: usize) -> Result<(), Fault> {
        let (page, complete) = &mut self.levels[level];
        if page.is_empty() {
            return Ok(());
        }
        *complete += 1;
        let first = page.first().to_vec();
        self.buffer.extend(page.finish());
        let number = self.pages;
        self.pages += 1;
        if self.buffer.len() >= CHUNK_BYTES {
            self.write_buffer()?;
        }
        if self.levels.len() == level + 1 {
            let above = u8::try_from(level + 1).expect("each level halves the pages");
            self.levels.push((PageBuilder::new(above), 0));
        }
        self.push_at(level + 1, &first, number)
    }

    fn write_buffer(&mut self) -> Result<(), Fault> {
        let buffered = (self.buffer.len() / PAGE_BYTES) as u64;
        let at = (self.pages - buffered) * PAGE_BYTES as u64;
        self.staged.write(&self.buffer, at)?;
        self.crc.update(&self.buffer);
        self.buffer.clear();
        Ok(())
    }

    /// Completes the table. Durable when this returns.
    pub(crate) fn finish(mut self, storage: &dyn Storage) -> Result<FileSum, Fault> {
        self.write_end()?;
        self.staged.flush()?;
        self.staged.publish(storage)?;
        Ok(FileSum {
            bytes: self.pages * PAGE_BYTES as u64 + TRAILER_BYTES,
            crc: self.crc.value(),
        })
    }

    /// Completes a table in an unlinked file.
    pub(crate) fn finish_unlinked(mut self) -> Result<KeyTable, Fault> {
        let root = self.write_end()?;
        Ok(KeyTable {
            path: self.staged.path().into(),
            file: self.staged.into_file(),
            root,
            pages: self.pages,
            entries: self.entries,
        })
    }

    /// Writes what is left, and returns the number of the root.
    fn write_end(&mut self) -> Result<u64, Fault> {
        let mut level = 0;
        // The root is the only page of its level, and the last one.
        loop {
            self.finish_page(level)?;
            if self.levels.get(level).is_none_or(|(_, pages)| *pages <= 1) {
                break;
            }
            level += 1;
        }
        self.write_buffer()?;
        let root = self.pages.saturating_sub(1);
        let trailer = FieldWriter::new(PAGE_BYTES)
            .bytes(MAGIC)
            .u64(root)
            .u64(self.pages)
            .u64(self.entries)
            .crc()
            .done();
        self.staged
            .write(&trailer, self.pages * PAGE_BYTES as u64)?;
        self.crc.update(&trailer);
        Ok(root)
    }
}

const TRAILER_BYTES: u64 = 36;

/// A complete table.
#[derive(Clone, Debug)]
pub(crate) struct KeyTable {
    path: PathBuf,
    file: Arc<dyn File>,
    root: u64,
    pages: u64,
    entries: u64,
}

impl KeyTable {
    pub(crate) fn open(storage: &dyn Storage, path: &Path) -> Result<Self, ReadError> {
        let io = |error| ReadError::io(path, error);
        let file = storage.open(path, Access::Read).map_err(io)?;
        let len = file.len().map_err(io)?;
        let at = len.saturating_sub(TRAILER_BYTES);
        let mut trailer = vec![0; in_memory(TRAILER_BYTES)];
        let count = file.read_at(&mut trailer, at).map_err(io)?;
        trailer.truncate(count);
        let table = (|| {
            let mut fields = FieldReader::new(checked(&trailer)?);
            if fields.bytes(MAGIC.len())? != MAGIC {
                return None;
            }
            let root = fields.u64()?;
            let pages = fields.u64()?;
            let entries = fields.u64()?;
            if pages.checked_mul(PAGE_BYTES as u64)? != at {
                return None;
            }
            Some(Self {
                path: path.into(),
                file,
                root,
                pages,
                entries,
            })
        })();
        table.ok_or_else(|| ReadError::damaged(path, at, "it is not a complete key table"))
    }

    pub(crate) const fn entries(&self) -> u64 {
        self.entries
    }

    /// The file, and where the table ends in it.
    pub(crate) fn file(&self) -> (&Path, Arc<dyn File>, u64) {
        let end = self.pages * PAGE_BYTES as u64 + TRAILER_BYTES;
        (&self.path, Arc::clone(&self.file), end)
    }

    /// Looks a key up.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<KeyEntry>, ReadError> {
        let mut number = self.root;
        let mut page = vec![0; PAGE_BYTES];
        let mut cursor = PageCursor::default();
        // Each step goes one level down, so this ends.
        for _ in 0..=u8::MAX {
            if self.entries == 0 {
                break;
            }
            let at = number.saturating_mul(PAGE_BYTES as u64);
            let read = self.file.read_at(&mut page, at);
            read.map_err(|error| ReadError::io(&self.path, error))?;
            let damaged =
                || ReadError::damaged(&self.path, at, "a page of the key table is damaged");
            cursor.begin(&page).ok_or_else(damaged)?;
            match cursor.find(&page, key) {
                Some((value, true)) if cursor.level == 0 => {
                    return Ok(Some(KeyEntry::decode(value)));
                }
                Some((value, _)) if cursor.level > 0 => number = value,
                _ => return Ok(None),
            }
        }
        Ok(None)
    }

    /// Reads all entries in the order of their keys.
    pub(crate) fn scan(&self) -> KeyScan {
        KeyScan {
            table: self.clone(),
            chunk: Vec::new(),
            chunk_page: 0,
            next_page: 0,
            returned: 0,
            page: 0..0,
            cursor: PageCursor::default(),
        }
    }
}

/// Reads the entries of a table in order.
#[derive(Debug)]
pub(crate) struct KeyScan {
    table: KeyTable,
    /// Pages that were read, and the number of the first one.
    chunk: Vec<u8>,
    chunk_page: u64,
    next_page: u64,
    /// The number of entries so far.
    returned: u64,
    /// Where the present page is in the chunk.
    page: Range<usize>,
    cursor: PageCursor,
}

impl KeyScan {
    /// Moves to the next entry; `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<KeyEntry>, ReadError> {
        loop {
            let page = self.chunk.get(self.page.clone()).unwrap_or_default();
            if self.cursor.level == 0
                && let Some(value) = self.cursor.advance(page)
            {
                self.returned += 1;
                return Ok(Some(KeyEntry::decode(value)));
            }
            if self.next_page >= self.table.pages {
                // A pass removes the records of the keys that it does not see.
                let why = "the key table does not have as many keys as its trailer says";
                return if self.returned == self.table.entries {
                    Ok(None)
                } else {
                    Err(ReadError::damaged(&self.table.path, 0, why))
                };
            }
            self.read_page()?;
        }
    }

    /// The key of the present entry.
    pub(crate) fn key(&self) -> &[u8] {
        self.cursor.key()
    }

    fn read_page(&mut self) -> Result<(), ReadError> {
        let at = self.next_page * PAGE_BYTES as u64;
        let path = &self.table.path;
        let skipped = |chunk_page| in_memory(self.next_page - chunk_page) * PAGE_BYTES;
        if skipped(self.chunk_page) >= self.chunk.len() {
            self.chunk_page = self.next_page;
            let left = (self.table.pages - self.next_page).saturating_mul(PAGE_BYTES as u64);
            self.chunk.resize(in_memory(left).min(CHUNK_BYTES), 0);
            let read = self.table.file.read_at(&mut self.chunk, at);
            read.map_err(|error| ReadError::io(path, error))?;
        }
        let start = skipped(self.chunk_page);
        self.page = start..start + PAGE_BYTES;
        let page = self.chunk.get(self.page.clone()).unwrap_or_default();
        let damaged = || ReadError::damaged(path, at, "a page of the key table is damaged");
        self.cursor.begin(page).ok_or_else(damaged)?;
        self.next_page += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::RamStorage;

    fn table(count: u64) -> KeyTable {
        let storage = RamStorage::new(1 << 30);
        let path = Path::new("/keys");
        let mut writer = KeyTableWriter::create(&storage, path).unwrap();
        for number in 0..count {
            let entry = KeyEntry {
                offset: Offset::new(number * 7),
                deleted: number % 5 == 0,
            };
            writer.push(key(number).as_bytes(), entry).unwrap();
        }
        writer.finish(&storage).unwrap();
        KeyTable::open(&storage, path).unwrap()
    }

    fn key(number: u64) -> String {
        format!("customer/{number:08}/{}", "x".repeat(30))
    }

    #[test]
    fn every_key_is_found_and_no_other() {
        for count in [0, 1, 50, 100_000] {
            let table = table(count);
            assert_eq!(table.entries, count);
            for number in (0..count).step_by(97).chain(count.checked_sub(1)) {
                let found = table.get(key(number).as_bytes()).unwrap().unwrap();
                assert_eq!(found.offset, Offset::new(number * 7));
                assert_eq!(found.deleted, number % 5 == 0);
                let absent = format!("{}y", key(number));
                assert_eq!(table.get(absent.as_bytes()).unwrap(), None);
            }
            assert_eq!(table.get(b"a").unwrap(), None);
            assert_eq!(table.get(b"z").unwrap(), None);
        }
    }

    #[test]
    fn scan_returns_all_entries_in_order() {
        let table = table(30_000);
        let mut scan = table.scan();
        for number in 0..30_000 {
            let entry = scan.next().unwrap().unwrap();
            assert_eq!(scan.key(), key(number).as_bytes());
            assert_eq!(entry.offset, Offset::new(number * 7));
        }
        assert!(scan.next().unwrap().is_none());
    }

    fn table_of(keys: &[Vec<u8>]) -> Result<KeyTable, Fault> {
        let mut writer =
            KeyTableWriter::create_unlinked(&RamStorage::new(1 << 30), Path::new("/keys"))?;
        keys.iter()
            .try_for_each(|key| writer.push(key, KeyEntry::default()))?;
        writer.finish_unlinked()
    }

    #[test]
    fn key_beyond_the_longest_is_an_error() {
        let keys: Vec<_> = (0..9).map(|byte| vec![byte; KEY_BYTES_MAX]).collect();
        let table = table_of(&keys).unwrap();
        assert!(keys.iter().all(|key| table.get(key).unwrap().is_some()));
        assert!(table_of(&[vec![0; KEY_BYTES_MAX + 1]]).is_err());
    }

    #[test]
    fn scan_that_misses_a_key_is_an_error() {
        let table = KeyTable {
            entries: 2,
            ..table_of(&[vec![1]]).unwrap()
        };
        let mut scan = table.scan();
        assert!(scan.next().unwrap().is_some());
        assert!(matches!(scan.next(), Err(ReadError::Damaged { .. })));
    }
}
