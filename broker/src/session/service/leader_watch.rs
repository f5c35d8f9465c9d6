//! Watches the leaders of all partitions, and publishes the topics whose leaders changed.
//!
//! Invariant: the leaders are compared once per change, however many clients are connected.
//! Connections are notified of the first change at once, and then at most once per
//! [`NOTIFY_INTERVAL`].

use std::sync::Arc;
use std::time::Duration;

use crate::session::service::Service;
use crate::session::service::leader_changes::LeaderComparison;

/// Minimum time between two notifications. Together with the lookup it stays below the delay that
/// clients are promised.
const NOTIFY_INTERVAL: Duration = Duration::from_millis(50);
/// Minimum time between two comparisons: a new leader is elected soon after the old one is lost.
const COMPARE_INTERVAL: Duration = Duration::from_millis(5);

impl Service {
    /// Notifies clients of partitions with a new leader, for as long as the broker runs.
    pub async fn follow_leaders(self: Arc<Self>) {
        let mut version = self.leaders_version();
        let mut comparison = LeaderComparison::default();
        loop {
            version.mark_unchanged();
            let topology = self.topology();
            let leaders = topology.topics().map(|topic| {
                let partitions = topic.partitions.iter();
                let leaders = partitions.map(|partition| self.leader_of(partition.group));
                (topic.id, leaders.collect())
            });
            let pause = match comparison.update(leaders.collect()) {
                Some(changes) => {
                    self.publish_leader_changes(changes);
                    NOTIFY_INTERVAL
                }
                None => COMPARE_INTERVAL,
            };
            tokio::time::sleep(pause).await;
            if version.changed().await.is_err() {
                return;
            }
        }
    }
}
