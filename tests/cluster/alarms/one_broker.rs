//! The alarms that need only one broker.

use std::fs;
use std::time::{Duration, SystemTime};

use quorate::{Client, Message, Start};
use quorate_certs::Role;
use quorate_tests::{LogDir, broker_name, eventually, topic};

use crate::alarms::lab::Lab;
use crate::alarms::{Walk, find};

const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// Enough finished records for the alarm `release_blocked`.
const JOBS: usize = 1_000;

pub(super) async fn machine_and_topics(walk: &Walk) {
    let mut lab = Lab::of(1);
    lab.set(1, "storage.dedup_table_ids", "16");
    lab.machine(1).is_busy = true;
    lab.start(&[1]).await;
    let client = lab.client().await;
    let admin = &client.admin();
    let settle = Duration::from_secs(1);
    admin.set_balancing().settle(settle).await.unwrap();

    admin.fence().await.unwrap();
    let fenced = walk.raised(admin, "fenced", "the cluster").await;
    admin.lift_fence().await.unwrap();
    fenced.ended(admin).await;

    lab.machine(1).audit_log_fails = true;
    let audit = walk.raised(admin, "audit_log", "broker 1").await;
    lab.machine(1).audit_log_fails = false;
    audit.ended(admin).await;

    short_dedup_window(walk, &client).await;
    tokio::join!(blocked_release(walk, &client), many_rules(walk, &client));

    lab.machine(1).used_percent = 90;
    let low = walk.raised(admin, "disk_low", "broker 1").await;
    let no_room = walk.raised(admin, "cluster_full", "broker 1").await;
    lab.machine(1).used_percent = 99;
    let full = walk.raised(admin, "disk_full", "broker 1").await;
    lab.machine(1).used_percent = 0;
    for alarm in [full, low, no_room] {
        alarm.ended(admin).await;
    }

    let busy = walk.raised(admin, "thread_busy", "broker 1").await;
    lab.machine(1).is_busy = false;
    busy.ended(admin).await;
}

async fn many_rules(walk: &Walk, client: &Client) {
    let admin = &client.admin();
    let adding = (0..800).fold(admin.change_access(), |change, number| {
        change.allow(&format!("client/{number}"), "see", "x")
    });
    let rules = adding.await.unwrap();
    let filling = walk.raised(admin, "table_filling", "access rules").await;
    let added = rules.iter().filter(|rule| rule.on == "x");
    let removing = added.fold(admin.change_access(), |change, rule| change.remove(rule.id));
    removing.await.unwrap();
    filling.ended(admin).await;
}

async fn short_dedup_window(walk: &Walk, client: &Client) {
    let admin = &client.admin();
    topic::create_with(client, 1, &[("topic.dedup_ids_max", "20")]).await;
    let mut next = 0;
    eventually("forgotten message ids", async || {
        next += 50;
        topic::publish(client, 0, next - 50..next, 0).await;
        find(&admin.cluster_status().await.ok()?, "dedup_window_short").map(drop)
    })
    .await;
    let short = walk
        .raised(admin, "dedup_window_short", "topic orders")
        .await;
    let lower = admin.alter_topic("orders").set("dedup_window_ms", "1s");
    lower.await.unwrap();
    short.ended(admin).await;
}

async fn blocked_release(walk: &Walk, client: &Client) {
    let admin = &client.admin();
    admin.create_topic("jobs").partitions(1).await.unwrap();
    let producer = client.producer("jobs").await.unwrap();
    let year_2100 = SystemTime::UNIX_EPOCH + Duration::from_secs(4_102_444_800);
    let delayed = Message::new("job").deliver_at(year_2100);
    let mut deliveries = vec![producer.send(delayed).await.unwrap()];
    for _ in 0..JOBS {
        deliveries.push(producer.send(Message::new("job")).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    let joining = client.group("workers").topics(["jobs"]);
    let joining = joining.set("group.order", "none");
    let mut group = joining.set("group.release", "true").await.unwrap();
    for _ in 0..JOBS {
        group.next().await.unwrap().unwrap().ack();
    }
    group.close().await;
    let blocked = walk.raised(admin, "release_blocked", "jobs/0").await;
    admin
        .delete_records("jobs", Start::Offset(1))
        .await
        .unwrap();
    blocked.ended(admin).await;
}

/// Gives the broker another certificate, in the files that it watches.
fn renew(lab: &Lab, lifetime: Duration) {
    let issued = lab.files.issue(Role::Broker, &broker_name(1), |request| {
        request.ttl = Some(lifetime);
        request.out = Some(lab.files.dir.path().join(lifetime.as_secs().to_string()));
    });
    let (issued, used) = (issued.unwrap(), &lab.files.certificates.brokers[0]);
    fs::rename(issued.key_file.unwrap(), used.key_file.as_ref().unwrap()).unwrap();
    fs::rename(issued.cert_file, &used.cert_file).unwrap();
}

/// A broker that is upgraded, loses a file, and then runs for two weeks.
pub(super) async fn passing_time(walk: &Walk) {
    let mut lab = Lab::of(1);
    lab.options(1).newest_level -= 1;
    lab.options(1).oldest_level = lab.options(1).newest_level;
    renew(&lab, DAY);
    // The connection of the administrator ends with its certificate.
    let lasting = |request: &mut quorate_certs::IssueRequest| request.ttl = Some(25 * DAY);
    lab.files_mut().certificates.admin = lab.files.issue(Role::Admin, "lasting", lasting).unwrap();
    lab.start(&[1]).await;
    let client = lab.client().await;
    // A cluster without topics finishes its upgrade by itself.
    client.admin().create_topic("kept").await.unwrap();
    topic::create(&client, 1).await;
    topic::publish(&client, 0, 0..1, 0).await;
    drop(client);
    lab.stop(1).await;
    let log = LogDir::holding(&lab.files.data_dir(1), topic::text(0).as_bytes());
    fs::remove_file(log.newest()).unwrap();
    lab.options(1).newest_level += 1;
    lab.start(&[1]).await;
    let client = lab.client().await;
    let admin = &client.admin();
    let damaged = walk.raised(admin, "replica_damaged", "orders/0").await;
    admin.delete_topic("orders").await.unwrap();
    damaged.ended(admin).await;

    lab.machine(1).behind = DAY;
    let skew = walk.raised(admin, "clock_skew", "broker 1").await;
    let early = walk
        .raised(admin, "certificate_not_yet_valid", "broker 1")
        .await;
    lab.machine(1).behind = Duration::ZERO;
    early.ended(admin).await;
    skew.ended(admin).await;

    let status = admin.cluster_status().await.unwrap();
    assert_eq!(find(&status, "certificate_expiring"), None);
    lab.skip(21 * HOUR);
    fs::write(&lab.files.certificates.brokers[0].cert_file, "damaged").unwrap();
    let expiring = walk.raised(admin, "certificate_expiring", "broker 1").await;
    let refused = walk.raised(admin, "tls_reload", "broker 1").await;
    renew(&lab, 25 * DAY);
    refused.ended(admin).await;
    expiring.ended(admin).await;

    lab.skip(14 * DAY);
    let unfinished = walk.raised(admin, "feature_level", "the cluster").await;
    admin.finalize().await.unwrap();
    unfinished.ended(admin).await;
}
