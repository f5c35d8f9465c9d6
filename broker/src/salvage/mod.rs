//! What the data directory of a stopped broker still has: its metadata, and the records and
//! positions of its replicas.
//!
//! Every log is applied to its end, because entries after the last known commit may have been
//! acknowledged. Nothing is written to the directory.

mod records;
mod replay;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::{FEATURE_LEVELS, GroupId, GroupTag, HybridTime, StorageMode, TopicSettings};
use quorate_storage::{DataDirError, DiskStorage, SalvagedDir, SalvagedLog, Storage};

pub use self::records::{LOST_HEADER, OnGap, ReplicaSummary, SurvivingReplica};
use self::replay::{Replayed, ReplayedState};
use crate::metadata::{ReplayedMetadata, Topology, load_feature_level};
use crate::partition::group_of_dir;

/// The Raft group of the metadata.
const METADATA: GroupId = GroupId::new(0);

/// Why nothing can be read from a directory.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    /// The directory has no logs.
    #[error("{} is not the data directory of a broker; name the directory of `node.data_dir`, which has `storage.json` and `g`", .0.display())]
    NoDataDir(PathBuf),
    /// The directory is in use, or cannot be read.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A later version has used the directory.
    #[error(
        "the data directory has feature level {0}, which this version does not know; use the version that the broker had"
    )]
    NewerLevel(u16),
}

/// The data directory of a stopped broker. No broker starts on it until this is dropped. All calls
/// block on disk I/O.
#[derive(Debug)]
pub struct Survivor {
    dir: SalvagedDir,
    /// The directories of each Raft group: that of its replica, and quarantined ones.
    logs: BTreeMap<(GroupId, GroupTag), Vec<PathBuf>>,
    topology: Arc<Topology>,
    has_all_metadata: bool,
    metadata_time: HybridTime,
    bytes: u64,
    damage: Vec<String>,
}

impl Survivor {
    /// Opens a directory of this machine, and applies its metadata.
    ///
    /// # Errors
    /// It is no data directory, is in use, or is of a later version.
    pub fn open(root: &Path) -> Result<Self, SalvageError> {
        Self::open_on(&(Arc::new(DiskStorage::new()) as Arc<dyn Storage>), root)
    }

    /// As [`open`](Self::open), on any volume.
    ///
    /// # Errors
    /// As for `open`.
    pub fn open_on(storage: &Arc<dyn Storage>, root: &Path) -> Result<Self, SalvageError> {
        let dir = SalvagedDir::open(storage, root).map_err(|error| match error {
            DataDirError::Absent { .. } => SalvageError::NoDataDir(root.into()),
            other => other.into(),
        })?;
        let level = load_feature_level(&**storage, root).unwrap_or_default();
        if level > *FEATURE_LEVELS.end() {
            return Err(SalvageError::NewerLevel(level));
        }
        let path = root.join("g");
        let listed = storage.list(&path);
        let mut logs = BTreeMap::<_, Vec<_>>::new();
        let mut bytes = 0;
        for entry in listed.map_err(|source| DataDirError::Io { path, source })? {
            let name = entry.name.split(".damaged-").next().unwrap_or_default();
            if let Some(group) = group_of_dir(name) {
                let files = storage.list(&root.join("g").join(&entry.name));
                bytes += files.iter().flatten().map(|file| file.len).sum::<u64>();
                logs.entry(group)
                    .or_default()
                    .push(root.join("g").join(&entry.name));
            }
        }
        let mut survivor = Self {
            damage: dir.damage().to_vec(),
            dir,
            logs,
            topology: Arc::default(),
            has_all_metadata: false,
            metadata_time: HybridTime::default(),
            bytes,
        };
        survivor.replay_metadata();
        Ok(survivor)
    }

    fn replay_metadata(&mut self) {
        let group = self.logs.keys().find(|(group, _)| *group == METADATA);
        let newest = group.and_then(|group| self.newest::<ReplayedMetadata>(*group));
        match newest.map(|found| found.map(|(_, replayed)| replayed)) {
            Some(Ok(replayed)) => {
                self.topology = replayed.state.topology();
                self.metadata_time = replayed.last.time;
                self.has_all_metadata = replayed.is_complete;
                self.damage.extend(replayed.damage);
            }
            Some(Err(error)) => self.damage.push(error.to_string()),
            None => self.damage.push("its log is missing".to_owned()),
        }
    }

    /// The log of a group that has the newest entries. A quarantined one may, while its replacement
    /// is being filled.
    fn newest<S: ReplayedState>(
        &self,
        (group, tag): (GroupId, GroupTag),
    ) -> Option<io::Result<(SalvagedLog<'_>, Replayed<S>)>> {
        let replay = |dir: &PathBuf| {
            let log = self.dir.log(dir, group, tag).map_err(|error| {
                io::Error::new(
                    error.kind(),
                    format!("cannot read {}: {error}", dir.display()),
                )
            })?;
            let replayed = Replayed::of(&log);
            Ok((log, replayed))
        };
        // Of equal ones the last is taken, which is the replica in use.
        let dirs = self.logs.get(&(group, tag))?.iter().rev();
        dirs.map(replay)
            .max_by_key(|found: &io::Result<(_, Replayed<S>)>| {
                found.as_ref().ok().map(|(_, replayed)| replayed.last)
            })
    }

    /// The name of the cluster, unless the file that has it is damaged.
    #[must_use]
    pub fn cluster(&self) -> Option<&str> {
        self.dir.cluster()
    }

    /// Topics, groups, access rules, quotas and revocations, as far as this broker had them.
    #[must_use]
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Whether [`Self::topology`] has every change in the log of the metadata.
    #[must_use]
    pub const fn has_all_metadata(&self) -> bool {
        self.has_all_metadata
    }

    /// When the last entry of the metadata was appended.
    #[must_use]
    pub const fn metadata_time(&self) -> HybridTime {
        self.metadata_time
    }

    /// The size of the files of all logs.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// What is wrong with the metadata and the state logs.
    #[must_use]
    pub fn damage(&self) -> &[String] {
        &self.damage
    }

    /// The Raft groups whose topics are lost with a part of the metadata. With intact metadata
    /// there are none: a log that belongs to no topic is then that of a deleted one.
    #[must_use]
    pub fn unnamed_groups(&self) -> Vec<(GroupId, GroupTag)> {
        let mut groups: std::collections::BTreeSet<_> = self.logs.keys().copied().collect();
        for partition in self.topology.topics().flat_map(|topic| &topic.partitions) {
            groups.remove(&(partition.group, partition.tag));
        }
        groups.retain(|(group, _)| *group != METADATA && !self.has_all_metadata);
        groups.into_iter().collect()
    }

    /// Settings with which a topic keeps all records of such a group.
    #[must_use]
    pub fn settings_of_unnamed(&self, group: (GroupId, GroupTag)) -> TopicSettings {
        let replica = self.replica(group, false).ok().flatten();
        let is_compacted = replica.is_some_and(|replica| replica.is_compacted);
        TopicSettings {
            storage: if is_compacted {
                StorageMode::COMPACTED
            } else {
                StorageMode::FILE
            },
            ..TopicSettings::default()
        }
    }

    /// The replica of a Raft group; `None` if the broker had none on its disk.
    ///
    /// # Errors
    /// Its directory cannot be listed.
    pub fn replica(
        &self,
        group: (GroupId, GroupTag),
        is_compacted: bool,
    ) -> io::Result<Option<SurvivingReplica<'_>>> {
        let newest = self.newest(group).transpose()?;
        Ok(newest.map(|(log, replayed)| SurvivingReplica {
            is_compacted: is_compacted || log.is_compacted(),
            log,
            replayed,
        }))
    }
}
