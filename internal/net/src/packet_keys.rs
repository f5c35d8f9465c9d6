//! Encrypts QUIC packets with ring on the processors where that is faster than AWS-LC.
//!
//! AWS-LC uses the vector instructions for AES only together with AVX-512. ring uses them with
//! AVX2, which is all that Zen 3 and Intel's desktop processors have. Both compute the same
//! AES-128-GCM. The handshake, the derivation of keys and the protection of headers stay with the
//! provider. rustls's own feature `ring` would do the same, but in an application that has
//! `aws_lc_rs` too, it makes `ClientConfig::builder` panic.

use std::sync::OnceLock;

use ring::aead::{self, AES_128_GCM, Aad, LessSafeKey, UnboundKey};
use rustls::crypto::cipher::{AeadKey, Iv, Nonce};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::quic::{Algorithm, HeaderProtectionKey, PacketKey, Tag};
use rustls::{CipherSuite, Error, SupportedCipherSuite, Tls13CipherSuite};

/// AWS-LC's provider, with the fastest packet encryption for this processor. A provider in FIPS
/// mode stays as it is.
#[must_use]
pub fn with_fast_packets(mut aws_lc: CryptoProvider) -> CryptoProvider {
    let ring_is_faster = is_x86_feature_detected!("vaes")
        && is_x86_feature_detected!("vpclmulqdq")
        && !is_x86_feature_detected!("avx512f");
    if ring_is_faster && !aws_lc.fips() {
        for suite in &mut aws_lc.cipher_suites {
            *suite = with_ring(*suite).map_or(*suite, SupportedCipherSuite::Tls13);
        }
    }
    aws_lc
}

/// `None` for other suites than AES-128-GCM.
fn with_ring(suite: SupportedCipherSuite) -> Option<&'static Tls13CipherSuite> {
    // rustls refers to suites and algorithms for the life of the process.
    static KEYS: OnceLock<RingKeys> = OnceLock::new();
    static SUITE: OnceLock<Tls13CipherSuite> = OnceLock::new();
    if suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256 {
        return None;
    }
    let original = suite.tls13()?;
    let provider = original.quic?;
    Some(SUITE.get_or_init(|| Tls13CipherSuite {
        common: CipherSuiteCommon { ..original.common },
        quic: Some(KEYS.get_or_init(|| RingKeys { provider })),
        ..*original
    }))
}

struct RingKeys {
    provider: &'static dyn Algorithm,
}

impl Algorithm for RingKeys {
    #[expect(clippy::expect_used, reason = "the trait has no error")]
    fn packet_key(&self, key: AeadKey, iv: Iv) -> Box<dyn PacketKey> {
        let key = UnboundKey::new(&AES_128_GCM, key.as_ref());
        let key = LessSafeKey::new(key.expect("rustls derives a key of `aead_key_len` bytes"));
        Box::new(RingKey { key, iv })
    }

    fn header_protection_key(&self, key: AeadKey) -> Box<dyn HeaderProtectionKey> {
        self.provider.header_protection_key(key)
    }

    fn aead_key_len(&self) -> usize {
        AES_128_GCM.key_len()
    }
}

struct RingKey {
    key: LessSafeKey,
    iv: Iv,
}

impl RingKey {
    /// Unique, because QUIC never uses a packet number twice with one key.
    fn nonce(&self, packet: u64) -> aead::Nonce {
        aead::Nonce::assume_unique_for_key(Nonce::new(&self.iv, packet).0)
    }
}

impl PacketKey for RingKey {
    fn encrypt_in_place(&self, packet: u64, header: &[u8], body: &mut [u8]) -> Result<Tag, Error> {
        let (nonce, header) = (self.nonce(packet), Aad::from(header));
        match self.key.seal_in_place_separate_tag(nonce, header, body) {
            Ok(tag) => Ok(Tag::from(tag.as_ref())),
            Err(_) => Err(Error::EncryptError),
        }
    }

    fn decrypt_in_place<'a>(
        &self,
        packet: u64,
        header: &[u8],
        body: &'a mut [u8],
    ) -> Result<&'a [u8], Error> {
        let (nonce, header) = (self.nonce(packet), Aad::from(header));
        match self.key.open_in_place(nonce, header, body) {
            Ok(plain) => Ok(plain),
            Err(_) => Err(Error::DecryptError),
        }
    }

    fn tag_len(&self) -> usize {
        AES_128_GCM.tag_len()
    }

    // Both limits are from RFC 9001, section 6.6.
    fn confidentiality_limit(&self) -> u64 {
        1 << 23
    }

    fn integrity_limit(&self) -> u64 {
        1 << 52
    }
}

#[cfg(test)]
mod tests {
    use rustls::Side;
    use rustls::crypto::aws_lc_rs::cipher_suite::{
        TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384,
    };
    use rustls::quic::{Keys, Version};

    use super::*;

    fn keys(suite: &'static Tls13CipherSuite, side: Side) -> Keys {
        let suite = suite.quic_suite().unwrap();
        suite.keys(b"connection", side, Version::V1)
    }

    fn sealed(key: &dyn PacketKey, packet: u64, plain: &[u8]) -> Vec<u8> {
        let mut body = plain.to_vec();
        let tag = key.encrypt_in_place(packet, b"header", &mut body).unwrap();
        [&body, tag.as_ref()].concat()
    }

    #[test]
    fn packets_and_limits_are_those_of_aws_lc() {
        let aws_lc = keys(TLS13_AES_128_GCM_SHA256.tls13().unwrap(), Side::Client);
        let ring = with_ring(TLS13_AES_128_GCM_SHA256).unwrap();
        let (client, server) = (keys(ring, Side::Client), keys(ring, Side::Server));
        let (expected, sender) = (&*aws_lc.local.packet, &*client.local.packet);
        for (packet, len) in [(0, 0), (1, 1), (2, 127), (300, 1_420), (1 << 40, 16_384)] {
            let plain: Vec<u8> = (0..=250).cycle().take(len).collect();
            let mut body = sealed(expected, packet, &plain);
            assert_eq!(sealed(sender, packet, &plain), body);
            let receiver = &server.remote.packet;
            let opened = receiver.decrypt_in_place(packet, b"header", &mut body);
            assert_eq!(opened.unwrap(), plain);
        }
        let limits = |key: &dyn PacketKey| (key.confidentiality_limit(), key.integrity_limit());
        assert_eq!(limits(sender), limits(expected));
        assert_eq!(sender.tag_len(), expected.tag_len());
    }

    #[test]
    fn changed_packet_is_refused() {
        let ring = with_ring(TLS13_AES_128_GCM_SHA256).unwrap();
        let key = keys(ring, Side::Client).local.packet;
        let opens = |packet, header: &[u8], mut body: Vec<u8>| {
            key.decrypt_in_place(packet, header, &mut body).is_ok()
        };
        let body = sealed(&*key, 7, b"plain");
        assert!(opens(7, b"header", body.clone()));
        assert!(!opens(8, b"header", body.clone()));
        assert!(!opens(7, b"other", body.clone()));
        for at in 0..body.len() {
            let mut changed = body.clone();
            changed[at] ^= 1;
            assert!(!opens(7, b"header", changed));
            assert!(!opens(7, b"header", body[..at].to_vec()));
        }
    }

    #[test]
    fn other_suites_stay() {
        assert!(with_ring(TLS13_AES_256_GCM_SHA384).is_none());
    }
}
