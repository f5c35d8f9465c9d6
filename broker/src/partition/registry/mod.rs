//! [`Registry`]: finds the partitions of this broker, and holds what they share.
//!
//! `replicas` opens, closes and deletes them, and describes their states.
//!
//! # Concurrency
//!
//! Any task may look up partitions. The maps share one lock, which is never held across an `await`.
//! The calls of `open`, `publish`, `close` and `delete` for one group must not overlap; in a
//! broker, the task that follows the metadata makes them all.

mod replicas;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use quorate_net::memory::MemoryAccount;
use quorate_protocol::{
    ByteSize, GroupId, PartitionId, ReplicaId, StorageMode, TopicId, TopicSettings,
};
use quorate_storage::{OpenFiles, Storage};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::Clock;
use crate::metrics::Metrics;
use crate::partition::change_log::ChangeCursor;
use crate::partition::copy::{Fence, TopicCopies};
use crate::partition::dedup::TABLE_IDS_DEFAULT;
use crate::partition::handle::Partition;
use crate::partition::health::DiskStall;
use crate::partition::machine::PartitionMachine;
use crate::partition::memory::PartitionMemory;
use crate::partition::phase::BrokerPhase;
use crate::partition::progress::LeadershipChanges;
use crate::partition::space::SpaceReports;
use crate::partition::spec::PartitionSpec;
use crate::partition::worklists::Worklists;
use crate::quotas::StorageAccounts;
use crate::replication::{Halt, Inspection, Replication};

/// The default of `storage.scrub_bytes_per_second`.
const SCRUB_RATE_DEFAULT: usize = 32 << 20;

/// Settings that all partitions of a broker share.
#[derive(Debug, Clone)]
pub struct Config {
    /// The broker's data directory.
    pub data_dir: PathBuf,
    /// Size at which segments are closed, for topics that are created through this broker.
    pub segment_bytes: ByteSize,
    /// The largest batch.
    pub batch_bytes_max: ByteSize,
    /// Interval between two runs of retention.
    pub retention_interval: Duration,
    /// How many of the newest records of a memory topic a new reader gets; `None`: all.
    pub memory_records_max: Option<u64>,
}

impl Config {
    /// How many of the newest records a new reader of such a topic gets; `None`: all.
    fn history(&self, settings: &TopicSettings) -> Option<u64> {
        let in_memory = settings.storage == StorageMode::MEMORY;
        self.memory_records_max.filter(|_| in_memory)
    }
}

/// Services that the registry uses.
#[derive(Debug)]
pub struct Environment {
    /// The Raft groups.
    pub replication: Replication<PartitionMachine>,
    /// The disk.
    pub storage: Arc<dyn Storage>,
    /// Wall and monotonic time, for retention.
    pub clock: Arc<dyn Clock>,
    /// Runs the periodic tasks.
    pub tracker: TaskTracker,
    /// Ends the periodic tasks.
    pub stop: CancellationToken,
    /// The metrics of this broker.
    pub metrics: Arc<Metrics>,
}

/// A replica that is lost, damaged or halted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// Its topic.
    pub topic: TopicId,
    /// Its partition.
    pub partition: PartitionId,
    /// Its Raft group.
    pub group: GroupId,
    /// The replica.
    pub replica: ReplicaId,
    /// The label of the partition.
    pub label: String,
    /// The reason.
    pub why: String,
    /// The replica is intact, but may lack records that it acknowledged before flushing them.
    pub forgetful: bool,
    /// The replica has halted; its files may be intact.
    pub ended: bool,
    /// The replica has halted because a read failed, which may have been temporary.
    pub unread: bool,
}

impl Damage {
    fn of(spec: &PartitionSpec, why: String) -> Self {
        Self {
            forgetful: false,
            ended: false,
            unread: false,
            topic: spec.topic,
            partition: spec.partition,
            group: spec.group,
            replica: spec.replica,
            label: spec.label(),
            why,
        }
    }
}

/// The partitions of one broker. Clones are cheap and refer to the same registry.
#[derive(Debug, Clone)]
pub struct Registry {
    shared: Arc<RegistryInner>,
}

#[derive(Debug)]
struct RegistryInner {
    config: Config,
    replication: Replication<PartitionMachine>,
    storage: Arc<dyn Storage>,
    clock: Arc<dyn Clock>,
    open: RwLock<OpenPartitions>,
    memory: PartitionMemory,
    leadership_changes: Arc<LeadershipChanges>,
    worklists: Arc<Worklists>,
    metrics: Arc<Metrics>,
    space: SpaceReports,
    disk_stall: watch::Sender<Option<DiskStall>>,
    quotas: Arc<StorageAccounts>,
    /// The message ids that a partition collects in memory for one table.
    table_ids: AtomicUsize,
    /// Bytes per second.
    scrub_rate: AtomicUsize,
    copies: watch::Sender<Arc<TopicCopies>>,
    fence: Fence,
    phase: watch::Sender<BrokerPhase>,
}

/// The open partitions. Sessions can find those in `published`.
#[derive(Debug, Default)]
struct OpenPartitions {
    groups: BTreeMap<GroupId, Partition>,
    /// Replicas that could not be opened because they are lost or damaged.
    damaged_replicas: BTreeMap<GroupId, Damage>,
    /// Damaged replicas that were closed, until their directory is checked for the next one.
    closed_damaged: BTreeMap<GroupId, ReplicaId>,
    /// Replicas to open although they may have lost acknowledged records.
    loss_accepted: BTreeSet<ReplicaId>,
    /// Halted replicas to close and open again.
    reopen: BTreeSet<ReplicaId>,
    published: BTreeMap<(TopicId, PartitionId), Partition>,
}

impl Registry {
    /// The broker's account of memory.
    pub(crate) fn memory(&self) -> &MemoryAccount {
        self.shared.replication.account()
    }

    /// Frees the caches and message ids that the account has no room for.
    pub(super) fn follow_memory_limits(&self) {
        let memory_topics = self.shared.replication.memory_bytes();
        self.shared.memory.follow_limits(memory_topics);
    }

    /// Counts the memory of the logs of all partitions.
    pub(super) fn count_logs(&self, all: &[Partition]) {
        self.shared
            .memory
            .count_logs(all.iter().map(Partition::log));
    }

    /// The account of open files; `None` if the disk observes no limit.
    pub(crate) fn open_files(&self) -> Option<Arc<OpenFiles>> {
        self.shared.storage.open_files()
    }

    /// An empty registry without its periodic tasks.
    pub(crate) fn without_tasks(config: Config, environment: Environment) -> Self {
        let Environment {
            replication,
            storage,
            clock,
            metrics,
            ..
        } = environment;
        Self {
            shared: Arc::new(RegistryInner {
                config,
                memory: PartitionMemory::new(replication.account()),
                space: SpaceReports::new(replication.clone()),
                disk_stall: watch::Sender::default(),
                replication,
                storage,
                clock,
                open: RwLock::default(),
                quotas: Arc::default(),
                worklists: Arc::default(),
                leadership_changes: Arc::new(LeadershipChanges::new(&metrics)),
                metrics,
                table_ids: AtomicUsize::new(TABLE_IDS_DEFAULT),
                scrub_rate: AtomicUsize::new(SCRUB_RATE_DEFAULT),
                copies: watch::Sender::default(),
                fence: Fence::default(),
                phase: watch::Sender::default(),
            }),
        }
    }

    /// Size at which segments of new topics are closed.
    #[must_use]
    pub fn segment_bytes(&self) -> ByteSize {
        self.shared.config.segment_bytes
    }

    /// Sets `storage.dedup_table_ids` for the partitions that are opened from now on.
    pub(crate) fn set_table_ids(&self, ids: usize) {
        self.shared.table_ids.store(ids, Ordering::Relaxed);
    }

    /// Sets `storage.scrub_bytes_per_second`.
    pub(crate) fn set_scrub_rate(&self, bytes_per_second: usize) {
        self.shared
            .scrub_rate
            .store(bytes_per_second, Ordering::Relaxed);
    }

    pub(super) fn scrub_rate(&self) -> usize {
        self.shared.scrub_rate.load(Ordering::Relaxed)
    }

    /// The topics that are copies. They must be set before their partitions are opened.
    pub(crate) fn copies(&self) -> &watch::Sender<Arc<TopicCopies>> {
        &self.shared.copies
    }

    pub(crate) fn fence(&self) -> Fence {
        self.shared.fence.clone()
    }

    pub(crate) fn phase(&self) -> BrokerPhase {
        *self.shared.phase.borrow()
    }

    /// The other brokers learn of it as quickly as of a change of leadership.
    pub(crate) fn set_phase(&self, phase: BrokerPhase) {
        self.shared.phase.send_replace(phase);
    }

    pub(crate) fn watch_phase(&self) -> watch::Receiver<BrokerPhase> {
        self.shared.phase.subscribe()
    }

    /// Resolves when the start has ended, which background work must not slow down. Cancel safe.
    pub(super) async fn started(&self) {
        let mut phase = self.watch_phase();
        // The sender lives as long as `self`.
        drop(phase.wait_for(|now| *now != BrokerPhase::Starting).await);
    }

    /// The number of open replicas.
    pub(crate) fn open_count(&self) -> usize {
        self.shared.open.read().groups.len()
    }

    /// Which disks are low on space, and what blocks freeing it.
    pub(crate) fn space(&self) -> &SpaceReports {
        &self.shared.space
    }

    /// What the disk does not complete, while it is stalled.
    pub(crate) fn disk_stall(&self) -> &watch::Sender<Option<DiskStall>> {
        &self.shared.disk_stall
    }

    /// The stored bytes of the topic quotas.
    pub(crate) fn quotas(&self) -> &Arc<StorageAccounts> {
        &self.shared.quotas
    }

    /// A published partition.
    #[must_use]
    pub fn get(&self, topic: TopicId, partition: PartitionId) -> Option<Partition> {
        let open = self.shared.open.read();
        open.published.get(&(topic, partition)).cloned()
    }

    /// The open partition of a group, published or not.
    #[must_use]
    pub fn by_group(&self, group: GroupId) -> Option<Partition> {
        self.shared.open.read().groups.get(&group).cloned()
    }

    /// All published partitions, in the order of topic and partition.
    #[must_use]
    pub fn all(&self) -> Vec<Partition> {
        let open = self.shared.open.read();
        self.shared
            .leadership_changes
            .count_visits(open.published.len());
        open.published.values().cloned().collect()
    }

    pub(super) fn worklists(&self) -> &Worklists {
        &self.shared.worklists
    }

    /// The open partitions of these groups.
    pub(super) fn of_groups(&self, groups: &BTreeSet<GroupId>) -> Vec<Partition> {
        let open = self.shared.open.read();
        let found = groups.iter().filter_map(|group| open.groups.get(group));
        found.cloned().collect()
    }

    /// The published partitions that this broker leads and whose leadership is ready.
    #[must_use]
    pub fn led(&self) -> Vec<Partition> {
        let open = self.shared.open.read();
        self.shared
            .leadership_changes
            .count_visits(open.published.len());
        let led = open
            .published
            .values()
            .filter(|partition| partition.is_ready_leader());
        led.cloned().collect()
    }

    /// Those of [`Self::led`] whose preferred leader is another replica, or whose group is among
    /// `others`.
    pub(crate) fn led_as_stand_in_or(&self, others: &BTreeSet<GroupId>) -> Vec<Partition> {
        let worklist = &self.worklists().stand_ins;
        let mut groups = worklist.take();
        groups.extend(others);
        let mut led = self.of_groups(&groups);
        led.retain(|partition| {
            let spec = partition.spec();
            let published = self.get(spec.topic, spec.partition);
            let is_published = published.is_some_and(|found| found.spec().group == spec.group);
            if !is_published || !partition.is_ready_leader() {
                return false;
            }
            let preferred = partition.members().holders().next();
            let stands_in = preferred.is_some_and(|(replica, _)| replica != spec.replica);
            // `take` has emptied the worklist, and the next call must find this group again.
            if stands_in {
                worklist.add(spec.group);
            }
            stands_in || others.contains(&spec.group)
        });
        led
    }

    /// Watches a counter that changes with the leadership of any partition on this broker.
    #[must_use]
    pub fn leadership_changes(&self) -> watch::Receiver<u64> {
        self.shared.leadership_changes.count.subscribe()
    }

    /// Lets the other brokers learn the state of a group as quickly as a change of its leadership.
    pub(crate) fn report_soon(&self, group: GroupId) {
        self.shared.leadership_changes.notify(group);
    }

    /// The groups whose leadership has changed on this broker after the cursor, which moves to the
    /// end.
    pub(crate) fn changed_since(&self, cursor: &mut ChangeCursor) -> Vec<GroupId> {
        let changes = &self.shared.leadership_changes;
        let changed = changes.log.lock().read(cursor);
        changes.count_visits(changed.len());
        changed
    }

    /// The partitions that were listed so far, and the tasks that changes of leadership have woken.
    pub(crate) fn visits(&self) -> u64 {
        self.shared
            .leadership_changes
            .visits
            .load(Ordering::Relaxed)
    }

    /// Drops the changes of groups that no longer exist.
    pub(crate) fn retain_changes(&self, groups: &BTreeSet<GroupId>) {
        let mut log = self.shared.leadership_changes.log.lock();
        log.retain(|group| groups.contains(group));
    }

    /// The Raft state of all groups that this broker leads.
    pub async fn inspect_led(&self) -> Vec<(GroupId, Inspection)> {
        self.shared.replication.inspect_led().await
    }

    /// Allows a replica to open although it may have lost acknowledged records. Needed when so many
    /// replicas of the group are in this state that the others cannot elect a leader.
    pub fn accept_loss(&self, replica: ReplicaId) {
        self.shared.open.write().loss_accepted.insert(replica);
    }

    /// Marks a halted replica to be closed and opened again, as after a restart of the broker: the
    /// reason may have been temporary.
    pub fn request_reopen(&self, replica: ReplicaId) {
        self.shared.open.write().reopen.insert(replica);
    }

    /// Whether a replica is marked to be closed and opened again.
    #[must_use]
    pub fn reopen_requested(&self, replica: ReplicaId) -> bool {
        self.shared.open.read().reopen.contains(&replica)
    }

    /// Whether any replica is marked to be closed and opened again.
    pub(crate) fn has_reopen_requests(&self) -> bool {
        !self.shared.open.read().reopen.is_empty()
    }

    /// The replicas on this broker that are lost, damaged or halted.
    #[must_use]
    pub fn damaged(&self) -> Vec<Damage> {
        let replication = &self.shared.replication;
        if replication.poisoned().borrow().is_some() {
            // The disk failed, not the replicas.
            return Vec::new();
        }
        let halted = replication.halted().borrow().clone();
        let mut groups = self.worklists().damaged.get();
        groups.extend(halted.keys());
        let open = self.shared.open.read();
        let running = groups.iter().filter_map(|group| {
            let partition = open.groups.get(group)?;
            let spec = partition.spec();
            let halt = halted.get(&spec.group);
            let damage = partition.health().damage();
            let unread = damage.is_none() && matches!(halt, Some(Halt::ReadFailed(_)));
            let ended = halt.is_some();
            let why = halt.map(ToString::to_string).or(damage)?;
            Some(Damage {
                ended,
                unread,
                ..Damage::of(spec, why)
            })
        });
        running
            .chain(open.damaged_replicas.values().cloned())
            .collect()
    }

    pub(super) fn clock(&self) -> &dyn Clock {
        self.shared.clock.as_ref()
    }
}
