//! Messages of GROUP streams, between a member of a consumer group and a broker.
//!
//! A member has one GROUP stream to each broker. A broker assigns the partitions that it leads to
//! the members that are connected to it, and stores which records they have settled.
//!
//! If the group keeps partition order, one member at a time owns a partition, and reads its records
//! on a SUBSCRIBE stream. In a work queue several members share it: the broker leases records to
//! each, which arrive on the GROUP stream.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::error_code::ErrorCode;
use crate::ids::{Generation, MemberId, Offset, PartitionId, ProducerEpoch, Term, TopicId};
use crate::leases::LeasedRecord;
use crate::message::{bodies, messages};

/// Parameters of a GROUP stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupParams {
    /// Name of the consumer group.
    pub group: Text<128>,
    /// Id of the member, the same with all brokers.
    pub member: MemberId,
    /// Epoch of the member's name. The newest epoch replaces all earlier ones; 0 without a name.
    pub epoch: ProducerEpoch,
    /// How long the member keeps its partitions without a heartbeat.
    pub session_ms: u32,
    /// Whether the member keeps its partitions for that time even if it closes the stream.
    pub stays: bool,
}

/// What a member wants to consume: the first message on a GROUP stream after the accept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupJoin {
    /// Names of topics, in which `*` stands for any characters.
    pub topics: Bounded<Text<128>, 64>,
    /// The settings of the group that the member expects. The first member sets them.
    pub settings: Bounded<GroupSetting, 16>,
}

/// A setting of a consumer group, as text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSetting {
    /// Name without the prefix `group.`.
    pub name: Text<32>,
    /// Value.
    pub value: Text<160>,
}

/// The member has joined. The broker sends this again when the settings change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupJoined {
    /// All settings of the group.
    pub settings: Bounded<GroupSetting, 16>,
}

/// Comes before each [`GroupJoined`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inherited {
    /// The settings that differ from the defaults although the member has not named them, and those
    /// that do not apply to it.
    pub settings: Bounded<InheritedSetting, 16>,
    /// Whether the member must park records instead of copying them to the dead-letter topic.
    pub withholds_dead_letters: bool,
}

/// One setting in [`Inherited`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InheritedSetting {
    /// The name and the value.
    pub setting: GroupSetting,
    /// Why it does not apply to this member; empty if it does.
    pub ignored_because: Text<512>,
}

/// Comes before each [`Assign`]. A stale leader may still assign a partition after the next one
/// has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignTerm {
    /// The term in which the broker leads the partition.
    pub term: Term,
}

/// The member owns a partition until it releases it, loses it, or its session ends. In a work queue
/// it may get records of the partition, and answers with a [`Claim`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assign {
    /// Number of the assignment on this stream.
    pub assignment: u32,
    /// Id of the topic.
    pub topic: TopicId,
    /// Name of the topic.
    pub name: Text<128>,
    /// The partition.
    pub partition: PartitionId,
    /// Increases with each owner. An assignment with a generation that the member already holds
    /// continues the earlier one.
    pub generation: Generation,
    /// The first record that is not settled.
    pub next: Offset,
    /// Settled records after `next`: pairs of a number of records that are not settled and a number
    /// of records that are.
    pub settled: Bounded<(u32, u32), 16384>,
    /// Records that were delivered and not settled, with the number of failed attempts.
    pub failed: Bounded<(Offset, u32), 1024>,
}

/// The broker asks the member to finish its records in flight in a partition, and to release it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recall {
    /// Number of the assignment.
    pub assignment: u32,
}

/// The broker cannot keep an assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unassign {
    /// Number of the assignment.
    pub assignment: u32,
    /// `StaleGeneration` if the member does not own the partition any more. With another code the
    /// member remains the owner until its session ends, and the partition's next leader assigns it
    /// again.
    pub code: ErrorCode,
}

/// The member's answers for its records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settle {
    /// Chosen by the member; the answer repeats it.
    pub request: u64,
    /// Number of the assignment.
    pub assignment: u32,
    /// The offset from which the pairs count.
    pub from: Offset,
    /// Pairs of a number of records that are not settled and a number of records that are.
    pub settled: Bounded<(u32, u32), 8192>,
    /// Records whose handling failed.
    pub failed: Bounded<FailedRecord, 128>,
    /// Prefetched records that the member returns, as pairs counted from `from`. Other members may
    /// get them.
    pub returned: Bounded<(u32, u32), 1024>,
    /// Whether the member releases the partition.
    pub release: bool,
}

/// A record whose handling failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedRecord {
    /// The record.
    pub offset: Offset,
    /// Number of failed attempts.
    pub attempts: u32,
    /// Whether the record is parked, so that it is not redelivered.
    pub aside: bool,
    /// The wait before a work queue leases the record again, in milliseconds.
    pub delay_ms: u64,
    /// Why it failed, as human-readable text.
    pub reason: Text<200>,
}

/// The answer to a [`Settle`], sent once it is committed or refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settled {
    /// The number from the request.
    pub request: u64,
    /// `OK`, or why nothing was settled.
    pub code: ErrorCode,
}

/// The records of a partition that are leased to a member and that are not confirmed as settled:
/// its answer to an [`Assign`] in a work queue. The leader may have changed since they were leased.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Number of the assignment.
    pub assignment: u32,
    /// The offset from which the pairs count.
    pub from: Offset,
    /// Pairs of a number of records that the member does not have and a number of records that it
    /// has.
    pub held: Bounded<(u32, u32), 8192>,
}

/// The broker leases records of a work queue. A Records frame with their batches follows. A batch
/// that the broker cannot divide also holds records that are not leased.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseGrant {
    /// Number of the assignment.
    pub assignment: u32,
    /// The first record.
    pub from: Offset,
    /// The records, as ranges from `from` on; see [`offset_runs`].
    pub leased: Bounded<(u32, u32), 4096>,
    /// Those of the records that were delivered before, with the number of failed attempts.
    pub failed: Bounded<(Offset, u32), 1024>,
}

/// Records of a work queue were removed from the topic before the group had handled them. One
/// member is notified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missed {
    /// Number of the assignment.
    pub assignment: u32,
    /// The first of these records.
    pub from: Offset,
    /// The offset after the last one. Records between the two may have been handled.
    pub to: Offset,
}

/// Settled and failed records that do not fit the [`Assign`] that follows. There may be several of
/// these frames.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignDetails {
    /// The offset from which the pairs count.
    pub from: Offset,
    /// Pairs of a number of records that are not settled and a number of records that are.
    pub settled: Bounded<(u32, u32), 4096>,
    /// Records that were delivered and not settled, with the number of failed attempts.
    pub failed: Bounded<(Offset, u32), 1024>,
}

/// Records of the [`Assign`] or [`LeaseGrant`] that follows which a member may have had when it crashed.
/// The member announces each of them with [`Announce`], so that the next crash counts for the right
/// record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspects {
    /// The offset from which the pairs count.
    pub from: Offset,
    /// The records, as ranges from `from` on; see [`offset_runs`].
    pub records: Bounded<(u32, u32), 4096>,
    /// Whether these records must be delivered alone, with no other record in flight.
    pub alone: bool,
    /// How long the member may keep its application waiting for all this, in milliseconds.
    pub wait_ms: u32,
}

/// The only record that a member has in flight. If the member crashes now, that counts as a failed
/// attempt of the record. Replaces the earlier frame. The answer is a [`Settled`], sent at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announce {
    /// Chosen by the member; the answer repeats it.
    pub request: u64,
    /// The number of the assignment, and the record. None: there is no such record.
    pub record: Option<(u32, LeasedRecord)>,
}

/// How many records of a work queue a member may have at once. Replaces the earlier demand.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    /// Number of records that the member may have from this broker.
    pub records: u32,
    /// Only records without a failed attempt: the member tests whether its application works again.
    pub untried: bool,
    /// Only records for which no other member has capacity: the application has stopped waiting,
    /// and may ask again.
    pub standby: bool,
}

/// A [`Demand`] for a batch. The broker answers with a [`Settled`] after the last [`LeaseGrant`] of the
/// records that wait now. Until then it leases one record of each key. A later frame of this kind
/// replaces an unanswered one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    /// Chosen by the member; the answer repeats it.
    pub request: u64,
    /// Stays in effect after the answer.
    pub demand: Demand,
}

messages! {
    Inherited: INHERITED v 1,
    GroupJoin: GROUP_JOIN v 1,
    GroupJoined: GROUP_JOINED v 1,
    Assign: ASSIGN v 1,
    Recall: RECALL v 1,
    Unassign: UNASSIGN v 1,
    Settle: SETTLE v 1,
    Settled: SETTLED v 1,
    Claim: CLAIM v 1,
    LeaseGrant: LEASE_GRANT v 1,
    Missed: MISSED v 1,
    AssignTerm: ASSIGN_TERM v 1,
    AssignDetails: ASSIGN_DETAILS v 1,
    Suspects: SUSPECTS v 1,
    Announce: ANNOUNCE v 1,
    Demand: DEMAND v 1,
    Fetch: FETCH v 1,
}

bodies! {
    GroupParams,
}

/// Turns ascending ranges of offsets into pairs of a gap and a length, counted from `from`. Ranges
/// before `from` are left out; at most `max` pairs. A gap or a length that exceeds 32 bits takes
/// several pairs.
pub fn offset_runs(
    from: Offset,
    ranges: impl IntoIterator<Item = (Offset, Offset)>,
    max: usize,
) -> Vec<(u32, u32)> {
    let mut runs = Vec::new();
    let mut at = from;
    for (start, end) in ranges {
        while start.max(at) < end {
            if runs.len() == max {
                return runs;
            }
            let gap = u32::try_from(start.distance_from(at)).unwrap_or(u32::MAX);
            at = Offset::new(at.get() + u64::from(gap));
            let length = if at < start {
                0
            } else {
                u32::try_from(end.distance_from(at)).unwrap_or(u32::MAX)
            };
            at = Offset::new(at.get() + u64::from(length));
            runs.push((gap, length));
        }
    }
    runs
}

/// The ranges of offsets that [`offset_runs`] has encoded. Ranges beyond the last offset are left
/// out.
pub fn offset_ranges(
    from: Offset,
    runs: &[(u32, u32)],
) -> impl Iterator<Item = (Offset, Offset)> + '_ {
    runs.iter().scan(from, |at, (gap, length)| {
        let start = at.checked_add(u64::from(*gap))?;
        *at = start.checked_add(u64::from(*length))?;
        Some((start, *at))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(pairs: &[(u64, u64)]) -> Vec<(Offset, Offset)> {
        let pairs = pairs.iter();
        pairs
            .map(|(from, to)| (Offset::new(*from), Offset::new(*to)))
            .collect()
    }

    #[test]
    fn offset_runs_are_decoded_as_encoded() {
        let given = ranges(&[(10, 12), (15, 20), (20, 21)]);
        let runs = offset_runs(Offset::new(7), given.clone(), 10);
        assert_eq!(runs, [(3, 2), (3, 5), (0, 1)]);
        let decoded: Vec<_> = offset_ranges(Offset::new(7), &runs).collect();
        assert_eq!(decoded, given);
    }

    #[test]
    fn ranges_before_the_start_are_left_out() {
        let given = ranges(&[(0, 5), (6, 9), (30, 31), (40, 41)]);
        let runs = offset_runs(Offset::new(7), given, 2);
        assert_eq!(runs, [(0, 2), (21, 1)]);
    }

    #[test]
    fn ranges_beyond_32_bits_take_several_runs() {
        let most = u64::from(u32::MAX);
        let runs = offset_runs(Offset::ZERO, ranges(&[(most + 1, 2 * most + 2)]), 10);
        assert_eq!(runs, [(u32::MAX, 0), (1, u32::MAX), (0, 1)]);
        let last = offset_ranges(Offset::ZERO, &runs).last();
        assert_eq!(last.map(|(_, end)| end.get()), Some(2 * most + 2));
    }

    #[test]
    fn runs_beyond_the_last_offset_are_left_out() {
        let from = Offset::new(u64::MAX - 1);
        assert_eq!(offset_ranges(from, &[(1, 1)]).count(), 0);
    }
}
