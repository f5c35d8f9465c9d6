//! Segment recycling: the files of removed segments are kept as spares for new ones. Overwriting
//! existing blocks costs less than filling new ones with zeros first.
//!
//! Spares have temporary names, so opening the log removes them. A log keeps at most as many as it
//! has rolled segments between two removals, and none if it is idle or the volume is low on space.
//! They hold deleted records, so they expire.
//!
//! A file that cannot be removed or recycled endangers no entry, so that is no error of the log.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_protocol::LogIndex;

use super::preallocation::has_ample_space;
use super::segment_file::stage_reused;
use super::shared::SharedLog;
use crate::file::{Fault, Staged, Storage, TEMPORARY, remove_if_exists};
use crate::segment::SegmentHeader;

/// How long the bytes of a removed segment stay, in a spare file and then after the frames of the
/// segment that reuses the file.
const AGE_MAX: Duration = Duration::from_secs(45);
/// A log without a new entry for so long needs no spare files.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The spare files of one log.
#[derive(Debug, Default)]
pub(crate) struct SpareFiles {
    /// Each with the time since its segment was removed, the oldest first.
    files: Vec<(PathBuf, Duration)>,
    /// The same time for the most recently reused file.
    reused: Option<Duration>,
    /// The end of the log, and for how long it has not moved.
    idle: (LogIndex, Duration),
    /// How many segments were begun since the last removal because the one before was full.
    begun: usize,
    /// Spare files that are still to be removed.
    unremoved: VecDeque<PathBuf>,
    /// The last removal has failed, and was logged.
    has_failed: bool,
}

impl SpareFiles {
    /// Notes that a segment begins. `full`: because the one before is full, so the log is busy.
    pub(crate) fn note_begun(&mut self, storage: &dyn Storage, full: bool) {
        if full {
            self.begun += 1;
        } else {
            self.discard(storage);
        }
    }

    /// Removes the files of trimmed segments, but keeps those that the log may need before the next
    /// removal. The caller flushes the directory.
    pub(crate) fn recycle_trimmed(&mut self, log: &SharedLog) {
        let wanted = std::mem::take(&mut self.begun);
        let storage = &*log.storage;
        log.remove_trimmed(|path| {
            let spare = path.with_extension(TEMPORARY);
            let is_kept = self.files.len() < wanted
                && has_ample_space(storage, path)
                && storage.rename(path, &spare).is_ok();
            if is_kept {
                self.files.push((spare, Duration::ZERO));
            }
            is_kept
        });
    }

    fn remove_queued(&mut self, storage: &dyn Storage) {
        while let Some(path) = self.unremoved.front() {
            if let Err(error) = remove_if_exists(storage, path) {
                if !std::mem::replace(&mut self.has_failed, true) {
                    tracing::warn!(path = %path.display(), %error, "could not remove an old file; will retry");
                }
                return;
            }
            self.unremoved.pop_front();
        }
        self.has_failed = false;
    }

    /// Whether no bytes of removed segments are kept.
    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.reused.is_none() && self.unremoved.is_empty()
    }

    /// Advances the age, and removes the files that have expired; with `low`, all. `end` is the end
    /// of the log. Returns whether the old bytes in the reused file have expired.
    pub(crate) fn expire(
        &mut self,
        storage: &dyn Storage,
        elapsed: Duration,
        end: LogIndex,
        low: bool,
    ) -> bool {
        self.idle = match self.idle {
            (known, idle) if known == end => (end, idle.saturating_add(elapsed)),
            _ => (end, Duration::ZERO),
        };
        let ages = self.files.iter_mut().map(|(_, age)| age);
        for age in ages.chain(&mut self.reused) {
            *age = age.saturating_add(elapsed);
        }
        let all = low || self.idle.1 >= IDLE_MAX;
        let has_expired = |age: Duration| all || age >= AGE_MAX;
        let expired = self.files.partition_point(|(_, age)| has_expired(*age));
        self.remove_oldest(storage, expired);
        self.reused.take_if(|age| has_expired(*age)).is_some()
    }

    /// Removes all files.
    pub(crate) fn discard(&mut self, storage: &dyn Storage) {
        self.begun = 0;
        self.remove_oldest(storage, self.files.len());
    }

    fn remove_oldest(&mut self, storage: &dyn Storage, count: usize) {
        let oldest = self.files.drain(..count).map(|(path, _)| path);
        self.unremoved.extend(oldest);
        self.remove_queued(storage);
    }

    /// Makes a spare file an empty segment, which still has its temporary name. Also returns its
    /// length. `None` without one.
    pub(crate) fn stage(
        &mut self,
        storage: &dyn Storage,
        path: &Path,
        header: &SegmentHeader,
    ) -> Result<Option<(Staged, u64)>, Fault> {
        let Some((spare, _)) = self.files.last() else {
            return Ok(None);
        };
        let Ok(staged) = Staged::reuse(storage, spare, path) else {
            // A cleaner of temporary files may have deleted it. A new file serves as well.
            self.discard(storage);
            return Ok(None);
        };
        self.reused = self.files.pop().map(|(_, age)| age);
        stage_reused(storage, staged, header).map(Some)
    }
}
