//! Failures of NATS JetStream.

use crate::damage::Damage;
use crate::disasters::{replace_brokers, scenario};
use crate::scenario::Scenario;
use crate::scenario::Step::{
    Corrupt, Heal, Isolate, Kill, KillClient, LoseDisk, Pause, PowerCut, PowerCutAll, Resume,
    Served, Start, Wait,
};

pub(super) const ALL: &[Scenario] = &[
    // Every replica loses its unflushed records.
    scenario("nats-7564", 5, &[Wait(3), PowerCutAll, Wait(3)]),
    // The replica with all records is paused while the others lose theirs and elect a leader.
    scenario(
        "nats-7567",
        1,
        &[
            Wait(2),
            Pause(1),
            Wait(20),
            PowerCut(3),
            Pause(2),
            Resume(1),
            Start(3),
            Wait(10),
            Resume(2),
            Served,
        ],
    ),
    // Records are damaged on one replica, which then may become leader.
    scenario(
        "nats-7549",
        1,
        &[
            Wait(60),
            Kill(1),
            Corrupt(1, Damage::Rot, ".seg"),
            Start(1),
            Wait(10),
            Kill(2),
            Served,
            Start(2),
        ],
    ),
    // The same for the metadata.
    scenario(
        "nats-7556",
        1,
        &[
            Wait(5),
            Kill(1),
            Corrupt(1, Damage::Rot, "/0-"),
            Start(1),
            Wait(40),
            Kill(2),
            Served,
            Start(2),
        ],
    ),
    scenario(
        "nats-4410",
        1,
        &[
            Wait(20),
            Kill(1),
            Corrupt(1, Damage::Cut, ".ckpt"),
            Start(1),
            Wait(40),
            Kill(2),
            Served,
            Start(2),
        ],
    ),
    scenario(
        "nats-6888",
        12,
        &[
            Kill(1),
            Kill(2),
            Kill(3),
            Wait(1),
            Start(1),
            Start(2),
            Start(3),
            Wait(2),
        ],
    ),
    scenario(
        "nats-2055",
        4,
        &[
            Wait(2),
            PowerCut(1),
            PowerCut(2),
            Wait(2),
            Start(1),
            Start(2),
            Served,
        ],
    ),
    scenario("nats-5412", 4, &[Wait(3), PowerCutAll, KillClient, Wait(4)]),
    // Members change while brokers are isolated, killed, and lose a disk.
    scenario(
        "nats-7545",
        8,
        &[
            Isolate(1),
            Kill(2),
            Wait(2),
            Heal,
            Start(2),
            Wait(8),
            Kill(3),
            Wait(1),
            Start(3),
            Served,
            LoseDisk(1),
            Wait(15),
        ],
    )
    .with(replace_brokers),
    // A hundred membership changes without other faults.
    scenario("nats-membership", 1, &[Wait(600), Served]).with(|plan| {
        replace_brokers(plan);
        plan.pace = 100;
    }),
];
