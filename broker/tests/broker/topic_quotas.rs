//! Quotas on what topics store, with the Rust client and three brokers.

use std::time::Duration;

use quorate::{Client, ErrorCode, Message, MessageId, Outcome, Start};
use quorate_tests::{RunningBroker, eventually};

use crate::world::Site;

const MIB: u64 = 1 << 20;
const DAY: Duration = Duration::from_secs(24 * 3_600);

async fn assert_full(team: &Client, topic: &str) {
    let refusal = team.publish(topic, "one more").await.unwrap_err();
    assert_eq!(
        (refusal.code(), refusal.outcome()),
        (ErrorCode::QUOTA_EXCEEDED, Outcome::NotApplied),
        "{refusal}"
    );
    assert!(!refusal.is_retryable() && refusal.retry_after().is_none());
    assert!(
        refusal.to_string().contains("quota `topic:a.*` allows"),
        "{refusal}"
    );
}

/// Waits until each broker knows whether the quota is full.
async fn until_known(runs: &[RunningBroker], is_full: bool) {
    let series = "quorate_quota_used_ratio{quota=\"topic:a.*\",limit=\"bytes\"} ";
    let ratio = |run: &RunningBroker| {
        let metrics = run.monitor.as_ref().unwrap().metrics();
        let value = metrics.lines().find_map(|line| line.strip_prefix(series))?;
        Some(value.parse::<f64>().unwrap())
    };
    for run in runs {
        eventually("the use of the quota", async || {
            ratio(run).filter(|ratio| (*ratio >= 1.0) == is_full)
        })
        .await;
    }
}

#[quorate_tests::test]
async fn full_quota_stops_only_the_new_records_of_its_team() {
    let brokers = Site::of(3);
    let mut runs = brokers.start_cluster(3).await;
    let root = brokers.application(&runs).await;
    let admin = root.admin();
    admin
        .change_access()
        .allow("client/a/*", "all", "a.*")
        .allow("client/a/*", "consume", "b.*")
        .remove(1)
        .await
        .unwrap();
    admin.set_topic_quota("a.*").bytes(MIB).await.unwrap();
    for other in ["*", "b.*"] {
        admin.set_topic_quota(other).topics(9).await.unwrap();
    }
    for principals in ["client/a/*", "client/b/*"] {
        admin.set_quota(principals).connections(50).await.unwrap();
    }
    for topic in ["a.big", "a.jobs", "b.x"] {
        admin.create_topic(topic).partitions(1).await.unwrap();
    }
    let team = brokers.application_of(&runs, "a/web").await;
    let own = team.admin().quotas().await.unwrap();
    assert_eq!(
        (own.quotas.len(), own.topic_quotas.len()),
        (1, 1),
        "{own:?}"
    );
    assert_eq!(
        (
            own.quotas[0].principals.as_str(),
            own.topic_quotas[0].used.topics
        ),
        ("client/a/*", 2)
    );
    team.admin().remove_topic_quota("a.*").await.unwrap_err();

    let job = Message::new("job").id(MessageId::new(1));
    team.publish("a.jobs", job.clone()).await.unwrap();
    for _ in 0..2 {
        team.publish("a.big", vec![7; 600_000]).await.unwrap();
    }
    until_known(&runs, true).await;
    assert_full(&team, "a.jobs").await;
    assert!(team.publish("a.jobs", job).await.unwrap().duplicate);
    root.publish("b.x", "other team").await.unwrap();
    let mut group = team
        .group("a.workers")
        .topics(["a.jobs"])
        .from(Start::Earliest)
        .await
        .unwrap();
    group
        .next()
        .await
        .unwrap()
        .unwrap()
        .ack_wait()
        .await
        .unwrap();
    group.close().await;
    let directory = tempfile::tempdir().unwrap();
    let spool = team.spool(directory.path(), "a.jobs").await.unwrap();
    spool.send("waits").await.unwrap();
    assert_eq!(
        spool.drain(DAY).await.unwrap_err().code(),
        ErrorCode::QUOTA_EXCEEDED
    );

    let leader = admin.topic("a.big").await.unwrap().partitions[0]
        .leader
        .unwrap();
    let at = usize::from(leader.get()) - 1;
    runs.remove(at).drain();
    assert_full(&team, "a.big").await;

    team.admin().delete_topic("a.big").await.unwrap();
    until_known(&runs, false).await;
    spool.drain(DAY).await.unwrap();
    assert_eq!(
        team.publish("a.jobs", "goes on").await.unwrap().offset,
        Some(quorate::Offset::new(2))
    );
    let history = admin.history("topic:a.*").await.unwrap();
    assert_eq!(
        (history[0].action.as_str(), history[0].detail.as_str()),
        ("quota.set", "bytes=1048576")
    );
}
