//! Finds the ids of a batch that the parents of its partition have stored before a growth.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_protocol::{
    ASKED_IDS_MAX, Bounded, DraftBatch, ErrorCode, Growth, KnownRecord, MessageId, Offset, Op,
    PartitionId, PeerFindIds, PeerFoundIds, TopicId, decompress, partition_of_key, records,
};

use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::state::topology::Topology;
use crate::partition::Partition;

/// The clock that has dated a growth may be behind those of the parents.
const CLOCK_MARGIN_US: u64 = 60_000_000;
/// How long a batch waits for the metadata that its producer has seen already.
const METADATA_WAIT: Duration = Duration::from_secs(1);

/// For each parent and its boundary: the ids to ask for, with their indexes in the batch.
type Questions = BTreeMap<(PartitionId, Offset), BTreeMap<MessageId, u32>>;

impl Metadata {
    /// The records of a batch that are duplicates of older ones in other partitions. The batch was
    /// routed by this number of partitions. Cancel safe.
    pub(crate) async fn moved_ids(
        &self,
        partition: &Partition,
        draft: &DraftBatch,
        partitions: u32,
    ) -> Result<Vec<KnownRecord>, MetadataError> {
        let spec = partition.spec();
        let is_current = |topology: &Topology| {
            let topic = topology.topic(spec.topic);
            topic.is_none_or(|topic| topic.shown_partitions() >= partitions)
        };
        let mut topology = self.topology();
        if !is_current(&topology) {
            let mut changes = self.watch();
            let waiting = async { changes.wait_for(|now| is_current(now)).await.is_ok() };
            if tokio::time::timeout(METADATA_WAIT, waiting).await != Ok(true) {
                return Err(retry_because(
                    "this broker does not know the new partitions yet",
                ));
            }
            topology = self.topology();
        }
        let Some(topic) = topology.topic(spec.topic).filter(|one| one.has_grown()) else {
            return Ok(Vec::new());
        };

        let window_us = topic.settings.dedup_window_ms.saturating_mul(1_000);
        let now_us = self.shared.clock.now_micros();
        let since_us = now_us.saturating_sub(window_us.saturating_add(CLOCK_MARGIN_US));
        let growths = topic.growths.up_to(partitions);
        let recent: Vec<_> = growths.filter(|one| one.time_us >= since_us).collect();
        if recent.is_empty() || window_us == 0 || topic.settings.dedup_ids_max == 0 {
            return Ok(Vec::new());
        }

        let questions = questions(draft, spec.partition, partitions, &recent)?;
        let asking = questions
            .iter()
            .map(|(parent, ids)| self.ask_for_ids(spec.topic, *parent, ids));
        Ok(Box::pin(try_join_all(asking)).await?.concat())
    }

    async fn ask_for_ids(
        &self,
        topic: TopicId,
        (partition, below): (PartitionId, Offset),
        ids: &BTreeMap<MessageId, u32>,
    ) -> Result<Vec<KnownRecord>, MetadataError> {
        let mut known = Vec::new();
        for part in Vec::from_iter(ids).chunks(ASKED_IDS_MAX) {
            let question = PeerFindIds {
                topic,
                partition,
                below,
                ids: Bounded::clipped(part.iter().map(|(id, _)| **id)),
            };
            let asking = self.ask_leader((topic, partition), Op::PEER_FIND_IDS, &question);
            let found: PeerFoundIds = asking.await.map_err(|error| {
                let cause = error.detail;
                retry_because(&format!("the older message ids cannot be checked: {cause}"))
            })?;

            known.extend(found.known.iter().filter_map(|(at, offset)| {
                Some(KnownRecord {
                    index: *part.get(*at as usize)?.1,
                    partition: Some(partition),
                    offset: *offset,
                })
            }));
        }
        Ok(known)
    }
}

fn retry_because(cause: &str) -> MetadataError {
    MetadataError::new(ErrorCode::LEADER_NOT_READY, cause.to_owned())
}

/// A record that its producer has sent to a partition by name has not moved.
fn questions(
    draft: &DraftBatch,
    own: PartitionId,
    partitions: u32,
    growths: &[&Growth],
) -> Result<Questions, MetadataError> {
    let malformed = |error| MetadataError::new(ErrorCode::MALFORMED, format!("{error}"));
    let payload = Bytes::copy_from_slice(draft.payload());
    let plain = decompress(payload, draft.attributes().codec, draft.uncompressed_len());
    let plain = plain.map_err(malformed)?;
    let all = records(&plain, draft.record_count(), draft.base_timestamp_us());

    let keys = all.map(|record| record.map(|record| record.key));
    let keys = keys.collect::<Result<Vec<_>, _>>().map_err(malformed)?;
    // In an atomic batch, the records without a key follow the first key, or else the first id.
    let first_id = draft.message_ids().next().map(|id| id.get().to_be_bytes());
    let first_key = keys.iter().flatten().next().copied();
    let followed = first_key.or_else(|| first_id.as_ref().map(|id| &id[..]));

    let mut questions = Questions::new();
    for ((key, id), index) in keys.iter().zip(draft.message_ids()).zip(0..) {
        let id_bytes = id.get().to_be_bytes();
        let routes = [
            Some(key.unwrap_or(&id_bytes)),
            followed.filter(|_| key.is_none()),
        ];
        let partition_in = |route, count| PartitionId::new(partition_of_key(route, count));
        for route in routes.into_iter().flatten() {
            if partition_in(route, partitions) != own {
                continue;
            }
            for growth in growths {
                let parent = partition_in(route, growth.before());
                let boundary = growth.boundary(parent);
                if parent != own && boundary > Offset::ZERO {
                    let ids = questions.entry((parent, boundary)).or_default();
                    ids.insert(id, index);
                }
            }
        }
    }
    Ok(questions)
}
