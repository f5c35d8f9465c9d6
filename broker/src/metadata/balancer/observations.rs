//! What the balancer remembers between rounds: since when brokers are up or down, smoothed rates,
//! the progress of moves, and its recent steps. Times are those of the monotonic clock.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::{BalanceSettings, BrokerId, GroupId, MoveReason, ReplicaId};

use crate::metadata::balancer::command::AutomaticStep;
use crate::metadata::balancer::load::LoadPages;
use crate::metadata::balancer::planner::DiskRoom;
use crate::metrics::float;

/// The largest part of a disk, above its warning threshold, that only a repair may fill.
const RESERVE_PERCENT: u64 = 10;
/// How often a move may copy the size of its new replicas. Beyond that, retention or compaction
/// removes the records faster than they are copied.
const COPIES_MAX: u64 = 3;

/// The times of the balancer. All but the first are multiples of the setting `settle`.
#[derive(Debug, Clone, Copy)]
pub(super) struct BalancerTimes {
    pub(super) replace_after: Option<Duration>,
    pub(super) settle: Duration,
    /// The time constant of rates.
    pub(super) smoothing: Duration,
    /// A move without progress for this time has stalled.
    pub(super) stall: Duration,
    /// For this time a replica or a leadership does not return to the broker that it has left.
    pub(super) rest: Duration,
    /// The time between rounds.
    pub(super) round: Duration,
}

impl BalancerTimes {
    pub(super) fn of(settings: &BalanceSettings) -> Self {
        let settle = Duration::from_millis(settings.settle_ms);
        let replace_after = Duration::from_millis(settings.replace_after_ms);
        Self {
            replace_after: Some(replace_after).filter(|time| !time.is_zero()),
            settle,
            smoothing: settle.saturating_mul(3),
            stall: settle.saturating_mul(5),
            rest: settle.saturating_mul(60),
            round: (settle / 4).clamp(Duration::from_millis(250), Duration::from_secs(5)),
        }
    }
}

/// The rate of a counter: its mean at first, and later an exponential average.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SmoothedRate {
    /// The broker that has reported the counter, when, and its value.
    last: Option<(BrokerId, Duration, u64)>,
    observed: Duration,
    pub(super) per_second: f64,
}

impl SmoothedRate {
    fn record(&mut self, from: BrokerId, now: Duration, count: u64, smoothing: Duration) {
        let Some((broker, then, before)) = self.last.replace((from, now, count)) else {
            return;
        };
        // Another leader, or one that has restarted, has a counter of its own.
        if broker != from || count < before || now <= then {
            return;
        }
        let passed = now - then;
        self.observed = (self.observed + passed).min(smoothing).max(passed);
        let rate = float(count - before) / passed.as_secs_f64();
        self.per_second += (rate - self.per_second) * passed.div_duration_f64(self.observed);
    }
}

/// The traffic of one partition.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct PartitionTraffic {
    pub(super) written: SmoothedRate,
    pub(super) delivered: SmoothedRate,
    /// What is written and what is copied to new replicas, over the last few rounds only.
    pub(super) appending: SmoothedRate,
    pub(super) copying: SmoothedRate,
    pub(super) copied: u64,
    reported: Duration,
}

/// One broker.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct BrokerObservation {
    pub(super) up: bool,
    /// Since when it is up, or down.
    pub(super) since: Duration,
    pub(super) disk: Option<DiskRoom>,
    pub(super) disk_percent: Option<u8>,
    pub(super) copying: SmoothedRate,
}

/// What changes while a move makes progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MoveMark {
    pub(super) plan: Vec<ReplicaId>,
    pub(super) queued: bool,
    pub(super) copied: u64,
}

/// The copied bytes that count as progress of a move whose new replicas need `bytes`.
pub(super) const fn useful_bytes(copied: u64, bytes: u64) -> u64 {
    // A constant, because the size changes all the time.
    if copied > bytes.saturating_mul(COPIES_MAX) {
        0
    } else {
        copied
    }
}

/// Everything that one leader of group 0 has observed.
#[derive(Debug, Default)]
pub(super) struct Observations {
    /// When the first round ran.
    pub(super) began: Option<Duration>,
    pub(super) brokers: BTreeMap<BrokerId, BrokerObservation>,
    pub(super) traffic: BTreeMap<GroupId, PartitionTraffic>,
    /// Each move, and since when it is unchanged.
    moves: BTreeMap<GroupId, (MoveMark, Duration)>,
    /// When a replica (`false`) or a leadership (`true`) was taken from a broker.
    departures: BTreeMap<(GroupId, bool, BrokerId), Duration>,
}

impl Observations {
    /// Records the members: each with its uptime, or `None` if it is down.
    pub(super) fn record_brokers(
        &mut self,
        now: Duration,
        members: &BTreeMap<BrokerId, Option<Duration>>,
    ) {
        self.began.get_or_insert(now);
        self.brokers.retain(|id, _| members.contains_key(id));
        for (id, uptime) in members {
            let fresh = BrokerObservation {
                up: uptime.is_some(),
                since: now,
                ..BrokerObservation::default()
            };
            let known = self.brokers.entry(*id).or_insert(fresh);
            if known.up != fresh.up {
                *known = BrokerObservation {
                    disk: known.disk,
                    ..fresh
                };
            }
            // A restart may fit between two rounds.
            known.since = known
                .since
                .max(uptime.map_or(Duration::ZERO, |up| now.saturating_sub(up)));
        }
    }

    pub(super) fn record_loads(
        &mut self,
        now: Duration,
        loads: &BTreeMap<BrokerId, LoadPages>,
        times: BalancerTimes,
    ) {
        for (id, pages) in loads {
            if let (Some(broker), Some(report)) = (self.brokers.get_mut(id), pages.first()) {
                let signed = |bytes| i64::try_from(bytes).unwrap_or(i64::MAX);
                let percent =
                    |percent: u64| signed((report.disk_bytes / 100).saturating_mul(percent));
                broker.disk = (report.disk_bytes > 0).then(|| DiskRoom {
                    spare: signed(report.disk_free_bytes)
                        - percent(report.disk_warn_percent.into()),
                    reserve: percent(RESERVE_PERCENT),
                });
                let used = u128::from(report.disk_bytes.saturating_sub(report.disk_free_bytes));
                let used = (used * 100).checked_div(report.disk_bytes.into());
                broker.disk_percent = used.and_then(|used| u8::try_from(used).ok());
                broker
                    .copying
                    .record(*id, now, report.copied, Duration::ZERO);
            }
            for led in pages.iter().flat_map(|page| &page.led) {
                let traffic = self.traffic.entry(led.group).or_default();
                traffic
                    .written
                    .record(*id, now, led.written, times.smoothing);
                traffic
                    .delivered
                    .record(*id, now, led.delivered, times.smoothing);
                traffic
                    .copying
                    .record(*id, now, led.copied, 2 * times.round);
                traffic
                    .appending
                    .record(*id, now, led.written, 2 * times.round);
                traffic.copied = led.copied;
                traffic.reported = now;
            }
        }
        self.traffic
            .retain(|_, traffic| now.saturating_sub(traffic.reported) <= times.smoothing);
        self.departures
            .retain(|_, then| now.saturating_sub(*then) < times.rest);
    }

    /// Records all moves.
    pub(super) fn record_moves(&mut self, now: Duration, marks: Vec<(GroupId, MoveMark)>) {
        let mut before = std::mem::take(&mut self.moves);
        for (group, mark) in marks {
            let unchanged = before
                .remove(&group)
                .filter(|(old, _)| *old == mark && !mark.queued);
            self.moves.insert(group, unchanged.unwrap_or((mark, now)));
        }
    }

    /// Since when a move has made no progress.
    pub(super) fn unchanged_since(&self, group: GroupId) -> Option<Duration> {
        self.moves.get(&group).map(|(_, since)| *since)
    }

    pub(super) fn record_steps(&mut self, now: Duration, steps: &[AutomaticStep]) {
        for step in steps {
            let group = step.partition.group;
            // A lost broker that returns is filled again at once.
            if step.reason == MoveReason::CANCELLED {
                self.departures.retain(|(other, ..), _| *other != group);
            } else if step.reason != MoveReason::REPAIR {
                let leads = step.reason == MoveReason::LEADERS;
                self.departures.insert((group, leads, step.from), now);
            }
        }
    }

    /// The brokers from which a replica, or the leadership, was taken recently.
    pub(super) fn departed(&self, group: GroupId, leads: bool) -> impl Iterator<Item = BrokerId> {
        let all = (group, leads, BrokerId::new(0))..=(group, leads, BrokerId::new(u16::MAX));
        self.departures.range(all).map(|((.., broker), _)| *broker)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: BrokerId = BrokerId::new(1);
    const SMOOTHING: Duration = Duration::from_secs(180);

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn rate_ignores_noise_and_changes_of_the_leader() {
        let mut rate = SmoothedRate::default();
        let mut count = 0;
        for round in 0..100 {
            count += if round % 2 == 0 { 2_500 } else { 7_500 };
            rate.record(ONE, seconds(5 * round), count, SMOOTHING);
        }
        rate.record(BrokerId::new(2), seconds(500), u64::MAX, SMOOTHING);
        rate.record(BrokerId::new(2), seconds(505), 7, SMOOTHING);
        assert!((980.0..1_020.0).contains(&rate.per_second), "{rate:?}");
    }

    #[test]
    fn restart_between_two_rounds_is_noticed() {
        let mut seen = Observations::default();
        let mut record = |now, uptime: Option<u64>| {
            seen.record_brokers(seconds(now), &[(ONE, uptime.map(seconds))].into());
            seen.brokers[&ONE].since.as_secs()
        };
        assert_eq!(record(100, Some(90)), 100);
        assert_eq!(record(200, Some(190)), 100);
        assert_eq!(record(205, Some(2)), 203);
        assert_eq!(record(210, None), 210);
        assert_eq!(record(215, None), 210);
    }

    #[test]
    fn move_stalls_only_while_it_may_run_and_copies_nothing() {
        let (mut seen, group) = (Observations::default(), GroupId::new(1));
        let mut record = |now, queued, copied| {
            let plan = Vec::new();
            seen.record_moves(
                seconds(now),
                vec![(
                    group,
                    MoveMark {
                        plan,
                        queued,
                        copied,
                    },
                )],
            );
            seen.unchanged_since(group).unwrap().as_secs()
        };
        assert_eq!([record(1, true, 0), record(2, true, 0)], [1, 2]);
        assert_eq!([record(3, false, 0), record(4, false, 0)], [3, 3]);
        assert_eq!([record(5, false, 9), record(6, false, 9)], [5, 5]);
        // The fourth copy is no progress, also while the size of the partition changes.
        let outrun = [(7, 300, 100), (8, 301, 100), (9, 900, 120)];
        let since =
            outrun.map(|(now, copied, bytes)| record(now, false, useful_bytes(copied, bytes)));
        assert_eq!(since, [7, 8, 8]);
    }
}
