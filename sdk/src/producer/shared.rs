//! The state that all clones of a producer share: its settings, and one lane per partition.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_protocol::{COMPACTED_KEY_BYTES_MAX, ErrorCode, PartitionId};
use tokio_util::sync::DropGuard;

use crate::caller::CallerId;
use crate::error::{Error, Result};
use crate::message::times::{Present, with_durations_resolved};
use crate::message::{Condition, Message, MessageRef};
use crate::producer::batcher::{PushError, PushOptions, Pushed};
use crate::producer::failures::{BatchCallers, BatchFailure};
use crate::producer::lane::LaneContext;
use crate::producer::lanes::Lanes;
use crate::producer::message_limit::MessageLimit;
use crate::producer::partitioner::{PartitionChooser, TurnRank};
use crate::producer::registry::ProducerOwner;
use crate::telemetry::ClientSpan;
use crate::topology::{PartitionRef, Topology};

/// After this many bytes `send` yields, so that the tasks that send batches can run.
const YIELD_AFTER_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct Shared {
    pub(super) context: LaneContext,
    pub(super) topic: Arc<str>,
    pub(super) lanes: Arc<Lanes>,
    /// Ends the task that follows the changes of the topic.
    pub(super) _following: DropGuard,
    pub(super) timeout: Option<Duration>,
    pub(super) message_limit: MessageLimit,
    pub(super) bytes_since_yield: AtomicUsize,
    /// The cost of the message that a dropped `send_all` has left, until the buffers have had space
    /// for it.
    pub(super) overdraft: AtomicUsize,
    /// The client's handle: a client lives as long as the producers that an application holds.
    pub(super) client: Option<Arc<dyn ProducerOwner>>,
}

impl Shared {
    #[inline]
    pub(super) fn chooser(&self) -> &PartitionChooser {
        &self.context.routing.chooser
    }

    /// Refuses a message that can never be sent. Returns how much of the budget it takes.
    #[inline]
    pub(super) fn check(&self, message: &MessageRef<'_>) -> Result<usize> {
        let cost = self.check_content(message)?;
        let chooser = self.chooser();
        chooser.choose(message, chooser.partitions())?;
        Ok(cost)
    }

    /// Like [`Self::check`], but for the partition.
    ///
    /// A broker refuses a whole batch, so each of its rules for one message is checked here too.
    #[inline]
    pub(super) fn check_content(&self, message: &MessageRef<'_>) -> Result<usize> {
        let cost = message.cost();
        self.check_cost(cost)?;
        if let Some(delay) = message.check(|| self.context.core.cluster_clock.micros())? {
            self.check_delay(delay)?;
        }
        if self.context.compacted {
            self.check_key(message.key)?;
        }
        Ok(cost)
    }

    /// Refuses a message that retention would remove before a work queue delivers it.
    fn check_delay(&self, delay: Duration) -> Result<()> {
        // The retention time of a compacted topic applies only to tombstones.
        let Some(topic) = self.lanes.known_topic().filter(|_| !self.context.compacted) else {
            return Ok(());
        };
        let retention = Duration::from_millis(topic.settings.retention_time_ms);
        if is_kept_until_due(delay, retention) {
            return Ok(());
        }

        Err(Error::invalid(format!(
            "{}: the message is due in {delay:.3?}, but the topic's retention time of \
             {retention:?} would remove it first: shorten the delay, or raise retention_time_ms",
            self.topic
        )))
    }

    /// Refuses a message whose key a compacted topic does not accept.
    fn check_key(&self, key: Option<&[u8]>) -> Result<()> {
        let problem = match key.map(<[u8]>::len) {
            Some(..=COMPACTED_KEY_BYTES_MAX) => return Ok(()),
            Some(length) => format!("has a key of {length} bytes"),
            None => "has no key".to_owned(),
        };
        // A new topic of this name may need no key. The broker reports that the old one is deleted,
        // after which a cached producer is replaced.
        if self.lanes.known_topic().is_none() {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "{}: the message {problem}, but the topic is compacted and needs a key of at most \
             {COMPACTED_KEY_BYTES_MAX} bytes",
            self.topic
        )))
    }

    /// Refuses a message that takes more bytes in a batch than allowed.
    #[inline]
    pub(super) fn check_cost(&self, cost: usize) -> Result<()> {
        if self.message_limit.allows(cost) {
            Ok(())
        } else {
            self.check_large(cost)
        }
    }

    /// The topic's limit may have been raised since the producer was opened.
    #[cold]
    fn check_large(&self, cost: usize) -> Result<()> {
        if let Some(topic) = self.lanes.known_topic() {
            self.message_limit.update(&topic.settings);
        }
        if self.message_limit.allows(cost) {
            Ok(())
        } else {
            Err(self.message_limit.refusal(&self.topic, cost))
        }
    }

    /// Starts the span of a send, and adds its context to the message.
    #[inline]
    pub(super) fn trace(&self, message: &mut Message) -> ClientSpan {
        ClientSpan::send(&self.topic, message, &self.context.core)
    }

    /// Puts a message into the batch of its partition, with its precondition.
    #[inline]
    pub(super) fn accept_message(
        &self,
        message: &Message,
        options: PushOptions,
    ) -> Result<Pushed, PushError> {
        let condition = message.condition;
        if condition.is_some() {
            self.check_condition(message, self.chooser().is_determined(message))
                .map_err(PushError::Invalid)?;
        }
        let options = PushOptions {
            condition,
            ..options
        };
        message.with_ref(|message| self.accept(message, options))
    }

    /// Refuses a condition that the topic cannot check. `is_determined`: the application knows the
    /// partition.
    #[cold]
    pub(super) fn check_condition(&self, message: &Message, is_determined: bool) -> Result<()> {
        let problem = match message.condition {
            Some(Condition::End(_)) if !is_determined => {
                "a message that expects an offset must name its partition, or have a key that determines it"
            }
            Some(Condition::Newest(_)) if !self.context.compacted => {
                "the topic is not compacted, so no message can expect the newest one of its key"
            }
            Some(Condition::Newest(_)) if message.key.is_none() => {
                "a message that expects the newest one of its key needs a key"
            }
            _ => return Ok(()),
        };
        Err(Error::invalid(format!("{}: {problem}", self.topic)))
    }

    /// Options for a message; [`Self::accept`] sets its cost.
    #[inline]
    pub(super) fn push_options(&self, timeout: Option<Duration>, caller: CallerId) -> PushOptions {
        PushOptions {
            cost: 0,
            prepaid: false,
            overdraft: false,
            caller,
            wall_us: self.context.core.clock.wall_micros_coarse(),
            timeout,
            tag: None,
            condition: None,
        }
    }

    #[inline]
    pub(super) fn should_yield(&self) -> bool {
        self.bytes_since_yield.load(Ordering::Relaxed) > YIELD_AFTER_BYTES
    }

    pub(super) async fn yield_now(&self) {
        self.bytes_since_yield.store(0, Ordering::Relaxed);
        self.context.core.executor.yield_now().await;
    }

    /// Puts a message into the batch of its partition.
    #[inline]
    pub(super) fn accept(
        &self,
        message: &MessageRef<'_>,
        options: PushOptions,
    ) -> Result<Pushed, PushError> {
        if let Some(partition) = self.chooser().expired_turn(message, options.wall_us) {
            self.end_turn(partition, options.wall_us);
        }

        let cost = self.check_content(message).map_err(PushError::Invalid)?;
        let present = || Present::of(&self.context.core.cluster_clock);
        let (partition, pushed) = with_durations_resolved(message.headers, present, |headers| {
            let message = MessageRef {
                headers,
                ..*message
            };
            self.push(&message, PushOptions { cost, ..options })
        })?;

        // Threads may overwrite each other's count; it need not be exact.
        let since = self.bytes_since_yield.load(Ordering::Relaxed);
        self.bytes_since_yield
            .store(since + cost, Ordering::Relaxed);
        if pushed.filled {
            self.end_turn(partition, options.wall_us);
        }
        Ok(pushed)
    }

    /// Returns the partition too.
    #[inline]
    fn push(
        &self,
        message: &MessageRef<'_>,
        options: PushOptions,
    ) -> Result<(u32, Pushed), PushError> {
        loop {
            let count = self.chooser().partitions();
            let chosen = self.chooser().choose(message, count);
            let partition = chosen.map_err(PushError::Invalid)?;
            let lane = self.lanes.get_or_open(partition);
            if let Some(pushed) = lane
                .map_err(PushError::Invalid)?
                .push(message, count, options)
            {
                return Ok((partition, pushed?));
            }
            drop(self.context.routing.without_switch());
        }
    }

    /// Moves the messages that may go to any partition away from this one.
    #[cold]
    pub(super) fn end_turn(&self, partition: u32, now_us: u64) {
        self.chooser().end_turn(partition, now_us, |candidate| {
            let leader = self.context.core.topology.leader(PartitionRef {
                name: &self.topic,
                topic: self.context.topic_id,
                partition: PartitionId::new(candidate),
            });
            let lane = self.lanes.get(candidate);
            TurnRank {
                lacks_leader: leader.is_none(),
                in_flight: lane.map_or(0, |lane| lane.in_flight()),
            }
        });
    }

    /// Adopts added partitions and a changed size limit, until the producer is dropped.
    pub(super) async fn follow_topic(producer: Weak<Self>, topology: Arc<Topology>) {
        while let Some(shared) = producer.upgrade() {
            let mut change = topology.next_change_of(&shared.topic);
            shared.lanes.adopt_partitions();
            if let Some(topic) = shared.lanes.known_topic() {
                shared.message_limit.update(&topic.settings);
            }
            drop(shared);
            // The removal of the topic is a change too.
            let _ = change.changed().await;
        }
    }

    /// Whether the client has opened the producer for `Client::publish`.
    pub(super) fn is_kept_by_client(&self) -> bool {
        self.client.is_none()
    }

    /// Whether the application closed the producer.
    pub(super) fn is_closed(&self) -> bool {
        self.lanes.is_closed()
    }

    /// Whether new messages are refused: the producer was closed, or one of its lanes was fenced.
    pub(super) fn has_ended(&self) -> bool {
        self.is_closed() || self.lanes.iter().any(|lane| lane.is_closed())
    }

    /// Counts refused messages as failed, because no call returns their error.
    pub(super) fn record_refusal(
        &self,
        caller: CallerId,
        messages: u64,
        error: &Error,
    ) -> BatchFailure {
        let LaneContext { core, failures, .. } = &self.context;
        core.counters.messages_failed.add(messages);
        let error = error.clone().in_topic(&self.topic);
        failures.record(
            BatchCallers::of(caller),
            messages,
            error,
            core.clock.monotonic(),
        )
    }

    pub(super) fn acked(&self) -> u64 {
        self.lanes.iter().map(|lane| lane.acked()).sum()
    }

    /// Sends the queued messages of all partitions now, and waits for their results. Cancel-safe.
    pub(super) async fn wait_for_results(&self) {
        let mut ends = Vec::new();
        for lane in self.lanes.iter() {
            ends.push((lane, lane.stop_lingering()));
        }
        for (lane, end) in ends {
            lane.wait_below(end).await;
        }
    }

    pub(super) fn close(&self) {
        self.lanes.close();
    }
}

impl Drop for Shared {
    /// Runs when the last clone of the producer is dropped. Accepted messages are still sent,
    /// within their delivery timeout.
    fn drop(&mut self) {
        self.close();
    }
}

/// Why a message was not accepted, as an error.
#[cold]
pub(super) fn push_error(refused: PushError) -> Error {
    match refused {
        PushError::Closed(error) | PushError::Invalid(error) => error,
        PushError::Batch(error) => Error::new(ErrorCode::BATCH_TOO_LARGE, error.to_string()),
        PushError::Full => Error::new(ErrorCode::WOULD_BLOCK, "the producer's buffers are full"),
    }
}

/// A retention time of zero means no limit.
fn is_kept_until_due(delay: Duration, retention: Duration) -> bool {
    retention.is_zero() || delay <= retention
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_may_equal_the_retention_time() {
        let ms = Duration::from_millis;
        assert!(is_kept_until_due(ms(5_000), ms(5_000)));
        assert!(!is_kept_until_due(ms(5_001), ms(5_000)));
        assert!(is_kept_until_due(ms(5_001), Duration::ZERO));
        assert!(is_kept_until_due(Duration::ZERO, ms(1)));
    }
}
