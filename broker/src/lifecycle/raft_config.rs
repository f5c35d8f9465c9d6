//! Derives the settings of the Raft groups from the broker's configuration.

use std::time::Duration;

use quorate_protocol::ByteSize;

use crate::{config, replication};

/// In-memory topics may use the broker's memory divided by this.
const MEMORY_TOPICS_SHARE: u64 = 2;

pub(super) fn replication_config(
    raft: &config::RaftConfig,
    memory: ByteSize,
) -> replication::ReplicationConfig {
    let ticks = |time: Duration| {
        let ticks = time.as_micros() / raft.tick.as_micros().max(1);
        usize::try_from(ticks).unwrap_or(usize::MAX).max(1)
    };
    let default = replication::ReplicationConfig::default();
    let memory_topics = ByteSize::new(memory.get() / MEMORY_TOPICS_SHARE);
    replication::ReplicationConfig {
        tick: raft.tick,
        heartbeat_ticks: ticks(raft.heartbeat),
        election_ticks: ticks(raft.election_min),
        election_spread_ticks: ticks(raft.election_max.saturating_sub(raft.election_min)),
        append_bytes_max: raft.append_bytes_max,
        uncommitted_bytes_max: default.uncommitted_bytes_max.max(raft.window_bytes),
        memory_bytes_max: default.memory_bytes_max.min(memory_topics),
        ..default
    }
}
