//! Metadata of a cluster of several brokers: changes, restarts, added and lost brokers.

use std::fs;

use quorate_broker::InitMode;
use quorate_protocol::{
    Bounded, BrokerId, BrokerState, ClusterChange, ClusterChangeKind, ClusterChanged,
    ClusterStatus, DescribeTopic, ErrorCode, InitProducer, ListTopics, Op, PartitionId,
    ProducerGranted, Text, TopicDescription, TopicList, TopicSettings,
};
use quorate_tests::{BrokerSockets, RunningBroker};

use crate::client::{Client, create};
use crate::world::{Site, status_when};

/// Whether all brokers are up and all partitions have a leader and all replicas. A full disk of the
/// machine does no harm.
pub(crate) fn is_whole(status: &ClusterStatus) -> bool {
    let mut brokers = status.brokers.iter();
    let led = status.metadata_leader.is_some() && status.leaderless == 0;
    led && status.under_replicated == 0 && brokers.all(|broker| broker.state == BrokerState::UP)
}

fn state(status: &ClusterStatus, id: u16) -> BrokerState {
    let mut brokers = status.brokers.iter();
    let found = brokers.find(|broker| broker.id == BrokerId::new(id));
    found.map_or(BrokerState::DOWN, |broker| broker.state)
}

async fn describe(client: &mut Client, name: &str) -> TopicDescription {
    let name = Text::clipped(name);
    client
        .ask(Op::DESCRIBE_TOPIC, &DescribeTopic { name })
        .await
}

/// Claims the next epoch of a named producer. The epoch shows how often the command took effect.
async fn claim(client: &mut Client) -> ProducerGranted {
    let wanted = InitProducer {
        name: Some(Text::clipped("till")),
        resume: None,
    };
    let reply = client
        .request_within(30_000, Op::INIT_PRODUCER, &wanted)
        .await;
    assert_eq!(reply.code, ErrorCode::OK, "{}", reply.detail);
    quorate_protocol::Body::from_bytes(reply.body.as_bytes()).unwrap()
}

#[quorate_tests::test]
async fn every_broker_serves_metadata_and_changes_it() {
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    let mut clients = brokers.clients(&runs).await;
    for (number, client) in clients.iter_mut().enumerate() {
        let name = format!("topic-{number}");
        client
            .create_topic_with(&name, 2, TopicSettings::default())
            .await;
        let made = describe(client, &name).await;
        assert_eq!(made.summary.replicas, 3);
        // The reply came after every partition had a leader.
        assert!(made.partitions.iter().all(|one| one.leader.is_some()));
    }
    let again = clients[1]
        .request(
            Op::CREATE_TOPIC,
            &create("topic-0", 2, TopicSettings::default()),
        )
        .await;
    assert_eq!(again.code, ErrorCode::ALREADY_EXISTS);
    for client in &mut clients {
        let status = status_when(client, is_whole).await;
        assert_eq!((status.total, status.leaderless), (6, 0));
        let list: TopicList = client
            .ask(Op::LIST_TOPICS, &ListTopics { internal: false })
            .await;
        assert_eq!(list.topics.len(), 3);
    }
    let mut told = Vec::new();
    for client in &mut clients {
        let described = describe(client, "topic-1").await;
        let leaders = described
            .partitions
            .iter()
            .map(|one| (one.leader, one.term));
        told.push(leaders.collect::<Vec<_>>());
    }
    assert!(told.iter().all(|leaders| *leaders == told[0]), "{told:?}");
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn command_takes_effect_once_when_the_leader_dies() {
    let brokers = Site::of(3);
    let mut runs: Vec<_> = brokers
        .start_cluster(3)
        .await
        .into_iter()
        .map(Some)
        .collect();
    for round in 0u32..2 {
        let mut watcher = brokers.client(runs[0].as_ref().unwrap().client).await;
        let status = status_when(&mut watcher, |status| status.metadata_leader.is_some()).await;
        let leader = status.metadata_leader.unwrap().get();
        let asked = usize::from(leader % 3);
        let mut client = brokers.client(runs[asked].as_ref().unwrap().client).await;
        let first = claim(&mut client).await;
        let claims = async {
            let mut epochs = vec![first.epoch.get()];
            for _ in 0..40 {
                epochs.push(claim(&mut client).await.epoch.get());
            }
            epochs
        };
        let kill = async {
            // The kill comes between two claims or during one.
            for _ in 0..(200 + round * 77) {
                tokio::task::yield_now().await;
            }
            runs[usize::from(leader) - 1].take().unwrap().kill();
        };
        let (epochs, ()) = tokio::join!(claims, kill);
        let expected: Vec<_> = (epochs[0]..).take(epochs.len()).collect();
        assert_eq!(epochs, expected);
        let mut back = brokers.begin(leader, InitMode::Open, &[]);
        back.ready().await.unwrap();
        runs[usize::from(leader) - 1] = Some(back);
    }
    runs.into_iter().flatten().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn cluster_restarts_without_a_list_of_its_brokers() {
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    let mut client = brokers.client(runs[2].client).await;
    client.create_topic("orders").await;
    status_when(&mut client, is_whole).await;
    runs.into_iter().for_each(RunningBroker::kill);
    let begin = |id| brokers.begin(id, InitMode::Open, &[]);
    let mut runs: Vec<_> = (1..=3).map(begin).collect();
    for run in &mut runs {
        run.ready().await.unwrap();
    }
    let mut client = brokers.client(runs[0].client).await;
    let status = status_when(&mut client, is_whole).await;
    assert_eq!(status.brokers.len(), 3);
    assert_eq!(describe(&mut client, "orders").await.partitions.len(), 1);
    // A drain waits for connected clients.
    drop(client);
    runs.into_iter().for_each(RunningBroker::drain);
}

fn move_to_new_addresses(brokers: &mut Site) {
    let new = brokers
        .sockets
        .iter()
        .map(|_| BrokerSockets::bind().unwrap());
    brokers.sockets = new.collect();
}

fn exchange_addresses(brokers: &mut Site) {
    brokers.sockets.rotate_left(1);
}

#[quorate_tests::test]
async fn brokers_find_each_other_when_all_have_moved() {
    let mut brokers = Site::of(3);
    let mut runs = brokers.start_cluster(3).await;
    let mut client = brokers.client(runs[2].client).await;
    client.create_topic("orders").await;
    let moves = [move_to_new_addresses, exchange_addresses];
    let [kill, drain] = [RunningBroker::kill, RunningBroker::drain];
    // The last starts have no list: the metadata has the newest addresses. A start applies it only
    // up to the saved commit index, which can be a second old after a kill.
    let starts = [
        (kill, Some(moves[0]), &[1, 2, 3][..]),
        (kill, Some(moves[1]), &[1, 2, 3]),
        (drain, None, &[]),
        (kill, None, &[]),
    ];
    for (stop, move_all, listed) in starts {
        status_when(&mut client, is_whole).await;
        runs.into_iter().for_each(stop);
        if let Some(move_all) = move_all {
            move_all(&mut brokers);
        }
        let begin = |id| brokers.begin(id, InitMode::Open, listed);
        runs = (1..=3).map(begin).collect();
        for run in &mut runs {
            run.ready().await.unwrap();
        }
        client = brokers.client(runs[0].client).await;
    }
    status_when(&mut client, is_whole).await;
    assert_eq!(describe(&mut client, "orders").await.partitions.len(), 1);
    runs.into_iter().for_each(RunningBroker::kill);
}

pub(crate) fn change(kind: ClusterChangeKind, broker: u16, brokers: &Site) -> ClusterChange {
    ClusterChange {
        kind,
        broker: BrokerId::new(broker),
        name: Text::clipped(&format!("broker-{broker}")),
        address: Text::clipped(&brokers.sockets_of(broker).peer.to_string()),
        topic: Text::default(),
        partition: PartitionId::new(0),
        replicas: Bounded::default(),
        dry_run: false,
    }
}

#[quorate_tests::test]
async fn cluster_with_a_drained_broker_counts_as_in_sync() {
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    let mut client = brokers.client(runs[0].client).await;
    client.create_topic("orders").await;
    status_when(&mut client, is_whole).await;
    let drain = change(ClusterChangeKind::DRAIN, 3, &brokers);
    let _: ClusterChanged = client.ask(Op::CLUSTER_CHANGE, &drain).await;
    let monitor = runs[0].monitor.as_ref().unwrap();
    status_when(&mut client, |status| {
        state(status, 3) == BrokerState::DRAINING && monitor.was_in_sync()
    })
    .await;
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn added_broker_joins_and_an_unknown_one_is_refused() {
    let brokers = Site::of(2);
    let runs = brokers.start_cluster(1).await;
    let mut client = brokers.client(runs[0].client).await;
    client.create_topic("orders").await;
    let mut joiner = brokers.begin(2, InitMode::Init, &[1]);
    // The new broker dials, and is refused because it is not in the cluster.
    let add = change(ClusterChangeKind::ADD, 2, &brokers);
    let uninvited = tokio::time::timeout(std::time::Duration::from_secs(1), joiner.ready());
    assert!(uninvited.await.is_err());
    let changed: ClusterChanged = client.ask(Op::CLUSTER_CHANGE, &add).await;
    assert!(changed.changed);
    joiner.ready().await.unwrap();
    let mut at_joiner = brokers.client(joiner.client).await;
    let status = status_when(&mut at_joiner, is_whole).await;
    assert_eq!(state(&status, 2), BrokerState::UP);
    assert_eq!(describe(&mut at_joiner, "orders").await.summary.replicas, 1);
    at_joiner
        .create_topic_with("both", 1, TopicSettings::default())
        .await;
    assert_eq!(describe(&mut client, "both").await.summary.replicas, 2);
    joiner.kill();
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn broker_with_a_lost_disk_is_refused() {
    let brokers = Site::of(3);
    let mut runs = brokers.start_cluster(3).await;
    let mut client = brokers.client(runs[0].client).await;
    status_when(&mut client, is_whole).await;
    runs.pop().unwrap().kill();
    fs::remove_dir_all(brokers.files.data_dir(3)).unwrap();
    let impostor = brokers.begin(3, InitMode::Init, &[1, 2, 3]);
    let refused = |status: &ClusterStatus| {
        let mut alarms = status.alarms.iter();
        alarms.any(|alarm| alarm.code.as_str() == "peer_refused")
    };
    let status = status_when(&mut client, refused).await;
    assert_ne!(state(&status, 3), BrokerState::UP);
    assert_eq!(status.leaderless, 0);
    client.create_topic("orders").await;
    impostor.kill();
    runs.into_iter().for_each(RunningBroker::kill);
}
