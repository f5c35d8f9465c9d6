//! Peers that start, stop and restart, and the state that other brokers see.

use std::sync::Arc;
use std::time::Duration;

use quorate_broker::peers::{Channel, Lane, Reach, Timings};
use quorate_protocol::{BrokerId, Message};
use quorate_tests::{PATIENCE, eventually};
use tokio::sync::oneshot;

use crate::peers::world::{Cluster, Setup, ack, number, numbered, starts};

#[quorate_tests::test]
async fn restarted_peer_is_connected_in_both_directions() {
    let cluster = Cluster::of(2);
    let one = cluster.start(1);
    let mut two = cluster.start(2);
    for starts in 2..6 {
        one.wait_until_up(2).await;
        two.wait_until_up(1).await;
        let before = (one.metadata.count(), starts);
        one.peers.send(
            two.id,
            Channel::METADATA,
            Lane::Append,
            vec![numbered(starts)],
        );
        two.peers.send(
            one.id,
            Channel::METADATA,
            Lane::Append,
            vec![numbered(starts)],
        );
        let delivered = two.metadata.wait_for(1).await;
        assert_eq!(number(&delivered[0].1), starts);
        one.metadata.wait_for(before.0 + 1).await;
        two.end().await;
        one.wait_for(2, |state| state.state != Reach::Up).await;
        let again = Setup {
            incarnation: starts * 1_000,
            starts,
            ..Setup::of(2)
        };
        two = cluster.start_as(2, again);
    }
}

#[quorate_tests::test]
async fn killed_peer_is_down_and_reconnects_when_it_dials() {
    let cluster = Cluster::of(2);
    let timings = Timings {
        probe: Duration::from_millis(50),
        suspect: Duration::from_millis(500),
        down: Duration::from_secs(2),
        // Broker 1 does not dial again by itself during the test.
        retry_min: 2 * PATIENCE,
        retry_max: 2 * PATIENCE,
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
    one.wait_until_up(2).await;
    two.end().await;
    one.wait_for(2, |state| state.state == Reach::Suspect).await;
    one.wait_for(2, |state| state.state == Reach::Down).await;
    let two = cluster.start_as(
        2,
        Setup {
            incarnation: 9,
            starts: 2,
            ..Setup::of(2)
        },
    );
    one.wait_until_up(2).await;
    two.wait_until_up(1).await;
}

#[quorate_tests::test]
async fn restarted_peer_replaces_dead_connections_at_once() {
    let cluster = Arc::new(Cluster::of(2));
    let never = 2 * PATIENCE;
    // Only the PeerHello of the new process shows that the old one is dead.
    let timings = Timings {
        probe: never,
        suspect: never,
        down: never,
        retry_min: never / 2,
        retry_max: never,
        ..Timings::default()
    };
    let one = cluster.start_as(
        1,
        Setup {
            timings,
            ..Setup::of(1)
        },
    );
    let (kill, killed) = oneshot::channel::<()>();
    let (there, cluster_there) = (oneshot::channel(), cluster.clone());
    let (up, is_up) = there;
    let process = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let two = cluster_there.start(2);
            two.wait_until_up(1).await;
            up.send(()).unwrap();
            killed.await.unwrap();
        });
    });
    is_up.await.unwrap();
    one.wait_until_up(2).await;
    kill.send(()).unwrap();
    process.join().unwrap();
    let again = Setup {
        incarnation: 9,
        starts: 2,
        ..Setup::of(2)
    };
    let two = cluster.start_as(2, again);
    two.wait_until_up(1).await;
    one.wait_until_up(2).await;
    let send = |message| {
        one.peers
            .send(two.id, Channel::METADATA, Lane::Append, vec![message]);
    };
    // Messages on the old connection may be lost until it is replaced.
    eventually("a delivered message", async || {
        send(numbered(1));
        (two.metadata.count() > 0).then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn peer_that_does_not_answer_is_down() {
    let cluster = Cluster::of(2);
    let timings = Timings {
        probe: Duration::from_millis(20),
        suspect: Duration::from_millis(100),
        down: Duration::from_millis(300),
        ..Timings::default()
    };
    let one = cluster.start_as(
        1,
        Setup {
            timings,
            ..Setup::of(1)
        },
    );
    let mute = cluster.server(2, &cluster.identity("spiffe://prod/broker/b2"));
    let connection = mute.accept().await.unwrap().await.unwrap();
    let (mut send, mut receive) = connection.accept_bi().await.unwrap();
    let mut some = [0; 100];
    receive.read(&mut some).await.unwrap();
    send.write_all(&ack(2).to_frame()).await.unwrap();
    send.write_all(&starts(1, ack(2).incarnation).to_frame())
        .await
        .unwrap();
    one.wait_for(2, |state| state.state == Reach::Up).await;
    one.wait_for(2, |state| state.state == Reach::Suspect).await;
    let state = one.wait_for(2, |state| state.state == Reach::Down).await;
    assert_eq!(state.refused, None);
}

#[quorate_tests::test]
async fn clock_offset_of_a_peer_is_measured_within_its_error() {
    let cluster = Cluster::of(2);
    let shift_us = -3_600_000_000;
    let one = cluster.start(1);
    let _two = cluster.start_as(
        2,
        Setup {
            clock_shift_us: shift_us,
            ..Setup::of(2)
        },
    );
    one.wait_until_up(2).await;
    let state = eventually("the peer's clock", async || {
        let state = one.peers.states().borrow()[&BrokerId::new(2)].clone();
        (state.clock_error_us < u64::MAX).then_some(state)
    })
    .await;
    assert!(
        state.clock_offset_us.abs_diff(shift_us) <= state.clock_error_us + 1_000,
        "{state:?}"
    );
    assert!(state.rtt > Duration::ZERO);
}

#[quorate_tests::test]
async fn removed_peer_is_disconnected_and_leaves_no_task() {
    let cluster = Cluster::of(2);
    let one = cluster.start(1);
    let two = cluster.start(2);
    two.wait_until_up(1).await;
    one.wait_until_up(2).await;
    one.peers.set_members(cluster.members(&[1]));
    assert!(one.peers.states().borrow().is_empty());
    let text = two.refusal(1).await;
    assert!(text.contains("was removed from this cluster"), "{text}");
    let alone = one.tracker.len();
    for _ in 0..10 {
        one.peers.set_members(cluster.members(&[1, 2]));
        one.wait_until_up(2).await;
        one.peers.set_members(cluster.members(&[1]));
    }
    eventually("the end of the tasks", async || {
        (one.tracker.len() <= alone).then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn peer_with_a_new_address_is_dialled_there() {
    let cluster = Cluster::of(3);
    let one = cluster.start_as(
        1,
        Setup {
            members: Some(cluster.members(&[1])),
            ..Setup::of(1)
        },
    );
    let mut elsewhere = cluster.member(2);
    elsewhere.address = cluster.member(3).address;
    one.peers.set_members(vec![elsewhere]);
    let _two = cluster.start_as(
        2,
        Setup {
            members: Some(Vec::new()),
            ..Setup::of(2)
        },
    );
    one.peers.set_members(cluster.members(&[2]));
    // Broker 2 was reached. It refuses, because its list of members is empty.
    let text = one.refusal(2).await;
    assert!(
        text.contains("broker 1 named `b1` is not a member"),
        "{text}"
    );
}

#[quorate_tests::test]
async fn all_tasks_end_with_the_broker() {
    let cluster = Cluster::of(3);
    let (one, two, three) = (cluster.start(1), cluster.start(2), cluster.start(3));
    one.wait_until_up(2).await;
    two.wait_until_up(3).await;
    let stream = one
        .peers
        .open_snapshot(two.id, Channel::PARTITIONS)
        .await
        .unwrap();
    for node in [one, two, three] {
        node.end().await;
    }
    drop(stream);
}
