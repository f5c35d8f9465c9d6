//! Records that all groups have finished are released, and an alarm names what blocks that.

use std::time::{Duration, SystemTime};

use quorate::{Client, Group, Message, Start};
use quorate_tests::eventually;

use crate::job_topic;
use crate::world::Site;

/// Enough finished records for an alarm.
const JOBS: usize = 1_000;

async fn publish(client: &Client, count: usize, message: &Message) {
    job_topic::publish(client, std::iter::repeat_n(message.clone(), count)).await;
}

async fn join(client: &Client, name: &str, release: bool) -> Group {
    let joining = client.group(name).topics(["jobs"]);
    let joining = joining.set("group.order", "none");
    let joining = joining.set("group.release", &release.to_string());
    joining.await.unwrap()
}

/// Handles so many records, and parks those that are bad.
async fn work(mut group: Group, count: usize) {
    for _ in 0..count {
        let job = group.next().await.unwrap().unwrap();
        match job.text() {
            Some("bad") => job.reject("it is bad"),
            _ => job.ack(),
        }
    }
    group.close().await;
}

async fn blockage(client: &Client) -> Option<String> {
    let status = client.admin().cluster_status().await.unwrap();
    let mut alarms = status.alarms.into_iter();
    let alarm = alarms.find(|alarm| alarm.code == "release_blocked");
    alarm.map(|alarm| alarm.text)
}

async fn stored(client: &Client, partition: u32) -> usize {
    let read = client.read("jobs").partition(partition).limit(10_000);
    read.await.unwrap().records.len()
}

async fn released(client: &Client, partition: u32) {
    eventually("all records are released, without an alarm", async || {
        (stored(client, partition).await == 0 && blockage(client).await.is_none()).then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn parked_record_that_keeps_a_queue_raises_an_alarm() {
    let brokers = Site::of(1);
    let runs = brokers.start_cluster(1).await;
    let client = brokers.application(&runs).await;
    client.admin().create_topic("jobs").await.unwrap();
    publish(&client, 3, &Message::new("job")).await;
    publish(&client, 1, &Message::new("bad")).await;
    publish(&client, JOBS, &Message::new("job")).await;
    work(join(&client, "workers", true).await, JOBS + 4).await;
    let text = eventually("an alarm", async || blockage(&client).await).await;
    assert!(text.contains("group done workers jobs/0@3"), "{text}");
    assert!(text.contains("group redrive workers"), "{text}");
    assert_eq!(stored(&client, 0).await, JOBS + 1);
    // A parked record that is no longer stored blocks nothing.
    let delete = client.admin().delete_records("jobs", Start::Offset(4));
    delete.await.unwrap();
    released(&client, 0).await;
}

#[quorate_tests::test]
async fn delayed_record_that_keeps_a_queue_raises_an_alarm() {
    let brokers = Site::of(1);
    let runs = brokers.start_cluster(1).await;
    let client = brokers.application(&runs).await;
    client.admin().create_topic("jobs").await.unwrap();
    let year_2100 = SystemTime::UNIX_EPOCH + Duration::from_secs(4_102_444_800);
    publish(&client, 1, &Message::new("job").deliver_at(year_2100)).await;
    publish(&client, JOBS, &Message::new("job")).await;
    work(join(&client, "workers", true).await, JOBS).await;
    let text = eventually("an alarm", async || blockage(&client).await).await;
    assert!(
        text.contains("jobs/0@0 is delayed in group workers"),
        "{text}"
    );
    assert_eq!(stored(&client, 0).await, JOBS + 1);
}

/// A partition is added on another broker while a group has no member.
#[quorate_tests::test]
async fn new_partition_waits_for_the_groups_of_other_brokers() {
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    let client = brokers.application(&runs).await;
    let admin = client.admin();
    let create = admin.create_topic("jobs").replicas(1);
    create.await.unwrap();
    // A group of another topic blocks nothing.
    admin.create_topic("mails").replicas(3).await.unwrap();
    let _other = client.group("other").topics(["mails"]).await.unwrap();
    publish(&client, 1, &Message::new("job")).await;
    work(join(&client, "slow", false).await, 1).await;
    admin.alter_topic("jobs").partitions(2).await.unwrap();
    publish(&client, JOBS, &Message::new("job").partition(1)).await;
    work(join(&client, "fast", true).await, JOBS + 1).await;
    released(&client, 0).await;
    assert_eq!(stored(&client, 1).await, JOBS);
    work(join(&client, "slow", false).await, JOBS).await;
    released(&client, 1).await;
}
