//! Invalid frames of a broken broker end only its own connection.

use quorate_broker::peers::{Channel, Lane};
use quorate_protocol::{
    BrokerId, Envelope, ErrorCode, Flags, FrameHeader, Kind, LaneOpen, Message, Ping,
};

use crate::peers::world::{Cluster, Node, noise, numbered};

fn frame(kind: Kind, body: &[u8]) -> Vec<u8> {
    let header = FrameHeader {
        body_len: u32::try_from(body.len()).unwrap(),
        kind,
        flags: Flags::CRITICAL,
        version: 1,
    };
    [&header.encode()[..], body].concat()
}

fn lane(lane: u8) -> Vec<u8> {
    LaneOpen { lane }.to_frame().to_vec()
}

fn envelope(channel: u8) -> Vec<u8> {
    let messages = vec![numbered(1), numbered(2)];
    Envelope { channel, messages }.encode().concat()
}

/// Two healthy brokers, 1 and 3. Broker 2 is the broken one.
struct Healthy {
    cluster: Cluster,
    one: Node,
    three: Node,
}

impl Healthy {
    async fn start() -> Self {
        let cluster = Cluster::of(3);
        let (one, three) = (cluster.start(1), cluster.start(3));
        one.wait_until_up(3).await;
        three.wait_until_up(1).await;
        Self {
            cluster,
            one,
            three,
        }
    }

    /// Sends these bytes on a new stream of broker 2, and returns how its connection is closed.
    /// Then checks that the healthy brokers still have their connection.
    async fn end_of(&self, stream: &[u8], finish: bool) -> (ErrorCode, String) {
        let raw = self.cluster.raw_greeted(2, 1).await;
        let mut stream = raw.open(stream).await;
        if finish {
            // Fails if the other side has already closed the connection.
            drop(stream.finish());
        }
        let end = raw.closed().await;
        let before = self.one.metadata.count();
        let send = |node: &Node, to: u16| {
            let (to, lane) = (BrokerId::new(to), Lane::Urgent);
            node.peers
                .send(to, Channel::METADATA, lane, vec![numbered(3)]);
        };
        send(&self.three, 1);
        let delivered = self.one.metadata.wait_for(before + 1).await;
        assert_eq!(delivered.last().unwrap().0, BrokerId::new(3));
        assert_eq!(
            self.one
                .metadata
                .lost
                .load(std::sync::atomic::Ordering::SeqCst),
            self.lost()
        );
        end
    }

    /// Messages that the healthy brokers have lost. None goes to broker 2, which cannot be dialled.
    fn lost(&self) -> u32 {
        0
    }
}

#[quorate_tests::test]
async fn oversized_frame_ends_its_connection_unread() {
    let healthy = Healthy::start().await;
    for len in [8 * 1024 * 1024 + 64 * 1024 + 1 + 4, u32::MAX] {
        let mut bytes = frame(Kind::ENVELOPE, &[]);
        bytes[..4].copy_from_slice(&len.to_le_bytes());
        let end = healthy.end_of(&[lane(1), bytes].concat(), false).await;
        assert_eq!(end.0, ErrorCode::FRAME_TOO_LARGE);
    }
}

#[quorate_tests::test]
async fn truncated_envelope_ends_its_connection() {
    let healthy = Healthy::start().await;
    let whole = envelope(0);
    for cut in [3, 8, 20, whole.len() - 1] {
        let bytes = [&lane(1)[..], &whole[..cut]].concat();
        assert_eq!(
            healthy.end_of(&bytes, true).await.0,
            ErrorCode::MALFORMED,
            "{cut}"
        );
    }
    // A complete frame with an incomplete envelope.
    let bytes = [lane(1), frame(Kind::ENVELOPE, &whole[8..whole.len() - 1])].concat();
    assert_eq!(healthy.end_of(&bytes, false).await.0, ErrorCode::MALFORMED);
}

#[quorate_tests::test]
async fn random_bytes_end_their_connection_undelivered() {
    let healthy = Healthy::start().await;
    for seed in 1..6 {
        let body = noise(seed, 3_000);
        for bytes in [
            frame(Kind::ENVELOPE, &body),
            frame(Kind::LANE_OPEN, &body),
            body.to_vec(),
        ] {
            let (code, text) = healthy.end_of(&[lane(0), bytes].concat(), true).await;
            assert_eq!(code.get() >> 8, 4, "{code} {text}");
        }
    }
    let delivered = healthy.one.metadata.wait_for(0).await;
    assert!(delivered.iter().all(|(from, _)| *from == BrokerId::new(3)));
    assert_eq!(healthy.one.partitions.count(), 0);
}

#[quorate_tests::test]
async fn unexpected_frame_ends_its_connection() {
    let healthy = Healthy::start().await;
    let ping = Ping { nonce: 1 }.to_frame().to_vec();
    for (stream, code) in [
        (vec![envelope(0)], ErrorCode::PROTOCOL_VIOLATION),
        (vec![lane(3)], ErrorCode::PROTOCOL_VIOLATION),
        (vec![lane(1), lane(1)], ErrorCode::PROTOCOL_VIOLATION),
        (vec![lane(1), ping], ErrorCode::PROTOCOL_VIOLATION),
        // A lane of one channel with messages of another channel, or of an unknown one.
        (vec![lane(1), envelope(1)], ErrorCode::PROTOCOL_VIOLATION),
        (vec![lane(2), envelope(0)], ErrorCode::PROTOCOL_VIOLATION),
        (vec![lane(0), envelope(2)], ErrorCode::PROTOCOL_VIOLATION),
    ] {
        let end = healthy.end_of(&stream.concat(), false).await;
        assert_eq!(end.0, code, "{end:?} {stream:?}");
    }
}

#[quorate_tests::test]
async fn control_stream_accepts_only_requests() {
    let cluster = Cluster::of(2);
    let _node = cluster.start(1);
    for bytes in [lane(0), envelope(0), frame(Kind::REQUEST, &noise(3, 60))] {
        let mut raw = cluster.raw_greeted(2, 1).await;
        raw.send.write_all(&bytes).await.unwrap();
        let (code, text) = raw.closed().await;
        assert_eq!(code.get() >> 8, 4, "{code} {text}");
    }
}

#[quorate_tests::test]
async fn first_frame_must_be_a_small_peer_hello() {
    let cluster = Cluster::of(2);
    let _node = cluster.start(1);
    for (bytes, code) in [
        (
            frame(Kind::PEER_HELLO, &[0; 5_000]),
            ErrorCode::FRAME_TOO_LARGE,
        ),
        (frame(Kind::PEER_HELLO, b"QRT1"), ErrorCode::MALFORMED),
        (frame(Kind::HELLO, b"QRTP"), ErrorCode::PROTOCOL_VIOLATION),
        (lane(0), ErrorCode::PROTOCOL_VIOLATION),
    ] {
        let mut raw = cluster.raw(2, 1).await;
        raw.send.write_all(&bytes).await.unwrap();
        assert_eq!(raw.closed().await.0, code);
    }
}

#[quorate_tests::test]
async fn peer_has_one_stream_before_its_hello_and_four_after() {
    let cluster = Cluster::of(2);
    let _node = cluster.start(1);
    let raw = cluster.raw_greeted(2, 1).await;
    let mut streams = Vec::new();
    for number in 0..3 {
        streams.push(raw.open(&lane(number)).await);
    }
    let second = raw.client.connection.open_bi();
    let wait = std::time::Duration::from_millis(200);
    assert!(tokio::time::timeout(wait, second).await.is_err());
    let raw = cluster.raw(2, 1).await;
    let second = raw.client.connection.open_bi();
    assert!(tokio::time::timeout(wait, second).await.is_err());
}
