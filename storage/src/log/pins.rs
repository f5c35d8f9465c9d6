//! Segments that a snapshot export still reads: their files are removed only after the last such
//! export has ended.
//!
//! The files of all trimmed segments pass through one queue, and leave it only when they are gone.
//! So none is removed before an older one: a log with a gap could not be opened.
//!
//! Pins are kept in memory only. After a crash, segments whose removal was deferred are part of the
//! log again, until it is trimmed again.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};

use quorate_protocol::LogIndex;

/// The exports in progress, and the files whose removal waits for them.
#[derive(Debug, Default)]
pub(crate) struct SegmentPins {
    next_id: u64,
    /// Per export the base index of the first segment it reads; it also reads all later ones.
    held: BTreeMap<u64, LogIndex>,
    /// Segments that were removed from the log but not from the disk, oldest first.
    deferred: VecDeque<(LogIndex, PathBuf)>,
    /// The removal of the oldest one has failed.
    has_failed: bool,
}

impl SegmentPins {
    /// Pins the segments whose base index is `first` or higher; returns the id of the pin.
    pub(crate) fn pin(&mut self, first: LogIndex) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.held.insert(id, first);
        id
    }

    /// Ends a pin; returns whether a file can be removed now.
    pub(crate) fn unpin(&mut self, id: u64) -> bool {
        self.held.remove(&id);
        self.next_removable().is_some()
    }

    /// Queues the file of a segment that the log no longer has.
    pub(crate) fn defer_removal(&mut self, base: LogIndex, path: PathBuf) {
        self.deferred.push_back((base, path));
    }

    /// Empties the queue: a log that is opened again consists of all segments on the disk.
    pub(crate) fn cancel_removals(&mut self) {
        self.deferred.clear();
        self.has_failed = false;
    }

    /// The oldest queued file, unless it is pinned.
    pub(crate) fn next_removable(&self) -> Option<PathBuf> {
        let (base, path) = self.deferred.front()?;
        let is_free = self.held.values().all(|first| base < first);
        is_free.then(|| path.clone())
    }

    /// The writer and the end of an export may both report the same file.
    pub(crate) fn note_removed(&mut self, path: &Path) {
        if self
            .deferred
            .front()
            .is_some_and(|(_, first)| first == path)
        {
            self.deferred.pop_front();
            self.has_failed = false;
        }
    }

    /// Returns whether this is the first failure to remove the oldest file.
    pub(crate) const fn note_failure(&mut self) -> bool {
        !std::mem::replace(&mut self.has_failed, true)
    }
}
