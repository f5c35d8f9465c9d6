//! Failures of Raft libraries and of TiKV.

use crate::damage::Damage;
use crate::disasters::{replace_brokers, scenario};
use crate::scenario::Scenario;
use crate::scenario::Step::{
    Corrupt, Heal, Isolate, Kill, PowerCut, Refused, Reorder, Served, Start, Wait,
};

pub(super) const ALL: &[Scenario] = &[
    // In Openraft: A leader could commit a membership change at once, with the wrong majority.
    // Here: Members change while the leader is isolated.
    scenario(
        "openraft-364",
        6,
        &[
            Wait(2),
            Isolate(1),
            Wait(3),
            Heal,
            Isolate(2),
            Wait(3),
            Heal,
            Served,
        ],
    )
    .with(replace_brokers),
    // In Openraft: A leader counted entries as committed that no majority had.
    // Here: A leader has uncommitted entries that the others lack; they continue without it.
    scenario(
        "openraft-1802",
        3,
        &[
            Wait(2),
            Kill(2),
            Kill(3),
            Refused,
            PowerCut(1),
            Start(2),
            Start(3),
            Served,
            Start(1),
            Wait(3),
        ],
    ),
    // In Openraft: A response that only repeated a vote for a candidate could count as a vote
    // although no logs had been compared.
    // Here: A replica that lacks entries starts an election.
    scenario(
        "openraft-1220",
        3,
        &[
            Isolate(3),
            Wait(8),
            Heal,
            Kill(1),
            Served,
            Start(1),
            Wait(3),
        ],
    ),
    // In LogCabin: Entries of an earlier leader were counted as committed too early.
    // Here: An entry of an earlier term is on a majority and is overwritten nevertheless.
    scenario(
        "logcabin-44",
        4,
        &[
            Isolate(1),
            Wait(1),
            Kill(1),
            Heal,
            Wait(2),
            Isolate(2),
            Wait(1),
            Kill(2),
            Heal,
            Start(1),
            Wait(3),
            Kill(1),
            Start(2),
            Wait(3),
            Start(1),
        ],
    ),
    // In TiKV: A follower that had lost confirmed entries crashed at the next message of its
    // leader.
    // Here: A follower has lost entries that it had acknowledged, and its leader continues after
    // them.
    scenario(
        "tikv-994",
        1,
        &[
            Wait(20),
            Kill(3),
            Corrupt(3, Damage::Cut, ".seg"),
            Start(3),
            Wait(20),
            Served,
        ],
    ),
    // In TiKV: A follower crashed as in `tikv-994` after the disk had lost a write.
    // Here: The same after a disk acknowledged writes that it never did.
    scenario(
        "tikv-7353",
        1,
        &[
            Wait(20),
            PowerCut(2),
            Corrupt(2, Damage::LostWrite, ".seg"),
            Start(2),
            Wait(20),
            Served,
        ],
    ),
    // In TiKV: A follower crashed as in `tikv-994` after it had asked for votes.
    // Here: The same, and the follower starts an election before it hears from another replica.
    scenario(
        "tikv-10078",
        1,
        &[
            Wait(20),
            Kill(1),
            Corrupt(1, Damage::Cut, ".seg"),
            Isolate(1),
            Start(1),
            Wait(5),
            Heal,
            Wait(15),
            Served,
        ],
    ),
    // In raft-rs: Responses out of order made a leader send entries that the follower already had.
    // Here: Responses arrive out of order.
    scenario("raft-rs-557", 1, &[Reorder, Wait(30)]),
];
