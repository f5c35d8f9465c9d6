//! How many open records of a work queue are running or delayed. The others wait for a member.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::GroupOrder;
use tokio::sync::oneshot;

use crate::consumer_groups::balance::PartitionKey;
use crate::consumer_groups::dispatcher::Input;
use crate::consumer_groups::events::WorkCounts;
use crate::consumer_groups::service::ConsumerGroups;
use crate::metadata::ConsumerGroup;

impl ConsumerGroups {
    /// The counts of the partitions that this broker leads; none unless the group is a work queue. For a group without members this
    /// waits up to a second for its records to be read, and its dispatcher then runs until none is open.
    pub(super) async fn work_counts(
        &self,
        group: &Arc<ConsumerGroup>,
    ) -> BTreeMap<PartitionKey, WorkCounts> {
        if group.settings.order == GroupOrder::Partition {
            return BTreeMap::new();
        }
        let (answer, counts) = oneshot::channel();
        // The group may be deleted meanwhile, or the broker may stop.
        match self.send(group, Input::Count, answer).await {
            Ok(_) => counts.await.unwrap_or_default(),
            Err(_) => BTreeMap::new(),
        }
    }
}
