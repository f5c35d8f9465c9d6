//! TAKEOVER streams: a named producer fences its predecessors in one partition.

use std::sync::Arc;

use quorate_protocol::{
    Credit, ErrorCode, Permission, Start, StreamAccept, StreamOpen, TakeoverParams,
};

use crate::session::connection::{Session, open};
use crate::session::stream::{Refusal, Stream, StreamError};

/// Accepts and finishes the stream once the epoch is committed.
pub(super) async fn serve(
    session: &Arc<Session>,
    opened: &StreamOpen,
    stream: &mut Stream,
) -> Result<(), StreamError> {
    let takeover: TakeoverParams = open::params(opened)?;
    let (partition, _grant) = open::target(session, opened, Permission::Publish).await?;
    // A batch of a spool moves its position.
    if takeover.producer.spool_owner().is_some() {
        let detail = "a spool has no name to take over";
        return Err(Refusal::new(ErrorCode::INVALID_ARGUMENT, detail).into());
    }
    session.check_producer(takeover.producer).await?;

    // An epoch that the partition has already is answered without a new entry, so a majority must
    // confirm that no other leader knows a higher one.
    open::await_leader(session, &partition, opened.deadline_ms).await?;
    let start = partition
        .resolve_start(Start::Latest)
        .await
        .map_err(Refusal::from)?;
    let taken = partition.take_over(takeover).await;
    taken.map_err(|error| Refusal::new(error.code, error.detail))?;

    let status = partition.describe();
    let accept = StreamAccept {
        start,
        log_start: status.log_start,
        high_watermark: status.high_watermark,
        credit: Credit::new(0),
    };
    stream.send(&accept).await?;
    stream.finish().await
}
