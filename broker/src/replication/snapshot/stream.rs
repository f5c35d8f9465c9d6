//! The framed stream of one snapshot transfer with another broker. Every wait has a timeout.

use std::fmt::Debug;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{BrokerId, ErrorCode, FrameHeader, Message, StreamReject, Text};

use crate::peers::{BoxFuture, Channel, Peers};
use crate::transport::{FrameReceiver, FrameSender};

/// A transfer ends after this time without progress.
pub(super) const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);

/// A future that borrows its stream.
pub(in crate::replication) type StreamFuture<'a, T> =
    Pin<Box<dyn Future<Output = Result<T, StreamError>> + Send + 'a>>;

/// Why a stream has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(in crate::replication) struct StreamError(pub(in crate::replication) String);

/// A received frame.
#[derive(Debug)]
pub(in crate::replication) struct ReceivedFrame {
    pub(in crate::replication) header: FrameHeader,
    pub(in crate::replication) body: Bytes,
}

/// A stream in both directions.
pub(in crate::replication) trait SnapshotStream: Send {
    /// Sends the pieces of one or more frames, one after the other.
    fn send(&mut self, pieces: Vec<Bytes>) -> StreamFuture<'_, ()>;

    /// The next frame; none at the end of the stream.
    fn receive(&mut self) -> StreamFuture<'_, Option<ReceivedFrame>>;
}

/// Opens streams to other brokers.
pub(in crate::replication) trait SnapshotDialer:
    Debug + Send + Sync
{
    /// Opens a stream to one broker.
    fn open(&self, to: BrokerId) -> BoxFuture<Result<Box<dyn SnapshotStream>, StreamError>>;
}

impl SnapshotDialer for (Peers, Channel) {
    fn open(&self, to: BrokerId) -> BoxFuture<Result<Box<dyn SnapshotStream>, StreamError>> {
        let (peers, channel) = self.clone();
        Box::pin(async move {
            let opened = peers.open_snapshot(to, channel).await;
            let stream = opened.map_err(|error| StreamError(error.to_string()))?;
            Ok(Box::new(stream) as Box<dyn SnapshotStream>)
        })
    }
}

impl SnapshotStream for (FrameSender, FrameReceiver) {
    fn send(&mut self, mut pieces: Vec<Bytes>) -> StreamFuture<'_, ()> {
        Box::pin(async move {
            let sent = self.0.send_all(&mut pieces).await;
            sent.map_err(|error| StreamError(error.to_string()))
        })
    }

    fn receive(&mut self) -> StreamFuture<'_, Option<ReceivedFrame>> {
        Box::pin(async move {
            let frame = self
                .1
                .next()
                .await
                .map_err(|error| StreamError(error.to_string()))?;
            Ok(frame.map(|frame| ReceivedFrame {
                header: frame.header,
                body: frame.body.freeze(),
            }))
        })
    }
}

/// Sends within [`PROGRESS_TIMEOUT`].
pub(super) async fn send(
    stream: &mut dyn SnapshotStream,
    pieces: Vec<Bytes>,
) -> Result<(), StreamError> {
    let sending = tokio::time::timeout(PROGRESS_TIMEOUT, stream.send(pieces));
    sending.await.map_err(|_| timed_out("received"))?
}

/// The next frame, within [`PROGRESS_TIMEOUT`].
pub(super) async fn receive(stream: &mut dyn SnapshotStream) -> Result<ReceivedFrame, StreamError> {
    let receiving = tokio::time::timeout(PROGRESS_TIMEOUT, stream.receive());
    let frame = receiving.await.map_err(|_| timed_out("sent"))?;
    frame?.ok_or_else(|| StreamError("the other broker ended the transfer".into()))
}

/// Refuses a transfer.
pub(super) async fn reject(
    stream: &mut dyn SnapshotStream,
    code: ErrorCode,
    why: &str,
) -> Result<(), StreamError> {
    let reject = StreamReject {
        code,
        detail: Text::clipped(why),
        leader: None,
        retry_after_ms: 0,
        range: None,
    };
    send(stream, vec![reject.to_frame()]).await
}

fn timed_out(did: &str) -> StreamError {
    let seconds = PROGRESS_TIMEOUT.as_secs();
    StreamError(format!("the other broker {did} nothing for {seconds} s"))
}
