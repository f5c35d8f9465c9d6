//! The format of the file in which a broker stores its cluster's id and member brokers.

use quorate_protocol::{BrokerId, ClusterId};
use toml::{Table, Value};

use crate::config::peers::PeerSeed;

const HEADER: &str =
    "# Written by the broker. While this file exists, it does not bootstrap a new cluster.\n";

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KnownMembers {
    /// `None` until the cluster has one.
    pub(crate) cluster_id: Option<ClusterId>,
    pub(crate) peers: Vec<PeerSeed>,
}

impl KnownMembers {
    /// The largest cluster needs less than half of this.
    pub(crate) const BYTES_MAX: usize = 64 << 10;

    pub(crate) fn encode(&self) -> String {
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

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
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
        let peers = table
            .get("peers")?
            .as_array()?
            .iter()
            .map(peer)
            .collect::<Option<_>>()?;
        Some(Self { cluster_id, peers })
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
            assert!(text.len() <= KnownMembers::BYTES_MAX / 2);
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
