//! Selects the accepted time when clocks differ. All readings are arguments.
//!
//! The accepted time advances with the monotonic clock. It follows the middle of the brokers'
//! clocks that agree, so all brokers timestamp records alike even if their clocks differ by some
//! hundred milliseconds. It follows at most at the rate [`SLEW`], and jumps only after a majority
//! has shown another time for [`CONFIRMATION`]. The only broker of a cluster is its own majority.
//!
//! A starting broker opens no partition before it knows another broker's clock. Until a majority
//! agrees, it uses the earliest time that it knows, because a log whose time starts behind catches
//! up soon, while one that starts ahead cannot go back.

use std::time::Duration;

use quorate_protocol::internal::micros;

/// Clocks agree if they differ by no more than this.
pub(crate) const AGREEMENT_MICROS: u64 = 1_000_000;
/// How long a majority must show another time before it is accepted.
pub(crate) const CONFIRMATION: Duration = Duration::from_secs(30);
/// The accepted time is slewed by at most the elapsed time divided by this.
const SLEW: u32 = 20;
/// 2020-01-01. A clock that shows an earlier time was not set after its machine booted.
const SET_SINCE_MICROS: u64 = 1_577_836_800_000_000;

/// What all clocks show at one moment, in microseconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Readings<'a> {
    /// The monotonic clock.
    pub(super) monotonic: Duration,
    /// The machine's clock.
    pub(super) own: u64,
    /// The known clocks of other brokers.
    pub(super) others: &'a [u64],
    /// The number of brokers in the cluster, this one included.
    pub(super) brokers: usize,
}

impl Readings<'_> {
    /// The middle of all clocks that agree with a majority, or none if there is no majority.
    fn agreed(&self) -> Option<u64> {
        let majority = self.brokers / 2 + 1;
        let mut all = [&[self.own][..], self.others].concat();
        all.sort_unstable();
        let spread = |group: &[u64]| match group {
            [first, .., last] => last - first,
            _ => 0,
        };
        let closest = all
            .windows(majority)
            .min_by_key(|group| spread(group))
            .filter(|group| spread(group) <= AGREEMENT_MICROS)?;
        let center = *closest.get(majority / 2)?;
        all.retain(|time| near(*time, center));
        let upper = *all.get(all.len() / 2)?;
        let lower = *all.get((all.len() - 1) / 2)?;
        Some(lower.midpoint(upper))
    }

    /// The earliest time of all clocks that were set. Starting too early corrects itself, but
    /// timestamps in the future stay in the log.
    fn earliest(&self) -> u64 {
        let all = self.others.iter().copied().chain([self.own]);
        let set = all.filter(|time| *time >= SET_SINCE_MICROS);
        set.min().unwrap_or(self.own)
    }
}

/// A time that differs from the accepted one, shown by a majority.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    /// The time at which the monotonic clock was 0, according to the candidate.
    origin: u64,
    since: Duration,
}

/// Decides which time is accepted.
#[derive(Debug)]
pub(super) struct TimeSelector {
    /// The time at which the monotonic clock was 0, according to the accepted time. It may lie
    /// before 1970, so arithmetic on it wraps.
    origin: u64,
    began: Duration,
    /// Whether another clock has confirmed or replaced the machine's time. Always true for the only
    /// broker of a cluster.
    settled: bool,
    /// Whether a majority has ever agreed.
    confirmed: bool,
    /// Whether this broker was the only one at the last update.
    alone: bool,
    candidate: Option<Candidate>,
    /// The monotonic time of the last update.
    updated: Duration,
}

impl TimeSelector {
    /// Accepts the machine's clock until other clocks are known.
    pub(super) fn new(monotonic: Duration, own: u64) -> Self {
        Self {
            origin: own.wrapping_sub(micros(monotonic)),
            began: monotonic,
            settled: false,
            confirmed: false,
            alone: false,
            candidate: None,
            updated: monotonic,
        }
    }

    pub(super) const fn origin(&self) -> u64 {
        self.origin
    }

    /// Whether the accepted time may timestamp records.
    pub(super) const fn is_settled(&self) -> bool {
        self.settled
    }

    pub(super) fn update(&mut self, seen: &Readings<'_>) {
        let monotonic = micros(seen.monotonic);
        let passed = seen.monotonic.saturating_sub(self.updated);
        self.updated = seen.monotonic;
        let accepted = self.origin.wrapping_add(monotonic);
        let running = seen.monotonic.saturating_sub(self.began);
        // A broker may learn only after its start that the cluster has other members.
        if self.alone && seen.brokers > 1 && running < CONFIRMATION {
            self.confirmed = false;
            self.settled = false;
        }
        self.alone = seen.brokers == 1;
        let agreed = seen.agreed();
        // If records may already have the accepted time, a single clock must not move it ahead.
        let held = self.settled && accepted >= SET_SINCE_MICROS;
        self.settled |= agreed.is_some() || !seen.others.is_empty();
        let wanted = match agreed {
            Some(time) => time,
            None if !self.confirmed => {
                let earliest = seen.earliest();
                if held {
                    earliest.min(accepted)
                } else {
                    earliest
                }
            }
            None if near(seen.own, accepted) => seen.own,
            None => {
                self.candidate = None;
                return;
            }
        };
        let origin = wanted.wrapping_sub(monotonic);
        let candidate = self
            .candidate
            .take()
            .filter(|candidate| near(candidate.origin.wrapping_add(monotonic), wanted));
        let since = candidate.map_or(seen.monotonic, |candidate| candidate.since);
        let lasting = seen.monotonic.saturating_sub(since) >= CONFIRMATION;
        if !self.confirmed || lasting {
            self.origin = origin;
        } else if near(wanted, accepted) {
            let step_max = micros(passed / SLEW);
            let followed = wanted.clamp(
                accepted.saturating_sub(step_max),
                accepted.saturating_add(step_max),
            );
            self.origin = followed.wrapping_sub(monotonic);
        } else {
            self.candidate = Some(Candidate { origin, since });
        }
        self.confirmed |= agreed.is_some();
    }
}

fn near(one: u64, other: u64) -> bool {
    one.abs_diff(other) <= AGREEMENT_MICROS
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;
    const HOURS: i64 = 3_600_000_000;
    /// 2026-01-01.
    const START: u64 = 1_767_225_600 * SECOND;

    /// The clocks that one broker sees, each with its lead in microseconds.
    struct Cluster {
        selector: TimeSelector,
        monotonic: Duration,
        own: i64,
        others: Vec<i64>,
        brokers: usize,
    }

    impl Cluster {
        fn new(brokers: usize, own: i64, others: &[i64]) -> Self {
            let monotonic = Duration::from_secs(5);
            let machine = (START + 5 * SECOND).checked_add_signed(own).unwrap();
            Self {
                selector: TimeSelector::new(monotonic, machine),
                monotonic,
                own,
                others: others.to_vec(),
                brokers,
            }
        }

        /// The lead of the accepted time after a number of updates, one per second.
        fn ahead_after(&mut self, looks: u64) -> i64 {
            for _ in 0..looks {
                let truth = START + micros(self.monotonic);
                let shown = |ahead: &i64| truth.checked_add_signed(*ahead).unwrap();
                let others: Vec<_> = self.others.iter().map(shown).collect();
                self.selector.update(&Readings {
                    monotonic: self.monotonic,
                    own: shown(&self.own),
                    others: &others,
                    brokers: self.brokers,
                });
                self.monotonic += Duration::from_secs(1);
            }
            let accepted = self.selector.origin();
            i64::try_from(i128::from(accepted) - i128::from(START)).unwrap()
        }
    }

    #[test]
    fn wrong_clock_is_outvoted_at_the_first_update() {
        for brokers in [3, 4, 5] {
            let right = vec![0; brokers - 1];
            assert_eq!(Cluster::new(brokers, 5 * HOURS, &right).ahead_after(1), 0);
            let mut one_wrong = vec![0; brokers - 2];
            one_wrong.push(5 * HOURS);
            let ahead = Cluster::new(brokers, 7, &one_wrong).ahead_after(1);
            assert!((0..=7).contains(&ahead), "{ahead}");
        }
    }

    #[test]
    fn brokers_agree_when_their_clocks_differ_by_400_ms() {
        let leads = [0, 150_000, 400_000];
        for own in 0..leads.len() {
            let mut others = leads.to_vec();
            let own = others.remove(own);
            assert_eq!(Cluster::new(3, own, &others).ahead_after(1), 150_000);
        }
    }

    #[test]
    fn small_difference_is_followed_slowly() {
        let mut cluster = Cluster::new(3, 0, &[0, 0]);
        cluster.ahead_after(1);
        cluster.own = 400_000;
        cluster.others = vec![400_000, 0];
        assert_eq!(cluster.ahead_after(1), 50_000, "a second later");
        assert_eq!(cluster.ahead_after(7), 400_000);
    }

    #[test]
    fn short_jump_of_a_clock_is_ignored() {
        for others in [&[][..], &[0, 0]] {
            let mut cluster = Cluster::new(others.len() + 1, 0, others);
            assert_eq!(cluster.ahead_after(3), 0);
            cluster.own = 24 * HOURS;
            assert_eq!(cluster.ahead_after(29), 0);
            cluster.own = 0;
            assert_eq!(cluster.ahead_after(1), 0);
            cluster.own = 24 * HOURS;
            assert_eq!(cluster.ahead_after(29), 0, "the confirmation starts again");
        }
    }

    #[test]
    fn single_broker_accepts_a_set_clock_after_30_s() {
        for step in [5 * HOURS, -5 * HOURS] {
            let mut cluster = Cluster::new(1, 0, &[]);
            cluster.ahead_after(1);
            cluster.own = step;
            assert_eq!(cluster.ahead_after(30), 0);
            assert_eq!(cluster.ahead_after(1), step);
        }
    }

    #[test]
    fn new_time_is_accepted_when_a_majority_shows_it() {
        let mut cluster = Cluster::new(3, 0, &[0, 0]);
        cluster.ahead_after(1);
        cluster.others = vec![2 * HOURS, 2 * HOURS];
        assert_eq!(cluster.ahead_after(30), 0);
        assert_eq!(cluster.ahead_after(1), 2 * HOURS);
    }

    #[test]
    fn broker_takes_peers_time_when_it_learns_of_them() {
        let mut cluster = Cluster::new(1, 5 * HOURS, &[]);
        assert_eq!(cluster.ahead_after(2), 5 * HOURS);
        cluster.brokers = 3;
        cluster.others = vec![0, 0];
        assert_eq!(cluster.ahead_after(1), 0);
    }

    #[test]
    fn time_runs_on_when_no_majority_agrees() {
        let mut cluster = Cluster::new(3, 0, &[0, 0]);
        cluster.ahead_after(1);
        cluster.others = vec![5 * HOURS];
        cluster.own = -5 * HOURS;
        assert_eq!(cluster.ahead_after(100), 0);
        cluster.own = 300;
        assert_eq!(cluster.ahead_after(1), 300, "small steps are followed");
    }

    #[test]
    fn start_takes_earliest_set_clock_when_clocks_differ() {
        let unset = -i64::try_from(START).unwrap();
        assert_eq!(Cluster::new(3, 5 * HOURS, &[0]).ahead_after(40), 0);
        assert_eq!(Cluster::new(2, 0, &[unset]).ahead_after(1), 0);
        assert_eq!(Cluster::new(2, unset, &[0]).ahead_after(1), 0);
        assert_eq!(Cluster::new(1, unset, &[]).ahead_after(1), unset);
    }

    #[test]
    fn settled_time_never_moves_ahead_without_a_majority() {
        let mut cluster = Cluster::new(4, 5 * HOURS, &[0]);
        assert_eq!(cluster.ahead_after(1), 0);
        cluster.others.clear();
        assert_eq!(cluster.ahead_after(40), 0, "the other broker is down");
        assert!(cluster.selector.is_settled());
        cluster.own = 40 * HOURS;
        cluster.others = vec![39 * HOURS];
        assert_eq!(cluster.ahead_after(40), 0);
    }

    #[test]
    fn time_settles_when_another_clock_is_known() {
        let mut cluster = Cluster::new(3, 5 * HOURS, &[]);
        cluster.ahead_after(50);
        assert!(!cluster.selector.is_settled());
        cluster.others.push(0);
        assert_eq!(cluster.ahead_after(1), 0);
        assert!(cluster.selector.is_settled());
        let mut alone = Cluster::new(1, 0, &[]);
        alone.ahead_after(1);
        assert!(alone.selector.is_settled());
    }
}
