//! The worker behind a WebSocket that has joined a group.
//!
//! * Each job that it was sent takes one of its slots until it answers, also after the job was
//!   taken from it. If it has joined with `resume`, it is told of such a loss.
//! * In a work queue, a job's lease is stored before the job is sent. With `resume`, it lasts for
//!   [`LEASE_TIME`] after the connection. The member's session keeps the leases of the jobs that it
//!   holds; those of the others are renewed here, until their answers are stored.
//! * The member enforces `handle_timeout_ms` for the jobs that it holds, and this file for the
//!   others.

use std::collections::BTreeSet;
use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::{Group, GroupRecord, LoanReceipt, SettleRecords};
use quorate_protocol::internal::TIMEOUT_REASON;
use quorate_protocol::{GroupOrder, HoldMode, MemberWorker, PartitionId, RemoteWorker};
use tokio::time::{Sleep, sleep, timeout};

use crate::clock::GatewayClock;
use crate::live::request::Join;
use crate::live::sent_record::{AnswerSender, SentRecord, SentRecords};
use crate::live::unsent_jobs::UnsentJobs;
use crate::live::worker_window::{Prefetching, WorkerWindow};

/// The default session timeout of a member that connects to the brokers itself.
const LEASE_TIME: Duration = Duration::from_secs(10);
/// How often a worker's jobs are checked for losses, and its rate is measured.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How often the leases are renewed that the member does not hold.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a renewal may take to reach the leaders.
const RENEWAL_DELAY: Duration = Duration::from_secs(1);
/// A connection may end just before a renewal, and [`LEASE_TIME`] must be left then.
const RENEWED_TIME: Duration = LEASE_TIME
    .saturating_add(RENEWAL_INTERVAL)
    .saturating_add(RENEWAL_DELAY);

type PendingAnswers = <SettleRecords as IntoFuture>::IntoFuture;

pub(super) struct SocketWorker {
    identity: RemoteWorker,
    pub(super) window: WorkerWindow,
    /// In partition order, records have no leases.
    pub(super) has_leases: bool,
    /// Whether it continues its jobs on another connection.
    pub(super) resumes: bool,
    pub(super) unsent: UnsentJobs,
    /// The recalled partitions of which it was told, as the member lists them.
    recalled: Vec<(Arc<str>, PartitionId)>,
    sender: AnswerSender,
    next_check: Pin<Box<Sleep>>,
    /// Starts at the join.
    clock: GatewayClock,
    handle_timeout: Option<Duration>,
    next_renewal: Duration,
    renewal: Option<PendingAnswers>,
    /// The failures of overdue jobs on their way. Each job is in at most one of them.
    failures: Vec<PendingAnswers>,
}

impl fmt::Debug for SocketWorker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SocketWorker")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

impl SocketWorker {
    pub(super) fn new(
        group: &Group,
        MemberWorker { worker, resumes }: MemberWorker,
        join: &Join,
        sender: AnswerSender,
    ) -> Self {
        let has_leases = group.settings().order != GroupOrder::Partition;
        let prefetching = Prefetching::of(join.takes_ahead, has_leases, join.handle_timeout);

        Self {
            identity: worker,
            window: WorkerWindow::new(join.max, prefetching),
            has_leases,
            resumes,
            unsent: UnsentJobs::default(),
            recalled: Vec::new(),
            sender,
            next_check: Box::pin(sleep(Duration::ZERO)),
            clock: GatewayClock::start(),
            handle_timeout: join.handle_timeout,
            next_renewal: Duration::ZERO,
            failures: Vec::new(),
            renewal: None,
        }
    }

    /// How long its jobs outlive the connection, if they do.
    pub(super) fn lease_time(&self) -> Option<Duration> {
        (self.has_leases && self.resumes).then_some(LEASE_TIME)
    }

    /// Renews the leases of resumed jobs before the join is confirmed, from when on the worker
    /// counts on the whole lease time again.
    pub(super) fn resume(
        &self,
        group: &Group,
        resumed: &SentRecords,
    ) -> impl Future<Output = ()> + use<> {
        let renewal = self.renew(group, resumed);
        // The first check repeats the renewal, and reports its losses and errors.
        async { drop(timeout(RENEWAL_DELAY, renewal).await) }
    }

    fn renew(&self, group: &Group, sent: &SentRecords) -> PendingAnswers {
        let request = group.settle().for_worker(HoldMode::RESUME, &self.identity);
        sent.values()
            .filter(|job| !self.is_overdue(job))
            .filter_map(SentRecord::detached_lease)
            .chain(self.sender.waiting_leases())
            .fold(request, |request, receipt| {
                request.hold(receipt, RENEWED_TIME)
            })
            .into_future()
    }

    /// The time for [`SentRecord::extended_at`].
    pub(super) fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    pub(super) fn is_overdue(&self, job: &SentRecord) -> bool {
        self.handle_timeout
            .is_some_and(|limit| self.now() >= job.extended_at + limit)
    }

    /// Gives back the unsent jobs, and takes no further one.
    pub(super) fn stop(&mut self, group: &Group) {
        self.window.close();
        self.unsent = UnsentJobs::default();
        group.set_free_slots(0);
    }

    /// Lets the member take the records for which there is room beside the sent ones.
    pub(super) fn limit_member(&mut self, group: &Group, sent: &SentRecords) {
        if self.window.prefetch() > 0 && group.is_failing() {
            self.window.forget_rate();
            self.unsent = UnsentJobs::default();
        }

        let taken = sent.len() + self.unsent.count().jobs;
        // Only a job with a lease can wait in the gateway.
        let taken_max = if self.has_leases {
            self.window.taken_max()
        } else {
            self.window.sent_max()
        };
        group.set_free_slots(taken_max.saturating_sub(taken));
    }

    /// Stores the leases of the unsent jobs. Fails if the member cannot continue.
    pub(super) fn poll_store(
        &mut self,
        cx: &mut Context<'_>,
        group: &Group,
    ) -> quorate::Result<()> {
        let time = self.lease_time().unwrap_or(Duration::ZERO);
        self.unsent.poll_store(cx, |records| {
            Box::pin(group.store_leases(records, HoldMode::KEEP, time, &self.identity))
        })
    }

    pub(super) fn has_free_slot(&self, sent: &SentRecords) -> bool {
        sent.len() < self.window.sent_max()
    }

    /// The next job with a stored lease, if a slot is free.
    pub(super) fn next_job(&mut self, sent: &SentRecords) -> Option<(GroupRecord, LoanReceipt)> {
        self.has_free_slot(sent).then(|| self.unsent.pop())?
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
            && self.window.is_idle()
            && self.sender.is_idle();
        while !is_idle && self.next_check.as_mut().poll(cx).is_ready() {
            self.next_check.set(sleep(CHECK_INTERVAL));
            self.adapt_prefetch(group, sent);
            lost.extend(self.check_jobs(group, sent));
            lost.extend(self.fail_overdue(group, sent));
            // The member may have room for more records now.
            cx.waker().wake_by_ref();
        }

        if let Some(renewal) = &mut self.renewal
            && let Poll::Ready(renewed) = renewal.as_mut().poll(cx)
        {
            self.renewal = None;
            match renewed {
                Ok(renewed) => lost.extend(sent_receipts(sent, &renewed.lost)),
                Err(error) => {
                    tracing::debug!(group = group.name(), %error, "could not renew leases; will retry")
                }
            }
        }

        self.failures.retain_mut(|failure| {
            let polled = failure.as_mut().poll(cx);
            if let Poll::Ready(Err(error)) = &polled {
                tracing::debug!(group = group.name(), %error, "could not fail overdue jobs; their leases will expire");
            }
            polled.is_pending()
        });

        // The worker may have answered meanwhile.
        lost.retain(|receipt| {
            sent.get_mut(receipt)
                .is_some_and(|job| !std::mem::replace(&mut job.is_lost, true))
        });
        lost
    }

    /// Whether it may get records in partition order before it has answered the earlier ones.
    pub(super) fn gets_unleased_ahead(&self) -> bool {
        !self.has_leases && self.window.sends_ahead()
    }

    /// The partitions that were recalled since the last call, if the worker may have their records
    /// ahead. A recall is also how an operator's change of a waiting record reaches a member.
    pub(super) fn take_recalled(&mut self, group: &Group) -> Vec<(Arc<str>, PartitionId)> {
        if !self.gets_unleased_ahead() {
            return Vec::new();
        }

        let told = std::mem::replace(&mut self.recalled, group.recalled_partitions());
        let new = self.recalled.iter().filter(|one| !told.contains(one));
        new.cloned().collect()
    }

    fn adapt_prefetch(&mut self, group: &Group, sent: &SentRecords) {
        if group.is_failing() {
            self.window.forget_rate();
        } else {
            self.window.end_interval();
        }
        if !self.has_leases {
            group.allow_ahead(|partition| self.window.ahead_in(partition));
        }

        // The margin keeps small changes of the rate from giving jobs back.
        let free_slots = self.window.sent_max().saturating_sub(sent.len());
        self.unsent
            .truncate(2 * self.window.prefetch() + free_slots);
        self.limit_member(group, sent);
    }

    /// Finds the jobs that have left the member, and returns those without a lease. For the others,
    /// the renewal shows whether they are lost.
    fn check_jobs(&mut self, group: &Group, sent: &mut SentRecords) -> Vec<String> {
        let mut lost = Vec::new();
        for (receipt, job) in sent.iter_mut() {
            if let Some(record) = job.record.take_if(|record| !record.is_in_flight()) {
                record.leave_to_receipt();
                self.next_renewal = Duration::ZERO;
                lost.extend(job.lease.is_none().then(|| receipt.clone()));
            }
        }

        if self.now() >= self.next_renewal {
            self.next_renewal = self.now() + RENEWAL_INTERVAL;
            // The last request may still wait for one partition, which must not delay the others.
            self.renewal = Some(self.renew(group, sent));
        }
        lost
    }

    /// Fails the overdue jobs that the member does not hold, and returns their receipts.
    fn fail_overdue(&mut self, group: &Group, sent: &SentRecords) -> Vec<String> {
        let overdue = sent.values().filter(|job| self.is_overdue(job));
        let receipts: Vec<_> = overdue.filter_map(SentRecord::detached_lease).collect();

        if !receipts.is_empty() {
            let request = receipts.iter().fold(group.settle(), |request, receipt| {
                request.nack(*receipt, TIMEOUT_REASON, None)
            });
            self.failures.push(request.into_future());
        }
        sent_receipts(sent, &receipts)
    }
}

/// The receipts by which the worker knows the jobs with these leases.
fn sent_receipts(sent: &SentRecords, leases: &[LoanReceipt]) -> Vec<String> {
    if leases.is_empty() {
        return Vec::new();
    }

    let leases: BTreeSet<_> = leases.iter().map(ToString::to_string).collect();
    let has_one = |job: &SentRecord| {
        job.lease
            .is_some_and(|lease| leases.contains(&lease.to_string()))
    };
    let jobs = sent.iter().filter(|(_, job)| has_one(job));
    jobs.map(|(receipt, _)| receipt.clone()).collect()
}
