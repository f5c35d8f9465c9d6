//! Asks the parents of a partition what a group has left before their boundaries, and answers that
//! question. `protocol/src/boundaries.rs` has the rule.

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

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
use crate::partition::Partition;
use crate::peers::{BoxFuture, PeerError, RequestHandler};

/// How long after the dry run of a reset or a replay the change itself is expected.
const MOVE_EXPECTED_FOR: Duration = Duration::from_secs(5);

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

    /// Notes that a position is about to be moved, or has been moved.
    ///
    /// The positions of a group move one by one. A partition that has moved would pass its boundary
    /// if it asked a parent that has not. So a dry run comes first, after which each parent says that
    /// any record may be unfinished.
    pub(in crate::consumer_groups) fn note_move(
        &self,
        group: ConsumerGroupId,
        partition: &Partition,
        is_done: bool,
    ) {
        let parts = &self.shared.parts;
        let topology = parts.metadata.topology();
        let topic = topology.topic(partition.spec().topic);
        if !topic.is_some_and(|topic| topic.has_grown()) {
            return;
        }

        let (position, now) = ((partition.spec().group, group), parts.clock.monotonic());
        let mut moving = self.shared.moving.lock();
        moving.retain(|other, until| *other != position && *until > now);
        if !is_done {
            moving.insert(position, now + MOVE_EXPECTED_FOR);
        }
    }

    fn is_moving(&self, group: ConsumerGroupId, partition: &Partition) -> bool {
        let moving = self.shared.moving.lock();
        let until = moving.get(&(partition.spec().group, group));
        until.is_some_and(|until| *until > self.shared.parts.clock.monotonic())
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
        let group = topology.consumer_group_by_id(question.group);
        let Some(group) = group.filter(|group| !self.is_moving(group.id, &partition)) else {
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
