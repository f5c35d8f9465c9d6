//! Receipt leases: the log reserves a record for one delivery, whatever happens to its member.
//!
//! | a leased record is | while | then |
//! |---|---|---|
//! | held by its member | the lease is being stored, or the member keeps it for a connected worker | it is detached |
//! | detached, and waits in `failed` | the time of the lease runs | the lease expires |
//!
//! An answer ends the lease in both states. The running attempt is not among the failed ones.
//!
//! # Why
//!
//! A worker behind a gateway is no member: the gateway joins the group for it. If only that member
//! held the job, a restart of the gateway would give it to a second worker while the first still
//! runs it. So `Group::store_leases` stores a lease before the gateway sends a job with its job
//! receipt.
//!
//! - For `POST take`, the member gives the record up once the lease is committed. The time runs
//!   from then on, and its expiry is a failed attempt.
//! - For an event stream or a WebSocket, the member keeps the record. The time runs once the member
//!   has ended or the worker has resumed elsewhere, and its expiry is a crash of the worker.
//!   Without `resume`, the lease of a WebSocket has no time of its own, and ends with the member.
//!
//! A connected worker keeps its member for three reasons. The member's session keeps the lease
//! alive without writes. Its circuit breaker sees the worker's failures. And a crash is attributed
//! to one record, where timed leases would charge an attempt to each job of the process.
//!
//! # When a gateway dies
//!
//! A new leader normally waits for the claim of each member, or for the end of its session. For a
//! gateway that died with the old leader, that would stop the backlog for 10 s. But all jobs that
//! such a member has given out are in the log, so the cursor marks it, and a new leader does not
//! wait for it. If the member is alive and claims later, it is granted only free records and its
//! own leases, and drops what it had prefetched. The mark is removed if one of its leases finds no
//! room in the cursor.
//!
//! A leader that survives ends the member's stream as soon as it suspects that the gateway's broker
//! is down, and frees the records without a lease. A wrong suspicion costs only a new stream.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::internal::CRASH_REASON;
use quorate_protocol::{
    GroupSettings, JobHolder, JobState, LeasedRecord, MemberId, MemberProcess, Offset, RangeSet,
    Text, delivery_id, delivery_number, is_delivery_of,
};

use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::strategy::jobs::KnownJob;
use crate::consumer_groups::strategy::retry_policy::is_last_attempt;
use crate::partition::cursors::{
    CursorChange, GroupCursor, LeaseTerms, RetryDelay, StoredDelivery,
};

pub(super) const EXPIRY_REASON: &str = "the lease ended without an answer";

#[derive(Debug)]
pub(super) struct ReceiptLease {
    pub(super) delivery: StoredDelivery,
    /// Why the attempt has failed if the lease expires. `None`: the expiry counts no attempt.
    failure: Option<&'static str>,
}

impl ReceiptLease {
    fn new(delivery: StoredDelivery) -> Self {
        let failure = delivery.terms.is_timed.then_some(EXPIRY_REASON);
        Self { delivery, failure }
    }

    /// The id in its receipt.
    pub(super) fn id(&self) -> MemberId {
        delivery_id(self.delivery.terms.member, self.delivery.number)
    }

    pub(super) fn is_timed(&self) -> bool {
        self.delivery.terms.is_timed
    }

    /// Makes the expiry count as a crash with this record. A worker that is alive renews the lease.
    pub(super) const fn count_crash(&mut self) {
        self.failure = Some(CRASH_REASON);
    }
}

impl QueuePartition {
    /// Loads the leases, all detached. The members and the failures must be loaded.
    pub(super) fn load_leases(&mut self, cursor: &GroupCursor, now: Duration) {
        for (offset, failure) in cursor.failed() {
            let Some(id) = cursor.lessee(offset) else {
                continue;
            };

            let without_worker = || StoredDelivery {
                number: delivery_number(id),
                terms: Arc::new(LeaseTerms {
                    member: id,
                    length_ms: failure.delay.delay_ms,
                    is_timed: true,
                    has_neighbours: false,
                    worker: None,
                }),
            };
            let delivery = cursor
                .deliveries
                .get(&offset)
                .cloned()
                .unwrap_or_else(without_worker);
            self.leases.insert(offset, ReceiptLease::new(delivery));
        }

        // The log has no start for a kept lease, nor for one that found no room among the failures.
        for (offset, delivery) in &cursor.deliveries {
            if delivery.terms.is_timed && self.leases.contains_key(offset) {
                continue;
            }
            self.leases
                .insert(*offset, ReceiptLease::new(delivery.clone()));
            self.free.remove(*offset, offset.next());

            // A member has its whole session to claim the leases that it keeps.
            let member = self.members.get(&delivery.terms.member);
            let keeper = member.filter(|member| member.stores_leases && !delivery.terms.is_timed);
            let session_end = keeper.map_or(now, |member| member.since + member.session);
            let length = Duration::from_millis(delivery.terms.length_ms);
            self.failed
                .wait(*offset, now.saturating_add(length).max(session_end));
        }
    }

    /// Whether a leased record may run as this attempt. If the log had no room for its earlier
    /// ones, only the number of the delivery identifies the lease.
    pub(super) fn may_be_attempt(&self, offset: Offset, attempt: u32) -> bool {
        let known = self.failed.next_attempt(offset);
        let lease = &self.leases[&offset];
        let is_numbered = lease.id() != lease.delivery.terms.member;
        attempt == known || (is_numbered && known == 1)
    }

    /// Grants or renews the leases of deliveries whose receipts are valid. `now_us` is the Unix
    /// time.
    pub(crate) fn store_leases(
        &mut self,
        deliveries: &[(Offset, StoredDelivery)],
        now: Duration,
        now_us: u64,
    ) {
        for (offset, delivery) in deliveries {
            let lease = ReceiptLease::new(delivery.clone());
            if lease.is_timed() {
                self.changes.push(CursorChange::Lease {
                    member: lease.id(),
                    offset: *offset,
                    attempt: self.failed.next_attempt(*offset),
                    time: RetryDelay {
                        since_us: now_us,
                        delay_ms: delivery.terms.length_ms,
                    },
                });
            }

            self.failed.revoked.remove(offset);
            self.leases.insert(*offset, lease);
            if self.failed.is_waiting(*offset) {
                self.start_lease_time(*offset, now);
            }
        }

        for alike in deliveries.chunk_by(|(_, one), (_, other)| one.terms == other.terms) {
            let (_, first) = &alike[0];
            let records = alike
                .iter()
                .map(|(offset, delivery)| (*offset, delivery.number));
            self.changes.push(CursorChange::Deliver {
                terms: Arc::clone(&first.terms),
                records: records.collect(),
            });
        }
    }

    fn start_lease_time(&mut self, offset: Offset, now: Duration) {
        let length = Duration::from_millis(self.leases[&offset].delivery.terms.length_ms);
        self.failed.wait(offset, now.saturating_add(length));
    }

    /// Detaches a lease once the next write has stored it. If that write fails, the member still
    /// holds the record, and claims it from the next leader.
    pub(crate) fn detach_when_stored(&mut self, offset: Offset) {
        self.detaching.push((offset, self.leases[&offset].id()));
    }

    /// Detaches the leases that the write in flight has stored. Returns their former holders.
    pub(crate) fn detach_stored(&mut self, now: Duration) -> Vec<(MemberId, Offset)> {
        let stored = self
            .writing
            .as_mut()
            .map(|writing| std::mem::take(&mut writing.detaching));

        let mut detached = Vec::new();
        for (offset, id) in stored.into_iter().flatten() {
            // The lease may have been answered during the write.
            let lease = self.leases.get(&offset).filter(|lease| lease.id() == id);
            if let Some(member) = lease.map(|lease| lease.delivery.terms.member)
                && self.take_held(member, offset, offset.next()) > 0
            {
                self.start_lease_time(offset, now);
                detached.push((member, offset));
            }
        }
        detached
    }

    /// The leased records that a member holds.
    pub(crate) fn attached_to(&self, id: MemberId) -> Vec<Offset> {
        let held = self
            .members
            .get(&id)
            .into_iter()
            .flat_map(|member| member.held.iter());
        held.flat_map(|(from, to)| self.leased_in(from, to))
            .collect()
    }

    pub(super) fn leased_in(&self, from: Offset, to: Offset) -> Vec<Offset> {
        self.leases
            .range(from..to)
            .map(|(offset, _)| *offset)
            .collect()
    }

    /// The leased records that no member holds.
    pub(super) fn detached(&self) -> impl Iterator<Item = Offset> {
        self.leases
            .keys()
            .copied()
            .filter(|offset| self.failed.is_waiting(*offset))
    }

    /// Detaches all leases of a member, before its other records are freed.
    pub(super) fn detach_from(&mut self, id: MemberId, now: Duration) {
        for offset in self.attached_to(id) {
            self.take_held(id, offset, offset.next());
            self.start_lease_time(offset, now);
        }
    }

    /// Decides a member's claim of a record that waits. Returns whether the member gets it.
    pub(super) fn claim_waiting(&mut self, id: MemberId, offset: Offset) -> bool {
        let lease = self.leases.get(&offset);
        match lease.filter(|lease| is_delivery_of(lease.id(), id)) {
            // The member has missed the notice of the lease.
            Some(own) if own.is_timed() => return false,
            Some(_) => {}
            // The record was not sent to a worker, and has gone to another member since.
            None if self.members[&id].stores_leases => return false,
            // The previous leader has taken an answer, but did not live to store it.
            None if lease.is_some() => self.end_answered_lease(offset),
            None => {}
        }

        self.failed.end_wait(offset);
        true
    }

    /// Ends the lease of a record that its member gives back, and counts no attempt.
    pub(crate) fn return_lease(&mut self, offset: Offset) {
        let lease = self
            .leases
            .remove(&offset)
            .expect("the caller has found the lease");

        self.changes.push(if lease.is_timed() {
            CursorChange::Retry {
                offset,
                attempts: self.failed.attempts(offset),
                revoked_from: None,
            }
        } else {
            CursorChange::Return { offset }
        });
    }

    /// Ends a lease that no member holds, and frees its record without an attempt.
    pub(crate) fn free_leased(&mut self, offset: Offset) {
        self.return_lease(offset);
        self.failed.end_wait(offset);
        self.failed.cancel_retries(offset, offset.next());
        self.reclaim(offset, offset.next());
    }

    /// Ends a lease whose record runs again already, so that its backoff is over.
    fn end_answered_lease(&mut self, offset: Offset) {
        let lease = self
            .leases
            .remove(&offset)
            .expect("the caller has found the lease");

        match lease.failure {
            Some(reason) => {
                let attempt = self.failed.next_attempt(offset);
                let mut history = self.failed.history(offset);
                history.attempts = attempt;
                self.failed.add(offset, history, Duration::ZERO);
                self.changes.push(CursorChange::Fail {
                    offset,
                    attempts: attempt,
                    parked: false,
                    delay: RetryDelay::default(),
                    reason: reason.to_owned(),
                });
            }
            None => self.changes.push(CursorChange::Return { offset }),
        }
    }

    /// Fails the attempt of an expired lease, or frees its record if that counts as none.
    pub(super) fn expire_lease(
        &mut self,
        offset: Offset,
        settings: &GroupSettings,
        now: Duration,
        wall_start: Duration,
    ) {
        let lease = &self.leases[&offset];
        let Some(reason) = lease.failure else {
            return self.free_leased(offset);
        };

        // Any job of the response may have killed the worker. So each comes alone after two such
        // expiries, and only then can an expiry use up its last attempt.
        let mut attempt = self.failed.next_attempt(offset);
        if lease.delivery.terms.has_neighbours {
            self.crashes
                .add(RangeSet::from_iter([(offset, offset.next())]));
            if is_last_attempt(settings, attempt) {
                attempt = settings.retry_attempts_max - 1;
                // The log has counted the attempt with its lease, and a failure lowers no count.
                self.changes.push(CursorChange::Retry {
                    offset,
                    attempts: attempt,
                    revoked_from: None,
                });
                self.crashes.isolate(offset);
            }
        }

        let record = LeasedRecord { offset, attempt };
        self.count_silence(record, reason, settings, now, wall_start);
        self.await_write(offset.next());
    }

    /// Shows a job as running at its worker, if it has a lease.
    pub(super) fn with_lease(&self, job: KnownJob) -> KnownJob {
        let Some(lease) = self.leases.get(&job.offset) else {
            return job;
        };
        let terms = &lease.delivery.terms;

        let process = terms.worker.clone().map(|(principal, worker)| {
            let process = MemberProcess {
                name: worker.name,
                client_id: Text::default(),
                address: worker.address,
            };
            (principal, process)
        });

        KnownJob {
            state: JobState::RUNNING,
            attempts: self.failed.next_attempt(job.offset),
            holder: Some(JobHolder {
                id: terms.member,
                by_receipt: job.due.is_some(),
                process,
            }),
            ..job
        }
    }
}
