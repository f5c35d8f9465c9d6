//! The state that all clones of a producer share: its settings, and one lane per partition.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering, fence};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{
    COMPACTED_KEY_BYTES_MAX, ErrorCode, PartitionId, ProducerGranted, TopicInfo,
};
use tokio_util::sync::DropGuard;

use crate::caller::CallerId;
use crate::error::{Error, Result};
use crate::message::times::{Present, with_durations_resolved};
use crate::message::{Condition, Message, MessageRef};
use crate::producer::batch_state::Destination;
use crate::producer::batcher::{PushError, PushOptions, Pushed};
use crate::producer::failures::{BatchCallers, BatchFailure, FailureTotals};
use crate::producer::lane::{Lane, LaneContext};
use crate::producer::message_limit::MessageLimit;
use crate::producer::partitioner::{PartitionChooser, TurnRank};
use crate::producer::registry::ProducerOwner;
use crate::producer::sender;
use crate::producer::sender::SenderGuard;
use crate::runtime::weak_list::WeakList;
use crate::telemetry::ClientSpan;
use crate::topology::{PartitionRef, Topology};

/// The maximum number of partitions of a topic.
const PARTITIONS_MAX: usize = 1_024;
/// After this many bytes `send` yields, so that the tasks that send batches can run.
const YIELD_AFTER_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct Shared {
    pub(super) context: LaneContext,
    pub(super) topic: Arc<str>,
    pub(super) identity: ProducerGranted,
    /// One per partition that the topic had at first, opened with its first message.
    pub(super) lanes: Box<[OnceLock<Arc<Lane>>]>,
    /// The lanes for partitions that were added later.
    pub(super) later_lanes: OnceLock<Box<[OnceLock<Arc<Lane>>]>>,
    /// Ends the task that follows the changes of the topic.
    pub(super) _following: DropGuard,
    /// Every lane of the client's producers.
    pub(super) all_lanes: Arc<LaneRegistry>,
    pub(super) chooser: PartitionChooser,
    pub(super) timeout: Option<Duration>,
    pub(super) message_limit: MessageLimit,
    pub(super) bytes_since_yield: AtomicUsize,
    /// The cost of the message that a dropped `send_all` has left, until the buffers have had space
    /// for it.
    pub(super) overdraft: AtomicUsize,
    pub(super) closed: AtomicBool,
    /// The client's handle: a client lives as long as the producers that an application holds.
    pub(super) client: Option<Arc<dyn ProducerOwner>>,
}

impl Shared {
    /// The partition that the message goes to, and how much of the budget it takes.
    ///
    /// A broker refuses a whole batch, so each of its rules for one message is checked here too.
    #[inline]
    pub(super) fn check(&self, message: &MessageRef<'_>) -> Result<(u32, usize)> {
        let cost = message.cost();
        self.check_cost(cost)?;
        if let Some(delay) = message.check(|| self.context.core.cluster_clock.micros())? {
            self.check_delay(delay)?;
        }
        if self.context.compacted {
            self.check_key(message.key)?;
        }
        Ok((self.chooser.choose(message)?, cost))
    }

    /// Refuses a message that retention would remove before a work queue delivers it.
    fn check_delay(&self, delay: Duration) -> Result<()> {
        // The retention time of a compacted topic applies only to tombstones.
        let Some(topic) = self.known_topic().filter(|_| !self.context.compacted) else {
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
        if self.known_topic().is_none() {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "{}: the message {problem}, but the topic is compacted and needs a key of at most \
             {COMPACTED_KEY_BYTES_MAX} bytes",
            self.topic
        )))
    }

    /// The last known description of the topic, unless it was deleted.
    pub(super) fn known_topic(&self) -> Option<Arc<TopicInfo>> {
        let topic = self.context.core.topology.last_known(&self.topic);
        topic.filter(|topic| topic.id == self.context.topic_id)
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
        if let Some(topic) = self.known_topic() {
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
            self.check_condition(message, self.chooser.is_determined(message))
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
        if let Some(partition) = self.chooser.expired_turn(message, options.wall_us) {
            self.end_turn(partition, options.wall_us);
        }

        let (partition, cost) = self.check(message).map_err(PushError::Invalid)?;
        let lane = self.lane(partition).map_err(PushError::Invalid)?;
        let present = || Present::of(&self.context.core.cluster_clock);
        let pushed = with_durations_resolved(message.headers, present, |headers| {
            lane.push(
                &MessageRef {
                    headers,
                    ..*message
                },
                PushOptions { cost, ..options },
            )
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

    /// Moves the messages that may go to any partition away from this one.
    #[cold]
    pub(super) fn end_turn(&self, partition: u32, now_us: u64) {
        self.chooser.end_turn(partition, now_us, |candidate| {
            let leader = self.context.core.topology.leader(PartitionRef {
                name: &self.topic,
                topic: self.context.topic_id,
                partition: PartitionId::new(candidate),
            });
            let lane = self.slot(candidate).and_then(OnceLock::get);
            TurnRank {
                lacks_leader: leader.is_none(),
                in_flight: lane.map_or(0, |lane| lane.in_flight()),
            }
        });
    }

    #[inline]
    fn slot(&self, partition: u32) -> Option<&OnceLock<Arc<Lane>>> {
        let slot = usize::try_from(partition).ok()?;
        self.lanes.get(slot).or_else(|| self.later_slot(slot))
    }

    #[inline]
    pub(super) fn lane(&self, partition: u32) -> Result<&Arc<Lane>> {
        let slot = self
            .slot(partition)
            .ok_or_else(|| Error::invalid("no such partition"))?;
        if let Some(lane) = slot.get() {
            return Ok(lane);
        }
        let lane = slot.get_or_init(|| self.open_lane(partition));
        // With the fence in `close`: either that finds the new lane, or this finds the flag.
        fence(Ordering::SeqCst);
        if self.is_closed() {
            lane.close(Error::closed("producer"));
        }
        Ok(lane)
    }

    #[cold]
    fn later_slot(&self, slot: usize) -> Option<&OnceLock<Arc<Lane>>> {
        let first = self.lanes.len();
        let later = self.later_lanes.get_or_init(|| {
            let slots = first..PARTITIONS_MAX.max(first);
            slots.map(|_| OnceLock::new()).collect()
        });
        later.get(slot.checked_sub(first)?)
    }

    /// Adopts added partitions and a changed size limit, until the producer is dropped.
    pub(super) async fn follow_topic(producer: Weak<Self>, topology: Arc<Topology>) {
        while let Some(shared) = producer.upgrade() {
            let mut change = topology.next_change_of(&shared.topic);
            if let Some(topic) = shared.known_topic() {
                let partitions = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
                shared.chooser.grow(partitions);
                shared.message_limit.update(&topic.settings);
            }
            drop(shared);
            // The removal of the topic is a change too.
            let _ = change.changed().await;
        }
    }

    fn open_lane(&self, partition: u32) -> Arc<Lane> {
        let destination = Destination::new(
            Arc::clone(&self.topic),
            PartitionId::new(partition),
            self.context.sink.as_ref(),
        );
        let lane = Lane::new(self.context.clone(), destination, self.identity);
        let lane = Arc::new(lane);

        self.all_lanes.add(&lane);
        self.context.core.exit.add(&lane);
        if self.is_closed() {
            lane.close(Error::closed("producer"));
        }

        // `send` may be called from a thread outside the client's executor.
        let core = &self.context.core;
        let serving = sender::run(SenderGuard::new(Arc::clone(&lane)));
        core.spawn(serving);
        lane
    }

    pub(super) fn lanes(&self) -> impl Iterator<Item = &Arc<Lane>> {
        let later = self.later_lanes.get().into_iter().flatten();
        self.lanes.iter().chain(later).filter_map(OnceLock::get)
    }

    /// Whether the client has opened the producer for `Client::publish`.
    pub(super) fn is_kept_by_client(&self) -> bool {
        self.client.is_none()
    }

    /// Whether the application closed the producer.
    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    /// Whether new messages are refused: the producer was closed, or one of its lanes was fenced.
    pub(super) fn has_ended(&self) -> bool {
        self.is_closed() || self.lanes().any(|lane| lane.is_closed())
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
        self.lanes().map(|lane| lane.acked()).sum()
    }

    /// Sends the queued messages of all partitions now, and waits for their results. Cancel-safe.
    pub(super) async fn wait_for_results(&self) {
        let mut ends = Vec::new();
        for lane in self.lanes() {
            ends.push((lane, lane.stop_lingering()));
        }
        for (lane, end) in ends {
            lane.wait_below(end).await;
        }
    }

    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        for lane in self.lanes() {
            lane.close(Error::closed("producer"));
        }
    }
}

impl Drop for Shared {
    /// Runs when the last clone of the producer is dropped. Accepted messages are still sent,
    /// within their delivery timeout.
    fn drop(&mut self) {
        self.close();
    }
}

/// The lanes of all producers of a client, for as long as each has a sender.
#[derive(Debug, Default)]
pub(crate) struct LaneRegistry {
    lanes: Mutex<WeakList<Lane>>,
    pub(super) failures: Arc<FailureTotals>,
}

impl LaneRegistry {
    fn add(&self, lane: &Arc<Lane>) {
        self.lanes.lock().add(lane);
    }

    /// The lanes that may have messages without a result.
    pub(super) fn live(&self) -> Vec<Arc<Lane>> {
        self.lanes.lock().live()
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
