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
];
