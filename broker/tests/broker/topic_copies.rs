//! Topics that are copies of others: what they keep, what they refuse, and their promotion.

use std::iter::empty;
use std::path::Path;
use std::time::{Duration, SystemTime};

use quorate::copy::{
    CopyWriter, GroupDefinition, GroupPosition, RecordBatch, StoredPartition, TopicDefinition,
};
use quorate::{Client, Compression, End, ErrorKind, Message, MessageId, Offset, Start};
use quorate_broker::InitMode;
use quorate_protocol::{
    BatchBuilder, BatchIdentity, GroupId, HybridTime, ProducerEpoch, ProducerId, RecordDraft,
    Sequence, Stamp, StorageMode, Term, TopicId, TopicSettings,
};
use quorate_tests::{RunningBroker, eventually};

use crate::world::Site;

struct CopySite {
    brokers: Site,
    runs: Vec<RunningBroker>,
    client: Client,
}

impl CopySite {
    async fn new(count: u16, settings: &[(&str, &str)]) -> Self {
        let mut brokers = Site::of(count);
        settings
            .iter()
            .for_each(|(key, value)| brokers.set_all(key, value));
        let runs = brokers.start_cluster(count).await;
        let client = brokers.application(&runs).await;
        Self {
            brokers,
            runs,
            client,
        }
    }

    /// Kills the only broker, and starts it again.
    async fn restart(&mut self) {
        self.runs.remove(0).kill();
        self.runs.push(self.brokers.begin(1, InitMode::Open, &[]));
        self.runs[0].ready().await.unwrap();
        self.client = self.brokers.application(&self.runs).await;
    }

    async fn definition(&self, name: &str) -> TopicDefinition {
        let topics = self.client.copies().topics().await.unwrap();
        topics.into_iter().find(|topic| topic.name == name).unwrap()
    }

    async fn partition(&self, name: &str) -> StoredPartition {
        self.client
            .copies()
            .partition(name, self.definition(name).await.id, 0)
    }

    /// Creates a copy of a topic that exists nowhere, and opens it.
    async fn empty_copy(&self, name: &str, settings: TopicSettings) -> CopyWriter {
        let source = TopicDefinition {
            name: String::new(),
            id: TopicId::new(7),
            partitions: 1,
            replicas: 0,
            settings,
        };
        let copies = self.client.copies();
        let id = copies.create(name, &source).await.unwrap().id;
        copies.partition(name, id, 0).writer().await.unwrap()
    }

    /// Brings a copy up to date with `source`, which has the same name.
    async fn mirror(&self, source: &Self, name: &str) {
        let (topic, copies) = (source.definition(name).await, self.client.copies());
        let id = copies.create(name, &topic).await.unwrap().id;
        let from = source.partition(name).await;
        let state = from.state_with_positions().await.unwrap();
        let mut writer = copies.partition(name, id, 0).writer().await.unwrap();
        while writer.end() < state.end {
            let page = from.read(writer.end(), state.end, 20_000).await.unwrap();
            writer
                .append_page(&page, topic.settings.is_compacted())
                .await
                .unwrap();
        }
        for group in source.client.copies().groups().await.unwrap() {
            copies.restore_group(&group, true).await.unwrap();
            let owning = copies.restore_group_owner(&group.name, &group.owner);
            owning.await.unwrap();
            writer
                .set_position(&group.name, state.positions.get(&group.name))
                .await
                .unwrap();
        }
        writer.flush().await.unwrap();
    }

    async fn promote(&self, name: &str) -> u64 {
        let id = self.definition(name).await.id;
        self.client.copies().promote(name, id).await.unwrap()[0].get()
    }

    /// Each record with all fields that a copy keeps.
    async fn records(&self, name: &str) -> Vec<(u64, String)> {
        let subscribing = self
            .client
            .subscribe(name)
            .from(Start::Earliest)
            .until(End::Tail);
        let (mut subscription, mut all) = (subscribing.await.unwrap(), Vec::new());
        while let Some(record) = subscription.next().await {
            let one = record.unwrap();
            let fields = (
                one.hlc,
                one.producer_timestamp,
                one.id,
                &one.key,
                &one.value,
                &one.headers,
            );
            all.push((one.offset.get(), format!("{fields:?}")));
        }
        all
    }

    async fn offsets(&self, name: &str) -> Vec<u64> {
        self.records(name)
            .await
            .into_iter()
            .map(|(offset, _)| offset)
            .collect()
    }

    async fn publish(&self, name: &str, numbers: std::ops::Range<u128>) {
        let producer = self
            .client
            .producer(name)
            .compression(Compression::Lz4)
            .await
            .unwrap();
        for number in numbers {
            drop(producer.send(message(number)).await.unwrap());
        }
        producer.close().await.unwrap();
    }
}

fn message(number: u128) -> Message {
    let message = Message::new(format!("value {number} ").repeat(9)).key(format!("key {number}"));
    message
        .header("kind", "test")
        .id(MessageId::new(number + 1))
}

/// A batch that was appended in 1970, with the key `offset % 50` and so many bytes in each record.
fn batch(offsets: std::ops::Range<u64>, bytes: usize, producer: u64) -> RecordBatch {
    let mut builder = BatchBuilder::new(256);
    for offset in offsets.clone() {
        let (key, value) = ((offset % 50).to_string(), vec![b'x'; bytes]);
        let record = RecordDraft {
            key: Some(key.as_bytes()),
            value: Some(&value),
            headers: &[],
            timestamp_us: 5,
            id: None,
        };
        builder.push(&record).unwrap();
    }
    let identity = BatchIdentity {
        producer_id: ProducerId::new(producer),
        epoch: ProducerEpoch::new(3),
        base_sequence: Sequence::new(offsets.start),
        topic_hash: 0,
    };
    builder.finish(identity).stamp(Stamp {
        base_offset: Offset::new(offsets.start),
        term: Term::new(99),
        append_time: HybridTime::from_parts(1_000 + offsets.start, 0),
        group: GroupId::new(99),
    })
}

#[quorate_tests::test]
async fn copy_equals_its_source_and_knows_its_message_ids() {
    let source = CopySite::new(1, &[]).await;
    let mut target = CopySite::new(1, &[("storage.dedup_table_ids", "1024")]).await;
    source.client.admin().create_topic("orders").await.unwrap();
    for round in [0, 3_000] {
        source.publish("orders", round..round + 3_000).await;
        // The second time, the deletion overtakes the copy.
        let before = Start::Offset(u64::try_from(round).unwrap() + 17);
        source
            .client
            .admin()
            .delete_records("orders", before)
            .await
            .unwrap();
        target.mirror(&source, "orders").await;
        assert!(target.records("orders").await == source.records("orders").await);
        target.restart().await;
    }
    assert_eq!(
        target.offsets("orders").await,
        (3_017..6_000).collect::<Vec<_>>()
    );
    assert_eq!(target.promote("orders").await, 6_000);
    let recently = quorate_tests::now() - Duration::from_secs(60);
    // The first producers of both clusters have the same id.
    let fresh = target.client.publish("orders", "new").await.unwrap();
    assert_eq!(
        (fresh.offset, fresh.duplicate),
        (Some(Offset::new(6_000)), false)
    );
    assert!(fresh.timestamp.unwrap() > recently);
    target.restart().await;
    for number in [17, 3_017, 5_999] {
        let again = target
            .client
            .publish("orders", message(number))
            .await
            .unwrap();
        assert_eq!(
            (again.offset.map(|at| at.get().into()), again.duplicate),
            (Some(number), true)
        );
    }
    assert_eq!(target.promote("orders").await, 6_000);
}

#[quorate_tests::test]
async fn copy_refuses_other_writers_until_it_is_promoted() {
    let site = CopySite::new(1, &[]).await;
    let (client, admin) = (&site.client, site.client.admin());
    let mut writer = site.empty_copy("orders", TopicSettings::default()).await;
    let spooled = ProducerId::of_spool(1 << 40, 7).get();
    writer.append(&batch(0..4, 1, spooled)).await.unwrap();
    writer.flush().await.unwrap();
    admin.create_group("billing").await.unwrap();
    let dir = tempfile::TempDir::new().unwrap();
    let spool = client.spool(dir.path(), "orders").await.unwrap();
    spool.send("spooled").await.unwrap();
    let producer = client.producer("orders").await.unwrap();
    let refusals = [
        producer.send("x").await.unwrap().await.err(),
        spool.drain(Duration::from_secs(20)).await.err(),
        admin.delete_records("orders", Start::Latest).await.err(),
        admin
            .reset_group("billing", Start::Latest)
            .topic("orders")
            .await
            .err(),
    ];
    assert_eq!(
        refusals.map(|error| error.unwrap().kind()),
        [ErrorKind::ReadOnlyTopic; 4]
    );
    assert!(client.copies().list().await.unwrap()[0].read_only);

    assert_eq!(site.promote("orders").await, 4);
    producer.send("x").await.unwrap().await.unwrap();
    eventually("the spool forwards", async || {
        spool.drain(Duration::from_secs(5)).await.ok()
    })
    .await;
    assert_eq!(site.offsets("orders").await, [0, 1, 2, 3, 4, 5]);
    writer.append(&batch(4..5, 1, 1)).await.unwrap();
    assert_eq!(
        writer.flush().await.unwrap_err().kind(),
        ErrorKind::PreconditionFailed
    );
    let listed = client.copies().list().await.unwrap().remove(0);
    assert_eq!((listed.source, listed.read_only), (TopicId::new(7), false));
    let source = TopicDefinition {
        id: listed.source,
        ..site.definition("orders").await
    };
    let again = client.copies().create("orders", &source).await;
    assert_eq!(again.unwrap_err().kind(), ErrorKind::AlreadyExists);
}

#[quorate_tests::test]
async fn copy_keeps_the_position_of_a_spool() {
    let (source, target) = (CopySite::new(1, &[]).await, CopySite::new(1, &[]).await);
    source.client.admin().create_topic("orders").await.unwrap();
    let forward = async |site: &CopySite, dir: &Path, count| {
        let spool = site
            .client
            .spool(dir, "orders")
            .to_this_cluster()
            .await
            .unwrap();
        for _ in 0..count {
            spool.send("x").await.unwrap();
        }
        let drained = spool.drain(Duration::from_secs(20)).await;
        let status = spool.status().await.unwrap();
        assert_eq!(
            drained.map_err(|error| error.kind()).err(),
            (status.lost_by_cluster > 0).then_some(ErrorKind::SpoolLost)
        );
        spool.close().await.unwrap();
        (status.lost_by_cluster, status.maybe_repeated)
    };
    let dir = tempfile::TempDir::new().unwrap();
    forward(&source, dir.path(), 5).await;
    target.mirror(&source, "orders").await;
    forward(&source, dir.path(), 2).await;
    target.promote("orders").await;
    assert_eq!(forward(&target, dir.path(), 1).await, (2, 0));
    assert_eq!(target.offsets("orders").await, [0, 1, 2, 3, 4, 5]);
}

#[quorate_tests::test]
async fn group_continues_in_the_copy_after_promotion() {
    let (source, target) = (CopySite::new(1, &[]).await, CopySite::new(1, &[]).await);
    source.client.admin().create_topic("jobs").await.unwrap();
    source.publish("jobs", 0..6).await;
    let join = |site: &CopySite| {
        site.client
            .group("crew")
            .topics(["jobs"])
            .set("group.order", "none")
    };
    let mut group = join(&source).set("group.release", "true").await.unwrap();
    for _ in 0..6 {
        let job = group.next().await.unwrap().unwrap();
        match job.offset.get() {
            0 => job.reject("bad"),
            2 => job.nack(Some(Duration::from_secs(2))),
            _ => job.ack(),
        }
    }
    group.close().await;
    source.publish("jobs", 6..7).await;
    target.mirror(&source, "jobs").await;
    let positions = async |site: &CopySite| {
        site.partition("jobs")
            .await
            .state_with_positions()
            .await
            .unwrap()
            .positions
    };
    let groups = async |site: &CopySite| site.client.copies().groups().await.unwrap();
    assert_eq!(groups(&target).await, groups(&source).await);
    let mut group = join(&target).await.unwrap();
    assert!(
        tokio::time::timeout(Duration::from_millis(500), group.next())
            .await
            .is_err()
    );
    assert_eq!(positions(&target).await, positions(&source).await);

    target.promote("jobs").await;
    let mut jobs = Vec::new();
    for _ in 0..2 {
        let job = group.next().await.unwrap().unwrap();
        jobs.push((job.offset.get(), job.attempt()));
        job.ack();
    }
    jobs.sort_unstable();
    assert_eq!(jobs, [(2, 2), (6, 1)]);
    let parked = target
        .client
        .admin()
        .list_parked("crew", None)
        .await
        .unwrap()
        .records;
    assert_eq!(
        (
            parked.len(),
            parked[0].offset.get(),
            parked[0].reason.as_deref()
        ),
        (1, 0, Some("bad"))
    );
}

#[quorate_tests::test]
async fn restored_group_without_a_position_begins_at_its_creation() {
    let site = CopySite::new(1, &[]).await;
    let group = GroupDefinition {
        name: "late".to_owned(),
        // Groups begin one second early, and the second batch has the time 2,001,000.
        created_us: 3_000_000,
        settings: [("from".to_owned(), "latest".to_owned())].into(),
        ..GroupDefinition::default()
    };
    site.client
        .copies()
        .restore_group(&group, false)
        .await
        .unwrap();
    let settings = TopicSettings {
        storage: StorageMode::COMPACTED,
        ..TopicSettings::default()
    };
    let mut writer = site.empty_copy("users", settings).await;
    for first in [0, 2_000_000] {
        writer.append(&batch(first..first + 1, 1, 1)).await.unwrap();
    }
    writer.flush().await.unwrap();
    site.promote("users").await;
    let mut group = site.client.group("late").topics(["users"]).await.unwrap();
    assert_eq!(group.next().await.unwrap().unwrap().offset.get(), 2_000_000);
}

#[quorate_tests::test]
async fn record_is_parked_if_its_dead_letter_topic_is_read_only() {
    let site = CopySite::new(1, &[]).await;
    drop(site.empty_copy("failed", TopicSettings::default()).await);
    site.client.admin().create_topic("jobs").await.unwrap();
    site.publish("jobs", 0..1).await;
    let joining = site
        .client
        .group("crew")
        .topics(["jobs"])
        .set("group.dead_letter", "failed");
    let mut group = joining.await.unwrap();
    group.next().await.unwrap().unwrap().reject("bad");
    let parked = async || {
        site.client
            .admin()
            .list_parked("crew", None)
            .await
            .ok()?
            .records
            .pop()
    };
    let reason = eventually("a parked record", parked).await.reason.unwrap();
    assert!(reason.contains("read-only"), "{reason}");
    assert!(site.offsets("failed").await.is_empty());
}

#[quorate_tests::test]
async fn promotion_is_kept_in_checkpoints() {
    let mut site = CopySite::new(1, &[("storage.segment_bytes", "1MiB")]).await;
    let mut writer = site.empty_copy("orders", TopicSettings::default()).await;
    writer.append(&batch(0..3, 1, 1)).await.unwrap();
    writer.flush().await.unwrap();
    site.promote("orders").await;
    for _ in 0..8 {
        site.client
            .publish("orders", vec![7; 600_000])
            .await
            .unwrap();
    }
    site.restart().await;
    assert_eq!(site.promote("orders").await, 3);
}

#[quorate_tests::test]
async fn long_position_is_stored_whole_and_can_be_removed() {
    let site = CopySite::new(1, &[]).await;
    let mut writer = site.empty_copy("jobs", TopicSettings::default()).await;
    let group = GroupDefinition {
        name: "crew".to_owned(),
        created_us: 5,
        ..GroupDefinition::default()
    };
    assert!(
        site.client
            .copies()
            .restore_group(&group, false)
            .await
            .unwrap()
    );
    assert!(
        !site
            .client
            .copies()
            .restore_group(&group, false)
            .await
            .unwrap()
    );
    let open = (0..50_000).map(|at| (Offset::new(at * 2), Offset::new(at * 2 + 1)));
    let position = GroupPosition::new(Offset::new(200_000), open, empty(), empty(), empty());
    writer.delete_below(Offset::new(90_000)).await.unwrap();
    for wanted in [Some(position), None] {
        writer.set_position("crew", wanted.as_ref()).await.unwrap();
        writer.flush().await.unwrap();
        let mut state = site
            .partition("jobs")
            .await
            .state_with_positions()
            .await
            .unwrap();
        assert!(state.positions.remove("crew") == wanted.map(|wanted| wanted.clamp(state.end)));
        assert_eq!((state.log_start.get(), state.end.get()), (90_000, 90_000));
    }
}

#[quorate_tests::test]
async fn compacted_copy_has_gaps_and_is_compacted_again() {
    let mut site = CopySite::new(1, &[("storage.segment_bytes", "1MiB")]).await;
    let settings = TopicSettings {
        storage: StorageMode::COMPACTED,
        ..TopicSettings::default()
    };
    let mut writer = site.empty_copy("users", settings).await;
    let far = 50 << 33;
    for first in (1..=600).map(|number| number * 5).chain([far]) {
        writer
            .append(&batch(first..first + 2, 2_000, 1))
            .await
            .unwrap();
    }
    writer.skip_to(Offset::new(far + 9)).await.unwrap();
    writer.flush().await.unwrap();
    let newest: Vec<_> = (592..=599)
        .flat_map(|number| [number * 5, number * 5 + 1])
        .collect();
    let newest = [&[2_955, 2_956][..], &newest, &[far, far + 1]].concat();
    eventually("a pass", async || {
        (site.offsets("users").await == newest).then_some(())
    })
    .await;
    site.restart().await;
    let second = CopySite::new(1, &[]).await;
    second.mirror(&site, "users").await;
    assert_eq!(second.records("users").await, site.records("users").await);
    assert_eq!(
        second.definition("users").await.settings.storage,
        settings.storage
    );
    let found = second.client.get("users", "1").await.unwrap();
    assert_eq!(found.unwrap().offset.get(), far + 1);
    assert_eq!(second.promote("users").await, far + 9);
    let mut group = second
        .client
        .group("readers")
        .topics(["users"])
        .await
        .unwrap();
    second.client.publish("users", message(1)).await.unwrap();
    for offset in newest.into_iter().chain([far + 9]) {
        let record = group.next().await.unwrap().unwrap();
        assert_eq!(record.offset.get(), offset);
        record.ack();
    }
    group.commit().await.unwrap();
}

#[quorate_tests::test]
async fn retention_waits_for_the_promotion() {
    let site = CopySite::new(1, &[]).await;
    let settings = TopicSettings {
        retention_time_ms: 60_000,
        ..TopicSettings::default()
    };
    for name in ["kept", "promoted"] {
        let mut writer = site.empty_copy(name, settings).await;
        writer.append(&batch(0..3, 1, 1)).await.unwrap();
        writer.flush().await.unwrap();
    }
    site.promote("promoted").await;
    let start = async |name| {
        site.partition(name)
            .await
            .state()
            .await
            .unwrap()
            .log_start
            .get()
    };
    eventually("retention", async || {
        (start("promoted").await == 3).then_some(())
    })
    .await;
    assert_eq!(site.offsets("kept").await, [0, 1, 2]);
}

#[quorate_tests::test]
async fn items_that_do_not_fit_the_copy_are_refused() {
    let site = CopySite::new(1, &[]).await;
    let mut first = site.empty_copy("orders", TopicSettings::default()).await;
    let partition = site.partition("orders").await;
    let mut second = partition.writer().await.unwrap();
    // It is longer than `limits.batch_bytes_max`, and is divided.
    first.append(&batch(0..10, 300_000, 1)).await.unwrap();
    first.flush().await.unwrap();
    let late = batch(10..11, 1, 1);
    let refusal = async |writer: &mut CopyWriter, batch: &RecordBatch| {
        let written = async {
            writer.append(batch).await?;
            writer.flush().await
        };
        written.await.err().map(|error| error.kind())
    };
    assert_eq!(
        refusal(&mut second, &batch(0..1, 1, 1)).await,
        Some(ErrorKind::PreconditionFailed)
    );
    assert_eq!(refusal(&mut first, &late).await, None);
    for (batch, kind) in [
        (batch(12..13, 1, 1), ErrorKind::InvalidArgument),
        (batch(0..12, 1, 1), ErrorKind::InvalidArgument),
        (batch(11..12, 2_000_000, 1), ErrorKind::BatchTooLarge),
    ] {
        assert_eq!(
            refusal(&mut partition.writer().await.unwrap(), &batch).await,
            Some(kind)
        );
    }
    first.delete_below(Offset::new(1 << 62)).await.unwrap();
    assert_eq!(
        first.flush().await.unwrap_err().kind(),
        ErrorKind::InvalidArgument
    );
    assert_eq!(site.offsets("orders").await, (0..11).collect::<Vec<_>>());
    site.client.admin().create_topic("plain").await.unwrap();
    let (copies, plain) = (site.client.copies(), site.definition("plain").await);
    let errors = [
        site.partition("plain").await.writer().await.err(),
        copies.promote("plain", plain.id).await.err(),
    ];
    assert_eq!(
        errors.map(|error| error.unwrap().kind()),
        [ErrorKind::PreconditionFailed; 2]
    );
    assert_eq!(
        copies.create("plain", &plain).await.unwrap_err().kind(),
        ErrorKind::AlreadyExists
    );
}

#[quorate_tests::test]
async fn writer_continues_with_the_next_leader() {
    let mut site = CopySite::new(3, &[]).await;
    let mut writer = site.empty_copy("orders", TopicSettings::default()).await;
    let leader = site
        .client
        .admin()
        .topic("orders")
        .await
        .unwrap()
        .partitions[0]
        .leader;
    for first in (0..2_000).step_by(2) {
        writer
            .append(&batch(first..first + 2, 500, 1))
            .await
            .unwrap();
        if first == 1_000 {
            site.runs
                .remove(usize::from(leader.unwrap().get()) - 1)
                .kill();
        }
    }
    writer.flush().await.unwrap();
    assert_eq!(site.promote("orders").await, 2_000);
    assert_eq!(site.offsets("orders").await, (0..2_000).collect::<Vec<_>>());
}

#[quorate_tests::test]
async fn copies_need_an_administrator() {
    let brokers = Site::of(1);
    let runs = brokers.start_cluster(1).await;
    let other = brokers.application_of(&runs, "app").await.copies();
    let site = CopySite {
        client: brokers.application(&runs).await,
        brokers,
        runs,
    };
    site.client.admin().create_topic("orders").await.unwrap();
    site.publish("orders", 0..2).await;
    let topic = site.definition("orders").await;
    let (own, foreign) = (
        site.partition("orders").await,
        other.partition("orders", topic.id, 0),
    );
    assert_eq!(own.state_with_positions().await.unwrap().end.get(), 2);
    let group = GroupDefinition {
        name: "crew".to_owned(),
        ..GroupDefinition::default()
    };
    let errors = [
        other.create("copy", &topic).await.err(),
        other.promote("orders", topic.id).await.err(),
        other.restore_group(&group, true).await.err(),
        other.groups().await.err(),
        foreign.writer().await.err(),
        foreign.state().await.err(),
    ];
    assert_eq!(
        errors.map(|error| error.unwrap().kind()),
        [ErrorKind::AuthorizationFailed; 6]
    );
}

#[quorate_tests::test]
async fn restored_revocation_keeps_its_time_and_never_narrows() {
    let site = CopySite::new(1, &[]).await;
    let time = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
    for (seconds, banned) in [(2_000, true), (1_000, false)] {
        site.client
            .copies()
            .restore_revocation("client/app", None, time(seconds), banned)
            .await
            .unwrap();
        let stored = site.client.admin().revocations().await.unwrap().remove(0);
        assert_eq!((stored.issued_until, stored.banned), (time(2_000), true));
    }
}

#[quorate_tests::test]
async fn groups_are_listed_beyond_one_page() {
    let site = CopySite::new(1, &[]).await;
    let copies = site.client.copies();
    for number in 0..201 {
        site.client
            .admin()
            .create_group(&format!("crew-{number:03}"))
            .await
            .unwrap();
    }
    let groups = copies.groups().await.unwrap();
    assert_eq!((groups.len(), groups[200].name.as_str()), (201, "crew-200"));
}
