//! Transfers this broker's leaderships to other brokers when it shuts down or must not lead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_protocol::{GroupId, ReplicaId};

use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::reconciler::liveness::{eligible_leaders, successor};
use crate::partition::Partition;
use crate::replication::RaftRole;

/// Groups whose leadership is transferred at the same time.
const BATCH_MAX: usize = 64;
/// Time after which a transfer counts as failed. Raft has given up by then.
pub(crate) const TRANSFER_TIME_MAX: Duration = Duration::from_millis(1_500);
/// Interval between checks whether group 0 has another leader.
const INTERVAL: Duration = Duration::from_millis(5);

/// The replicas that were already asked to lead, per group.
type TriedSuccessors = BTreeMap<GroupId, BTreeSet<ReplicaId>>;

impl ReconcilerContext {
    /// Transfers every leadership that another broker can take. Returns whether none is left.
    /// Cancel safe.
    pub(crate) async fn transfer_leaderships(&self) -> bool {
        let mut tried = TriedSuccessors::new();
        let metadata = self.transfer_metadata_leadership();
        let partitions = async { while self.transfer_batch(&mut tried).await {} };
        tokio::join!(metadata, partitions);
        self.registry.led().is_empty()
    }

    /// Transfers the next batch. Returns `false` if no leadership can be transferred.
    async fn transfer_batch(&self, tried: &mut TriedSuccessors) -> bool {
        let eligible = eligible_leaders(&self.topology(), &self.liveness);
        let mut leaderships = self.registry.leadership_changes();
        let mut asked: Vec<Partition> = Vec::new();
        for (group, now) in self.registry.inspect_led().await {
            if asked.len() >= BATCH_MAX {
                break;
            }
            let Some(partition) = self.registry.by_group(group) else {
                continue;
            };
            let own = partition.spec().replica;
            let members = partition.members();
            let refused = tried.entry(group).or_default();
            if let Some(next) = successor(&now, own, &members, &eligible, refused) {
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

    async fn transfer_metadata_leadership(&self) {
        let group = self.proposer.group();
        let mut tried = BTreeSet::new();
        while group.status().role == RaftRole::Leader {
            let eligible = eligible_leaders(&self.topology(), &self.liveness);
            let members = self.metadata_members();
            let now = group.inspect().await;
            let next = now.and_then(|now| {
                let own = group.status().leader?;
                successor(&now, own, &members, &eligible, &tried)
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
