//! Reads the data directory of a stopped broker without writing to it, also where it is damaged.
//!
//! A start repairs files and refuses damaged ones. This reader finds the same entries in an intact
//! directory, including those that only the journal has. After damage it reports the place and
//! continues at the next valid frame.

mod entries;
mod log;
mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::{GroupId, GroupTag, ReplicaId};

pub use self::entries::{Salvaged, SalvagedEntries};
pub use self::log::SalvagedLog;
use crate::data_dir::{DataDirError, LOCK_FILE, STORAGE_FILE, expected_state_logs};
use crate::file::Storage;
use crate::identity::LogIdentity;
use crate::journal::{JOURNAL_GROUP, Journal, JournalRecord, add_copy, decode_copies, used_after};
use crate::json_file::{fields, read_small};
use crate::log::{ChainedEntry, log_identity};
use crate::state_log::{HardStates, StateLogError, StateLogLocation, read_states};

/// The state logs of a data directory. Only the second has a journal.
const METADATA_STATES: &str = "state/metadata";
const PARTITION_STATES: &str = "state/partitions";
const JOURNAL: &str = "state/partitions-journal";

/// The data directory of a stopped broker. No broker starts on it until this is dropped. All calls
/// block on disk I/O.
pub struct SalvagedDir {
    storage: Arc<dyn Storage>,
    root: PathBuf,
    cluster: Option<String>,
    states: HardStates,
    copies: BTreeMap<ReplicaId, Vec<ChainedEntry>>,
    /// The last damage of the journal, and the replicas that have an entry after it.
    journal_damage: Option<(String, BTreeSet<ReplicaId>)>,
    damage: Vec<String>,
    _lock: Option<Box<dyn Send + Sync>>,
}

impl std::fmt::Debug for SalvagedDir {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SalvagedDir")
            .field("root", &self.root)
            .finish_non_exhaustive()
    }
}

impl SalvagedDir {
    /// Locks the directory and reads its journal.
    ///
    /// # Errors
    /// The directory has no logs, a broker uses it, or it may not be read.
    pub fn open(storage: &Arc<dyn Storage>, root: &Path) -> Result<Self, DataDirError> {
        let failed = |path: PathBuf, source: io::Error| match source.kind() {
            io::ErrorKind::WouldBlock => DataDirError::Locked { path },
            io::ErrorKind::NotFound => DataDirError::Absent { path },
            _ => DataDirError::Io { path, source },
        };
        let lock = match storage.lock_existing(&root.join(LOCK_FILE)) {
            Ok(lock) => Some(lock),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(failed(root.join(LOCK_FILE), error)),
        };
        let logs = root.join("g");
        storage.list(&logs).map_err(|error| failed(logs, error))?;
        let identity = read_small(&**storage, &root.join(STORAGE_FILE)).ok();
        let identity = identity.and_then(|bytes| fields(&bytes).ok());
        let mut dir = Self {
            storage: Arc::clone(storage),
            root: root.into(),
            cluster: identity.and_then(|fields| Some(fields.get("cluster")?.as_str()?.to_owned())),
            states: HardStates::new(),
            copies: BTreeMap::new(),
            journal_damage: None,
            damage: Vec::new(),
            _lock: lock,
        };
        dir.read_state_log(METADATA_STATES);
        dir.states.remove(&Journal::RECORD);
        let foreign = dir.read_state_log(PARTITION_STATES);
        dir.read_journal();
        // Only the state log can tell whether the journal is that of these logs.
        if let Some(why) = foreign {
            dir.note_journal(why);
        }
        Ok(dir)
    }

    /// The name of the cluster; `None` if `storage.json` is missing or damaged.
    #[must_use]
    pub fn cluster(&self) -> Option<&str> {
        self.cluster.as_deref()
    }

    /// What is wrong with the state logs. They have no records, but tell where logs must end.
    #[must_use]
    pub fn damage(&self) -> &[String] {
        &self.damage
    }

    /// The log of a Raft group in `dir`.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn log(&self, dir: &Path, group: GroupId, tag: GroupTag) -> io::Result<SalvagedLog<'_>> {
        let mut log = SalvagedLog::open(&*self.storage, dir, group, tag)?;
        let is_of_group = |copy: &ChainedEntry| copy.entry.batch.group() == group;
        let replica = match log_identity(&self.storage, dir) {
            Ok(Some(identity)) => Some(identity.replica),
            // `replica.json` is lost. Chain values keep the entries of another replica out.
            _ => (self.copies.iter().rev())
                .find(|(_, copies)| copies.first().is_some_and(is_of_group))
                .map(|(replica, _)| *replica),
        };
        if let Some(replica) = replica {
            log.copies = self.copies.get(&replica).map_or(&[], Vec::as_slice);
            let saved = self.states.get(&replica);
            log.committed = saved.map(|saved| saved.commit).unwrap_or_default();
        }
        let unknown_end = |later: &BTreeSet<_>| replica.is_none_or(|own| !later.contains(&own));
        log.journal_damage = (self.journal_damage.as_ref())
            .filter(|(_, later)| unknown_end(later))
            .map(|(why, _)| why.as_str());
        Ok(log)
    }

    /// Returns why the file is not that of this directory, if it is intact but a start would refuse
    /// it.
    fn read_state_log(&mut self, name: &str) -> Option<String> {
        let location = StateLogLocation {
            path: self.root.join(name),
            expected: expected_state_logs(&*self.storage, &self.root),
        };
        let path = location.path.display();
        match read_states(&*self.storage, &location.path) {
            Ok(Some(mut states)) => {
                if let Err(StateLogError::Foreign { why, .. }) = location.check(&mut states) {
                    self.damage.push(format!("{path}: {why}"));
                    return self.damage.last().cloned();
                }
                self.states.extend(states);
            }
            Ok(None) => self.damage.push(format!("{path} is missing")),
            Err(_) => self.damage.push(format!("{path} is damaged")),
        }
        None
    }

    /// Reads the generations that the state log names or must have named, or all if it names none.
    fn read_journal(&mut self) {
        let root = self.root.join(JOURNAL);
        let saved = self.states.get(&Journal::RECORD).copied();
        let (tag, numbers) = match saved.map(JournalRecord::from) {
            Some(record) => {
                let unnamed = used_after(&*self.storage, &root, *record.numbers().end());
                let unnamed = unnamed.unwrap_or_else(|error| {
                    self.note_journal(format!("cannot read {}: {error}", root.display()));
                    Vec::new()
                });
                let numbers = record.numbers().chain(unnamed).collect();
                (Some(GroupTag::new(record.journal)), numbers)
            }
            None => {
                let listed = self.storage.list(&root).unwrap_or_default();
                let numbers = listed.iter().filter_map(|entry| entry.name.parse().ok());
                (None, numbers.collect::<BTreeSet<u64>>())
            }
        };
        let storage = Arc::clone(&self.storage);
        for number in numbers {
            let dir = root.join(number.to_string());
            let identity = log_identity(&storage, &dir).ok().flatten();
            let tag = tag.or_else(|| identity.map(|identity| identity.tag));
            let is_own =
                |found: LogIdentity| (Some(found.tag), found.replica.get()) == (tag, number);
            if !identity.is_none_or(is_own) {
                let why = format!("{} belongs to another data directory", dir.display());
                self.note_journal(why);
                continue;
            }
            match SalvagedLog::open(&*storage, &dir, JOURNAL_GROUP, tag.unwrap_or_default()) {
                Ok(log) => self.read_generation(&log, &dir),
                Err(error) => self.note_journal(format!("cannot read {}: {error}", dir.display())),
            }
        }
    }

    fn read_generation(&mut self, log: &SalvagedLog<'_>, dir: &Path) {
        for found in log.entries(Default::default()) {
            let entry = match found {
                Salvaged::Entry(entry) => entry,
                Salvaged::Damage { why, .. } => {
                    self.note_journal(why);
                    continue;
                }
            };
            let Some(copies) = decode_copies(&entry.batch) else {
                self.note_journal(format!("{} has an unknown record", dir.display()));
                continue;
            };
            for (replica, copy) in copies {
                let is_new = add_copy(self.copies.entry(replica).or_default(), copy);
                if is_new && let Some((_, later)) = &mut self.journal_damage {
                    later.insert(replica);
                }
            }
        }
    }

    fn note_journal(&mut self, why: String) {
        self.journal_damage = Some((why, BTreeSet::new()));
    }
}
