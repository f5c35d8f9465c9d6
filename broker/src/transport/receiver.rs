//! Receives frames from a stream.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use quinn::{ReadError, RecvStream};
use quorate_protocol::{ErrorCode, FrameError, Kind, Limits};
use thiserror::Error;

use crate::transport::connection_lost::{ConnectionLost, code_from, to_varint};
use crate::transport::frame_assembler::{
    FrameAssembler, FrameAssemblyError, PartialFrame, ReceivedFrame,
};
use crate::transport::frame_deadline::FrameDeadline;
use crate::transport::shared_connection::SharedConnection;

/// Maximum number of pieces taken from quinn at once.
const PIECES: usize = 16;

/// Why a stream has no further frame.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ReceiveError {
    /// A frame header is not acceptable.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// A critical frame of a kind this build does not know.
    #[error("critical frame of unknown kind {kind:?}")]
    UnknownKind {
        /// The kind.
        kind: Kind,
    },
    /// The stream ended within a frame.
    #[error("the stream ended within a frame: only {received} bytes of it arrived")]
    Truncated {
        /// Bytes of the frame that had arrived.
        received: u64,
    },
    /// The first frame, or the rest of a later one, did not arrive in time.
    #[error("a frame did not arrive in time: only {received} bytes of it did")]
    Timeout {
        /// Bytes of the frame that had arrived.
        received: u64,
    },
    /// The other side reset the stream.
    #[error("the other side reset the stream: {code}")]
    Reset {
        /// Its reason.
        code: ErrorCode,
    },
    /// The connection is lost.
    #[error(transparent)]
    Lost(#[from] ConnectionLost),
}

impl ReceiveError {
    /// The code to stop the stream or close the connection with.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Frame(error) => error.code(),
            Self::UnknownKind { .. } => ErrorCode::UNKNOWN_FRAME,
            Self::Truncated { .. } => ErrorCode::MALFORMED,
            Self::Timeout { .. } => ErrorCode::FRAME_TIMEOUT,
            Self::Reset { code } => *code,
            Self::Lost(ConnectionLost::ClosedByPeer { code, .. }) => *code,
            Self::Lost(_) => ErrorCode::INTERNAL,
        }
    }
}

impl From<FrameAssemblyError> for ReceiveError {
    fn from(error: FrameAssemblyError) -> Self {
        match error {
            FrameAssemblyError::Header(error) => Self::Frame(error),
            FrameAssemblyError::UnknownKind(kind) => Self::UnknownKind { kind },
        }
    }
}

/// Frames from the other side, in order.
#[derive(Debug)]
pub struct FrameReceiver {
    stream: RecvStream,
    assembler: FrameAssembler,
    deadline: FrameDeadline,
    connection: Arc<SharedConnection>,
    /// Whether the stream has delivered its last byte.
    finished: bool,
}

impl FrameReceiver {
    pub(crate) fn new(
        stream: RecvStream,
        connection: Arc<SharedConnection>,
        limits: Limits,
    ) -> Self {
        Self {
            stream,
            assembler: FrameAssembler::new(limits),
            deadline: FrameDeadline::new(connection.clock.monotonic()),
            connection,
            finished: false,
        }
    }

    /// The next frame; `None` once the other side finished the stream between two frames.
    ///
    /// Frames that have already arrived are returned without waiting. Frames of unknown kinds are
    /// skipped unless they are critical.
    ///
    /// Cancel-safe: a frame that has arrived in part is kept for the next call.
    ///
    /// # Errors
    /// The stream has no further frame. The caller stops the stream with [`stop`](Self::stop) and
    /// [`ReceiveError::code`], or closes the connection.
    pub async fn next(&mut self) -> Result<Option<ReceivedFrame>, ReceiveError> {
        loop {
            if let Some(frame) = self.assembler.poll_frame()? {
                self.deadline.handle_frame();
                return Ok(Some(frame));
            }
            if self.finished {
                return match self.assembler.partial() {
                    None => Ok(None),
                    Some(PartialFrame { received, .. }) => {
                        Err(ReceiveError::Truncated { received })
                    }
                };
            }
            self.read().await?;
        }
    }

    /// Changes the limits of later frames: after HelloAck they may be larger.
    pub const fn set_limits(&mut self, limits: Limits) {
        self.assembler.set_limits(limits);
    }

    /// Asks the other side to stop sending, with a reason. Discards what has not been read.
    pub fn stop(&mut self, code: ErrorCode) {
        // Fails only if the stream is already over.
        drop(self.stream.stop(to_varint(code)));
        self.finished = true;
    }

    /// Waits for bytes and hands them to the assembler.
    async fn read(&mut self) -> Result<(), ReceiveError> {
        let Some(timeout) = self.timeout() else {
            return poll_fn(|context| self.poll_read(context)).await;
        };
        let reading = poll_fn(|context| self.poll_read(context));
        tokio::time::timeout(timeout, reading)
            .await
            .unwrap_or_else(|_| {
                let partial = self.assembler.partial();
                let received = partial.map_or(0, |partial| partial.received);
                Err(ReceiveError::Timeout { received })
            })
    }

    /// The pieces are on the stack, so that a stream that waits needs no memory for them.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<Result<(), ReceiveError>> {
        let mut pieces: [Bytes; PIECES] = std::array::from_fn(|_| Bytes::new());
        // quinn keeps the waker when this future is dropped.
        let read = ready!(pin!(self.stream.read_chunks(&mut pieces)).poll(context));
        match read.map_err(read_error)? {
            Some(count) => {
                let arrived = pieces.into_iter().take(count);
                arrived.for_each(|piece| self.assembler.push(piece));
            }
            None => self.finished = true,
        }
        Poll::Ready(Ok(()))
    }

    /// How long to wait for more bytes; `None`: without limit.
    fn timeout(&mut self) -> Option<Duration> {
        let now = self.connection.clock.monotonic();
        let partial = self.assembler.partial();
        self.deadline
            .remaining(now, partial, &self.connection.timings)
    }
}

fn read_error(error: ReadError) -> ReceiveError {
    match error {
        ReadError::Reset(code) => ReceiveError::Reset {
            code: code_from(code),
        },
        ReadError::ConnectionLost(error) => ReceiveError::Lost(error.into()),
        other @ (ReadError::ClosedStream
        | ReadError::IllegalOrderedRead
        | ReadError::ZeroRttRejected) => ReceiveError::Lost(ConnectionLost::Transport {
            reason: other.to_string(),
        }),
    }
}
