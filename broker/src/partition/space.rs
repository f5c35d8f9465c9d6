//! Disk space reports from higher layers: which disks are low, and which records `group.release`
//! cannot delete.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::RwLock;
use quorate_protocol::{Alarm, BrokerId, ReplicaId};
use quorate_storage::Space;
use tokio::sync::{Notify, watch};

use crate::partition::handle::Partition;
use crate::partition::machine::PartitionMachine;
use crate::replication::{CopyThrottle, Replication};

/// The longest pause of a task that frees space while a disk is low.
const URGENT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a new measurement of the disk is waited for.
const MEASURE_TIME_MAX: Duration = Duration::from_millis(250);

/// One measurement of this broker's disk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OwnDisk {
    pub(crate) space: Space,
    /// The setting `storage.disk_warn_percent`.
    pub(crate) warn_percent: u8,
    /// While the disk has too little space for new replicas: the free percentage at which it has
    /// enough.
    pub(crate) paused_until_percent: Option<u8>,
}

/// The latest reports.
#[derive(Debug)]
pub(crate) struct SpaceReports {
    replication: Replication<PartitionMachine>,
    low_disks: RwLock<BTreeSet<BrokerId>>,
    release_alarms: RwLock<Vec<String>>,
    own_disk: watch::Sender<Option<OwnDisk>>,
    measurement_wanted: Notify,
    balancer_alarms: RwLock<Vec<Alarm>>,
}

impl SpaceReports {
    pub(super) fn new(replication: Replication<PartitionMachine>) -> Self {
        Self {
            replication,
            low_disks: RwLock::default(),
            release_alarms: RwLock::default(),
            own_disk: watch::Sender::default(),
            measurement_wanted: Notify::new(),
            balancer_alarms: RwLock::default(),
        }
    }

    /// Replaces the brokers whose disk is low or full. This broker, `own_id`, may be among them.
    pub(crate) fn set_low_disks(&self, own_id: BrokerId, brokers: BTreeSet<BrokerId>) {
        self.replication.set_disk_low(brokers.contains(&own_id));
        *self.low_disks.write() = brokers;
    }

    pub(crate) fn set_own_disk(
        &self,
        space: Space,
        warn_percent: u8,
        paused_until_percent: Option<u8>,
    ) {
        self.own_disk.send_replace(Some(OwnDisk {
            space,
            warn_percent,
            paused_until_percent,
        }));
    }

    pub(crate) fn own_disk(&self) -> watch::Receiver<Option<OwnDisk>> {
        self.own_disk.subscribe()
    }

    /// Asks for a new measurement. Returns the last one if that takes long.
    pub(crate) async fn measure_own_disk(&self) -> Option<OwnDisk> {
        let mut disk = self.own_disk();
        self.measurement_wanted.notify_one();
        drop(tokio::time::timeout(MEASURE_TIME_MAX, disk.changed()).await);
        *disk.borrow()
    }

    /// Resolves when [`Self::measure_own_disk`] waits.
    pub(crate) async fn measurement_wanted(&self) {
        self.measurement_wanted.notified().await;
    }

    /// The limit on what this broker copies to new replicas.
    pub(crate) fn copy_throttle(&self) -> &CopyThrottle {
        self.replication.copy_throttle()
    }

    /// Lets the journal free the records of all other replicas than these.
    pub(crate) fn retain_journaled(&self, replicas: &BTreeSet<ReplicaId>) {
        self.replication.retain_journaled(replicas);
    }

    /// Replaces the alarms about replicas that cannot be moved. Only the leader of the metadata has
    /// any.
    pub(crate) fn set_balancer_alarms(&self, alarms: Vec<Alarm>) {
        *self.balancer_alarms.write() = alarms;
    }

    pub(crate) fn balancer_alarms(&self) -> Vec<Alarm> {
        self.balancer_alarms.read().clone()
    }

    /// Whether the disk of a broker is low or full.
    pub(crate) fn is_low_on(&self, broker: BrokerId) -> bool {
        self.low_disks.read().contains(&broker)
    }

    /// Whether the disk of any replica is low. A broker with a full disk gives up its leaderships,
    /// so it is often a follower's.
    pub(super) fn is_low_for(&self, partition: &Partition) -> bool {
        let (members, low) = (partition.members(), self.low_disks.read());
        members.brokers().any(|broker| low.contains(&broker))
    }

    /// The interval of a task that frees space: its usual one, or a short one while a disk is low.
    pub(crate) fn pause(&self, usual: Duration) -> Duration {
        if self.low_disks.read().is_empty() {
            usual
        } else {
            usual.min(URGENT_INTERVAL)
        }
    }

    /// Replaces the texts of the alarms about finished records that `group.release` cannot delete.
    pub(crate) fn set_release_alarms(&self, texts: Vec<String>) {
        *self.release_alarms.write() = texts;
    }

    pub(crate) fn release_alarms(&self) -> Vec<String> {
        self.release_alarms.read().clone()
    }
}
