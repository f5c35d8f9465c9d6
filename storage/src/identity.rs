//! The identity of a log: its Raft group and its replica.

use quorate_protocol::{GroupId, GroupTag, ReplicaId};

/// Which replica a log belongs to. A replica uses only the identity that it finds on its disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogIdentity {
    /// The Raft group.
    pub group: GroupId,
    /// Distinguishes groups that had the same number one after another.
    pub tag: GroupTag,
    /// This replica.
    pub replica: ReplicaId,
}
