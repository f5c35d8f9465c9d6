//! Planted bugs that only a fault which lasts reveals.

use crate::planted::Planted;

pub(super) const ALL: &[Planted] = &[
    // The errors of subscribers and lookups do not reach the repair.
    Planted {
        name: "read-errors-not-repaired",
        file: "broker/src/partition/reads.rs",
        right: "_ if self.health.note_read_error(&error) => {",
        wrong: "_ if !PLANTED && self.health.note_read_error(&error) => {",
    },
    // A broker ignores that its disk completes nothing.
    Planted {
        name: "hung-disk-not-noticed",
        file: "broker/src/monitor/disk_faults.rs",
        right: "self.publish(stall);",
        wrong: "self.publish(stall.filter(|_| !PLANTED));",
    },
    // A new replica becomes a voter without being read back.
    Planted {
        name: "new-replica-not-checked",
        file: "broker/src/partition/scrub.rs",
        right: "if partition.health().needs_check() {",
        wrong: "if !PLANTED && partition.health().needs_check() {",
    },
    // A damaged new replica is rebuilt while its leader may still make it a voter.
    Planted {
        name: "new-replica-rebuilt-at-once",
        file: "broker/src/metadata/reconciler/repair.rs",
        right: "rounds < ROUNDS_TO_REBUILD_NEW =>",
        wrong: "rounds < ROUNDS_TO_REBUILD_NEW && !PLANTED =>",
    },
];
