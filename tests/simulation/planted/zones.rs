//! Planted bugs of zones, and of reading from followers.

use crate::planted::Planted;

pub(super) const ALL: &[Planted] = &[
    // Replicas are placed as if brokers had no zones.
    Planted {
        name: "placement-ignores-zones",
        file: "broker/src/metadata/placement/choice.rs",
        right: "let zones = self.zones.as_ref();",
        wrong: "let zones = self.zones.as_ref().filter(|_| !PLANTED);",
    },
    // A follower serves a read without waiting for what its leader had committed.
    Planted {
        name: "follower-reads-before-barrier",
        file: "broker/src/session/consume/replica.rs",
        right: "let resolving = partition.resolve_after(barrier, from, until);",
        wrong: "let barrier = if PLANTED { ReadBarrier::default() } else { barrier };
        let resolving = partition.resolve_after(barrier, from, until);",
    },
];
