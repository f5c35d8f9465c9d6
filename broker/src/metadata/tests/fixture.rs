//! A broker without sessions: replication, partitions and metadata on one volume.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_net::memory::MemoryAccount;
use quorate_protocol::{
    BatchBuilder, BatchIdentity, BrokerId, ByteSize, CreateTopic, DraftBatch, FEATURE_LEVELS,
    HybridTime, LEVEL_MIN, MessageId, Offset, PartitionId, ProducerEpoch, ProducerId, RecordDraft,
    Sequence, StorageId, Text, TopicCreated, TopicId, TopicSettings,
};
use quorate_storage::Storage;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::Clock;
use crate::config::PeerSeed;
use crate::metadata::{
    ClusterOrigin, Config, Environment, Limits, LocalStatus, Metadata, MetadataMachine,
    MetadataStartError, Registration,
};
use crate::partition::{AppendError, Partition, PartitionMachine, Receipt, Registry};
use crate::replication::{Replication, ReplicationConfig, StateMachine};
use crate::{partition, replication};

pub(super) const BROKER: BrokerId = BrokerId::new(1);

/// A clock that tests control.
#[derive(Debug)]
pub(super) struct ManualClock {
    micros: AtomicU64,
    /// How far wall time is ahead of the true time.
    ahead: AtomicU64,
}

impl ManualClock {
    pub(super) fn advance(&self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap();
        self.micros.fetch_add(micros, Ordering::Relaxed);
    }

    /// Sets wall time ahead of the true time.
    pub(super) fn shift(&self, ahead: Duration) {
        let micros = u64::try_from(ahead.as_micros()).unwrap();
        self.ahead.store(micros, Ordering::Relaxed);
    }
}

impl Clock for ManualClock {
    fn now_micros(&self) -> u64 {
        self.micros.load(Ordering::Relaxed) + self.ahead.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_micros(self.micros.load(Ordering::Relaxed))
    }
}

/// What survives a restart of the broker.
#[derive(Clone)]
pub(super) struct TestMachine {
    pub(super) storage: Arc<dyn Storage>,
    pub(super) root: PathBuf,
    pub(super) clock: Arc<ManualClock>,
    entropy: Arc<AtomicU64>,
    starts: Arc<AtomicU64>,
    /// The bootstrap brokers of the cluster. Only the first one is ever started.
    pub(super) initial_brokers: u16,
    /// The replication of group 0 in the current run.
    group_zero: Arc<Mutex<Option<Replication<MetadataMachine>>>>,
}

/// One run of the broker.
pub(super) struct TestBroker {
    pub(super) metadata: Metadata,
    pub(super) registry: Registry,
    pub(super) clock: Arc<ManualClock>,
    groups: Replication<PartitionMachine>,
    group_zero: Replication<MetadataMachine>,
    stop: CancellationToken,
    tracker: TaskTracker,
}

impl TestMachine {
    pub(super) fn new(storage: Arc<dyn Storage>, root: &Path) -> Self {
        for dir in ["", "g", "state"] {
            match storage.create_dir(&root.join(dir)) {
                Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                    panic!("{error}")
                }
                _ => storage.sync_dir(root).unwrap(),
            }
        }
        let clock = Arc::new(ManualClock {
            micros: AtomicU64::new(1_700_000_000_000_000),
            ahead: AtomicU64::new(0),
        });
        Self {
            storage,
            root: root.into(),
            clock,
            entropy: Arc::default(),
            starts: Arc::default(),
            initial_brokers: 1,
            group_zero: Arc::default(),
        }
    }

    /// Stops this broker's replica of group 0 as soon as it exists.
    pub(super) async fn end_metadata(&self) {
        let logs = self.root.join("g");
        while self.storage.list(&logs).unwrap().is_empty() {
            tokio::task::yield_now().await;
        }
        let group_zero = self.group_zero.lock().clone();
        group_zero.expect("it was started").shutdown().await;
    }

    pub(super) async fn start(&self) -> TestBroker {
        self.try_start(true).await.unwrap()
    }

    pub(super) async fn restart(&self) -> TestBroker {
        self.try_start(false).await.unwrap()
    }

    pub(super) async fn try_start(&self, fresh: bool) -> Result<TestBroker, MetadataStartError> {
        let tracker = TaskTracker::new();
        let stop = CancellationToken::new();
        let groups = self.replication("state/1.log", &tracker);
        let group_zero = self.replication("state/0.log", &tracker);
        *self.group_zero.lock() = Some(group_zero.clone());
        let config = partition::Config {
            data_dir: self.root.clone(),
            segment_bytes: ByteSize::new(1 << 20),
            batch_bytes_max: ByteSize::new(1 << 20),
            retention_interval: Duration::from_secs(3_600),
            memory_records_max: None,
        };
        let environment = partition::Environment {
            replication: groups.clone(),
            storage: Arc::clone(&self.storage),
            clock: self.clock.clone(),
            tracker: tracker.clone(),
            stop: stop.clone(),
            metrics: Arc::default(),
        };
        let registry = Registry::new(config, environment);
        let entropy = Arc::clone(&self.entropy);
        let environment = Environment {
            replication: group_zero.clone(),
            registry: registry.clone(),
            peers: None,
            local_status: watch::channel(LocalStatus::default()).1,
            clock: self.clock.clone(),
            storage: Arc::clone(&self.storage),
            entropy: Arc::new(move || u128::from(entropy.fetch_add(1, Ordering::Relaxed)) + 7),
            metrics: Arc::default(),
            tracker: tracker.clone(),
            stop: stop.clone(),
        };
        let metadata = Metadata::start(self.config(fresh), "", Arc::default(), environment).await?;
        let clock = self.clock.clone();
        Ok(TestBroker {
            metadata,
            registry,
            clock,
            groups,
            group_zero,
            stop,
            tracker,
        })
    }

    fn config(&self, fresh: bool) -> Config {
        let seed = |id: u16| PeerSeed {
            id: BrokerId::new(id),
            name: format!("broker-{id}"),
            address: "127.0.0.1:4748".into(),
        };
        let seeds = (1..=self.initial_brokers).map(seed).collect();
        Config {
            cluster: "test".into(),
            data_dir: self.root.clone(),
            id: BROKER,
            registration: Registration {
                name: "broker-1".into(),
                client_address: "127.0.0.1:4747".into(),
                peer_address: "127.0.0.1:4748".into(),
                storage: StorageId::new(1),
            },
            starts: self.starts.fetch_add(1, Ordering::Relaxed) + 1,
            feature_levels: FEATURE_LEVELS,
            oldest_level: LEVEL_MIN,
            origin: Some(ClusterOrigin::new_cluster(BROKER, seeds)),
            seeds: Vec::new(),
            fresh,
            first_start: crate::metadata::FirstStart::Join,
            bootstraps_closed: false,
            preferred_leader: true,
            limits: Limits {
                partitions_per_topic_max: 16,
                partitions_max: 40,
                topics_max: 100,
                record_bytes_max: 1 << 20,
                auto_create_partitions: 2,
            },
        }
    }

    fn replication<M: StateMachine>(
        &self,
        state_log: &str,
        tracker: &TaskTracker,
    ) -> Replication<M> {
        let clock = self.clock.clone();
        let environment = replication::Environment {
            storage: Arc::clone(&self.storage),
            now: Arc::new(move || HybridTime::from_parts(clock.now_micros(), 0)),
            tracker: tracker.clone(),
            state_log: self.root.join(state_log).into(),
            peers: None,
            metrics: Arc::default(),
        };
        Replication::start(
            environment,
            ReplicationConfig::default(),
            &MemoryAccount::default(),
        )
        .unwrap()
    }
}

impl TestBroker {
    pub(super) async fn create(&self, name: &str, partitions: u32) -> TopicCreated {
        self.metadata
            .create_topic(&create(name, partitions))
            .await
            .unwrap()
    }

    pub(super) fn partition(&self, topic: TopicId, number: u32) -> Partition {
        self.registry
            .get(topic, PartitionId::new(number))
            .expect("the partition is open")
    }

    /// Shuts down gracefully.
    pub(super) async fn shutdown(self) {
        self.stop.cancel();
        self.groups.shutdown().await;
        self.group_zero.shutdown().await;
        self.tracker.close();
        self.tracker.wait().await;
    }

    /// Stops the background tasks, so that later changes of the topology are not carried out.
    pub(super) fn stop_following(&self) {
        self.stop.cancel();
    }

    /// Stops the background tasks without closing anything.
    pub(super) fn kill(self) {
        self.stop.cancel();
    }
}

pub(super) fn create(name: &str, partitions: u32) -> CreateTopic {
    CreateTopic {
        name: Text::try_from(name).unwrap(),
        partitions,
        replicas: 0,
        settings: TopicSettings::default(),
        if_not_exists: false,
        dry_run: false,
    }
}

/// A batch of records numbered from `base`, with message ids if `ids` is set.
pub(super) fn draft(topic: TopicId, base: u64, values: &[String], ids: bool) -> DraftBatch {
    let mut builder = BatchBuilder::new(4_096);
    for (number, value) in (u128::from(base)..).zip(values) {
        let record = RecordDraft {
            key: None,
            value: Some(value.as_bytes()),
            headers: &[],
            timestamp_us: 1,
            id: ids.then(|| MessageId::new(number + 1)),
        };
        builder.push(&record).unwrap();
    }
    builder.finish(BatchIdentity {
        producer_id: ProducerId::new(1_024),
        epoch: ProducerEpoch::new(0),
        base_sequence: Sequence::new(base),
        topic_hash: topic.hash32(),
    })
}

pub(super) async fn publish(
    partition: &Partition,
    draft: DraftBatch,
) -> Result<Receipt, AppendError> {
    partition.append(draft, None, false).await?.await
}

/// All records of a partition with their offsets.
pub(super) async fn contents(partition: &Partition) -> Vec<(Offset, String)> {
    let end = *partition.high_watermark().borrow();
    let mut next = *partition.log_start().borrow();
    let mut found = Vec::new();
    while next < end {
        for batch in partition.read(next, 64 << 10).await.unwrap() {
            let payload = batch.payload();
            let count = batch.record_count();
            let records = quorate_protocol::records(&payload, count, batch.base_timestamp_us());
            for (offset, record) in (batch.base_offset().get()..).zip(records) {
                let value = record.unwrap().value.unwrap().to_vec();
                found.push((Offset::new(offset), String::from_utf8(value).unwrap()));
            }
            next = batch.next_offset();
        }
    }
    found
}

pub(super) fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        tokio::time::timeout(Duration::from_secs(60), test)
            .await
            .expect("the test ends in time");
    });
}
