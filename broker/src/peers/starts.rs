//! Receives the start history of a peer's data directory and persists its newest start.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{BrokerId, Message, PeerStarts};
use quorate_storage::{IoPool, KnownStart, KnownStarts, StartHistory};
use tokio::sync::oneshot;

use crate::peers::fault::Fault;
use crate::peers::settings::GREETING_TIME_MAX;
use crate::transport::FrameReceiver;

/// How long a greeting waits for the disk. A broker whose disk hangs must still hear its peers, or
/// it would tell clients that the cluster is down.
const PERSIST_TIME_MAX: Duration = Duration::from_secs(3);
const _: () = assert!(
    PERSIST_TIME_MAX.as_millis() < GREETING_TIME_MAX.as_millis(),
    "a greeting that has waited for the disk is still in time"
);

/// The start history that follows a greeting or its acknowledgement.
pub(crate) async fn receive(receiver: &mut FrameReceiver) -> Result<StartHistory, Fault> {
    let Some(frame) = receiver.next().await? else {
        return Err(Fault::violation("the stream ended before PeerStarts"));
    };
    let starts = PeerStarts::decode_frame(&frame.header, &frame.body)?;
    StartHistory::new(starts.last, starts.ids.into_vec())
        .ok_or_else(|| Fault::violation("PeerStarts has no start, or more than its last number"))
}

/// Persists the newest known start of a broker's data directory, before the two brokers exchange
/// messages: this broker then refuses an older copy of that directory even after a restart.
pub(crate) async fn remember(known: &Arc<KnownStarts>, broker: BrokerId, start: KnownStart) {
    let (sender, receiver) = oneshot::channel();
    let volume = Arc::clone(known.volume());
    let known = Arc::clone(known);
    let note = move || {
        // The connection may have ended meanwhile.
        let _ = sender.send(known.note(broker, start));
    };
    volume.submit(IoPool::Flush, Box::new(note));
    // `note` logs a failure, and remembers the start until this broker exits.
    let _ = tokio::time::timeout(PERSIST_TIME_MAX, receiver).await;
}
