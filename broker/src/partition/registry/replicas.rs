//! Opens, publishes, closes and deletes the replicas of the [`Registry`].
//!
//! The registry never changes the directory of a Raft group that the caller has not named.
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

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_protocol::{GroupId, GroupTag};
use quorate_storage::{IoPool, Storage, log_exists, log_identity};
use tokio::sync::oneshot;

use crate::clock::settled;
use crate::metrics::TracedBatches;
use crate::partition::cursors::SharedCursors;
use crate::partition::handle::{Partition, PartitionMetrics};
use crate::partition::health::ReplicaHealth;
use crate::partition::machine::PartitionMachine;
use crate::partition::open_error::{DeleteError, PartitionOpenError};
use crate::partition::progress::Progress;
use crate::partition::quarantine::quarantine;
use crate::partition::reads::CommittedReader;
use crate::partition::registry::{Damage, Registry};
use crate::partition::retention;
use crate::partition::retention::needs_smaller_segments;
use crate::partition::rules::Rules;
use crate::partition::spec::{DeletedReplica, PartitionSpec, durability, group_dir, group_of_dir};
use crate::quotas::StorageGate;
use crate::replication::{Durability, GroupSpec};

impl Registry {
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

        let id = spec.group;
        let resume = group.resumer();
        let worklists = Arc::clone(&self.shared.worklists);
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
            pieces: Arc::clone(&self.shared.memory.pieces),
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
        let storage = Arc::clone(&self.shared.storage);
        let dir = dir.to_owned();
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

        // In the other order, a new session could get a partition whose group is closing.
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
}
