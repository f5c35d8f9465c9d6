//! Planted bugs of spools.

use crate::planted::Planted;

pub(super) const ALL: &[Planted] = &[
    // A spool that resumes leaves out a message that the partition lacks.
    Planted {
        name: "spool-skips-one-more",
        file: "sdk/src/spool/router.rs",
        right: "number < position.next.get())",
        wrong: "number < position.next.get() + u64::from(PLANTED))",
    },
    // A spool accepts a message before it is flushed.
    Planted {
        name: "spool-accepts-before-fsync",
        file: "sdk/src/spool/store.rs",
        right: "if let Err(cause) = file.sync() {",
        wrong: "if !PLANTED && let Err(cause) = file.sync() {",
    },
    // A partition takes a spool's batch without checking the position that it follows.
    Planted {
        name: "spool-position-not-checked",
        file: "broker/src/partition/condition.rs",
        right: "if follows && batch.base_sequence >= position.next {",
        wrong: "if PLANTED || follows && batch.base_sequence >= position.next {",
    },
];
