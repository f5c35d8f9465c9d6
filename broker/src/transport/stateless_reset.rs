//! Lets a restarted broker terminate the connections of its previous run with QUIC stateless
//! resets. Without them, the other sides notice only after the idle timeout.
//!
//! Both keys are derived from the private key, which a restart does not change and no other machine
//! has.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use quinn::EndpointConfig;
use quinn_proto::HashedConnectionIdGenerator;

use crate::transport::plane::Plane;

/// The labels from which a plane's two keys are derived.
const fn labels(plane: Plane) -> [&'static [u8]; 2] {
    match plane {
        Plane::Client => [b"quorate stateless reset", b"quorate connection ids"],
        Plane::Peer => [
            b"quorate peer stateless reset",
            b"quorate peer connection ids",
        ],
    }
}

/// Sets keys that are the same after a restart: one to recognise connection ids of an earlier run,
/// one to sign resets that the other side accepts.
pub(crate) fn configure(config: &mut EndpointConfig, plane: Plane, private_key: &[u8]) {
    let [resets, connection_ids] = labels(plane);
    let reset = derive(private_key, resets);
    config.reset_key(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, reset.as_ref())));
    // By default quinn resets 50 connections a second, and the other clients wait for a timeout. A
    // reset is smaller than the packet that it answers, so it amplifies no traffic.
    config.min_reset_interval(Duration::ZERO);

    let ids = derive(private_key, connection_ids);
    let key = ids
        .as_ref()
        .iter()
        .take(8)
        .fold(0, |key, byte| key << 8 | u64::from(*byte));
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(key)));
}

fn derive(private_key: &[u8], label: &[u8]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, private_key), label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_differ_by_purpose_plane_and_broker() {
        let mut tags = Vec::new();
        for key in [b"one", b"two"] {
            for plane in [Plane::Client, Plane::Peer] {
                tags.extend(labels(plane).map(|label| derive(key, label).as_ref().to_vec()));
            }
        }
        let again = derive(b"one", labels(Plane::Client)[0]);
        assert_eq!(tags[0], again.as_ref());
        tags.sort();
        tags.dedup();
        assert_eq!(tags.len(), 8);
    }
}
