//! The order in which clients and brokers choose cipher suites and key exchanges.
//!
//! A client sends a share for its first key exchange of each kind, post-quantum and classical. A
//! share that brokers refuse costs the time to compute it, and a round trip if it is the only one.

use rustls::crypto::CryptoProvider;
use rustls::{CipherSuite, NamedGroup};

/// The key exchanges that brokers accept, the preferred one first.
pub const KEY_EXCHANGES: [NamedGroup; 2] = [NamedGroup::X25519MLKEM768, NamedGroup::X25519];

/// A provider with only the suites of TLS 1.3, and AES-128-GCM first: the fastest on processors
/// with AES instructions. Other key exchanges than [`KEY_EXCHANGES`] come last, for proxies.
#[must_use]
pub fn with_preferences(mut provider: CryptoProvider) -> CryptoProvider {
    let suites = &mut provider.cipher_suites;
    suites.retain(|suite| suite.tls13().is_some());
    suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);

    provider.kx_groups.sort_by_key(|group| {
        let rank = KEY_EXCHANGES.iter().position(|name| *name == group.name());
        rank.unwrap_or(KEY_EXCHANGES.len())
    });
    provider
}
