//! Lists the records that a consumer group has set aside.

use quorate_protocol::AsideList;
use quorate_protocol::ListAside;
use quorate_protocol::Offset;
use quorate_protocol::Op;
use quorate_protocol::PartitionId;
use quorate_protocol::Text;

use crate::admin::Admin;
use crate::admin::group_name;
use crate::error::Result;

/// Records in the answer of a broker, and in the result.
const LISTED_MAX: usize = 1_024;

/// The records that a consumer group has set aside and that are still in their topics.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AsideRecords {
    /// The first 1,024, ordered by topic, partition and offset.
    pub records: Vec<AsideRecord>,
    /// The number of all.
    pub total: u64,
}

/// A record that a consumer group has set aside.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct AsideRecord {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The offset.
    pub offset: Offset,
}

impl Admin {
    /// Returns where the records are that a consumer group has set aside, of one topic or of all.
    ///
    /// If this future is dropped, the request ends.
    ///
    /// # Errors
    /// There is no such group or topic, no broker answers within `client.request_timeout_ms`, or this client is not authorized.
    pub async fn list_aside(&self, name: &str, topic: Option<&str>) -> Result<AsideRecords> {
        if let Some(topic) = topic {
            self.handle.core.topic_now(topic, false).await?;
        }
        let question = ListAside {
            name: group_name(name)?,
            topic: Text::clipped(topic.unwrap_or_default()),
        };
        let lists: Vec<AsideList> = self.ask_all(Op::LIST_ASIDE, &question).await?;
        let records = lists.iter().flat_map(|list| list.records.iter());
        let records = records.map(|(at, offset)| AsideRecord {
            topic: at.topic.as_str().to_owned(),
            partition: at.partition,
            offset: *offset,
        });
        let mut records: Vec<AsideRecord> = records.collect();
        records.sort_unstable();
        // A partition may have got another leader between two answers.
        records.dedup();
        records.truncate(LISTED_MAX);
        let total = lists.iter().map(|list| list.total).sum();
        Ok(AsideRecords { records, total })
    }
}
