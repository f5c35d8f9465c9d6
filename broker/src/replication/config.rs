//! Settings of replication and of one Raft group.

use std::path::PathBuf;
use std::time::Duration;

use quorate_protocol::{BrokerId, ByteSize, GroupId, GroupTag, ReplicaId};
use quorate_storage::{LogConfig, LogIdentity};

/// One Raft group as this broker holds it.
#[derive(Clone, Debug)]
pub struct GroupSpec {
    /// The group's id.
    pub group: GroupId,
    /// Its incarnation.
    pub tag: GroupTag,
    /// This broker's replica of it.
    pub replica: ReplicaId,
    /// The first voters, the preferred leader first. Used only when the log is created.
    pub voters: Vec<ReplicaId>,
    /// The current replicas and their brokers, the preferred leader first.
    pub holders: Vec<(ReplicaId, BrokerId)>,
    /// The replica's directory.
    pub dir: PathBuf,
    /// Limits of a segment.
    pub log: LogConfig,
    /// When an entry counts as persisted.
    pub durability: Durability,
    /// Open the replica even if its log may have lost acknowledged entries, because no other
    /// replica has them.
    pub release: bool,
}

impl GroupSpec {
    /// The identity of the log.
    pub(super) const fn identity(&self) -> LogIdentity {
        LogIdentity {
            group: self.group,
            tag: self.tag,
            replica: self.replica,
        }
    }
}

/// When an entry counts as persisted on a replica. Votes and terms are always flushed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// After a flush.
    #[default]
    Flush,
    /// After the write. A flush follows after this time.
    Interval(Duration),
    /// Once it is in memory. The log never reaches a disk.
    Memory,
}

/// Settings of replication. Limits in bytes are per group unless said otherwise.
#[derive(Clone, Debug)]
pub struct ReplicationConfig {
    /// One step of the engine's clock. Default: 50 ms.
    pub tick: Duration,
    /// Ticks between heartbeats. Default: 2.
    pub heartbeat_ticks: usize,
    /// Ticks without a heartbeat after which a replica may vote for another leader. Default: 10.
    pub election_ticks: usize,
    /// Ticks over which the election windows of the members are spread. Default: 10.
    pub election_spread_ticks: usize,
    /// Limit of one append message and of one proposal to the engine. Default: 1 MiB.
    pub append_bytes_max: ByteSize,
    /// Unanswered append messages to one peer. Default: 256.
    pub inflight_appends_max: usize,
    /// Proposals that are not committed yet. Default: 16 MiB.
    pub uncommitted_bytes_max: ByteSize,
    /// The same limit over all Raft groups. Default: 256 MiB.
    pub uncommitted_bytes_total_max: ByteSize,
    /// Entries applied in one step. Default: 4 MiB.
    pub apply_bytes_max: ByteSize,
    /// Entries written by one flush. Default: 4 MiB.
    pub group_commit_bytes_max: ByteSize,
    /// Entries kept in memory for followers that are slightly behind. Default: 4 MiB.
    pub tail_bytes_max: ByteSize,
    /// Entries kept in memory for followers, over all groups. Default: 64 MiB.
    pub tail_bytes_total_max: ByteSize,
    /// Entries read from disk at once for a follower that is far behind. Default: 1 MiB.
    pub page_bytes_max: ByteSize,
    /// Entries read from disk for followers, over all groups. Default: 64 MiB.
    pub pages_bytes_total_max: ByteSize,
    /// Rate of all outgoing snapshot transfers together. Default: 256 MiB.
    pub snapshot_bytes_per_second: ByteSize,
    /// Concurrent incoming snapshot transfers. Default: 2.
    pub snapshots_received_max: usize,
    /// Concurrent outgoing snapshot transfers. Default: 4.
    pub snapshots_served_max: usize,
    /// All logs with [`Durability::Memory`]. Default: 1 GiB.
    pub memory_bytes_max: ByteSize,
    /// Whether idle groups share one heartbeat for each pair of brokers. Default: no.
    pub shares_heartbeats: bool,
}

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

impl Default for ReplicationConfig {
    fn default() -> Self {
        Self {
            tick: Duration::from_millis(50),
            // Five heartbeats per election timeout, so that a few lost ones start no election.
            heartbeat_ticks: 2,
            election_ticks: 10,
            // Three replicas get three ticks each, so that their elections rarely compete.
            election_spread_ticks: 10,
            append_bytes_max: ByteSize::new(MIB),
            inflight_appends_max: 256,
            uncommitted_bytes_max: ByteSize::new(16 * MIB),
            uncommitted_bytes_total_max: ByteSize::new(256 * MIB),
            apply_bytes_max: ByteSize::new(4 * MIB),
            group_commit_bytes_max: ByteSize::new(4 * MIB),
            tail_bytes_max: ByteSize::new(4 * MIB),
            tail_bytes_total_max: ByteSize::new(64 * MIB),
            // A page fills one append message.
            page_bytes_max: ByteSize::new(1024 * KIB),
            pages_bytes_total_max: ByteSize::new(64 * MIB),
            snapshot_bytes_per_second: ByteSize::new(256 * MIB),
            snapshots_received_max: 2,
            snapshots_served_max: 4,
            memory_bytes_max: ByteSize::new(1024 * MIB),
            shares_heartbeats: false,
        }
    }
}

/// Ticks without a leader after which a replica starts an election, drawn from `[min, max)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElectionWindow {
    /// The earliest tick.
    pub min: usize,
    /// The end, exclusive.
    pub max: usize,
}

impl ElectionWindow {
    /// The window of the member with this `rank` in the order of preference. Windows do not
    /// overlap, so that votes are rarely split. The preferred leader (rank 0) has the last window:
    /// it may still lead.
    pub fn of(rank: usize, members: usize, config: &ReplicationConfig) -> Self {
        let members = members.max(1);
        let stride = (config.election_spread_ticks / members).max(1);
        let order = (members - 1).saturating_sub(rank);
        // The first window opens only after the others are free to vote for a new leader.
        let min = config.election_ticks + 1 + order * stride;
        Self {
            min,
            max: min + stride.saturating_sub(1).max(1),
        }
    }

    /// The same window, moved after those of all members. For a replica that may have lost entries,
    /// so that the others can lead first.
    pub fn behind(self, config: &ReplicationConfig) -> Self {
        Self {
            min: self.min + config.election_spread_ticks,
            max: self.max + config.election_spread_ticks,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preferred_leader_has_the_last_election_window() {
        let windows: Vec<_> = (0..3)
            .map(|rank| ElectionWindow::of(rank, 3, &ReplicationConfig::default()))
            .collect();
        let pairs: Vec<_> = windows.iter().map(|w| (w.min, w.max)).collect();
        assert_eq!(pairs, [(17, 19), (14, 16), (11, 13)]);
    }

    #[test]
    fn each_of_many_members_has_an_election_window() {
        for rank in 0..20 {
            let window = ElectionWindow::of(rank, 20, &ReplicationConfig::default());
            assert!(window.min > 10 && window.max > window.min);
        }
    }
}
