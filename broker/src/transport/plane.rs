//! The two planes, client and peer: which principals may connect to each, and their ALPN protocols.

use crate::auth::{Permission, Principal, Role, permits};

/// What an endpoint is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plane {
    /// Applications and administrators.
    Client,
    /// The other brokers of the cluster.
    Peer,
}

impl Plane {
    /// The application protocol that both sides name in the TLS handshake.
    pub(crate) const fn alpn(self) -> &'static [u8] {
        match self {
            Self::Client => b"quorate/1",
            Self::Peer => b"quorate-peer/1",
        }
    }

    /// Whether this principal may connect.
    pub(crate) fn admits(self, principal: &Principal) -> bool {
        match self {
            Self::Client => permits(principal, Permission::Connect),
            Self::Peer => principal.role() == Role::Broker,
        }
    }

    /// The plane in metrics, logs and error texts.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Peer => "peer",
        }
    }

    /// How to get a certificate that is accepted on this plane.
    pub(crate) const fn certificate_help(self) -> &'static str {
        match self {
            Self::Client => "issue a certificate with `quorate cert issue client NAME --ca DIR`",
            Self::Peer => "issue a certificate with `quorate cert issue broker NAME --ca DIR`",
        }
    }
}
