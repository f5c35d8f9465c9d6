//! A WebSocket's worker that has joined with `resume`.
//!
//! * Each job that it was sent takes one of its slots until it answers, also after the job was
//!   taken from it. It is told of such a loss.
//! * In a work queue, a job's lease is stored before the job is sent, and lasts for [`LEASE_TIME`]
//!   after the connection. The member's session keeps the leases of the jobs that it holds; those
//!   of the others are renewed here.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::{Group, GroupRecord, LoanReceipt, SettleRecords};
use quorate_protocol::{GroupOrder, HoldMode, RemoteWorker};
use tokio::time::{Sleep, sleep};

use crate::live::sent_record::SentRecords;
use crate::live::unsent_jobs::UnsentJobs;

/// The default session timeout of a member that connects to the brokers itself.
const LEASE_TIME: Duration = Duration::from_secs(10);
/// How often a worker's jobs are checked for losses, and its rate is measured.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A lease survives three renewals that fail.
const CHECKS_PER_RENEWAL: u32 = 20;
/// The most jobs whose leases are stored before the worker has slots for them.
pub(super) const PREFETCH_MAX: usize = 1_000;

/// How many jobs to prefetch after an interval with so many answers: those of half an interval.
/// That hides the time of a commit from a fast worker, and a slow one keeps no job from the others.
fn prefetch_after(answers: usize) -> usize {
    (answers / 2).min(PREFETCH_MAX)
}

pub(super) struct ResumingWorker {
    identity: RemoteWorker,
    slots: usize,
    /// `None` in partition order, where records have no leases.
    pub(super) lease_time: Option<Duration>,
    pub(super) unsent: UnsentJobs,
    /// The answers since the last check.
    pub(super) answers: usize,
    prefetch: usize,
    next_check: Pin<Box<Sleep>>,
    checks_until_renewal: u32,
    renewal: Option<<SettleRecords as IntoFuture>::IntoFuture>,
}

impl fmt::Debug for ResumingWorker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResumingWorker")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

impl ResumingWorker {
    pub(super) fn new(group: &Group, identity: RemoteWorker, slots: usize) -> Self {
        Self {
            identity,
            slots,
            lease_time: (group.settings().order != GroupOrder::Partition).then_some(LEASE_TIME),
            unsent: UnsentJobs::default(),
            answers: 0,
            prefetch: 0,
            next_check: Box::pin(sleep(Duration::ZERO)),
            checks_until_renewal: 0,
            renewal: None,
        }
    }

    /// Gives back the unsent jobs, and takes no further one.
    pub(super) fn stop(&mut self, group: &Group) {
        self.slots = 0;
        self.prefetch = 0;
        self.unsent = UnsentJobs::default();
        group.set_free_slots(0);
    }

    /// Lets the member take the records for which there is room beside the sent ones.
    pub(super) fn limit_member(&mut self, group: &Group, sent: &SentRecords) {
        if self.prefetch > 0 && group.is_failing() {
            self.prefetch = 0;
            self.unsent = UnsentJobs::default();
        }

        let taken = sent.len() + self.unsent.count().jobs;
        group.set_free_slots((self.slots + self.prefetch).saturating_sub(taken));
    }

    /// Stores the leases of the unsent jobs. Fails if the member cannot continue.
    pub(super) fn poll_store(
        &mut self,
        cx: &mut Context<'_>,
        group: &Group,
    ) -> quorate::Result<()> {
        self.unsent.poll_store(cx, |records| {
            Box::pin(group.store_leases(records, HoldMode::KEEP, LEASE_TIME, &self.identity))
        })
    }

    /// The next job with a stored lease, if a slot is free.
    pub(super) fn next_job(&mut self, sent: &SentRecords) -> Option<(GroupRecord, LoanReceipt)> {
        (sent.len() < self.slots).then(|| self.unsent.pop())?
    }

    /// Keeps the leases of the sent jobs alive. Returns the receipts of those that were lost since
    /// the last call.
    pub(super) fn poll_lost(
        &mut self,
        cx: &mut Context<'_>,
        group: &Group,
        sent: &mut SentRecords,
    ) -> Vec<String> {
        let mut lost = Vec::new();
        let is_idle = sent.is_empty()
            && self.unsent.count().jobs == 0
            && self.prefetch == 0
            && self.answers == 0;
        while !is_idle && self.next_check.as_mut().poll(cx).is_ready() {
            self.next_check.set(sleep(CHECK_INTERVAL));
            self.adapt_prefetch(group, sent);
            lost.extend(self.check_jobs(group, sent));
            // The member may have room for more records now.
            cx.waker().wake_by_ref();
        }

        if let Some(renewal) = &mut self.renewal
            && let Poll::Ready(renewed) = renewal.as_mut().poll(cx)
        {
            self.renewal = None;
            match renewed {
                Ok(renewed) => lost.extend(renewed.lost.iter().map(ToString::to_string)),
                Err(error) => {
                    tracing::debug!(group = group.name(), %error, "could not renew leases; will retry")
                }
            }
        }

        // The worker may have answered meanwhile.
        lost.retain(|receipt| {
            sent.get_mut(receipt)
                .is_some_and(|job| !std::mem::replace(&mut job.is_lost, true))
        });
        lost
    }

    fn adapt_prefetch(&mut self, group: &Group, sent: &SentRecords) {
        let answers = std::mem::take(&mut self.answers);
        if self.lease_time.is_some() && self.slots > 0 && !group.is_failing() {
            self.prefetch = prefetch_after(answers);
        }

        // The margin keeps small changes of the rate from giving jobs back.
        self.unsent
            .truncate(2 * self.prefetch + self.slots.saturating_sub(sent.len()));
        self.limit_member(group, sent);
    }

    /// Finds the jobs that have left the member, and returns those without a lease. For the others,
    /// the renewal shows whether they are lost.
    fn check_jobs(&mut self, group: &Group, sent: &mut SentRecords) -> Vec<String> {
        let mut lost = Vec::new();
        for (receipt, job) in sent.iter_mut() {
            if let Some(record) = job.record.take_if(|record| !record.is_in_flight()) {
                record.leave_to_receipt();
                self.checks_until_renewal = 0;
                lost.extend(job.lease.is_none().then(|| receipt.clone()));
            }
        }

        if self.checks_until_renewal == 0 {
            self.checks_until_renewal = CHECKS_PER_RENEWAL;
            let detached = sent
                .values()
                .filter(|job| job.record.is_none() && !job.is_lost);
            let request = group.settle().for_worker(HoldMode::RESUME, &self.identity);
            let request = detached
                .filter_map(|job| job.lease)
                .fold(request, |request, receipt| {
                    request.hold(receipt, LEASE_TIME)
                });
            // The last request may still wait for one partition, which must not delay the others.
            self.renewal = Some(request.into_future());
        }
        self.checks_until_renewal -= 1;
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefetch_follows_the_rate_up_to_its_limit() {
        assert_eq!(
            [0, 1, 20, 2 * PREFETCH_MAX + 2].map(prefetch_after),
            [0, 0, 10, PREFETCH_MAX]
        );
    }
}
