//! Opens or creates the data directory, and determines the cluster's first members.
//!
//! An existing directory is authoritative. The configuration and the membership file apply only to
//! a new one.

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use quorate_storage::{DataDir, StartHistory, Storage, StorageIdentity, log_identity};

use crate::config::{Config, PeerSeed};
use crate::environment::Environment;
use crate::lifecycle::error::StartError;
use crate::lifecycle::membership_file::{MembershipFile, knows_peers};
use crate::metadata;
use crate::metadata::{ClusterOrigin, FirstStart};

/// The names of the state logs: that of the metadata group, and that of the partitions.
pub(super) const STATE_LOGS: [&str; 2] = ["metadata", "partitions"];

/// The entries of a data directory with records, metadata, or the names and addresses of brokers.
const PRIVATE_ENTRIES: [&str; 5] = ["g", "state", "founding", "storage.json", "peers.json"];

/// What to do with the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitMode {
    /// Open a directory that was initialised before.
    Open,
    /// Initialise the directory if it is empty. The broker joins the cluster of its peers, and
    /// bootstraps one only if it has never been in a cluster and none of them is in one.
    Init,
    /// Initialise the directory of a member that has lost its disk. Such a broker never starts a
    /// new cluster.
    Replace,
    /// Open a directory that was copied before its broker had shut down. Other brokers may rely on
    /// records that the copy lacks.
    AcceptCopy,
}

/// What the data directory says about the cluster.
pub(crate) struct StartingPoint {
    pub(crate) origin: Option<ClusterOrigin>,
    /// Without an origin: the brokers to contact, and whether this one may bootstrap.
    pub(crate) seeds: Vec<PeerSeed>,
    pub(crate) first_start: FirstStart,
    /// Whether no Raft group was ever completely created in the directory.
    pub(crate) fresh: bool,
    /// The cluster's feature level when the directory was last used, and the newest supported one.
    pub(crate) feature_levels: RangeInclusive<u16>,
    pub(crate) oldest_level: u16,
}

/// Opens or creates the data directory. Also returns whether it is fresh: no Raft group was ever
/// completely created in it.
pub(crate) fn open_data(
    config: &Config,
    mode: InitMode,
    environment: &Environment,
) -> Result<(DataDir, bool), StartError> {
    let root = &config.node.data_dir;
    let storage = &environment.storage;
    let failed = |source| StartError::Io {
        path: root.clone(),
        source,
    };
    let id = config.node.id;
    let cluster = &config.node.cluster;
    let used = DataDir::exists(storage, root).map_err(failed)?
        || !has_no_group(storage, root).map_err(failed)?;
    if used {
        if mode == InitMode::AcceptCopy {
            DataDir::accept_copy(storage, root)?;
        }
        let data = DataDir::open(storage, root, (id, cluster), start_id(environment))?;
        return Ok((data, has_no_group(storage, root).map_err(failed)?));
    }
    if matches!(mode, InitMode::Open | InitMode::AcceptCopy) {
        check_never_member(config, environment)?;
        return Err(StartError::NotInitialised(root.clone()));
    }
    // Fail early: a broker without peers cannot join, and would leave a directory that looks used.
    if !knows_peers(config, environment)? {
        check_never_member(config, environment)?;
    }
    Ok((create_data(config, environment)?, true))
}

/// Closes the data directory to the other users of the host. The root of a mounted volume may
/// belong to another user, and an entry may be a link to another volume, so the entries are closed
/// too.
pub(super) fn close_to_others(storage: &dyn Storage, root: &Path) {
    let is_root_closed = storage.close_to_others(root).is_ok();

    for path in PRIVATE_ENTRIES.map(|name| root.join(name)) {
        if let Err(error) = storage.close_to_others(&path)
            && error.kind() != io::ErrorKind::NotFound
            && !is_root_closed
        {
            let path = path.display();
            tracing::warn!(%path, %error, "cannot close the data directory to other users");
        }
    }
}

/// Whether no Raft group was completely created. An interrupted first start may then be repeated.
fn has_no_group(storage: &Arc<dyn Storage>, root: &Path) -> io::Result<bool> {
    let groups = root.join("g");
    if !storage.exists(&groups)? {
        return Ok(true);
    }
    let mut dirs = storage.list(&groups)?.into_iter();
    Ok(dirs.all(|dir| matches!(log_identity(storage, &groups.join(dir.name)), Ok(None))))
}

/// Reads the cluster's first members from the directory. For a new directory they come from the
/// configuration; without them the broker has to ask another one.
pub(crate) fn starting_point(
    config: &Config,
    mode: InitMode,
    fresh: bool,
    environment: &Environment,
) -> Result<StartingPoint, StartError> {
    let storage = &environment.storage;
    let root = &config.node.data_dir;
    let feature_levels = feature_levels(config, environment)?;
    let known = ClusterOrigin::load(storage, root).map_err(metadata::MetadataStartError::from)?;
    let mut seeds = config.peers.clone();
    let mut first_start = if mode == InitMode::Init && is_listed(config) {
        FirstStart::MayBootstrap
    } else {
        FirstStart::Join
    };
    let file = MembershipFile::new(config, storage);
    if known.is_none()
        && let Some(members) = file.load()?
    {
        let is_new = |member: &PeerSeed| config.peers.iter().all(|peer| peer.id != member.id);
        seeds.extend(members.peers.into_iter().filter(is_new));
        first_start = FirstStart::Rejoin(file.path);
    }
    let is_alone = seeds.iter().all(|seed| seed.id == config.node.id);
    let origin = match known {
        Some(origin) => Some(origin),
        None if !fresh || matches!(mode, InitMode::Open | InitMode::AcceptCopy) => {
            return Err(metadata::MetadataStartError::Lost(ClusterOrigin::path(root)).into());
        }
        None if first_start == FirstStart::MayBootstrap && is_alone => {
            Some(create_origin(config, environment)?)
        }
        None => None,
    };
    Ok(StartingPoint {
        origin,
        seeds,
        first_start,
        fresh,
        feature_levels,
        oldest_level: environment.oldest_level,
    })
}

/// Fails if the broker has been a member of a cluster, although its data directory is empty.
fn check_never_member(config: &Config, environment: &Environment) -> Result<(), StartError> {
    let file = MembershipFile::new(config, &environment.storage);
    match file.load()? {
        Some(_) => Err(StartError::LostData {
            directory: config.node.data_dir.clone(),
            file: file.path,
            id: config.node.id,
        }),
        None => Ok(()),
    }
}

/// Reads the directory's feature level, and refuses a directory of a later version.
fn feature_levels(
    config: &Config,
    environment: &Environment,
) -> Result<RangeInclusive<u16>, StartError> {
    let dir = &config.node.data_dir;
    let newest = environment.newest_level;
    let level = metadata::load_feature_level(environment.storage.as_ref(), dir);
    let failed = |source| StartError::Io {
        path: dir.clone(),
        source,
    };
    match level.map_err(failed)? {
        level if level <= newest => Ok(level..=newest),
        level => Err(StartError::NewerLevel {
            folder: dir.clone(),
            level,
            newest,
        }),
    }
}

/// Whether the configuration lists this broker as one of the cluster's first members.
fn is_listed(config: &Config) -> bool {
    let own_id = config.node.id;
    config.peers.is_empty() || config.peers.iter().any(|peer| peer.id == own_id)
}

/// Records the configured brokers as the cluster's first members.
fn create_origin(config: &Config, environment: &Environment) -> Result<ClusterOrigin, StartError> {
    let node = &config.node;
    let listeners = &config.listeners;
    let mut seeds = config.peers.clone();
    if seeds.is_empty() {
        let address = listeners.advertise_peer.clone();
        seeds.push(PeerSeed {
            id: node.id,
            name: node.name.clone(),
            address: address.unwrap_or_else(|| listeners.peer.to_string()),
        });
    }

    let origin = ClusterOrigin::new_cluster(node.id, seeds);
    let saved = origin.save(&environment.storage, &node.data_dir);
    saved.map_err(metadata::MetadataStartError::from)?;
    Ok(origin)
}

/// Creates the data directory of one of the cluster's first members, without starting a broker or
/// asking its peers.
///
/// # Errors
/// The directory was used before, this broker has been in a cluster or is not among the listed
/// ones, or the disk returned an error.
pub fn format(config: &Config, environment: &Environment) -> Result<(), StartError> {
    if !is_listed(config) {
        return Err(StartError::NotListed(config.node.id));
    }

    let root = &config.node.data_dir;
    let used = DataDir::exists(&environment.storage, root).map_err(|source| StartError::Io {
        path: root.clone(),
        source,
    })?;
    if used {
        return Err(StartError::AlreadyInitialised(root.clone()));
    }
    check_never_member(config, environment)?;

    // Keeps the directory locked until its file `founding` is written.
    let _data = create_data(config, environment)?;
    create_origin(config, environment).map(drop)
}

/// A random id for this start of the broker. 0 is reserved for no id.
fn start_id(environment: &Environment) -> u64 {
    environment.random_u64().max(1)
}

fn create_data(config: &Config, environment: &Environment) -> Result<DataDir, StartError> {
    let root = &config.node.data_dir;
    let identity = StorageIdentity {
        storage_id: (environment.entropy)(),
        broker: config.node.id,
        cluster: config.node.cluster.clone(),
        starts: StartHistory::first(start_id(environment)),
    };
    let data = DataDir::init(&environment.storage, root, identity)?;
    tracing::info!(folder = %root.display(), "data directory initialised");
    Ok(data)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_protocol::{GroupId, GroupTag, HybridTime, LogIndex, Offset, ReplicaId, Term};
    use quorate_storage::{Access, Checkpoint, LogIdentity, SimulatedStorage, create_log};

    use super::*;

    #[test]
    fn directory_is_fresh_until_a_group_is_complete() {
        let storage: Arc<dyn Storage> = Arc::new(SimulatedStorage::inline());
        let root = Path::new("/data");
        let group = Path::new("/data/g/0-1");
        assert!(has_no_group(&storage, root).unwrap());
        for dir in [root, Path::new("/data/g"), group] {
            storage.create_dir(dir).unwrap();
        }
        let begun = storage.open(&group.join("1.ckpt.tmp"), Access::CreateNew);
        drop(begun.unwrap());
        assert!(has_no_group(&storage, root).unwrap());
        let identity = LogIdentity {
            group: GroupId::new(0),
            tag: GroupTag::new(1),
            replica: ReplicaId::new(1),
        };
        let birth = Checkpoint {
            index: LogIndex::new(0),
            term: Term::new(0),
            membership: Bytes::new(),
            next_offset: Offset::ZERO,
            last_time: HybridTime::default(),
            log_start: Offset::ZERO,
            chain: 0,
            state: Bytes::new(),
        };
        create_log(&storage, group, identity, &birth).unwrap();
        assert!(!has_no_group(&storage, root).unwrap());
    }
}
