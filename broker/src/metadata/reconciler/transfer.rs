//! Transfers this broker's leaderships to other brokers when it shuts down or must not lead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_protocol::{BrokerId, GroupId, ReplicaId};

use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::reconciler::liveness::{
    DamagedReplicas, Liveness, METADATA_LABEL, eligible_leaders, fast_leaders, others_can_elect,
    steady_leaders, successor, working_brokers,
};
use crate::metadata::reconciler::slow_disks::SlowDisks;
use crate::metadata::state::topology::Topology;
use crate::partition::{Members, Partition};
use crate::replication::{Inspection, RaftRole};

/// Groups whose leadership is transferred at the same time.
const BATCH_MAX: usize = 64;
/// Time after which a transfer counts as failed. Raft has given up by then.
const TRANSFER_TIME_MAX: Duration = Duration::from_millis(1_500);
/// Interval between checks whether group 0 has another leader.
const INTERVAL: Duration = Duration::from_millis(5);

/// The replicas that were already asked to lead, per group.
type TriedSuccessors = BTreeMap<GroupId, BTreeSet<ReplicaId>>;

/// Returns brokers that may take over.
type Candidates = fn(&Topology, &Liveness) -> BTreeSet<BrokerId>;

/// Chooses the replicas that take over from those of this broker.
pub(super) struct Successors {
    /// The brokers that may take over, the earlier ones first.
    eligible: Vec<BTreeSet<BrokerId>>,
    damaged: DamagedReplicas,
    /// While this broker cannot flush a vote in time: the brokers that can.
    voting: Option<BTreeSet<BrokerId>>,
}

impl Successors {
    /// Lets only these replicas count as damaged.
    pub(super) fn with_damaged(self, damaged: DamagedReplicas) -> Self {
        Self { damaged, ..self }
    }

    /// The best intact replica that was not `tried`. None if it could not win its election: the
    /// group would lose the leader that it has.
    pub(super) fn choose(
        &self,
        label: &str,
        members: &Members,
        own: ReplicaId,
        inspection: &Inspection,
        tried: &BTreeSet<ReplicaId>,
    ) -> Option<ReplicaId> {
        let can_elect = |voting| others_can_elect(inspection, own, members, voting);
        if !self.voting.as_ref().is_none_or(can_elect) {
            return None;
        }
        let excluded = &self.damaged.among(label, members) | tried;
        let mut eligible = self.eligible.iter();
        eligible.find_map(|brokers| successor(inspection, own, members, brokers, &excluded))
    }
}

/// Brokers with a slow disk or in a crash loop take over only if no other can.
pub(super) const ANY_ELIGIBLE: [Candidates; 3] = [fast_leaders, steady_leaders, eligible_leaders];

impl ReconcilerContext {
    /// Transfers every leadership that another broker can take. Returns whether none is left.
    /// Cancel safe.
    pub(crate) async fn transfer_leaderships(&self) -> bool {
        self.transfer_to(&ANY_ELIGIBLE, &BTreeSet::new()).await
    }

    /// Transfers leaderships to these brokers only, the earlier ones first, and without the
    /// partitions in `kept`.
    pub(super) async fn transfer_to(
        &self,
        candidates: &[Candidates],
        kept: &BTreeSet<GroupId>,
    ) -> bool {
        let metadata = self.transfer_metadata_leadership(candidates);
        let partitions = self.transfer_partitions(candidates, kept);
        tokio::join!(metadata, partitions);
        self.registry.led().is_empty()
    }

    /// Gives the leaderships of a slow disk away, in the groups whose voters with fast disks are a
    /// majority. In the others each commit would still wait for a slow disk, and the election too.
    pub(super) async fn transfer_to_fast_disks(&self, disks: &SlowDisks, kept: &BTreeSet<GroupId>) {
        let among = |candidates: &[Candidates]| {
            let mut successors = self.successors(candidates);
            for brokers in &mut successors.eligible {
                brokers.retain(|broker| disks.may_lead(*broker));
            }
            successors.voting = Some(&disks.fast() - &self.liveness.stalled());
            successors
        };

        // A slow leader of group 0 can be the reason why no broker's metadata is current.
        let metadata = self.hand_over_metadata(|| among(&[fast_leaders, working_brokers]));
        let partitions = self.hand_over_partitions(|| among(&[fast_leaders]), kept);
        tokio::join!(metadata, partitions);
    }

    /// As [`Self::transfer_to`], but without group 0.
    pub(super) async fn transfer_partitions(
        &self,
        candidates: &[Candidates],
        kept: &BTreeSet<GroupId>,
    ) {
        self.hand_over_partitions(|| self.successors(candidates), kept)
            .await;
    }

    async fn hand_over_partitions(
        &self,
        successors: impl Fn() -> Successors,
        kept: &BTreeSet<GroupId>,
    ) {
        let _alone = self.transferring.lock().await;
        let mut tried = TriedSuccessors::new();
        while self.transfer_batch(successors(), kept, &mut tried).await {}
    }

    pub(super) fn successors(&self, candidates: &[Candidates]) -> Successors {
        let topology = self.topology();
        let eligible = candidates.iter();
        let eligible = eligible.map(|brokers| brokers(&topology, &self.liveness));
        let stall = *self.registry.disk_stall().borrow();
        let cannot_vote = stall.is_some_and(|stall| stall.flushes);
        Successors {
            eligible: eligible.collect(),
            damaged: self.liveness.damaged_replicas(),
            voting: cannot_vote.then(|| &self.liveness.up() - &self.liveness.stalled()),
        }
    }

    /// Transfers the next batch. Returns `false` if no leadership can be transferred.
    async fn transfer_batch(
        &self,
        successors: Successors,
        kept: &BTreeSet<GroupId>,
        tried: &mut TriedSuccessors,
    ) -> bool {
        let mut leaderships = self.registry.leadership_changes();
        let mut asked: Vec<Partition> = Vec::new();
        for (group, inspection) in self.registry.inspect_led().await {
            if asked.len() >= BATCH_MAX {
                break;
            }
            let partition = self.registry.by_group(group);
            let Some(partition) = partition.filter(|_| !kept.contains(&group)) else {
                continue;
            };
            let own = partition.spec().replica;
            let members = partition.members();
            let refused = tried.entry(group).or_default();
            let next = successors.choose(
                &partition.spec().label(),
                &members,
                own,
                &inspection,
                refused,
            );
            partition.health().set_has_successor(next.is_some());
            if let Some(next) = next {
                refused.insert(next);
                partition.transfer(next);
                asked.push(partition);
            }
        }
        if asked.is_empty() {
            return false;
        }
        let transferred = async {
            while asked.iter().any(Partition::is_ready_leader) {
                if leaderships.changed().await.is_err() {
                    return;
                }
            }
        };
        // A replica that did not take over in time is not asked again.
        drop(tokio::time::timeout(TRANSFER_TIME_MAX, transferred).await);
        true
    }

    pub(super) async fn transfer_metadata_leadership(&self, candidates: &[Candidates]) {
        self.hand_over_metadata(|| self.successors(candidates))
            .await;
    }

    async fn hand_over_metadata(&self, successors: impl Fn() -> Successors) {
        let group = self.proposer.group();
        let mut tried = BTreeSet::new();
        while group.status().role == RaftRole::Leader {
            let successors = successors();
            let members = self.metadata_members();
            let inspection = group.inspect().await;
            let next = inspection.and_then(|inspection| {
                let own = group.status().leader?;
                successors.choose(METADATA_LABEL, &members, own, &inspection, &tried)
            });
            let Some(next) = next else {
                return;
            };

            tried.insert(next);
            group.transfer(next);
            let transferred = async {
                while group.status().role == RaftRole::Leader {
                    tokio::time::sleep(INTERVAL).await;
                }
            };
            drop(tokio::time::timeout(TRANSFER_TIME_MAX, transferred).await);
        }
    }
}
