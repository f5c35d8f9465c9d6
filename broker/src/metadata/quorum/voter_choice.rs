//! Chooses which brokers vote in group 0: they are spread over the zones, and a broker that stays
//! down gives up its vote.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_protocol::{BrokerId, ReplicaId};

use crate::metadata::state::origin::voters_wanted;
use crate::metadata::zones::state::ZoneLayout;
use crate::replication::{Change, Membership};

/// How long a voter may be behind or silent before a learner takes its place.
const LOST_AFTER: Duration = Duration::from_secs(30);

/// What the choice of voters depends on. The default has no zones, and replaces no voter.
#[derive(Debug, Default)]
pub(super) struct VoterChoice {
    pub(super) zones: ZoneLayout,
    /// The brokers of the replicas that belong in group 0.
    pub(super) brokers: BTreeMap<ReplicaId, BrokerId>,
    pub(super) lost: BTreeSet<ReplicaId>,
}

impl VoterChoice {
    /// The number of voters for a number of brokers: three instead of five if only three can
    /// survive the loss of any zone.
    pub(super) fn count(&self, brokers: usize) -> usize {
        let wanted = voters_wanted(brokers);
        let survives = |voters: usize| 2 * self.zones.allowed(voters) < voters;
        if wanted > 3 && !survives(wanted) && survives(3) && !self.zones.is_partial() {
            3
        } else {
            wanted
        }
    }

    fn brokers_of<'a>(&self, replicas: impl IntoIterator<Item = &'a ReplicaId>) -> Vec<BrokerId> {
        let brokers = replicas.into_iter().filter_map(|id| self.brokers.get(id));
        brokers.copied().collect()
    }

    /// The number of voters in the zone of a replica.
    pub(super) fn voters_beside(&self, replica: ReplicaId, now: &Membership) -> usize {
        let broker = self.brokers.get(&replica);
        broker.map_or(0, |id| self.zones.share(*id, &self.brokers_of(&now.voters)))
    }

    /// A joint change in which a `current` learner takes the place of a voter that is lost, or of
    /// one whose zone has too many. The number of voters stays, that of current ones does not fall,
    /// and the zone rule is not broken further.
    pub(super) fn exchange(
        &self,
        now: &Membership,
        leader: ReplicaId,
        current: impl Fn(ReplicaId) -> bool,
    ) -> Option<Vec<Change>> {
        let before = self.brokers_of(&now.voters);
        let allowed = self.zones.allowed(before.len());
        let learners = now.learners.iter().filter(|id| current(**id));
        let voters = now.voters.iter().filter(|id| **id != leader);
        let pairs = voters.flat_map(|old| learners.clone().map(move |new| (*old, *new)));
        let useful = pairs.filter(|(old, new)| {
            let after = self.brokers_of(now.voters.iter().filter(|id| *id != old).chain([new]));
            let spreads =
                self.voters_beside(*old, now) > allowed && self.voters_beside(*new, now) < allowed;
            spreads || (self.lost.contains(old) && self.zones.permits(&before, &after))
        });
        let (old, new) =
            useful.min_by_key(|(old, new)| (current(*old), self.voters_beside(*new, now)))?;
        Some(vec![Change::Voter(new), Change::Learner(old)])
    }
}

/// Since when replicas have been behind at every check of the leader.
#[derive(Debug, Default)]
pub(super) struct Absences(BTreeMap<ReplicaId, Duration>);

impl Absences {
    /// Notes the replicas that are behind `now`, and returns those that are lost.
    pub(super) fn update(
        &mut self,
        behind: impl Iterator<Item = ReplicaId>,
        now: Duration,
    ) -> BTreeSet<ReplicaId> {
        let since = behind.map(|id| (id, self.0.get(&id).copied().unwrap_or(now)));
        self.0 = since.collect();
        let lost = self
            .0
            .iter()
            .filter(|(_, since)| now.saturating_sub(**since) >= LOST_AFTER);
        lost.map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::tests::zones::layout;

    /// Replica N is on broker N.
    fn choice(zones: &str, lost: &[u64]) -> VoterChoice {
        let ids = (1u16..).take(zones.len());
        VoterChoice {
            zones: layout(zones),
            brokers: ids
                .map(|id| (ReplicaId::new(id.into()), BrokerId::new(id)))
                .collect(),
            lost: lost.iter().copied().map(ReplicaId::new).collect(),
        }
    }

    /// With the voters 1 to 5, of which 1 leads.
    fn exchange(zones: &str, lost: &[u64]) -> Option<Vec<Change>> {
        let choice = choice(zones, lost);
        let all: Vec<_> = choice.brokers.keys().copied().collect();
        let now = Membership {
            learners: all[5..].to_vec(),
            ..Membership::of(&all[..5])
        };
        choice.exchange(&now, all[0], |id| !choice.lost.contains(&id))
    }

    fn replaces(old: u64, new: u64) -> Option<Vec<Change>> {
        Some(vec![
            Change::Voter(ReplicaId::new(new)),
            Change::Learner(ReplicaId::new(old)),
        ])
    }

    #[test]
    fn lost_voter_is_replaced_within_the_zone_rule() {
        assert_eq!(exchange("------", &[]), None);
        assert_eq!(exchange("------", &[2]), replaces(2, 6));
        assert_eq!(exchange("------", &[2, 6]), None);
        assert_eq!(exchange("abcababc", &[3]), replaces(3, 8));
        assert_eq!(
            exchange("abcababc", &[3, 8]),
            None,
            "a lost zone is waited for"
        );
    }

    #[test]
    fn zone_with_too_many_voters_gives_one_up() {
        assert_eq!(exchange("aaabbbccc", &[]), replaces(2, 7));
        assert_eq!(exchange("aaabbbccc", &[7, 8, 9]), None);
    }

    #[test]
    fn three_brokers_vote_if_five_cannot_survive_a_zone() {
        let counts =
            ["aaabc", "aabbc", "aaabb", "aaab-", "-----"].map(|zones| choice(zones, &[]).count(5));
        assert_eq!(counts, [3, 5, 5, 5, 5]);
    }

    #[test]
    fn replica_is_lost_after_30_s_behind_without_a_break() {
        let mut absences = Absences::default();
        let mut lost = |behind: bool, seconds| {
            let behind = behind.then_some(ReplicaId::new(2)).into_iter();
            !absences
                .update(behind, Duration::from_secs(seconds))
                .is_empty()
        };
        assert!(!lost(true, 0) && !lost(false, 20) && !lost(true, 21) && !lost(true, 50));
        assert!(lost(true, 51));
    }
}
