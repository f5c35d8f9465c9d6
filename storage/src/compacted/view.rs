//! The compacted prefix of a log, as its readers see it.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate_protocol::{HybridTime, Offset, RecordBatch};

use crate::compacted::key_table::KeyTable;
use crate::compacted::manifest::{Manifest, keys_path, part_path};
use crate::compacted::part::Part;
use crate::error::ReadError;
use crate::file::{IoPool, Storage};
use crate::read_mode::ReadMode;

/// Parts whose handle and index are kept in memory. Each takes a file descriptor.
const LOADED_MAX: usize = 8;
/// Bytes read at once during a search by time.
const SEEK_BYTES: usize = 256 << 10;

/// A file that is removed once the manifest does not name it and nothing reads it.
#[derive(Debug)]
pub(crate) struct ListedFile {
    storage: Arc<dyn Storage>,
    pub(crate) path: PathBuf,
    unlisted: AtomicBool,
}

impl Drop for ListedFile {
    fn drop(&mut self) {
        if !self.unlisted.load(Ordering::Relaxed) {
            return;
        }
        let storage = Arc::clone(&self.storage);
        let path = std::mem::take(&mut self.path);
        let remove = move || {
            // The next start removes it otherwise.
            if let Err(error) = storage.remove(&path) {
                tracing::debug!(path = %path.display(), %error, "could not remove a compacted file");
            }
        };
        self.storage.submit(IoPool::Background, Box::new(remove));
    }
}

/// The result of a read.
#[derive(Debug)]
pub(crate) enum CompactedRead {
    Batches(Vec<RecordBatch>),
    WouldBlock,
    /// No compacted record is left before this offset; the segments hold the log from there on.
    Until(Offset),
}

/// The parts and the keys that one manifest names. Its files exist as long as it does.
#[derive(Debug)]
pub(crate) struct CompactedView {
    pub(crate) manifest: Manifest,
    pub(crate) keys: KeyTable,
    pub(crate) parts: Vec<Arc<ListedFile>>,
    pub(crate) keys_file: Arc<ListedFile>,
    /// No tombstone at or after this offset was removed. The manifest has only an upper bound,
    /// because the exact offset differs on a replica that has left out a pass.
    pub(crate) tombstones_end: Offset,
    loaded: Mutex<VecDeque<(usize, Arc<Part>)>>,
}

impl CompactedView {
    /// Opens the files of a manifest. Those that `before` has too are shared with it.
    pub(crate) fn open(
        storage: &Arc<dyn Storage>,
        dir: &Path,
        manifest: Manifest,
        before: Option<&Self>,
    ) -> Result<Self, ReadError> {
        let listed = |path: PathBuf| {
            let shared = before.and_then(|before| {
                let files = before.parts.iter().chain([&before.keys_file]);
                files.into_iter().find(|file| file.path == path)
            });
            shared.cloned().unwrap_or_else(|| {
                Arc::new(ListedFile {
                    storage: Arc::clone(storage),
                    path,
                    unlisted: AtomicBool::new(false),
                })
            })
        };
        let keys_file = listed(keys_path(dir, manifest.order.pass));
        let parts = manifest
            .parts
            .iter()
            .map(|(pass, part)| listed(part_path(dir, part.first, *pass)));
        Ok(Self {
            keys: KeyTable::open(&**storage, &keys_file.path)?,
            parts: parts.collect(),
            keys_file,
            tombstones_end: manifest.order.drop_below,
            manifest,
            loaded: Mutex::default(),
        })
    }

    /// Marks the files that a newer manifest does not name for removal.
    pub(crate) fn replaced_by(&self, newer: &Self) {
        let kept = |file: &Arc<ListedFile>| {
            let mut newer = newer.parts.iter().chain([&newer.keys_file]);
            newer.any(|other| Arc::ptr_eq(other, file))
        };
        let files = self.parts.iter().chain([&self.keys_file]);
        for file in files.filter(|file| !kept(file)) {
            file.unlisted.store(true, Ordering::Relaxed);
        }
    }

    fn part(&self, number: usize, mode: ReadMode) -> Result<Option<Arc<Part>>, ReadError> {
        let mut loaded = self.loaded.lock();
        if let Some(at) = loaded.iter().position(|(other, _)| *other == number) {
            let found = loaded.remove(at);
            loaded.extend(found.clone());
            return Ok(found.map(|(_, part)| part));
        }
        drop(loaded);
        let Some(file) = self
            .parts
            .get(number)
            .filter(|_| mode == ReadMode::Blocking)
        else {
            return Ok(None);
        };
        let part = Arc::new(Part::open(&*file.storage, &file.path)?);
        let mut loaded = self.loaded.lock();
        loaded.push_back((number, Arc::clone(&part)));
        while loaded.len() > LOADED_MAX {
            loaded.pop_front();
        }
        Ok(Some(part))
    }

    /// Reads batches from the first record at `from` or after it.
    pub(crate) fn read(
        &self,
        from: Offset,
        until: Offset,
        bytes_max: usize,
        mode: ReadMode,
    ) -> Result<CompactedRead, ReadError> {
        let parts = &self.manifest.parts;
        let first = parts.partition_point(|(_, part)| part.next <= from);
        let mut from = from;
        for (number, (_, info)) in parts.iter().enumerate().skip(first) {
            if info.first >= until {
                return Ok(CompactedRead::Batches(Vec::new()));
            }
            let Some(part) = self.part(number, mode)? else {
                return Ok(CompactedRead::WouldBlock);
            };
            let end = until.min(info.next);
            let Some(batches) = part.read(from, end, bytes_max, mode)? else {
                return Ok(CompactedRead::WouldBlock);
            };
            if !batches.is_empty() {
                return Ok(CompactedRead::Batches(batches));
            }
            from = from.max(info.next);
        }
        Ok(CompactedRead::Until(self.manifest.end))
    }

    /// The offset of the first record that was appended at this time or later; `None` if the parts
    /// have none.
    pub(crate) fn offset_at_time(&self, time: HybridTime) -> Result<Option<Offset>, ReadError> {
        let parts = &self.manifest.parts;
        let mut number = parts.partition_point(|(_, part)| part.last_time < time);
        while let Some(part) = self.part(number, ReadMode::Blocking)? {
            let end = parts
                .get(number)
                .map_or(Offset::ZERO, |(_, part)| part.next);
            let mut next = part.offset_before(time);
            while next < end {
                let read = part.read(next, end, SEEK_BYTES, ReadMode::Blocking)?;
                let batches = read.expect("a blocking read has a result");
                if let Some(found) = batches.iter().find(|batch| batch.append_time() >= time) {
                    return Ok(Some(found.base_offset()));
                }
                next = batches.last().map_or(end, RecordBatch::next_offset);
            }
            number += 1;
        }
        Ok(None)
    }
}
