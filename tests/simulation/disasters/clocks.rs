//! Failures that wrong clocks caused.

use crate::disasters::scenario;
use crate::scenario::Scenario;
use crate::scenario::Step::{ClockAhead, Kill, PowerCut, Served, Start, Wait};

pub(super) const ALL: &[Scenario] = &[
    // In YugabyteDB: One machine with a fast clock could stop a whole cluster.
    // Here: Each broker leads for a while, including the one with the wrong clock.
    scenario(
        "yugabyte-31160",
        1,
        &[
            Wait(3),
            ClockAhead(1, 5),
            Wait(3),
            Kill(2),
            Wait(3),
            Start(2),
            Wait(3),
            Kill(3),
            Wait(3),
            Start(3),
            Wait(3),
            PowerCut(1),
            Start(1),
            Wait(3),
            Kill(2),
            Wait(3),
            ClockAhead(1, 0),
            Start(2),
            Served,
        ],
    ),
];
