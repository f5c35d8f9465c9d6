//! Moves the waiting messages of a producer to their new partitions when its topic has grown.
//! `protocol/src/boundaries.rs` has the rule.
//!
//! 1. The lanes are *held*: they accept messages, and send no new batch.
//! 2. Each batch in flight is acknowledged, or it is refused and returns to its queue.
//! 3. The *switch* divides all queued batches by the new count, and releases the lanes.
//!
//! Invariant: the messages without a result were all routed by one count. So those of a key are in
//! one lane, in their order.

use std::sync::Arc;

use crate::error::{Error, Result};
use crate::producer::batcher::PendingBatch;
use crate::producer::lane::Lane;
use crate::producer::lanes::Lanes;
use crate::producer::split::{SplitRule, split};

impl Lanes {
    /// Begins to use the partitions that the topic has got, if there are any.
    pub(super) fn adopt_partitions(self: &Arc<Self>) {
        let routing = &self.context.routing;
        let has_grown = self.known_partitions() > routing.chooser.partitions();
        if !has_grown || !routing.hold() || self.try_switch() {
            return;
        }

        let lanes = Arc::clone(self);
        self.context.core.spawn(async move {
            let switching = async {
                while !lanes.try_switch() {
                    lanes.context.routing.answered.notified().await;
                }
            };
            tokio::select! {
                biased;
                () = lanes.context.cancel.cancelled() => {}
                () = lanes.finished() => {}
                () = switching => {}
            }
        });
    }

    /// False: a batch is still in flight.
    fn try_switch(self: &Arc<Self>) -> bool {
        if !self.iter().all(|lane| lane.window.lock().is_idle()) {
            return false;
        }
        let routing = &self.context.routing;
        let mut switch = routing.begin_switch();
        let queued = self.iter().map(|lane| (lane, lane.take_queued()));
        let queued: Vec<_> = queued.collect();
        routing.chooser.grow(self.known_partitions());

        let mut results = Vec::new();
        for (lane, batches) in queued {
            for batch in batches {
                results.push((lane, self.move_batch(lane, &batch), batch));
            }
        }
        switch.moved.extend(self.iter().map(|lane| lane.queued()));
        drop(switch);

        // A result can call the application, which can send.
        for (lane, result, batch) in results {
            match result {
                Ok(()) => batch.state.finish_move(),
                Err(error) => lane.fail_unsent(&batch, error),
            }
        }
        self.iter().for_each(|lane| lane.resume());
        // The topic may have grown again meanwhile.
        self.adopt_partitions();
        true
    }

    /// Queues the messages of a batch in their new lanes, all or none.
    fn move_batch(self: &Arc<Self>, from: &Lane, batch: &PendingBatch) -> Result<()> {
        let rule = SplitRule {
            chooser: &self.context.routing.chooser,
            partition: from.destination.partition.get(),
            is_named: &|index| batch.state.is_named(index),
            is_atomic: batch.atomic,
            has_condition: batch.condition.is_some(),
        };
        let parts = split(&batch.builder, &rule).map_err(|error| error.at(&self.topic))?;
        let lanes = parts.iter().map(|part| self.get_or_open(part.partition));
        let lanes = lanes.collect::<Result<Vec<_>, Error>>()?;

        let (mut reserved, mut messages) = (batch.reserved, batch.builder.record_count() as usize);
        for (lane, part) in lanes.into_iter().zip(parts) {
            let share = reserved * part.indexes.len() / messages;
            reserved -= share;
            messages -= part.indexes.len();

            let state = batch.state.split_off(&part.indexes, &lane.destination);
            lane.push_moved(batch.part(part.builder, state, share));
        }
        Ok(())
    }
}
