//! Zones: a cluster survives the loss of any one, and clients read from the replica in their own.

use std::sync::Arc;

use quorate::admin::{ClusterHealth, ClusterStatus};
use quorate::{BrokerId, Client, DebugPart, ErrorCode, Message, PartitionId, Start};
use quorate_tests::{
    Brokers, ClusterPlan, Follower, History, Load, Plan, SyncFault, could_not_run, eventually,
    read_all, topic,
};
use tokio::task::JoinSet;

const ZONES: [&str; 3] = ["a", "b", "c"];

/// Brokers with neighboring ids share a zone, so the first voters of the metadata are badly spread.
fn plan(per_zone: u16) -> ClusterPlan {
    let mut plan = ClusterPlan::of(3 * per_zone);
    for id in 1..=3 * per_zone {
        plan.set(id, "node.zone", ZONES[usize::from((id - 1) / per_zone)]);
    }
    plan
}

async fn start(per_zone: u16) -> Brokers {
    plan(per_zone).start().await
}

async fn wait_until_safe(client: &Client) -> ClusterStatus {
    eventually(
        "a healthy cluster that survives the loss of any zone",
        async || {
            let status = client.admin().cluster_status().await.ok()?;
            let is_safe = status.health == ClusterHealth::Ok && status.survives_zone_loss()?;
            (is_safe && status.zones.len() == ZONES.len()).then_some(status)
        },
    )
    .await
}

/// `QUORATE_FULL_SIZE=1` runs it with 9 brokers and 200 topics.
#[quorate_tests::test]
async fn every_topic_takes_messages_after_the_loss_of_any_zone() {
    let (per_zone, topics, shares) = match std::env::var_os("QUORATE_FULL_SIZE") {
        Some(_) => (3, 200, 20..=25),
        None => (2, 12, 1..=3),
    };
    let mut brokers = start(per_zone).await;
    let client = brokers.client().await;
    wait_until_safe(&client).await;
    let names: Vec<_> = (0..topics).map(|number| format!("t{number}")).collect();
    for some in names.chunks(10) {
        let create = |name: &String| client.admin().create_topic(name).partitions(1);
        let creations = some.iter().map(create).map(IntoFuture::into_future);
        let created = creations.collect::<JoinSet<_>>().join_all().await;
        assert!(created.iter().all(Result::is_ok), "{created:?}");
    }
    let status = eventually("an even share of leaders", async || {
        let status = wait_until_safe(&client).await;
        let is_even = status
            .brokers
            .iter()
            .all(|one| shares.contains(&one.leaders));
        (is_even && status.partitions.total == topics).then_some(status)
    })
    .await;
    println!(
        "leaders: {:?}",
        Vec::from_iter(status.brokers.iter().map(|one| one.leaders))
    );
    for zone in &status.zones {
        for id in &zone.brokers {
            brokers.kill(id.get()).await;
        }
        let producer = brokers.client().await;
        for name in &names {
            producer.publish(name, Message::new("after")).await.unwrap();
        }
        brokers.restart_all().await;
        wait_until_safe(&producer).await;
    }
    let client = brokers.client().await;
    let crowded = || {
        client.admin().move_partition(
            "t0",
            PartitionId::new(0),
            [1, 2, 3 * per_zone].map(BrokerId::new),
        )
    };
    let refused = crowded().await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::PRECONDITION_FAILED);
    assert!(
        refused
            .to_string()
            .contains("2 of its 3 replicas in zone a"),
        "{refused}"
    );
    crowded().force().await.unwrap();
    eventually("the status shows the majority in zone a", async || {
        let status = client.admin().cluster_status().await.ok()?;
        (status.zones[0].partition_majorities == 1 && !status.survives_zone_loss()?).then_some(())
    })
    .await;
}

/// The sum of a counter over its labels, on one broker.
async fn counter(client: &Client, broker: u16, name: &str) -> u64 {
    let admin = client.admin();
    let report = admin
        .debug_report(BrokerId::new(broker), DebugPart::METRICS)
        .await
        .unwrap();
    let lines = report.text.lines().filter(|line| line.starts_with(name));
    lines
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}

const BY_FOLLOWER: &str = "quorate_follower_deliver_bytes_total";
const DELIVERED: &str = "quorate_deliver_bytes_total";

async fn client_in_zone_of(brokers: &Brokers, id: u16) -> Client {
    brokers
        .client_with(&[("client.zone", ZONES[usize::from(id) - 1])])
        .await
}

#[quorate_tests::test(full_load)]
async fn follower_serves_its_zone_and_its_loss_costs_no_record() {
    let mut brokers = start(1).await;
    let client = brokers.client().await;
    topic::create(&client, 1).await;
    wait_until_safe(&client).await;
    let leader = brokers.leader(&client, "orders", 0).await;
    let [near, other] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let history = Arc::new(History::new());
    let zoned = client_in_zone_of(&brokers, near).await;
    let subscriber = Follower::start(&zoned, "orders", "near", &history).await;
    let plan = Plan {
        topic: "orders".to_owned(),
        partitions: 1,
        producers: 2,
        large: false,
    };
    let load = Load::start(&client, &plan, &history).await;
    let progress = async || {
        let goal = history.applied() + 200;
        eventually("deliveries", async || {
            (history.delivered("near") >= goal).then_some(())
        })
        .await;
    };
    progress().await;
    assert!(counter(&client, near, BY_FOLLOWER).await > 0);
    assert!(counter(&client, near, DELIVERED).await > 0);
    for distant in [leader, other] {
        assert_eq!(
            counter(&client, distant, DELIVERED).await,
            0,
            "all bytes stay in the zone"
        );
    }
    brokers.pause(near);
    progress().await;
    assert!(counter(&client, leader, DELIVERED).await > 0);
    brokers.kill(near).await;
    load.finish().await;
    subscriber.finish(topic::records(&client).await).await;
    topic::check_history(&client, &history, "a lost follower").await;
}

#[quorate_tests::test]
async fn follower_has_what_was_acknowledged_before_a_read() {
    let brokers = start(1).await;
    let client = brokers.client().await;
    topic::create(&client, 1).await;
    let weak = client.admin().create_topic("weak").partitions(1);
    weak.set("topic.ack", "leader").await.unwrap();
    wait_until_safe(&client).await;
    let near = brokers.leader(&client, "weak", 0).await % 3 + 1;
    client.publish("weak", Message::new("one")).await.unwrap();
    let zoned = client_in_zone_of(&brokers, near).await;
    let mut weak = zoned.subscribe("weak").from(Start::Earliest).await.unwrap();
    weak.next().await.unwrap().unwrap();
    assert_eq!(
        counter(&client, near, BY_FOLLOWER).await,
        0,
        "a weak topic stays with its leader"
    );

    let near = brokers.leader(&client, "orders", 0).await % 3 + 1;
    let zoned = client_in_zone_of(&brokers, near).await;
    for count in 1..=20 {
        client.publish("orders", Message::new("old")).await.unwrap();
        assert_eq!(read_all(&zoned, "orders", 0).await.unwrap().len(), count);
    }
    assert!(counter(&client, near, BY_FOLLOWER).await > 0);
    client.publish("orders", Message::new("old")).await.unwrap();
    let mut latest = zoned.subscribe("orders").from(Start::Latest).await.unwrap();
    client.publish("orders", Message::new("new")).await.unwrap();
    assert_eq!(latest.next().await.unwrap().unwrap().offset.get(), 21);
}

/// The followers' disks suffice for a commit, so a follower can deliver a record that the leader's
/// disk lacks.
#[quorate_tests::test]
async fn leader_takes_an_ack_for_what_only_followers_have_flushed() {
    let name = "leader_takes_an_ack_for_what_only_followers_have_flushed";
    let plan = plan(1);
    let fault = match SyncFault::prepare(plan.dir()) {
        Ok(fault) => fault,
        Err(why) => return could_not_run(name, &why),
    };
    let brokers = fault.install_on(plan, 1).start().await;
    let client = client_in_zone_of(&brokers, 2).await;
    topic::create(&client, 1).await;
    wait_until_safe(&client).await;
    client
        .admin()
        .transfer("orders", PartitionId::new(0), BrokerId::new(1))
        .await
        .unwrap();
    eventually("broker 1 leads", async || {
        (brokers.leader(&client, "orders", 0).await == 1).then_some(())
    })
    .await;
    wait_until_safe(&client).await;
    let mut group = client.group("workers").topics(["orders"]).await.unwrap();
    let mut exchange = async || {
        client.publish("orders", "job").await.unwrap();
        group.next().await.unwrap().unwrap()
    };
    exchange().await.ack_wait().await.unwrap();
    fault.hold();
    let acked = exchange().await.ack_wait();
    // The ack reaches the leader while further records go round.
    let held = async {
        for offset in 2..7 {
            let record = exchange().await;
            assert_eq!(record.offset.get(), offset, "no record comes again");
            record.ack();
        }
        fault.deactivate();
    };
    let (acked, ()) = tokio::join!(acked, held);
    acked.unwrap();
    assert!(!brokers.stderr(1).contains("refused an answer"));
}
