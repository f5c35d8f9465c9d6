//! Looks up the newest record of a key in a compacted topic.

use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{
    Blob, ErrorCode, FindNewest, NewestFound, PartitionId, RecordBatch, partition_of_key, rpc,
};

use crate::client_handle::ClientHandle;
use crate::connection::Rejected;
use crate::consumer::{BatchReader, RecordOrigin};
use crate::error::{Error, Result, in_topic};
use crate::reader::Read;
use crate::record::Record;
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::timers::Timers;
use crate::topology::PartitionRef;

/// How long the leader may take to answer before the stream is opened.
const ANSWER_LIMIT: Duration = Duration::from_millis(1500);
/// How many successive topics of the same name one lookup tries.
const TOPICS_MAX: usize = 3;

/// Looks up the newest record of a key when awaited: `None` if the topic has none, or if the newest
/// one is a tombstone.
///
/// The answer takes into account everything that was acknowledged before. Waits at most
/// `client.request_timeout_ms`, and as long as a quota delays it. Fails if the topic does not exist
/// or is not compacted. The future may be dropped at any time.
///
/// ```no_run
/// # async fn name(client: quorate::Client) -> quorate::Result<()> {
/// if let Some(user) = client.get("users", "ann").await? {
///     println!("{:?}, written at offset {}", user.text(), user.offset);
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct Get {
    handle: Arc<ClientHandle>,
    topic: String,
    key: Bytes,
}

impl Get {
    pub(crate) fn new(handle: &Arc<ClientHandle>, topic: &str, key: Bytes) -> Self {
        Self {
            handle: Arc::clone(handle),
            topic: topic.to_owned(),
            key,
        }
    }

    async fn get(self) -> Result<Option<Record>> {
        let core = &self.handle.core;
        let (start, limit) = (core.clock.monotonic(), core.options.client.request_timeout);
        let spent = || core.clock.monotonic().saturating_sub(start);
        let mut topic = core.topic(&self.topic, false).await?;
        for _ in 0..TOPICS_MAX {
            let partitions = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
            let partition = partition_of_key(&self.key, partitions);
            let place = PartitionRef {
                name: &self.topic,
                topic: topic.id,
                partition: PartitionId::new(partition),
            };
            let left = limit.saturating_sub(spent());
            if let Ok(Some(found)) = core.executor.timeout(left, self.ask_leader(place)).await {
                return Ok(found);
            }
            let read = Read::new(&self.handle, &self.topic).partition(partition);
            let page = read.newest_of(self.key.clone(), spent()).await;
            // The read follows the name to a topic that was created again, where the key may have
            // another partition.
            match core.topology.last_known(&self.topic) {
                Some(now) if now.id != topic.id => topic = now,
                _ => return Ok(page?.records.pop()),
            }
        }
        let message = "the topic was deleted and created again during each look-up: try again";
        Err(Error::new(ErrorCode::TOPIC_MISMATCH, message))
    }

    /// Asks the leader of the partition once. `None`: the record has to come on a stream, because
    /// it is long or because the request has failed, which is handled there.
    async fn ask_leader(&self, place: PartitionRef<'_>) -> Option<Option<Record>> {
        let core = &self.handle.core;
        let request = FindNewest {
            topic: place.topic,
            partition: place.partition,
            key: Blob::new(self.key.clone()).ok()?,
        };
        let _partition_turn = core
            .turns
            .lookups
            .acquire((place.topic, place.partition))
            .await;
        let leader = core.topology.attempt(place).leader?;
        let link = core.pool.connection_to(leader).await.ok()?;
        let _turn = core.lookups.acquire(leader).await;
        let asking = async {
            let answer = core.request(&link, rpc::FIND_NEWEST, &request, ANSWER_LIMIT);
            Ok::<NewestFound, Rejected>(answer.await?)
        };
        let found = core.while_leader_unchanged(place, leader, asking).await;
        let NewestFound { batch, is_long } = found.ok()?;
        let Some(batch) = batch else {
            return (!is_long).then_some(None);
        };
        let batch = RecordBatch::split_first(&mut batch.into_bytes()).ok()?;
        let origin = RecordOrigin {
            topic: Arc::from(self.topic.as_str()),
            partition: place.partition,
            broker: Arc::clone(&link.name),
        };
        let (from, until) = (batch.base_offset(), batch.next_offset());
        let mut records = BatchReader::new(origin, batch, from, until).ok()?;
        Some(Some(records.next()?.ok()?))
    }
}

impl IntoFuture for Get {
    type Output = Result<Option<Record>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(in_topic(self.topic.clone(), self.get())))
    }
}
