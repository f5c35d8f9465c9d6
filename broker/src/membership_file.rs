//! The file in `node.state_dir` with the id and the members of this broker's cluster.
//!
//! It outlives the data directory. A broker that has it never bootstraps a cluster, and knows its peers without
//! `[[peers]]`. The metadata decides everything else.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_protocol::BrokerId;
use quorate_protocol::ClusterId;
use quorate_storage::IoPool;
use quorate_storage::Storage;
use quorate_storage::read_file;
use quorate_storage::write_file;
use tokio::sync::oneshot;
use tokio::sync::watch;
use toml::Table;
use toml::Value;

use crate::config::Config;
use crate::config::PeerSeed;
use crate::error::StartError;
use crate::metadata::Topology;

const BYTES_MAX: usize = 64 << 10;
const HEADER: &str =
    "# Written by the broker. While this file exists, it does not bootstrap a new cluster.\n";

/// The path of the file in which the broker with this configuration keeps the id and the members of its cluster.
#[must_use]
pub fn membership_file(config: &Config) -> PathBuf {
    let node = &config.node;
    let name = format!("{}-{}.membership.toml", node.cluster, node.id);
    node.state_dir.join(name)
}

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KnownMembers {
    /// `None` below feature level 3.
    pub(crate) cluster_id: Option<ClusterId>,
    pub(crate) peers: Vec<PeerSeed>,
}

impl KnownMembers {
    fn of(topology: &Topology) -> Self {
        let peers = topology.brokers().iter().map(|(id, broker)| PeerSeed {
            id: *id,
            name: broker.name.clone(),
            address: broker.peer_address.clone(),
        });
        Self {
            cluster_id: topology.cluster_id(),
            peers: peers.collect(),
        }
    }

    fn encode(&self) -> String {
        let peer = |peer: &PeerSeed| {
            Value::Table(Table::from_iter([
                ("id".to_owned(), Value::Integer(peer.id.get().into())),
                ("name".to_owned(), Value::String(peer.name.clone())),
                ("addr".to_owned(), Value::String(peer.address.clone())),
            ]))
        };
        let mut table = Table::new();
        if let Some(id) = self.cluster_id {
            table.insert("cluster_id".to_owned(), Value::String(id.to_string()));
        }
        table.insert(
            "peers".to_owned(),
            Value::Array(self.peers.iter().map(peer).collect()),
        );
        format!("{HEADER}{table}")
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let table: Table = str::from_utf8(bytes).ok()?.parse().ok()?;
        let peer = |peer: &Value| {
            Some(PeerSeed {
                id: BrokerId::new(peer.get("id")?.as_integer()?.try_into().ok()?),
                name: peer.get("name")?.as_str()?.to_owned(),
                address: peer.get("addr")?.as_str()?.to_owned(),
            })
        };
        let cluster_id = match table.get("cluster_id") {
            Some(id) => Some(id.as_str()?.parse().ok()?),
            None => None,
        };
        let peers = table.get("peers")?.as_array()?.iter().map(peer);
        let peers = peers.collect::<Option<_>>()?;
        Some(Self { cluster_id, peers })
    }
}

/// The file of one broker.
#[derive(Debug, Clone)]
pub(crate) struct MembershipFile {
    pub(crate) path: PathBuf,
    storage: Arc<dyn Storage>,
}

impl MembershipFile {
    pub(crate) fn new(config: &Config, storage: &Arc<dyn Storage>) -> Self {
        Self {
            path: membership_file(config),
            storage: Arc::clone(storage),
        }
    }

    /// Reads the file, if there is one. Blocks on the disk.
    pub(crate) fn load(&self) -> Result<Option<KnownMembers>, StartError> {
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "the file is damaged");
        let decode = |bytes: Vec<u8>| KnownMembers::decode(&bytes).ok_or_else(damaged);
        let bytes = read_file(self.storage.as_ref(), &self.path, BYTES_MAX);
        let known = bytes.and_then(|bytes| bytes.map(decode).transpose());
        known.map_err(|source| StartError::MembershipFile {
            path: self.path.clone(),
            source,
        })
    }

    /// Brings the file up to date before the broker accepts clients. Returns the task that keeps it so.
    ///
    /// `used`: the data directory was not empty at this start, so nobody has admitted it to this machine's cluster just now.
    pub(crate) async fn update(
        self,
        mut topology: watch::Receiver<Arc<Topology>>,
        used: bool,
    ) -> Result<impl Future<Output = ()> + use<>, StartError> {
        // A file that cannot be read is written again.
        let stored = self.load().ok().flatten();
        let mut current = KnownMembers::of(&topology.borrow_and_update());
        if let Some(expected) = stored.as_ref().and_then(|stored| stored.cluster_id)
            && let Some(found) = current
                .cluster_id
                .filter(|found| used && *found != expected)
        {
            return Err(StartError::OtherCluster {
                file: self.path,
                expected,
                found,
            });
        }
        if stored.as_ref() != Some(&current) {
            self.save(&current).await;
        }
        Ok(async move {
            while topology.changed().await.is_ok() {
                let newest = KnownMembers::of(&topology.borrow_and_update());
                if newest != current {
                    current = newest;
                    self.save(&current).await;
                }
            }
        })
    }

    /// A failure is only logged: certificates in a read-only directory are a valid configuration.
    async fn save(&self, members: &KnownMembers) {
        let (file, text) = (self.clone(), members.encode());
        let (done, written) = oneshot::channel::<()>();
        let write = move || {
            if let Err(error) = write_file(file.storage.as_ref(), &file.path, text.as_bytes()) {
                tracing::warn!(
                    file = %file.path.display(),
                    %error,
                    "cannot record the members of the cluster outside the data directory; set node.state_dir to a directory that this broker may write"
                );
            }
            drop(done);
        };
        self.storage.submit(IoPool::Background, Box::new(write));
        drop(written.await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(count: u16, cluster_id: Option<ClusterId>) -> KnownMembers {
        let peer = |id| PeerSeed {
            id: BrokerId::new(id),
            name: "n".repeat(128),
            address: "h".repeat(256),
        };
        let peers = (1..=count).map(peer).collect();
        KnownMembers { cluster_id, peers }
    }

    #[test]
    fn largest_cluster_is_read_back() {
        for known in [
            members(64, Some(ClusterId::new(u128::MAX))),
            members(1, None),
        ] {
            let text = known.encode();
            assert!(text.len() <= BYTES_MAX);
            assert_eq!(KnownMembers::decode(text.as_bytes()), Some(known));
        }
    }

    #[test]
    fn damaged_file_is_not_taken_for_no_members() {
        for text in [
            "",
            "peers = 1",
            "cluster_id = 'x'\npeers = []",
            "[[peers]]\nid = 1",
        ] {
            assert_eq!(KnownMembers::decode(text.as_bytes()), None, "{text}");
        }
    }
}
