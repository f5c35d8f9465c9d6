//! Lanes keep the order of messages, and a peer that does not read delays no other.

use std::sync::atomic::Ordering;

use quorate_broker::peers::{Channel, Lane};
use quorate_protocol::{
    BatchBuilder, BatchIdentity, BrokerId, GroupId, HybridTime, LogIndex, Offset, PeerBody,
    PeerEntry, PeerMessage, RecordBatch, RecordDraft, Stamp, Term,
};

use crate::peers::world::{Cluster, Node, noise, number, numbered};

fn batch(seed: u64, len: usize) -> RecordBatch {
    let value = noise(seed, len);
    let mut builder = BatchBuilder::new(256 + len);
    let draft = RecordDraft {
        key: None,
        value: Some(&value),
        headers: &[],
        timestamp_us: 1,
        id: None,
    };
    builder.push(&draft).unwrap();
    builder.finish(BatchIdentity::default()).stamp(Stamp {
        base_offset: Offset::new(0),
        term: Term::new(1),
        append_time: HybridTime::new(0),
        group: GroupId::new(1),
    })
}

fn append(index: u64, lens: &[usize]) -> PeerMessage {
    let entry = |len: &usize| PeerEntry {
        kind: 0,
        batch: batch(index, *len),
    };
    PeerMessage {
        body: PeerBody::Append {
            previous: LogIndex::new(index),
            previous_term: Term::new(1),
            commit: LogIndex::new(0),
            entries: lens.iter().map(entry).collect(),
        },
        ..numbered(0)
    }
}

async fn pair(cluster: &Cluster) -> (Node, Node) {
    let (one, two) = (cluster.start(1), cluster.start(2));
    one.wait_until_up(2).await;
    two.wait_until_up(1).await;
    (one, two)
}

#[quorate_tests::test]
async fn each_lane_keeps_the_order_of_10_000_messages() {
    let cluster = Cluster::of(2);
    let (one, two) = pair(&cluster).await;
    let to = two.id;
    for chunk in 0..1_000 {
        let messages = |lane: u64| {
            (0..10)
                .map(move |n| numbered((lane << 32) | (chunk * 10 + n)))
                .collect()
        };
        one.peers
            .send(to, Channel::PARTITIONS, Lane::Append, messages(0));
        one.peers
            .send(to, Channel::METADATA, Lane::Append, messages(1));
        one.peers
            .send(to, Channel::PARTITIONS, Lane::Urgent, messages(2));
        one.peers
            .send(to, Channel::METADATA, Lane::Urgent, messages(3));
        if chunk % 16 == 0 {
            tokio::task::yield_now().await;
        }
    }
    for (recorder, lanes) in [(&two.partitions, [0, 2]), (&two.metadata, [1, 3])] {
        let delivered = recorder.wait_for(20_000).await;
        for lane in lanes {
            let numbers = delivered.iter().map(|(_, message)| number(message));
            let of_lane = numbers.filter(|number| number >> 32 == lane);
            assert!(
                of_lane.eq((0..10_000).map(|n| (lane << 32) | n)),
                "lane {lane}"
            );
        }
        assert_eq!(delivered.len(), 20_000);
        assert!(delivered.iter().all(|(from, _)| *from == one.id));
    }
    assert_eq!(one.partitions.lost.load(Ordering::SeqCst), 0);
}

#[quorate_tests::test]
async fn batches_of_all_sizes_arrive_unchanged() {
    let cluster = Cluster::of(2);
    let (one, two) = pair(&cluster).await;
    let sent = vec![
        append(1, &[100, 5_000, 1, 300_000]),
        append(2, &[1_000_000]),
        append(3, &[8_000_000]),
        append(4, &[]),
    ];
    one.peers
        .send(two.id, Channel::PARTITIONS, Lane::Append, sent.clone());
    let delivered = two.partitions.wait_for(4).await;
    let delivered: Vec<_> = delivered.into_iter().map(|(_, message)| message).collect();
    assert!(delivered == sent);
}

#[quorate_tests::test]
async fn peer_that_does_not_read_delays_no_other() {
    let cluster = Cluster::of(3);
    let (one, two) = pair(&cluster).await;
    let three = cluster.start(3);
    one.wait_until_up(3).await;
    two.partitions.shut();
    let sent = 48;
    for index in 0..sent {
        for to in [two.id, three.id] {
            let messages = vec![append(index, &[1_000_000])];
            one.peers
                .send(to, Channel::PARTITIONS, Lane::Append, messages);
        }
        // Meanwhile the other broker receives all of its messages.
        three
            .partitions
            .wait_for(usize::try_from(index).unwrap() + 1)
            .await;
    }
    // The other lanes to the same peer still work.
    let messages = vec![numbered(1)];
    one.peers
        .send(two.id, Channel::PARTITIONS, Lane::Urgent, messages.clone());
    two.partitions.wait_for(1).await;
    one.peers
        .send(two.id, Channel::METADATA, Lane::Append, messages);
    two.metadata.wait_for(1).await;
    // Once the peer reads again, the queued messages arrive in order. The queue is bounded.
    two.partitions.open();
    one.peers.send(
        two.id,
        Channel::PARTITIONS,
        Lane::Append,
        vec![append(sent, &[1])],
    );
    let last = |message: &PeerMessage| matches!(&message.body, PeerBody::Append { previous, .. } if previous.get() == sent);
    let mut count = 2;
    let delivered = loop {
        let delivered = two.partitions.wait_for(count).await;
        if delivered.last().is_some_and(|(_, message)| last(message)) {
            break delivered;
        }
        count = delivered.len() + 1;
    };
    let indexes: Vec<_> = delivered
        .iter()
        .filter_map(|(_, message)| match &message.body {
            PeerBody::Append { previous, .. } => Some(previous.get()),
            _ => None,
        })
        .collect();
    assert!(indexes.is_sorted_by(|a, b| a < b), "{indexes:?}");
    assert!((24..38).contains(&indexes.len()), "{}", indexes.len());
    // The others are reported as lost now that the queue can take them again.
    one.partitions.wait_for_loss().await;
    assert_eq!(
        one.metadata.lost.load(Ordering::SeqCst),
        0,
        "only that lane"
    );
}

#[quorate_tests::test]
async fn messages_without_a_connection_are_reported_as_lost() {
    let cluster = Cluster::of(2);
    let one = cluster.start(1);
    let to = BrokerId::new(2);
    one.peers
        .send(to, Channel::METADATA, Lane::Append, vec![numbered(1)]);
    one.metadata.wait_for_loss().await;
    assert_eq!(one.partitions.lost.load(Ordering::SeqCst), 0);
    // Dropped messages are not sent later.
    let two = cluster.start(2);
    one.wait_until_up(2).await;
    one.peers
        .send(to, Channel::METADATA, Lane::Append, vec![numbered(2)]);
    let delivered = two.metadata.wait_for(1).await;
    assert_eq!(number(&delivered[0].1), 2);
}

#[quorate_tests::test]
async fn lost_connection_is_reported_to_both_channels() {
    let cluster = Cluster::of(2);
    let (one, two) = pair(&cluster).await;
    two.end().await;
    one.metadata.wait_for_loss().await;
    one.partitions.wait_for_loss().await;
}

#[quorate_tests::test]
async fn broker_may_send_1_mib_until_it_is_admitted() {
    let cluster = Cluster::of(2);
    let node = cluster.start(1);
    let raw = cluster.raw(2, 1).await;
    let mut send = raw.send;
    // One write takes as much as flow control allows.
    assert_eq!(send.write(&vec![0; 8 << 20]).await.unwrap(), 1 << 20);
    node.end().await;
}
