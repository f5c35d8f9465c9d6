//! The part of a partition's state that a backup has, for a log that is read without a broker.

use quorate_protocol::{ControlRecord, Offset};

use crate::partition::checkpoint;
use crate::partition::cursors::Cursors;
use crate::partition::dedup::WindowLimits;

/// The positions of groups, and the records that were deleted by request.
#[derive(Debug, Default)]
pub(crate) struct ReplayedPartition {
    pub(crate) cursors: Cursors,
    /// Has no meaning in a compacted topic.
    pub(crate) deleted_below: Offset,
}

impl ReplayedPartition {
    /// The state in a checkpoint.
    pub(crate) fn decode(state: &[u8]) -> Option<Self> {
        let unlimited = WindowLimits::new(u32::MAX, u64::MAX);
        let (_, state) = checkpoint::split_boundary(state);
        let (_, state) = checkpoint::split_promoted(state);
        let (_, cursors, removed) = checkpoint::decode(state, unlimited).ok()?;
        Some(Self {
            cursors,
            deleted_below: removed.below,
        })
    }

    /// Applies a control record as the state machine does. Returns false if it is malformed.
    pub(crate) fn apply_record(&mut self, record: &ControlRecord) -> bool {
        match record {
            ControlRecord::Cursors(changes) => return self.cursors.apply(changes).is_ok(),
            ControlRecord::DeleteBelow { start } | ControlRecord::Skip { to: start } => {
                self.deleted_below = self.deleted_below.max(*start);
            }
            ControlRecord::DataLoss { from } => {
                self.cursors.truncate(*from);
                self.deleted_below = self.deleted_below.min(*from);
            }
            _ => {}
        }
        true
    }
}
