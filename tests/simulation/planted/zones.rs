//! Planted bugs of zones, and of reading from followers.

use crate::planted::Planted;

pub(super) const ALL: &[Planted] = &[
    Planted {
        name: "placement-ignores-zones",
        file: "broker/src/metadata/placement/choice.rs",
        right: "let zones = self.zones.as_ref();",
        wrong: "let zones = self.zones.as_ref().filter(|_| !PLANTED);",
    },
    Planted {
        name: "follower-reads-before-barrier",
        file: "broker/src/session/consume/replica.rs",
        right: "let resolving = partition.resolve_after(barrier, from, until);",
        wrong: "let barrier = if PLANTED { ReadBarrier::default() } else { barrier };
        let resolving = partition.resolve_after(barrier, from, until);",
    },
];
