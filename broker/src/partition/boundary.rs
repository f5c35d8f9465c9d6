//! The boundary in the log of a partition whose topic has grown, and the batches that it refuses.
//! `protocol/src/boundaries.rs` has the rule.

use quorate_protocol::{ErrorCode, KnownRecord, LogIndex, Offset};

use crate::partition::receipt::Refusal;

/// The newest boundary of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LoggedBoundary {
    /// From here on, batches must be routed by at least this number of partitions.
    pub(crate) partitions: u32,
    /// The first offset behind it.
    pub(crate) offset: Offset,
}

/// A boundary that the leader has appended, and not applied yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct BoundaryInFlight {
    pub(super) partitions: u32,
    pub(super) index: LogIndex,
}

/// How a batch has come to its partition.
#[derive(Debug, Default)]
pub struct BatchRoute {
    /// The number of partitions that its producer has used; 0 if it has not said.
    pub(crate) partitions: u32,
    /// Its records whose ids the parents of the partition have.
    pub(crate) moved_ids: Vec<KnownRecord>,
}

impl BatchRoute {
    /// Refuses a batch that was routed by fewer partitions than those of a boundary.
    pub(super) fn check_count(&self, partitions: u32) -> Result<(), Refusal> {
        if !(1..partitions).contains(&self.partitions) {
            return Ok(());
        }
        let detail = format!(
            "the topic is growing from {} to {partitions} partitions: choose the partitions of these \
             messages again",
            self.partitions
        );
        Err(Refusal::new(ErrorCode::STALE_GENERATION, detail))
    }

    pub(super) fn check_ids(&self, count: u32) -> Result<(), Refusal> {
        if self.moved_ids.is_empty() {
            return Ok(());
        }
        let mut known = self.moved_ids.clone();
        // Two growths may have found one id.
        known.sort_by_key(|record| record.index);
        known.dedup_by_key(|record| record.index);
        let known = known.into_iter().map(KnownRecord::to_wire);
        Err(Refusal::partial_duplicate(known.collect(), count))
    }
}
