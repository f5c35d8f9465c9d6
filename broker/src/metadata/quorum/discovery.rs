//! Broker discovery: keeps the peer connections and group 0 up to date with the cluster's
//! membership.
//!
//! A broker learns of new members from the metadata, and receives the metadata from the leader of
//! group 0. If a broker that joined while this one was down becomes leader, this one would refuse
//! its connections forever. Therefore a broker without a leader asks the members it knows for the
//! current list.
//!
//! It never learns of a member from a newcomer's certificate, which a removed broker has as well.
//! If it reaches no member that it knows, it waits, even if it and the newcomers would be a
//! majority.

use std::time::Duration;

use quorate_protocol::PeerJoined;

use crate::metadata::quorum::directory::{BrokerDirectory, request_members};
use crate::metadata::state::machine::MetadataMachine;
use crate::peers::Peers;
use crate::replication::{Group, Replication};

/// Interval between checks for a leader of group 0.
const ROUND: Duration = Duration::from_secs(1);
/// Checks without a leader before other brokers are asked. An election takes less time.
const ROUNDS_WITHOUT_LEADER_MAX: u32 = 3;

/// Passes each new list of members on to the connections and to group 0. Runs until it is dropped.
pub(crate) async fn publish_members(
    directory: BrokerDirectory,
    replication: Replication<MetadataMachine>,
    group: Group<MetadataMachine>,
) {
    let mut topology = directory.applied.topology.subscribe();
    loop {
        topology.mark_unchanged();
        replication.set_holders(group.id(), directory.holders());
        let Some(peers) = &directory.peers else {
            return;
        };
        peers.set_members(directory.members());
        tokio::select! {
            changed = topology.changed() => if changed.is_err() {
                return;
            },
            joined = members_from_peers(&directory, peers, &group) => directory.set_received(joined),
        }
    }
}

/// Resolves once the leader of group 0 has been missing for a while and another broker has returned
/// the members. Cancel safe.
async fn members_from_peers(
    directory: &BrokerDirectory,
    peers: &Peers,
    group: &Group<MetadataMachine>,
) -> PeerJoined {
    let mut rounds_without_leader = 0;
    loop {
        let leader = group
            .status()
            .leader
            .and_then(|leader| directory.broker_of(leader));
        let connected = leader.is_some_and(|leader| directory.is_reachable(leader));
        peers.set_members_current(connected);
        if connected {
            rounds_without_leader = 0;
        } else if rounds_without_leader == ROUNDS_WITHOUT_LEADER_MAX {
            if let Some(joined) = request_members_from_any(directory, peers).await {
                return joined;
            }
        } else {
            rounds_without_leader += 1;
        }
        tokio::time::sleep(ROUND).await;
    }
}

/// The members, from the first other broker that returns them. Cancel safe.
pub(crate) async fn request_members_from_any(
    directory: &BrokerDirectory,
    peers: &Peers,
) -> Option<PeerJoined> {
    for other in directory.others() {
        if let Ok(joined) = request_members(peers, other).await {
            return Some(joined);
        }
    }
    None
}
