//! Planted bugs of copies of topics.

use crate::planted::Planted;

pub(super) const ALL: &[Planted] = &[
    // A copy takes a batch that does not follow its end.
    Planted {
        name: "copy-end-not-checked",
        file: "broker/src/partition/copy.rs",
        right: "if *expected != end {",
        wrong: "if !PLANTED && *expected != end {",
    },
    // The entries of a read-only copy get the present time.
    Planted {
        name: "copy-clock-runs",
        file: "broker/src/replication/shard/propose.rs",
        right: "if self.machine.clock_stands() {",
        wrong: "if !PLANTED && self.machine.clock_stands() {",
    },
    // Skipping offsets leaves the records before them readable.
    Planted {
        name: "copy-skip-deletes-nothing",
        file: "broker/src/partition/machine.rs",
        right: "Ok(ControlRecord::Skip { to }) if !self.rules.compacted",
        wrong: "Ok(ControlRecord::Skip { to }) if !PLANTED && !self.rules.compacted",
    },
    // A promoted copy still takes records of its source.
    Planted {
        name: "copy-written-after-promotion",
        file: "broker/src/partition/copy.rs",
        right: "else if self.is_read_only() && !self.is_promoting() {",
        wrong: "else if PLANTED || self.is_read_only() && !self.is_promoting() {",
    },
];
