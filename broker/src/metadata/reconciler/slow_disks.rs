//! Decides from the history of the alarm `disk_slow` which brokers give leaderships away, and which
//! may get them. No I/O, no clock: time is counted in rounds of about a second.
//!
//! Every broker keeps this history of all, because the present leader decides on each transfer.

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::BrokerId;

/// Rounds with the alarm before a handover. Disks that become slow together raise their alarms
/// some seconds apart.
const HANDOVER_ROUNDS: u64 = 5;
/// Rounds without the alarm before a disk counts as fast.
const CALM_ROUNDS: u64 = 10;
/// A broker that has to hand over again so soon after it could lead may be slow because it leads.
const RELAPSE_ROUNDS: u64 = 300;
/// A broker that has relapsed gets no leaderships for so many rounds after its alarm.
const HOLD_ROUNDS: u64 = 600;
/// Fewer brokers are no majority of any group that also has a slow voter.
const FAST_BROKERS_MIN: usize = 2;

/// A time in which a disk was slow, with interruptions shorter than [`CALM_ROUNDS`].
#[derive(Debug, Default)]
struct SlowPeriod {
    /// The rounds with the alarm.
    rounds: u64,
    last_round: u64,
    has_handed_over: bool,
}

#[derive(Debug, Default)]
struct DiskHistory {
    /// `None` while the disk is fast.
    slow: Option<SlowPeriod>,
    /// The last handover has followed soon after another.
    has_relapsed: bool,
    /// The round from which the broker may lead after its last handover.
    leads_from: Option<u64>,
}

/// What the alarms have said about the disk of each broker.
#[derive(Debug, Default)]
pub(super) struct SlowDisks {
    round: u64,
    disks: BTreeMap<BrokerId, DiskHistory>,
}

impl SlowDisks {
    /// Counts a round. Returns the brokers that should hand their leaderships over now.
    pub(super) fn record_round(
        &mut self,
        brokers: &BTreeSet<BrokerId>,
        alarmed: &BTreeSet<BrokerId>,
    ) -> BTreeSet<BrokerId> {
        self.round += 1;
        self.disks.retain(|id, _| brokers.contains(id));
        for id in brokers {
            self.disks
                .entry(*id)
                .or_default()
                .record(self.round, alarmed.contains(id));
        }

        if self.fast().len() < FAST_BROKERS_MIN {
            return BTreeSet::new();
        }
        let disks = self.disks.iter_mut();
        disks
            .filter_map(|(id, disk)| disk.hand_over_if_due(self.round).then_some(*id))
            .collect()
    }

    /// The brokers that flush entries and votes in time.
    pub(super) fn fast(&self) -> BTreeSet<BrokerId> {
        let fast = self.disks.iter().filter(|(_, disk)| disk.slow.is_none());
        fast.map(|(id, _)| *id).collect()
    }

    /// Whether a broker may be given a leadership that could also stay where it is.
    pub(super) fn may_lead(&self, broker: BrokerId) -> bool {
        self.disks.get(&broker).is_some_and(|disk| {
            disk.slow.is_none() && disk.leads_from.is_none_or(|from| self.round >= from)
        })
    }
}

impl DiskHistory {
    fn record(&mut self, round: u64, has_alarm: bool) {
        if has_alarm {
            let period = self.slow.get_or_insert_default();
            period.rounds += 1;
            period.last_round = round;
        }
        self.slow
            .take_if(|period| round >= period.last_round + CALM_ROUNDS);
    }

    fn hand_over_if_due(&mut self, round: u64) -> bool {
        let is_due = |period: &&mut SlowPeriod| {
            period.last_round == round && period.rounds > HANDOVER_ROUNDS
        };
        let Some(period) = self.slow.as_mut().filter(is_due) else {
            return false;
        };

        if !std::mem::replace(&mut period.has_handed_over, true) {
            self.has_relapsed = self
                .leads_from
                .is_some_and(|from| round <= from + RELAPSE_ROUNDS);
        }
        let wait = if self.has_relapsed {
            HOLD_ROUNDS
        } else {
            CALM_ROUNDS
        };
        self.leads_from = Some(round + wait);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rounds of three brokers. Returns whether any of them was to hand over.
    fn run(disks: &mut SlowDisks, rounds: u64, alarmed: &[u16]) -> bool {
        let brokers = [1, 2, 3].map(BrokerId::new).into();
        let alarmed = alarmed.iter().copied().map(BrokerId::new).collect();
        (0..rounds)
            .flat_map(|_| disks.record_round(&brokers, &alarmed))
            .count()
            > 0
    }

    fn rounds_until_first_leads(disks: &mut SlowDisks) -> u64 {
        let leads = |_: &u64| {
            assert!(!run(disks, 1, &[]));
            disks.may_lead(BrokerId::new(1))
        };
        (1..10_000).find(leads).unwrap()
    }

    #[test]
    fn only_slow_disk_hands_over_until_it_stays_calm() {
        let disks = &mut SlowDisks::default();
        assert!(!run(disks, HANDOVER_ROUNDS, &[1]));
        assert!(run(disks, 1, &[1]));
        assert!(!run(disks, CALM_ROUNDS - 1, &[]));
        assert!(run(disks, 1, &[1]));
        assert_eq!(rounds_until_first_leads(disks), CALM_ROUNDS);
    }

    #[test]
    fn nothing_moves_when_most_disks_are_slow_seconds_apart() {
        let disks = &mut SlowDisks::default();
        for alarmed in [&[1, 2][..], &[1, 2, 3]] {
            assert!(!run(disks, HANDOVER_ROUNDS, &[1]));
            assert!(!run(disks, 100, alarmed));
            assert!(!run(disks, CALM_ROUNDS - 1, &[1]));
            assert_eq!(rounds_until_first_leads(disks), CALM_ROUNDS);
        }
    }

    #[test]
    fn disk_that_is_slow_whenever_it_leads_waits_longer() {
        let disks = &mut SlowDisks::default();
        let mut wait_after = |leading| {
            run(disks, leading - HANDOVER_ROUNDS - 1, &[]);
            assert!(run(disks, 20, &[1]));
            rounds_until_first_leads(disks)
        };
        assert_eq!(wait_after(10), CALM_ROUNDS);
        assert_eq!(wait_after(10), HOLD_ROUNDS);
        assert_eq!(wait_after(RELAPSE_ROUNDS), HOLD_ROUNDS);
        assert_eq!(wait_after(RELAPSE_ROUNDS + 1), CALM_ROUNDS);
    }
}
