//! The greeting, the application-level handshake between brokers: `PeerHello`, its acknowledgement,
//! and the checks of both. No I/O.

use std::ops::RangeInclusive;

use quorate_protocol::{
    Bounded, BrokerId, ErrorCode, HelloReject, HybridTime, Kind, OLDEST_RELEASE, PROTOCOL_VERSION,
    PeerHello, PeerHelloAck, PeerPurpose, PeerStarts, STARTS_FEATURE, Text,
};

use crate::peers::process_history::Rejection;
use crate::peers::settings::Config;

/// The newest version of each frame kind that brokers exchange.
const KINDS: [(Kind, u16); 16] = [
    (Kind::PEER_HELLO, 1),
    (Kind::PEER_HELLO_ACK, 1),
    (Kind::PEER_STARTS, 1),
    (Kind::HELLO_REJECT, 1),
    (Kind::REQUEST, 1),
    (Kind::REPLY, 1),
    (Kind::LANE_OPEN, 1),
    (Kind::ENVELOPE, 1),
    (Kind::BROKER_HEARTBEAT, 1),
    (Kind::BROKER_HEARTBEAT_REPLY, 1),
    (Kind::SNAPSHOT_OPEN, 1),
    (Kind::SNAPSHOT_MANIFEST, 1),
    (Kind::SNAPSHOT_RESUME, 1),
    (Kind::SNAPSHOT_CHUNK, 1),
    (Kind::SNAPSHOT_DONE, 1),
    (Kind::PING, 1),
];

/// The feature levels at which a broker can work: from that of its cluster to the newest one that
/// it supports.
pub(crate) type Levels = RangeInclusive<u16>;

/// The greeting of this broker to the one it dialled.
pub(crate) fn hello(
    config: &Config,
    levels: &Levels,
    expects: BrokerId,
    purpose: PeerPurpose,
    now: HybridTime,
) -> PeerHello {
    PeerHello {
        min_version: PROTOCOL_VERSION,
        max_version: PROTOCOL_VERSION,
        features: STARTS_FEATURE,
        kinds: Bounded::clipped(KINDS),
        cluster: Text::clipped(&config.cluster),
        broker: config.me,
        storage: config.storage,
        incarnation: config.starts.current().id,
        starts: config.starts.current().number,
        expects,
        purpose,
        feature_level_min: *levels.start(),
        feature_level_max: *levels.end(),
        now,
    }
}

/// Checks that a greeting is meant for this broker and its cluster, and that the versions overlap.
pub(crate) fn check(config: &Config, levels: &Levels, hello: &PeerHello) -> Result<(), Rejection> {
    let oldest = hello.min_version;
    let newest = hello.max_version;
    if !(oldest..=newest).contains(&PROTOCOL_VERSION) {
        let text = format!(
            "broker {} speaks protocol version {PROTOCOL_VERSION}, broker {} {oldest} to {newest}",
            config.me, hello.broker
        );
        return refuse(ErrorCode::UNSUPPORTED_VERSION, text);
    }
    if hello.cluster.as_str() != config.cluster {
        let foreign = hello.cluster.as_str().escape_debug();
        let text = format!(
            "this is cluster `{}`, broker {} belongs to `{foreign}`",
            config.cluster, hello.broker
        );
        return refuse(ErrorCode::WRONG_CLUSTER, text);
    }
    if hello.expects != config.me {
        let text = format!("this is broker {}, not broker {}", config.me, hello.expects);
        return refuse(ErrorCode::NOT_MEMBER, text);
    }
    if ![PeerPurpose::RAFT, PeerPurpose::SNAPSHOT].contains(&hello.purpose) {
        let text = format!("unknown connection purpose {:?}", hello.purpose);
        return refuse(ErrorCode::UNSUPPORTED_VERSION, text);
    }
    let theirs = hello.feature_level_min..=hello.feature_level_max;
    check_levels(
        config.oldest_level,
        (config.me, levels),
        (hello.broker, &theirs),
    )
}

/// Checks that the dialled broker is the expected one, and that the versions overlap.
pub(crate) fn check_ack(
    config: &Config,
    levels: &Levels,
    expected: BrokerId,
    ack: &PeerHelloAck,
) -> Result<(), Rejection> {
    if ack.broker != expected {
        let text = format!(
            "broker {} answered instead of broker {expected}",
            ack.broker
        );
        return refuse(ErrorCode::NOT_MEMBER, text);
    }
    if ack.version != PROTOCOL_VERSION {
        let text = format!("broker {expected} chose protocol version {}", ack.version);
        return refuse(ErrorCode::UNSUPPORTED_VERSION, text);
    }
    let theirs = ack.feature_level_min..=ack.feature_level_max;
    check_levels(
        config.oldest_level,
        (config.me, levels),
        (ack.broker, &theirs),
    )
}

/// The acknowledgement that accepts a greeting, with the frame versions that both brokers know.
pub(crate) fn ack(
    config: &Config,
    levels: &Levels,
    hello: &PeerHello,
    now: HybridTime,
) -> PeerHelloAck {
    let common = KINDS.iter().filter_map(|(kind, own)| {
        let (_, theirs) = hello.kinds.iter().find(|(theirs, _)| theirs == kind)?;
        Some((*kind, *theirs.min(own)))
    });
    PeerHelloAck {
        version: PROTOCOL_VERSION,
        features: STARTS_FEATURE,
        kinds: Bounded::clipped(common),
        broker: config.me,
        storage: config.storage,
        incarnation: config.starts.current().id,
        feature_level_min: *levels.start(),
        feature_level_max: *levels.end(),
        now,
    }
}

/// The rejection as a frame that every version of the protocol can read.
pub(crate) fn reject(rejection: &Rejection) -> HelloReject {
    HelloReject {
        code: rejection.code,
        min_version: PROTOCOL_VERSION,
        max_version: PROTOCOL_VERSION,
        retry_after_ms: 0,
        text: Text::clipped(&rejection.text),
    }
}

/// The start history of this broker's data directory.
pub(crate) fn starts(config: &Config) -> PeerStarts {
    PeerStarts {
        last: config.starts.current().number,
        ids: Bounded::clipped(config.starts.ids().iter().copied()),
    }
}

/// Checks that there is a feature level at which both brokers can work.
fn check_levels(
    oldest: u16,
    one: (BrokerId, &Levels),
    other: (BrokerId, &Levels),
) -> Result<(), Rejection> {
    for ((ahead, cluster), (behind, supported)) in [(one, other), (other, one)] {
        let (level, newest) = (*cluster.start(), *supported.end());
        let text = if level > newest {
            format!(
                "the cluster of broker {ahead} has feature level {level}, broker {behind} supports at most \
                 {newest}: install the version of broker {ahead} on it"
            )
        } else if newest < oldest {
            format!(
                "broker {behind} runs a version before {OLDEST_RELEASE}: go back on broker {ahead} and upgrade all \
                 to {OLDEST_RELEASE} first; or stop all brokers and start each with the version of broker {ahead}, \
                 which cannot be undone"
            )
        } else {
            continue;
        };
        return refuse(ErrorCode::UNSUPPORTED_VERSION, text);
    }
    Ok(())
}

const fn refuse(code: ErrorCode, text: String) -> Result<(), Rejection> {
    Err(Rejection { code, text })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_protocol::StorageId;
    use quorate_storage::StartHistory;

    use super::*;
    use crate::peers::settings::Timings;

    fn config(me: u16, cluster: &str) -> Config {
        Config {
            cluster: cluster.to_owned(),
            me: BrokerId::new(me),
            name: format!("b{me}"),
            storage: StorageId::new(u128::from(me)),
            starts: StartHistory::new(1, vec![1]).unwrap(),
            feature_levels: 10..=11,
            oldest_level: 10,
            members: Vec::new(),
            addresses: BTreeMap::new(),
            timings: Timings::default(),
        }
    }

    fn greeting(cluster: &str, expects: u16) -> PeerHello {
        let expects = BrokerId::new(expects);
        hello(
            &config(2, cluster),
            &(10..=11),
            expects,
            PeerPurpose::RAFT,
            HybridTime::new(0),
        )
    }

    fn code(hello: &PeerHello) -> Option<ErrorCode> {
        check(&config(1, "prod"), &(10..=11), hello)
            .err()
            .map(|rejection| rejection.code)
    }

    #[test]
    fn greeting_is_refused_when_cluster_broker_or_version_differ() {
        assert_eq!(code(&greeting("prod", 1)), None);
        assert_eq!(code(&greeting("test", 1)), Some(ErrorCode::WRONG_CLUSTER));
        assert_eq!(code(&greeting("prod", 3)), Some(ErrorCode::NOT_MEMBER));
        let good = greeting("prod", 1);
        for other in [
            PeerHello {
                min_version: 2,
                max_version: 9,
                ..good.clone()
            },
            PeerHello {
                feature_level_min: 12,
                feature_level_max: 13,
                ..good.clone()
            },
            PeerHello {
                purpose: PeerPurpose::new(99),
                ..good
            },
        ] {
            assert_eq!(code(&other), Some(ErrorCode::UNSUPPORTED_VERSION));
        }
    }

    #[test]
    fn ack_is_refused_when_broker_or_version_differ() {
        let own = config(2, "prod");
        let levels = 9..=10;
        let check = |id, ack: &PeerHelloAck| check_ack(&own, &levels, BrokerId::new(id), ack);
        let good = ack(
            &config(1, "prod"),
            &levels,
            &greeting("prod", 1),
            HybridTime::new(0),
        );
        assert_eq!(check(1, &good), Ok(()));
        let rejection = check(3, &good).unwrap_err();
        assert_eq!(rejection.code, ErrorCode::NOT_MEMBER);
        let newer = PeerHelloAck { version: 2, ..good };
        let rejection = check(1, &newer).unwrap_err();
        assert_eq!(rejection.code, ErrorCode::UNSUPPORTED_VERSION);
    }

    #[test]
    fn ack_lists_only_frame_kinds_that_both_brokers_know() {
        let mut hello = greeting("prod", 1);
        hello.kinds = Bounded::clipped([(Kind::ENVELOPE, 7), (Kind::GREASE, 1)]);
        let ack = ack(&config(1, "prod"), &(10..=11), &hello, HybridTime::new(0));
        assert_eq!(ack.kinds.into_vec(), [(Kind::ENVELOPE, 1)]);
    }

    /// Why a broker with these levels refuses one whose newest level is `newest`.
    fn refusal(levels: &Levels, newest: u16) -> Option<String> {
        let older = PeerHello {
            feature_level_min: 1,
            feature_level_max: newest,
            ..greeting("prod", 1)
        };
        let checked = check(&config(1, "prod"), levels, &older);
        checked.err().map(|rejection| rejection.text)
    }

    #[test]
    fn broker_of_the_last_release_is_accepted_until_the_level_rises() {
        assert_eq!(refusal(&(10..=11), 10), None);
        let text = refusal(&(11..=11), 10).unwrap();
        let help = "broker 2 supports at most 10: install the version of broker 1 on it";
        assert!(text.ends_with(help), "{text}");
    }

    #[test]
    fn older_broker_is_refused_with_both_ways_to_upgrade() {
        for newest in 1..10 {
            let text = refusal(&(newest..=11), newest).unwrap();
            assert!(text.starts_with("broker 2 runs a version before 0.10: go back on broker 1"));
            assert!(
                text.contains("to 0.10 first; or stop all brokers"),
                "{text}"
            );

            let raised = refusal(&(10..=11), newest).unwrap();
            assert!(
                raised.ends_with("install the version of broker 1 on it"),
                "{raised}"
            );
        }
    }
}
