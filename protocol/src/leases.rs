//! Answers for leased records of a work queue that come from a process other than the member that
//! holds the leases.
//!
//! The member hands out receipts for its records, each with the member's id, the record's position
//! and the attempt number. The partition's leader settles the record and notifies the member. The
//! id also has the number of the delivery: see `deliveries.rs`.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::ids::{Generation, MemberId, Offset, PartitionId, TopicId};
use crate::message::{bodies, messages};

/// Records in one list of a request.
pub const LEASES_MAX: usize = 1_024;

/// A record that is leased to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasedRecord {
    /// The record.
    pub offset: Offset,
    /// The number of the attempt, from 1. A record that was leased again since then has a higher
    /// one.
    pub attempt: u32,
}

/// A leased record whose handling failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedLease {
    /// The record.
    pub record: LeasedRecord,
    /// Whether it is parked, even if it has attempts left.
    pub reject: bool,
    /// The wait before it is leased again, in milliseconds. None: the backoff of the group.
    pub delay_ms: Option<u64>,
    /// Why it failed, as human-readable text.
    pub reason: Text<200>,
}

/// The results of [`AnswerLeases`], once the changes are committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasesSettled {
    /// Whether this broker leads the partition and knows the member's leases. If not, nothing was
    /// changed, and another broker may have to be asked, or this one again.
    pub decided: bool,
    /// Records that the member does not have in this attempt: nothing was changed for them.
    pub lost: Bounded<Offset, 2_176>,
}

/// Answers for records of one partition that are leased to one member. The caller publishes the dead
/// letters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnswerLeases {
    /// Name of the consumer group.
    pub group: Text<128>,
    /// The member that has the records.
    pub member: MemberId,
    /// Id of the topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// Records that are done.
    pub done: Bounded<LeasedRecord, LEASES_MAX>,
    /// Records whose handling failed.
    pub failed: Bounded<FailedLease, 128>,
    /// Records that are still being processed: `group.handle_timeout_ms` restarts.
    pub extended: Bounded<LeasedRecord, LEASES_MAX>,
    /// Records whose leases move to the broker, so that they outlive the member.
    pub held: Bounded<LeasedRecord, LEASES_MAX>,
    /// For how long, in milliseconds. Extending such a lease restarts this time.
    pub hold_ms: u64,
    /// Whether the caller has tried to publish the dead letters, so that records after their last
    /// attempt are parked.
    pub park: bool,
}

/// The answer to [`AnswerLeases`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasesAnswered {
    /// The results of the answers.
    pub settled: LeasesSettled,
    /// Name of the records' topic.
    pub topic: Text<128>,
    /// The dead-letter topic of the group.
    pub dead_letter: Text<128>,
    /// The generation of the partition, which each reset of a work queue increases. Part of the ids
    /// of dead letters.
    pub generation: Generation,
    /// Failed records for which nothing was changed: the caller publishes their dead letters, and
    /// then answers again.
    pub to_copy: Bounded<Offset, 128>,
}

/// Notifies a member of a work queue of what another process has answered for its records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseNotice {
    /// Number of the assignment.
    pub assignment: u32,
    /// Records that are done or parked.
    pub passed: Bounded<Offset, 1_152>,
    /// Records that are leased again later.
    pub failed: Bounded<Offset, 128>,
    /// Records that are still being processed.
    pub extended: Bounded<Offset, LEASES_MAX>,
}

messages! {
    LeaseNotice: LEASE_NOTICE v 1,
}

bodies! {
    LeasesSettled,
    AnswerLeases,
    LeasesAnswered,
}
