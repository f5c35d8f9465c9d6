//! The state that the writer and the readers of a log share: a map of its segments.
//!
//! The lock is held only to look up segments and to add written frames, never during I/O.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use quorate_protocol::{LogIndex, Offset};

use super::pins::SegmentPins;
use super::segment_state::{Loaded, Segment};
use crate::checkpoint::Checkpoint;
use crate::compacted::PassError;
use crate::compacted::key_index::KeyIndex;
use crate::compacted::manifest::Manifest;
use crate::compacted::view::CompactedView;
use crate::file::{Access, Fault, FileCache, IoPool, ListedCache, Storage, remove_if_exists};
use crate::identity::LogIdentity;
use crate::ids::IdFiles;

/// Maximum number of sealed segments whose handle and index are kept in memory. A broker unloads
/// them when memory is short, and this limits what readers can load between two of its checks.
const LOADED_MAX: usize = 16;
/// The same while file descriptors are scarce, and after a roll, so that a log without readers of
/// old records collects no indexes.
const LOADED_FEW: usize = 2;

/// The shared state of one log.
#[derive(Debug)]
pub(crate) struct SharedLog {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) dir: PathBuf,
    pub(crate) identity: LogIdentity,
    pub(crate) state: RwLock<SegmentMap>,
    pub(crate) pins: Mutex<SegmentPins>,
    /// The compacted prefix of the log, if it has one.
    pub(crate) compacted: RwLock<Option<Arc<CompactedView>>>,
    /// Finds the newest record of a key written since the last pass.
    pub(crate) keys: KeyIndex,
    /// The message ids of older records.
    pub(crate) ids: RwLock<Arc<IdFiles>>,
    /// Held while files of the compacted log change.
    pub(crate) compaction: Mutex<CompactionLock>,
    /// Lets the account of open files close the sealed segments.
    pub(crate) listed: Mutex<Option<ListedCache>>,
}

/// Excludes compaction passes while a snapshot replaces the files.
#[derive(Debug, Default)]
pub(crate) struct CompactionLock {
    /// Changes when the files were replaced. A pass over the earlier ones is invalid.
    pub(crate) generation: u64,
    /// The files are being replaced.
    pub(crate) replacing: bool,
}

impl FileCache for SharedLog {
    fn close_cached(&self) {
        self.state.write().unload_beyond(0);
    }
}

impl SharedLog {
    pub(crate) fn new(
        storage: &Arc<dyn Storage>,
        dir: &Path,
        identity: LogIdentity,
        state: SegmentMap,
        compacted: Option<Arc<CompactedView>>,
        ids: Arc<IdFiles>,
    ) -> Arc<Self> {
        Arc::new(Self {
            storage: Arc::clone(storage),
            dir: dir.into(),
            identity,
            state: RwLock::new(state),
            pins: Mutex::default(),
            compacted: RwLock::new(compacted),
            keys: KeyIndex::new("index", storage, dir, Offset::ZERO),
            ids: RwLock::new(ids),
            compaction: Mutex::default(),
            listed: Mutex::default(),
        })
    }

    /// Reports that a sealed segment stays open, which may close those of other logs. The state
    /// must not be locked.
    pub(crate) fn note_loaded(self: &Arc<Self>) {
        if let Some(account) = self.storage.open_files() {
            *self.listed.lock() = Some(account.list_cache(Arc::<Self>::downgrade(self)));
            account.close_caches();
            if account.is_scarce() {
                self.state.write().unload_beyond(LOADED_FEW);
            }
        }
    }

    /// Replaces all segments. Reads in progress are repeated.
    pub(crate) fn replace_state(&self, sealed: VecDeque<Segment>, active: Segment) {
        let mut state = self.state.write();
        let epoch = state.epoch + 1;
        *state = SegmentMap {
            epoch,
            ..SegmentMap::new(sealed, active)
        };
    }

    pub(crate) fn compacted(&self) -> Option<Arc<CompactedView>> {
        self.compacted.read().clone()
    }

    /// Commits a new manifest of compacted files. Durable when this returns.
    pub(crate) fn set_compacted(
        &self,
        manifest: Manifest,
        tombstones_end: Offset,
    ) -> Result<(), PassError> {
        manifest.write(&*self.storage, &self.dir)?;
        let before = self.compacted();
        let mut view = CompactedView::open(&self.storage, &self.dir, manifest, before.as_deref())?;
        view.tombstones_end = tombstones_end;
        let view = Arc::new(view);
        *self.compacted.write() = Some(Arc::clone(&view));
        if let Some(before) = before {
            before.replaced_by(&view);
        }
        Ok(())
    }

    /// First offset in the log, compacted files included.
    pub(crate) fn log_start(&self) -> Offset {
        let view = self.compacted();
        view.map_or_else(|| self.state.read().log_start(), |view| view.manifest.start)
    }

    /// Makes the names in the directory of the log durable.
    pub(crate) fn sync_dir(&self) -> Result<(), Fault> {
        self.storage
            .sync_dir(&self.dir)
            .map_err(|error| Fault::fatal(&self.dir, error))
    }

    /// Removes the files of trimmed segments up to the first pinned one, except those that
    /// `recycle` has renamed. Returns false if a removal has failed, so that another call is
    /// needed. Files that stay are part of the log again at the next start, which trims it again.
    pub(crate) fn remove_trimmed(&self, mut recycle: impl FnMut(&Path) -> bool) -> bool {
        loop {
            let Some(path) = self.pins.lock().next_removable() else {
                return true;
            };
            if !recycle(&path)
                && let Err(error) = remove_if_exists(&*self.storage, &path)
            {
                if self.pins.lock().note_failure() {
                    tracing::warn!(path = %path.display(), %error, "could not remove an old file; will retry");
                }
                return false;
            }
            self.pins.lock().note_removed(&path);
        }
    }

    /// Writes an index file on the background pool, which keeps the order of operations on such
    /// files. Errors are only logged: without the file, the next reader rebuilds the index.
    pub(crate) fn store_index(&self, path: PathBuf, bytes: Vec<u8>) {
        let storage = Arc::clone(&self.storage);
        let work = move || {
            if let Err(error) = write_cache(&*storage, &path, &bytes) {
                tracing::debug!(path = %path.display(), %error, "could not write an index file");
            }
        };
        self.storage.submit(IoPool::Background, Box::new(work));
    }

    /// Removes the index file of a removed segment, also on the background pool.
    pub(crate) fn remove_index(&self, path: PathBuf) {
        let storage = Arc::clone(&self.storage);
        let work = move || {
            let removed = match storage.exists(&path) {
                Ok(true) => storage.remove(&path),
                other => other.map(drop),
            };
            if let Err(error) = removed {
                tracing::debug!(path = %path.display(), %error, "could not remove an index file");
            }
        };
        self.storage.submit(IoPool::Background, Box::new(work));
    }
}

fn write_cache(storage: &dyn Storage, path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let access = if storage.exists(path)? {
        Access::Write
    } else {
        Access::CreateNew
    };
    let file = storage.open(path, access)?;
    file.set_len(0)?;
    file.write_vectored_at(&[std::io::IoSlice::new(bytes)], 0)
}

/// The segments of a log. There is always an active one.
#[derive(Debug)]
pub(crate) struct SegmentMap {
    pub(crate) sealed: VecDeque<Segment>,
    pub(crate) active: Segment,
    /// Incremented before readable bytes are overwritten or removed, so that readers notice it.
    pub(crate) epoch: u64,
    /// Base indices of the loaded sealed segments, least recently loaded first.
    loaded: VecDeque<LogIndex>,
}

impl SegmentMap {
    pub(crate) fn new(sealed: VecDeque<Segment>, active: Segment) -> Self {
        Self {
            sealed,
            active,
            epoch: 0,
            loaded: VecDeque::new(),
        }
    }

    pub(crate) fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.sealed.iter().chain(std::iter::once(&self.active))
    }

    pub(crate) fn first(&self) -> &Segment {
        self.sealed.front().unwrap_or(&self.active)
    }

    pub(crate) fn first_index(&self) -> LogIndex {
        self.first().header.base_index
    }

    pub(crate) fn last_index(&self) -> LogIndex {
        self.active.last_index()
    }

    pub(crate) fn log_start(&self) -> Offset {
        self.first().header.base_offset
    }

    pub(crate) fn log_end(&self) -> Offset {
        self.active.next_offset()
    }

    /// Whether a checkpoint fits the log. They can be compared only where a segment begins right
    /// after the checkpoint.
    pub(crate) fn fits(&self, checkpoint: &Checkpoint) -> bool {
        let next = checkpoint.index.next();
        self.segments()
            .filter(|segment| segment.header.base_index == next)
            .all(|segment| {
                segment.header.chain_seed == checkpoint.chain
                    && segment.header.base_offset == checkpoint.next_offset
                    && segment.header.term_before == checkpoint.term
            })
    }

    /// The first segment for which `before` is false, or the active one.
    pub(crate) fn segment_after(&self, before: impl Fn(&Segment) -> bool) -> &Segment {
        let at = self.sealed.partition_point(before);
        self.sealed.get(at).unwrap_or(&self.active)
    }

    /// The sealed segment with this base index.
    pub(crate) fn sealed_at(&mut self, base: LogIndex) -> Option<&mut Segment> {
        let at = self
            .sealed
            .binary_search_by_key(&base, |segment| segment.header.base_index);
        self.sealed.get_mut(at.ok()?)
    }

    /// Keeps the handle and index of a sealed segment in memory, and drops those of the least
    /// recently loaded one if there are too many.
    pub(crate) fn keep_loaded(&mut self, base: LogIndex, loaded: Loaded) {
        let Some(segment) = self.sealed_at(base) else {
            return;
        };
        segment.loaded = Some(loaded);
        self.loaded.retain(|other| *other != base);
        self.loaded.push_back(base);
        self.unload_beyond(LOADED_MAX);
    }

    fn unload_beyond(&mut self, kept: usize) {
        while self.loaded.len() > kept {
            let oldest = self.loaded.pop_front();
            if let Some(segment) = oldest.and_then(|oldest| self.sealed_at(oldest)) {
                segment.loaded = None;
            }
        }
    }

    /// Seals the active segment and makes `next` the active one.
    pub(crate) fn roll(&mut self, next: Segment) {
        let mut sealed = std::mem::replace(&mut self.active, next);
        sealed.sealed = true;
        let loaded = sealed.loaded.take();
        let base = sealed.header.base_index;
        self.sealed.push_back(sealed);
        if let Some(loaded) = loaded {
            self.keep_loaded(base, loaded);
        }
        self.unload_beyond(LOADED_FEW);
    }

    /// Removes the active segment and makes the newest sealed one active again; returns the removed
    /// one.
    pub(crate) fn unroll(&mut self) -> Option<Segment> {
        let mut active = self.sealed.pop_back()?;
        active.sealed = false;
        self.loaded.retain(|base| *base != active.header.base_index);
        Some(std::mem::replace(&mut self.active, active))
    }
}

/// Keeps the segment files of a log from an index on, until dropped.
#[derive(Debug)]
pub(crate) struct SegmentPin {
    shared: Arc<SharedLog>,
    id: u64,
}

impl SegmentPin {
    /// Pins the segments whose base index is `first` or higher.
    pub(crate) fn new(shared: &Arc<SharedLog>, first: LogIndex) -> Self {
        let id = shared.pins.lock().pin(first);
        let shared = Arc::clone(shared);
        Self { shared, id }
    }
}

impl Drop for SegmentPin {
    fn drop(&mut self) {
        if !self.shared.pins.lock().unpin(self.id) {
            return;
        }
        let shared = Arc::clone(&self.shared);
        let work = move || {
            shared.remove_trimmed(|_| false);
            if let Err(error) = shared.storage.sync_dir(&shared.dir) {
                tracing::warn!(dir = %shared.dir.display(), %error, "could not remove trimmed segments; will retry at the next start");
            }
        };
        self.shared
            .storage
            .submit(IoPool::Background, Box::new(work));
    }
}
