//! What a gateway needs to pass the records of a member to workers in other processes.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate_protocol::{HoldMode, MemberId, PartitionId, RemoteWorker, TopicId};

use crate::error::{Error, Result};
use crate::group::owned::BrokerSession;
use crate::group::queue::receipt::LoanReceipt;
use crate::group::queue::settle::SettleRecords;
use crate::group::{Group, GroupRecord};

impl Group {
    /// Stores a lease for each record, and returns those that have one, with their receipts. The
    /// other records go back without an attempt. So does each record that is dropped later, and all
    /// do if this future is dropped.
    ///
    /// # Errors
    /// A request has failed, and no lease is known to be stored.
    #[doc(hidden)]
    pub fn store_leases(
        &self,
        records: Vec<GroupRecord>,
        mode: HoldMode,
        time: Duration,
        worker: &RemoteWorker,
    ) -> impl Future<Output = Result<Vec<(GroupRecord, LoanReceipt)>>> + Send + use<> {
        let mode = match mode {
            HoldMode::TAKE if records.len() > 1 => HoldMode::TAKE_SEVERAL,
            mode => mode,
        };

        let goes_back = Arc::new(AtomicBool::new(true));
        let with_receipts = records.into_iter().map(|mut record| {
            record.is_cancelled = Some(Arc::clone(&goes_back));
            record.issue_receipt().map(|receipt| (record, receipt))
        });
        let leased: Option<Vec<_>> = with_receipts.collect();
        let request = self.settle().for_worker(mode, worker);

        async move {
            let mut leased = leased.ok_or_else(|| Error::defect("only work queues have leases"))?;
            let request = leased.iter().fold(request, |request, (_, receipt)| {
                request.hold(*receipt, time)
            });
            let outcome = request.store_all().await?;

            leased.retain(|(_, receipt)| {
                !outcome.lost.contains(receipt) && !outcome.unknown.contains(receipt)
            });
            match outcome.error {
                Some(error) if leased.is_empty() => Err(error),
                Some(error) => {
                    tracing::warn!(%error, "could not store the leases of some records");
                    Ok(leased)
                }
                None => Ok(leased),
            }
        }
    }

    /// The id with which the brokers know this member.
    #[doc(hidden)]
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        self.assigned.member
    }

    /// [`Client::settle`](crate::Client::settle) for this group.
    #[doc(hidden)]
    pub fn settle(&self) -> SettleRecords {
        SettleRecords::new(&self.handle, self.name())
    }

    /// The member holds at most this many records besides those that are in flight now.
    #[doc(hidden)]
    pub fn set_free_slots(&self, slots: usize) {
        let mut state = self.assigned.state.lock();
        if let Some(queue) = state.order.queue_mut().filter(|_| slots == 0) {
            queue.stop_waiting();
        }

        let limit = state.in_flight + slots;
        if std::mem::replace(&mut state.in_flight_limit, limit) != limit {
            state.brokers.values_mut().for_each(BrokerSession::add_work);
        }
    }

    /// Lets [`Self::next_independent`] deliver so many further records of each owned partition while
    /// one is in flight. The caller keeps their order.
    #[doc(hidden)]
    pub fn allow_ahead(&self, records: impl Fn((TopicId, PartitionId)) -> usize) {
        let mut state = self.assigned.state.lock();
        for (partition, owned) in &mut state.partitions {
            owned.progress.ahead = records(*partition);
        }
    }

    /// The partitions that a broker has recalled, and that wait for the answers to their records in
    /// flight. A recall wakes the task that waits for the next record.
    #[doc(hidden)]
    #[must_use]
    pub fn recalled_partitions(&self) -> Vec<(Arc<str>, PartitionId)> {
        let state = self.assigned.state.lock();
        let owned = state.partitions.iter();
        owned
            .filter(|(_, owned)| owned.progress.recalled && owned.progress.delivered() > 0)
            .map(|((_, partition), owned)| (Arc::clone(&owned.topic), *partition))
            .collect()
    }

    /// Whether the circuit breaker is open.
    #[doc(hidden)]
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.assigned.state.lock().breaker.is_open()
    }
}
