//! Answers leased records of a work queue by their receipts, from any process.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate_protocol::internal::millis;
use quorate_protocol::{
    AnswerDeliveries, AnswerLeases, Bounded, ErrorCode, FailedLease, HoldMode, LeasesAnswered,
    Offset, Outcome, RemoteWorker, Text, delivery_id, delivery_number,
};

use crate::client_handle::ClientHandle;
use crate::error::{Error, Result};
use crate::group::dead_letter::{FailedDelivery, stored_reason, without_dead_letter};
use crate::group::name::group_name;
use crate::group::queue::receipt::LoanReceipt;
use crate::group::queue::settle_request::{ask_leader, error_of_call};
use crate::reader::Read;
use crate::runtime::any_executor::on_any_executor;

/// Records in one request to a broker.
const RECORDS_MAX: usize = 128;
/// Requests, or dead letters of one request, that are on their way at a time.
const PARALLEL_MAX: usize = 8;

type Answers = Vec<(LoanReceipt, LeaseAnswer)>;

/// An answer for a record.
#[derive(Debug, Clone)]
enum LeaseAnswer {
    Done,
    Failed {
        reject: bool,
        delay: Option<Duration>,
        reason: String,
    },
    Extend,
    Hold(Duration),
}

/// Answers for records by their receipts when awaited. Created by
/// [`Client::settle`](crate::Client::settle).
///
/// Waits until a majority of brokers has stored the answers, at most `client.request_timeout_ms`
/// for each request. If the group has a dead-letter topic, this client reads the records whose last
/// attempt has failed and publishes their copies. If the future is dropped, or after an error, the
/// answers may or may not be stored.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct SettleRecords {
    handle: Arc<ClientHandle>,
    group: String,
    answers: Answers,
    mode: HoldMode,
    worker: Option<RemoteWorker>,
    /// Whether the caller may have sent these answers before.
    is_repetition: bool,
}

/// The receipts whose answers are not known to be stored.
#[derive(Debug, Default)]
pub(super) struct UnstoredAnswers {
    pub(super) lost: Vec<LoanReceipt>,
    /// Those of the requests that have failed, and the first of their errors.
    pub(super) unknown: Vec<LoanReceipt>,
    pub(super) error: Option<Error>,
}

/// The results of the answers for records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SettledRecords {
    /// How many answers were stored.
    pub settled: u64,
    /// The receipts of records that are answered already, or that are leased to another member:
    /// nothing was changed for them.
    pub lost: Vec<LoanReceipt>,
}

impl SettleRecords {
    pub(crate) fn new(handle: &Arc<ClientHandle>, group: &str) -> Self {
        Self {
            handle: Arc::clone(handle),
            group: group.to_owned(),
            answers: Vec::new(),
            mode: HoldMode::TAKE,
            worker: None,
            is_repetition: false,
        }
    }

    fn add(mut self, receipt: LoanReceipt, answer: LeaseAnswer) -> Self {
        self.answers.push((receipt, answer));
        self
    }

    /// Acknowledges the record.
    pub fn ack(self, receipt: LoanReceipt) -> Self {
        self.add(receipt, LeaseAnswer::Done)
    }

    /// Reports a failed attempt: the record is redelivered after `delay`, or after the group's
    /// backoff.
    pub fn nack(self, receipt: LoanReceipt, reason: &str, delay: Option<Duration>) -> Self {
        let reject = false;
        let reason = reason.to_owned();
        self.add(
            receipt,
            LeaseAnswer::Failed {
                reject,
                delay,
                reason,
            },
        )
    }

    /// Rejects a record that can never be processed: it is parked and not redelivered.
    pub fn reject(self, receipt: LoanReceipt, reason: &str) -> Self {
        let reject = true;
        let delay = None;
        let reason = reason.to_owned();
        self.add(
            receipt,
            LeaseAnswer::Failed {
                reject,
                delay,
                reason,
            },
        )
    }

    /// Restarts `group.handle_timeout_ms`, or the time of [`Self::hold`], for a record that is
    /// still being processed.
    pub fn extend(self, receipt: LoanReceipt) -> Self {
        self.add(receipt, LeaseAnswer::Extend)
    }

    /// Moves the lease to the brokers for `time`, at most 7 days, so that it outlives the member.
    /// Without an answer by then, the attempt counts as failed.
    pub fn hold(self, receipt: LoanReceipt, time: Duration) -> Self {
        self.add(receipt, LeaseAnswer::Hold(time))
    }

    /// The leases of [`Self::hold`] are of this kind, and belong to this worker.
    #[doc(hidden)]
    pub fn for_worker(mut self, mode: HoldMode, worker: &RemoteWorker) -> Self {
        self.mode = mode;
        self.worker = Some(worker.clone());
        self
    }

    /// The answers may be stored already, so one for a finished record is not lost.
    #[doc(hidden)]
    pub const fn repeated(mut self) -> Self {
        self.is_repetition = true;
        self
    }

    async fn settle(self) -> Result<SettledRecords> {
        let UnstoredAnswers { lost, error, .. } = self.store_all().await?;
        let settled = self.answers.len().saturating_sub(lost.len()) as u64;
        error.map_or(Ok(SettledRecords { settled, lost }), Err)
    }

    pub(super) async fn store_all(&self) -> Result<UnstoredAnswers> {
        let group = group_name(&self.group)?;
        refuse_contradictions(&self.answers)?;

        let parts = divide(&self.answers);
        let requests: Vec<_> = parts.iter().map(|part| self.store(&group, part)).collect();
        let results = run_concurrently(requests).await;
        let is_refused = |result: &Result<_>| {
            result
                .as_ref()
                .is_err_and(|error| error.outcome() == Outcome::NotApplied)
        };
        let may_be_stored = !results.iter().all(is_refused);

        let mut unstored = UnstoredAnswers::default();
        for (part, result) in parts.iter().zip(results) {
            let receipts = part.iter().map(|(receipt, _)| *receipt);
            match result {
                Ok(lost) => unstored
                    .lost
                    .extend(receipts.filter(|receipt| lost.contains(&receipt.record.offset))),
                Err(error) => {
                    unstored.unknown.extend(receipts);
                    unstored
                        .error
                        .get_or_insert_with(|| error_of_call(error, may_be_stored));
                }
            }
        }
        Ok(unstored)
    }

    /// Stores the answers of one request. Returns the records whose receipts are no longer valid.
    async fn store(&self, group: &Text<128>, answers: &Answers) -> Result<Vec<Offset>> {
        let reply = Arc::new(self.ask(group, answers, false).await?);
        let mut lost = reply.settled.lost.to_vec();

        let mut dead = Vec::new();
        for (receipt, answer) in answers {
            if let LeaseAnswer::Failed { reason, .. } = answer
                && reply.to_copy.contains(&receipt.record.offset)
            {
                dead.push(copy(
                    Arc::clone(&self.handle),
                    group.clone(),
                    Arc::clone(&reply),
                    *receipt,
                    reason.clone(),
                ));
            }
        }

        if !dead.is_empty() {
            let copied = run_concurrently(dead).await;
            let parked = self.ask(group, &copied, true).await;
            let parked = parked.map_err(|error| error_of_call(error, true))?;
            lost.extend(&parked.settled.lost);
        }
        Ok(lost)
    }

    async fn ask(
        &self,
        group: &Text<128>,
        answers: &Answers,
        park: bool,
    ) -> Result<LeasesAnswered> {
        let request = AnswerDeliveries {
            leases: request(group, answers, park),
            numbers: Bounded::clipped(
                answers
                    .iter()
                    .map(|(receipt, _)| (receipt.record.offset, delivery_number(receipt.id))),
            ),
            mode: self.mode,
            worker: self.worker.clone(),
        };

        let (mut reply, was_retried) = ask_leader(&self.handle.core, &request).await?;

        if was_retried || self.is_repetition {
            let sent = &request.leases;
            let is_stored = |offset: &Offset| {
                let mut answered = sent
                    .done
                    .iter()
                    .chain(sent.failed.iter().map(|failed| &failed.record));
                reply.finished.contains(offset) && answered.any(|record| record.offset == *offset)
            };
            let lost = reply.leases.settled.lost.iter().copied();
            reply.leases.settled.lost = Bounded::clipped(lost.filter(|offset| !is_stored(offset)));
        }
        Ok(reply.leases)
    }
}

/// Divides answers into requests. Each has one member, partition and lease time, and one receipt of
/// a record, because the reply names records by their offsets.
fn divide(answers: &Answers) -> Vec<Answers> {
    let mut first_receipts = BTreeMap::new();
    let mut parts: BTreeMap<_, Answers> = BTreeMap::new();
    for (receipt, answer) in answers {
        let time = match answer {
            LeaseAnswer::Hold(time) => Some(*time),
            _ => None,
        };
        let part = (
            delivery_id(receipt.id, 0),
            receipt.topic,
            receipt.partition,
            time,
        );

        let delivery = (receipt.id, receipt.record.attempt);
        let first = *first_receipts
            .entry((part, receipt.record.offset))
            .or_insert(delivery);
        let other_delivery = (delivery != first).then_some(delivery);
        parts
            .entry((part, other_delivery))
            .or_default()
            .push((*receipt, answer.clone()));
    }

    let requests = parts.values().flat_map(|part| part.chunks(RECORDS_MAX));
    requests.map(<[_]>::to_vec).collect()
}

/// A record cannot be both done and failed, or both retried and rejected.
fn refuse_contradictions(answers: &Answers) -> Result<()> {
    let mut verdicts = BTreeMap::new();
    for (receipt, answer) in answers {
        let verdict = match answer {
            LeaseAnswer::Done => "ack",
            LeaseAnswer::Failed { reject: true, .. } => "reject",
            LeaseAnswer::Failed { .. } => "nack",
            LeaseAnswer::Extend | LeaseAnswer::Hold(_) => continue,
        };
        if let Some(other) = verdicts
            .insert(receipt.to_string(), verdict)
            .filter(|other| *other != verdict)
        {
            let message = format!(
                "the receipt {receipt} has both `{other}` and `{verdict}`: give one answer for each record"
            );
            return Err(Error::invalid(message));
        }
    }
    Ok(())
}

/// Runs futures a few at a time, and returns their results in order.
async fn run_concurrently<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    stream::iter(futures).buffered(PARALLEL_MAX).collect().await
}

/// Publishes the dead letter of a record. Returns the answer that follows: the record is done, or
/// without a copy it is parked.
async fn copy(
    handle: Arc<ClientHandle>,
    group: Text<128>,
    reply: Arc<LeasesAnswered>,
    receipt: LoanReceipt,
    reason: String,
) -> (LoanReceipt, LeaseAnswer) {
    let (group, offset, dead_letter) = (
        group.as_str(),
        receipt.record.offset.get(),
        reply.dead_letter.as_str(),
    );
    let copying = async {
        let reading = Read::new(&handle, reply.topic.as_str()).partition(receipt.partition.get());
        let record = reading.offsets(offset..=offset).stream().next().await;
        let record = record.ok_or_else(|| {
            Error::new(
                ErrorCode::DATA_UNAVAILABLE,
                "the record was removed from its topic",
            )
        })??;
        let failed = FailedDelivery {
            group,
            record: &record,
            topic_id: receipt.topic,
            generation: reply.generation,
            attempts: receipt.record.attempt,
            reason: &reason,
        };
        failed.publish(&handle, dead_letter).await
    };
    let answer = match copying.await {
        Ok(()) => LeaseAnswer::Done,
        Err(error) => LeaseAnswer::Failed {
            reject: true,
            delay: None,
            reason: without_dead_letter(&handle.core, group, dead_letter, &reason, error),
        },
    };
    (receipt, answer)
}

impl IntoFuture for SettleRecords {
    type Output = Result<SettledRecords>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.settle()))
    }
}

/// The request for records of one partition that are leased to one member. `park`: their dead
/// letters were tried.
fn request(group: &Text<128>, answers: &[(LoanReceipt, LeaseAnswer)], park: bool) -> AnswerLeases {
    let mut done = Vec::new();
    let mut failed = Vec::new();
    let mut extended = Vec::new();
    let mut held = Vec::new();
    let mut hold_ms = 0;
    let mut first = None;

    for (receipt, answer) in answers {
        first.get_or_insert(*receipt);
        let record = receipt.record;
        match answer {
            LeaseAnswer::Done => done.push(record),
            LeaseAnswer::Extend => extended.push(record),
            LeaseAnswer::Hold(time) => {
                held.push(record);
                hold_ms = millis(*time);
            }
            LeaseAnswer::Failed {
                reject,
                delay,
                reason,
            } => failed.push(FailedLease {
                record,
                reject: *reject,
                delay_ms: delay.map(millis),
                reason: stored_reason(reason),
            }),
        }
    }

    let place = first.map(|first| (first.id, first.topic, first.partition));
    let (member, topic, partition) = place.unwrap_or_default();
    AnswerLeases {
        group: group.clone(),
        member,
        topic,
        partition,
        done: Bounded::clipped(done),
        failed: Bounded::clipped(failed),
        extended: Bounded::clipped(extended),
        held: Bounded::clipped(held),
        hold_ms,
        park,
    }
}
