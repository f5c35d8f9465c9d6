//! Why a handshake failed, and the error that the other side receives.

use quinn::{ConnectionError, TransportErrorCode};
use quorate_protocol::ErrorCode;
use thiserror::Error;

use crate::auth::{CertificateError, IdentityError, Principal};
use crate::transport::admission::ConnectionLimitReached;
use crate::transport::connection_lost::ConnectionLost;
use crate::transport::plane::Plane;

/// Why a handshake did not lead to a connection.
#[derive(Debug, Error)]
pub(crate) enum HandshakeError {
    #[error("the handshake failed: {0}")]
    Quic(ConnectionLost),
    #[error("the handshake failed: {0}")]
    Tls(ConnectionLost),
    /// Usually because its attempt at another address has succeeded.
    #[error("the other side has given up the handshake")]
    Abandoned,
    #[error("the handshake timed out")]
    Timeout,
    #[error("the other side presented no certificate")]
    NoCertificate,
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("the certificate is no longer accepted: {0}")]
    Chain(webpki::Error),
    #[error("{} may not connect to the {} port", .0, .1.name())]
    Role(Principal, Plane),
    #[error(transparent)]
    LimitReached(#[from] ConnectionLimitReached),
    #[error(
        "this address begins handshakes too fast; for clients, `limits.handshakes_per_second_max` \
         sets the rate of one IPv4 address or IPv6 /64 network"
    )]
    Rate,
}

/// The first of the 256 QUIC transport error codes that carry a TLS alert.
const TLS_ALERTS: u64 = 0x100;

impl From<ConnectionError> for HandshakeError {
    fn from(error: ConnectionError) -> Self {
        let is_alert = match &error {
            ConnectionError::TransportError(error) => u64::from(error.code) & !0xff == TLS_ALERTS,
            ConnectionError::ConnectionClosed(close)
                if close.error_code == TransportErrorCode::APPLICATION_ERROR =>
            {
                return Self::Abandoned;
            }
            _ => false,
        };
        if is_alert {
            Self::Tls(error.into())
        } else {
            Self::Quic(error.into())
        }
    }
}

impl HandshakeError {
    /// The `reason` label of a failed authentication; `None` if the failure has another cause.
    pub(crate) const fn auth_failure(&self) -> Option<&'static str> {
        match self {
            Self::Tls(_) | Self::Chain(_) => Some("tls"),
            Self::NoCertificate | Self::Certificate(_) => Some("certificate"),
            Self::Identity(_) => Some("identity"),
            Self::Role(..) => Some("role"),
            Self::Quic(_)
            | Self::Abandoned
            | Self::Timeout
            | Self::LimitReached(_)
            | Self::Rate => None,
        }
    }

    /// The code and text to close the connection with; `None` if the handshake never completed.
    pub(crate) fn close_message(&self, plane: Plane) -> Option<(ErrorCode, String)> {
        let help = plane.certificate_help();
        match self {
            Self::Quic(_) | Self::Tls(_) | Self::Abandoned | Self::Timeout | Self::Rate => None,
            Self::LimitReached(_) => Some((ErrorCode::TOO_MANY_CONNECTIONS, self.to_string())),
            Self::Identity(IdentityError::ForeignDomain { .. }) => Some((
                ErrorCode::IDENTITY_REJECTED,
                format!("{self}; accept its names with an [[identity]] rule, or {help}"),
            )),
            Self::Identity(IdentityError::NoRule { .. } | IdentityError::Rule { .. }) => {
                // The cause needs all of the text. The help of the code names the next step.
                Some((ErrorCode::IDENTITY_REJECTED, self.to_string()))
            }
            Self::Identity(_) => {
                let text = format!(
                    "{self}; {help}, or give the brokers an [[identity]] rule for its name"
                );
                Some((ErrorCode::IDENTITY_REJECTED, text))
            }
            Self::Chain(webpki::Error::CertRevoked) => Some((
                ErrorCode::REVOKED,
                "the certificate was revoked by a list of its CA; get a new one from that CA"
                    .to_owned(),
            )),
            Self::Chain(webpki::Error::CertExpired { .. }) => Some((
                ErrorCode::CERTIFICATE_EXPIRED,
                format!("the certificate or a CA above it has expired; {help}"),
            )),
            Self::NoCertificate | Self::Certificate(_) | Self::Chain(_) | Self::Role(..) => {
                Some((ErrorCode::IDENTITY_REJECTED, format!("{self}; {help}")))
            }
        }
    }
}
