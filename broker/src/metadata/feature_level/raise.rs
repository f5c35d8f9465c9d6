//! Raises the cluster's feature level once every member supports the next one.
//!
//! An administrator does it with `quorate cluster finalize`, because brokers of an earlier version
//! cannot join afterwards. A cluster without topics has no reason to roll back, so its brokers
//! raise the level automatically.
//!
//! Every cluster is raised to [`LEVEL_MIN`](quorate_protocol::LEVEL_MIN) at its start. That needs
//! only a majority, because the greeting refuses the brokers that do not support it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{BrokerId, ErrorCode};
use quorate_storage::{IoPool, Storage};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::metadata::error::MetadataError;
use crate::metadata::feature_level::file::save_feature_level;
use crate::metadata::quorum::directory::BrokerDirectory;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::state::command::Command;
use crate::metadata::state::topology::BrokerRecord;
use crate::peers::{PeerState, Reach};

/// Interval between checks of a cluster without topics.
const INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks while a broker starts.
const START_INTERVAL: Duration = Duration::from_millis(20);
/// Backoff between attempts to reach the oldest level.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long the start of a broker waits until the members of a cluster without topics are
/// connected.
const START_TIME_MAX: Duration = Duration::from_secs(2);

/// Why a broker blocks raising the feature level.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Obstacle {
    /// It does not respond.
    Silent { never_started: bool },
    /// It supports no higher level than this one.
    Older(u16),
}

/// Whether a member supports `level`, according to its handshake.
fn obstacle(level: u16, broker: &BrokerRecord, peer: Option<&PeerState>) -> Option<Obstacle> {
    match peer.filter(|peer| peer.state == Reach::Up) {
        Some(peer) if peer.feature_level_max >= level => None,
        Some(peer) => Some(Obstacle::Older(peer.feature_level_max)),
        None => Some(Obstacle::Silent {
            never_started: !broker.has_registered(),
        }),
    }
}

impl BrokerDirectory {
    /// The brokers that block raising the level to `level`.
    fn obstacles(&self, level: u16) -> Vec<(BrokerId, String, Obstacle)> {
        let topology = self.applied.topology.borrow().clone();
        let states = self
            .peers
            .as_ref()
            .map(|peers| peers.states().borrow().clone());
        let others = topology
            .brokers()
            .iter()
            .filter(|(id, _)| **id != self.own_id);
        let found = others.filter_map(|(id, broker)| {
            let peer = states.as_ref().and_then(|states| states.get(id));
            Some((*id, broker.name.clone(), obstacle(level, broker, peer)?))
        });
        found.collect()
    }

    /// Checks that every member is connected and supports `level`.
    pub(crate) fn check_support(&self, level: u16) -> Result<(), MetadataError> {
        let Some((id, name, obstacle)) = self.obstacles(level).into_iter().next() else {
            return Ok(());
        };
        let detail = match obstacle {
            Obstacle::Silent { .. } => format!(
                "broker {id} ({name}) does not respond: start it, or remove it from the cluster"
            ),
            Obstacle::Older(newest) => format!(
                "broker {id} ({name}) supports at most feature level {newest}: install the version \
                 of broker {} on it",
                self.own_id
            ),
        };
        Err(MetadataError::new(ErrorCode::PRECONDITION_FAILED, detail))
    }

    /// Whether the cluster has a lower level than `newest` and no topics.
    fn may_rise_by_itself(&self, newest: u16) -> bool {
        let topology = self.applied.topology.borrow();
        self.applied.feature_level() < newest && topology.topics().next().is_none()
    }
}

/// Returns when this broker has applied at least the level `oldest`. Cancel safe.
///
/// # Errors
/// The metadata group has ended.
pub(crate) async fn raise_to_minimum(
    proposer: &Proposer,
    oldest: u16,
) -> Result<(), MetadataError> {
    let mut levels = proposer.directory().applied.watch_feature_level();
    while *levels.borrow() < oldest {
        let command = Command::RaiseLevel { level: oldest };
        match proposer.propose(&command).await {
            Ok(_) => {}
            Err(error) if proposer.has_ended() => return Err(error),
            Err(error) => tracing::debug!(%error, "could not raise the feature level; will retry"),
        }
        drop(timeout(RETRY_PAUSE, levels.wait_for(|level| *level >= oldest)).await);
    }
    Ok(())
}

/// Raises the level of a cluster without topics before this broker accepts clients, so that new
/// clusters have the newest level when their first topic is created. A member that has never
/// started has no data and need not be connected. Cancel safe.
pub(crate) async fn raise_at_start(proposer: &Proposer, newest: u16) {
    let directory = proposer.directory();
    let raised = async {
        while directory.may_rise_by_itself(newest) {
            let obstacles = directory.obstacles(newest);
            let mut kinds = obstacles.iter().map(|(_, _, obstacle)| obstacle);
            if kinds.any(|kind| matches!(kind, Obstacle::Older(_))) {
                return;
            }
            let silent = Obstacle::Silent {
                never_started: false,
            };
            if obstacles.iter().all(|(_, _, obstacle)| *obstacle != silent) {
                raise(proposer, newest).await;
            }
            tokio::time::sleep(START_INTERVAL).await;
        }
    };
    // Later the leader of group 0 does it.
    drop(timeout(START_TIME_MAX, raised).await);
}

/// Raises the level of a cluster without topics as soon as every member supports it.
pub(crate) async fn raise_without_topics(
    proposer: Arc<Proposer>,
    newest: u16,
    stop: CancellationToken,
) {
    let directory = proposer.directory();
    let checks = async {
        while directory.applied.feature_level() < newest {
            let leads = *directory.applied.ready.borrow();
            if leads
                && directory.may_rise_by_itself(newest)
                && directory.obstacles(newest).is_empty()
            {
                raise(&proposer, newest).await;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    };
    stop.run_until_cancelled(checks).await;
}

async fn raise(proposer: &Proposer, level: u16) {
    match proposer.propose(&Command::RaiseLevel { level }).await {
        Ok(_) => tracing::debug!(
            feature_level = level,
            "feature level raised: the cluster has no topics"
        ),
        Err(error) => tracing::debug!(%error, "could not raise the feature level; will retry"),
    }
}

/// Passes the feature level on to the connections and to the data directory whenever it rises.
/// `known`: the level in the data directory.
pub(crate) async fn publish_level(
    mut known: u16,
    directory: BrokerDirectory,
    storage: Arc<dyn Storage>,
    data_dir: PathBuf,
) {
    let mut levels = directory.applied.watch_feature_level();
    while let Ok(level) = levels
        .wait_for(|level| *level > known)
        .await
        .map(|level| *level)
    {
        known = level;
        if let Some(peers) = &directory.peers {
            peers.set_feature_level(level);
        }
        tracing::info!(feature_level = level, "the cluster has a new feature level");
        let disk = Arc::clone(&storage);
        let data_dir = data_dir.clone();
        let save = move || {
            if let Err(error) = save_feature_level(disk.as_ref(), &data_dir, level) {
                tracing::warn!(%error, "could not write the feature level to the data directory");
            }
        };
        storage.submit(IoPool::Background, Box::new(save));
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{ReplicaId, StorageId};

    use super::*;

    fn peer(state: Reach, feature_level_max: u16) -> PeerState {
        PeerState {
            state,
            since: Duration::ZERO,
            rtt: Duration::ZERO,
            clock_offset_us: 0,
            clock_error_us: 0,
            clock_origin_us: 0,
            refused: None,
            lost: None,
            feature_level_max,
            denies_membership: false,
            fences: false,
        }
    }

    #[test]
    fn member_supports_a_level_if_its_connection_says_so() {
        let registered = BrokerRecord {
            name: "broker-2".into(),
            client_address: String::new(),
            peer_address: String::new(),
            replica: ReplicaId::new(2),
            storage: Some(StorageId::new(2)),
            draining: false,
            leaving: false,
        };
        let new = BrokerRecord {
            storage: None,
            ..registered.clone()
        };
        let silent = |never_started| Some(Obstacle::Silent { never_started });
        let cases = [
            (&registered, Some(peer(Reach::Up, 2)), None),
            (
                &registered,
                Some(peer(Reach::Up, 1)),
                Some(Obstacle::Older(1)),
            ),
            (&registered, Some(peer(Reach::Suspect, 2)), silent(false)),
            (&registered, None, silent(false)),
            (&new, None, silent(true)),
            (&new, Some(peer(Reach::Up, 1)), Some(Obstacle::Older(1))),
        ];
        for (broker, peer, expected) in cases {
            assert_eq!(obstacle(2, broker, peer.as_ref()), expected, "{peer:?}");
        }
    }
}
