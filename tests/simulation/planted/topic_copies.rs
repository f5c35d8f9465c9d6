//! Planted bugs of copies of topics.

use crate::planted::Planted;

pub(super) const ALL: &[Planted] = &[
    Planted {
        name: "copy-end-not-checked",
        file: "broker/src/partition/copy.rs",
        right: "if *expected != end {",
        wrong: "if !PLANTED && *expected != end {",
    },
    Planted {
        name: "copy-clock-runs",
        file: "broker/src/replication/shard/propose.rs",
        right: "match self.machine.clock_stands() {",
        wrong: "match !PLANTED && self.machine.clock_stands() {",
    },
    Planted {
        name: "copy-skip-deletes-nothing",
        file: "broker/src/partition/machine.rs",
        right: "Ok(ControlRecord::Skip { to }) if !self.rules.compacted",
        wrong: "Ok(ControlRecord::Skip { to }) if !PLANTED && !self.rules.compacted",
    },
    Planted {
        name: "copy-written-after-promotion",
        file: "broker/src/partition/copy.rs",
        right: "true if self.is_read_only() && !self.is_promoting() =>",
        wrong: "true if PLANTED || self.is_read_only() && !self.is_promoting() =>",
    },
];
