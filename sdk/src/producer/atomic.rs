//! Messages that are stored together or not at all.
//!
//! A broker appends a batch as one entry of its log. So these messages are a batch of their own,
//! which is complete and checked before the producer accepts it.

use std::borrow::Borrow;
use std::collections::HashSet;
use std::sync::Arc;

use quorate_protocol::{BatchBuilder, BatchError, RecordDraft};

use crate::error::{Error, Result};
use crate::message::times::{Present, with_durations_resolved};
use crate::message::{Condition, Message, MessageRef};
use crate::producer::batcher::{PushError, PushOptions};
use crate::producer::delivery::end_with_result;
use crate::producer::shared::{Shared, push_error};
use crate::producer::split::{SplitRule, split};
use crate::producer::{Delivery, Producer};
use crate::record::Receipt;
use crate::record::level::AckLevel;
use crate::telemetry::is_traced;

/// A complete batch that is not accepted yet.
struct AtomicBatch {
    builder: BatchBuilder,
    partition: u32,
    /// The number of partitions among which it was chosen.
    partitions: u32,
    /// Whether a message names it.
    is_named: bool,
    condition: Option<Condition>,
}

impl Producer {
    /// Accepts messages that one partition stores next to each other, or not at all. Waits only
    /// while the buffers are full. Returns a delivery for each message; all succeed or all fail.
    ///
    /// Messages without a key and a partition follow the others. [`Message::expect_end`] on the
    /// first message is the condition of the batch. If the topic knows all ids, the receipts are
    /// those of duplicates. If it knows only some, nothing is stored, and the deliveries fail with
    /// [`PartialDuplicate`](crate::ErrorKind::PartialDuplicate).
    ///
    /// Each partition has its own ids. So if the topic has several, a batch with several ids needs
    /// a key or a partition.
    ///
    /// Cancel-safe: if this future is dropped before it is ready, no message is sent.
    ///
    /// # Errors
    /// As for [`Self::send`]; or the batch is empty, is too large, spans partitions, repeats an id,
    /// has ids for only some messages or no partition for them, or has another condition. No
    /// message was accepted.
    pub async fn send_atomic(
        &self,
        messages: impl IntoIterator<Item = Message>,
    ) -> Result<Vec<Delivery>> {
        self.send_atomic_as(messages, false).await
    }

    /// Like [`Self::send_atomic`]. If `is_repeated_whole`, its ids occur in no other batch, so the
    /// first one may choose the partition. For the gateway.
    ///
    /// If this future is dropped before it is ready, no message is sent.
    ///
    /// # Errors
    /// As for `send_atomic`.
    #[doc(hidden)]
    pub async fn send_atomic_as(
        &self,
        messages: impl IntoIterator<Item = Message>,
        is_repeated_whole: bool,
    ) -> Result<Vec<Delivery>> {
        let mut spans = Vec::new();
        let is_traced = is_traced();
        let trace = |mut message| {
            if is_traced {
                spans.push(self.shared.trace(&mut message));
            }
            message
        };
        let batch = AtomicBatch::build(
            &self.shared,
            messages.into_iter().map(trace),
            is_repeated_whole,
        );

        let sent = self.reserve_and_accept(batch).await;
        match &sent {
            Ok(deliveries) => {
                for (span, delivery) in spans.into_iter().zip(deliveries) {
                    end_with_result(span, Ok(delivery));
                }
            }
            Err(error) => spans
                .into_iter()
                .for_each(|span| end_with_result(span, Err(error))),
        }
        sent
    }

    async fn reserve_and_accept(&self, batch: Result<AtomicBatch>) -> Result<Vec<Delivery>> {
        let shared = &*self.shared;
        let in_topic = |error: Error| error.in_topic(&shared.topic);
        let batch = batch.map_err(in_topic)?;
        let bytes = batch.builder.len();
        let reservation = shared.context.budget.reserve(bytes).await?;
        let deliveries = self.accept_atomic(batch, true).map_err(in_topic)?;
        reservation.keep();
        Ok(deliveries)
    }

    /// As [`Self::send_atomic`], but does not wait. For the C library.
    ///
    /// # Errors
    /// As for `send_atomic`; or the buffers are full (`WOULD_BLOCK`).
    #[doc(hidden)]
    pub fn try_send_atomic(&self, messages: &[Message]) -> Result<Vec<Delivery>> {
        AtomicBatch::build(&self.shared, messages, false)
            .and_then(|batch| self.accept_atomic(batch, false))
            .map_err(|error| error.in_topic(&self.shared.topic))
    }

    /// Sends messages like [`Self::send_atomic`], and waits for their receipts.
    ///
    /// If this future is dropped, all messages are sent or none.
    ///
    /// ```no_run
    /// # async fn order(events: quorate::Producer, end: u64) -> quorate::Result<()> {
    /// use quorate::Message;
    /// let placed = Message::new("placed").key("order-1").expect_end(end);
    /// let paid = Message::new("paid").key("order-1");
    /// events.publish_atomic([placed, paid]).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The batch was refused or has failed. [`Error::outcome`] applies to all its messages.
    pub async fn publish_atomic(
        &self,
        messages: impl IntoIterator<Item = Message>,
    ) -> Result<Vec<Receipt>> {
        let deliveries = self.send_atomic(messages).await?;
        let mut results = Vec::with_capacity(deliveries.len());
        // Each result is read, or `close` would count the later messages of a failed batch.
        for delivery in deliveries {
            results.push(delivery.await);
        }
        results.into_iter().collect()
    }

    fn accept_atomic(&self, batch: AtomicBatch, prepaid: bool) -> Result<Vec<Delivery>> {
        let shared = &*self.shared;
        let count = batch.builder.record_count();
        let options = PushOptions {
            cost: batch.builder.len(),
            prepaid,
            condition: batch.condition,
            ..self.push_options(shared.timeout)
        };

        let stable = shared.context.routing.without_switch();
        let partition = batch.current_partition(shared)?;
        let lane = shared.lanes.get_or_open(partition)?;
        let state = lane
            .push_atomic(batch.builder, options)
            .map_err(push_error)?;
        if batch.is_named {
            state.set_named((0..count).map(|index| index..=index).collect());
        }
        drop(stable);
        shared.end_turn(partition, options.wall_us);

        let deliveries = (0..count).map(|index| Delivery::new(Arc::clone(&state), index));
        Ok(deliveries.collect())
    }
}

impl AtomicBatch {
    /// The topic may have grown while the batch was built, or has waited for space.
    fn current_partition(&self, shared: &Shared) -> Result<u32> {
        if self.partitions == shared.chooser().partitions() {
            return Ok(self.partition);
        }
        let rule = SplitRule {
            chooser: shared.chooser(),
            partition: self.partition,
            is_named: &|_| self.is_named,
            is_atomic: true,
            has_condition: self.condition.is_some(),
        };
        let whole = split(&self.builder, &rule)?.pop();
        Ok(whole.map_or(self.partition, |whole| whole.partition))
    }

    fn build<M: Borrow<Message>>(
        shared: &Shared,
        messages: impl IntoIterator<Item = M>,
        is_repeated_whole: bool,
    ) -> Result<Self> {
        let now_us = shared.context.core.clock.wall_micros();
        // With one time, the messages become due and expire together.
        let present = Present::of(&shared.context.core.cluster_clock);
        let mut builder = BatchBuilder::new(0);
        let mut ids = HashSet::new();
        let mut first: Option<(M, u32)> = None;
        let mut required: Option<u32> = None;
        let partitions = shared.chooser().partitions();
        let mut is_named = false;
        for item in messages {
            let message: &Message = item.borrow();
            let partition = message.with_ref(|message| {
                shared.check_content(message)?;
                shared.chooser().choose(message, partitions)
            })?;
            is_named |= message.partition.is_some();
            if shared.chooser().is_determined(message) {
                let earlier = *required.get_or_insert(partition);
                if earlier != partition {
                    let problem = format!("spans the partitions {earlier} and {partition}");
                    let help = "give its messages the same key or the same partition";
                    return Err(refusal(shared, &problem).with_help(help));
                }
            }
            if first.is_some() && message.condition.is_some() {
                return Err(refusal(shared, "has a condition after its first message"));
            }
            if message.id.is_some_and(|id| !ids.insert(id)) {
                return Err(refusal(shared, "has the same id in two messages"));
            }
            message.with_ref(|message| {
                with_durations_resolved(
                    message.headers,
                    || present,
                    |headers| {
                        append(
                            shared,
                            &mut builder,
                            &MessageRef {
                                headers,
                                ..*message
                            },
                            now_us,
                        )
                    },
                )
            })?;
            if first.is_none() {
                first = Some((item, partition));
            }
        }
        let Some((first, chosen)) = first else {
            return Err(refusal(shared, "has no message"));
        };
        let first: &Message = first.borrow();
        if matches!(first.condition, Some(Condition::Newest(_))) && builder.record_count() > 1 {
            let error = refusal(shared, "cannot expect the newest message of a key");
            return Err(error.with_help("expect the end of the partition instead"));
        }
        if first.condition.is_some() && shared.context.level == AckLevel::None {
            let error = refusal(
                shared,
                "has a condition, whose failure the ack level `none` hides",
            );
            return Err(error.with_help("use another ack level"));
        }
        shared.check_condition(first, required.is_some())?;
        if required.is_none() && ids.len() > 1 && !is_repeated_whole {
            let problem = "has ids but no key or partition, so another partition could store the same ids again";
            return Err(refusal(shared, problem).with_help("give it a key or a partition"));
        }

        Ok(Self {
            builder,
            partition: required.unwrap_or(chosen),
            partitions,
            is_named,
            condition: first.condition,
        })
    }
}

fn append(
    shared: &Shared,
    builder: &mut BatchBuilder,
    message: &MessageRef<'_>,
    now_us: u64,
) -> Result<()> {
    let record = RecordDraft {
        key: message.key,
        value: message.value,
        headers: message.headers,
        timestamp_us: message.timestamp_us.unwrap_or(now_us),
        id: message.id,
    };
    match builder.push(&record) {
        Ok(()) => shared
            .message_limit
            .check_atomic(&shared.topic, builder.len()),
        Err(BatchError::MixedIds) => Err(refusal(shared, "has ids for only some messages")),
        Err(error) => Err(push_error(PushError::Batch(error)).at(&shared.topic)),
    }
}

fn refusal(shared: &Shared, problem: &str) -> Error {
    Error::invalid(format!("{}: the atomic batch {problem}", shared.topic))
}
