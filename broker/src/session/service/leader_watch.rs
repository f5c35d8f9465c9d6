//! Watches the leaders of partitions, and notifies the connections that use their topics.
//!
//! Invariant: only the leaders of changed partitions and topics are compared, once, however many
//! clients are connected. Connections are notified of the first change at once, and then at most
//! once per [`NOTIFY_INTERVAL`].

use std::sync::Arc;
use std::time::Duration;

use crate::metadata::Topology;
use crate::partition::ChangeCursor;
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
        let mut cursor = ChangeCursor::default();
        let mut known: Arc<Topology> = Arc::default();
        loop {
            version.mark_unchanged();
            let topology = self.topology();
            let mut groups = self.changed_groups(&mut cursor);
            if !Arc::ptr_eq(&known, &topology) {
                let (changed, deleted) = topology.changes_since(&known);
                let deleted = deleted.into_iter().filter_map(|id| known.topic(id));
                let partitions = deleted.flat_map(|topic| &topic.partitions);
                comparison.remove_groups(partitions.map(|partition| partition.group));
                for topic in changed {
                    let own = topic.partitions.iter().map(|partition| partition.group);
                    groups.extend(comparison.add_groups(topic.id, own));
                }
                known = topology;
            }
            let leaders = groups
                .into_iter()
                .filter_map(|group| Some((group, self.leader_of(group)?)));
            let changed = comparison.update(leaders);
            for topic in changed.iter().filter_map(|id| known.topic(*id)) {
                let clients = self.metadata().client_watchers();
                clients.notify_topic(topic.id, &topic.name);
            }
            let pause = if changed.is_empty() {
                COMPARE_INTERVAL
            } else {
                NOTIFY_INTERVAL
            };
            tokio::time::sleep(pause).await;
            if version.changed().await.is_err() {
                return;
            }
        }
    }
}
