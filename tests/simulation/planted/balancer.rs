//! Planted bugs of the balancer.

use crate::planted::Planted;

pub(super) const ALL: &[Planted] = &[
    // The balancer takes steps that make nothing more even.
    Planted {
        name: "balancer-margin-below-zero",
        file: "broker/src/metadata/balancer/planner/even.rs",
        right: "gain <= margin * squared.sqrt()",
        wrong: "gain <= (if PLANTED { -START_MARGIN } else { margin }) * squared.sqrt()",
    },
    // The balancer moves replicas to a broker that is down.
    Planted {
        name: "balancer-fills-dead-broker",
        file: "broker/src/metadata/balancer/planner/round.rs",
        right: "target.member && target.up",
        wrong: "target.member && (PLANTED || target.up)",
    },
    // A step removes a replica and adds none.
    Planted {
        name: "balancer-drops-lost-replica",
        file: "broker/src/metadata/balancer/apply.rs",
        right: "        self.replan(step.partition, to, step.reason);",
        wrong: "        to.retain(|held| !PLANTED || held.broker != step.to);
        self.replan(step.partition, to, step.reason);",
    },
];
