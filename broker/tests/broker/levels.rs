//! Upgrades: brokers of two versions in one cluster, and the feature level that ends an upgrade.

use std::collections::BTreeMap;

use quorate_broker::InitMode;
use quorate_protocol::{
    Body, Bounded, BrokerId, BrokerState, ClusterChange, ClusterChangeKind, ClusterChanged,
    ClusterStatus, ErrorCode, FEATURE_LEVELS, Op, PartitionId, Text,
};
use quorate_tests::RunningBroker;

use crate::client::Client;
use crate::world::{Site, status_when};

const NEWEST: u16 = *FEATURE_LEVELS.end();
const OLDER: u16 = NEWEST - 1;

/// Three brokers, each with the newest feature level or with the one before.
struct Upgrade {
    brokers: Site,
    runs: BTreeMap<u16, RunningBroker>,
}

impl Upgrade {
    /// Starts a cluster at the older level.
    async fn start() -> Self {
        let mut brokers = Site::of(3);
        for id in 1..=3 {
            brokers.options(id).oldest_level = OLDER;
            brokers.options(id).newest_level = OLDER;
        }
        let runs = (1..).zip(brokers.start_cluster(3).await).collect();
        Self { brokers, runs }
    }

    /// Restarts a broker with this newest feature level.
    async fn restart(&mut self, id: u16, level: u16) -> Result<(), String> {
        self.brokers.options(id).newest_level = level;
        if let Some(run) = self.runs.remove(&id) {
            run.kill();
        }
        let mut run = self.brokers.begin(id, InitMode::Open, &[]);
        run.ready().await?;
        self.runs.insert(id, run);
        Ok(())
    }

    async fn client(&self, id: u16) -> Client {
        self.brokers.client(self.runs[&id].client).await
    }
}

fn all_up(status: &ClusterStatus) -> bool {
    let mut brokers = status.brokers.iter();
    brokers.all(|broker| broker.state == BrokerState::UP)
}

async fn finalize(client: &mut Client) -> Result<bool, (ErrorCode, String)> {
    status_when(client, all_up).await;
    let change = ClusterChange {
        kind: ClusterChangeKind::FINALIZE,
        broker: BrokerId::new(0),
        name: Text::default(),
        address: Text::default(),
        topic: Text::default(),
        partition: PartitionId::new(0),
        replicas: Bounded::default(),
        dry_run: false,
    };
    let reply = client.request(Op::CLUSTER_CHANGE, &change).await;
    if reply.code != ErrorCode::OK {
        return Err((reply.code, reply.detail.as_str().to_owned()));
    }
    let changed = ClusterChanged::from_bytes(reply.body.as_bytes()).unwrap();
    Ok(changed.changed)
}

#[quorate_tests::test]
async fn upgrade_can_be_undone_until_it_is_finalized() {
    let mut upgrade = Upgrade::start().await;
    let mut client = upgrade.client(1).await;
    let topic = client.create_topic("orders").await;
    for id in [1, 2] {
        upgrade.restart(id, NEWEST).await.unwrap();
    }
    let mut client = upgrade.client(2).await;
    let (code, text) = finalize(&mut client).await.unwrap_err();
    assert_eq!(code, ErrorCode::PRECONDITION_FAILED);
    assert!(text.starts_with("broker 3 (broker-3) supports"), "{text}");

    upgrade.restart(1, OLDER).await.unwrap();
    let mut client = upgrade.client(1).await;
    let status = status_when(&mut client, all_up).await;
    assert_eq!(status.feature_level, OLDER);
    assert_eq!(client.topic_id("orders").await, topic);

    for id in [1, 3] {
        upgrade.restart(id, NEWEST).await.unwrap();
    }
    let mut client = upgrade.client(3).await;
    assert_eq!(finalize(&mut client).await, Ok(true));
    assert_eq!(finalize(&mut client).await, Ok(false));
    let status = status_when(&mut client, all_up).await;
    assert_eq!(status.feature_level, NEWEST);

    let mut client = upgrade.client(1).await;
    let file = upgrade.brokers.files.data_dir(1).join("level");
    let is_stored = |text: String| text.starts_with(&NEWEST.to_string());
    status_when(&mut client, |_| {
        std::fs::read_to_string(&file).is_ok_and(is_stored)
    })
    .await;
    let refused = upgrade.restart(1, OLDER).await.unwrap_err();
    let cause = format!("has feature level {NEWEST}, but this version supports at most {OLDER}");
    assert!(refused.contains(&cause), "{refused}");
    upgrade.runs.into_values().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn cluster_without_topics_finalizes_its_upgrade_itself() {
    let mut upgrade = Upgrade::start().await;
    for id in 1..=3 {
        let mut client = upgrade.client(id).await;
        assert_eq!(status_when(&mut client, all_up).await.feature_level, OLDER);
        upgrade.restart(id, NEWEST).await.unwrap();
    }
    let mut client = upgrade.client(1).await;
    status_when(&mut client, |status| status.feature_level == NEWEST).await;
    upgrade.runs.into_values().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn new_cluster_has_the_newest_feature_level() {
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    for run in &runs {
        let mut client = brokers.client(run.client).await;
        let status = status_when(&mut client, |_| true).await;
        assert_eq!(status.feature_level, NEWEST);
    }
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn journal_is_used_on_a_disk_that_is_low_only_by_its_percentage() {
    let mut brokers = Site::of(1);
    brokers.set_all("storage.disk_warn_percent", "50");
    let runs = brokers.start_cluster(1).await;
    let client = brokers.application(&runs).await;
    let create = client.admin().create_topic("orders").partitions(4);
    create.await.unwrap();
    let producer = client.producer("orders").await.unwrap();
    for number in 0..100 {
        let message = quorate::Message::new("x").partition(number % 4);
        let delivery = producer.send(message).await.unwrap();
        delivery.await.unwrap();
    }
    let journal = brokers.files.data_dir(1).join("state/partitions-journal");
    assert!(journal.exists());
}
