//! Failures of TigerBeetle.

use crate::disasters::scenario;
use crate::scenario::Scenario;
use crate::scenario::Step::{Cut, Heal, Kill, LoseDisk, Refused, Served, Stall, Start, Wait};

pub(super) const ALL: &[Scenario] = &[
    // In TigerBeetle: A replica that was cut off in one direction kept starting elections.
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
    // In TigerBeetle: A replica that had fallen behind restarted its recovery again and again and
    // never finished.
    scenario(
        "tigerbeetle-lag",
        1,
        &[Wait(2), Kill(3), Wait(40), Start(3), Served],
    ),
    // In TigerBeetle: There was no safe way to replace a lost disk.
    // Here: The restored replica counts for the majority, so another broker may fail.
    scenario(
        "tigerbeetle-disk-gone",
        1,
        &[Wait(10), LoseDisk(3), Wait(40), Kill(1), Served, Start(1)],
    ),
    // In TigerBeetle: Clients retried a request forever, and no application got an error.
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
    // In TigerBeetle: One failed node delayed all requests, by up to 100 seconds.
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
