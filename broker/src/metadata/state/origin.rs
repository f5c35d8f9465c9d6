//! The bootstrap file (`founding`): the cluster's initial brokers, for a broker that cannot read
//! the metadata yet.
//!
//! Written once, before the replica of group 0 is created, and never changed.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::internal::split_mix;
use quorate_protocol::{BrokerId, GroupTag, ReplicaId, crc32c};
use quorate_storage::{Storage, read_file, write_file};

use crate::config::PeerSeed;
use crate::metadata::state::apply::initial_replica;
use crate::metadata::state::encoding::{
    decode_flag, decode_ids, decode_seeds, encode_ids, encode_seeds,
};
use crate::partition::codec::{CodecError, Reader, Writer};

const FILE: &str = "founding";
const VERSION: u16 = 1;
const BYTES_MAX: usize = 64 << 10;
/// The largest number of voters in group 0.
const VOTERS_MAX: usize = 5;

/// The bootstrap file cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}; restore it from a backup, or replace this broker's storage", path.display())]
pub struct OriginError {
    path: PathBuf,
    source: io::Error,
}

/// The cluster as this broker first knew it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterOrigin {
    /// Whether this broker is one of the brokers that bootstrapped the cluster.
    pub(in crate::metadata) is_initial_member: bool,
    /// The first voters of group 0.
    pub(in crate::metadata) voters: Vec<ReplicaId>,
    /// This broker's replica of group 0.
    pub(in crate::metadata) replica: ReplicaId,
    /// The brokers known at that time, this one included, and the replica of group 0 that each of
    /// them has.
    pub(in crate::metadata) seeds: Vec<PeerSeed>,
    pub(in crate::metadata) replicas: Vec<ReplicaId>,
}

impl ClusterOrigin {
    /// A new cluster of these brokers. Each of them must be started with the same list.
    #[must_use]
    pub fn new_cluster(own_id: BrokerId, mut seeds: Vec<PeerSeed>) -> Self {
        seeds.sort_by_key(|seed| seed.id);
        let voters = voters_wanted(seeds.len());
        let replicas: Vec<_> = seeds.iter().map(|seed| initial_replica(seed.id)).collect();
        Self {
            is_initial_member: true,
            voters: replicas.iter().take(voters).copied().collect(),
            replica: initial_replica(own_id),
            seeds,
            replicas,
        }
    }

    /// The brokers known at that time.
    #[must_use]
    pub fn seeds(&self) -> &[PeerSeed] {
        &self.seeds
    }

    /// The incarnation of group 0. It depends on the first voters, so that brokers of different
    /// clusters never exchange entries.
    pub(in crate::metadata) fn tag(&self) -> GroupTag {
        let ids: BTreeSet<_> = self.voters.iter().map(|voter| voter.get()).collect();
        let mixed = ids
            .into_iter()
            .fold(0u64, |hash, id| split_mix(hash ^ split_mix(id)));
        GroupTag::new(mixed)
    }

    /// The replicas of group 0 at that time, and their brokers.
    pub(in crate::metadata) fn holders(&self) -> Vec<(ReplicaId, BrokerId)> {
        self.replicas()
            .map(|(broker, replica_of_seed)| (replica_of_seed, broker))
            .collect()
    }

    /// The brokers known at that time, each with its replica of group 0.
    pub(in crate::metadata) fn replicas(&self) -> impl Iterator<Item = (BrokerId, ReplicaId)> {
        let brokers = self.seeds.iter().map(|seed| seed.id);
        brokers.zip(self.replicas.iter().copied())
    }

    /// The path of the file in a data directory.
    #[must_use]
    pub fn path(data_dir: &Path) -> PathBuf {
        data_dir.join(FILE)
    }

    /// Reads the file of a data directory, if there is one. Blocks on disk I/O.
    ///
    /// # Errors
    /// The file cannot be read, or it is damaged.
    pub fn load(storage: &Arc<dyn Storage>, data_dir: &Path) -> Result<Option<Self>, OriginError> {
        let path = Self::path(data_dir);
        let failed = |source| OriginError {
            path: path.clone(),
            source,
        };
        let bytes = read_file(storage.as_ref(), &path, BYTES_MAX).map_err(failed)?;
        let origin = bytes.map(|bytes| Self::decode(&bytes)).transpose();
        origin.map_err(|error| failed(io::Error::new(io::ErrorKind::InvalidData, error)))
    }

    /// Writes the file durably. Blocks on disk I/O.
    ///
    /// # Errors
    /// The underlying I/O error.
    pub fn save(&self, storage: &Arc<dyn Storage>, data_dir: &Path) -> Result<(), OriginError> {
        let path = Self::path(data_dir);
        write_file(storage.as_ref(), &path, &self.encode())
            .map_err(|source| OriginError { path, source })
    }

    fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::default();
        writer.u16(VERSION);
        writer.u8(u8::from(self.is_initial_member));
        encode_ids(&mut writer, &self.voters);
        writer.u64(self.replica.get());
        encode_seeds(&mut writer, &self.seeds);
        for replica_of_seed in &self.replicas {
            writer.u64(replica_of_seed.get());
        }
        let mut bytes = writer.into_bytes();
        let crc = crc32c(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let (fields, crc) = bytes.split_last_chunk::<4>().ok_or(CodecError::Truncated)?;
        if crc32c(fields) != u32::from_le_bytes(*crc) {
            return Err(CodecError::Invalid("checksum mismatch"));
        }
        let mut reader = Reader::new(fields);
        let version = reader.u16()?;
        if version != VERSION {
            return Err(CodecError::Version(version));
        }
        let is_initial_member = decode_flag(&mut reader)?;
        let voters = decode_ids(&mut reader)?;
        let replica = ReplicaId::new(reader.u64()?);
        let seeds = decode_seeds(&mut reader)?;
        let replicas: Result<Vec<_>, _> = seeds.iter().map(|_| reader.u64()).collect();
        let replicas = replicas?.into_iter().map(ReplicaId::new).collect();
        reader.finish()?;
        Ok(Self {
            is_initial_member,
            voters,
            replica,
            seeds,
            replicas,
        })
    }
}

/// The number of voters in group 0 for a number of brokers. An even number of voters tolerates no
/// more failures than the odd number below it. With two brokers both vote, so that the metadata is
/// on two disks.
pub(crate) const fn voters_wanted(brokers: usize) -> usize {
    match brokers {
        0..=2 => brokers,
        3..=4 => 3,
        _ => VOTERS_MAX,
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::SimulatedStorage;

    use super::*;

    fn seeds(ids: &[u16]) -> Vec<PeerSeed> {
        let seed = |id: &u16| PeerSeed {
            id: BrokerId::new(*id),
            name: format!("broker-{id}"),
            address: format!("host-{id}:4748"),
        };
        ids.iter().map(seed).collect()
    }

    fn found(ids: &[u16]) -> ClusterOrigin {
        ClusterOrigin::new_cluster(BrokerId::new(ids[0]), seeds(ids))
    }

    #[test]
    fn initial_voters_are_odd_in_number_unless_two() {
        let voters = |ids: &[u16]| -> Vec<_> {
            let origin = found(ids);
            origin.voters.iter().map(|voter| voter.get()).collect()
        };
        assert_eq!(voters(&[4]), [4]);
        assert_eq!(voters(&[9, 4]), [4, 9]);
        assert_eq!(voters(&[3, 1, 2]), [1, 2, 3]);
        assert_eq!(voters(&[3, 1, 2, 4]), [1, 2, 3]);
        assert_eq!(voters(&[1, 2, 3, 4, 5, 6, 7]), [1, 2, 3, 4, 5]);
    }

    #[test]
    fn group_tag_depends_on_the_initial_voters() {
        assert_eq!(found(&[1, 2, 3]).tag(), found(&[3, 2, 1]).tag());
        let others = [&[1u16, 2][..], &[1], &[2], &[3], &[1, 2, 4], &[0, 3]];
        let tags: BTreeSet<_> = others.iter().map(|ids| found(ids).tag()).collect();
        assert_eq!(tags.len(), others.len());
        assert!(!tags.contains(&found(&[1, 2, 3]).tag()));
    }

    #[test]
    fn origin_is_read_back_unless_damaged() {
        let storage: Arc<dyn Storage> = Arc::new(SimulatedStorage::inline());
        let root = Path::new("/data");
        storage.create_dir(root).unwrap();
        assert_eq!(ClusterOrigin::load(&storage, root).unwrap(), None);
        let origin = found(&[2, 1, 3]);
        origin.save(&storage, root).unwrap();
        assert_eq!(
            ClusterOrigin::load(&storage, root).unwrap(),
            Some(origin.clone())
        );
        let bytes = origin.encode();
        for cut in 0..bytes.len() {
            assert!(ClusterOrigin::decode(&bytes[..cut]).is_err());
            let mut flipped = bytes.clone();
            flipped[cut] ^= 4;
            assert!(ClusterOrigin::decode(&flipped).is_err());
        }
        write_file(storage.as_ref(), &root.join(FILE), &bytes[1..]).unwrap();
        let error = ClusterOrigin::load(&storage, root).unwrap_err().to_string();
        assert!(error.starts_with("/data/founding: "), "{error}");
    }
}
