//! Failures of TigerBeetle.

use crate::disasters::scenario;
use crate::scenario::Scenario;
use crate::scenario::Step::{Cut, Heal, Kill, LoseDisk, Refused, Served, Stall, Start, Wait};

pub(super) const ALL: &[Scenario] = &[
    scenario(
        "tigerbeetle-one-way",
        1,
        &[
            Wait(2),
            Cut(1, 2),
            Served,
            Cut(2, 3),
            Wait(5),
            Heal,
            Cut(3, 1),
            Served,
        ],
    ),
    scenario(
        "tigerbeetle-lag",
        1,
        &[Wait(2), Kill(3), Wait(40), Start(3), Served],
    ),
    // The restored replica counts for the majority, so another broker may fail.
    scenario(
        "tigerbeetle-disk-gone",
        1,
        &[Wait(10), LoseDisk(3), Wait(40), Kill(1), Served, Start(1)],
    ),
    scenario(
        "tigerbeetle-retry",
        1,
        &[
            Wait(2),
            Kill(1),
            Kill(2),
            Refused,
            Start(1),
            Start(2),
            Served,
        ],
    ),
    scenario(
        "tigerbeetle-one-slow",
        1,
        &[
            Wait(2),
            Stall(3, 15),
            Served,
            Wait(10),
            Stall(1, 15),
            Served,
        ],
    ),
];
