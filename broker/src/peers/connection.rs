//! An outgoing connection that has completed its greeting, and the reasons for being disconnected.

use quorate_protocol::ErrorCode;

use crate::peers::process_history::Rejection;
use crate::transport::{
    ConnectionLost, DialError, FrameReceiver, FrameSender, PeerConnection, ReceiveError,
};

/// A connection on which both brokers have identified themselves.
#[derive(Debug)]
pub(crate) struct DialledConnection {
    pub(crate) connection: PeerConnection,
    /// The control stream, which carried the greeting.
    pub(crate) sender: FrameSender,
    pub(crate) receiver: FrameReceiver,
    /// Identifies the peer's process.
    pub(crate) incarnation: u64,
}

/// Why there is no connection to a peer.
#[derive(Debug)]
pub(crate) enum Disconnect {
    /// The peer cannot be reached, or the connection was lost.
    Lost(String),
    /// The peer rejects this broker, or its certificate is another broker's or revoked.
    Refused(Rejection),
    /// This broker rejects the peer because of its greeting.
    Unaccepted(Rejection),
}

impl Disconnect {
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Lost(reason) => reason.clone(),
            Self::Refused(rejection) | Self::Unaccepted(rejection) => rejection.to_string(),
        }
    }
}

impl From<ConnectionLost> for Disconnect {
    fn from(lost: ConnectionLost) -> Self {
        match lost {
            ConnectionLost::ClosedByPeer { code, reason } if is_rejection(code) => {
                Self::Refused(Rejection { code, text: reason })
            }
            other => Self::Lost(other.to_string()),
        }
    }
}

impl From<DialError> for Disconnect {
    fn from(error: DialError) -> Self {
        match error {
            DialError::WrongIdentity { .. } => Self::Refused(Rejection {
                code: ErrorCode::IDENTITY_REJECTED,
                text: error.to_string(),
            }),
            DialError::Revoked { .. } => Self::Refused(Rejection {
                code: ErrorCode::REVOKED,
                text: error.to_string(),
            }),
            DialError::Handshake {
                lost: lost @ ConnectionLost::ClosedByPeer { .. },
                ..
            } => lost.into(),
            other => Self::Lost(other.to_string()),
        }
    }
}

impl From<ReceiveError> for Disconnect {
    fn from(error: ReceiveError) -> Self {
        match error {
            ReceiveError::Lost(lost) => lost.into(),
            other => Self::Lost(other.to_string()),
        }
    }
}

/// Whether a peer that closes with this code rejects this broker, so that a quick retry is
/// pointless.
const fn is_rejection(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::IDENTITY_REJECTED
            | ErrorCode::INCARNATION_FENCED
            | ErrorCode::NOT_MEMBER
            | ErrorCode::UNSUPPORTED_VERSION
            | ErrorCode::WRONG_CLUSTER
    )
}
