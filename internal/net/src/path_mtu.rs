//! How a connection finds the largest datagram that its path carries.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quinn::MtuDiscoveryConfig;
use quinn::congestion::ControllerFactory;

use crate::congestion::{Congestion, initial_window};
use crate::jumbo::{JumboFactory, is_jumbo};
use crate::platform::is_linux;

/// The datagram payload that every path carries, where discovery begins.
pub const MTU_FLOOR: u16 = 1_200;
/// The largest datagram payload that is tried on an ordinary network: Ethernet's, with IPv6.
pub const MTU_NETWORK: u16 = 1_452;
/// The largest datagram payload on a route with jumbo frames of 9,000 bytes. Every endpoint
/// receives this much.
pub const MTU_JUMBO: u16 = 8_952;
/// The headers of IPv6 and UDP.
const HEADER_BYTES: u32 = 48;
/// How long a connection that has lost its jumbo frames stays at [`MTU_FLOOR`] before it searches
/// again. quinn would wait a minute, also if the cause was a full queue.
const JUMBO_COOLDOWN: Duration = Duration::from_secs(5);

/// The largest datagram payload that discovery tries on one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PathLimit {
    bytes: u16,
    /// Whether the path is a loopback interface that carries more than any network.
    is_loopback: bool,
}

impl PathLimit {
    /// A path without jumbo frames.
    pub const ETHERNET: Self = Self::of_network(MTU_NETWORK);

    /// The limit for a loopback address. An interface with the MTU of a network is treated as one.
    #[must_use]
    pub fn loopback(bytes_max: u16) -> Self {
        // The port makes no difference to the route.
        Self::of_loopback(route_bytes((Ipv4Addr::LOCALHOST, 1).into())).at_most(bytes_max)
    }

    /// The limit for any other address, from the MTU of this machine's route to it.
    #[must_use]
    pub fn route(to: SocketAddr, bytes_max: u16) -> Self {
        Self::of_route(is_linux().then(|| route_bytes(to)).flatten()).at_most(bytes_max)
    }

    /// The limit on a simulated network, which has no routes. It has jumbo frames only if
    /// `bytes_max` is their size.
    #[must_use]
    pub fn simulated(bytes_max: u16) -> Self {
        Self::of_route(Some(bytes_max).filter(|bytes| *bytes == MTU_JUMBO)).at_most(bytes_max)
    }

    /// The same path with a limit of at most `bytes_max`.
    #[must_use]
    pub fn at_most(self, bytes_max: u16) -> Self {
        let bytes = self.bytes.min(bytes_max);
        Self { bytes, ..self }
    }

    /// Whether discovery tries jumbo frames on a network.
    #[must_use]
    pub const fn is_jumbo(self) -> bool {
        !self.is_loopback && is_jumbo(self.bytes)
    }

    /// On loopback, large datagrams are found in two steps instead of ten, because a receiver reads
    /// the padding of each probe byte by byte. A network may carry less than its route says, and
    /// such steps would pass over that size.
    #[must_use]
    pub fn discovery(self) -> MtuDiscoveryConfig {
        let mut discovery = MtuDiscoveryConfig::default();
        discovery.upper_bound(self.bytes);
        if self.is_jumbo() {
            discovery.black_hole_cooldown(JUMBO_COOLDOWN);
        } else if is_jumbo(self.bytes) {
            discovery.minimum_change((self.bytes - MTU_FLOOR) / 3);
        }
        discovery
    }

    /// Congestion control for this path. Without a `window`, it begins with ten datagrams, which
    /// are small ones on a network.
    #[must_use]
    pub fn controllers(
        self,
        congestion: Congestion,
        window: Option<u64>,
    ) -> Arc<dyn ControllerFactory + Send + Sync> {
        let factory = |bytes| congestion.factory(window.unwrap_or_else(|| initial_window(bytes)));
        if self.is_jumbo() {
            Arc::new(JumboFactory(factory(MTU_NETWORK)))
        } else {
            factory(self.bytes)
        }
    }

    const fn of_network(bytes: u16) -> Self {
        Self {
            bytes,
            is_loopback: false,
        }
    }

    /// A route below Ethernet's size may have learned that from ICMP, which discovery does not
    /// trust.
    fn of_route(carried: Option<u16>) -> Self {
        let within = |bytes: u16| Self::of_network(bytes.clamp(MTU_NETWORK, MTU_JUMBO));
        carried.map_or(Self::ETHERNET, within)
    }

    fn of_loopback(carried: Option<u16>) -> Self {
        let bytes = carried.unwrap_or(u16::MAX).max(MTU_FLOOR);
        let is_loopback = bytes > MTU_JUMBO;
        Self { bytes, is_loopback }
    }
}

/// Tries datagrams of up to this size on loopback.
#[must_use]
pub fn mtu_discovery(datagram_bytes_max: u16) -> MtuDiscoveryConfig {
    PathLimit::loopback(datagram_bytes_max).discovery()
}

/// The largest payload on the route to an address, if the kernel tells it.
fn route_bytes(to: SocketAddr) -> Option<u16> {
    let carried = route_mtu(to)?.saturating_sub(HEADER_BYTES);
    Some(u16::try_from(carried).unwrap_or(u16::MAX))
}

/// Connecting a UDP socket chooses its route, and sends nothing.
#[cfg(target_os = "linux")]
fn route_mtu(mut to: SocketAddr) -> Option<u32> {
    use rustix::net::sockopt::{ip_mtu, ipv6_mtu};

    to.set_ip(to.ip().to_canonical());
    let socket = std::net::UdpSocket::bind(crate::unreached::any_source(to.ip())).ok()?;
    socket.connect(to).ok()?;
    match to {
        SocketAddr::V4(_) => ip_mtu(&socket).ok(),
        SocketAddr::V6(_) => ipv6_mtu(&socket).ok(),
    }
}

#[cfg(not(target_os = "linux"))]
const fn route_mtu(_: SocketAddr) -> Option<u32> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_follows_the_route_between_ethernet_and_jumbo() {
        let limit = |carried| PathLimit::of_route(carried).bytes;
        let carried = [1_451, 1_452, 8_848, 8_952, 8_953].map(Some);
        assert_eq!(carried.map(limit), [1_452, 1_452, 8_848, 8_952, 8_952]);
        assert_eq!(limit(None), 1_452);
        assert_eq!(PathLimit::simulated(16_384), PathLimit::ETHERNET);
    }

    #[test]
    fn loopback_with_the_mtu_of_a_network_is_one() {
        for carried in [MTU_NETWORK, MTU_JUMBO].map(Some) {
            let network = PathLimit::of_route(carried);
            assert_eq!(PathLimit::of_loopback(carried), network);
        }
        assert!(PathLimit::of_loopback(Some(MTU_JUMBO + 1)).is_loopback);
        assert!(PathLimit::of_loopback(None).is_loopback);
    }

    #[tokio::test]
    async fn initial_window_on_a_network_is_ten_small_datagrams() {
        let now = quinn::Runtime::now(&quinn::TokioRuntime);
        let window = |limit: PathLimit| {
            let controllers = limit.controllers(Congestion::Cubic, None);
            controllers.build(now, MTU_FLOOR).window()
        };
        assert_eq!(window(PathLimit::of_route(Some(MTU_JUMBO))), 14_520);
        assert_eq!(window(PathLimit::ETHERNET), 14_520);
        assert_eq!(window(PathLimit::of_loopback(Some(16_384))), 163_840);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn mapped_address_has_the_route_of_ipv4() {
        let mtu = |address: &str| route_mtu(address.parse().unwrap());
        assert!(mtu("127.0.0.1:1").is_some());
        assert_eq!(mtu("[::ffff:127.0.0.1]:1"), mtu("127.0.0.1:1"));
    }
}
