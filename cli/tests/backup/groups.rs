//! Consumer groups continue after a restore.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate::{Message, Start};
use quorate_certs::Role;
use quorate_protocol::{GroupOwner, Text};
use quorate_tests::eventually;

use crate::estate::{Cluster, Estate};
use crate::site::{Site, size};

fn number(value: &[u8]) -> u64 {
    std::str::from_utf8(value).unwrap().parse().unwrap()
}

/// Parks every seventh job, and publishes a result for each other one before it acknowledges it.
/// Never returns.
async fn work(site: &Site, order: &str, handled: &AtomicU64) {
    let group = site
        .client
        .group(order)
        .topics(["jobs"])
        .from(Start::Earliest);
    let mut group = group.set("group.order", order).await.unwrap();
    while let Some(job) = group.next().await {
        let job = job.unwrap();
        handled.fetch_add(1, Ordering::Relaxed);
        if number(job.value_bytes()).is_multiple_of(7) {
            job.reject("a multiple of seven");
            continue;
        }
        let result = Message::value_from(job.value_bytes()).derived(&job, 0);
        let topic = format!("results-{order}");
        site.client.publish(&topic, result).await.unwrap();
        job.ack();
    }
}

/// Runs a group in partition order and a work queue until `until` returns.
async fn working(site: &Site, handled: &AtomicU64, until: impl Future<Output = ()>) {
    tokio::select! {
        () = work(site, "partition", handled) => unreachable!("the group has ended"),
        () = work(site, "none", handled) => unreachable!("the queue has ended"),
        () = until => {}
    }
}

async fn finished(site: &Site) {
    for name in ["partition", "none"] {
        eventually("the group has finished", async || {
            let partitions = site.client.admin().group(name).await.ok()?.partitions;
            (partitions.len() == 2 && partitions.iter().all(|partition| partition.lag == 0))
                .then_some(())
        })
        .await;
    }
}

async fn check_results(site: &Site) {
    let jobs = site.records("jobs").await;
    let numbers = jobs
        .iter()
        .map(|job| (number(job.value.as_ref().unwrap()), job.place));
    let (parked, done): (Vec<_>, Vec<_>) =
        numbers.partition(|(number, _)| number.is_multiple_of(7));
    let mut done: Vec<_> = done.into_iter().map(|(number, _)| number).collect();
    done.sort_unstable();
    for name in ["partition", "none"] {
        let results = site.records(&format!("results-{name}")).await;
        let mut results: Vec<_> = results
            .iter()
            .map(|result| number(result.value.as_ref().unwrap()))
            .collect();
        // A job that came after the end of `jobs` may have a result before the end of its own
        // topic.
        results.retain(|result| done.contains(result));
        results.sort_unstable();
        assert_eq!(results, done, "{name}");
        let listed = site
            .client
            .admin()
            .list_parked(name, None)
            .await
            .unwrap()
            .records;
        let places: BTreeSet<_> = listed
            .iter()
            .map(|one| (one.partition.get(), one.offset.get()))
            .collect();
        assert_eq!(
            places,
            parked.iter().map(|(_, place)| *place).collect(),
            "{name}"
        );
        assert!(
            listed
                .iter()
                .all(|one| one.reason.as_deref() == Some("a multiple of seven"))
        );
    }
}

#[quorate_tests::test]
async fn pipelines_restored_from_any_point_have_each_result_once() {
    let source = Site::start(1).await;
    let (dest, points) = (source.path("backup"), size(2, 10));
    for topic in ["jobs", "results-partition", "results-none"] {
        source
            .json(0, &format!("topic create {topic} --partitions 2"))
            .await;
    }
    let load = async {
        source.publish("jobs", 2, 0..60).await;
        finished(&source).await;
        for point in 1..=points {
            let create = format!("backup create {dest}");
            tokio::join!(source.json(0, &create), async {
                for first in (point * 60..point * 60 + 60).step_by(6) {
                    source.publish("jobs", 2, first..first + 6).await;
                }
            });
        }
    };
    working(&source, &AtomicU64::new(0), load).await;
    for point in 1..=points {
        let target = Site::start(1).await;
        let restored = target
            .json(0, &format!("backup restore {dest} --point {point}"))
            .await;
        let groups = &restored["topics"][0]["groups"];
        assert!(
            groups["none"]["parked"].as_u64().unwrap() >= 9,
            "{restored}"
        );
        let handled = AtomicU64::new(0);
        working(&target, &handled, finished(&target)).await;
        let lag = |name: &str| groups[name]["lag"].as_u64().unwrap();
        assert_eq!(handled.into_inner(), lag("none") + lag("partition"));
        check_results(&target).await;
    }
}

/// Each of the topics `orders` and `logs` has three records, and a group that has finished one.
async fn with_two_groups() -> Site {
    let site = Site::start(1).await;
    for (topic, group) in [("orders", "billing"), ("logs", "search")] {
        site.json(0, &format!("topic create {topic} --partitions 1"))
            .await;
        site.publish(topic, 1, 0..3).await;
        site.json(0, &format!("sub {topic} --group {group} --count 1"))
            .await;
    }
    site
}

#[quorate_tests::test]
async fn backup_of_some_topics_leaves_out_unrelated_groups() {
    let (source, target) = tokio::join!(with_two_groups(), Site::start(1));
    let recent = source.client.group("recent").topics(["logs"]);
    recent.from(Start::Latest).await.unwrap().leave().await;
    let dest = source.path("backup");
    source
        .json(0, &format!("backup create {dest} --topics orders"))
        .await;
    target.json(0, &format!("backup restore {dest}")).await;
    let groups = target.client.copies().groups().await.unwrap();
    let names: BTreeSet<_> = groups.iter().map(|group| group.name.as_str()).collect();
    assert_eq!(names, ["billing", "recent"].into());
}

#[quorate_tests::test]
async fn renamed_topic_adds_no_lag_if_groups_are_skipped() {
    let site = with_two_groups().await;
    let dest = site.path("backup");
    site.json(0, &format!("backup create {dest}")).await;
    let lag = async || {
        let group = site.client.admin().group("billing").await.unwrap();
        group.partitions.iter().map(|one| one.lag).sum::<u64>()
    };
    let restore = format!("backup restore {dest} --topics orders");
    site.json(0, &format!("{restore} --as bare --skip-groups"))
        .await;
    assert_eq!((site.records("bare").await.len(), lag().await), (3, 2));
    let with_groups = site.run(&format!("{restore} --as again")).await;
    with_groups.says(0, "raises alerts: billing");
    assert_eq!(lag().await, 4);
}

/// A cluster in which `client/billing` has the paused group `held`, and `timed` pauses for an hour.
async fn cluster_with_pauses(estate: &Estate) -> Cluster {
    let cluster = estate.cluster().await;
    let billing = estate.issue(Role::Client, "billing");
    estate.add_context("billing", &cluster, &billing).await;
    let setup = [
        "topic create jobs",
        "pub jobs a",
        "acl allow client/billing consume jobs",
    ];
    estate.must(&cluster, &setup).await;

    let joined = estate
        .run("--context billing sub jobs --group held --count 1")
        .await;
    joined.says(0, "a");
    let pauses = [
        "group create timed --topic jobs",
        "group pause held",
        "group pause timed --for 1h",
    ];
    estate.must(&cluster, &pauses).await;
    cluster
}

/// Checks that a copy of [`cluster_with_pauses`] has its pauses and its owner.
async fn assert_paused_and_owned(copy: &Cluster) {
    let groups = copy.client.copies().groups().await.unwrap();
    let [held, timed] = <&[_; 2]>::try_from(groups.as_slice()).unwrap();

    assert_eq!(held.pause.unwrap().until_us, None);
    assert!(timed.pause.unwrap().until_us.is_some());
    assert_eq!(
        held.owner,
        GroupOwner::Application(Text::clipped("client/billing"))
    );
    assert_eq!(timed.owner, GroupOwner::Unclaimed);
}

async fn is_paused(cluster: &Cluster, group: &str) -> bool {
    let described = cluster.client.admin().group(group).await.unwrap();
    described.paused.is_some()
}

#[quorate_tests::test]
async fn restored_group_keeps_its_pause_and_owner() {
    let estate = Estate::new();
    let prod = cluster_with_pauses(&estate).await;
    let target = estate.cluster().await;
    estate.must(&prod, &["backup create b"]).await;

    estate.must(&target, &["backup restore b"]).await;
    assert_paused_and_owned(&target).await;

    // The restore of a topic beside its original must not stop a group that runs again.
    let beside = "backup restore b --topics jobs --as again";
    estate.must(&prod, &["group resume held", beside]).await;
    assert!(!is_paused(&prod, "held").await);
}

#[quorate_tests::test]
async fn standby_follows_the_pause_and_owner() {
    let estate = Estate::new();
    let prod = cluster_with_pauses(&estate).await;
    let standby = estate.cluster().await;
    let mirror = format!("mirror --from {} --to {} --once", prod.name, standby.name);

    estate.run(&mirror).await.says(0, "");
    assert_paused_and_owned(&standby).await;

    estate.must(&prod, &["group resume held"]).await;
    estate.run(&mirror).await.says(0, "");
    assert!(!is_paused(&standby, "held").await);
    assert!(is_paused(&standby, "timed").await);
}
