//! Asks the parents of a partition what a group has left before their boundaries, and answers that
//! question. `protocol/src/boundaries.rs` has the rule.

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU64;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use quorate_protocol::{
    Body, Bounded, BrokerId, ConsumerGroupId, ErrorCode, GroupOrder, OLDER_KEYS_MAX, Offset, Op,
    PartitionId, PeerFindOlder, PeerOlderKeys, TopicId,
};
use tokio::sync::oneshot;

use crate::consumer_groups::log::lag::{GroupPosition, range};
use crate::consumer_groups::log::positions::first_offset;
use crate::consumer_groups::runtime::dispatcher::Input;
use crate::consumer_groups::runtime::service::{ConsumerGroups, GroupsInner};
use crate::consumer_groups::strategy::events::OlderKeys;
use crate::metadata::{decode_question, led_partition, refusal};
use crate::peers::{BoxFuture, PeerError, RequestHandler};

impl ConsumerGroups {
    /// The keys of the records that a group has not settled in these parents, each before its
    /// offset. Removes the parents in which it has settled all. Cancel safe.
    pub(crate) async fn older_keys(
        &self,
        group: ConsumerGroupId,
        topic: TopicId,
        parents: &mut Vec<(PartitionId, Offset)>,
    ) -> OlderKeys {
        let metadata = &self.shared.parts.metadata;
        let mut all = BTreeSet::new();
        for (partition, below) in parents.clone() {
            let question = PeerFindOlder {
                topic,
                partition,
                below,
                group,
            };
            let asking = metadata.ask_leader((topic, partition), Op::PEER_FIND_OLDER, &question);
            // Without an answer, any record may be unfinished. The caller asks again.
            let PeerOlderKeys { keys } = asking.await.ok()?;

            let keys = keys?;
            if keys.is_empty() {
                parents.retain(|(other, _)| *other != partition);
            }
            all.extend(keys.into_iter().filter_map(NonZeroU64::new));
        }
        Some(all)
    }

    /// Lets this broker answer [`Op::PEER_FIND_OLDER`].
    pub(in crate::consumer_groups) fn answer_for_parents(&self) {
        let handler = OlderRecordsHandler(Arc::downgrade(&self.shared));
        let metadata = &self.shared.parts.metadata;
        metadata.set_group_handler(Box::new(handler));
    }

    /// A leader that was replaced knows of fewer settled records, so its answer is safe too.
    async fn find_older(&self, question: PeerFindOlder) -> Result<OlderKeys, PeerError> {
        let parts = &self.shared.parts;
        let partition = led_partition(&parts.partitions, question.topic, question.partition)?;
        let topology = parts.metadata.topology();
        let Some(group) = topology.consumer_group_by_id(question.group) else {
            return Ok(None);
        };

        let (log_start, high_watermark) = range(&partition);
        let stored = {
            let cursors = partition.cursors().read();
            let cursor = cursors.get(group.id);
            cursor.map(|cursor| GroupPosition::new(cursor, log_start, high_watermark).next)
        };
        let next = match stored {
            Some(next) => next,
            None => first_offset(&partition, group)
                .await
                .map_err(|code| refusal(code, "the group has no position".to_owned()))?,
        };
        if next.max(log_start) >= question.below {
            return Ok(Some(BTreeSet::new()));
        }

        let (answer, keys) = oneshot::channel();
        let key = (question.topic, question.partition);
        let input = Input::OlderKeys(key, question.below, answer);
        if group.settings.order != GroupOrder::Key || !self.ask(group, input).await {
            return Ok(None);
        }
        let keys = keys.await.ok().flatten();
        Ok(keys.filter(|keys| keys.len() <= OLDER_KEYS_MAX))
    }
}

/// Weak, because the groups own the metadata that holds this handler.
struct OlderRecordsHandler(Weak<GroupsInner>);

impl fmt::Debug for OlderRecordsHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OlderRecordsHandler")
            .finish_non_exhaustive()
    }
}

impl RequestHandler for OlderRecordsHandler {
    fn answer(&self, _: BrokerId, _: Op, body: Bytes) -> BoxFuture<Result<Bytes, PeerError>> {
        let shared = self.0.upgrade();
        Box::pin(async move {
            let stopped = || refusal(ErrorCode::DRAINING, "the broker is shutting down".into());
            let groups = ConsumerGroups {
                shared: shared.ok_or_else(stopped)?,
            };

            let keys = groups.find_older(decode_question(&body)?).await?;
            let keys = keys.map(|keys| Bounded::clipped(keys.into_iter().map(NonZeroU64::get)));
            Ok(PeerOlderKeys { keys }.to_bytes())
        })
    }
}
