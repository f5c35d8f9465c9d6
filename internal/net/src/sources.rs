//! What is remembered about each source address, such as its handshake rate, in bounded memory.

use std::collections::HashMap;
use std::net::IpAddr;

/// Maximum number of sources in each of the two generations.
const GENERATION_MAX: usize = 32 * 1024;

/// The unverified source of a packet: an IPv4 address, or the upper 64 bits of an IPv6 address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SourceKey(u64);

impl SourceKey {
    /// The source that an address belongs to.
    #[must_use]
    pub fn of(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(v4) => Self(u64::from(u32::from(v4))),
            // The highest bit is set for IPv6 only, so no network has the key of an IPv4 address.
            IpAddr::V6(v6) => {
                let [a, b, c, d, ..] = v6.segments();
                let network = [a, b, c, d].map(u64::from);
                Self(network.iter().fold(0, |key, part| (key << 16) | part) | (1 << 63))
            }
        }
    }
}

/// A value for each of the sources seen last. A full generation replaces the older one, whose
/// sources are forgotten.
#[derive(Debug)]
pub struct RecentSources<T> {
    recent: HashMap<SourceKey, T>,
    older: HashMap<SourceKey, T>,
}

impl<T> Default for RecentSources<T> {
    fn default() -> Self {
        Self {
            recent: HashMap::new(),
            older: HashMap::new(),
        }
    }
}

impl<T> RecentSources<T> {
    /// The source's value. It is `new` if the source is new or was forgotten.
    pub fn get_or_insert(&mut self, source: SourceKey, new: T) -> &mut T {
        if self.recent.len() >= GENERATION_MAX && !self.recent.contains_key(&source) {
            self.older = std::mem::take(&mut self.recent);
        }
        let value = self.older.remove(&source).unwrap_or(new);
        self.recent.entry(source).or_insert(value)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[test]
    fn memory_is_bounded_and_active_sources_are_kept() {
        let mut sources = RecentSources::default();
        let honest = SourceKey::of(Ipv4Addr::new(10, 0, 0, 1).into());
        sources.get_or_insert(honest, 1);
        for address in 0..200_000_u32 {
            let key = SourceKey::of(Ipv4Addr::from(0x0b00_0000 + address).into());
            sources.get_or_insert(key, 0);
            if address % 10_000 == 0 {
                assert_eq!(*sources.get_or_insert(honest, 0), 1, "{address}");
            }
            assert!(sources.recent.len() + sources.older.len() <= 2 * GENERATION_MAX);
        }
    }

    #[test]
    fn ipv6_network_is_one_source_and_mapped_ipv4_is_ipv4() {
        let key = |text: &str| SourceKey::of(text.parse().unwrap());
        assert_eq!(key("2001:db8:1:2::1"), key("2001:db8:1:2:ffff::9"));
        assert_ne!(key("2001:db8:1:2::1"), key("2001:db8:1:3::1"));
        assert_eq!(key("::ffff:10.0.0.1"), key("10.0.0.1"));
        assert_ne!(SourceKey::of(Ipv6Addr::LOCALHOST.into()), key("0.0.0.0"));
    }
}
