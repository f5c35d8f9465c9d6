//! A disk that hangs or has a bad sector: its broker raises an alarm, and clients continue at the
//! other replicas.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate::admin::{Admin, BrokerState, ClusterHealth, ClusterStatus, PartitionHealth};
use quorate::{BrokerId, Client, ErrorKind, PartitionId, Start};
use quorate_tests::{LogDir, eventually, flip, kept_offsets, read_all, topic};
use rustix::io::Errno;

use crate::alarms::faulty_disk::{FaultyDisk, Hanging, SECTOR_AT};
use crate::alarms::lab::Lab;
use crate::alarms::{Walk, find, status_when};

/// Records that fill six segments.
pub(super) const RECORDS: usize = 30;
const FILLER: usize = 200_000;
/// Status requests that take longer than the return of a leadership.
const POLLS: u32 = 12;

pub(super) fn disk(lab: &Lab, id: u16) -> Arc<FaultyDisk> {
    Arc::clone(&lab.machine(id).disk)
}

/// The cluster and its only partition.
#[derive(Debug)]
pub(super) struct View {
    pub(super) status: ClusterStatus,
    pub(super) partition: PartitionHealth,
}

impl View {
    async fn of(admin: &Admin) -> Option<Self> {
        Some(Self {
            status: admin.cluster_status().await.ok()?,
            partition: admin.cluster_partitions().await.ok()?.pop()?,
        })
    }

    fn leader(&self) -> Option<u16> {
        self.partition.leader.map(BrokerId::get)
    }

    pub(super) fn is_in_sync(&self, replicas: usize) -> bool {
        self.partition.in_sync.len() == replicas
    }
}

pub(super) async fn view_when(
    admin: &Admin,
    what: &str,
    mut is_wanted: impl FnMut(&View) -> bool,
) -> View {
    eventually(what, async || View::of(admin).await.filter(&mut is_wanted)).await
}

/// Makes the first of these brokers the leader, and the preferred one.
pub(super) async fn prefer(admin: &Admin, ids: &[u16]) {
    let brokers: Vec<_> = ids.iter().copied().map(BrokerId::new).collect();
    eventually("the preferred leader", async || {
        let view = View::of(admin).await?;
        if view.partition.replicas != brokers {
            let moving = admin.move_partition("orders", PartitionId::new(0), brokers.clone());
            moving.force().await.ok()?;
            return None;
        }
        (view.leader() == Some(ids[0]) && view.is_in_sync(ids.len())).then_some(())
    })
    .await;
}

/// Brokers with the topic `orders`, whose only partition broker 1 leads and prefers to lead.
pub(super) async fn cluster(ids: &[u16], settings: &[(&str, &str)]) -> (Lab, Client) {
    let mut lab = Lab::of(u16::try_from(ids.len()).unwrap());
    for id in ids {
        lab.set(*id, "storage.segment_bytes", "1MiB");
    }
    lab.start(ids).await;
    let client = lab.client().await;
    let admin = &client.admin();
    admin.set_balancing().paused(true).await.unwrap();
    topic::create_with(&client, 1, settings).await;
    prefer(admin, ids).await;
    (lab, client)
}

pub(super) async fn fill(client: &Client) {
    for number in 0..RECORDS {
        topic::publish(client, 0, number..number + 1, FILLER).await;
    }
}

/// The closed segment of a broker with this record.
pub(super) async fn segment(lab: &Lab, id: u16, record: usize) -> PathBuf {
    let groups = lab.files.data_dir(id).join("g");
    let text = topic::text(record);
    eventually("a closed segment", async || {
        let mut dirs = fs::read_dir(&groups).unwrap();
        let has_many = dirs.any(|dir| {
            let files = fs::read_dir(dir.unwrap().path()).unwrap();
            let files = files.map(|file| file.unwrap().path());
            files
                .filter(|file| file.extension() == Some("idx".as_ref()))
                .count()
                > 2
        });
        let log = has_many.then(|| LogDir::holding(&lab.files.data_dir(id), text.as_bytes()))?;
        let (segment, _) = log.place_of(text.as_bytes())?;
        (segment != log.newest()).then_some(segment)
    })
    .await
}

pub(super) fn is_quarantined(lab: &Lab, id: u16) -> bool {
    let mut dirs = fs::read_dir(lab.files.data_dir(id).join("g")).unwrap();
    dirs.any(|dir| dir.unwrap().path().extension().is_some())
}

async fn await_rebuild(lab: &Lab, admin: &Admin, ids: &[u16]) {
    view_when(admin, "rebuilt replicas", |view| {
        let lags = &view.partition.lags;
        let brokers: BTreeSet<_> = lags.iter().map(|(broker, _)| broker).collect();
        assert_eq!(brokers.len(), lags.len(), "{view:?}");
        ids.iter().all(|id| is_quarantined(lab, *id))
            && view.is_in_sync(3)
            && find(&view.status, "replica_damaged").is_none()
    })
    .await;
}

pub(super) async fn assert_subscriber_gets(client: &Client, records: usize) {
    let subscribe = client.subscribe("orders").from(Start::Earliest);
    let mut subscription = subscribe.await.unwrap();
    for offset in 0..records as u64 {
        let record = subscription.next().await.unwrap().unwrap();
        assert_eq!(record.offset.get(), offset);
    }
}

/// Checks that the partition keeps its leader and its term.
pub(super) async fn assert_no_election(admin: &Admin) {
    let (mut polls, mut first) = (0, None);
    view_when(admin, "some rounds without an election", |view| {
        assert!(view.leader().is_some(), "{view:?}");
        let now = (view.leader(), view.partition.term);
        assert_eq!(*first.get_or_insert(now), now);
        polls += 1;
        polls == POLLS
    })
    .await;
}

/// The only broker keeps leading, answers, and tells its readers why it cannot serve them.
pub(super) async fn only_disk_hangs(walk: &Walk) {
    let (lab, client) = cluster(&[1], &[]).await;
    let admin = &client.admin();
    topic::publish(&client, 0, 0..3, 0).await;
    let impatient = lab.impatient_client().await;
    let hang = disk(&lab, 1).hang(Hanging::All);
    let stalled = walk.raised(admin, "disk_stalled", "broker 1").await;
    let error = read_all(&impatient, "orders", 0).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::DataUnavailable, "{error}");
    drop(hang);
    stalled.ended(admin).await;
    assert_eq!(topic::records(&client).await, 3);
}

/// The only broker names its slow disk, and goes on giving receipts.
pub(super) async fn only_disk_is_slow(walk: &Walk) {
    let (lab, client) = cluster(&[1], &[]).await;
    let admin = &client.admin();
    let producer = client.producer("orders").await.unwrap();
    disk(&lab, 1).delay_flushes(Some(Duration::from_millis(300)));
    eventually("the alarm of a slow disk", async || {
        producer.send("late").await.unwrap().await.unwrap();
        find(&admin.cluster_status().await.ok()?, "disk_slow").map(drop)
    })
    .await;
    let slow = walk.raised(admin, "disk_slow", "broker 1").await;
    disk(&lab, 1).delay_flushes(None);
    slow.ended(admin).await;
}

/// Hangs the disk of the metadata's leader, and gives it the partition first.
async fn hang_idle_leader(hanging: Hanging) {
    let (lab, client) = cluster(&[1, 2, 3], &[]).await;
    let admin = &client.admin();
    topic::publish(&client, 0, 0..3, 0).await;
    let status = admin.cluster_status().await.unwrap();
    let victim = status.metadata.leader.unwrap();
    let mut order = [1, 2, 3];
    order.sort_by_key(|id| *id != victim.get());
    prefer(admin, &order).await;
    let hang = disk(&lab, victim.get()).hang(hanging);
    assert_subscriber_gets(&client, 3).await;
    view_when(admin, "other leaders", |view| {
        find(&view.status, "disk_stalled").is_some_and(|alarm| alarm.broker == Some(victim))
            && view.leader().is_some_and(|id| id != victim.get())
            && view.status.metadata.leader.is_some_and(|id| id != victim)
    })
    .await;
    assert_no_election(admin).await;
    drop(hang);
    view_when(admin, "the leadership returns", |view| {
        view.leader() == Some(victim.get())
    })
    .await;
}

#[quorate_tests::test]
async fn idle_broker_gives_up_its_leaderships_when_reads_hang() {
    hang_idle_leader(Hanging::Reads).await;
}

#[quorate_tests::test]
async fn idle_broker_gives_up_its_leaderships_when_flushes_hang() {
    hang_idle_leader(Hanging::Flushes).await;
}

#[quorate_tests::test]
async fn failed_probes_raise_an_alarm_and_end_no_broker() {
    let (lab, client) = cluster(&[1, 2, 3], &[]).await;
    let (admin, walk) = (client.admin(), Walk::default());
    let fail = |fails| (1..=3).for_each(|id| *disk(&lab, id).fails_probes.lock() = fails);
    fail(true);
    let raised = walk.raised(&admin, "disk_stalled", "with errors").await;
    client.publish("orders", "meanwhile").await.unwrap();
    fail(false);
    raised.ended(&admin).await;
}

/// Brokers on shared storage probe at different moments, so one has the alarm before the others.
#[quorate_tests::test]
async fn failed_probes_move_no_leadership() {
    let (lab, client) = cluster(&[1, 2, 3], &[]).await;
    let (admin, mut polls) = (client.admin(), 0);
    let leader = async || admin.topic("orders").await.unwrap().partitions[0].leader;
    let first = Some(BrokerId::new(1));
    *disk(&lab, 1).fails_probes.lock() = true;
    status_when(&admin, "a lasting alarm", |status| {
        polls += u32::from(find(status, "disk_stalled").is_some());
        polls == POLLS
    })
    .await;
    assert_eq!(leader().await, first);
}

/// The broker records the start of each peer on its disk.
#[quorate_tests::test]
async fn broker_with_a_hung_disk_answers_after_a_peer_restarts() {
    let (mut lab, client) = cluster(&[1, 2, 3], &[]).await;
    let _hang = disk(&lab, 1).hang(Hanging::Flushes);
    lab.restart(3).await;
    let (admin, mut polls) = (client.admin(), 0);
    status_when(&admin, "answers while broker 3 reconnects", |status| {
        let is_serving =
            status.health == ClusterHealth::Degraded && status.brokers[2].state == BrokerState::Up;
        polls += u32::from(is_serving && find(status, "disk_stalled").is_some());
        polls == POLLS
    })
    .await;
    // Broker 3 can reach it too.
    let at_third = async || admin.cluster_status_at(BrokerId::new(3)).await.ok();
    eventually("the alarm at broker 3", async || {
        find(&at_third().await?, "disk_stalled").map(drop)
    })
    .await;
    let create = admin.create_topic("new").partitions(6).replicas(2);
    create.await.unwrap();
    for partition in admin.topic("new").await.unwrap().partitions {
        assert!(
            !partition.replicas.contains(&BrokerId::new(1)),
            "{partition:?}"
        );
    }
}

#[quorate_tests::test]
async fn leader_stays_when_the_others_cannot_elect_without_it() {
    let (mut lab, client) = cluster(&[1, 2, 3], &[]).await;
    let admin = &client.admin();
    lab.kill(3).await;
    let producer = client.producer("orders").await.unwrap();
    for _ in 0..3 {
        producer.send("flushed").await.unwrap().await.unwrap();
    }
    // A broker that cannot store a change of the metadata has another reason not to lead.
    let mut seen = Vec::new();
    view_when(admin, "metadata that does not change", |view| {
        let metadata = &view.status.metadata;
        seen.push(metadata.applied);
        metadata.leader.is_some_and(|id| id.get() != 3) && seen.ends_with(&[metadata.applied; 5])
    })
    .await;
    let _hang = disk(&lab, 1).hang(Hanging::Flushes);
    let _unflushed = producer.send("never flushed").await.unwrap();
    view_when(admin, "the alarm", |view| {
        find(&view.status, "disk_stalled").is_some()
    })
    .await;
    assert_no_election(admin).await;
    assert_subscriber_gets(&client, 3).await;
}

#[quorate_tests::test]
async fn every_kind_of_reader_leads_to_the_repair_of_a_bad_sector() {
    let (mut lab, client) = cluster(&[1, 2, 3], &[]).await;
    let admin = &client.admin();
    fill(&client).await;
    let break_sector = async |lab: &Lab, id| {
        disk(lab, id).fail_reads(&segment(lab, id, 7).await, Errno::IO);
    };

    break_sector(&lab, 1).await;
    assert_subscriber_gets(&client, RECORDS).await;
    await_rebuild(&lab, admin, &[1]).await;

    prefer(admin, &[2, 3, 1]).await;
    break_sector(&lab, 2).await;
    let joining = client.group("workers").topics(["orders"]);
    let mut group = joining.set("group.order", "none").await.unwrap();
    let mut offsets = BTreeSet::new();
    while offsets.len() < RECORDS {
        let record = group.next().await.unwrap().unwrap();
        offsets.insert(record.offset);
        record.ack();
    }
    group.close().await;
    await_rebuild(&lab, admin, &[2]).await;

    // Only the scrubber reads a follower. It begins after each start.
    break_sector(&lab, 3).await;
    lab.restart(3).await;
    await_rebuild(&lab, admin, &[3]).await;
}

/// The leader finds its own bad sector when broker 2 asks for a proof.
#[quorate_tests::test]
async fn leader_that_fails_to_fill_a_rebuilt_replica_keeps_voting() {
    let (lab, client) = cluster(&[1, 2, 3], &[]).await;
    let admin = &client.admin();
    fill(&client).await;
    prefer(admin, &[2, 1, 3]).await;
    disk(&lab, 1).fail_reads(&segment(&lab, 1, 17).await, Errno::IO);
    disk(&lab, 2).fail_reads(&segment(&lab, 2, 7).await, Errno::IO);
    assert_subscriber_gets(&client, 8).await;
    await_rebuild(&lab, admin, &[1, 2]).await;
    assert_subscriber_gets(&client, RECORDS).await;
}

#[quorate_tests::test]
async fn only_replica_reports_a_bad_sector_but_no_lack_of_files() {
    let (lab, client) = cluster(&[1], &[]).await;
    let admin = &client.admin();
    fill(&client).await;
    let file = segment(&lab, 1, 7).await;
    let impatient = lab.impatient_client().await;
    let is_damaged = async || {
        let error = read_all(&impatient, "orders", 0).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::DataUnavailable, "{error}");
        find(&admin.cluster_status().await.unwrap(), "replica_damaged").is_some()
    };
    disk(&lab, 1).fail_reads(&file, Errno::MFILE);
    // The client repeats its read for five seconds, which would suffice to find a bad sector.
    assert!(!is_damaged().await);
    disk(&lab, 1).fail_reads(&file, Errno::IO);
    eventually("the alarm", async || is_damaged().await.then_some(())).await;
    let last = client.read("orders").partition(0).last(3).await.unwrap();
    assert_eq!(last.records.len(), 3);
    assert!(!is_quarantined(&lab, 1));
}

#[quorate_tests::test]
async fn sender_of_a_snapshot_finds_its_own_damage() {
    let (mut lab, client) = cluster(&[1, 2, 3], &[("topic.retention_bytes", "4MiB")]).await;
    let admin = &client.admin();
    lab.kill(3).await;
    fill(&client).await;
    eventually("removed records", async || {
        (kept_offsets(&client, "orders").await.ok()?[&0].0 > 0).then_some(())
    })
    .await;
    flip(&segment(&lab, 1, RECORDS - 8).await, SECTOR_AT);
    lab.start(&[3]).await;
    await_rebuild(&lab, admin, &[1]).await;
}

/// Each record has an intact copy, but only while both damaged replicas are kept.
#[quorate_tests::test]
async fn two_damaged_replicas_fill_the_third_without_flapping() {
    let (mut lab, client) = cluster(&[1, 2, 3], &[]).await;
    let admin = &client.admin();
    lab.kill(3).await;
    fill(&client).await;
    flip(&segment(&lab, 1, 22).await, SECTOR_AT);
    assert_subscriber_gets(&client, RECORDS).await;
    view_when(admin, "broker 2 leads", |view| view.leader() == Some(2)).await;
    assert_no_election(admin).await;

    flip(&segment(&lab, 2, 7).await, SECTOR_AT);
    assert_subscriber_gets(&client, RECORDS).await;
    assert_no_election(admin).await;
    lab.start(&[3]).await;
    assert_subscriber_gets(&client, RECORDS).await;
    view_when(admin, "broker 3 has all records", |view| view.is_in_sync(3)).await;
}
