//! The location of a state log, and the check that it belongs to its data directory and is not a
//! stale copy.

use std::path::PathBuf;

use quorate_protocol::{LogIndex, ReplicaId, Term};

use super::error::StateLogError;
use super::hard_state::{HardState, HardStates};
use crate::starts::{FolderStart, StartHistory};

/// A pseudo-replica whose record holds the start that opened the state log: its number as the term,
/// its id as the vote. No real replica has this id.
const STAMP: ReplicaId = ReplicaId::new(u64::MAX);

/// What a data directory requires of its state logs.
#[derive(Clone, Debug)]
pub struct StateLogExpectation {
    /// The starts of the directory. The current one stamps the state log when it opens it.
    pub(crate) starts: StartHistory,
    /// The oldest start that the state log may be from; 0 if there is no limit.
    pub(crate) confirmed: u64,
    /// Whether the directory holds replicas, so that the state log must exist.
    pub(crate) used: bool,
}

/// The location of a state log.
#[derive(Clone, Debug)]
pub struct StateLogLocation {
    /// Path of the file.
    pub path: PathBuf,
    /// The requirements of its data directory; `None` accepts any state log, and creates a missing
    /// one.
    pub expected: Option<StateLogExpectation>,
}

impl From<PathBuf> for StateLogLocation {
    fn from(path: PathBuf) -> Self {
        let expected = None;
        Self { path, expected }
    }
}

impl StateLogLocation {
    /// Fails if the file must not be created because its directory holds replicas.
    pub(crate) fn check_missing(&self) -> Result<(), StateLogError> {
        if self.expected.as_ref().is_some_and(|expected| expected.used) {
            Err(StateLogError::Missing {
                path: self.path.clone(),
            })
        } else {
            Ok(())
        }
    }

    /// Checks that the file belongs to this directory and is not an older copy, and stamps it with
    /// the current start.
    pub(crate) fn check(&self, states: &mut HardStates) -> Result<(), StateLogError> {
        let Some(expected) = &self.expected else {
            return Ok(());
        };
        let stamp = states.get(&STAMP).map(|stamp| FolderStart {
            number: stamp.term.get(),
            id: stamp.vote.get(),
        });
        let foreign = |why| StateLogError::Foreign {
            path: self.path.clone(),
            why,
        };
        match stamp {
            None if expected.confirmed > 0 => {
                return Err(foreign(
                    "it is older than the other files of this data directory",
                ));
            }
            None => {}
            Some(stamp) if expected.starts.includes(stamp) == Some(false) => {
                return Err(foreign(
                    "it belongs to another data directory, or is newer than storage.json",
                ));
            }
            Some(stamp) if stamp.number < expected.confirmed => {
                return Err(foreign(
                    "it is older than the other files of this data directory",
                ));
            }
            Some(_) => {}
        }
        let current = expected.starts.current();
        let stamp = HardState {
            term: Term::new(current.number),
            vote: ReplicaId::new(current.id),
            commit: LogIndex::ZERO,
        };
        states.insert(STAMP, stamp);
        Ok(())
    }
}
