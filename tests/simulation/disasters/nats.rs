//! Failures of NATS JetStream.

use crate::damage::Damage;
use crate::disasters::{replace_brokers, scenario};
use crate::scenario::Scenario;
use crate::scenario::Step::{
    Corrupt, Heal, Isolate, Kill, KillClient, LoseDisk, Pause, PowerCut, PowerCutAll, Resume,
    Served, Start, Wait,
};

pub(super) const ALL: &[Scenario] = &[
    // In NATS: Messages were confirmed before they reached a disk; machines that crashed together
    // lost them, or a whole stream.
    // Here: Every replica loses its unflushed records.
    scenario("nats-7564", 5, &[Wait(3), PowerCutAll, Wait(3)]),
    // In NATS: One power failure left replicas that permanently disagreed about which confirmed
    // messages exist.
    // Here: The replica with all records is paused while the others lose theirs and elect a leader.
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
    // In NATS: Bits that flipped on a minority of disks cost many confirmed messages.
    // Here: Records are damaged on one replica, which then may become leader.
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
    // In NATS: Nodes with damaged metadata deleted the data of a healthy stream.
    // Here: The same for the metadata.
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
    // In NATS: A metadata snapshot that could not be read made servers treat every stream as an
    // orphan and delete it.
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
    // In NATS: After a few kills the cluster had no record of the stream.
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
    // In NATS: A power cut reset the sequence numbers of a stream to zero.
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
    // In NATS: A consumer's saved position lay beyond the end of the stream after a power cut, so
    // new messages were skipped.
    scenario("nats-5412", 4, &[Wait(3), PowerCutAll, KillClient, Wait(4)]),
    // In NATS: Confirmed messages were lost when a node was removed during kills and a network
    // partition.
    // Here: Members change while brokers are isolated, killed, and lose a disk.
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
    // In NATS: It was unclear whether many joining and leaving members lose messages.
    // Here: A hundred membership changes without other faults.
    scenario("nats-membership", 1, &[Wait(600), Served]).with(|plan| {
        replace_brokers(plan);
        plan.pace = 100;
    }),
];
