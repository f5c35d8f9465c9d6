//! Opens a replica's files: creates or opens the log, restores the checkpoint, applies committed
//! entries.

use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::{HybridTime, LogIndex, Offset, ReplicaId, Term};
use quorate_storage::{
    Checkpoint, HardState, Journal, OpenedLog, Storage, create_log, log_exists, open_committed_log,
};

use crate::replication::config::GroupSpec;
use crate::replication::machine::StateMachine;
use crate::replication::membership::Membership;
use crate::replication::open_error::{Context, OpenError};
use crate::replication::recovered::{Recovered, ReplicaFiles};
use crate::replication::replay::Replay;
use crate::replication::replay_start::ReplayStart;

/// The hard state of a replica that has never voted nor seen a term.
const UNSAVED: HardState = HardState {
    term: Term::new(0),
    vote: ReplicaId::new(0),
    commit: LogIndex::new(0),
};

/// Opens a replica, creating its log if there is none. Blocks on disk I/O.
///
/// `saved` is the replica's hard state in the state log, `tail_bytes_max` the limit of memory for
/// entries that cannot be applied yet. The log first gets the entries that it lacks from `journal`.
///
/// # Errors
/// If the files cannot be read, or are not this replica's.
pub fn recover<M: StateMachine>(
    storage: &Arc<dyn Storage>,
    journal: Option<&Journal>,
    spec: &GroupSpec,
    saved: Option<HardState>,
    machine: M,
    tail_bytes_max: usize,
) -> Result<(Recovered<M>, ReplicaFiles), OpenError> {
    let identity = spec.identity();
    let context = Context {
        group: spec.group,
        dir: &spec.dir,
        log: spec.log,
    };

    if !log_exists(storage, &spec.dir).map_err(|error| context.storage(error))? {
        let first = first_checkpoint(spec);
        create_log(storage, &spec.dir, identity, &first).map_err(|error| context.storage(error))?;
    }

    let committed = saved.map_or(LogIndex::ZERO, |saved| saved.commit);
    let mut start = ReplayStart::new(machine, identity, committed);
    let opened = match journal {
        Some(journal) => journal.open_log(&spec.dir, identity, spec.log, saved, Some(&mut start)),
        None => open_committed_log(storage, &spec.dir, spec.log, committed, Some(&mut start)),
    };
    let opened = opened.map_err(|error| context.storage(error))?;

    if opened.recovery.identity != identity {
        let dir = spec.dir.clone();
        let found = opened.recovery.identity;
        return Err(OpenError::Identity {
            dir,
            found,
            wanted: identity,
        });
    }
    if let Some(torn) = &opened.recovery.truncated {
        tracing::warn!(
            group = %spec.group,
            path = %torn.path.display(),
            position = torn.position,
            bytes = torn.bytes,
            "a torn write was cut off; nothing in it was acknowledged"
        );
    }

    restore(spec, opened, saved, start, tail_bytes_max)
}

/// Restores a replica from an open log. Blocks on disk I/O.
pub(super) fn restore<M: StateMachine>(
    spec: &GroupSpec,
    opened: OpenedLog,
    saved: Option<HardState>,
    start: ReplayStart<M>,
    tail_bytes_max: usize,
) -> Result<(Recovered<M>, ReplicaFiles), OpenError> {
    let context = Context {
        group: spec.group,
        dir: &spec.dir,
        log: spec.log,
    };
    let files = ReplicaFiles {
        writer: opened.writer,
        reader: opened.reader,
        checkpoints: opened.checkpoints,
    };

    let saved = saved.unwrap_or(UNSAVED);
    let replay = Replay::new(
        &context,
        &files,
        opened.recovery,
        saved,
        start,
        tail_bytes_max,
    )?;
    Ok((replay.run()?, files))
}

/// The last index of a log that has never had an entry.
pub(crate) const FIRST_CHECKPOINT: LogIndex = LogIndex::new(1);

/// The checkpoint with which every replica of a new group begins, at index 1 and term 1. It holds
/// the first members, which are in no entry.
pub(super) fn first_checkpoint(spec: &GroupSpec) -> Checkpoint {
    Checkpoint {
        index: FIRST_CHECKPOINT,
        term: Term::new(1),
        membership: Membership::of(&spec.voters).encode(),
        next_offset: Offset::ZERO,
        last_time: HybridTime::default(),
        log_start: Offset::ZERO,
        chain: 0,
        state: Bytes::new(),
    }
}
