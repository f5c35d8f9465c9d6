//! Decides whether a broker's certificate has rights on the client port, where the gateway in that
//! broker's process uses it.
//!
//! The name alone is not enough: a broker that joins or replaces another one may get its name.

use quorate_protocol::{BrokerId, ErrorCode, ReplicaId};

use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::state::topology::{BrokerRecord, Topology};
use crate::peers::{PeerStates, Reach};

impl Metadata {
    /// Identifies the membership of the broker with this name. A broker that is replaced, or
    /// removed and added again, gets another number.
    pub(crate) fn membership(&self, name: &str) -> Result<ReplicaId, MetadataError> {
        registered(&self.topology(), name).map(|(_, broker)| broker.replica)
    }

    /// Like [`Self::membership`], if `key` is the public key of the process that the peer port has
    /// admitted as that broker.
    pub(crate) fn membership_of_key(
        &self,
        name: &str,
        key: Option<Vec<u8>>,
    ) -> Result<ReplicaId, MetadataError> {
        let topology = self.topology();
        let (id, broker) = registered(&topology, name)?;
        let peers = self.shared.proposer.directory().peers.as_ref();
        let known = peers.and_then(|peers| peers.key_of(id));
        if known.is_some() && known == broker.storage.zip(key) {
            return Ok(broker.replica);
        }
        // Retryable, because a broker with a new key may not have connected yet.
        let detail = format!(
            "broker {id} has not connected to broker {} with the key of this certificate; only the \
             gateway of a running broker may use a broker's certificate",
            self.shared.config.id
        );
        Err(MetadataError::new(ErrorCode::STALE_TOPOLOGY, detail))
    }

    /// Resolves when the other broker with this name stops responding. It must respond first, so
    /// that one failure has one effect.
    pub(crate) async fn peer_lost(&self, name: &str) {
        let id = registered(&self.topology(), name).map(|(id, _)| id);
        if let (Ok(id), Some(peers)) = (id, &self.shared.proposer.directory().peers) {
            let mut states = peers.states();
            let is_up =
                |states: &PeerStates| states.get(&id).is_some_and(|peer| peer.state == Reach::Up);

            let was_up = states.wait_for(is_up).await.is_ok();
            if was_up && states.wait_for(|states| !is_up(states)).await.is_ok() {
                return;
            }
        }
        std::future::pending().await
    }
}

/// The member with this name, unless it has not started yet or is being replaced.
fn registered<'a>(
    topology: &'a Topology,
    name: &str,
) -> Result<(BrokerId, &'a BrokerRecord), MetadataError> {
    let mut members = topology.brokers().iter();
    let found = members.find(|(_, broker)| broker.name == name && broker.storage.is_some());
    found.map(|(id, broker)| (*id, broker)).ok_or_else(|| {
        let detail = format!(
            "broker/{name} is not a member of this cluster: it was removed or replaced, or has not \
             joined; use the certificate of a client or an administrator"
        );
        MetadataError::new(ErrorCode::IDENTITY_REJECTED, detail)
    })
}

impl Topology {
    /// Whether a member of an earlier topology was removed or replaced.
    pub(in crate::metadata) fn lacks_member_of(&self, earlier: &Self) -> bool {
        earlier.brokers.iter().any(|(id, member)| {
            let now = self.brokers.get(id);
            now.is_none_or(|now| (now.replica, &now.name) != (member.replica, &member.name))
        })
    }
}
