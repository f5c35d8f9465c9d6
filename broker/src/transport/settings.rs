//! The settings of an endpoint: certificates, limits and deadlines.

use std::time::Duration;

use quorate_net::Congestion;

use crate::config;
use crate::transport::quic::PEER_BATCH_BYTES_MAX;

/// Limits on connections, handshakes and frames of one plane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Open connections.
    pub connections_max: u32,
    /// Open connections of one principal.
    pub connections_per_principal_max: u32,
    /// Open connections from one address.
    pub connections_per_address_max: u32,
    /// Handshakes per second from one address.
    pub handshakes_per_second: u32,
    /// Handshakes one address may begin at once.
    pub handshakes_burst: u32,
    /// Whether the three limits per address hold for loopback addresses too. Only programs of this
    /// machine can use those, and all of them share one address.
    pub cap_loopback: bool,
    /// Number of in-flight handshakes at which a source must first validate its address.
    pub handshakes_unproved_max: usize,
    /// Number of in-flight handshakes at which connection attempts are shed.
    pub handshakes_max: usize,
    /// The largest batch a frame may carry, in bytes.
    pub batch_bytes_max: u32,
    /// The largest datagram that path MTU discovery tries, in bytes.
    pub datagram_bytes_max: u16,
}

impl Limits {
    /// The limits of the peer plane.
    #[must_use]
    pub fn of_peers() -> Self {
        Self {
            connections_max: 256,
            connections_per_principal_max: 8,
            connections_per_address_max: 256,
            handshakes_burst: 50,
            handshakes_unproved_max: 16,
            handshakes_max: 64,
            batch_bytes_max: PEER_BATCH_BYTES_MAX,
            ..Self::default()
        }
    }

    /// The limits of the client plane.
    pub(crate) fn of_clients(config: &config::Config) -> Self {
        let handshakes = config.limits.handshakes_per_second_max;
        Self {
            connections_per_address_max: config.limits.connections_per_address_max,
            handshakes_per_second: handshakes,
            handshakes_burst: (handshakes * 5 / 2).max(config.limits.connections_per_address_max),
            ..Self::from(&config.limits)
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 20_000,
            connections_per_principal_max: 1_000,
            connections_per_address_max: 500,
            handshakes_per_second: 20,
            handshakes_burst: 500,
            cap_loopback: false,
            handshakes_unproved_max: 64,
            handshakes_max: 512,
            batch_bytes_max: 1 << 20,
            datagram_bytes_max: u16::MAX,
        }
    }
}

impl From<&config::LimitsConfig> for Limits {
    fn from(limits: &config::LimitsConfig) -> Self {
        Self {
            connections_max: limits.connections_max,
            connections_per_principal_max: limits.connections_per_principal_max,
            batch_bytes_max: u32::try_from(limits.batch_bytes_max.get()).unwrap_or(u32::MAX),
            datagram_bytes_max: limits.datagram_bytes_max,
            ..Self::default()
        }
    }
}

/// The settings for long links.
#[derive(Clone, Copy, Debug)]
pub struct LinkSettings {
    pub(crate) congestion: Congestion,
    /// The receive window of one stream from another broker, in bytes.
    pub(crate) peer_window: u32,
    /// A longer round trip to another broker is too close to the election timeout.
    pub(crate) round_trip_max: Duration,
}

impl LinkSettings {
    /// The longest round trip with which replication uses jumbo frames: a twentieth of the election
    /// timeout. If a path stops carrying them, heartbeats are held up for about ten round trips.
    pub(crate) fn jumbo_round_trip_max(self) -> Duration {
        self.round_trip_max / 5
    }
}

impl Default for LinkSettings {
    fn default() -> Self {
        Self {
            congestion: Congestion::default(),
            peer_window: 8 << 20,
            round_trip_max: Duration::MAX,
        }
    }
}

impl From<&config::Config> for LinkSettings {
    fn from(config: &config::Config) -> Self {
        Self {
            congestion: config.limits.congestion,
            peer_window: u32::try_from(config.raft.window_bytes.get()).unwrap_or(u32::MAX),
            round_trip_max: config.raft.election_min / 4,
        }
    }
}

/// How long an endpoint waits for the other side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timings {
    /// For the next packet of a handshake. The whole handshake may take six times as long.
    pub handshake: Duration,
    /// For the first frame of a stream to be complete.
    pub first_frame: Duration,
    /// For a later frame to be complete. A frame that takes longer must have arrived at
    /// `frame_bytes_per_second` or faster.
    pub frame_grace: Duration,
    /// Lowest average rate of an incomplete frame after `frame_grace`.
    pub frame_bytes_per_second: u32,
    /// For a write to make progress.
    pub write_stall: Duration,
    /// For a client to stop opening streams faster than allowed.
    pub stream_pressure: Duration,
    /// For any packet from the other side.
    pub idle: Duration,
}

impl Timings {
    /// The deadlines of the peer plane: a broker without progress for 10 seconds is disconnected.
    #[must_use]
    pub fn of_peers() -> Self {
        Self {
            frame_grace: Duration::from_secs(5),
            write_stall: Duration::from_secs(10),
            idle: Duration::from_secs(10),
            ..Self::default()
        }
    }
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            handshake: Duration::from_secs(5),
            first_frame: Duration::from_secs(5),
            frame_grace: Duration::from_secs(30),
            frame_bytes_per_second: 1024,
            write_stall: Duration::from_secs(30),
            stream_pressure: Duration::from_secs(10),
            idle: Duration::from_secs(30),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_of_one_address_follow_their_settings() {
        let limits = |more: &[(&str, &str)]| {
            let required = [
                ("node.id", "1"),
                ("node.cluster", "prod"),
                ("tls.peer_ca_file", "ca.pem"),
                ("tls.client_ca_file", "ca.pem"),
                ("tls.cert_file", "cert.pem"),
                ("tls.key_file", "key.pem"),
                ("listeners.client", "127.0.0.1:0"),
                ("listeners.peer", "127.0.0.1:0"),
            ];
            let flags = required.iter().chain(more);
            let flags: Vec<_> = flags
                .map(|&(key, value)| (key.into(), value.into()))
                .collect();
            let found = Limits::of_clients(&config::Config::load(None, [], &flags).unwrap());
            let rate = (found.handshakes_per_second, found.handshakes_burst);
            (found.connections_per_address_max, rate)
        };
        assert_eq!(limits(&[]), (500, (20, 500)));
        let raised = [
            ("limits.connections_per_address_max", "5000"),
            ("limits.handshakes_per_second_max", "1000000"),
        ];
        assert_eq!(limits(&raised), (5_000, (1_000_000, 2_500_000)));
    }
}
