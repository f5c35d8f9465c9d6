//! All topics of a cluster, also those that access rules hide from the caller.

use quorate_protocol::{ClusterStatusRequest, TopicCensus, TopicId, rpc};

use crate::admin::{Admin, malformed};
use crate::copy::definitions::TopicDefinition;
use crate::error::Result;

/// How often the topics are counted by the status. A topic that is created between the two
/// requests looks like a hidden one.
const COUNTS_MAX: usize = 3;

/// The topics of a cluster, and its time.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Inventory {
    /// The topics that the caller may see, ordered by name.
    pub topics: Vec<TopicDefinition>,
    /// The id, the name and the number of partitions of the other topics.
    pub hidden: Vec<(TopicId, String, u32)>,
    /// The partitions of hidden topics that the broker has not named.
    pub unnamed_partitions: u64,
    /// The clock of the broker, in microseconds since the Unix epoch.
    pub now_us: u64,
    /// The feature level of the cluster.
    pub feature_level: u16,
}

impl Admin {
    /// All topics, for an administrator. The future may be dropped at any time.
    ///
    /// # Errors
    /// No broker answers, or this client is no administrator.
    #[doc(hidden)]
    pub async fn inventory(&self) -> Result<Inventory> {
        let mut inventory = self.count_topics().await?;
        for _ in 1..COUNTS_MAX {
            if inventory.unnamed_partitions > 0 {
                inventory = self.count_topics().await?;
            }
        }
        Ok(inventory)
    }

    async fn count_topics(&self) -> Result<Inventory> {
        let (mut topics, mut censuses) = (Vec::new(), Vec::new());
        for (list, fields) in self.topic_pages().await? {
            topics.extend(TopicDefinition::all_of(&list));
            censuses.push(fields.get::<TopicCensus>().map_err(malformed)?);
        }
        let censuses: Option<Vec<_>> = censuses.into_iter().collect();
        let censuses = censuses.unwrap_or_default();
        // The first page has the earliest time.
        let Some(census) = censuses.first() else {
            return self.count_by_status(topics).await;
        };
        let omitted: u64 = censuses.iter().map(|one| one.omitted_partitions).sum();
        let hidden = censuses.iter().flat_map(|one| one.omitted.iter());
        let hidden: Vec<_> = hidden
            .map(|topic| (topic.id, topic.name.to_string(), topic.partitions))
            .collect();
        let named = hidden.iter().map(|(.., partitions)| u64::from(*partitions));
        Ok(Inventory {
            topics,
            unnamed_partitions: omitted.saturating_sub(named.sum()),
            hidden,
            now_us: census.now_us,
            feature_level: census.feature_level,
        })
    }

    /// For a list that had no room for its census. A broker counts all partitions in its status.
    async fn count_by_status(&self, topics: Vec<TopicDefinition>) -> Result<Inventory> {
        let request = ClusterStatusRequest {
            partitions: false,
            after: None,
        };
        let status = self.ask(rpc::CLUSTER_STATUS, &request).await?;
        let listed = topics.iter().map(|topic| u64::from(topic.partitions));
        Ok(Inventory {
            unnamed_partitions: u64::from(status.total).saturating_sub(listed.sum()),
            topics,
            hidden: Vec::new(),
            now_us: self.handle.core.cluster_micros().await?,
            feature_level: status.feature_level,
        })
    }
}
