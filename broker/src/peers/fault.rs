//! Why this broker closes an incoming peer connection, and the error code that it sends.

use quorate_protocol::{DecodeError, ErrorCode};

use crate::transport::{ConnectionLost, ReceiveError, SendError};

/// Why a connection cannot continue.
#[derive(Debug)]
pub(crate) enum Fault {
    /// The connection has ended already.
    Gone,
    /// The peer violated the protocol, or was rejected.
    Wrong {
        /// The code to close with.
        code: ErrorCode,
        /// The explanation for operators.
        text: String,
    },
}

impl Fault {
    pub(crate) fn violation(text: &str) -> Self {
        Self::Wrong {
            code: ErrorCode::PROTOCOL_VIOLATION,
            text: text.to_owned(),
        }
    }
}

impl From<ReceiveError> for Fault {
    fn from(error: ReceiveError) -> Self {
        match error {
            ReceiveError::Lost(_) => Self::Gone,
            // Peers reset a stream only when they end its connection.
            ReceiveError::Reset { .. } => Self::Gone,
            other => Self::Wrong {
                code: other.code(),
                text: other.to_string(),
            },
        }
    }
}

impl From<SendError> for Fault {
    fn from(_: SendError) -> Self {
        Self::Gone
    }
}

impl From<ConnectionLost> for Fault {
    fn from(_: ConnectionLost) -> Self {
        Self::Gone
    }
}

impl From<DecodeError> for Fault {
    fn from(error: DecodeError) -> Self {
        Self::Wrong {
            code: error.code(),
            text: error.to_string(),
        }
    }
}
