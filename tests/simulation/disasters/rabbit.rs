//! Failures of RabbitMQ.

use crate::disasters::{recreate_topics, scenario};
use crate::scenario::Scenario;
use crate::scenario::Step::{
    Heal, Isolate, Kill, Pause, PowerCut, PowerCutAll, Resume, Served, Start, Wait,
};

pub(super) const ALL: &[Scenario] = &[
    // In RabbitMQ: A replica was offline while its queue was deleted and created again; then it
    // became leader and delivered the old messages.
    // Here: A topic is deleted and created again while a broker with a replica is down.
    scenario(
        "rabbit-12366",
        5,
        &[
            Kill(3),
            Wait(8),
            Start(3),
            Wait(2),
            Kill(1),
            Wait(8),
            Start(1),
            Wait(2),
        ],
    )
    .with(recreate_topics),
    // In RabbitMQ: After a time-out a new queue stayed unusable.
    scenario(
        "rabbit-13828",
        6,
        &[
            Pause(2),
            Wait(5),
            Resume(2),
            Pause(3),
            Wait(5),
            Resume(3),
            Served,
        ],
    )
    .with(recreate_topics),
    // In RabbitMQ: All replicas remained followers for two days.
    scenario(
        "rabbit-13135",
        10,
        &[
            Kill(1),
            Wait(1),
            Start(1),
            Kill(2),
            Wait(1),
            Start(2),
            Kill(3),
            Wait(1),
            Start(3),
        ],
    ),
    // In RabbitMQ: A follower rejected an entry because of its term again and again, and consumers
    // waited.
    scenario(
        "rabbit-14675",
        4,
        &[
            Isolate(1),
            Wait(2),
            PowerCut(2),
            Wait(1),
            Heal,
            Start(2),
            Wait(3),
            Isolate(2),
            Wait(2),
            PowerCut(3),
            Wait(1),
            Heal,
            Start(3),
            Served,
        ],
    ),
    // In RabbitMQ: A restarted node created a new, empty member instead of rejoining.
    scenario(
        "rabbit-15725",
        1,
        &[
            Wait(2),
            PowerCutAll,
            Kill(1),
            Kill(2),
            Wait(10),
            Start(1),
            Served,
            Start(2),
        ],
    ),
    // In RabbitMQ: Clusters lost confirmed messages after a network partition.
    scenario(
        "rabbit-2014",
        4,
        &[Wait(1), Isolate(1), Wait(8), Heal, Wait(2)],
    ),
];
