//! The handshake rate limit of each source address, in bounded memory.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use quorate_protocol::internal::{TokenBucket, TokenRate};

/// Maximum number of sources in each of the two generations.
const GENERATION_MAX: usize = 32 * 1024;

/// The unverified source of a packet: an IPv4 address, or the upper 64 bits of an IPv6 address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SourceKey(u64);

impl SourceKey {
    pub(crate) fn of(address: IpAddr) -> Self {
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

/// The token buckets of the sources seen last. A full generation replaces the older one, whose
/// sources are forgotten.
#[derive(Debug, Default)]
pub(crate) struct SourceRates {
    recent: HashMap<SourceKey, TokenBucket>,
    older: HashMap<SourceKey, TokenBucket>,
}

impl SourceRates {
    /// The source's bucket. It is full if the source is new or was forgotten.
    pub(crate) fn bucket(
        &mut self,
        source: SourceKey,
        now: Duration,
        rate: TokenRate,
    ) -> &mut TokenBucket {
        if self.recent.len() >= GENERATION_MAX && !self.recent.contains_key(&source) {
            self.older = std::mem::take(&mut self.recent);
        }
        let remembered = self.older.remove(&source);
        self.recent
            .entry(source)
            .or_insert_with(|| remembered.unwrap_or_else(|| TokenBucket::full(now, rate)))
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[test]
    fn memory_is_bounded_and_active_sources_are_kept() {
        let mut sources = SourceRates::default();
        let rate = TokenRate::new(0, 1);
        let honest = SourceKey::of(Ipv4Addr::new(10, 0, 0, 1).into());
        assert!(
            sources
                .bucket(honest, Duration::ZERO, rate)
                .try_take(Duration::ZERO, rate)
        );
        for address in 0..200_000_u32 {
            let key = SourceKey::of(Ipv4Addr::from(0x0b00_0000 + address).into());
            sources.bucket(key, Duration::ZERO, rate);
            if address % 10_000 == 0 {
                let bucket = sources.bucket(honest, Duration::ZERO, rate);
                assert!(!bucket.try_take(Duration::ZERO, rate), "{address}");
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
