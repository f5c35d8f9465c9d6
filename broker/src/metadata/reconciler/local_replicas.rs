//! Opens and deletes this broker's replicas to match the topology.
//!
//! A new replica is reported as created before clients can publish to it. If its directory is
//! missing later, the broker therefore knows that records were lost.
//!
//! A broker creates a replica only after its own metadata has a command of its current run, because
//! by then it knows everything that it did before.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_protocol::{BrokerId, GroupId, LogIndex, ReplicaId, StorageMode, TopicId};
use quorate_storage::SegmentInfo;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::metadata::quorum::bootstrap::METADATA_GROUP;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::reconciler::first_elections::{FirstElections, is_first_of_new_group};
use crate::metadata::state::command::Command;
use crate::metadata::state::limits::GROUPS_PER_REPORT_MAX;
use crate::metadata::state::machine::{AppliedMetadata, Proposal};
use crate::metadata::state::shared_map::SharedMap;
use crate::metadata::state::topology::Topic;
use crate::partition::{DeletedReplica, Partition, PartitionSpec, Registry};

/// Backoff before a failed operation is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between checks for this broker's own command in the applied state.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(20);
/// Replicas opened at the same time: half of the threads that flush, so that votes and appends find
/// one.
const OPENED_AT_ONCE_MAX: usize = 8;
/// Number of recent entries of group 0 that trimming retains.
const ENTRIES_KEPT: u64 = 10_000;

/// The task, with the replicas that it has opened.
pub(crate) struct LocalReplicas {
    broker: BrokerId,
    proposer: Arc<Proposer>,
    applied: Arc<AppliedMetadata>,
    registry: Registry,
    open: BTreeMap<GroupId, ReplicaId>,
    /// The topics whose replicas were all open, as they were then. They need no attention until
    /// they change.
    settled: SharedMap<TopicId, Arc<Topic>>,
    /// Replicas that were created but not reported yet.
    unreported: Vec<Partition>,
    elections: Arc<FirstElections>,
    failed: BTreeMap<GroupId, String>,
    reconciled_epoch: watch::Sender<u64>,
}

struct DesiredReplicas {
    epoch: u64,
    all_topics: SharedMap<TopicId, Arc<Topic>>,
    /// The topics that are not settled, and their replicas.
    topics: Vec<Arc<Topic>>,
    specs: Vec<PartitionSpec>,
    deleted: Vec<DeletedReplica>,
}

impl LocalReplicas {
    /// Returns the task, and the epoch of the topology that it has caught up with.
    pub(crate) fn new(
        broker: BrokerId,
        proposer: Arc<Proposer>,
        applied: Arc<AppliedMetadata>,
        registry: Registry,
    ) -> (Self, watch::Receiver<u64>) {
        let (reconciled_epoch, receiver) = watch::channel(0);
        let replicas = Self {
            broker,
            proposer,
            applied,
            registry,
            open: BTreeMap::new(),
            settled: SharedMap::default(),
            unreported: Vec::new(),
            elections: Arc::default(),
            failed: BTreeMap::new(),
            reconciled_epoch,
        };
        (replicas, receiver)
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let elections = Arc::clone(&self.elections);
        let both = async { tokio::join!(self.follow_topology(), elections.run()) };
        stop.run_until_cancelled(both).await;
    }

    /// Reconciles after each change of the topology, and periodically to retry what failed; never
    /// returns.
    async fn follow_topology(&mut self) {
        let mut topology = self.applied.topology.subscribe();
        self.wait_until_caught_up().await;
        self.report_unknown_dirs();
        self.clean_journal();
        loop {
            topology.mark_unchanged();
            self.reconcile().await;
            drop(tokio::time::timeout(RETRY_INTERVAL, topology.changed()).await);
            self.trim_metadata_log().await;
        }
    }

    /// Waits until a command of this start is applied here, and with it every earlier command of
    /// this broker. Otherwise a replica that was reported as created could be created again.
    async fn wait_until_caught_up(&self) {
        while !self
            .proposer
            .has_applied_own_command(&self.applied.state.read())
        {
            tokio::time::sleep(CATCH_UP_INTERVAL).await;
        }
    }

    async fn reconcile(&mut self) {
        if self.registry.has_reopen_requests() {
            self.settled = SharedMap::default();
        }
        let desired = self.desired();
        self.remove(desired.deleted).await;
        let mut new = Vec::new();
        for spec in desired.specs {
            match self.open.get(&spec.group) {
                None => new.push(spec),
                Some(replica)
                    if *replica == spec.replica
                        && !self.registry.reopen_requested(spec.replica) =>
                {
                    self.registry.update(&spec);
                }
                Some(_) => {
                    self.registry.close(spec.group).await;
                    self.forget(spec.group);
                    new.push(spec);
                }
            }
        }
        self.open(new).await;
        self.settled = desired.all_topics;
        self.remove_unsettled(desired.topics);
        self.reconciled_epoch.send_replace(desired.epoch);
    }

    fn remove_unsettled(&mut self, topics: Vec<Arc<Topic>>) {
        for topic in topics {
            let is_open = topic.partitions.iter().all(|assignment| {
                let own = assignment.replica_on(self.broker);
                own.is_none_or(|own| self.open.get(&assignment.group) == Some(&own.replica))
            });
            if !is_open {
                self.settled.remove(&topic.id);
            }
        }
    }

    /// Leaves out groups that still have to be deleted here: their replicas must be gone before new
    /// ones are opened.
    fn desired(&self) -> DesiredReplicas {
        let state = self.applied.state.read();
        self.registry.set_copies(&state.topology.copies);
        let deleted = state.deleted.iter().filter_map(|(group, deleted)| {
            let replica = *deleted.holders.get(&self.broker)?;
            Some(DeletedReplica {
                group: *group,
                tag: deleted.tag,
                replica,
            })
        });
        let deleted: Vec<_> = deleted.collect();
        let going: BTreeSet<_> = deleted.iter().map(|replica| replica.group).collect();
        let changed = state.topology.topics.differences(&self.settled).into_iter();
        let topics: Vec<_> = changed.filter_map(|topic| topic.now.cloned()).collect();
        let mut specs: Vec<_> = topics
            .iter()
            .flat_map(|topic| topic.specs_of(self.broker))
            .collect();
        specs.retain(|spec| !going.contains(&spec.group));
        DesiredReplicas {
            epoch: state.topology.epoch(),
            all_topics: state.topology.topics.clone(),
            topics,
            specs,
            deleted,
        }
    }

    fn forget(&mut self, group: GroupId) {
        self.open.remove(&group);
        self.elections.remove(group);
        self.failed.remove(&group);
        self.unreported
            .retain(|partition| partition.spec().group != group);
    }

    async fn remove(&mut self, deleted: Vec<DeletedReplica>) {
        let mut removed = Vec::new();
        for replica in deleted {
            let group = replica.group;
            match self.registry.delete(replica).await {
                Ok(()) => {
                    self.forget(group);
                    removed.push((group, replica.replica));
                }
                Err(error) => self.log_failure(group, error.to_string()),
            }
        }
        let broker = self.broker;
        for replicas in removed.chunks(GROUPS_PER_REPORT_MAX) {
            let report = Command::ReplicasRemoved {
                broker,
                replicas: replicas.to_vec(),
            };
            if let Err(error) = self.proposer.propose(&report).await {
                tracing::warn!(%error, "could not report removed replicas; will retry");
            }
        }
    }

    async fn open(&mut self, mut specs: Vec<PartitionSpec>) {
        // Preferred leaders come first, so that they already campaign when other brokers open their
        // replicas.
        specs.sort_by_key(|spec| !is_first_of_new_group(spec));
        let account = self.registry.open_files();
        let room = || {
            let room = account.as_ref().map(|account| account.room_for_replicas());
            room.and_then(|room| usize::try_from(room).ok())
                .unwrap_or(usize::MAX)
        };
        let needs_file = |spec: &PartitionSpec| spec.settings.storage != StorageMode::MEMORY;
        if room() < specs.len() {
            // All brokers prefer the oldest groups, so that those have their majorities.
            specs.sort_by_key(|spec| (needs_file(spec), spec.group));
        }
        while !specs.is_empty() {
            let next = specs.iter().take(OPENED_AT_ONCE_MAX);
            let without_file = next.take_while(|spec| !needs_file(spec)).count();
            let count = room().clamp(without_file, OPENED_AT_ONCE_MAX);
            if let (0, Some(account)) = (count, &account) {
                // This raises the alarm. The next pass tries the others again.
                account.note_shortage();
                break;
            }
            let later = specs.split_off(specs.len().min(count));
            let now = std::mem::replace(&mut specs, later);
            let registry = self.registry.clone();
            let opening = now.into_iter().map(|spec| async {
                let group = spec.group;
                let created = spec.made;
                (group, created, registry.open(spec).await)
            });
            for (group, created, opened) in join_all(opening).await {
                match opened {
                    Ok(partition) => self.handle_opened(partition, created),
                    Err(error) => self.log_failure(group, error.to_string()),
                }
            }
        }
        self.report_created().await;
    }

    fn handle_opened(&mut self, partition: Partition, created: bool) {
        let group = partition.spec().group;
        let replica = partition.spec().replica;
        self.open.insert(group, replica);
        self.failed.remove(&group);
        if created {
            self.registry.publish(&partition);
        } else {
            self.elections.add(&partition);
            self.unreported.push(partition);
        }
    }

    /// Reports new replicas as created, then makes them available to clients.
    async fn report_created(&mut self) {
        while !self.unreported.is_empty() {
            let count = self.unreported.len().min(GROUPS_PER_REPORT_MAX);
            let reported = self.unreported.iter().take(count);
            let replicas = reported.map(|partition| {
                let spec = partition.spec();
                (spec.group, spec.replica)
            });
            let report = Command::ReplicasCreated {
                broker: self.broker,
                replicas: replicas.collect(),
            };
            if let Err(error) = self.proposer.propose(&report).await {
                tracing::warn!(%error, "could not report new partitions, so clients cannot use them yet; will retry");
                return;
            }
            for partition in self.unreported.drain(..count) {
                self.registry.publish(&partition);
            }
        }
    }

    /// Logs a failure when it first occurs, not at each retry.
    fn log_failure(&mut self, group: GroupId, error: String) {
        if self.failed.get(&group) != Some(&error) {
            tracing::error!(%group, %error, "partition not available");
            self.failed.insert(group, error);
        }
    }

    /// Lets the journal drop the records of replicas whose removal an earlier start has reported.
    /// Needs metadata that has caught up, because an older state lacks the newest replicas too.
    fn clean_journal(&self) {
        let state = self.applied.state.read();
        let topics = state.topology.topics.values();
        let partitions = topics.flat_map(|topic| topic.partitions.iter());
        // Also a replica that a planned one is to replace: the plan may be cancelled.
        let members = partitions.flat_map(|group| group.planned().iter().chain(&group.replicas));
        let own = members.filter(|member| member.broker == self.broker);
        let replicas = own.map(|own| own.replica).collect();
        drop(state);
        self.registry.space().retain_journaled(&replicas);
    }

    fn report_unknown_dirs(&self) {
        let desired = self.desired();
        let specs = desired.specs.iter().map(|spec| (spec.group, spec.tag));
        let deleted = desired
            .deleted
            .iter()
            .map(|replica| (replica.group, replica.tag));
        let known = specs
            .chain(deleted)
            .chain([(METADATA_GROUP, self.proposer.tag())]);
        match self.registry.unknown_folders(&known.collect()) {
            Ok(dirs) => {
                for dir in dirs {
                    tracing::warn!(folder = %dir.display(), "unknown directory in the data directory; ignoring it");
                }
            }
            Err(error) => tracing::warn!(%error, "cannot list the replica directories"),
        }
    }

    /// Trims the log of group 0 up to a checkpoint that has enough entries after it.
    async fn trim_metadata_log(&self) {
        let group = self.proposer.group();
        let applied = group.status().applied;
        let Some(point) = trim_point(&group.reader().segments(), applied) else {
            return;
        };
        match group.propose(Proposal::trim(point)).await {
            Ok(ticket) => drop(ticket.await),
            Err(failure) => tracing::debug!(%failure, "metadata log not trimmed; will retry"),
        }
    }
}

fn trim_point(segments: &[SegmentInfo], applied: LogIndex) -> Option<LogIndex> {
    let sealed = segments.iter().zip(segments.iter().skip(1));
    let enough = sealed.take_while(|(_, next)| {
        applied.get().saturating_sub(next.base_index.get()) >= ENTRIES_KEPT
    });
    enough.last().map(|(segment, _)| segment.last_index)
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{ByteSize, HybridTime, Offset};

    use super::*;

    #[test]
    fn metadata_log_keeps_enough_entries_when_trimmed() {
        let segments: Vec<_> = (0..4u64)
            .map(|number| SegmentInfo {
                base_index: LogIndex::new(2 + number * 6_000),
                last_index: LogIndex::new(1 + (number + 1) * 6_000),
                base_offset: Offset::ZERO,
                next_offset: Offset::ZERO,
                bytes: ByteSize::new(1),
                first_time: HybridTime::new(0),
                last_time: HybridTime::new(0),
                sealed: number < 3,
                chain: 0,
            })
            .collect();
        let point = |applied| trim_point(&segments, LogIndex::new(applied)).map(LogIndex::get);
        assert_eq!(point(16_001), None);
        assert_eq!(point(16_002), Some(6_001));
        assert_eq!(point(24_001), Some(12_001));
    }
}
