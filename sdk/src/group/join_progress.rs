//! Decides when a join is complete.
//!
//! Each broker stores the positions of its partitions before it accepts a member. So a request that
//! follows the join finds them only if the join has waited for every broker that is there.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::BrokerId;
use tokio::sync::watch;

use crate::core::{ANSWER_WAIT, Core};
use crate::runtime::timers::Timers;

/// A broker that has opened the stream answers within a second, unless it has failed since.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// What the brokers have said to a new member.
#[derive(Debug, Default)]
pub(super) struct JoinProgress {
    /// A broker has accepted the member, or has refused it for good.
    pub(super) is_decided: bool,
    /// The brokers whose first stream has no answer, and whether they have opened it.
    pub(super) unanswered: BTreeMap<BrokerId, bool>,
}

impl JoinProgress {
    pub(super) fn asking(brokers: impl Iterator<Item = BrokerId>) -> Self {
        Self {
            is_decided: false,
            unanswered: brokers.map(|broker| (broker, false)).collect(),
        }
    }

    pub(super) fn note_opened(&mut self, broker: BrokerId) {
        self.unanswered
            .entry(broker)
            .and_modify(|is_open| *is_open = true);
    }

    pub(super) fn note_failure(&mut self, broker: BrokerId) {
        self.unanswered.remove(&broker);
    }

    pub(super) fn note_decision(&mut self, broker: BrokerId) {
        self.is_decided = true;
        self.unanswered.remove(&broker);
    }
}

/// Waits for the other brokers after the first has decided. One that does not open its stream in
/// the time of an ordinary answer counts as down.
pub(super) async fn other_brokers(core: &Core, progress: &mut watch::Receiver<JoinProgress>) {
    // Each of these waits may end at its limit, or because the member has ended.
    let is_complete = |progress: &JoinProgress| {
        let mut unanswered = progress.unanswered.iter();
        unanswered.all(|(broker, is_open)| !is_open && core.pool.has_failed_to_reach(*broker))
    };
    let all = async { drop(progress.wait_for(is_complete).await) };
    let _ = core
        .executor
        .timeout(core.pool.patience(ANSWER_WAIT), all)
        .await;

    let has_no_open = |progress: &JoinProgress| !progress.unanswered.values().any(|open| *open);
    let reached = async { drop(progress.wait_for(has_no_open).await) };
    let _ = core.executor.timeout(ANSWER_MAX, reached).await;
}
