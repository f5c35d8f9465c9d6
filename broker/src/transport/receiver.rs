//! Receives frames from a stream.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use quinn::{ReadError, RecvStream};
use quorate_net::memory::{Holder, MemoryAccount, MemoryPermit, PendingPermit, Purpose};
use quorate_net::wake_gate::WakeGate;
use quorate_protocol::{ErrorCode, FrameError, FrameHeader, Kind, Limits};
use thiserror::Error;

use crate::transport::connection_lost::{ConnectionLost, code_from, to_varint};
use crate::transport::frame_assembler::{FrameAssembler, FrameAssemblyError, ReceivedFrame};
use crate::transport::frame_deadline::FrameDeadline;
use crate::transport::shared_connection::SharedConnection;

/// Maximum number of pieces taken from quinn at once.
const PIECES: usize = 16;
/// A stream can always receive one frame of this size, so heartbeats and acks wait for no memory.
pub(crate) const SMALL_FRAME_BYTES: u64 = 8 * 1024;

/// Why a stream has no further frame.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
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
    /// Its task polls the stream after each event of its own, such as a commit.
    gate: WakeGate,
    deadline: FrameDeadline,
    connection: Arc<SharedConnection>,
    /// Whether the stream has delivered its last byte.
    finished: bool,
    account: Option<(MemoryAccount, Holder)>,
    /// The memory of a large frame that has arrived in part, or the request for it.
    memory: Option<Box<Result<MemoryPermit, PendingPermit>>>,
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
            gate: WakeGate::default(),
            deadline: FrameDeadline::new(connection.clock.monotonic()),
            connection,
            finished: false,
            account: None,
            memory: None,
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
        let Some(header) = self.next_header().await? else {
            return Ok(None);
        };
        let bytes = u64::from(header.body_len);
        if bytes > SMALL_FRAME_BYTES
            && let Some((account, holder)) = &self.account
        {
            let request = || Box::new(Err(account.take(Purpose::Requests, *holder, bytes)));
            let memory = &mut **self.memory.get_or_insert_with(request);
            if let Err(request) = memory {
                let granted = request.await;
                *memory = Ok(granted);
            }
        }
        let frame = self.next_body().await?;
        self.memory = None;
        Ok(Some(frame))
    }

    /// Makes [`Self::next`] wait for memory before it receives a large frame.
    pub(crate) fn set_account(&mut self, account: MemoryAccount, holder: Holder) {
        self.account = Some((account, holder));
    }

    /// The header of the next frame, for a caller that provides its memory. Cancel-safe.
    pub(crate) async fn next_header(&mut self) -> Result<Option<FrameHeader>, ReceiveError> {
        loop {
            let header = self.assembler.poll_header()?;
            if header.is_some() || self.finished && self.assembler.partial().is_none() {
                return Ok(header);
            }
            self.read().await?;
        }
    }

    /// The frame whose header [`Self::next_header`] has returned. Cancel-safe.
    pub(crate) async fn next_body(&mut self) -> Result<ReceivedFrame, ReceiveError> {
        loop {
            if let Some(frame) = self.assembler.poll_frame()? {
                self.deadline.handle_frame();
                return Ok(frame);
            }
            self.read().await?;
        }
    }

    /// Makes [`Self::next_body`] return only the first bytes of that frame.
    pub(crate) fn cut_frame(&mut self) {
        self.assembler.cut();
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
        if self.finished {
            let received = self.partial_bytes();
            return Err(ReceiveError::Truncated { received });
        }
        let Some(timeout) = self.timeout() else {
            return poll_fn(|context| self.poll_read(context)).await;
        };
        let reading = poll_fn(|context| self.poll_read(context));
        tokio::time::timeout(timeout, reading)
            .await
            .unwrap_or_else(|_| {
                let received = self.partial_bytes();
                Err(ReceiveError::Timeout { received })
            })
    }

    fn partial_bytes(&self) -> u64 {
        let partial = self.assembler.partial();
        partial.map_or(0, |partial| partial.received)
    }

    /// The pieces are on the stack, so that a stream that waits needs no memory for them.
    fn poll_read(&mut self, context: &Context<'_>) -> Poll<Result<(), ReceiveError>> {
        self.gate.poll(context, |context| {
            let mut pieces = [const { Bytes::new() }; PIECES];
            // quinn keeps the waker when this future is dropped.
            let read = ready!(pin!(self.stream.read_chunks(&mut pieces)).poll(context));
            match read.map_err(read_error)? {
                Some(count) => {
                    for piece in pieces.iter_mut().take(count) {
                        self.assembler.push(std::mem::take(piece));
                    }
                }
                None => self.finished = true,
            }
            Poll::Ready(Ok(()))
        })
    }

    /// How long to wait for more bytes; `None`: without limit.
    fn timeout(&mut self) -> Option<Duration> {
        let partial = self.assembler.partial();
        if !self.deadline.applies(partial) {
            return None;
        }

        let now = self.connection.clock.monotonic();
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
