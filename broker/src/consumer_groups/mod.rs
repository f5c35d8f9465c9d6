//! Consumer groups: which member consumes which records, and what each group has settled.
//!
//! There is no group coordinator. Each broker serves the partitions that it leads, and a group's
//! position is stored in the log of each partition. All brokers choose owners by the same rule; if
//! they briefly disagree about the members, a partition still has one owner, the one in its log.
//!
//! `runtime` runs one task per group. The task feeds events to a `strategy`, which is `partitioned`
//! or `queue` depending on `group.order`, and executes the resulting actions through `log`.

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
