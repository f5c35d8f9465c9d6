//! [`Registry`]: opens, finds and deletes the partitions of this broker.
//!
//! It never changes the directory of a Raft group that the caller has not named.
//!
//! # The state of a replica
//!
//! | state | it is in | it gets there by |
//! |---|---|---|
//! | closed | no map | `close`, `delete`, or an `open` that fails without finding damage |
//! | damaged | `damaged_replicas` | an `open` that finds its files lost, damaged or possibly incomplete |
//! | open | `groups` | `open`; it takes part in its Raft group, but sessions cannot find it |
//! | published | `groups` and `published` | `publish` |
//!
//! A new replica is published only after the metadata has recorded that it was created (`made` in
//! its spec). From then on, a missing directory is a loss and is never created again, so a replica
//! that served clients cannot come back empty under the same id.
//!
//! An open replica that halts, or in which a read finds damage, keeps its state here until it is
//! closed; `damaged` lists it together with those that could not be opened. `loss_accepted` and
//! `reopen` are no states, but requests to the next `open`.
//!
//! # Concurrency
//!
//! Any task may look up partitions. The maps share one lock, which is never held across an `await`.
//! The calls of `open`, `publish`, `close` and `delete` for one group must not overlap; in a
//! broker, the task that follows the metadata makes them all.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::RwLock;
use quorate_net::memory::MemoryAccount;
use quorate_protocol::{
    ByteSize, GroupId, GroupTag, PartitionId, ReplicaId, StorageMode, TopicId, TopicSettings,
};
use quorate_storage::{IoPool, OpenFiles, Storage, log_exists, log_identity};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::{Clock, settled};
use crate::metrics::{Metrics, TracedBatches};
use crate::partition::change_log::ChangeCursor;
use crate::partition::copy::{Fence, TopicCopies};
use crate::partition::cursors::SharedCursors;
use crate::partition::dedup::TABLE_IDS_DEFAULT;
use crate::partition::handle::{Partition, PartitionMetrics};
use crate::partition::health::{DiskStall, ReplicaHealth};
use crate::partition::machine::PartitionMachine;
use crate::partition::memory::PartitionMemory;
use crate::partition::open_error::{DeleteError, PartitionOpenError};
use crate::partition::phase::BrokerPhase;
use crate::partition::progress::{LeadershipChanges, Progress};
use crate::partition::quarantine::quarantine;
use crate::partition::reads::CommittedReader;
use crate::partition::retention;
use crate::partition::retention::needs_smaller_segments;
use crate::partition::rules::Rules;
use crate::partition::space::SpaceReports;
use crate::partition::spec::{DeletedReplica, PartitionSpec, durability, group_dir, group_of_dir};
use crate::partition::worklists::Worklists;
use crate::quotas::{StorageAccounts, StorageGate};
use crate::replication::{Durability, GroupSpec, Halt, Inspection, Replication};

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
    /// The cluster's feature level, once it is known.
    feature_level: OnceLock<watch::Receiver<u16>>,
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
                feature_level: OnceLock::new(),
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

    /// Updates replicas and settings of an open partition. Returns false if this replica is not
    /// open here.
    pub fn update(&self, spec: &PartitionSpec) -> bool {
        let Some(partition) = self.by_group(spec.group) else {
            return false;
        };
        let own = partition.spec();
        if (own.tag, own.replica) != (spec.tag, spec.replica) {
            return false;
        }
        if partition.members() != spec.members {
            partition.set_members(spec.members.clone());
            self.worklists().stand_ins.add(spec.group);
            let holders = spec.members.holders().collect();
            self.shared.replication.set_holders(spec.group, holders);
        }
        partition.settings().set(spec.settings);
        // A log gets the size of its segments when it is opened.
        if needs_smaller_segments(&own.settings, &spec.settings, spec.segment_bytes) {
            self.request_reopen(own.replica);
        }
        true
    }

    /// Opens a partition's replica, and creates it if it never existed. Sessions cannot find it
    /// before [`Self::publish`].
    ///
    /// # Errors
    /// Its directory is missing, or its log cannot be opened.
    pub async fn open(&self, spec: PartitionSpec) -> Result<Partition, PartitionOpenError> {
        // A replica without peers leads at once and appends an entry, which needs the correct time.
        settled(&self.shared.clock).await;
        let opened = self.open_replica(spec.clone()).await;
        let mut open = self.shared.open.write();
        open.damaged_replicas.remove(&spec.group);
        open.reopen.remove(&spec.replica);
        match &opened {
            Ok(partition) => {
                let before = open.groups.insert(spec.group, partition.clone());
                debug_assert!(before.is_none(), "a group is closed before it is reopened");
                self.worklists().changed_ids.add(spec.group);
                open.loss_accepted.remove(&spec.replica);
            }
            Err(error) if error.is_damage() || error.report(&*self.shared.storage) => {
                let mut damage = Damage::of(&spec, error.to_string());
                damage.forgetful = error.is_forgetful();
                open.damaged_replicas.insert(spec.group, damage);
            }
            Err(_) => {}
        }
        opened
    }

    async fn open_replica(&self, spec: PartitionSpec) -> Result<Partition, PartitionOpenError> {
        let config = &self.shared.config;
        let dir = group_dir(&config.data_dir, spec.group, spec.tag);
        let label = spec.label();
        self.check_directory(&spec, &dir).await?;
        let changes = Arc::clone(&self.shared.leadership_changes);
        let mut progress =
            Progress::new(spec.group, changes).listed_in(Arc::clone(&self.shared.worklists));
        progress.fence = self.fence();
        let progress = Arc::new(progress);
        progress
            .copy
            .follow(self.copies().borrow().get(&spec.topic));
        let rules = Rules::new(spec.topic, &spec.settings, config.batch_bytes_max)
            .of_partition(spec.partition, spec.partitions);
        let settings = Arc::clone(rules.settings());
        let cache = self.shared.memory.caches.open(spec.group);
        let cursors = Arc::<SharedCursors>::default();
        let machine = PartitionMachine::new(
            rules,
            Arc::clone(&cursors),
            Arc::clone(&progress),
            Arc::clone(&cache),
        )
        .with_quota(StorageGate::new(
            Arc::clone(self.quotas()),
            spec.name.clone(),
        ))
        .within(&self.shared.memory.windows)
        .with_phase(self.shared.phase.subscribe())
        .with_table_ids(self.shared.table_ids.load(Ordering::Relaxed));
        let group = self.group_spec(&spec, dir);
        let opened = self.shared.replication.open(group, machine).await;
        let group = opened.map_err(|source| PartitionOpenError::Replica {
            partition: label,
            source,
        })?;
        let (id, resume, worklists) = (
            spec.group,
            group.resumer(),
            Arc::clone(&self.shared.worklists),
        );
        // The state machine is moved into the group, so it gets the means to wake the group only
        // now.
        progress.ids.resume_with(move || {
            worklists.changed_ids.add(id);
            resume();
        });
        let metrics = &self.shared.metrics;
        let health = ReplicaHealth::new(
            spec.label(),
            metrics.crc_failures.of("where", "disk"),
            Arc::clone(&progress),
            Arc::clone(&self.shared.storage),
            self.disk_stall().subscribe(),
        );
        let reads = CommittedReader {
            health: Arc::new(health),
            log: group.reader().clone(),
            storage: Arc::clone(&self.shared.storage),
            progress,
            cache,
            decompressed: Arc::clone(&self.shared.memory.decompressed),
            history: config.history(&spec.settings),
            memory: self.memory().clone(),
            batch_bytes_max: config.batch_bytes_max.get(),
        };
        let metrics = PartitionMetrics {
            topic: metrics.topic(spec.name.as_str()),
            traced: TracedBatches::default(),
        };
        Ok(Partition::new(
            spec, settings, group, reads, cursors, metrics,
        ))
    }

    fn group_spec(&self, spec: &PartitionSpec, dir: PathBuf) -> GroupSpec {
        GroupSpec {
            group: spec.group,
            tag: spec.tag,
            replica: spec.replica,
            voters: spec.birth.clone(),
            holders: spec.members.holders().collect(),
            dir,
            durability: durability(&spec.settings),
            release: self.accepts_loss(spec),
            log: retention::log_config(&spec.settings, spec.segment_bytes),
        }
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

    fn accepts_loss(&self, spec: &PartitionSpec) -> bool {
        // A single replica has no peers to recover from, so it is opened as it is.
        let alone = spec.members.replicas().count() == 1;
        alone
            || self
                .shared
                .open
                .read()
                .loss_accepted
                .contains(&spec.replica)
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

    /// Checks that the directory of an existing replica is there, and that a new replica finds
    /// none: the directory of an earlier replica is deleted or quarantined.
    async fn check_directory(
        &self,
        spec: &PartitionSpec,
        dir: &Path,
    ) -> Result<(), PartitionOpenError> {
        let path = || dir.to_owned();
        let failed = |source| PartitionOpenError::Io {
            path: path(),
            source,
        };
        let closed = self.shared.open.write().closed_damaged.remove(&spec.group);
        if spec.made {
            let exists = self
                .on_disk(dir, log_exists)
                .await
                .flatten()
                .map_err(failed)?;
            let lost = || PartitionOpenError::Lost {
                partition: spec.label(),
                folder: path(),
            };
            return exists.then_some(()).ok_or_else(lost);
        }
        match self.on_disk(dir, log_identity).await.map_err(failed)? {
            // Replica ids only grow, so the spec is outdated.
            Ok(Some(found)) if found.replica > spec.replica => {
                return Err(PartitionOpenError::Superseded {
                    folder: path(),
                    found: found.replica,
                });
            }
            // This replica was created before a restart, but not reported to the metadata.
            Ok(Some(found)) if found.replica == spec.replica => return Ok(()),
            Ok(None) => return Ok(()),
            Ok(Some(_)) | Err(quorate_storage::OpenError::Damaged { .. }) => {}
            // The unreadable file may be the reason for this rebuild. Otherwise the error may pass,
            // and the directory may be that of this replica.
            Err(_) if closed.is_some_and(|closed| closed < spec.replica) => {}
            Err(error) => return Err(failed(io::Error::other(error))),
        }
        if durability(&spec.settings) == Durability::Memory {
            // The directory of a memory topic holds no records that must be kept.
            let replication = &self.shared.replication;
            let removed = replication.delete(spec.group, spec.replica, path()).await;
            return removed.map_err(failed);
        }
        let quarantined = self.on_disk(dir, |storage, dir| quarantine(&**storage, dir));
        if let Some(dir) = quarantined.await.flatten().map_err(failed)? {
            let dir = dir.display();
            tracing::warn!(folder = %dir, "the directory of an earlier replica of {} was quarantined: a new one is copied from its peers", spec.label());
        }
        Ok(())
    }

    /// Does work in a directory on a thread that may wait for the disk.
    async fn on_disk<T: Send + 'static>(
        &self,
        dir: &Path,
        work: fn(&Arc<dyn Storage>, &Path) -> T,
    ) -> io::Result<T> {
        let (sender, receiver) = oneshot::channel();
        let (storage, dir) = (Arc::clone(&self.shared.storage), dir.to_owned());
        // The caller may have stopped waiting.
        let work = move || drop(sender.send(work(&storage, &dir)));
        self.shared.storage.submit(IoPool::Flush, Box::new(work));
        let done = receiver.await;
        done.map_err(|_| io::ErrorKind::Interrupted.into())
    }

    /// Closes the replica of a group and keeps its directory.
    pub async fn close(&self, group: GroupId) {
        if let Some(partition) = self.by_group(group)
            && partition.health().damage().is_some()
        {
            let mut open = self.shared.open.write();
            open.closed_damaged.insert(group, partition.spec().replica);
        }
        // First, so that no new session gets a partition whose group is closing.
        self.withdraw(group);
        self.shared.replication.close_group(group).await;
    }

    /// Lets sessions find a partition.
    pub fn publish(&self, partition: &Partition) {
        let key = (partition.spec().topic, partition.spec().partition);
        let mut open = self.shared.open.write();
        let before = open.published.insert(key, partition.clone());
        drop(open);
        self.worklists().stand_ins.add(partition.spec().group);
        if partition.is_compacted() {
            self.worklists().compacted.add(partition.spec().group);
        }
        // A leadership gained before now was not visible to sessions.
        let replica = partition.spec().replica;
        if before.is_none_or(|before| before.spec().replica != replica) {
            self.shared
                .leadership_changes
                .notify(partition.spec().group);
        }
    }

    /// Closes a replica that has left its group, or whose group was deleted, and removes its
    /// directory if there is one. Does nothing if the directory holds a later replica of the group.
    ///
    /// # Errors
    /// The directory, or part of it, still exists.
    pub async fn delete(&self, deleted: DeletedReplica) -> Result<(), DeleteError> {
        let DeletedReplica {
            group,
            tag,
            replica,
        } = deleted;
        let dir = group_dir(&self.shared.config.data_dir, group, tag);
        let found = self.on_disk(&dir, log_identity).await;
        let found = found.map_err(|source| DeleteError { group, source })?;
        let holder = match found {
            // Without a free descriptor, only an open replica shows whose directory this is.
            Err(quorate_storage::OpenError::Temporary { source, .. }) => {
                let open = self.by_group(group).ok_or(DeleteError { group, source })?;
                Some(open.spec().replica)
            }
            found => found.ok().flatten().map(|found| found.replica),
        };
        if holder.is_some_and(|holder| holder > replica) {
            return Ok(());
        }
        self.withdraw(group);
        let deleted = self.shared.replication.delete(group, replica, dir).await;
        deleted.map_err(|source| DeleteError { group, source })
    }

    /// Removes the partition of a group, so that sessions cannot find it.
    fn withdraw(&self, group: GroupId) {
        let mut open = self.shared.open.write();
        open.damaged_replicas.remove(&group);
        self.worklists().forget(group);
        self.shared.memory.caches.forget(group);
        let Some(partition) = open.groups.remove(&group) else {
            return;
        };
        partition.closed().cancel();
        let key = (partition.spec().topic, partition.spec().partition);
        // Another group may have been published under this key since.
        if open
            .published
            .get(&key)
            .is_some_and(|published| published.spec().group == group)
        {
            open.published.remove(&key);
        }
    }

    /// Directories that belong to none of the given Raft groups. The registry never removes them.
    ///
    /// # Errors
    /// Their parent directory cannot be listed.
    pub fn unknown_folders(
        &self,
        known: &BTreeSet<(GroupId, GroupTag)>,
    ) -> io::Result<Vec<PathBuf>> {
        let groups = self.shared.config.data_dir.join("g");
        if !self.shared.storage.exists(&groups)? {
            return Ok(Vec::new());
        }
        let entries = self.shared.storage.list(&groups)?.into_iter();
        let unknown = entries
            .filter(|entry| group_of_dir(&entry.name).is_none_or(|group| !known.contains(&group)));
        Ok(unknown.map(|entry| groups.join(entry.name)).collect())
    }

    /// Enables the retention features that need a feature level once the cluster reaches it.
    pub fn follow_feature_level(&self, level: watch::Receiver<u16>) {
        // The level of a broker has one source.
        let _ = self.shared.feature_level.set(level);
    }

    /// The cluster's feature level; the lowest one until the metadata has started.
    pub(super) fn feature_level(&self) -> u16 {
        let level = self.shared.feature_level.get();
        level.map_or(1, |level| *level.borrow())
    }

    pub(super) fn clock(&self) -> &dyn Clock {
        self.shared.clock.as_ref()
    }
}
