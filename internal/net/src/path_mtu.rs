//! How a connection finds the largest datagram that its path carries.

use quinn::MtuDiscoveryConfig;

/// The datagram payload that every path carries, where discovery begins.
pub const MTU_FLOOR: u16 = 1_200;
/// The largest datagram payload that is tried on a network: Ethernet's, with IPv6.
pub const MTU_NETWORK: u16 = 1_452;
/// The headers of IPv6 and UDP.
const HEADER_BYTES: u32 = 48;

/// Tries datagrams of up to this size, which exceeds [`MTU_NETWORK`] only on loopback.
///
/// Large datagrams are found in two steps instead of ten, because a receiver reads the padding of
/// each probe byte by byte. Steps of that size would pass over the MTU of a loopback interface that
/// has a small one, so the kernel is asked for it.
#[must_use]
pub fn mtu_discovery(mut datagram_bytes_max: u16) -> MtuDiscoveryConfig {
    if datagram_bytes_max > MTU_NETWORK
        && let Some(mtu) = loopback_mtu()
        && let Ok(carried) = u16::try_from(mtu.saturating_sub(HEADER_BYTES))
    {
        datagram_bytes_max = datagram_bytes_max.min(carried.max(MTU_FLOOR));
    }
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(datagram_bytes_max);
    if datagram_bytes_max > MTU_NETWORK {
        discovery.minimum_change((datagram_bytes_max - MTU_FLOOR) / 3);
    }
    discovery
}

/// Connecting a UDP socket chooses its route, and sends nothing.
#[cfg(target_os = "linux")]
fn loopback_mtu() -> Option<u32> {
    let socket = std::net::UdpSocket::bind((std::net::Ipv4Addr::LOCALHOST, 0)).ok()?;
    socket.connect(socket.local_addr().ok()?).ok()?;
    rustix::net::sockopt::ip_mtu(&socket).ok()
}

#[cfg(not(target_os = "linux"))]
const fn loopback_mtu() -> Option<u32> {
    None
}
