//! One stream of a client, and the ways in which it ends.

pub(super) mod credit;
pub(super) mod deadline;
pub(super) mod trace;

use std::time::Duration;

use quorate_protocol::{
    BrokerId, DecodeError, ErrorCode, Kind, Message, Offset, StreamReject, Text,
};

use crate::partition::PartitionReadError;
use crate::transport::{FrameReceiver, FrameSender, ReceiveError, SendError};

/// How long the client may take to receive the last frames of a stream.
const FINISH_TIMEOUT: Duration = Duration::from_secs(10);

/// Both directions of a stream.
#[derive(Debug)]
pub(crate) struct Stream {
    /// Sends frames to the client.
    pub(crate) sender: FrameSender,
    /// Receives frames from the client.
    pub(crate) receiver: FrameReceiver,
}

impl Stream {
    /// Sends one message.
    pub(crate) async fn send<M: Message>(&mut self, message: &M) -> Result<(), StreamError> {
        self.sender.send(message.to_frame()).await?;
        Ok(())
    }

    /// Finishes the stream, and waits until the client has received all frames.
    pub(crate) async fn finish(&mut self) -> Result<(), StreamError> {
        self.sender.finish()?;
        // A timeout ends only this wait: QUIC goes on sending the rest of a finished stream.
        match tokio::time::timeout(FINISH_TIMEOUT, self.sender.stopped()).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(StreamError::Gone),
            Err(_) => Err(StreamError::StillSending),
        }
    }

    /// Refuses the stream: sends the reason and finishes.
    pub(crate) async fn reject(&mut self, refusal: Refusal) -> Result<(), StreamError> {
        let reject = StreamReject {
            code: refusal.code,
            detail: Text::clipped(&refusal.detail),
            leader: refusal.leader,
            retry_after_ms: refusal.retry_after_ms,
            range: refusal.range,
        };
        self.send(&reject).await?;
        self.receiver.stop(refusal.code);
        self.finish().await
    }

    /// Resets both directions.
    pub(crate) fn abort(&mut self, code: ErrorCode) {
        self.sender.reset(code);
        self.receiver.stop(code);
    }
}

/// Why a stream ends early.
#[derive(Debug)]
pub(crate) enum StreamError {
    /// The broker refuses the stream instead of accepting it.
    Reject(Box<Refusal>),
    /// The client violated the protocol, or an error of the broker prevents the rest of the stream.
    Fault {
        /// The error that both directions are reset with.
        code: ErrorCode,
        /// The description for the log.
        detail: String,
    },
    /// The client has ended the stream or the connection, so no answer is possible.
    Gone,
    /// The stream is finished, but the client has not received all of its frames yet.
    StillSending,
}

impl StreamError {
    /// An error that resets the stream.
    pub(crate) fn fault(code: ErrorCode, detail: impl Into<String>) -> Self {
        Self::Fault {
            code,
            detail: detail.into(),
        }
    }

    /// A frame of a kind that this type of stream does not have.
    pub(crate) fn unexpected(kind: Kind, stream: &str) -> Self {
        let detail = format!("a {stream} stream has no frames of kind {kind:?}");
        Self::fault(ErrorCode::PROTOCOL_VIOLATION, detail)
    }
}

impl From<Refusal> for StreamError {
    fn from(refusal: Refusal) -> Self {
        Self::Reject(Box::new(refusal))
    }
}

impl From<SendError> for StreamError {
    fn from(_: SendError) -> Self {
        Self::Gone
    }
}

impl From<ReceiveError> for StreamError {
    fn from(error: ReceiveError) -> Self {
        match error {
            ReceiveError::Lost(_) | ReceiveError::Reset { .. } => Self::Gone,
            other => Self::fault(other.code(), other.to_string()),
        }
    }
}

impl From<DecodeError> for StreamError {
    fn from(error: DecodeError) -> Self {
        Self::fault(error.code(), error.to_string())
    }
}

/// The answer to a request or stream that the broker refuses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// The error.
    pub(crate) code: ErrorCode,
    /// Its description in the client's error message.
    pub(crate) detail: String,
    /// The broker that can serve the request.
    pub(crate) leader: Option<BrokerId>,
    /// When to try again; 0: the client decides.
    pub(crate) retry_after_ms: u32,
    /// The available offsets: the log start and the high watermark.
    pub(crate) range: Option<(Offset, Offset)>,
    /// The error that the client would get if this broker knew that its metadata is current.
    pub(crate) unconfirmed: Option<ErrorCode>,
}

impl Refusal {
    /// A refusal with this error and description.
    pub(crate) fn new(code: ErrorCode, detail: impl Into<String>) -> Self {
        Self {
            code,
            detail: detail.into(),
            leader: None,
            retry_after_ms: 0,
            range: None,
            unconfirmed: None,
        }
    }

    /// Sets when to try again.
    pub(crate) fn retry_after_ms(self, retry_after_ms: u32) -> Self {
        Self {
            retry_after_ms,
            ..self
        }
    }

    /// Sets the broker that can serve the request.
    pub(crate) fn led_by(self, leader: Option<BrokerId>) -> Self {
        Self { leader, ..self }
    }
}

impl From<PartitionReadError> for Refusal {
    fn from(error: PartitionReadError) -> Self {
        let range = match &error {
            PartitionReadError::OutOfRange { start, end, .. } => Some((*start, *end)),
            _ => None,
        };
        Self {
            range,
            ..Self::new(error.code(), error.to_string())
        }
    }
}
