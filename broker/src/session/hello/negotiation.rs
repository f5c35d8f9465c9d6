//! Negotiates version, features, frame kinds and batch size from a client's Hello. No I/O.

use quorate_protocol::{
    Bounded, ErrorCode, Hello, HelloReject, Kind, OLDEST_RELEASE, PROTOCOL_VERSION,
    REQUIRED_FEATURES, Text,
};

/// The smallest `max_frame` that a client may state, in bytes.
const BATCH_BYTES_MIN: u32 = 64 * 1024;
/// Each frame kind of this broker, with the newest version it knows.
const KINDS: [(Kind, u16); 26] = [
    (Kind::HELLO, 1),
    (Kind::HELLO_ACK, 1),
    (Kind::HELLO_REJECT, 1),
    (Kind::REQUEST, 1),
    (Kind::REPLY, 2),
    (Kind::PING, 1),
    (Kind::PONG, 1),
    (Kind::TOPOLOGY_UPDATE, 1),
    (Kind::GO_AWAY, 1),
    (Kind::STREAM_OPEN, 1),
    (Kind::STREAM_ACCEPT, 1),
    (Kind::STREAM_REJECT, 1),
    (Kind::PUBLISH, 1),
    (Kind::ACKS, 1),
    (Kind::NACK, 1),
    (Kind::REWIND, 1),
    (Kind::CREDIT, 1),
    (Kind::RECORDS, 1),
    (Kind::PROGRESS, 1),
    (Kind::GAP, 1),
    (Kind::AUDIENCE, 1),
    (Kind::FILTER, 1),
    (Kind::MARK_TIMES, 1),
    (Kind::TIME_MARK, 1),
    (Kind::END, 1),
    (Kind::READ_END, 1),
];

/// What both sides have agreed on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Agreement {
    /// The protocol version.
    pub(super) version: u16,
    /// The features that both sides have.
    pub(super) features: u64,
    /// The frame kinds that both sides have, with the older of their two versions.
    pub(super) kinds: Bounded<(Kind, u16), 128>,
    /// The largest batch that either side may send, in bytes.
    pub(super) batch_bytes_max: u32,
}

/// This broker's side of the negotiation.
#[derive(Debug, Clone, Copy)]
pub(super) struct BrokerOffer<'a> {
    /// The name of the cluster.
    pub(super) cluster: &'a str,
    /// The features of this broker, as a bit set.
    pub(super) features: u64,
    /// The largest batch that this broker accepts, in bytes.
    pub(super) batch_bytes_max: u32,
}

/// Negotiates with a client, or refuses it.
pub(super) fn negotiate(hello: &Hello, own: BrokerOffer<'_>) -> Result<Agreement, HelloReject> {
    let (oldest, newest) = (hello.min_version, hello.max_version);
    if !(oldest..=newest).contains(&PROTOCOL_VERSION) {
        let text = format!(
            "this broker speaks protocol version {PROTOCOL_VERSION}, the client {oldest} to {newest}"
        );
        return Err(reject(ErrorCode::UNSUPPORTED_VERSION, &text));
    }
    if hello.features & REQUIRED_FEATURES != REQUIRED_FEATURES {
        let text = format!(
            "the client is older than version {OLDEST_RELEASE}: upgrade its library or command to \
             {OLDEST_RELEASE} or later"
        );
        return Err(reject(ErrorCode::UNSUPPORTED_VERSION, &text));
    }
    if let Some(wanted) = hello
        .cluster
        .as_ref()
        .filter(|name| name.as_str() != own.cluster)
    {
        let wanted = wanted.as_str().escape_debug();
        let text = format!(
            "this broker belongs to cluster `{}`, not to `{wanted}`",
            own.cluster
        );
        return Err(reject(ErrorCode::WRONG_CLUSTER, &text));
    }
    if hello.max_frame < BATCH_BYTES_MIN {
        let text = format!("max_frame must be at least {BATCH_BYTES_MIN}");
        return Err(reject(ErrorCode::INVALID_ARGUMENT, &text));
    }
    let common = KINDS.iter().filter_map(|(kind, own)| {
        let (_, peer) = hello.kinds.iter().find(|(peer, _)| peer == kind)?;
        Some((*kind, *peer.min(own)))
    });
    Ok(Agreement {
        version: PROTOCOL_VERSION,
        features: hello.features & own.features,
        kinds: Bounded::clipped(common),
        batch_bytes_max: hello.max_frame.min(own.batch_bytes_max),
    })
}

/// A HelloReject. All versions of the protocol can read it.
pub(super) fn reject(code: ErrorCode, text: &str) -> HelloReject {
    HelloReject {
        code,
        min_version: PROTOCOL_VERSION,
        max_version: PROTOCOL_VERSION,
        retry_after_ms: 0,
        text: Text::clipped(text),
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{FEATURE_CERTIFICATES, FEATURE_CLUSTER_ID, InstanceId};

    use super::*;

    const OWN: BrokerOffer<'_> = BrokerOffer {
        cluster: "prod",
        features: REQUIRED_FEATURES | FEATURE_CLUSTER_ID,
        batch_bytes_max: 1 << 20,
    };

    fn hello() -> Hello {
        Hello {
            min_version: 1,
            max_version: 1,
            features: REQUIRED_FEATURES | FEATURE_CERTIFICATES,
            sdk: Text::clipped("test"),
            client_name: Text::clipped("test"),
            instance_id: InstanceId::new(1),
            cluster: None,
            max_frame: 1 << 21,
            kinds: Bounded::clipped([(Kind::PUBLISH, 3), (Kind::GREASE, 1), (Kind::ACKS, 1)]),
        }
    }

    fn refusal(hello: &Hello) -> ErrorCode {
        negotiate(hello, OWN).expect_err("a refusal").code
    }

    #[test]
    fn older_version_of_each_common_kind_is_chosen() {
        let agreed = negotiate(&hello(), OWN).expect("agreement");
        assert_eq!(agreed.kinds.to_vec(), [(Kind::PUBLISH, 1), (Kind::ACKS, 1)]);
        assert_eq!(agreed.features, REQUIRED_FEATURES);
        assert_eq!(agreed.batch_bytes_max, 1 << 20);
    }

    #[test]
    fn version_range_without_ours_is_refused() {
        for (min_version, max_version) in [(2, 9), (0, 0), (2, 1)] {
            let hello = Hello {
                min_version,
                max_version,
                ..hello()
            };
            assert_eq!(refusal(&hello), ErrorCode::UNSUPPORTED_VERSION);
        }
        let newer = Hello {
            min_version: 1,
            max_version: 9,
            ..hello()
        };
        assert!(negotiate(&newer, OWN).is_ok());
    }

    #[test]
    fn client_that_lacks_a_required_feature_is_told_to_upgrade() {
        let bits = (0..u64::BITS).map(|position| 1 << position);
        for bit in bits.filter(|bit| REQUIRED_FEATURES & bit != 0) {
            let older = Hello {
                features: !bit,
                ..hello()
            };

            let refusal = negotiate(&older, OWN).expect_err("a refusal");

            assert_eq!(refusal.code, ErrorCode::UNSUPPORTED_VERSION);
            assert!(refusal.text.as_str().contains("upgrade its library"));
        }
    }

    #[test]
    fn client_of_another_cluster_is_refused() {
        let hello = Hello {
            cluster: Some(Text::clipped("te\u{1b}st")),
            ..hello()
        };
        let refusal = negotiate(&hello, OWN).expect_err("a refusal");
        assert_eq!(refusal.code, ErrorCode::WRONG_CLUSTER);
        assert!(!refusal.text.as_str().contains('\u{1b}'));
    }

    #[test]
    fn tiny_frame_limit_is_refused() {
        assert_eq!(
            refusal(&Hello {
                max_frame: 10,
                ..hello()
            }),
            ErrorCode::INVALID_ARGUMENT
        );
    }
}
