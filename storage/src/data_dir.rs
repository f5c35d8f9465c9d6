//! The data directory of a broker: its lock, and `storage.json`, which names the broker and the
//! cluster that the directory belongs to.
//!
//! The identity of a directory is never guessed or recreated. If `storage.json` cannot be read, the
//! broker does not start; the error names the file and says what to do.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::BrokerId;
use serde_json::{Value, json};

use crate::file::{Fault, Storage, create_dir_durably, replace};
use crate::json_file::{FORMAT, fields, number, read_small, text};
use crate::known_starts::KnownStarts;
use crate::last_start::LastStart;
use crate::starts::{FolderStart, StartHistory};
use crate::state_log::{StateLogExpectation, StateLogLocation};

pub(crate) const LOCK_FILE: &str = "lock";
pub(crate) const STORAGE_FILE: &str = "storage.json";

/// The content of `storage.json`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StorageIdentity {
    /// Random number, chosen when the directory was created.
    pub storage_id: u128,
    /// The broker that the directory belongs to.
    pub broker: BrokerId,
    /// Name of the cluster that the directory belongs to.
    pub cluster: String,
    /// The newest starts of the directory, including the current one.
    pub starts: StartHistory,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The directory was never initialised.
    #[error("{} does not exist: the data directory is not initialised", path.display())]
    Absent {
        /// The missing `storage.json`.
        path: PathBuf,
    },
    /// The directory was already initialised.
    #[error("{} exists already; start the broker without initialising the directory, or choose another directory", path.display())]
    Exists {
        /// The `storage.json` that was found.
        path: PathBuf,
    },
    /// The directory holds data but no `storage.json`, so the broker that it belongs to is unknown.
    #[error("{} holds data but no {STORAGE_FILE}; restore that file, or replace this broker's storage", path.display())]
    Orphaned {
        /// The directory.
        path: PathBuf,
    },
    /// Another process uses the directory.
    #[error("{}: held by another process; stop the broker that uses this data directory", path.display())]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// The directory belongs to another broker or cluster.
    #[error("{}: belongs to broker {broker} of cluster {cluster:?}; correct the configuration, or choose another data directory", path.display())]
    Foreign {
        /// The `storage.json` that names them.
        path: PathBuf,
        /// The broker that the directory belongs to.
        broker: BrokerId,
        /// The cluster that the directory belongs to.
        cluster: String,
    },
    /// The file is damaged or has an unknown format.
    #[error("{}: {why}; restore it from a backup, or replace this broker's storage", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: &'static str,
    },
    /// The directory was copied while its broker ran, and other brokers may rely on what the copy
    /// lacks.
    #[error("{}: this data directory was copied before its broker had shut down, so it may lack acknowledged records", path.display())]
    Copied {
        /// The directory.
        path: PathBuf,
    },
    /// The system is out of disk space, quota or file descriptors.
    #[error("temporarily unable to write {}: {source}", path.display())]
    Temporary {
        /// The file concerned.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The operating system reported an error.
    #[error("cannot use {}: {source}", path.display())]
    Io {
        /// The file or directory concerned.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl From<Fault> for DataDirError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Temporary { path, source } => Self::Temporary { path, source },
            Fault::Fatal { path, source } => Self::Io { path, source },
        }
    }
}

/// The data directory of a broker, locked for this process until dropped.
pub struct DataDir {
    root: PathBuf,
    identity: StorageIdentity,
    /// No state log may be older than this start.
    confirmed: u64,
    _lock: Box<dyn Send + Sync>,
}

impl std::fmt::Debug for DataDir {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DataDir")
            .field("root", &self.root)
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

impl DataDir {
    /// Whether a directory was initialised.
    ///
    /// # Errors
    /// The underlying I/O error.
    pub fn exists(storage: &Arc<dyn Storage>, root: &Path) -> io::Result<bool> {
        storage.exists(&root.join(STORAGE_FILE))
    }

    /// Initialises a data directory and opens it; `identity` holds its first start. The directory
    /// may exist, but must not hold data of a broker.
    ///
    /// # Errors
    /// The directory was already initialised, holds data or is in use, or the operating system
    /// reports an error.
    pub fn init(
        storage: &Arc<dyn Storage>,
        root: &Path,
        identity: StorageIdentity,
    ) -> Result<Self, DataDirError> {
        create_dir_durably(&**storage, root)?;
        let lock = take_lock(&**storage, root)?;
        let path = root.join(STORAGE_FILE);
        let io = |source| DataDirError::Io {
            path: root.into(),
            source,
        };
        if storage.exists(&path).map_err(io)? {
            return Err(DataDirError::Exists { path });
        }
        let used = |name: &str| storage.exists(&root.join(name)).map_err(io);
        if used("g")? || used("state")? {
            return Err(DataDirError::Orphaned { path: root.into() });
        }
        replace(&**storage, &path, &identity.encode(0))?;
        let data = Self {
            root: root.into(),
            identity,
            confirmed: 0,
            _lock: lock,
        };
        data.record_start(&**storage, false)?;
        Ok(data)
    }

    /// Opens a data directory and records this start of it; `id` is a random number for the start.
    ///
    /// # Errors
    /// The directory is not initialised, in use, damaged, or belongs to another broker or cluster,
    /// or the operating system reports an error.
    pub fn open(
        storage: &Arc<dyn Storage>,
        root: &Path,
        (broker, cluster): (BrokerId, &str),
        id: u64,
    ) -> Result<Self, DataDirError> {
        let path = root.join(STORAGE_FILE);
        let io = |source| DataDirError::Io {
            path: path.clone(),
            source,
        };
        if !storage.exists(&path).map_err(io)? {
            let used = |name: &str| storage.exists(&root.join(name)).map_err(io);
            return Err(if used("g")? || used("state")? {
                DataDirError::Orphaned { path: root.into() }
            } else {
                DataDirError::Absent { path }
            });
        }
        let lock = take_lock(&**storage, root)?;
        let bytes = read_small(&**storage, &path).map_err(io)?;
        let unreadable = |why| DataDirError::Unreadable {
            path: path.clone(),
            why,
        };
        let (mut found, confirmed) = StorageIdentity::decode(&bytes, id).map_err(unreadable)?;
        if found.broker != broker || found.cluster != cluster {
            let broker = found.broker;
            let cluster = found.cluster;
            return Err(DataDirError::Foreign {
                path,
                broker,
                cluster,
            });
        }
        if let Some(last) = found.last_start(&**storage, root) {
            let lock_created = storage.created(&root.join(LOCK_FILE));
            let is_copy = last.is_of_running_original(lock_created);
            if is_copy && !KnownStarts::load(storage, root).is_empty() {
                return Err(DataDirError::Copied { path: root.into() });
            }
            found.continue_after(last.start, id);
        }
        replace(&**storage, &path, &found.encode(confirmed))?;
        let data = Self {
            root: root.into(),
            identity: found,
            confirmed,
            _lock: lock,
        };
        data.record_start(&**storage, false)?;
        Ok(data)
    }

    /// Lets the next [`open`](Self::open) accept a directory that was copied before its broker had
    /// shut down.
    ///
    /// # Errors
    /// The directory is in use, or the operating system reports an error.
    pub fn accept_copy(storage: &Arc<dyn Storage>, root: &Path) -> Result<(), DataDirError> {
        let _lock = take_lock(&**storage, root)?;
        LastStart::remove(&**storage, root).map_err(|source| DataDirError::Io {
            path: root.into(),
            source,
        })
    }

    /// Records a clean shutdown: everything was written. Copies of the directory are complete from
    /// now on.
    ///
    /// # Errors
    /// The underlying I/O error.
    pub fn end(&self, storage: &Arc<dyn Storage>) -> Result<(), DataDirError> {
        self.record_start(&**storage, true)
    }

    fn record_start(&self, storage: &dyn Storage, ended: bool) -> Result<(), DataDirError> {
        let last = LastStart {
            storage_id: self.identity.storage_id,
            start: self.identity.starts.current(),
            lock_created: storage.created(&self.root.join(LOCK_FILE)),
            ended,
        };
        match last.write(storage, &self.root) {
            // The file of an earlier start stays; it recognises fewer copies.
            Ok(()) | Err(Fault::Temporary { .. }) => Ok(()),
            Err(fatal) => Err(fatal.into()),
        }
    }

    /// Records that this start has opened all state logs: from now on, a state log of an older
    /// start is refused.
    ///
    /// # Errors
    /// The underlying I/O error.
    pub fn confirm(&self, storage: &Arc<dyn Storage>) -> Result<(), DataDirError> {
        let confirmed = self.identity.starts.current().number;
        let path = self.root.join(STORAGE_FILE);
        match replace(&**storage, &path, &self.identity.encode(confirmed)) {
            // The previous start stays the limit; a few older copies of a state log remain
            // undetected.
            Ok(()) | Err(Fault::Temporary { .. }) => Ok(()),
            Err(fatal) => Err(fatal.into()),
        }
    }

    /// The content of `storage.json`.
    #[must_use]
    pub fn identity(&self) -> &StorageIdentity {
        &self.identity
    }

    /// The directory.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The location of a state log. `used`: the directory holds replicas, so the state log must
    /// exist.
    #[must_use]
    pub fn state_log(&self, name: &str, used: bool) -> StateLogLocation {
        StateLogLocation {
            path: self.root.join("state").join(name),
            expected: Some(StateLogExpectation {
                starts: self.identity.starts.clone(),
                confirmed: self.confirmed,
                used,
            }),
        }
    }
}

/// What the next start would require of the state logs in a directory; `None` if `storage.json`
/// cannot be read. Writes nothing.
pub(crate) fn expected_state_logs(
    storage: &dyn Storage,
    root: &Path,
) -> Option<StateLogExpectation> {
    // The id of a start that does not take place.
    const START: u64 = 1;
    let bytes = read_small(storage, &root.join(STORAGE_FILE)).ok()?;
    let (mut found, confirmed) = StorageIdentity::decode(&bytes, START).ok()?;
    if let Some(last) = found.last_start(storage, root) {
        found.continue_after(last.start, START);
    }
    Some(StateLogExpectation {
        starts: found.starts,
        confirmed,
        used: true,
    })
}

fn take_lock(storage: &dyn Storage, root: &Path) -> Result<Box<dyn Send + Sync>, DataDirError> {
    let path = root.join(LOCK_FILE);
    storage.lock(&path).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => DataDirError::Locked { path },
        _ => DataDirError::Io { path, source },
    })
}

impl StorageIdentity {
    fn last_start(&self, storage: &dyn Storage, root: &Path) -> Option<LastStart> {
        let last = LastStart::read(storage, root, self.storage_id);
        // A broker of an earlier release has started since an older one.
        last.filter(|last| last.start.number.saturating_add(1) >= self.starts.current().number)
    }

    /// Continues at the newest start if this identity is of an earlier one, from a backup. `id` is
    /// the id of this start.
    fn continue_after(&mut self, newest: FolderStart, id: u64) {
        if newest.number < self.starts.current().number {
            return;
        }
        let next = newest.number.saturating_add(1);
        if let Some(starts) = StartHistory::new(next, vec![newest.id, id]) {
            self.starts = starts;
        }
    }

    fn encode(&self, confirmed: u64) -> Vec<u8> {
        let ids = self.starts.ids().iter();
        let ids: Vec<_> = ids.map(|id| format!("{id:016x}")).collect();
        text(json!({
            "format": FORMAT,
            "storage_id": format!("{:032x}", self.storage_id),
            "broker": self.broker.get(),
            "cluster": self.cluster,
            "starts": self.starts.current().number,
            "start_ids": ids,
            "confirmed": confirmed,
        }))
    }

    /// The content of the file with this start added, and the oldest start that a state log may
    /// have. Early releases wrote neither `start_ids` nor `confirmed`.
    fn decode(bytes: &[u8], start: u64) -> Result<(Self, u64), &'static str> {
        let fields = fields(bytes)?;
        let id = fields.get("storage_id").and_then(Value::as_str);
        let broker = number(&fields, "broker").and_then(|raw| u16::try_from(raw).ok());
        let cluster = fields.get("cluster").and_then(Value::as_str);
        let before = number(&fields, "starts").ok_or("it has no start counter")?;
        let ids = fields.get("start_ids").and_then(Value::as_array);
        let ids = ids.into_iter().flatten().map(|id| {
            let id = id.as_str().and_then(|id| u64::from_str_radix(id, 16).ok());
            id.ok_or("one of its start ids is not a number")
        });
        let ids: Result<Vec<_>, _> = ids.chain([Ok(start)]).collect();
        let starts = StartHistory::new(before.saturating_add(1), ids?);
        let found = Self {
            storage_id: id
                .and_then(|id| u128::from_str_radix(id, 16).ok())
                .ok_or("it has no valid storage id")?,
            broker: broker
                .map(BrokerId::new)
                .ok_or("it has no valid broker id")?,
            cluster: cluster.ok_or("it has no cluster name")?.into(),
            starts: starts.ok_or("it has more start ids than starts")?,
        };
        Ok((found, number(&fields, "confirmed").unwrap_or_default()))
    }
}
