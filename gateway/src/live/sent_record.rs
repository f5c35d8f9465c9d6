//! A record that a WebSocket's client has to answer, and the way of that answer to the brokers.
//!
//! The answer goes through the member while that holds the record, so that its circuit breaker
//! sees it. Otherwise it goes to the leader with the receipt of its lease.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate::{ErrorCode, Group, GroupRecord, LoanReceipt, SettleRecords};
use tokio::sync::Semaphore;

use crate::problem::Problem;
use crate::request::settlement::{Nack, Reject};

/// The answers of one worker that are on their way by receipt. Each is a request of its own, and
/// a thousand at once would time out behind each other, and delay the renewal of leases.
const RECEIPT_REQUESTS_MAX: usize = 32;

/// Resolves once a majority of brokers has stored an answer.
pub(super) type StoredAnswer = Pin<Box<dyn Future<Output = Result<(), Problem>> + Send>>;

/// The unanswered records of one group, by their receipts.
pub(super) type SentRecords = BTreeMap<String, SentRecord>;

#[derive(Debug, Default)]
pub(super) struct SentRecord {
    /// `None` if it is from an earlier connection, or is known to have left the member.
    pub(super) record: Option<GroupRecord>,
    /// `None` if it has no stored lease.
    pub(super) lease: Option<LoanReceipt>,
    /// Whether the client was told that the record was taken from it.
    pub(super) is_lost: bool,
    /// When it was sent or last extended, counted from the join of its worker.
    pub(super) extended_at: Duration,
    /// What it counts for in the memory of its group.
    pub(super) bytes: usize,
}

impl SentRecord {
    pub(super) fn ack(self, group: &Group, sender: &AnswerSender) -> StoredAnswer {
        let by_receipt = self.lease.map(|receipt| group.settle().ack(receipt));
        let by_member = self.into_record().map(GroupRecord::ack_wait);
        let stored = sender.clone().store(by_member, by_receipt);
        Box::pin(async { require_valid(stored.await?) })
    }

    /// Without a lease, a failure is confirmed at once.
    pub(super) fn nack(
        self,
        group: &Group,
        sender: &AnswerSender,
        nack: &Nack,
    ) -> Option<StoredAnswer> {
        let lease = self.lease;
        let given = self
            .into_record()
            .map(|record| record.nack_because(nack.reason(), nack.delay()));

        let by_receipt = group.settle().nack(lease?, nack.reason(), nack.delay());
        let stored = sender
            .clone()
            .store(given.map(|()| group.commit()), Some(by_receipt));
        // A record whose receipt is lost is delivered again too.
        Some(Box::pin(async { stored.await.map(drop) }))
    }

    /// Without a lease, a rejection is confirmed at once.
    pub(super) fn reject(
        self,
        group: &Group,
        sender: &AnswerSender,
        reject: &Reject,
    ) -> Option<StoredAnswer> {
        let lease = self.lease;
        let given = self
            .into_record()
            .map(|record| record.reject(reject.reason()));

        let by_receipt = group.settle().reject(lease?, reject.reason());
        let stored = sender
            .clone()
            .store(given.map(|()| group.commit()), Some(by_receipt));
        Some(Box::pin(async { require_valid(stored.await?) }))
    }

    /// Gives the record back without an attempt. A lease that the member does not hold expires.
    pub(super) fn requeue(self) {
        if let Some(record) = self.record {
            record.requeue();
        }
    }

    /// Restarts the member's time limit. Returns whether the client may still work on the record.
    pub(super) fn extend(&self) -> bool {
        !self.is_lost
            && (self.record.as_ref().is_some_and(GroupRecord::extend) || self.lease.is_some())
    }

    /// The lease, if the worker still has the job and the member does not hold it.
    pub(super) fn detached_lease(&self) -> Option<LoanReceipt> {
        self.lease
            .filter(|_| self.record.is_none() && !self.is_lost)
    }

    /// The record, if its answer goes through the member.
    fn into_record(self) -> Option<GroupRecord> {
        self.record
            .filter(|record| self.lease.is_none() || record.is_in_flight())
    }
}

/// Stores the answers of one worker.
#[derive(Debug, Clone)]
pub(super) struct AnswerSender {
    requests: Arc<Semaphore>,
}

impl AnswerSender {
    pub(super) fn new() -> Self {
        Self {
            requests: Arc::new(Semaphore::new(RECEIPT_REQUESTS_MAX)),
        }
    }

    /// Uses the receipt unless the member has stored the answer. Returns whether it was valid.
    async fn store(
        self,
        by_member: Option<impl Future<Output = quorate::Result<()>>>,
        by_receipt: Option<SettleRecords>,
    ) -> Result<bool, Problem> {
        if let Some(stored) = by_member {
            match stored.await {
                Ok(()) => return Ok(true),
                Err(error) if by_receipt.is_none() => return Err(error.into()),
                // The member has lost the partition, which does not end the lease.
                Err(_) => {}
            }
        }
        let Some(request) = by_receipt else {
            return Ok(false);
        };

        // A worker cannot answer twice on one connection, so this waits until a leader decides.
        loop {
            // The semaphore is never closed.
            let _permit = self.requests.acquire().await;
            match request.clone().repeated().await {
                Err(error) if error.code() == ErrorCode::TIMEOUT => {}
                settled => return Ok(settled?.lost.is_empty()),
            }
        }
    }
}

fn require_valid(is_valid: bool) -> Result<(), Problem> {
    let detail = "the job was taken from this worker before its answer: by an operator, or because its lease or session ended";
    is_valid
        .then_some(())
        .ok_or_else(|| Problem::of(ErrorCode::STALE_GENERATION, detail))
}
