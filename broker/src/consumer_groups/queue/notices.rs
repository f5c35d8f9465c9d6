//! Tells a member what has happened to its records elsewhere: by a receipt, or by an operator.

use std::time::Duration;

use quorate_protocol::{
    Bounded, LEASES_MAX, LeaseNotice, LeasedRecord, MemberId, Offset, ReceiptsFailed,
};

use crate::consumer_groups::queue::WorkQueue;
use crate::consumer_groups::strategy::events::{Action, PartitionKey};

/// Maximum failed records in one `LeaseNotice` frame.
const FAILED_MAX: usize = 128;
/// How long capacity is withheld from a member that confirms no notice: more than a round trip on a
/// long link. Its demand may not change, so the broker cannot wait for a new one.
pub(super) const WITHHOLD_MAX: Duration = Duration::from_millis(500);

/// What a member has to learn about its records in one partition.
#[derive(Debug, Default)]
pub(super) struct HolderNotice {
    /// Records that are done or parked.
    pub(super) passed: Vec<Offset>,
    /// Unfinished records that it no longer holds. Later ones of their keys have to wait.
    pub(super) gone: Vec<Offset>,
    /// Those of both whose handlers have failed without asking for a delay.
    pub(super) failures: Vec<LeasedRecord>,
    /// Records whose handle timeout starts again.
    pub(super) extended: Vec<Offset>,
    /// Whether it must ask again before it gets records in place of those that are gone.
    pub(super) withholds: bool,
}

impl WorkQueue {
    /// Sends a notice to a member, if the partition is assigned to it.
    pub(super) fn notify(
        &mut self,
        now: Duration,
        id: MemberId,
        key: PartitionKey,
        notice: &HolderNotice,
    ) {
        let member = self.partitions[&key].members.get(&id);
        let Some(assigned) = member.and_then(|member| member.assigned) else {
            return;
        };

        let mut passed = notice.passed.chunks(LEASES_MAX);
        let mut gone = notice.gone.chunks(FAILED_MAX);
        let mut extended = notice.extended.chunks(LEASES_MAX);

        let withheld = if notice.withholds {
            notice.gone.len()
        } else {
            0
        };
        if let Some(load) = self.loads.get_mut(&assigned.stream)
            && let Some(number) = load.add_notices(gone.len() as u64, withheld as u64)
        {
            self.withheld_until
                .push_back((now + WITHHOLD_MAX, assigned.stream, number));
        }

        if !notice.failures.is_empty() {
            let records = Bounded::clipped(notice.failures.iter().copied());
            self.actions.push(Action::ReceiptsFailed {
                stream: assigned.stream,
                failed: ReceiptsFailed { records },
            });
        }

        for _ in 0..passed.len().max(gone.len()).max(extended.len()) {
            let answered = LeaseNotice {
                assignment: assigned.number,
                passed: Bounded::clipped(passed.next().into_iter().flatten().copied()),
                failed: Bounded::clipped(gone.next().into_iter().flatten().copied()),
                extended: Bounded::clipped(extended.next().into_iter().flatten().copied()),
            };
            self.actions.push(Action::ReceiptsAnswered {
                stream: assigned.stream,
                answered,
            });
        }
    }

    /// Takes the records from their members whose receipt leases a write has just stored.
    pub(super) fn detach_stored(&mut self, now: Duration, key: PartitionKey) {
        let partition = self
            .partitions
            .get_mut(&key)
            .expect("the write belongs to this partition");
        let detached = partition.detach_stored(now);

        for of_member in detached.chunk_by(|(one, _), (other, _)| one == other) {
            let (id, _) = of_member[0];
            self.release_load(id, key, of_member.len() as u64);

            let gone = of_member.iter().map(|(_, offset)| *offset).collect();
            self.notify(
                now,
                id,
                key,
                &HolderNotice {
                    gone,
                    withholds: true,
                    ..HolderNotice::default()
                },
            );
        }
    }

    /// Repeats the notices that a member has missed before its claim.
    pub(super) fn repeat_notices(
        &mut self,
        now: Duration,
        id: MemberId,
        key: PartitionKey,
        claimed: &[(Offset, Offset)],
    ) {
        let partition = self
            .partitions
            .get_mut(&key)
            .expect("the claim belongs to this partition");
        let missed = partition.take_missed_notices(id, claimed);
        let (gone, passed) = missed
            .into_iter()
            .partition(|offset| partition.is_open(*offset));

        // A worker may have extended its lease while that was detached.
        let extended = partition.attached_to(id);
        self.notify(
            now,
            id,
            key,
            &HolderNotice {
                passed,
                gone,
                failures: Vec::new(),
                extended,
                withholds: true,
            },
        );
    }

    /// Frees the capacity that was withheld for too long. Returns when that is due next.
    pub(super) fn free_withheld(&mut self, now: Duration) -> Option<Duration> {
        loop {
            let (until, stream, notice) = *self.withheld_until.front()?;
            if now < until {
                return Some(until);
            }
            self.withheld_until.pop_front();
            if let Some(load) = self.loads.get_mut(&stream) {
                load.stop_withholding(notice);
            }
        }
    }
}
