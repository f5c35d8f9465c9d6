//! Planted bugs of atomic batches.

use crate::planted::Planted;

pub(super) const ALL: &[Planted] = &[
    // The client sends the rest of a batch of which the topic knows some ids.
    Planted {
        name: "atomic-batch-drops-known-ids",
        file: "sdk/src/producer/lane.rs",
        right: "atomic: pending.atomic,",
        wrong: "atomic: pending.atomic && !PLANTED,",
    },
    // The batch is sent without the condition of its first message.
    Planted {
        name: "atomic-batch-ignores-expected-end",
        file: "sdk/src/producer/atomic.rs",
        right: "condition: batch.condition,",
        wrong: "condition: batch.condition.filter(|_| !PLANTED),",
    },
];
