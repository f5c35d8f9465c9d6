//! Bodies of the request that lists the client connections of a broker.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::message::bodies;

/// The most connections in a list. With their longest names they fit into one frame.
pub const LISTED_CLIENTS_MAX: u16 = 1_000;

/// Asks a broker to watch its connections for a second.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListClients {
    /// Only connections that have this in one of their texts, in any case of ASCII letters.
    pub filter: Text<160>,
    /// Only connections that wait.
    pub waiting: bool,
    /// The most connections to list.
    pub limit: u16,
}

/// The reply to [`ListClients`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientList {
    /// The first matching connections, in the order of [`ListedClient::rank`].
    pub clients: Bounded<ListedClient, 1_000>,
    /// How many connections match.
    pub matching: u32,
    /// For each cause, the microseconds per second that all publishes have waited.
    pub publish_waits: Bounded<(Text<32>, u64), 32>,
}

/// One connection. Control characters in its texts are escaped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedClient {
    /// `quic` or `http`.
    pub transport: Text<16>,
    /// The authenticated principal.
    pub principal: Text<160>,
    /// The name that the program has given itself.
    pub client_id: Text<128>,
    /// The name and version of its library.
    pub version: Text<64>,
    /// The client's address and port.
    pub address: Text<64>,
    /// The time since the connection was opened.
    pub age_ms: u64,
    /// The round trip, if the transport measures it.
    pub round_trip_us: Option<u64>,
    /// Bytes per second from the client.
    pub received: u64,
    /// Bytes per second to the client.
    pub sent: u64,
    /// The cause of its longest waits.
    pub waits_for: Option<Text<32>>,
}

/// What a [`ClientList`] does not say about waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientMeanWaits {
    /// For each connection of the list, the mean wait for its cause, in microseconds.
    pub mean_us: Bounded<Option<u64>, 1_000>,
}

impl ListedClient {
    /// Lists begin with the highest rank: with the longest mean wait if they have only connections
    /// that wait, and otherwise with the most traffic.
    #[must_use]
    pub fn rank(&self, mean_wait_us: Option<u64>, wanted: &ListClients) -> impl Ord + use<> {
        let traffic = self.received.saturating_add(self.sent);
        (mean_wait_us.filter(|_| wanted.waiting), traffic)
    }
}

bodies! {
    ListClients,
    ClientList,
    ClientMeanWaits,
}
