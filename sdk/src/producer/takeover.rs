//! A named producer fences its predecessors in all partitions of its topic before it publishes.
//!
//! The epoch is stored in the log of each partition, where it is ordered with the batches of the
//! predecessor. The metadata could not fence them: a leader may apply it late, and a name may be in
//! use for several topics at once.
//!
//! A producer cannot fence partitions that are added later. So its predecessor asks partition 0
//! before it uses a partition that is newer than itself.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_protocol::{
    Body, ErrorCode, Outcome, PartitionId, ProducerEpoch, ProducerGranted, StreamType,
    TakeoverParams, TopicInfo,
};

use crate::connection::{PRIORITY_PRODUCE, Rejected};
use crate::core::Core;
use crate::error::{Error, Result};
use crate::producer::lane::Lane;
use crate::routing::leadership::LeaderAttempts;
use crate::runtime::timers::Timers;
use crate::topology::PartitionRef;

/// The partitions that are asked at once. Each takes a stream.
const PARTITIONS_AT_ONCE: usize = 32;

/// Fences the earlier epochs of a name in a topic. Returns the topic with the partitions in which
/// they are fenced.
pub(super) async fn take_over(
    core: &Arc<Core>,
    mut topic: Arc<TopicInfo>,
    identity: ProducerGranted,
) -> Result<Arc<TopicInfo>> {
    // A new name has no predecessor.
    if identity.epoch == ProducerEpoch::new(0) {
        return Ok(topic);
    }
    let params = TakeoverParams {
        producer: identity.producer,
        epoch: identity.epoch,
        newest: identity.epoch,
    };

    let mut fenced = 0;
    loop {
        let partitions: Vec<_> = topic
            .partitions
            .iter()
            .skip(fenced)
            .map(|info| info.partition)
            .collect();
        stream::iter(partitions)
            .map(Ok)
            .try_for_each_concurrent(PARTITIONS_AT_ONCE, |partition| {
                ask_in_time(core, &topic, partition, params)
            })
            .await
            .map_err(|error| error.with_outcome(Outcome::Unknown))?;
        fenced = topic.partitions.len();

        // The predecessor may have begun to use a new partition before partition 0 was fenced.
        let now = core.topic_now(topic.name.as_str(), false).await?;
        if now.id != topic.id || now.partitions.len() <= fenced {
            return Ok(topic);
        }
        topic = now;
    }
}

/// Fails with `ProducerFenced` if the lane is about to begin in a partition that a successor of its
/// producer may not know.
pub(super) async fn check_added_partition(lane: &Lane) -> Result<()> {
    let context = &lane.context;
    let is_added = lane.destination.partition.get() >= context.first_partitions;
    if context.name.is_none() || !is_added || !lane.window.lock().is_fresh() {
        return Ok(());
    }
    // While this is locked, no other lane gets an epoch that would look like that of a successor.
    let named_epoch = context.named_epoch.lock().await;
    // The producer is in the middle of opening its name again, which makes it the newest one.
    let Some(newest) = *named_epoch else {
        return Ok(());
    };

    let params = TakeoverParams {
        producer: newest.producer,
        // Its own lane in partition 0 may still use any earlier epoch.
        epoch: ProducerEpoch::new(0),
        newest: newest.epoch,
    };
    let topic = context.core.topic(&lane.destination.topic, false).await?;
    ask_in_time(&context.core, &topic, PartitionId::new(0), params).await
}

/// Asks the leader of a partition, and retries within the request timeout while that may help.
async fn ask_in_time(
    core: &Arc<Core>,
    topic: &TopicInfo,
    partition: PartitionId,
    params: TakeoverParams,
) -> Result<()> {
    let place = PartitionRef {
        name: topic.name.as_str(),
        topic: topic.id,
        partition,
    };
    let limit = core.options.client.request_timeout;
    let mut failure = None;

    let asking = Box::pin(async {
        let mut attempts = LeaderAttempts::new(core);
        while let Err(Rejected { error, leader }) = ask(core, &mut attempts, place, params).await {
            match error.code() {
                // Until brokers of 0.10 are finalized, the first batch fences a partition.
                ErrorCode::FEATURE_NOT_FINALIZED => break,
                _ if error.is_retryable() => {
                    attempts.wait(place, failure.insert(error), leader).await
                }
                _ => return Err(error),
            }
        }
        Ok(())
    });
    let asked = core.executor.timeout(limit, asking).await;

    let asked = asked.unwrap_or_else(|_| {
        let message = format!("could not fence older producers of this name within {limit:?}");
        let error = Error::new(ErrorCode::TIMEOUT, message).because(core.obstacle(place, failure));
        Err(error.with_help("open the producer again when the partition has a leader"))
    });
    asked.map_err(|error| error.at(format_args!("{}/{partition}", place.name)))
}

async fn ask(
    core: &Arc<Core>,
    attempts: &mut LeaderAttempts,
    place: PartitionRef<'_>,
    params: TakeoverParams,
) -> Result<(), Rejected> {
    attempts.begin();
    // The topology is fetched again if an earlier attempt has found it outdated.
    core.topic(place.name, false).await?;
    let leader = attempts.leader(place)?;

    // The parameters are far below the limit of a blob.
    let params = params.to_blob().unwrap_or_default();
    let open = core.stream_open(StreamType::TAKEOVER, place.topic, place.partition, params);
    let mut stream = core
        .open_to_leader(place, leader, &open, PRIORITY_PRODUCE)
        .await?;
    stream.sender.finish();
    Ok(())
}
