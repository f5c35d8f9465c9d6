//! One bug for each limit of the month, which shows that the limit can be missed.

use crate::month::{self, Limit};
use crate::planted::Planted;

const SEED: u64 = 0;

/// A bug, and the cell that misses a limit with it.
#[derive(Debug)]
pub(crate) struct MonthBug {
    limit: Limit,
    pub(crate) cell: &'static str,
    pub(crate) bug: Planted,
}

impl MonthBug {
    /// The figure that misses the limit with the bug, if the cell keeps that limit without it.
    pub(crate) fn miss(&self) -> Option<String> {
        let run = |planted| {
            let mut command = month::command(self.cell, SEED);
            let output = command.env("PLANTED", planted).output().unwrap();
            let figures = String::from_utf8_lossy(&output.stdout);
            let miss = self.limit.miss_in(&figures).map(str::to_owned);
            (output.status.success(), miss)
        };

        let (_, miss) = run(self.bug.name);
        miss.filter(|_| run("nothing") == (true, None))
    }
}

/// Checks that each limit has a bug.
pub(crate) fn check_limits() -> Result<(), String> {
    let has_bug = |limit: &Limit| MONTH.iter().any(|one| one.limit == *limit);
    match Limit::ALL.iter().find(|limit| !has_bug(limit)) {
        Some(limit) => Err(format!("no planted bug misses the limit {limit:?}")),
        None => Ok(()),
    }
}

const BUDGET: &str = "protocol/src/internal/retry_budget.rs";
const POLICY: &str = "broker/src/consumer_groups/strategy/retry_policy.rs";
const LEASING: &str = "broker/src/consumer_groups/queue/leasing.rs";
const NEXT_LEASE: &str = "broker/src/consumer_groups/queue/partition/next_lease.rs";
const BREAKER: &str = "sdk/src/group/circuit_breaker.rs";

pub(crate) const MONTH: &[MonthBug] = &[
    // No time is saved, so each retry has to be paid for before the next one.
    MonthBug {
        limit: Limit::DueRetry,
        cell: "ordinary-one",
        bug: Planted {
            name: "retry-time-not-saved",
            file: BUDGET,
            right: "(until.max(now.saturating_sub(credit_max)) + cost)",
            wrong: "(until.max(if PLANTED { now } else { now.saturating_sub(credit_max) }) + cost)",
        },
    },
    // A crash parks its record.
    MonthBug {
        limit: Limit::Starts,
        cell: "ordinary-one",
        bug: Planted {
            name: "crash-taken-for-a-rejection",
            file: POLICY,
            right: "        reject: false,",
            wrong: "        reject: PLANTED,",
        },
    },
    // The leader takes each job for one without a key.
    MonthBug {
        limit: Limit::KeyOrder,
        cell: "key-one",
        bug: Planted {
            name: "leader-ignores-keys",
            file: "broker/src/consumer_groups/queue/partition/key_order.rs",
            right: "        for key in keys {",
            wrong: "        for key in keys {
            let key = if PLANTED { &None } else { key };",
        },
    },
    // A `nack` with a job receipt parks its job.
    MonthBug {
        limit: Limit::Unfinished,
        cell: "ordinary-one-take",
        bug: Planted {
            name: "nack-taken-for-a-rejection",
            file: POLICY,
            right: "let is_last = failed.reject ||",
            wrong: "let is_last = PLANTED || failed.reject ||",
        },
    },
    // A job with five attempts is never leased again.
    MonthBug {
        limit: Limit::Turn,
        cell: "none-one",
        bug: Planted {
            name: "old-failures-starve",
            file: NEXT_LEASE,
            right: "            .due_in(rank)",
            wrong: "            .due_in(rank)
            .filter(|(_, offset)| !PLANTED || self.failed.attempts(*offset) < 5)",
        },
    },
    // Retries get an eighth of the time.
    MonthBug {
        limit: Limit::RetryInBurst,
        cell: "burst-one",
        bug: Planted {
            name: "retries-charged-four-times",
            file: BUDGET,
            right: "let cost = time.saturating_mul(parts)",
            wrong: "let cost = time.saturating_mul(if PLANTED { 4 * parts } else { parts })",
        },
    },
    // Retries run in the order in which they became due, whatever their attempts.
    MonthBug {
        limit: Limit::FirstRetry,
        cell: "burst-one",
        bug: Planted {
            name: "first-retries-queue-behind-bad-jobs",
            file: BUDGET,
            right: "    let doublings = attempts.min(",
            wrong: "    let attempts = if PLANTED && attempts == 1 { 4 } else { attempts };
    let doublings = attempts.min(",
        },
    },
    // Retries get three quarters of the time.
    MonthBug {
        limit: Limit::GoodShare,
        cell: "burst-one",
        bug: Planted {
            name: "retries-charged-in-part",
            file: "broker/src/consumer_groups/queue/retry_time.rs",
            right: "        self.budget.charge(now, attempt, time * parts);",
            wrong: "        let time = if PLANTED { time * 2 / 3 } else { time };
        self.budget.charge(now, attempt, time * parts);",
        },
    },
    // The attempts of jobs that have failed often cost nothing.
    MonthBug {
        limit: Limit::BadShare,
        cell: "none-one",
        bug: Planted {
            name: "old-failures-not-charged",
            file: LEASING,
            right: "            self.retries.charge(now, &ended, held);",
            wrong: "            ended.retain(|retry| !PLANTED || retry.earlier < 5);
            self.retries.charge(now, &ended, held);",
        },
    },
    // Each success is followed by a pause, as if the circuit breaker were open. Retries keep their
    // share of the time, so only the time of the backlog shows that.
    MonthBug {
        limit: Limit::Backlog,
        cell: "none-one-take",
        bug: Planted {
            name: "breaker-never-closes",
            file: BREAKER,
            right: "        self.failures = 0;",
            wrong: "        if !PLANTED {
            self.failures = 0;
        }",
        },
    },
    // A retry that succeeds is charged eight times, so the jobs of an outage yield to new ones.
    MonthBug {
        limit: Limit::RetryAfterOutage,
        cell: "burst-one-parallel",
        bug: Planted {
            name: "good-retries-overcharged",
            file: "broker/src/consumer_groups/queue/retry_time.rs",
            right: "        let parts = if attempt.has_succeeded {",
            wrong: "        let parts = if PLANTED && attempt.has_succeeded {
            8
        } else if attempt.has_succeeded {",
        },
    },
    // An open circuit breaker pauses for eight minutes.
    MonthBug {
        limit: Limit::CatchUp,
        cell: "none-one",
        bug: Planted {
            name: "breaker-pauses-too-long",
            file: BREAKER,
            right: "        if !was_open || !is_cheap {",
            wrong: "        if PLANTED && self.failures > 4 * FAILURES_MAX {
            self.next = now + 8 * SAVING_PAUSE_MAX;
        }
        if !was_open || !is_cheap {",
        },
    },
    // The backoff stops doubling at 8 s.
    MonthBug {
        limit: Limit::CrashBackoff,
        cell: "partition-many",
        bug: Planted {
            name: "backoff-stops-growing",
            file: "protocol/src/internal/retries.rs",
            right: "    doubled(backoff, failed.saturating_sub(1),",
            wrong: "    let failed = if PLANTED { failed.min(4) } else { failed };
    doubled(backoff, failed.saturating_sub(1),",
        },
    },
    // A new leader waits for the session of a gateway that has died.
    MonthBug {
        limit: Limit::Failover,
        cell: "dead-gateways",
        bug: Planted {
            name: "dead-gateway-awaited",
            file: LEASING,
            right: "                if load.state.stores_leases {",
            wrong: "                if !PLANTED && load.state.stores_leases {",
        },
    },
    // A new leader ends the leases of its predecessor.
    MonthBug {
        limit: Limit::Lease,
        cell: "dead-gateways",
        bug: Planted {
            name: "lease-ends-with-its-leader",
            file: "broker/src/consumer_groups/queue/partition/failures.rs",
            right: "            if is_leased || due > now {",
            wrong: "            let due = if PLANTED && is_leased { now } else { due };
            if is_leased || due > now {",
        },
    },
];
