//! Tracks a replica's contact with each of its peers.

use quorate_protocol::{LogIndex, ReplicaId};

use crate::replication::membership::Membership;

/// Ticks after which an offer of a snapshot is repeated if the peer has not reported its outcome. A
/// minute, at the default tick.
const OFFER_TICKS: u64 = 1200;

/// When each peer was last heard from, and which messages to it were lost. Times are in ticks.
#[derive(Debug, Default)]
pub(super) struct PeerActivity {
    heard: Vec<(ReplicaId, u64)>,
    /// Open offers of snapshots.
    offered: Vec<(ReplicaId, u64)>,
    /// Peers for which a message could not be built.
    unsent: Vec<ReplicaId>,
    /// Large appends that were sent to find the end of a peer's log and have no answer yet.
    probes: Vec<(Probe, u64)>,
}

/// An append to a peer whose log is not known to match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Probe {
    pub(super) peer: ReplicaId,
    pub(super) term: u64,
    /// The index before its first entry.
    pub(super) previous: LogIndex,
}

impl PeerActivity {
    /// Records that a message arrived. Replicas that are not members are ignored.
    pub(super) fn note_heard(&mut self, peer: ReplicaId, now: u64, members: &Membership) {
        match self.heard.iter_mut().find(|(known, _)| *known == peer) {
            Some((_, at)) => *at = now,
            None if members.contains(peer) => self.heard.push((peer, now)),
            None => {}
        }
    }

    /// Whether the peer was heard from within the last `ticks`.
    pub(super) fn is_active(&self, peer: ReplicaId, now: u64, ticks: u64) -> bool {
        let heard = self.heard_at(peer);
        heard.is_some_and(|at| now.saturating_sub(at) <= ticks)
    }

    pub(super) fn heard_at(&self, peer: ReplicaId) -> Option<u64> {
        let heard = self.heard.iter().find(|(known, _)| *known == peer);
        heard.map(|(_, at)| *at)
    }

    pub(super) const fn has_offers(&self) -> bool {
        !self.offered.is_empty()
    }

    pub(super) fn note_offer(&mut self, peer: ReplicaId, now: u64) {
        self.end_offer(peer);
        self.offered.push((peer, now));
    }

    pub(super) fn end_offer(&mut self, peer: ReplicaId) {
        self.offered.retain(|(offered, _)| *offered != peer);
    }

    pub(super) fn end_all_offers(&mut self) {
        self.offered.clear();
    }

    /// Peers whose offer, or whose report of its outcome, was probably lost.
    pub(super) fn overdue_offers(&self, now: u64) -> Vec<ReplicaId> {
        let late = |(peer, at): &(ReplicaId, u64)| (now - at >= OFFER_TICKS).then_some(*peer);
        self.offered.iter().filter_map(late).collect()
    }

    /// Whether this probe has to be sent: not while the same one may still be in flight.
    pub(super) fn begin_probe(&mut self, probe: Probe, now: u64, ticks: u64) -> bool {
        let repeats = |(known, at): &(Probe, u64)| *known == probe && now - at < ticks;
        if self.probes.iter().any(repeats) {
            return false;
        }
        self.end_probe(probe.peer);
        self.probes.push((probe, now));
        true
    }

    /// The peer has answered a probe, or the probe may be lost.
    pub(super) fn end_probe(&mut self, peer: ReplicaId) {
        self.probes.retain(|(probe, _)| probe.peer != peer);
    }

    pub(super) fn note_unsent(&mut self, peer: ReplicaId) {
        self.unsent.push(peer);
    }

    pub(super) fn take_unsent(&mut self) -> Vec<ReplicaId> {
        std::mem::take(&mut self.unsent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unanswered_probe_is_repeated_only_after_its_time() {
        let mut peers = PeerActivity::default();
        let probe = |peer, previous| Probe {
            peer: ReplicaId::new(peer),
            term: 3,
            previous: LogIndex::new(previous),
        };
        assert!(peers.begin_probe(probe(2, 7), 100, 10));
        assert!(!peers.begin_probe(probe(2, 7), 109, 10));
        assert!(peers.begin_probe(probe(3, 7), 109, 10), "another peer");
        assert!(peers.begin_probe(probe(2, 7), 110, 10), "it may be lost");
        assert!(peers.begin_probe(probe(2, 5), 111, 10), "another place");
        peers.end_probe(ReplicaId::new(2));
        assert!(peers.begin_probe(probe(2, 5), 112, 10), "it was answered");
    }
}
