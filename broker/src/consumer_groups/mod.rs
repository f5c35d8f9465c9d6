//! Consumer groups: which member consumes which records, and what each group has settled.
//!
//! There is no group coordinator. Each broker serves the partitions that it leads, and a group's
//! position is stored in the log of each partition. All brokers choose owners by the same rule; if
//! they briefly disagree about the members, a partition still has one owner, the one in its log.
//!
//! `runtime` runs one task per group. The task feeds events to a `strategy`, which is `partitioned`
//! or `queue` depending on `group.order`, and executes the resulting actions through `log`.
//!
//! # The path of a job through a work queue
//!
//! A *cursor* is a group's state in the log of one partition, and the *dispatcher* is the task that
//! serves a group on one broker.
//!
//! 1. The member opens its stream, and sends the join request and its demand:
//!    `sdk/src/group/member.rs`.
//! 2. The session authorises it, and finds or creates the group: `session/consume/group.rs`,
//!    `consumer_groups/runtime/membership.rs`.
//! 3. The dispatcher adds the member, and executes the queue's actions:
//!    `consumer_groups/runtime/dispatcher/mod.rs`, `consumer_groups/queue/mod.rs`.
//! 4. The queue lists the member in the log, assigns the partition, and waits for the member's
//!    claim: `consumer_groups/queue/partition/sessions.rs`, `consumer_groups/queue/sessions.rs`.
//! 5. It chooses a member and its records: `consumer_groups/queue/leasing.rs`,
//!    `consumer_groups/queue/retry_time.rs`, `consumer_groups/queue/partition/next_lease.rs`.
//! 6. A task reads the records, and encodes the frames:
//!    `consumer_groups/runtime/dispatcher/reads.rs`, `consumer_groups/log/lease_reads.rs`.
//! 7. The client hands out a record, and keeps its ack or rejection until that is confirmed:
//!    `sdk/src/group/record.rs`, `sdk/src/group/progress.rs`, `sdk/src/group/progress/requests.rs`.
//! 8. The queue ends the lease, and queues a change of the cursor:
//!    `consumer_groups/queue/answers.rs`, `consumer_groups/queue/partition/mod.rs`. Answers with a
//!    job receipt join the path here: `consumer_groups/runtime/receipts.rs`.
//! 9. A task proposes the changes, which are committed like a batch:
//!    `consumer_groups/runtime/dispatcher/writes.rs`, `consumer_groups/log/positions.rs`.
//! 10. Every replica applies them, and the dispatcher sends `Settled`: `partition/machine.rs`,
//!     `partition/cursors/cursor.rs`.
//! 11. A failed record backs off or is parked: `consumer_groups/strategy/retry_policy.rs`,
//!     `consumer_groups/queue/partition/failures.rs`,
//!     `consumer_groups/queue/partition/failed_attempts.rs`.
//! 12. The client publishes a dead letter, whose receipt acknowledges the record:
//!     `sdk/src/group/assigned/dead_letter.rs`.

#![deny(clippy::missing_assert_message)]
#![expect(
    clippy::expect_used,
    reason = "a broken invariant must fail before it is stored"
)]

mod admin;
mod log;
mod partitioned;
mod queue;
mod release;
mod runtime;
mod strategy;

use std::sync::Arc;

pub(crate) use admin::move_plan::MoveKind;
pub(crate) use admin::viewer::Viewer;
pub(crate) use runtime::membership::{MemberClient, Membership};
pub use runtime::service::{ConsumerGroups, GroupError, GroupParts};
pub(crate) use strategy::jobs::JobAction;

use crate::metrics::Task;

impl ConsumerGroups {
    /// Starts the background tasks that all groups share.
    pub fn start(parts: GroupParts) -> Self {
        let groups = Self::new(parts);
        groups.answer_for_parents();
        groups.start_task(
            Task::essential("leaderships of consumer groups"),
            groups.clone().follow_leaderships(),
        );
        groups.start_task(
            Task::background("sweep of consumer groups"),
            groups.clone().sweep(),
        );
        groups.start_task(
            Task::background("last use of consumer groups"),
            groups.clone().store_uses(),
        );
        groups.start_task(
            Task::background("removed jobs"),
            groups.clone().follow_log_starts(),
        );
        let shared = Arc::clone(&groups.shared);
        groups.start_task(Task::background("release of records"), async move {
            let parts = &shared.parts;
            release::run(
                &parts.metadata,
                &shared.member_history,
                &*parts.clock,
                &parts.metrics,
            )
            .await;
        });
        groups.start_task(
            Task::background("topics of consumer groups"),
            groups.clone().complete_positions(),
        );
        groups.start_task(
            Task::background("lag of consumer groups"),
            groups.clone().measure_lag(),
        );
        groups
    }
}
