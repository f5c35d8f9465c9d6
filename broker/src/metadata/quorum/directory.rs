//! The brokers of the cluster: their replicas of group 0, their addresses, and requests to them.
//!
//! Until this broker has applied any metadata, it uses the brokers in the bootstrap file
//! (`founding`).
//!
//! A broker's replica of group 0 has its own replica id. It starts as the broker's id and changes
//! when the broker is replaced, so an empty disk never takes part under an id that has voted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_protocol::{Body, BrokerId, ErrorCode, Op, PeerJoined, PeerMember, ReplicaId};

use crate::config::PeerSeed;
use crate::metadata::state::apply::State;
use crate::metadata::state::machine::AppliedMetadata;
use crate::metadata::state::origin::ClusterOrigin;
use crate::metadata::state::topology::BrokerRecord;
use crate::peers::{Member, PeerError, PeerState, Peers, Reach};

/// How long a broker may take to return the members.
const JOIN_TIME_MAX: Duration = Duration::from_secs(5);

/// The members as the leader of group 0 returned them.
#[derive(Debug, Default)]
pub(crate) struct ReceivedMembers {
    /// The epoch of this broker's own metadata at that time.
    pub(crate) epoch: u64,
    pub(crate) members: Vec<PeerMember>,
}

impl ReceivedMembers {
    /// The members that this broker's own metadata does not have yet. A broker that is added or
    /// replaced gets a new replica number, so an unknown number marks a newer entry.
    pub(crate) fn unknown_to(&self, state: &State) -> impl Iterator<Item = &PeerMember> {
        let unchanged = self.epoch == state.topology.epoch();
        let members = self.members.iter();
        members.filter(move |member| unchanged || member.replica.get() >= state.next_replica)
    }
}

/// Asks a broker for the members of the cluster. Cancel safe.
pub(crate) async fn request_members(peers: &Peers, to: BrokerId) -> Result<PeerJoined, PeerError> {
    let answer = peers.request(to, Op::PEER_JOIN, Bytes::new(), JOIN_TIME_MAX);
    PeerJoined::from_bytes(&answer.await?).map_err(|error| PeerError {
        code: ErrorCode::MALFORMED,
        detail: error.to_string(),
        sent: true,
    })
}

/// All members of the cluster.
#[derive(Debug, Clone)]
pub(crate) struct BrokerDirectory {
    pub(crate) own_id: BrokerId,
    pub(crate) peers: Option<Peers>,
    pub(crate) applied: Arc<AppliedMetadata>,
    pub(crate) origin: Arc<ClusterOrigin>,
    pub(crate) received: Arc<RwLock<ReceivedMembers>>,
}

impl BrokerDirectory {
    /// The replicas of group 0 and their brokers.
    pub(crate) fn holders(&self) -> Vec<(ReplicaId, BrokerId)> {
        let state = self.applied.state.read();
        let brokers = state.topology.brokers();
        let mut replicas: BTreeMap<_, _> = if brokers.is_empty() {
            self.origin.replicas().collect()
        } else {
            let brokers = brokers.iter();
            brokers.map(|(id, broker)| (*id, broker.replica)).collect()
        };
        replicas.extend(joined_later(&self.origin, &state));
        let received = self.received.read();
        let newer = received.unknown_to(&state);
        replicas.extend(newer.map(|member| (member.id, member.replica)));
        replicas
            .into_iter()
            .map(|(id, replica)| (replica, id))
            .collect()
    }

    /// The broker that has a replica of group 0.
    pub(crate) fn broker_of(&self, replica: ReplicaId) -> Option<BrokerId> {
        let holders = self.holders();
        let held = holders.iter().find(|(held, _)| *held == replica);
        held.map(|(_, broker)| *broker)
    }

    /// All members except this broker.
    pub(crate) fn others(&self) -> Vec<BrokerId> {
        let holders = self.holders().into_iter();
        let brokers = holders.map(|(_, broker)| broker);
        brokers.filter(|broker| *broker != self.own_id).collect()
    }

    /// All members, for the connections to them.
    pub(crate) fn members(&self) -> Vec<Member> {
        let state = self.applied.state.read();
        let brokers = state.topology.brokers();
        let known = if brokers.is_empty() {
            members_from_seeds(&self.origin.seeds)
        } else {
            brokers.iter().map(member_of_record).collect()
        };
        let mut members: BTreeMap<_, _> = known
            .into_iter()
            .map(|member| (member.id, member))
            .collect();
        for (id, _) in joined_later(&self.origin, &state) {
            let seeds = members_from_seeds(&self.origin.seeds).into_iter();
            members.extend(seeds.filter(|seed| seed.id == id).map(|seed| (id, seed)));
        }
        let received = self.received.read();
        let newer = received.unknown_to(&state).map(received_member);
        members.extend(newer.map(|member| (member.id, member)));
        members.into_values().collect()
    }

    /// Uses the members that a leader returned until this broker's own metadata is as new.
    pub(crate) fn set_received(&self, joined: PeerJoined) {
        *self.received.write() = ReceivedMembers {
            epoch: self.applied.state.read().topology.epoch(),
            members: joined.members.into_vec(),
        };
    }

    /// Sends a request to another broker.
    pub(crate) async fn request(
        &self,
        to: BrokerId,
        op: Op,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, PeerError> {
        match &self.peers {
            Some(peers) => peers.request(to, op, body, deadline).await,
            None => Err(PeerError {
                code: ErrorCode::LEADER_UNKNOWN,
                detail: "this broker is the only one of its cluster".to_owned(),
                sent: false,
            }),
        }
    }

    /// The brokers without a connection, with the reasons, for log messages.
    pub(crate) fn unreachable(&self) -> String {
        let Some(peers) = &self.peers else {
            return String::new();
        };
        let states = peers.states();
        let states = states.borrow();
        let others = self.others().into_iter();
        let unreachable = others.filter_map(|other| {
            let state = states.get(&other);
            if state.is_some_and(|state| state.state == Reach::Up) {
                return None;
            }
            let obstacle = state
                .and_then(PeerState::obstacle)
                .unwrap_or("no connection");
            Some(format!("broker {other} ({obstacle})"))
        });
        unreachable.collect::<Vec<_>>().join(", ")
    }

    /// Whether a broker is connected. Always true for this broker itself.
    pub(crate) fn is_reachable(&self, broker: BrokerId) -> bool {
        let up = |peers: &Peers| {
            let states = peers.states();
            let states = states.borrow();
            states
                .get(&broker)
                .is_some_and(|peer| peer.state == Reach::Up)
        };
        broker == self.own_id || self.peers.as_ref().is_some_and(up)
    }
}

/// The members at this broker's join that its metadata does not have yet. It applies the log piece
/// by piece, and an early piece names data directories that were replaced since. If it went by
/// those, it would refuse the brokers that have the rest of the log.
fn joined_later(
    origin: &ClusterOrigin,
    state: &State,
) -> impl Iterator<Item = (BrokerId, ReplicaId)> {
    let replicas = origin.replicas();
    replicas.filter(|(_, replica)| replica.get() >= state.next_replica)
}

fn member_of_record((id, broker): (&BrokerId, &BrokerRecord)) -> Member {
    Member {
        id: *id,
        name: broker.name.clone(),
        address: broker.peer_address.clone(),
        storage: broker.storage,
        replica: Some(broker.replica),
    }
}

fn received_member(member: &PeerMember) -> Member {
    Member {
        id: member.id,
        name: member.name.as_str().to_owned(),
        address: member.peer_address.as_str().to_owned(),
        storage: member.storage,
        replica: Some(member.replica),
    }
}

/// The configured brokers, of which only the addresses are known.
pub(crate) fn members_from_seeds(seeds: &[PeerSeed]) -> Vec<Member> {
    let member = |seed: &PeerSeed| Member {
        id: seed.id,
        name: seed.name.clone(),
        address: seed.address.clone(),
        storage: None,
        replica: None,
    };
    seeds.iter().map(member).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_protocol::{ReplicaId, Text};

    use super::*;
    use crate::metadata::state::topology::Topology;

    fn member(id: u16, replica: u64) -> PeerMember {
        PeerMember {
            id: BrokerId::new(id),
            name: Text::default(),
            client_address: Text::default(),
            peer_address: Text::default(),
            storage: None,
            replica: ReplicaId::new(replica),
        }
    }

    #[test]
    fn received_members_count_until_own_metadata_is_newer() {
        let received = ReceivedMembers {
            epoch: 5,
            members: vec![member(1, 1), member(2, 70_000), member(6, 70_001)],
        };
        let unknown_to = |epoch, next_replica| {
            let state = State {
                topology: Arc::new(Topology {
                    epoch,
                    ..Topology::default()
                }),
                next_replica,
                ..State::default()
            };
            let unknown_to = received.unknown_to(&state);
            unknown_to.map(|member| member.id.get()).collect::<Vec<_>>()
        };
        assert_eq!(unknown_to(5, 70_000), [1, 2, 6], "the epoch is unchanged");
        assert_eq!(unknown_to(6, 70_000), [2, 6]);
        assert_eq!(unknown_to(7, 70_001), [6]);
        assert!(unknown_to(9, 70_002).is_empty());
    }
}
