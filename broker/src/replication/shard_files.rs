//! Opens the files that all Raft groups of a shard share: the state log and the journal.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_storage::{HardStates, Journal, OpenError, StateLog, StateLogLocation, Storage};

/// Replication did not start because its state log, or the journal that it names, cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("could not open the {what} {}: {source}", path.display())]
pub struct StateLogOpenError {
    /// The state log, or the directory of the journal.
    pub path: PathBuf,
    what: &'static str,
    /// The storage error.
    source: Box<dyn std::error::Error + Send + Sync>,
}

/// The open files of a shard.
pub(super) struct ShardFiles {
    pub(super) state_log: StateLog,
    pub(super) states: HardStates,
    pub(super) journal: Journal,
    pub(super) journal_dir: PathBuf,
}

/// The directory of the journal that belongs to a state log.
pub(crate) fn journal_dir(location: &StateLogLocation) -> PathBuf {
    let mut dir = location.path.clone().into_os_string();
    dir.push("-journal");
    dir.into()
}

impl ShardFiles {
    /// Blocks on disk I/O. `now` helps to give a new journal an id that no other has.
    pub(super) fn open(
        storage: &Arc<dyn Storage>,
        location: &StateLogLocation,
        now: u64,
    ) -> Result<Self, StateLogOpenError> {
        let (log, states) =
            StateLog::open(storage, location).map_err(|source| StateLogOpenError {
                path: location.path.clone(),
                what: "state log",
                source: Box::new(source),
            })?;
        let journal_dir = journal_dir(location);
        // The state log has the random id of this start.
        let unique = states.values().fold(now, |id, hard| id ^ hard.vote.get());
        let saved = states.get(&Journal::RECORD).copied();
        let journal = Journal::open(storage, &journal_dir, saved, unique).map_err(|error| {
            StateLogOpenError {
                path: journal_dir.clone(),
                what: "journal",
                source: explain(error),
            }
        })?;
        if !journal.is_empty() {
            tracing::info!(path = %journal_dir.display(), "read the journal of the last run; logs get the entries that they lack");
        }
        Ok(Self {
            state_log: log,
            states,
            journal,
            journal_dir,
        })
    }
}

/// The advice for a damaged replica does not fit the journal, which has entries of all partitions.
fn explain(error: OpenError) -> Box<dyn std::error::Error + Send + Sync> {
    let cause = match error {
        OpenError::Absent { path } => format!("{} is missing", path.display()),
        OpenError::Damaged {
            path,
            position,
            why,
        } => format!("{} is damaged at byte {position}: {why}", path.display()),
        other => return Box::new(other),
    };
    let advice = "put it back if it was moved; otherwise run `quorate cluster replace ID`, empty the data directory, and run `quorate cluster rejoin`; if no other broker has its partitions, keep the directory: `quorate cluster recover` writes what is left to a backup";
    format!("{cause}; it may have held acknowledged records: {advice}").into()
}
