//! Replaces a replica's files by staged ones and opens it again, as after a restart.
//!
//! The replica keeps its identity, term and vote: its hard state is durable before the new files
//! take effect. A commit index that is only true of the new files is saved after the swap.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_protocol::LogIndex;
use quorate_storage::{
    HardState, InstallError, IoPool, OpenError, OpenedLog, VerifiedSnapshot, WriteError,
    install_snapshot, reopen_log, waiting_for_descriptors,
};

use crate::replication::io_scheduler::IoScheduler;
use crate::replication::machine::StateMachine;
use crate::replication::poison::Poison;
use crate::replication::recovered::{Recovered, ReplicaFiles};
use crate::replication::recovery::restore;
use crate::replication::replay_start::ReplayStart;
use crate::replication::shard::halt::Halt;
use crate::replication::snapshot::disk_task;
use crate::replication::snapshot::group_transfer::GroupTransfer;

/// Why the replica could not be opened again.
#[derive(Debug)]
pub(super) enum SwapFailure {
    /// The volume has failed.
    Volume(Poison),
    /// Only this replica is affected.
    Replica(Halt),
}

/// The replica after the swap.
pub(super) struct Reopened<M> {
    pub(super) recovered: Recovered<M>,
    pub(super) files: ReplicaFiles,
    /// False if the disk was too full for the swap, so that the replica has its old files.
    pub(super) swapped: bool,
}

/// Swaps the files and opens the replica. On a full disk the replica is opened with its old files.
/// Blocks on disk I/O; nothing else may use the replica's directory.
pub(super) fn swap_and_reopen<M: StateMachine>(
    io: &IoScheduler<M>,
    transfer: &GroupTransfer,
    arrived: &VerifiedSnapshot,
    wanted: HardState,
    machine: M,
    tail_bytes_max: usize,
) -> Result<Reopened<M>, SwapFailure> {
    let spec = &transfer.spec;
    let saved = io.saved_for(spec);
    let before_swap = HardState {
        commit: saved.map_or(LogIndex::ZERO, |saved| saved.commit),
        ..wanted
    };
    if io.is_poisoned() {
        let halt = Halt::Broken("the volume has failed".into());
        return Err(SwapFailure::Replica(halt));
    }

    let swapped = match io.save(spec.replica, before_swap) {
        // The replica is closed, so an open that fails from here on would halt it.
        Ok(()) => waiting_for_descriptors(|| swap(transfer, arrived))?,
        // A vote that is not saved was never sent, so the replica can continue from the saved hard
        // state.
        Err(WriteError::Temporary { .. }) => None,
        Err(error) => return Err(SwapFailure::Volume(Poison::of_write(&error))),
    };

    let is_swapped = swapped.is_some();
    let (opened, hard) = if let Some(opened) = swapped {
        let commit = arrived.last_index();
        let hard = HardState { commit, ..wanted };
        match io.save(spec.replica, hard) {
            Ok(()) | Err(WriteError::Temporary { .. }) => (opened, Some(hard)),
            Err(error) => return Err(SwapFailure::Volume(Poison::of_write(&error))),
        }
    } else {
        let storage = transfer.reader.storage();
        let opened =
            waiting_for_descriptors(|| reopen_log(storage, &spec.dir, spec.log, &transfer.reader));
        (opened.map_err(of_open)?, io.saved_for(spec))
    };

    let start = ReplayStart::new(machine, spec.identity(), LogIndex::ZERO);
    let restored = waiting_for_descriptors(|| restore(spec, opened, hard, start, tail_bytes_max));
    let (recovered, files) =
        restored.map_err(|error| SwapFailure::Replica(Halt::Broken(error.to_string())))?;
    Ok(Reopened {
        recovered,
        files,
        swapped: is_swapped,
    })
}

/// Swaps the files. None if the disk is too full, in which case the old files are untouched.
fn swap(
    transfer: &GroupTransfer,
    arrived: &VerifiedSnapshot,
) -> Result<Option<OpenedLog>, SwapFailure> {
    let spec = &transfer.spec;
    let storage = transfer.reader.storage();
    match install_snapshot(storage, &spec.dir, spec.log, arrived, &transfer.reader) {
        Ok(opened) => Ok(Some(opened)),
        Err(InstallError::Temporary { path, source }) => {
            tracing::warn!(
                group = %spec.group, path = %path.display(), error = %source,
                "could not install the snapshot; will retry"
            );
            Ok(None)
        }
        Err(InstallError::Open(error)) => Err(of_open(error)),
        Err(InstallError::Fatal { path, source }) => Err(of_volume(path, &source)),
    }
}

fn of_open(error: OpenError) -> SwapFailure {
    match error {
        // The replica is closed, and its next opening recovers the log as a start does.
        error @ (OpenError::Io { .. } | OpenError::Temporary { .. }) => {
            SwapFailure::Replica(Halt::ReadFailed(error.to_string()))
        }
        other => SwapFailure::Replica(Halt::Broken(other.to_string())),
    }
}

fn of_volume(path: PathBuf, source: &std::io::Error) -> SwapFailure {
    let error = source.to_string();
    SwapFailure::Volume(Poison { path, error })
}

/// Waits until no earlier work uses the group's directory.
pub(super) async fn wait_until_idle<M: StateMachine>(
    io: &Arc<IoScheduler<M>>,
    transfer: &GroupTransfer,
) {
    // On a full disk the final mark is not written; opening then flushes the unmarked part of the
    // log.
    drop(io.close(transfer.spec.group).await);
    // Checkpoints are written on this pool, in order: after this task none is left.
    let last = disk_task::run(io.storage().as_ref(), IoPool::Background, || ());
    drop(last.await);
}
