//! Looks up the newest record of a key in a compacted topic. It is returned in the reply to a
//! request, or on a NEWEST stream if it is large.

use std::sync::Arc;

use bytes::Bytes;
use quorate_net::memory::Purpose;
use quorate_protocol::{
    Blob, Credit, ErrorCode, FindNewest, Message, NewestFound, NewestParams, ReadEnd, RecordBatch,
    StreamAccept, StreamOpen, StreamType,
};

use crate::auth::Permission;
use crate::partition::{Partition, PartitionStatus};
use crate::quotas::Direction;
use crate::session::connection::{Session, open};
use crate::session::consume::page;
use crate::session::stream::{Refusal, Stream, StreamError};

/// How long a request waits while this broker is not ready to lead the partition.
const LEADER_WAIT_MS: u32 = 1_000;

/// Answers one request.
pub(crate) async fn find(
    session: &Arc<Session>,
    wanted: &FindNewest,
) -> Result<NewestFound, Refusal> {
    let opened = StreamOpen {
        stream: StreamType::NEWEST,
        topic: wanted.topic,
        partition: wanted.partition,
        topology_epoch: 0,
        deadline_ms: LEADER_WAIT_MS,
        on_behalf_of: None,
        params: Blob::empty(),
    };
    let (_, found) = search(session, &opened, wanted.key.clone().into_bytes()).await?;
    let (exists, bytes) = (found.is_some(), page::bytes_of(found.as_slice()));
    let batch = found.and_then(|batch| Blob::new(batch.into_bytes()).ok());
    // A reply does not wait for a quota: the client falls back to a stream, as for a large record.
    let batch = batch.filter(|_| session.throttle(Direction::Deliver).poll(bytes).is_none());
    Ok(NewestFound {
        is_long: exists && batch.is_none(),
        batch,
    })
}

/// The partition of a key, and its newest record.
async fn search(
    session: &Arc<Session>,
    opened: &StreamOpen,
    key: Bytes,
) -> Result<(Partition, Option<RecordBatch>), Refusal> {
    let (partition, _grant) = open::target(session, opened, Permission::Read).await?;
    if !partition.is_compacted() {
        let detail = format!(
            "topic {} is not compacted, so it has no newest record of a key: create a topic with storage = compacted",
            partition.spec().name
        );
        return Err(Refusal::new(ErrorCode::INVALID_ARGUMENT, detail));
    }
    open::await_leader(session, &partition, opened.deadline_ms).await?;
    let now = session.now_micros();
    let (found, _) = partition.newest(key, now).await?;
    Ok((partition, found))
}

/// Serves one NEWEST stream.
pub(crate) async fn serve(
    session: &Arc<Session>,
    opened: &StreamOpen,
    stream: &mut Stream,
) -> Result<(), StreamError> {
    let params: NewestParams = open::params(opened)?;
    let service = session.service();
    let largest = service.batch_bytes_max().into();
    let request = service
        .memory()
        .take(Purpose::Readers, session.holder(), largest);
    let mut memory = page::await_memory(session, opened, request, stream).await?;
    let (partition, found) = search(session, opened, params.key.into_bytes()).await?;
    memory.resize(page::bytes_of(found.as_slice()));
    let PartitionStatus {
        log_start,
        high_watermark,
        ..
    } = partition.describe();
    let start = found.as_ref().map(RecordBatch::base_offset);
    let accept = StreamAccept {
        start: start.unwrap_or(high_watermark),
        log_start,
        high_watermark,
        credit: Credit::new(u64::MAX),
    };
    stream.send(&accept).await?;
    let mut chunks = Vec::new();
    if let Some(batch) = found {
        let page = page::append(&mut chunks, vec![batch]);
        let mut throttle = session.throttle(Direction::Deliver);
        if !session
            .await_quota(&mut throttle, stream, page.bytes)
            .await?
        {
            return Err(session.expiry_reason().into());
        }
        partition.meter().delivered.add(1, page.bytes);
    }
    let end = ReadEnd {
        next: high_watermark,
        log_start,
        high_watermark,
    };
    chunks.push(end.to_frame());
    stream.sender.send_page(&mut chunks, memory).await?;
    stream.finish().await
}
