//! The jobs on their way to a WebSocket's worker: each waits until its lease is stored, and then
//! for a free slot. A job that is dropped here goes back without an attempt.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::task::{Context, Poll};

use quorate::{GroupRecord, LoanReceipt};
use quorate_protocol::{PartitionId, TopicId};

use crate::clients::queue_members::{StoringLeases, may_store_later};
use crate::memory::record_bytes;

/// A number of jobs, and their memory.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct JobCount {
    pub(super) jobs: usize,
    pub(super) bytes: usize,
}

impl JobCount {
    fn add(&mut self, record: &GroupRecord) {
        self.jobs += 1;
        self.bytes += record_bytes(record);
    }

    const fn deduct(&mut self, part: Self) {
        self.jobs -= part.jobs;
        self.bytes -= part.bytes;
    }

    fn of<'a>(records: impl IntoIterator<Item = &'a GroupRecord>) -> Self {
        let mut count = Self::default();
        records.into_iter().for_each(|record| count.add(record));
        count
    }
}

/// Each partition has one request at a time. That keeps its order, and a partition without a leader
/// delays no other.
#[derive(Default)]
struct UnstoredJobs {
    storing: Option<(StoringLeases, JobCount)>,
    waiting: Vec<GroupRecord>,
}

impl Drop for UnstoredJobs {
    fn drop(&mut self) {
        self.waiting.drain(..).for_each(GroupRecord::requeue);
    }
}

#[derive(Default)]
pub(super) struct UnsentJobs {
    unstored: BTreeMap<(TopicId, PartitionId), UnstoredJobs>,
    stored: VecDeque<(GroupRecord, LoanReceipt)>,
    count: JobCount,
}

impl fmt::Debug for UnsentJobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.count.fmt(f)
    }
}

impl UnsentJobs {
    pub(super) const fn count(&self) -> JobCount {
        self.count
    }

    pub(super) fn push(&mut self, record: GroupRecord) {
        self.count.add(&record);
        let partition = (record.place().topic_id, record.partition);
        self.unstored
            .entry(partition)
            .or_default()
            .waiting
            .push(record);
    }

    /// Advances the requests, which `store` begins. Fails if the member cannot continue.
    pub(super) fn poll_store(
        &mut self,
        cx: &mut Context<'_>,
        store: impl Fn(Vec<GroupRecord>) -> StoringLeases,
    ) -> quorate::Result<()> {
        // Each request costs a commit, so jobs gather for it while most of them have their leases.
        let is_due = 2 * self.stored.len() <= self.count.jobs;

        for partition in self.unstored.values_mut() {
            while partition.storing.is_some() || (is_due && !partition.waiting.is_empty()) {
                let (storing, count) = partition.storing.get_or_insert_with(|| {
                    let count = JobCount::of(&partition.waiting);
                    (store(std::mem::take(&mut partition.waiting)), count)
                });
                let Poll::Ready(result) = storing.as_mut().poll(cx) else {
                    break;
                };
                self.count.deduct(*count);
                partition.storing = None;

                match result {
                    Ok(leased) => {
                        leased.iter().for_each(|(record, _)| self.count.add(record));
                        self.stored.extend(leased);
                    }
                    Err(error) if may_store_later(&error) => {}
                    Err(error) => return Err(error),
                }
            }
        }

        self.unstored
            .retain(|_, partition| partition.storing.is_some() || !partition.waiting.is_empty());
        Ok(())
    }

    /// The oldest job whose lease is stored, and that was not taken from the member since. Its
    /// time limit starts again.
    pub(super) fn pop(&mut self) -> Option<(GroupRecord, LoanReceipt)> {
        loop {
            let (record, receipt) = self.stored.pop_front()?;
            self.count.deduct(JobCount::of([&record]));
            if record.extend() {
                return Some((record, receipt));
            }
        }
    }

    /// Gives back all but the oldest `kept` jobs that wait for a slot.
    pub(super) fn truncate(&mut self, kept: usize) {
        for (record, _) in self.stored.drain(kept.min(self.stored.len())..) {
            self.count.deduct(JobCount::of([&record]));
            record.requeue();
        }
    }
}
