//! The Raft groups of a broker.

use std::future::pending;

use tokio::sync::watch;

use crate::metadata::MetadataMachine;
use crate::partition::PartitionMachine;
use crate::replication::{Poison, Replication};

/// The metadata group and the partitions. They are driven separately, so that neither delays the
/// other.
#[derive(Clone, Debug)]
pub(crate) struct RaftGroups {
    pub(crate) metadata: Replication<MetadataMachine>,
    pub(crate) partitions: Replication<PartitionMachine>,
}

impl RaftGroups {
    /// The failure of the disk, if there has been one.
    pub(crate) fn poison(&self) -> Option<Poison> {
        let disks = [self.metadata.poisoned(), self.partitions.poisoned()];
        disks.iter().find_map(|disk| disk.borrow().clone())
    }
}

/// Resolves when a disk has failed. Never resolves after a clean shutdown.
pub(crate) async fn storage_failed(groups: &RaftGroups) -> Poison {
    let mut disks = (groups.metadata.poisoned(), groups.partitions.poisoned());
    tokio::select! {
        biased;
        poison = poisoned(&mut disks.0) => poison,
        poison = poisoned(&mut disks.1) => poison,
    }
}

/// Resolves when the volume has failed. Never resolves after a clean shutdown.
async fn poisoned(watched: &mut watch::Receiver<Option<Poison>>) -> Poison {
    let failed = watched.wait_for(Option::is_some).await;
    match failed.ok().and_then(|poison| poison.clone()) {
        Some(poison) => poison,
        None => pending().await,
    }
}
