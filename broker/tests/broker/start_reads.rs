//! How much a start reads after a clean stop and after a crash, and that it loses nothing by it.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, Compression, Message, MessageId};
use quorate_broker::InitMode;
use quorate_tests::{RunningBroker, eventually, flip, read_all, topic};

use crate::world::Site;

const VALUE_BYTES: usize = 400;
const MESSAGES: usize = 8_000;
/// What a summary may take for an id in memory. Their number does not grow with the log.
const ID_BYTES_MAX: usize = 32;

/// One broker with one partition.
struct FilledBroker {
    brokers: Site,
    runs: Vec<RunningBroker>,
    client: Client,
}

impl FilledBroker {
    async fn new(settings: &[(&str, &str)], batch_bytes: &str) -> Self {
        Self::on(Site::of(1), settings, batch_bytes).await
    }

    async fn on(brokers: Site, settings: &[(&str, &str)], batch_bytes: &str) -> Self {
        let runs = brokers.start_cluster(1).await;
        let client = brokers.application(&runs).await;
        topic::create_with(&client, 1, settings).await;

        let filled = Self {
            brokers,
            runs,
            client,
        };
        assert_eq!(filled.publish(batch_bytes).await, 0);
        filled
    }

    /// Returns the number of duplicates.
    async fn publish(&self, batch_bytes: &str) -> usize {
        let producer = self
            .client
            .producer("orders")
            .compression(Compression::None);
        let producer = producer
            .set("producer.batch_bytes_max", batch_bytes)
            .await
            .unwrap();
        let mut deliveries = Vec::new();
        for key in (0..MESSAGES).map(topic::text) {
            let message = Message::new(vec![7; VALUE_BYTES]).id(MessageId::hash(&key));
            deliveries.push(producer.send(message.key(key)).await.unwrap());
        }

        let mut duplicates = 0;
        for delivery in deliveries {
            duplicates += usize::from(delivery.await.unwrap().duplicate);
        }
        duplicates
    }

    /// On another thread, so that the client can answer the broker.
    async fn stop(&mut self, how: fn(RunningBroker)) {
        let run = self.runs.remove(0);
        tokio::task::spawn_blocking(move || how(run)).await.unwrap();
    }

    /// Returns what the start has read besides the ids in a summary, in percent of the segment.
    async fn start(&mut self) -> usize {
        let stored = fs::read(self.file(".seg").unwrap()).unwrap().len();
        let summary = self.file("summary.tmp");
        let summary_bytes = summary.map_or(0, |file| fs::read(file).unwrap().len());
        let id_bytes = summary_bytes.min(MESSAGES * ID_BYTES_MAX);

        let gate = Arc::clone(self.brokers.options(1).gate.insert(Arc::default()));
        self.runs.push(self.brokers.begin(1, InitMode::Open, &[1]));
        self.runs[0].ready().await.unwrap();

        let read = gate.bytes_read().saturating_sub(id_bytes);
        self.client = self.brokers.application(&self.runs).await;
        100 * read / stored
    }

    fn file(&self, ending: &str) -> Option<PathBuf> {
        let list = |dir| {
            fs::read_dir(dir)
                .unwrap()
                .map(|entry| entry.unwrap().path())
        };
        let log = list(self.brokers.files.data_dir(1).join("g"))
            .max()
            .unwrap();
        list(log).find(|path| path.to_string_lossy().ends_with(ending))
    }

    async fn assert_whole(&self) {
        assert_eq!(self.publish("1MiB").await, MESSAGES);
        assert_eq!(topic::records(&self.client).await, MESSAGES);
    }
}

#[quorate_tests::test]
async fn start_after_a_clean_stop_reads_less_than_a_fiftieth() {
    let kinds: [(&[_], _); 4] = [
        (&[], "1MiB"),
        (&[], "4KiB"),
        (&[("topic.storage", "compacted")], "64KiB"),
        (&[("topic.flush", "interval:50ms")], "64KiB"),
    ];
    for (settings, batch_bytes) in kinds {
        let mut broker = FilledBroker::new(settings, batch_bytes).await;
        for _ in 0..2 {
            broker.stop(RunningBroker::drain).await;
            assert!(broker.start().await < 2, "{settings:?} {batch_bytes}");
        }
        broker.assert_whole().await;
    }
}

#[quorate_tests::test]
async fn group_keeps_its_position_through_each_kind_of_start() {
    let mut broker = FilledBroker::new(&[], "64KiB").await;
    let stops: [(fn(_), _); 3] = [
        (RunningBroker::drain, 0..2),
        (RunningBroker::kill, 99..110),
        (RunningBroker::drain, 0..2),
    ];
    for (offset, (stop, percent)) in (0..).zip(stops) {
        let group = broker.client.group("workers").topics(["orders"]);
        let mut group = group.await.unwrap();
        let record = group.next().await.unwrap().unwrap();
        assert_eq!(record.offset.get(), offset);
        record.ack();
        group.close().await;

        broker.stop(stop).await;
        assert!(percent.contains(&broker.start().await));
    }
}

#[quorate_tests::test]
async fn start_after_a_crash_reads_each_byte_once() {
    let mut broker = FilledBroker::new(&[], "700KiB").await;
    // Adds small entries, whose flushes raise the durable mark above the large ones.
    broker.assert_whole().await;

    broker.stop(RunningBroker::kill).await;
    assert!((99..105).contains(&broker.start().await));
    broker.assert_whole().await;
}

#[quorate_tests::test]
async fn start_reads_the_log_if_the_summary_is_of_no_use() {
    let mut brokers = Site::of(1);
    brokers.set_all("storage.dedup_table_ids", "6000");
    let mut broker = FilledBroker::on(brokers, &[], "64KiB").await;
    eventually("a table of ids", async || broker.file(".ids")).await;
    // The partition adopts the table with its next entries.
    broker.assert_whole().await;
    broker.stop(RunningBroker::drain).await;
    let summary = broker.file("summary.tmp").unwrap();
    let outdated = fs::read(&summary).unwrap();
    let ids = broker.file(".ids").unwrap();

    let faults: [&dyn Fn(); 4] = [
        &|| fs::remove_file(&ids).unwrap(),
        &|| fs::remove_file(&summary).unwrap(),
        &|| flip(&summary, 500),
        &|| fs::write(&summary, &outdated).unwrap(),
    ];
    for fault in faults {
        fault();
        assert!((99..105).contains(&broker.start().await));
        broker.assert_whole().await;
        broker.stop(RunningBroker::drain).await;
    }
}

#[quorate_tests::test]
async fn clean_stop_adds_no_file_that_stays_open() {
    let mut broker = FilledBroker::new(&[], "64KiB").await;

    broker.stop(RunningBroker::drain).await;

    assert!(broker.file("summary.tmp").is_some());
    assert_eq!(broker.file(".ids"), None);
}

#[quorate_tests::test]
async fn stop_without_time_left_writes_no_summary() {
    let mut broker = FilledBroker::new(&[], "64KiB").await;
    broker.stop(|run| run.drain_within(Duration::ZERO)).await;
    assert_eq!(broker.file("summary.tmp"), None);
}

#[quorate_tests::test]
async fn damage_that_a_start_skips_is_found_and_never_served() {
    let mut broker = FilledBroker::new(&[], "64KiB").await;
    broker.stop(RunningBroker::drain).await;
    flip(&broker.file(".seg").unwrap(), 10_000);
    assert!(broker.start().await < 2);

    eventually("the scrubber finds the damage", async || {
        let status = broker.client.admin().cluster_status().await.unwrap();
        status
            .alarms
            .into_iter()
            .find(|alarm| alarm.code == "replica_damaged")
    })
    .await;
    let address = broker.runs[0].client.to_string();
    let impatient =
        quorate_tests::client_builder(&broker.brokers.files.certificates.admin, &address);
    let impatient = impatient
        .set("client.request_timeout_ms", "2000")
        .await
        .unwrap();
    read_all(&impatient, "orders", 0).await.unwrap_err();

    broker.stop(RunningBroker::drain).await;
    assert_eq!(broker.file("summary.tmp"), None);
}
