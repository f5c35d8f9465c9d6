//! Failures of Kafka and compatible brokers.

use crate::disasters::scenario;
use crate::scenario::Scenario;
use crate::scenario::Step::{FailWrite, Kill, PauseClient, PowerCut, Reorder, Served, Start, Wait};

pub(super) const ALL: &[Scenario] = &[
    // In Kafka: The last replica in sync lost data in a crash, led again, and made the others
    // delete theirs.
    // Here: The last running replica lacks records, and the others must not truncate theirs to
    // match it.
    scenario(
        "kip-966",
        1,
        &[
            Wait(2),
            Kill(1),
            Wait(5),
            PowerCut(2),
            PowerCut(3),
            Start(1),
            Wait(10),
            Start(2),
            Served,
            Start(3),
        ],
    ),
    // In Kafka: Clients did not know an error code and stored records twice in spite of
    // idempotence.
    // Here: Producers get an error that does not say whether the batch was written.
    scenario(
        "kafka-14034",
        5,
        &[
            Wait(2),
            FailWrite(1),
            Wait(3),
            FailWrite(2),
            Wait(3),
            FailWrite(3),
        ],
    ),
    // In Bufstream: A control message that was delayed for a long time took effect on a newer
    // operation.
    // Here: Delayed messages arrive after other brokers have become leaders.
    scenario(
        "bufstream-late-control",
        4,
        &[
            Reorder,
            Wait(2),
            PauseClient(6),
            Kill(1),
            Wait(4),
            Start(1),
            PauseClient(6),
            Kill(2),
            Wait(4),
            Start(2),
        ],
    ),
    // In Bufstream: Confirmed writes were lost and clients hung without any fault.
    // Here: No faults for a long time.
    scenario("bufstream-calm", 1, &[Wait(600), Served]).with(|plan| plan.pace = 100),
];
