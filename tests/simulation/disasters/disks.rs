//! Failures of Iggy, PostgreSQL and RocksDB: lost or damaged writes. Also those of the journal.

use crate::damage::Damage;
use crate::disasters::scenario;
use crate::scenario::Scenario;
use crate::scenario::Step::{
    Corrupt, Empty, FailFlush, Fill, Kill, PowerCut, PowerCutAll, Served, Start, Wait,
};

pub(super) const ALL: &[Scenario] = &[
    // All machines lose power while the journal has entries, and again after a rotation.
    scenario(
        "journal-power-cuts",
        1,
        &[Wait(5), PowerCutAll, Wait(35), PowerCutAll, Served],
    )
    .with(|plan| plan.partitions = 4),
    // A broker restores entries from its journal on a full disk.
    scenario(
        "journal-full-disk",
        1,
        &[
            Wait(5),
            Fill(1),
            Wait(3),
            PowerCut(1),
            Start(1),
            Wait(3),
            Empty(1),
            Wait(3),
            PowerCutAll,
            Served,
        ],
    )
    .with(|plan| plan.partitions = 4),
    // A broker that has lost a file of its journal does not take part with incomplete logs.
    scenario(
        "journal-missing",
        1,
        &[
            Wait(5),
            PowerCut(1),
            Corrupt(1, Damage::Missing, "-journal"),
            Start(1),
            Wait(5),
            Served,
        ],
    )
    .with(|plan| plan.partitions = 4),
    // A broker with a flipped bit in its journal does not take part with incomplete logs.
    scenario(
        "journal-damaged",
        1,
        &[
            Wait(5),
            PowerCut(1),
            Corrupt(1, Damage::Rot, "-journal"),
            Start(1),
            Wait(5),
            Served,
        ],
    )
    .with(|plan| plan.partitions = 4),
    // In Iggy: Records that were half written before a crash reappeared at the next start.
    scenario(
        "iggy-3946",
        1,
        &[
            Wait(5),
            PowerCut(1),
            Start(1),
            Wait(3),
            PowerCut(1),
            Start(1),
            Served,
        ],
    ),
    // In Iggy: An index ahead of its log made a server give up a healthy partition.
    // Here: A damaged index contradicts its log.
    scenario(
        "iggy-3970",
        1,
        &[
            Wait(60),
            PowerCut(1),
            Corrupt(1, Damage::Rot, ".idx"),
            Start(1),
            Wait(10),
            Kill(2),
            Served,
            Start(2),
        ],
    )
    .with(|plan| {
        plan.partitions = 1;
        plan.pace = 10;
    }),
    // In Iggy: A flush through a newly opened file reported success for writes that were lost.
    scenario(
        "iggy-4135",
        3,
        &[
            Wait(3),
            FailFlush(1),
            Wait(2),
            PowerCut(1),
            Start(1),
            Wait(3),
            FailFlush(2),
            Wait(2),
            PowerCut(2),
            Start(2),
        ],
    ),
    // In Iggy: Each start added the index entries once more.
    scenario(
        "iggy-1887",
        1,
        &[
            Wait(3),
            Kill(1),
            Start(1),
            Wait(3),
            Kill(1),
            Start(1),
            Served,
        ],
    ),
    // In PostgreSQL: A failed flush was retried, and the success of the retry was trusted.
    // Here: After a failed flush, a successful second one does not mean that the data is durable.
    scenario(
        "fsyncgate",
        1,
        &[
            Wait(2),
            FailFlush(1),
            Wait(3),
            FailFlush(2),
            Wait(3),
            FailFlush(3),
            Wait(3),
            PowerCutAll,
            Served,
        ],
    ),
    // In RocksDB: The result of a flush was ignored.
    scenario(
        "rocksdb-2495",
        4,
        &[
            Wait(3),
            FailFlush(1),
            FailFlush(2),
            FailFlush(3),
            Wait(1),
            PowerCutAll,
            Served,
        ],
    ),
];
