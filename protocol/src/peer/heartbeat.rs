//! Broker heartbeats: one message in place of the heartbeats of all idle partitions between two
//! brokers.

use serde::{Deserialize, Serialize};

use crate::bounded::Bounded;
use crate::crc32c;
use crate::ids::{GroupId, GroupTag, LogIndex, ReplicaId, Term};
use crate::message::messages;
use crate::peer::envelope::{PeerBody, PeerMessage};

/// The heartbeat that an idle leader repeats to one follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdleHeartbeat {
    /// The Raft group.
    pub group: GroupId,
    /// The Raft group's incarnation.
    pub tag: GroupTag,
    /// The leader.
    pub from: ReplicaId,
    /// The follower.
    pub to: ReplicaId,
    /// The leader's term.
    pub term: Term,
    /// The commit index for the follower.
    pub commit: LogIndex,
}

/// Changes the set of idle heartbeats that the sender has enrolled with the receiver, and repeats
/// all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerHeartbeat {
    /// The sender's tick, which the reply repeats.
    pub tick: u64,
    /// The sum of the [checksums](IdleHeartbeat::checksum) of the set after the changes.
    pub checksum: u64,
    /// The groups that leave the set.
    pub removed: Bounded<GroupId, 16384>,
    /// The heartbeats that join the set afterwards.
    pub added: Bounded<IdleHeartbeat, 16384>,
}

/// Replies to all heartbeats of the set, except the refused ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerHeartbeatReply {
    /// The tick of the [`BrokerHeartbeat`].
    pub tick: u64,
    /// Whether the checksum was that of the receiver's set. If not, the receiver has emptied it,
    /// and replies to nothing.
    pub matches: bool,
    /// The groups whose replica is not an idle follower of that leader.
    pub refused: Bounded<GroupId, 16384>,
}

messages! {
    BrokerHeartbeat: BROKER_HEARTBEAT v 1,
    BrokerHeartbeatReply: BROKER_HEARTBEAT_REPLY v 1,
}

impl BrokerHeartbeat {
    /// The most heartbeats in a set. A frame that replaces all of them stays below 1 MiB.
    pub const SET_MAX: usize = 16_384;
}

impl IdleHeartbeat {
    /// The heartbeat in a message; none for other messages, and for the heartbeat of a linearizable
    /// read.
    pub fn of(message: &PeerMessage) -> Option<Self> {
        let PeerBody::Heartbeat { commit, context: 0 } = message.body else {
            return None;
        };
        Some(Self {
            group: message.group,
            tag: message.tag,
            from: message.from,
            to: message.to,
            term: message.term,
            commit,
        })
    }

    /// The message that it stands for.
    pub const fn message(&self) -> PeerMessage {
        PeerMessage {
            group: self.group,
            tag: self.tag,
            from: self.from,
            to: self.to,
            term: self.term,
            body: PeerBody::Heartbeat {
                commit: self.commit,
                context: 0,
            },
        }
    }

    /// The CRC-32C of the fields in their order, each as eight bytes in little-endian order.
    pub fn checksum(&self) -> u64 {
        let fields = [
            u64::from(self.group.get()),
            self.tag.get(),
            self.from.get(),
            self.to.get(),
            self.term.get(),
            self.commit.get(),
        ];
        u64::from(crc32c(fields.map(u64::to_le_bytes).as_flattened()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FRAME_HEADER_LEN, Limits, Message};

    #[test]
    fn largest_broker_heartbeat_fits_its_frame() {
        let heartbeat = IdleHeartbeat {
            group: GroupId::new(u32::MAX),
            tag: GroupTag::new(u64::MAX),
            from: ReplicaId::new(u64::MAX),
            to: ReplicaId::new(u64::MAX),
            term: Term::new(u64::MAX),
            commit: LogIndex::new(u64::MAX),
        };
        let largest = BrokerHeartbeat {
            tick: u64::MAX,
            checksum: u64::MAX,
            removed: Bounded::clipped(std::iter::repeat(heartbeat.group)),
            added: Bounded::clipped(std::iter::repeat(heartbeat)),
        };
        let lens = [largest.removed.len(), largest.added.len()];
        assert_eq!(lens, [BrokerHeartbeat::SET_MAX; 2]);
        let limits = Limits {
            batch_bytes_max: 0,
            established: true,
        };
        let max = BrokerHeartbeat::KIND.body_len_max(&limits);
        assert!(largest.to_frame().len() - FRAME_HEADER_LEN <= max as usize);
    }
}
