//! Scenarios that replay known failures of other systems, named after their issue numbers.
//!
//! Each must end like any history: acknowledged records exist once, in order, on all replicas. The
//! comment above a scenario says what happened in the other system, or what the scenario checks; a
//! test demands that comment.
//!
//! Closing a client while other threads use it crashed whole applications elsewhere
//! (`tigerbeetle-close-race`). Here that is a test of the C library,
//! `close_ends_calls_of_other_threads`.

mod clocks;
mod disks;
mod kafka;
mod nats;
mod rabbit;
mod raft;
mod redpanda;
mod tigerbeetle;

use quorate::AckLevel;

use crate::operator::Task;
use crate::scenario::{Scenario, Step};
use crate::workload::Plan;
use crate::{atomic, balancer, fence, jumbo, large_topic, lasting, memory};

const FAMILIES: [&[Scenario]; 16] = [
    nats::ALL,
    redpanda::ALL,
    kafka::ALL,
    rabbit::ALL,
    tigerbeetle::ALL,
    disks::ALL,
    raft::ALL,
    clocks::ALL,
    large_topic::SCENARIOS,
    balancer::SCENARIOS,
    fence::SCENARIOS,
    lasting::SCENARIOS,
    lasting::damaged_move::SCENARIOS,
    memory::SCENARIOS,
    atomic::SCENARIOS,
    jumbo::SCENARIOS,
];

/// All scenarios, and those of failures that Quorate had.
pub(crate) fn all() -> impl Iterator<Item = &'static Scenario> {
    FAMILIES.into_iter().flatten()
}

const fn scenario(name: &'static str, times: usize, steps: &'static [Step]) -> Scenario {
    Scenario {
        name,
        times,
        steps,
        prepare: |_| {},
    }
}

impl Scenario {
    const fn with(self, prepare: fn(&mut Plan)) -> Self {
        Self { prepare, ..self }
    }
}

fn replace_brokers(plan: &mut Plan) {
    plan.spares = 1;
    plan.tasks = &[Task::Exchange];
}

fn recreate_topics(plan: &mut Plan) {
    plan.tasks = &[Task::Topic];
}

fn retain_little(plan: &mut Plan) {
    plan.retention_bytes = Some(1 << 20);
}

fn ack_by_leader(plan: &mut Plan) {
    plan.weak_ack = Some(AckLevel::Leader);
}
