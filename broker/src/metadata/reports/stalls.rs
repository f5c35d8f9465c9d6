//! Finds the other brokers whose replicas make no progress, as seen from this one. No I/O, no
//! clock: time is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::quantity::counted;
use quorate_protocol::{Alarm, BrokerId};

use crate::alarms::AlarmKind;

/// The lag of a broker is compared at this interval, which is longer than the largest batch takes
/// on a slow link.
const PERIOD: Duration = Duration::from_secs(8);
/// Periods in a row without a lower lag that raise the alarm. A stall that begins within a period
/// is then reported in less than 30 seconds.
const PERIODS_MAX: u32 = 2;

/// Why a broker is behind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Behind {
    /// This broker has no connection to it, for the given reason.
    Unreachable(String),
    /// Some of its voters are not in sync with their leaders on this broker.
    Replicas {
        count: usize,
        /// Their lags in log entries, added up.
        lag: u64,
        /// One of the partitions, and what its replica does.
        example: (String, &'static str),
    },
}

impl Behind {
    const fn lag(&self) -> u64 {
        match self {
            Self::Unreachable(_) => u64::MAX,
            Self::Replicas { lag, .. } => *lag,
        }
    }

    fn text(&self, own_id: BrokerId, broker: BrokerId) -> String {
        match self {
            Self::Unreachable(reason) => format!(
                "broker {own_id} cannot reach broker {broker}: start it, repair its network, or remove it from the cluster ({reason})"
            ),
            Self::Replicas {
                count,
                example: (partition, state),
                ..
            } => format!(
                "broker {broker} does not catch up with broker {own_id} in {}, such as {partition}, whose replica {state}: check its \
                 disk, its log, and the rate of its link",
                counted(*count, "partition")
            ),
        }
    }
}

/// One broker that is behind.
#[derive(Debug)]
struct Watched {
    period_began: Duration,
    lag_then: u64,
    periods_without_gain: u32,
}

/// The brokers that are behind.
#[derive(Debug, Default)]
pub(super) struct Stalls(BTreeMap<BrokerId, Watched>);

impl Stalls {
    /// Takes the brokers that are behind now, and returns the alarms about them.
    pub(super) fn update(
        &mut self,
        own_id: BrokerId,
        behind: &BTreeMap<BrokerId, Behind>,
        now: Duration,
    ) -> Vec<Alarm> {
        self.0.retain(|broker, _| behind.contains_key(broker));
        let stalled = behind.iter().filter(|(broker, behind)| {
            let lag = behind.lag();
            let watched = self.0.entry(**broker).or_insert(Watched {
                period_began: now,
                lag_then: lag,
                periods_without_gain: 0,
            });
            if now.saturating_sub(watched.period_began) >= PERIOD {
                let has_gained = lag < std::mem::replace(&mut watched.lag_then, lag);
                let periods = watched.periods_without_gain.saturating_add(1);
                watched.periods_without_gain = if has_gained { 0 } else { periods };
                watched.period_began = now;
            }
            watched.periods_without_gain >= PERIODS_MAX
        });
        stalled
            .map(|(broker, behind)| {
                AlarmKind::ReplicaStalled.of_broker(*broker, &behind.text(own_id, *broker))
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of the first minute in which broker 2 has the alarm.
    fn alarmed(behind_at: impl Fn(u64) -> Option<Behind>) -> Vec<u64> {
        let (mut stalls, broker) = (Stalls::default(), BrokerId::new(2));
        let has_alarm = |second: &u64| {
            let behind = behind_at(*second).map(|behind| (broker, behind));
            let now = Duration::from_secs(*second);
            let alarms = stalls.update(BrokerId::new(1), &behind.into_iter().collect(), now);
            alarms.iter().any(|alarm| alarm.broker == Some(broker))
        };
        (0..60).filter(has_alarm).collect()
    }

    fn lag(lag: u64) -> Option<Behind> {
        Some(Behind::Replicas {
            count: 1,
            lag,
            example: ("orders/0".to_owned(), "does not answer"),
        })
    }

    #[test]
    fn replica_that_catches_up_raises_no_alarm() {
        assert!(alarmed(|second| lag(100 - second)).is_empty());
        assert!(alarmed(|second| lag(5).filter(|_| second % 15 > 0)).is_empty());
    }

    #[test]
    fn stall_is_reported_within_30_seconds_until_it_ends() {
        assert_eq!(alarmed(|_| lag(0)).first(), Some(&16));
        assert_eq!(alarmed(lag).first(), Some(&16), "the lag grows");
        assert_eq!(alarmed(|second| lag(9 - second.min(9))).first(), Some(&32));
        let away = |second| (second < 40).then(|| Behind::Unreachable("no answer".to_owned()));
        assert_eq!(alarmed(away), Vec::from_iter(16..40));
    }
}
