//! Snapshot transfers, which have their own connection.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_broker::peers::{BoxFuture, Channel, SnapshotServer, Timings};
use quorate_broker::transport::{FrameReceiver, FrameSender};
use quorate_protocol::{BrokerId, ErrorCode, Flags, FrameHeader, Kind, Message, SnapshotDone};
use quorate_tests::eventually;
use tokio::sync::Notify;

use crate::peers::world::{Cluster, Node, Setup, noise};

const CHUNK: usize = 1024 * 1024;
const CHUNKS: u64 = 24;

/// Sends the same chunks for every request.
#[derive(Debug, Default)]
struct Server {
    ended: Arc<Notify>,
}

/// Computing each body would hold up the test's only thread, while a stream has just 5 s for its
/// first frame.
fn body(number: u64) -> Bytes {
    static NOISE: LazyLock<Bytes> = LazyLock::new(|| noise(1, CHUNK + usize::from(u8::MAX)));
    let start = usize::try_from(number).unwrap();
    NOISE.slice(start..start + CHUNK)
}

fn chunk(number: u64) -> Bytes {
    let header = FrameHeader {
        body_len: u32::try_from(CHUNK).unwrap(),
        kind: Kind::SNAPSHOT_CHUNK,
        flags: Flags::CRITICAL,
        version: 1,
    };
    [&header.encode()[..], &body(number)].concat().into()
}

impl SnapshotServer for Server {
    fn serve(
        &self,
        from: BrokerId,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> BoxFuture<()> {
        assert_eq!(from, BrokerId::new(1));
        let ended = self.ended.clone();
        Box::pin(async move {
            assert!(receiver.next().await.unwrap().is_some());
            for number in 0..CHUNKS {
                if sender.send(chunk(number)).await.is_err() {
                    break;
                }
            }
            drop(sender.finish());
            drop(sender.stopped().await);
            ended.notify_one();
        })
    }
}

/// Opens a transfer from the broker `from`, and sends the request.
async fn request(node: &Node, from: BrokerId) -> (FrameSender, FrameReceiver) {
    let opened = node.peers.open_snapshot(from, Channel::PARTITIONS).await;
    let (mut sender, receiver) = opened.unwrap();
    let frame = SnapshotDone { bytes: 0 }.to_frame();
    sender.send(frame).await.unwrap();
    (sender, receiver)
}

async fn receive(receiver: &mut FrameReceiver) {
    for number in 0..CHUNKS {
        let frame = receiver.next().await.unwrap().unwrap();
        assert_eq!(frame.body, body(number), "chunk {number}");
    }
    assert!(receiver.next().await.unwrap().is_none());
}

#[quorate_tests::test]
async fn transfer_completes_while_other_streams_are_unread() {
    let cluster = Cluster::of(2);
    let (one, two) = (cluster.start(1), cluster.start(2));
    let server = Server::default();
    let ended = server.ended.clone();
    two.peers
        .serve_snapshots(Channel::PARTITIONS, Arc::new(server));
    let mut streams = Vec::new();
    for _ in 0..3 {
        streams.push(request(&one, two.id).await);
    }
    let (_, last) = streams.last_mut().unwrap();
    receive(last).await;
    streams.pop();
    ended.notified().await;
    one.wait_until_up(2).await;
}

#[quorate_tests::test]
async fn idle_connection_is_closed_but_not_during_a_transfer() {
    let cluster = Cluster::of(2);
    let timings = Timings {
        suspect: Duration::from_millis(40),
        snapshot_idle: Duration::from_millis(50),
        ..Timings::default()
    };
    let one = cluster.start_as(
        1,
        Setup {
            timings,
            ..Setup::of(1)
        },
    );
    let two = cluster.start(2);
    two.peers
        .serve_snapshots(Channel::PARTITIONS, Arc::new(Server::default()));
    let (sender, mut receiver) = request(&one, two.id).await;
    let idle = Duration::from_millis(300);
    tokio::time::timeout(idle, std::future::pending::<()>())
        .await
        .unwrap_err();
    receive(&mut receiver).await;
    let busy = two.tracker.len();
    drop((sender, receiver));
    eventually("the end of the task", async || {
        (two.tracker.len() < busy).then_some(())
    })
    .await;
    // The next transfer opens a new connection.
    let (_sender, mut receiver) = request(&one, two.id).await;
    receive(&mut receiver).await;
}

#[quorate_tests::test]
async fn unreachable_or_refusing_peer_returns_an_error() {
    let cluster = Cluster::of(3);
    let timings = Timings {
        dial: Duration::from_millis(200),
        ..Timings::default()
    };
    let one = cluster.start_as(
        1,
        Setup {
            timings,
            ..Setup::of(1)
        },
    );
    let refusal = async |id| {
        let opening = one
            .peers
            .open_snapshot(BrokerId::new(id), Channel::PARTITIONS);
        opening.await.unwrap_err()
    };
    let error = refusal(2).await;
    assert_eq!((error.code, error.sent), (ErrorCode::TIMEOUT, false));
    let members = Some(cluster.members(&[2, 3]));
    let _three = cluster.start_as(
        3,
        Setup {
            members,
            ..Setup::of(3)
        },
    );
    assert_eq!(refusal(3).await.code, ErrorCode::NOT_MEMBER);
    assert_eq!(refusal(9).await.code, ErrorCode::NOT_MEMBER);
}

#[quorate_tests::test]
async fn broker_without_snapshots_resets_the_stream() {
    let cluster = Cluster::of(2);
    let (one, two) = (cluster.start(1), cluster.start(2));
    let (_sender, mut receiver) = request(&one, two.id).await;
    let error = receiver.next().await.unwrap_err();
    assert_eq!(error.code(), ErrorCode::LEADER_NOT_READY);
}

#[quorate_tests::test]
async fn each_channel_has_its_own_snapshot_server() {
    let cluster = Cluster::of(2);
    let (one, two) = (cluster.start(1), cluster.start(2));
    two.peers
        .serve_snapshots(Channel::METADATA, Arc::new(Server::default()));
    for (channel, served) in [(Channel::PARTITIONS, false), (Channel::METADATA, true)] {
        let opened = one.peers.open_snapshot(two.id, channel).await;
        let (mut sender, mut receiver) = opened.unwrap();
        let asked = sender.send(SnapshotDone { bytes: 0 }.to_frame()).await;
        let first = receiver.next().await;
        assert_eq!(matches!(first, Ok(Some(_))), served, "{asked:?} {first:?}");
    }
}
