//! Opens a PRODUCE stream. A small first batch goes directly behind the request, which saves a
//! round trip to its receipt.
//!
//! That batch may be in the log until the broker refuses the stream. A message that has waited in
//! the queue instead is known not to be stored when it expires. So no batch goes ahead where an
//! answer may take long: after a failure, to a broker that is late, or while a leader starts.

use std::time::Duration;

use quorate_protocol::internal::millis_u32;
use quorate_protocol::{
    Body, BrokerId, FIRST_BATCH_BYTES_MAX, ProduceParams, StreamOpen, StreamType,
};
use tokio::sync::OwnedSemaphorePermit;

use crate::connection::{Link, PRIORITY_PRODUCE, Rejected, Stream, StreamAnswer};
use crate::producer::lane::{Lane, OutgoingBatch};
use crate::producer::stream::publish_frame;
use crate::producer::takeover::check_added_partition;
use crate::record::level::AckLevel;

/// How long a broker may hold a stream with a batch while the partition has no leader that is
/// ready. It covers the first commit of a new leader.
const LEADER_WAIT: Duration = Duration::from_millis(100);

/// Opens a stream to `leader`, and prepares the lane's window for it. Fails as soon as another
/// broker is known to lead.
pub(super) async fn open_stream(lane: &Lane, leader: BrokerId) -> Result<Stream, Rejected> {
    check_added_partition(lane).await?;

    let core = &lane.context.core;
    let opening = async {
        let (link, slot) = core.pool.stream_slot(Some(leader)).await?;
        let answered = open_on(lane, &link, slot);
        core.pool.opened_in_time(&link, answered).await
    };

    let opened = core.while_leader_unchanged(lane.partition_ref(), leader, opening);
    opened.await.map_err(Rejected::retry_if_topic_unknown)
}

async fn open_on(lane: &Lane, link: &Link, slot: OwnedSemaphorePermit) -> Result<Stream, Rejected> {
    if let Some(batch) = first_batch(lane, link) {
        return open_with_batch(lane, link, slot, batch).await;
    }

    let stream = link.open(slot, &request(lane), PRIORITY_PRODUCE).await?;
    lane.window.lock().reopen(stream.accept.credit);
    Ok(stream)
}

fn first_batch(lane: &Lane, link: &Link) -> Option<OutgoingBatch> {
    // At level `none` a batch succeeds when it is sent, and could not be taken back.
    let may_go_ahead = !link.is_suspect()
        && lane.context.level != AckLevel::None
        && lane.last_failure.lock().is_none();
    may_go_ahead.then(|| lane.first_batch(FIRST_BATCH_BYTES_MAX))?
}

async fn open_with_batch(
    lane: &Lane,
    link: &Link,
    slot: OwnedSemaphorePermit,
    batch: OutgoingBatch,
) -> Result<Stream, Rejected> {
    let mut open = request(lane);
    open.deadline_ms = open.deadline_ms.min(millis_u32(LEADER_WAIT));
    let opened = link.open_raw(&open, PRIORITY_PRODUCE).await;
    let (mut sender, receiver) = opened.inspect_err(|_| lane.window.lock().take_back_first())?;

    // A broker that has refused the stream also stops it. Its answer has the reason.
    let mut pieces = publish_frame(lane, batch);
    let sent = sender.send_pieces(&mut pieces).await;
    match link.answer(slot, sender, receiver).await? {
        StreamAnswer::Accepted(stream) => {
            sent?;
            lane.window.lock().grant(stream.accept.credit);
            Ok(*stream)
        }
        StreamAnswer::Refused(rejected) => {
            lane.window.lock().take_back_first();
            Err(rejected)
        }
    }
}

fn request(lane: &Lane) -> StreamOpen {
    let window = lane.window.lock();
    let params = ProduceParams {
        producer: window.producer(),
        epoch: window.epoch(),
    };
    let params = params.to_blob().unwrap_or_default();
    lane.context.core.stream_open(
        StreamType::PRODUCE,
        lane.context.topic_id,
        lane.destination.partition,
        params,
    )
}
