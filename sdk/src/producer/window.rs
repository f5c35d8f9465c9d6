//! The batches of one partition that were sent and are not answered, in order.
//!
//! Pure. Invariant: sequences are contiguous. A batch is sent again with the same bytes, unless the
//! broker said that neither it nor any later batch was written.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::internal::BATCHES_IN_FLIGHT_MAX;
use quorate_protocol::{
    Ack, BatchIdentity, Credit, ErrorClass, ErrorCode, Nack, Offset, PUBLISH_HEADER_LEN,
    ProducerEpoch, ProducerGranted, ProducerId, Sequence,
};

use crate::error::{Error, Result};
use crate::level::AckLevel;
use crate::message::Condition;
use crate::producer::batch_state::{BatchState, Settled};
use crate::producer::rebuild::rebuild;

/// After this many refusals in a row, the wait does not double any more.
const REFUSALS_DOUBLED_MAX: u32 = 6;
/// The credit that a frame costs besides its batch.
const FRAME_OVERHEAD: u64 = PUBLISH_HEADER_LEN as u64;

/// A batch that was sent.
#[derive(Debug)]
pub(super) struct SentBatch {
    pub(super) base: Sequence,
    pub(super) count: u32,
    pub(super) bytes: Bytes,
    pub(super) state: Arc<BatchState>,
    pub(super) reserved: usize,
    pub(super) deadline: Duration,
    pub(super) number: u64,
    /// The precondition of its message.
    pub(super) condition: Option<Condition>,
    /// Whether it may be in the log.
    pub(super) maybe_applied: bool,
    /// Whether an earlier attempt may have written it. A refusal applies only to the attempt that
    /// it answers.
    pub(super) maybe_applied_before: bool,
    /// Its deliveries have a result. The batch stays in the window, because without it a sequence
    /// would be missing.
    pub(super) settled: bool,
    /// The broker has refused it once because of a wrong checksum.
    pub(super) damaged: bool,
    /// The last refusal.
    pub(super) refused: Option<Error>,
}

impl SentBatch {
    fn next(&self) -> Sequence {
        let next = self.base.checked_add(u64::from(self.count));
        next.unwrap_or(Sequence::new(u64::MAX))
    }
}

/// The batches in flight of one producer in one partition.
#[derive(Debug)]
pub(super) struct Window {
    producer: ProducerGranted,
    topic_hash: u32,
    /// What the acknowledgement of a committed record promises in this topic.
    committed: AckLevel,
    next: Sequence,
    batches: VecDeque<SentBatch>,
    /// Index of the first batch that was not sent on the current stream.
    cursor: usize,
    granted: u64,
    used: u64,
    rewind: Option<Sequence>,
    paused_until: Duration,
    /// Refusals since the last ack.
    refusals: u32,
    /// The last refusal on this stream, until an ack comes.
    refusal: Option<Error>,
    /// Counts acks.
    answers: u64,
}

/// A batch that leaves the window, with its result.
pub(super) type SettledBatch = (SentBatch, Settled);

/// The effect of a refusal on the stream.
#[derive(Debug)]
pub(super) enum NackEffect {
    /// The stream continues after a wait, from the refused sequence. These batches have a result.
    Continue(Vec<SettledBatch>),
    /// The stream ends.
    End(Error),
}

impl Window {
    pub(super) fn new(producer: ProducerGranted, topic_hash: u32, committed: AckLevel) -> Self {
        Self {
            producer,
            topic_hash,
            committed,
            next: Sequence::ZERO,
            batches: VecDeque::new(),
            cursor: 0,
            granted: 0,
            used: 0,
            rewind: None,
            paused_until: Duration::ZERO,
            refusals: 0,
            refusal: None,
            answers: 0,
        }
    }

    /// How many acks were received.
    pub(super) fn answers(&self) -> u64 {
        self.answers
    }

    pub(super) fn producer(&self) -> ProducerId {
        self.producer.producer
    }

    pub(super) fn epoch(&self) -> ProducerEpoch {
        self.producer.epoch
    }

    /// Whether no sequence was used yet.
    pub(super) fn is_fresh(&self) -> bool {
        self.next == Sequence::ZERO
    }

    /// The identity of the next new batch.
    pub(super) fn next_identity(&self) -> BatchIdentity {
        self.identity(self.next)
    }

    fn identity(&self, base_sequence: Sequence) -> BatchIdentity {
        BatchIdentity {
            producer_id: self.producer.producer,
            epoch: self.producer.epoch,
            base_sequence,
            topic_hash: self.topic_hash,
        }
    }

    /// Continues under a new producer id. Returns the batches in flight, which are not sent again.
    pub(super) fn start_over(&mut self, producer: ProducerGranted) -> Vec<SentBatch> {
        self.producer = producer;
        self.next = Sequence::ZERO;
        self.batches.drain(..).collect()
    }

    /// Removes the batches that may be in the log. [`Self::renew`] must follow, because their
    /// sequences are missing.
    pub(super) fn take_doubtful(&mut self) -> VecDeque<SentBatch> {
        let (doubtful, refused) = self
            .batches
            .drain(..)
            .partition(|batch| batch.maybe_applied);
        self.batches = refused;
        self.cursor = 0;
        doubtful
    }

    /// Continues under a new producer id and keeps the batches in flight, which must not be in the
    /// log.
    pub(super) fn renew(&mut self, producer: ProducerGranted) -> Result<()> {
        self.producer = producer;
        let mut next = Sequence::ZERO;
        for index in 0..self.batches.len() {
            let identity = self.identity(next);
            let Some(batch) = self.batches.get_mut(index) else {
                break;
            };
            if let Some((bytes, count)) = rebuild(&batch.bytes, identity, &[])? {
                batch.bytes = bytes;
                batch.count = count;
            }
            batch.base = next;
            batch.maybe_applied = false;
            batch.maybe_applied_before = false;
            next = batch.next();
        }
        self.next = next;
        Ok(())
    }

    /// Prepares a new stream: all batches in flight are sent again, before any new one.
    pub(super) fn reopen(&mut self, credit: Credit) {
        for batch in &mut self.batches {
            batch.maybe_applied_before = batch.maybe_applied;
        }
        self.cursor = 0;
        self.granted = credit.get();
        self.used = 0;
        self.rewind = None;
        self.refusal = None;
        self.paused_until = Duration::ZERO;
    }

    pub(super) fn grant(&mut self, credit: Credit) {
        self.granted = self.granted.max(credit.get());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether no delivery waits for a batch in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.batches.iter().all(|batch| batch.settled)
    }

    pub(super) fn paused_until(&self) -> Duration {
        self.paused_until
    }

    /// The sequence to send in a REWIND frame, before anything else is sent.
    pub(super) fn take_rewind(&mut self) -> Option<Sequence> {
        self.rewind.take()
    }

    /// Whether the credit allows another batch.
    fn has_credit(&self) -> bool {
        self.used < self.granted
    }

    /// Whether a new batch may be sent now.
    pub(super) fn can_send_new(&self) -> bool {
        self.cursor == self.batches.len()
            && self.batches.len() < BATCHES_IN_FLIGHT_MAX
            && self.has_credit()
    }

    /// The next batch to send again.
    pub(super) fn resend(&mut self) -> Option<Bytes> {
        if !self.has_credit() {
            return None;
        }
        let batch = self.batches.get_mut(self.cursor)?;
        batch.maybe_applied = true;
        let bytes = batch.bytes.clone();
        self.cursor += 1;
        self.spend(&bytes);
        Some(bytes)
    }

    /// The precondition of the batch that was sent last.
    pub(super) fn expected_by_last(&self) -> Option<Condition> {
        let last = self.batches.get(self.cursor.checked_sub(1)?)?;
        last.condition
    }

    /// Notes a new batch that is being sent.
    pub(super) fn push(&mut self, sent: SentBatch) {
        self.next = sent.next();
        self.spend(&sent.bytes);
        self.batches.push_back(sent);
        self.cursor = self.batches.len();
    }

    fn spend(&mut self, bytes: &Bytes) {
        let bytes = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        self.used = self
            .used
            .saturating_add(bytes.saturating_add(FRAME_OVERHEAD));
    }

    /// Removes the batches that an ack answers, oldest first, each with its first offset.
    pub(super) fn ack(&mut self, ack: &Ack) -> Result<Vec<(SentBatch, Option<Offset>)>> {
        let end = ack
            .base_sequence
            .checked_add(u64::from(ack.count))
            .unwrap_or(Sequence::new(u64::MAX));
        self.refusals = 0;
        self.refusal = None;
        self.answers += 1;
        let mut answered = Vec::new();
        while let Some(front) = self.batches.front() {
            if front.base < ack.base_sequence || front.next() > end {
                break;
            }
            let distance = front.base.distance_from(ack.base_sequence);
            let offset = ack.base_offset.and_then(|base| base.checked_add(distance));
            if let Some(front) = self.batches.pop_front() {
                self.cursor = self.cursor.saturating_sub(1);
                answered.push((front, offset));
            }
        }
        match self.batches.front() {
            Some(front) if front.base < end => {
                let first = ack.base_sequence;
                let count = ack.count;
                let message = format!(
                    "an ack of {count} records from sequence {first} matches no batch in flight"
                );
                Err(Error::new(ErrorCode::PROTOCOL_VIOLATION, message))
            }
            _ => Ok(answered),
        }
    }

    /// Handles the refusal of all batches from a sequence on.
    pub(super) fn nack(&mut self, nack: &Nack, now: Duration, wait: Duration) -> NackEffect {
        let error = nack_error(nack);
        for batch in &mut self.batches {
            if batch.base >= nack.unproposed_sequence {
                batch.maybe_applied = batch.maybe_applied_before;
                batch.refused = Some(error.clone());
            } else {
                batch.maybe_applied_before = true;
            }
        }
        let stays = match nack.code.class() {
            ErrorClass::Reroute | ErrorClass::Auth => false,
            ErrorClass::Fenced => nack.code == ErrorCode::PARTIAL_DUPLICATE,
            _ => true,
        };
        let at = self
            .batches
            .iter()
            .position(|batch| batch.base == nack.from_sequence);
        let Some(at) = at.filter(|_| stays) else {
            let first = nack.unproposed_sequence;
            let refused = self.batches.partition_point(|batch| batch.base < first);
            self.cursor = self.cursor.min(refused);
            return NackEffect::End(error);
        };
        self.refusal = Some(error.clone());
        let settled = self.amend(at, nack, &error);
        self.cursor = at;
        self.rewind = Some(nack.from_sequence);
        match settled {
            Ok(answered) => {
                if nack.code != ErrorCode::PARTIAL_DUPLICATE && answered.is_empty() {
                    let wait = wait * (1 << self.refusals.min(REFUSALS_DOUBLED_MAX));
                    self.refusals += 1;
                    self.paused_until = now + error.retry_after().unwrap_or(wait);
                }
                NackEffect::Continue(answered)
            }
            Err(error) => NackEffect::End(error),
        }
    }

    /// Removes the refused batch if it must not be sent again.
    fn amend(&mut self, at: usize, nack: &Nack, error: &Error) -> Result<Vec<SettledBatch>> {
        if nack.code == ErrorCode::PARTIAL_DUPLICATE {
            return self.drop_known(at, nack);
        }
        let Some(batch) = self.batches.get_mut(at) else {
            return Ok(Vec::new());
        };
        let first_damage = nack.code == ErrorCode::CORRUPT_BATCH && !batch.damaged;
        batch.damaged |= first_damage;
        let again =
            first_damage || (nack.code.is_retryable() && nack.code != ErrorCode::CORRUPT_BATCH);
        if again || (batch.maybe_applied && nack.code.is_retryable()) {
            Ok(Vec::new())
        } else if batch.maybe_applied && nack.code != ErrorCode::PRECONDITION_FAILED {
            // The broker may have used its sequence, so no other batch can have that sequence, and
            // this one will never be accepted. An expected offset is compared only after the broker
            // has found that the batch is not in its log.
            Err(error.clone())
        } else {
            self.remove(at, nack.from_sequence, Settled::Failed(error.clone()))
        }
    }

    /// Removes one batch. The later batches move up to its sequence.
    fn remove(&mut self, at: usize, next: Sequence, with: Settled) -> Result<Vec<SettledBatch>> {
        let removed = self.batches.remove(at);
        self.renumber(at, next)?;
        Ok(removed.map(|sent| (sent, with)).into_iter().collect())
    }

    /// Removes the records that the log already has, so that only the others are sent again.
    fn drop_known(&mut self, at: usize, nack: &Nack) -> Result<Vec<SettledBatch>> {
        let identity = self.identity(nack.from_sequence);
        let committed = self.committed;
        let Some(batch) = self.batches.get_mut(at) else {
            return Ok(Vec::new());
        };
        let mut known = nack.duplicates.to_vec();
        known.sort_unstable();
        known.retain(|(index, _)| *index < batch.count);
        let indexes: Vec<u32> = known.iter().map(|(index, _)| *index).collect();
        let rebuilt = rebuild(&batch.bytes, identity, &indexes)?;
        batch.state.remove_known(&known, committed);
        let Some((bytes, count)) = rebuilt else {
            return self.remove(at, nack.from_sequence, Settled::Known);
        };
        batch.bytes = bytes;
        batch.count = count;
        let next = batch.next();
        self.renumber(at + 1, next)?;
        Ok(Vec::new())
    }

    /// Renumbers the batches from index `at` on, starting with sequence `next`.
    fn renumber(&mut self, at: usize, mut next: Sequence) -> Result<()> {
        for index in at..self.batches.len() {
            let identity = self.identity(next);
            let Some(batch) = self.batches.get_mut(index) else {
                break;
            };
            if batch.base != next {
                if let Some((bytes, count)) = rebuild(&batch.bytes, identity, &[])? {
                    batch.bytes = bytes;
                    batch.count = count;
                }
                batch.base = next;
            }
            next = batch.next();
        }
        self.next = next;
        Ok(())
    }

    /// When the next batch expires. Batches that have a result do not expire.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        let open = self.batches.iter().filter(|batch| !batch.settled);
        open.map(|batch| batch.deadline).min()
    }

    /// Extends the deadlines of all batches.
    pub(super) fn postpone(&mut self, by: Duration) {
        for batch in &mut self.batches {
            batch.deadline = batch.deadline.saturating_add(by);
        }
    }

    /// Marks expired batches as settled and returns them. They stay in the window, because without
    /// them a sequence would be missing.
    pub(super) fn expire(&mut self, now: Duration) -> Vec<(Arc<BatchState>, u32)> {
        let expired = self
            .batches
            .iter_mut()
            .filter(|batch| !batch.settled && batch.deadline <= now);
        expired
            .map(|batch| {
                batch.settled = true;
                (Arc::clone(&batch.state), batch.count)
            })
            .collect()
    }

    /// The error that new batches would probably get now.
    pub(super) fn refusal(&self) -> Option<Error> {
        self.refusal.clone()
    }

    /// Removes expired batches whose every attempt was refused: they cannot be in the log.
    pub(super) fn take_refused(&mut self, now: Duration) -> Vec<SettledBatch> {
        let mut taken = Vec::new();
        let sent_or_doubtful = self.batches.iter().rposition(|batch| batch.maybe_applied);
        let mut at = sent_or_doubtful.map_or(0, |last| last + 1).max(self.cursor);
        while let Some(batch) = self.batches.get(at) {
            let base = batch.base;
            let expired = !batch.settled && batch.deadline <= now;
            match batch.refused.clone().filter(|_| expired) {
                Some(error) => match self.remove(at, base, Settled::Failed(error)) {
                    Ok(removed) => taken.extend(removed),
                    // The window built these bytes, so rebuilding them cannot fail. If it does, the
                    // stream reports the error.
                    Err(_) => break,
                },
                None => at += 1,
            }
        }
        taken
    }

    /// Removes all batches.
    pub(super) fn drain(&mut self) -> Vec<SentBatch> {
        self.cursor = 0;
        self.batches.drain(..).collect()
    }

    /// The number of the oldest batch that has no result yet.
    pub(super) fn oldest_number(&self) -> Option<u64> {
        let waiting = self.batches.iter().find(|batch| !batch.settled);
        waiting.map(|batch| batch.number)
    }
}

/// The error that a refusal reports.
fn nack_error(nack: &Nack) -> Error {
    let detail = nack.detail.as_str();
    let detail = if detail.is_empty() {
        nack.code.name()
    } else {
        detail
    };
    Error::new(nack.code, detail).with_retry_after_ms(nack.retry_after_ms)
}

#[cfg(test)]
mod tests;
