//! Detects when a low-traffic identity is being delayed, and chooses the rate limit for heavy
//! identities. No clock: time is an argument.
//!
//! The signal is ack latency, because it includes every queue that identities share: CPUs, the
//! connections between brokers, and the disks of all replicas.

use std::time::Duration;

/// Interval at which rates and latencies are evaluated.
pub(super) const INTERVAL: Duration = Duration::from_millis(100);
/// An identity below this rate on a broker is protected, in bytes per second.
const LIGHT_RATE_MAX: u64 = 1 << 20;
/// An identity above this rate on a broker may be paced.
const HEAVY_RATE_MIN: u64 = 4 << 20;
/// A paced identity keeps this fraction of its highest rate.
const KEPT_PART: u64 = 5;
/// Minimum number of acks for a verdict.
const SAMPLES: usize = 5;
/// Fewer than `SAMPLES` acks in this time do not count as steady traffic.
const SAMPLES_WITHIN: Duration = Duration::from_secs(2);

/// The traffic of one identity on this broker.
#[derive(Debug, Default)]
pub(super) struct IdentityLoad {
    interval_start: Duration,
    interval_bytes: u64,
    /// Acknowledged bytes per second, smoothed over a few intervals.
    rate: u64,
    /// Acknowledged bytes per second, smoothed over a few seconds, which a burst of acks hardly
    /// changes.
    lasting_rate: u64,
    /// The acks that were compared with their base latency since `acks_since`, and how many of them
    /// were slow.
    acks: usize,
    slow_acks: usize,
    acks_since: Duration,
    /// Another identity was delayed in this interval.
    delays_other: bool,
    pacing: Option<Pacing>,
}

#[derive(Debug, Clone, Copy)]
struct Pacing {
    limit: u64,
    /// The highest lasting rate since just before the pacing began.
    highest: u64,
    /// Intervals in a row in which no other identity was delayed.
    quiet: u64,
}

/// The result of one interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LoadVerdict {
    /// The identity has little traffic, and most of its acks were slow.
    pub(super) is_delayed: bool,
    /// The bytes per second that it may publish; 0: no limit.
    pub(super) limit: u64,
}

impl IdentityLoad {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            interval_start: now,
            acks_since: now,
            ..Self::default()
        }
    }

    /// Whether the identity has little traffic.
    pub(super) const fn is_light(&self) -> bool {
        self.rate <= LIGHT_RATE_MAX
    }

    /// Another identity is delayed, on any broker.
    pub(super) const fn note_other_delayed(&mut self) {
        self.delays_other = true;
    }

    /// Adds an acknowledged batch. Returns a verdict if an interval has ended.
    pub(super) fn add(
        &mut self,
        now: Duration,
        bytes: u64,
        took: Duration,
        is_slow: Option<bool>,
    ) -> Option<LoadVerdict> {
        self.interval_bytes = self.interval_bytes.saturating_add(bytes);
        self.acks += usize::from(is_slow.is_some());
        self.slow_acks += usize::from(is_slow == Some(true));
        let elapsed = now.saturating_sub(self.interval_start);
        (elapsed >= INTERVAL).then(|| self.end_interval(now, elapsed, took))
    }

    #[cold]
    fn end_interval(&mut self, now: Duration, elapsed: Duration, took: Duration) -> LoadVerdict {
        let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let bytes = std::mem::take(&mut self.interval_bytes);
        self.rate = smoothed(self.rate, 300, bytes, millis);
        self.lasting_rate = smoothed(self.lasting_rate, 2_000, bytes, millis);
        self.interval_start = now;
        let delays_other = std::mem::take(&mut self.delays_other);
        self.pacing = self.next_pacing(delays_other, took, millis);
        LoadVerdict {
            is_delayed: self.take_acks(now) && self.is_light(),
            limit: self.pacing.map_or(0, |pacing| pacing.limit),
        }
    }

    /// Whether most acks were slow, once there are enough of them.
    fn take_acks(&mut self, now: Duration) -> bool {
        let is_steady = now.saturating_sub(self.acks_since) <= SAMPLES_WITHIN;
        if is_steady && self.acks < SAMPLES {
            return false;
        }
        let is_slow = is_steady && self.slow_acks * 2 > self.acks;
        self.acks = 0;
        self.slow_acks = 0;
        self.acks_since = now;
        is_slow
    }

    /// The limit falls by 15 % in each interval with a delayed identity. Otherwise it rises, at an
    /// increasing rate.
    fn next_pacing(&self, delays_other: bool, took: Duration, millis: u64) -> Option<Pacing> {
        let begins = delays_other && self.rate >= HEAVY_RATE_MIN;
        let Pacing {
            limit,
            highest,
            quiet,
        } = self.pacing.or_else(|| {
            begins.then_some(Pacing {
                limit: self.rate,
                highest: 0,
                quiet: 0,
            })
        })?;
        let highest = highest.max(self.lasting_rate).max(HEAVY_RATE_MIN);
        let (limit, quiet) = if !delays_other {
            let quiet = quiet.saturating_add(millis / 100);
            (
                limit.saturating_add((limit / 200).saturating_mul(quiet)),
                quiet,
            )
        } else if took > INTERVAL {
            // Behind long queues the acks of the delayed identity come in bursts, and so do its
            // reports.
            (limit / 2, 0)
        } else {
            (limit / 100 * 85, 0)
        };
        let limit = limit.max(highest / KEPT_PART);
        (limit / 2 < highest.max(self.rate)).then_some(Pacing {
            limit,
            highest,
            quiet,
        })
    }
}

/// A rate with the bytes of the last `millis`. The earlier rate has the weight `memory_millis`.
const fn smoothed(rate: u64, memory_millis: u64, bytes: u64, millis: u64) -> u64 {
    let earlier = rate.saturating_mul(memory_millis);
    earlier.saturating_add(bytes.saturating_mul(1_000)) / millis.saturating_add(memory_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    const fn ms(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    /// An identity that publishes `rate`, or its limit if that is lower.
    struct Publisher {
        load: IdentityLoad,
        now: Duration,
        rate: u64,
        limit: u64,
        took: Duration,
    }

    impl Publisher {
        fn new(rate: u64) -> Self {
            let mut publisher = Self {
                load: IdentityLoad::new(ms(0)),
                now: ms(0),
                rate,
                limit: 0,
                took: INTERVAL,
            };
            publisher.run(500, false);
            publisher
        }

        /// Returns the limit after these intervals, in MiB/s.
        fn run(&mut self, intervals: u32, delays_other: bool) -> u64 {
            for _ in 0..intervals {
                if delays_other {
                    self.load.note_other_delayed();
                }
                self.now += INTERVAL;
                let limit = Some(self.limit).filter(|limit| *limit > 0);
                let bytes = limit.unwrap_or(self.rate).min(self.rate) / 10;
                self.limit = self
                    .load
                    .add(self.now, bytes, self.took, None)
                    .unwrap()
                    .limit;
            }
            self.limit.div_ceil(MIB)
        }
    }

    /// Whether an identity is ever found delayed whose acks come at this interval, `slow` of every
    /// ten slow.
    fn is_ever_delayed(bytes: u64, every: Duration, slow: u32) -> bool {
        let mut load = IdentityLoad::new(ms(0));
        let acks = (1..5_000).map(|ack| {
            load.add(
                every * ack,
                bytes,
                every,
                Some(ack > 2_000 && ack % 10 < slow),
            )
        });
        acks.flatten().any(|verdict| verdict.is_delayed)
    }

    #[test]
    fn identity_is_delayed_when_most_acks_are_slow() {
        assert!(is_ever_delayed(1_000, ms(10), 6));
        assert!(!is_ever_delayed(1_000, ms(10), 5));
    }

    #[test]
    fn heavy_or_rare_traffic_is_not_protected() {
        assert!(is_ever_delayed(1_040, ms(1), 10));
        assert!(!is_ever_delayed(1_060, ms(1), 10));
        assert!(is_ever_delayed(1_000, ms(400), 10));
        assert!(!is_ever_delayed(1_000, ms(401), 10));
    }

    #[test]
    fn heavy_identity_is_paced_only_while_another_is_delayed() {
        let mut heavy = Publisher::new(100 * MIB);
        assert_eq!(heavy.run(100, false), 0);
        assert_eq!(heavy.run(1, true), 85);
        assert_eq!(heavy.run(100, true), 100 / KEPT_PART);
        assert_eq!(heavy.run(50, false), 0);
    }

    #[test]
    fn limit_is_halved_behind_long_queues() {
        let mut heavy = Publisher::new(100 * MIB);
        heavy.took += ms(1);
        assert_eq!(heavy.run(1, true), 50);
    }

    #[test]
    fn moderate_identity_is_never_paced() {
        assert_eq!(Publisher::new(HEAVY_RATE_MIN - 1_000).run(100, true), 0);
        assert_ne!(Publisher::new(HEAVY_RATE_MIN + 1_000).run(100, true), 0);
    }
}
