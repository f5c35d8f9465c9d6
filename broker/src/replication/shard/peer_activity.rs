//! Tracks a replica's contact with each of its peers.

use std::collections::BTreeMap;

use quorate_protocol::ReplicaId;

use crate::replication::membership::Membership;

/// Ticks after which an offer of a snapshot is repeated if the peer has not reported its outcome. A
/// minute, at the default tick.
const OFFER_TICKS: u64 = 1200;
/// The longest pause between two attempts of a peer to fetch a snapshot. Five seconds, at the
/// default tick.
const OFFER_BACKOFF_TICKS_MAX: u64 = 100;

/// When each peer was last heard from, and which messages to it were lost. Times are in ticks.
#[derive(Debug, Default)]
pub(super) struct PeerActivity {
    heard: Vec<(ReplicaId, u64)>,
    /// Open offers of snapshots, and when each is repeated.
    offered: Vec<(ReplicaId, u64)>,
    /// Peers for which a message could not be built.
    unsent: Vec<ReplicaId>,
    /// How many snapshots in a row each peer has failed to install.
    failed_offers: BTreeMap<ReplicaId, u32>,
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
        self.offered.push((peer, now + OFFER_TICKS));
    }

    /// The peer could not install the snapshot. The pause before the next offer doubles with each
    /// failure, because every attempt may cost a whole transfer.
    pub(super) fn note_failed_offer(&mut self, peer: ReplicaId, now: u64) {
        let failures = self.failed_offers.entry(peer).or_default();
        let pause = 2_u64.saturating_pow(*failures).min(OFFER_BACKOFF_TICKS_MAX);
        *failures = failures.saturating_add(1);
        self.end_offer(peer);
        self.offered.push((peer, now + pause));
    }

    pub(super) fn note_installed(&mut self, peer: ReplicaId) {
        self.failed_offers.remove(&peer);
    }

    pub(super) fn end_offer(&mut self, peer: ReplicaId) {
        self.offered.retain(|(offered, _)| *offered != peer);
    }

    pub(super) fn end_all_offers(&mut self) {
        self.offered.clear();
        self.failed_offers.clear();
    }

    /// Peers whose offer, or whose report of its outcome, was probably lost, and those
    /// whose pause after a failure has ended.
    pub(super) fn overdue_offers(&self, now: u64) -> Vec<ReplicaId> {
        let late = |(peer, due): &(ReplicaId, u64)| (now >= *due).then_some(*peer);
        self.offered.iter().filter_map(late).collect()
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
    fn pause_after_a_failed_snapshot_doubles_up_to_a_limit() {
        let (mut peers, peer) = (PeerActivity::default(), ReplicaId::new(2));
        let pause = |peers: &mut PeerActivity| {
            peers.note_failed_offer(peer, 0);
            (0..).find(|now| peers.overdue_offers(*now) == [peer])
        };
        let pauses = [(); 9].map(|()| pause(&mut peers).unwrap());
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 100, 100]);
        peers.note_installed(peer);
        assert_eq!(pause(&mut peers), Some(1));
    }
}
