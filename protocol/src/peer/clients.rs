//! The clients of one broker, for a page that shows those of all brokers.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::message::bodies;

/// The principals that use a broker, or did within the last minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerClients {
    /// Each principal once.
    pub principals: Bounded<PrincipalCounters, 2048>,
}

/// What one principal does on one broker. Its totals start at 0 when it enters the list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrincipalCounters {
    /// `ROLE/NAME`; empty for the sum of the principals that the list has no room for.
    pub principal: Text<256>,
    /// Open QUIC connections.
    pub connections: u64,
    /// Open event streams and WebSockets.
    pub streams: u64,
    /// Total of HTTP requests.
    pub requests: u64,
    /// Total of published bytes.
    pub published: u64,
    /// Total of delivered bytes.
    pub delivered: u64,
}

bodies! {
    PeerClients,
}
