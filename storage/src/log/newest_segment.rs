//! Reads the newest segment of a log that is being opened: not at all if a summary describes it,
//! and otherwise once, for the log and for its [`OpenObserver`] together.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use quorate_protocol::{HybridTime, LogIndex, Offset};

use super::LogReader;
use super::observer::OpenObserver;
use super::recovery::{OpenedSegment, SegmentScan};
use super::segment_state::Segment;
use super::shared::{SegmentMap, SharedLog};
use super::summary::SummaryFile;
use crate::checkpoint::{Checkpoint, CheckpointStore};
use crate::entry::Entry;
use crate::error::OpenError;
use crate::file::Storage;
use crate::identity::LogIdentity;
use crate::ids::{IdFiles, IdFilesGuard};

/// The newest segment, of which only page 0 has been read.
pub(super) struct NewestSegment<'a> {
    pub(super) storage: &'a Arc<dyn Storage>,
    pub(super) dir: &'a Path,
    pub(super) identity: LogIdentity,
    pub(super) opened: OpenedSegment,
    /// The time of the last entry before the segment.
    pub(super) time_before: HybridTime,
}

impl NewestSegment<'_> {
    /// The last checkpoint, if it is intact and only entries of this segment follow it. Otherwise
    /// a replay has to begin earlier, and to write the checkpoints that are missing.
    pub(super) fn own_checkpoint(
        &self,
        store: &CheckpointStore,
        indices: &[LogIndex],
    ) -> Option<Checkpoint> {
        let last = *indices.last()?;
        // A segment without durable entries may still be removed.
        if last.next() < self.opened.header.base_index || !self.opened.has_marked_entries() {
            return None;
        }

        let checkpoint = store.load(last).ok()?;
        self.empty_log().fits(&checkpoint).then_some(checkpoint)
    }

    /// Finds the end of the segment. The observer comes with [`Self::own_checkpoint`].
    pub(super) fn read(
        self,
        summary: Option<SummaryFile>,
        observer: Option<(&Checkpoint, &mut dyn OpenObserver)>,
    ) -> Result<SegmentScan, OpenError> {
        let Self {
            storage,
            dir,
            identity,
            ..
        } = self;
        let Some((newest, observer)) = observer else {
            return self.opened.scan(dir, false, self.time_before, None);
        };

        if let Some(summary) = summary {
            match self.opened.summarized(dir, identity, &summary) {
                Some((scan, applied)) if applied.index >= newest.index => {
                    observer.take_summary(applied);
                    return Ok(scan);
                }
                _ => {
                    tracing::info!(dir = %dir.display(), "the summary of a log is damaged or outdated; scanning its newest segment")
                }
            }
        }

        // The end of the log is not known yet. Tables beyond it are cut when they are opened again.
        let ids = IdFiles::open(storage, dir, identity.tag, Offset::new(u64::MAX))?;
        let _closes_ids = IdFilesGuard(Arc::clone(&ids));
        let log = SharedLog::new(storage, dir, identity, self.empty_log(), None, ids);

        let is_wanted = observer.begin_scan(identity, newest, &LogReader::new(log));
        let mut take = |entry: &Entry| {
            is_wanted && (entry.index <= newest.index || observer.take_entry(entry))
        };
        self.opened
            .scan(dir, false, self.time_before, Some(&mut take))
    }

    fn empty_log(&self) -> SegmentMap {
        let segment = Segment::empty(self.dir, self.opened.header, self.time_before);
        SegmentMap::new(VecDeque::new(), segment)
    }
}
