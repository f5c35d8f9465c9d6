//! Estimates the base latency of a stream's acks (their latency without queueing), and detects acks
//! that are much slower. No clock: time is an argument.
//!
//! A stream that starts while a heavy identity is publishing sees only full queues, and would
//! mistake their latency for its base. So for its first seconds it assumes at most the base that
//! earlier streams on this broker have measured. If that is too low, heavy identities are paced
//! needlessly for those seconds, and the broker remembers the higher base.

use std::time::Duration;

use parking_lot::Mutex;

/// The latency of larger batches depends on their size.
const SAMPLE_BYTES_MAX: u64 = 32 << 10;
/// A base is the median of this many acks in a row.
const SAMPLES: usize = 5;
/// Differences below this are scheduler noise.
const NOISE: Duration = Duration::from_micros(200);
/// A stream forgets a base after one to two such periods, because replicas move.
const BASE_PERIOD: Duration = Duration::from_secs(300);
/// After this much steady traffic a stream relies on its own base. Pacing empties the queues within
/// this time.
const PROBE_TIME: Duration = Duration::from_secs(5);
/// If pacing has not made one ack fast in this time, the stream's partition is slow by itself. The
/// stream then measures a new base, so that other identities are not paced for nothing.
const FUTILE_AFTER: Duration = Duration::from_secs(10);
/// Acks that are further apart do not count as steady traffic.
const GAP_MAX: Duration = Duration::from_millis(400);
/// The base that a broker assumes until a stream has measured a higher one.
const ASSUMED_BASE: Duration = Duration::from_millis(1);
/// For how long a broker remembers a higher base.
const KNOWN_FOR: Duration = Duration::from_secs(1_800);

/// The highest base that a stream of this broker has found lately.
#[derive(Debug, Default)]
pub(super) struct KnownBase {
    highest: Duration,
    until: Duration,
}

impl KnownBase {
    fn get(&self, now: Duration) -> Duration {
        if now < self.until {
            self.highest
        } else {
            ASSUMED_BASE
        }
    }

    fn add(&mut self, now: Duration, base: Duration) {
        if base > self.get(now) {
            self.highest = base;
            self.until = now + KNOWN_FOR;
        }
    }
}

/// The base of one stream: the lowest median of consecutive acks.
#[derive(Debug, Default)]
pub(super) struct BaseLatency {
    samples: [Duration; SAMPLES],
    count: usize,
    /// The lowest median of this period and of the one before.
    lowest: [Option<Duration>; 2],
    period_end: Duration,
    /// The time of steady traffic so far, up to `PROBE_TIME`.
    probed: Duration,
    last_ack: Duration,
    /// Since when every ack has been slow.
    slow_since: Option<Duration>,
}

impl BaseLatency {
    /// Adds an ack. Returns whether it was much slower than the base; `None` if it is not a usable
    /// sample.
    pub(super) fn is_slow(
        &mut self,
        now: Duration,
        bytes: u64,
        took: Duration,
        known: &Mutex<KnownBase>,
    ) -> Option<bool> {
        if bytes > SAMPLE_BYTES_MAX {
            return None;
        }
        let mut base = self.add(now, took)?;
        if self.probed < PROBE_TIME {
            let gap = now.saturating_sub(std::mem::replace(&mut self.last_ack, now));
            self.probed += if gap <= GAP_MAX { gap } else { Duration::ZERO };
            let mut known = known.lock();
            if self.probed >= PROBE_TIME {
                known.add(now, base);
            }
            base = base.min(known.get(now));
        }

        let is_slow = took > base * 2 + NOISE;
        self.slow_since = is_slow.then(|| self.slow_since.unwrap_or(now));
        if self
            .slow_since
            .take_if(|since| now >= *since + FUTILE_AFTER)
            .is_some()
        {
            self.lowest = [None; 2];
        }
        Some(is_slow)
    }

    fn add(&mut self, now: Duration, took: Duration) -> Option<Duration> {
        self.samples[self.count] = took;
        self.count = (self.count + 1) % SAMPLES;
        if self.count == 0 {
            self.samples.sort_unstable();
            let [_, _, median, ..] = self.samples;
            if now >= self.period_end {
                self.lowest = [None, self.lowest[0]];
                self.period_end = now + BASE_PERIOD;
            }
            self.lowest[0] = Some(self.lowest[0].map_or(median, |lowest| lowest.min(median)));
        }
        self.lowest.into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The clock and the known base of a broker.
    #[derive(Default)]
    struct Broker {
        now: Duration,
        known: Mutex<KnownBase>,
    }

    impl Broker {
        /// How many of the acks of these seconds are slow, at ten per second.
        fn slow(&mut self, stream: &mut BaseLatency, seconds: u32, latency_ms: u64) -> usize {
            let took = Duration::from_millis(latency_ms);
            let acks = (0..seconds * 10).filter(|_| {
                self.now += Duration::from_millis(100);
                stream.is_slow(self.now, 1_000, took, &self.known) == Some(true)
            });
            acks.count()
        }
    }

    #[test]
    fn ack_is_slow_far_above_the_base_of_its_stream() {
        let mut broker = Broker::default();
        let mut stream = BaseLatency::default();
        broker.slow(&mut stream, 10, 10);
        assert_eq!(broker.slow(&mut stream, 10, 20), 0);
        assert_eq!(broker.slow(&mut stream, 9, 21), 90);
        let mut is_slow = |bytes| stream.is_slow(broker.now, bytes, BASE_PERIOD, &broker.known);
        assert_eq!(is_slow(SAMPLE_BYTES_MAX), Some(true));
        assert_eq!(is_slow(SAMPLE_BYTES_MAX + 1), None);
    }

    #[test]
    fn stream_that_begins_under_load_is_slow() {
        let mut broker = Broker::default();
        broker.slow(&mut BaseLatency::default(), 10, 5);
        assert_eq!(broker.slow(&mut BaseLatency::default(), 2, 500), 16);
    }

    #[test]
    fn distant_replicas_are_taken_for_load_only_once() {
        let mut broker = Broker::default();
        assert_eq!(broker.slow(&mut BaseLatency::default(), 60, 80), 50);
        assert_eq!(broker.slow(&mut BaseLatency::default(), 60, 80), 0);
        broker.now += KNOWN_FOR;
        assert_eq!(broker.slow(&mut BaseLatency::default(), 60, 80), 50);
    }

    #[test]
    fn base_follows_a_lasting_change_of_the_latency() {
        let mut broker = Broker::default();
        let mut stream = BaseLatency::default();
        broker.slow(&mut stream, 10, 1);

        // Pacing helps now and then, so the base holds until its periods end.
        for _ in 0..58 {
            assert_eq!(broker.slow(&mut stream, 9, 50), 90);
            broker.slow(&mut stream, 1, 2);
        }
        broker.slow(&mut stream, 20, 2);
        assert_eq!(broker.slow(&mut stream, 5, 4), 0);
    }

    #[test]
    fn stream_that_pacing_does_not_help_gets_a_new_base() {
        let mut broker = Broker::default();
        let mut stream = BaseLatency::default();
        broker.slow(&mut stream, 10, 1);

        assert_eq!(broker.slow(&mut stream, 11, 50), 101);
        assert_eq!(broker.slow(&mut stream, 10, 50), 0);
    }
}
