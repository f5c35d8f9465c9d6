//! Opens group 0 at startup and registers this broker in it.
//!
//! Waits indefinitely for the other brokers, and logs which of them are missing.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{ByteSize, ErrorCode, GroupId};
use quorate_storage::{LogConfig, Storage, log_exists};
use tokio::time::timeout;

use crate::auth::AccessRules;
use crate::metadata::access::state::AccessCommand;
use crate::metadata::error::MetadataError;
use crate::metadata::quorum::directory::BrokerDirectory;
use crate::metadata::quorum::discovery::request_members_from_any;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::settings::{Config, Environment, MetadataStartError};
use crate::metadata::state::command::Command;
use crate::metadata::state::effect::Effect;
use crate::metadata::state::origin::ClusterOrigin;
use crate::partition::group_dir;
use crate::peers::Peers;
use crate::replication::{Durability, GroupSpec};

/// The Raft group of the metadata.
pub(crate) const METADATA_GROUP: GroupId = GroupId::new(0);
/// Small segments, because each of them begins with a checkpoint.
const SEGMENT_BYTES: ByteSize = ByteSize::new(4 << 20);
const SEGMENT_AGE: Duration = Duration::from_secs(7 * 24 * 3_600);
/// Backoff between attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// Interval between checks whether another broker rejects this process permanently.
const ROUND: Duration = Duration::from_secs(1);
/// Consecutive rejections after which a starting broker exits. A connection that a newer one
/// replaces is closed with the same code.
const ROUNDS_FENCED: u32 = 5;
/// Time until the first log message about a wait.
const FIRST_WAIT_LOG: Duration = Duration::from_secs(1);
/// Time between later log messages about the same wait.
const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// How this broker opens group 0. Its log is created only if the data directory never held a group
/// and this broker's replica has never voted (`has_voted`).
pub(crate) fn group_spec(
    config: &Config,
    origin: &ClusterOrigin,
    storage: &Arc<dyn Storage>,
    has_voted: bool,
) -> Result<GroupSpec, MetadataStartError> {
    let dir = group_dir(&config.data_dir, METADATA_GROUP, origin.tag());
    let exists = log_exists(storage, &dir).map_err(|source| MetadataStartError::Io {
        path: dir.clone(),
        source,
    })?;
    if !exists && (!config.fresh || has_voted) {
        return Err(MetadataStartError::Lost(dir));
    }
    Ok(GroupSpec {
        group: METADATA_GROUP,
        tag: origin.tag(),
        replica: origin.replica,
        voters: origin.voters.clone(),
        holders: origin.holders(),
        dir,
        log: LogConfig {
            segment_bytes: SEGMENT_BYTES,
            segment_age: SEGMENT_AGE,
            compacted: false,
        },
        durability: Durability::Flush,
        release: false,
    })
}

/// Registers this broker, and waits until it has applied the registration: from then on its
/// metadata is up to date. Cancel safe.
pub(crate) async fn register_and_catch_up(
    config: &Config,
    proposer: &Proposer,
) -> Result<(), MetadataStartError> {
    let directory = proposer.directory();
    let reason = Mutex::new(String::new());
    let registering = async {
        loop {
            let error = match register(config, proposer).await {
                Ok(effect) => return Ok(effect),
                Err(error) => error,
            };
            if proposer.has_ended() || !is_retryable(error.code) {
                return Err(MetadataStartError::Register(error));
            }
            *reason.lock() = error.detail;
            tokio::time::sleep(PAUSE).await;
        }
    };
    let reasons = || {
        let reasons = [directory.unreachable(), reason.lock().clone()];
        let known = reasons.into_iter().filter(|reason| !reason.is_empty());
        known.collect::<Vec<_>>().join("; ")
    };
    let effect = log_while_waiting("for the metadata group", reasons, registering).await?;
    if let Effect::Applied { epoch } = effect
        && !config.fresh
        && is_superseded(directory, epoch).await
    {
        return Err(MetadataStartError::Removed);
    }
    let mut topology = directory.applied.topology.subscribe();
    let applied = topology.wait_for(|topology| {
        let own = topology.brokers().get(&config.id);
        own.is_some_and(|own| config.registration.is_of(own))
    });
    // The sender outlives this call, so the wait cannot fail.
    let arrived = log_while_waiting(
        "for the metadata to be applied",
        || directory.unreachable(),
        applied,
    );
    drop(arrived.await);
    Ok(())
}

/// Whether this broker's id was reassigned to a new broker, so that its replica of group 0 never
/// reaches `epoch`.
async fn is_superseded(directory: &BrokerDirectory, epoch: u64) -> bool {
    let Some(peers) = &directory.peers else {
        return false;
    };
    let mut topology = directory.applied.topology.subscribe();
    while timeout(
        PAUSE,
        topology.wait_for(|topology| topology.epoch() >= epoch),
    )
    .await
    .is_err()
    {
        if let Some(joined) = request_members_from_any(directory, peers).await {
            let mut members = joined.members.iter();
            return members.all(|member| member.replica != directory.origin.replica);
        }
    }
    false
}

/// Resolves when this broker cannot become ready on its data directory, however long it waits.
/// Cancel safe.
pub(crate) async fn start_failure(environment: &Environment) -> MetadataStartError {
    let mut halted = environment.replication.halted();
    let halted = async {
        loop {
            if let Some(halt) = halted.borrow_and_update().get(&METADATA_GROUP) {
                return halt.clone();
            }
            // The sender lives as long as the replication.
            if halted.changed().await.is_err() {
                pending::<()>().await;
            }
        }
    };
    tokio::select! {
        halt = halted => MetadataStartError::Halted(halt),
        reason = fenced(environment.peers.as_ref()) => MetadataStartError::Fenced(reason),
    }
}

/// Resolves once another broker has rejected this process permanently in several rounds in a row.
async fn fenced(peers: Option<&Peers>) -> String {
    let Some(peers) = peers else {
        return pending().await;
    };
    let states = peers.states();
    let mut rounds = 0;
    loop {
        let states = Arc::clone(&states.borrow());
        let mut fencing = states.values().filter(|peer| peer.fences);
        match fencing.find_map(|peer| peer.refused.clone()) {
            Some(reason) if rounds == ROUNDS_FENCED => return reason,
            Some(_) => rounds += 1,
            None => rounds = 0,
        }
        tokio::time::sleep(ROUND).await;
    }
}

async fn register(config: &Config, proposer: &Proposer) -> Result<Effect, MetadataError> {
    let directory = proposer.directory();
    let begun = !directory.applied.topology.borrow().brokers().is_empty();
    if directory.origin.is_initial_member && !begun {
        if config.bootstraps_closed {
            close_new_cluster(proposer, config.oldest_level).await?;
        }
        let init = Command::InitCluster {
            voters: directory.origin.voters.clone(),
            seeds: directory.origin.seeds.clone(),
        };
        proposer.propose(&init).await?;
    }
    let register = Command::RegisterBroker {
        id: config.id,
        registration: config.registration.clone(),
    };
    proposer.propose(&register).await
}

/// Removes the default access rule if the cluster has no brokers yet. No broker accepts clients
/// before it is registered, so the cluster is never open.
async fn close_new_cluster(proposer: &Proposer, level: u16) -> Result<(), MetadataError> {
    // After a restart, this broker may not have applied the beginning of the log yet.
    proposer.catch_up().await?;
    let topology = &proposer.directory().applied.topology;
    if !topology.borrow().brokers().is_empty() {
        return Ok(());
    }
    // Level 1 does not store access rules.
    proposer.propose(&Command::RaiseLevel { level }).await?;
    let default = AccessRules::default().rules;
    let close = Command::Access(AccessCommand {
        version: 0,
        remove: default.iter().map(|rule| rule.id).collect(),
        add: Vec::new(),
    });
    // Another bootstrapping broker or an earlier attempt has removed it, and other rules may be on
    // trial by now.
    let removed = [ErrorCode::INVALID_ARGUMENT, ErrorCode::PRECONDITION_FAILED];
    match proposer.propose(&close).await {
        Err(error) if !removed.contains(&error.code) => Err(error),
        _ => Ok(()),
    }
}

/// Whether the registration may succeed later.
fn is_retryable(code: ErrorCode) -> bool {
    code.is_retryable() || code == ErrorCode::AMBIGUOUS_COMMIT
}

/// Waits for `work`, and logs at intervals what it is waiting for.
pub(super) async fn log_while_waiting<T>(
    what: &str,
    reason: impl Fn() -> String,
    work: impl Future<Output = T>,
) -> T {
    let mut work = pin!(work);
    let mut next_log = FIRST_WAIT_LOG;
    loop {
        if let Ok(output) = timeout(next_log, &mut work).await {
            return output;
        }

        match reason().as_str() {
            "" => tracing::info!("waiting {what}"),
            reason => tracing::info!("waiting {what}: {reason}"),
        }
        next_log = WAIT_LOG_INTERVAL;
    }
}
