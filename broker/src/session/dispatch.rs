//! Runs a session: the control stream, and one task for each further stream, by its type.
//!
//! The connection's own task serves the control stream, accepts streams and keeps the deadline.

use std::sync::Arc;
use std::time::Duration;

use quorate_net::wake_gate::gated;
use quorate_protocol::{ErrorCode, Message, StreamOpen, StreamType};

use crate::session::connection::{Session, SessionEnd, printable};
use crate::session::consume::replica::ServedAs;
use crate::session::consume::{group, newest, read, subscribe};
use crate::session::control::{Control, admin};
use crate::session::service::Service;
use crate::session::stream::{Refusal, Stream, StreamError};
use crate::session::{copy, produce, takeover};
use crate::transport::{ConnectionLost, FrameSender};

/// Priorities of streams: the transport sends frames of a higher priority first.
const PRODUCE_PRIORITY: i32 = 6;
const SUBSCRIBE_PRIORITY: i32 = 4;
const GROUP_PRIORITY: i32 = 5;
/// With a lower one, these would get nothing while a subscription saturates the link.
const ADMIN_PRIORITY: i32 = SUBSCRIBE_PRIORITY;
const READ_PRIORITY: i32 = SUBSCRIBE_PRIORITY;
/// How long a stream may send its last answers after its partition was closed. Also the interval at
/// which it looks for a partition that was not open when it began.
const CLOSING_TIME: Duration = Duration::from_secs(1);
/// No stream waits longer for its partition, so that was closed again between two lookups.
const LOOKUPS_MAX: u32 = 60;

impl Session {
    /// Serves the connection until it ends.
    pub(super) async fn run(self: Arc<Self>, control: Box<Control>) {
        let _guard = self.panic_guard();
        let end = tokio::select! {
            lost = self.accept_streams() => SessionEnd::Lost(lost),
            end = control.run() => end,
            () = self.wait_for_expiry() => SessionEnd::Expired(self.expiry_reason()),
            refusal = self.access_withdrawn() => SessionEnd::Expired(refusal),
            refusal = self.memory_recalled() => SessionEnd::Expired(refusal),
            () = self.service().cut_off() => SessionEnd::Expired(Service::cut_off_refusal()),
        };
        self.close(end);
        self.finish_streams().await;
    }

    /// Accepts streams until the connection is lost.
    async fn accept_streams(self: &Arc<Self>) -> ConnectionLost {
        loop {
            match self.accept_stream().await {
                Ok(stream) => self.start_task(Arc::clone(self).serve_stream(stream)),
                Err(lost) => return lost,
            }
        }
    }

    async fn serve_stream(self: Arc<Self>, mut stream: Stream) {
        let session = self.id();
        match self.dispatch(&mut stream).await {
            Ok(()) | Err(StreamError::Gone) => {}
            Err(StreamError::StillSending) => self.reset_when_stopped(stream.sender),
            Err(StreamError::Reject(refusal)) => {
                tracing::debug!(%session, code = %refusal.code, detail = printable(&refusal.detail), "stream refused");
                // Fails only if the client has disconnected.
                drop(Box::pin(stream.reject(*refusal)).await);
            }
            Err(StreamError::Fault { code, detail }) => {
                self.service().metrics().handle_fault(code);
                tracing::debug!(%session, %code, detail = printable(&detail), "stream aborted");
                stream.abort(code);
            }
        }
    }

    /// quinn ignores STOP_SENDING for a stream whose sender is dropped. A page that the client has
    /// abandoned would then be sent whole, and compete with its retry.
    fn reset_when_stopped(self: &Arc<Self>, mut sender: FrameSender) {
        let session = Arc::clone(self);
        self.start_task(async move {
            let stopped = tokio::select! {
                biased;
                stopped = sender.stopped() => stopped,
                // The end of a session does not wait for a slow link.
                () = session.ending() => return,
            };
            if let Ok(Some(code)) = stopped {
                sender.reset(code);
            }
        });
    }

    /// Reads the first frame of a stream and serves the stream by its type.
    async fn dispatch(self: &Arc<Self>, stream: &mut Stream) -> Result<(), StreamError> {
        let Some(frame) = Box::pin(stream.receiver.next()).await? else {
            return Ok(());
        };
        let open = StreamOpen::decode_frame(&frame.header, &frame.body)?;
        // Otherwise the stream would keep this memory until it ends.
        drop(frame);
        if self.is_ending() {
            return Err(self.expiry_reason().into());
        }
        let _memory = self.stream_memory()?;
        self.service().metrics().handle_stream(open.stream);
        match &open.on_behalf_of {
            Some(caller) => {
                Box::pin(
                    self.acting_for(caller.as_str())?
                        .serve_caller(&open, stream),
                )
                .await
            }
            None => self.serve_typed(&open, stream).await,
        }
    }

    /// A gateway has one connection for all its callers, so a change of the rules ends only the
    /// streams that it forbids.
    async fn serve_caller(
        self: Arc<Self>,
        open: &StreamOpen,
        stream: &mut Stream,
    ) -> Result<(), StreamError> {
        tokio::select! {
            served = self.serve_typed(open, stream) => served,
            refusal = self.access_withdrawn() => Err(StreamError::fault(refusal.code, refusal.detail)),
        }
    }

    async fn serve_typed(
        self: &Arc<Self>,
        open: &StreamOpen,
        stream: &mut Stream,
    ) -> Result<(), StreamError> {
        // With the boxes, a stream takes the memory of its own type and not that of the largest
        // one.
        let follower = (open.stream == StreamType::FOLLOWER)
            .then(|| ServedAs::unwrap_follower(open).map(Box::new));
        let follower = follower.transpose()?;
        let (open, role) = follower
            .as_deref()
            .map_or((open, ServedAs::Leader), |(inner, role)| (inner, *role));
        if matches!(open.stream, StreamType::GROUP | StreamType::ADMIN) {
            return self.serve_as(open, role, stream).await;
        }
        tokio::select! {
            biased;
            served = self.serve_as(open, role, stream) => return served,
            () = gated(Box::pin(self.partition_closed(open))) => {}
        }
        stream.abort(ErrorCode::STALE_TOPOLOGY);
        Ok(())
    }

    /// Resolves when the partition of a stream has been closed. A client that is idle, or does not
    /// read, would otherwise keep the files of a deleted topic open.
    async fn partition_closed(&self, open: &StreamOpen) {
        for _ in 0..LOOKUPS_MAX {
            let partition = self.service().partition(open.topic, open.partition);
            let closed = partition.map(|partition| partition.closed().clone());
            if let Some(closed) = closed {
                closed.cancelled().await;
                break;
            }
            tokio::time::sleep(CLOSING_TIME).await;
        }
        tokio::time::sleep(CLOSING_TIME).await;
    }

    async fn serve_as(
        self: &Arc<Self>,
        open: &StreamOpen,
        role: ServedAs,
        stream: &mut Stream,
    ) -> Result<(), StreamError> {
        match open.stream {
            StreamType::PRODUCE => {
                stream.sender.set_priority(PRODUCE_PRIORITY);
                Box::pin(produce::serve(self, open, stream)).await
            }
            StreamType::TAKEOVER => {
                stream.sender.set_priority(PRODUCE_PRIORITY);
                self.answered(Box::pin(takeover::serve(self, open, stream)).await)
            }
            StreamType::SUBSCRIBE => {
                stream.sender.set_priority(SUBSCRIBE_PRIORITY);
                Box::pin(subscribe::serve(self, open, role, stream)).await
            }
            StreamType::READ => {
                stream.sender.set_priority(READ_PRIORITY);
                self.answered(Box::pin(read::serve(self, open, role, stream)).await)
            }
            StreamType::NEWEST => {
                stream.sender.set_priority(READ_PRIORITY);
                self.answered(Box::pin(newest::serve(self, open, stream)).await)
            }
            StreamType::COPY => {
                stream.sender.set_priority(PRODUCE_PRIORITY);
                Box::pin(copy::serve(self, open, stream)).await
            }
            StreamType::COPY_STATE => {
                stream.sender.set_priority(READ_PRIORITY);
                Box::pin(copy::serve_state(self, open, stream)).await
            }
            StreamType::GROUP => {
                stream.sender.set_priority(GROUP_PRIORITY);
                Box::pin(group::serve(self, open, stream)).await
            }
            StreamType::ADMIN => {
                stream.sender.set_priority(ADMIN_PRIORITY);
                self.answered(Box::pin(admin::serve(self, stream)).await)
            }
            other => {
                let detail = format!("unknown stream type {other:?}");
                Err(Refusal::new(ErrorCode::INVALID_ARGUMENT, detail).into())
            }
        }
    }
}
