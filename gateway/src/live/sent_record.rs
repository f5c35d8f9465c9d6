//! A record that a WebSocket's client has to answer, and the way of that answer to the brokers.
//!
//! The answer goes through the member while that holds the record, so that its circuit breaker
//! sees it. Otherwise it goes to the leader with the receipt of its lease.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{ErrorCode, Group, GroupRecord, LoanReceipt, SettleRecords, SettledRecords};
use quorate_protocol::{PartitionId, TopicId};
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
    /// Its partition, and its number among the sent records. `None` if it is from an earlier
    /// connection.
    pub(super) turn: Option<((TopicId, PartitionId), u64)>,
    /// Whether the client was told that the record was taken from it.
    pub(super) is_lost: bool,
    /// When it was sent or last extended, counted from the join of its worker.
    pub(super) extended_at: Duration,
    /// What it counts for in the memory of its group.
    pub(super) bytes: usize,
}

impl SentRecord {
    pub(super) fn ack(self, group: &Group, sender: &AnswerSender) -> StoredAnswer {
        let by_receipt = self
            .lease
            .map(|receipt| (receipt, group.settle().ack(receipt)));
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
        // The member runs on another thread, and can lose the record at any time.
        let is_given = self
            .into_record()
            .is_some_and(|record| record.try_nack(nack.reason(), nack.delay()));

        let receipt = lease?;
        let request = group.settle().nack(receipt, nack.reason(), nack.delay());
        let stored = sender
            .clone()
            .store(is_given.then(|| group.commit()), Some((receipt, request)));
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

        let receipt = lease?;
        let request = group.settle().reject(receipt, reject.reason());
        let stored = sender
            .clone()
            .store(given.map(|()| group.commit()), Some((receipt, request)));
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
    /// The receipts of the answers that wait for their turn or for a leader, by their texts.
    waiting: Arc<Mutex<BTreeMap<String, LoanReceipt>>>,
}

impl AnswerSender {
    pub(super) fn new() -> Self {
        Self {
            requests: Arc::new(Semaphore::new(RECEIPT_REQUESTS_MAX)),
            waiting: Arc::default(),
        }
    }

    /// The leases that must be renewed although the worker has answered for their jobs. Otherwise
    /// a finished job would run again if its answer waits for longer than its lease lasts.
    pub(super) fn waiting_leases(&self) -> Vec<LoanReceipt> {
        self.waiting.lock().values().copied().collect()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.lock().is_empty()
    }

    /// Uses the receipt unless the member has stored the answer. Returns whether it was valid.
    async fn store(
        self,
        by_member: Option<impl Future<Output = quorate::Result<()>>>,
        by_receipt: Option<(LoanReceipt, SettleRecords)>,
    ) -> Result<bool, Problem> {
        if let Some(stored) = by_member {
            match stored.await {
                Ok(()) => return Ok(true),
                Err(error) if by_receipt.is_none() => return Err(error.into()),
                // The member has lost the partition, which does not end the lease.
                Err(_) => {}
            }
        }
        let Some((receipt, request)) = by_receipt else {
            return Ok(false);
        };

        let attempt = move || request.clone().repeated().into_future();
        Ok(self.send(receipt, attempt).await?.lost.is_empty())
    }

    /// A worker cannot answer twice on one connection, so this waits until a leader decides.
    async fn send<F: Future<Output = quorate::Result<SettledRecords>>>(
        &self,
        receipt: LoanReceipt,
        attempt: impl Fn() -> F,
    ) -> quorate::Result<SettledRecords> {
        self.waiting.lock().insert(receipt.to_string(), receipt);

        let decided = loop {
            // The semaphore is never closed.
            let _permit = self.requests.acquire().await;
            match attempt().await {
                Err(error) if error.code() == ErrorCode::TIMEOUT => {}
                decided => break decided,
            }
        };

        // Only the end of the connection drops this future earlier, and the renewals end with it.
        self.waiting.lock().remove(&receipt.to_string());
        decided
    }
}

fn require_valid(is_valid: bool) -> Result<(), Problem> {
    let detail = "the job was taken from this worker before its answer: by an operator, or because its lease or session ended";
    is_valid
        .then_some(())
        .ok_or_else(|| Problem::of(ErrorCode::STALE_GENERATION, detail))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use quorate_protocol::TopicId;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[tokio::test]
    async fn lease_needs_renewal_until_its_answer_is_stored() {
        const ANSWERS: usize = RECEIPT_REQUESTS_MAX + 1;
        let id = TopicId::new(1);
        let sender = AnswerSender::new();
        let outage = CancellationToken::new();
        let attempt = || outage.cancelled().map(|()| Ok(SettledRecords::default()));

        let mut answers = Vec::new();
        for offset in 0..ANSWERS {
            let receipt = format!("r1-{id}-{id}-0-{offset}-1-1").parse().unwrap();
            let mut answer = Box::pin(sender.send(receipt, attempt));
            assert!(answer.as_mut().now_or_never().is_none());
            answers.push(answer);
        }
        assert_eq!(sender.waiting_leases().len(), ANSWERS);

        outage.cancel();
        for answer in answers {
            answer.await.unwrap();
        }
        assert!(sender.is_idle());
    }
}
