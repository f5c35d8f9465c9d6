//! Failures of Redpanda.

use crate::disasters::{ack_by_leader, retain_little, scenario};
use crate::scenario::Scenario;
use crate::scenario::Step::{
    Empty, Fill, Heal, Isolate, Kill, KillClient, LoseDisk, PowerCut, PowerCutAll, Served, Start,
    Wait,
};

pub(super) const ALL: &[Scenario] = &[
    // In Redpanda: A client that had lost its leader sent a record again, and it was stored twice.
    scenario(
        "redpanda-3039",
        6,
        &[
            Wait(2),
            Kill(1),
            Wait(2),
            Start(1),
            Kill(2),
            Wait(2),
            Start(2),
            Kill(3),
            Wait(2),
            Start(3),
        ],
    ),
    // In Redpanda: A leader that lost its role confirmed records that its successor erased.
    // Here: Each leader loses its leadership during a write.
    scenario(
        "redpanda-3003",
        5,
        &[
            Isolate(1),
            Wait(3),
            Heal,
            Wait(1),
            Isolate(2),
            Wait(3),
            Heal,
            Wait(1),
            Isolate(3),
            Wait(3),
            Heal,
            Wait(1),
        ],
    ),
    // In Redpanda: Readers received records that were later rolled back.
    // Here: A refused record must never become readable.
    scenario(
        "redpanda-3036",
        5,
        &[
            Wait(3),
            Fill(1),
            Fill(2),
            Fill(3),
            Wait(3),
            Empty(1),
            Empty(2),
            Empty(3),
        ],
    ),
    // In Redpanda: The duplicate check read segments that retention had removed; its error made
    // clients store records twice.
    // Here: Resent records were in segments that retention has removed.
    scenario(
        "redpanda-5355",
        6,
        &[Wait(8), KillClient, Kill(1), Wait(2), Start(1)],
    )
    .with(retain_little),
    // In Redpanda: A confirmed record was lost when leaders changed before it was replicated.
    // Here: Leaders with entries that no majority has are killed.
    scenario(
        "redpanda-6018",
        4,
        &[
            Isolate(1),
            Wait(1),
            Kill(1),
            Heal,
            Wait(3),
            Start(1),
            Isolate(2),
            Wait(1),
            Kill(2),
            Heal,
            Wait(3),
            Start(2),
        ],
    )
    .with(ack_by_leader),
    // In Redpanda: Consumers read records that no majority had; the next leader did not have them.
    scenario(
        "redpanda-14794",
        4,
        &[
            Isolate(1),
            Wait(2),
            PowerCut(1),
            Heal,
            Wait(3),
            Start(1),
            Isolate(3),
            Wait(2),
            PowerCut(3),
            Heal,
            Wait(3),
            Start(3),
        ],
    )
    .with(ack_by_leader),
    // In Redpanda: A replica that had only a snapshot started in an older term than the snapshot's.
    // Here: A replica that started from a snapshot restarts, and knows its term only from that
    // snapshot.
    scenario(
        "redpanda-23835",
        2,
        &[
            Wait(20),
            LoseDisk(3),
            Wait(15),
            PowerCutAll,
            Wait(3),
            Kill(1),
            Served,
            Start(1),
            Wait(5),
        ],
    )
    .with(retain_little),
    // In Redpanda: After a restart a node had forgotten its current term.
    // Here: After a power cut, terms without records must still count.
    scenario(
        "redpanda-17260",
        4,
        &[
            Wait(2),
            Isolate(1),
            Wait(2),
            PowerCut(2),
            Heal,
            Start(2),
            Wait(2),
            PowerCutAll,
            Served,
        ],
    ),
];
