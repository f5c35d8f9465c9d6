//! Bodies of requests that reset or replay a consumer group.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::group_admin::MovedPosition;
use crate::ids::PartitionId;
use crate::message::bodies;
use crate::stream::StartPosition;

/// Moves the positions of a consumer group in the partitions that the broker leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveGroup {
    /// Name of the group.
    pub name: Text<128>,
    /// The topic; empty = all that the group has consumed.
    pub topic: Text<128>,
    /// Only this partition.
    pub partition: Option<PartitionId>,
    /// The first record that is delivered again.
    pub start: StartPosition,
    /// Whether to only report what would change.
    pub dry_run: bool,
}

/// The reply to [`MoveGroup`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMoved {
    /// The positions, in the order of topic and partition.
    pub positions: Bounded<(MovedPosition, MoveCounts), 4096>,
}

/// The stored records whose state a move changes. None is counted twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveCounts {
    /// Done or parked records that are delivered again.
    pub repeated: u64,
    /// Waiting, running or retrying records that count as done.
    pub skipped: u64,
    /// Parked records that count as done.
    pub forgotten_parked: u64,
    /// Records before their delivery time that count as done.
    pub forgotten_delayed: u64,
    /// Whether `skipped` has records whose delivery times were not read.
    pub skipped_may_be_delayed: bool,
    /// Whether the numbers may include records that expire, or that compaction has removed.
    pub upper_bounds: bool,
}

bodies! {
    MoveGroup,
    GroupMoved,
}
