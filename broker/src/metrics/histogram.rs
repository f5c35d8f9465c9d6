//! Lock-free histograms: a measurement costs two atomic additions.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use quorate_protocol::internal::micros;

/// Upper bounds of the bins for durations, in microseconds.
const TIMES: [u64; 18] = [
    50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000,
    1_000_000, 2_000_000, 5_000_000, 10_000_000, 30_000_000,
];
const MICROS_PER_SECOND: f64 = 1e6;
/// Upper bounds of the bins for counts.
const COUNTS: [u64; 11] = [
    1, 4, 16, 64, 256, 1_024, 4_096, 16_384, 65_536, 262_144, 1_048_576,
];

/// The distribution of one kind of measurement.
#[derive(Clone, Debug)]
pub struct Histogram(Arc<Bins>);

#[derive(Debug)]
struct Bins {
    /// Inclusive upper bounds, in the unit of the measurements.
    ends: &'static [u64],
    /// How many of these units make one exported unit.
    unit: f64,
    /// One more than `ends`: the last bin has no upper bound.
    counts: Box<[AtomicU64]>,
    sum: AtomicU64,
}

impl Histogram {
    /// A histogram of durations, exported in seconds.
    #[must_use]
    pub fn of_times() -> Self {
        Self::new(&TIMES, MICROS_PER_SECOND)
    }

    /// A histogram of counts.
    #[must_use]
    pub fn of_counts() -> Self {
        Self::new(&COUNTS, 1.0)
    }

    fn new(ends: &'static [u64], unit: f64) -> Self {
        let counts = (0..=ends.len()).map(|_| AtomicU64::new(0)).collect();
        let sum = AtomicU64::new(0);
        Self(Arc::new(Bins {
            ends,
            unit,
            counts,
            sum,
        }))
    }

    /// Adds a duration.
    pub fn observe_duration(&self, time: Duration) {
        self.observe(micros(time));
    }

    /// Adds a count, or a duration in microseconds.
    pub fn observe(&self, size: u64) {
        let bin = self.0.ends.partition_point(|end| *end < size);
        if let Some(count) = self.0.counts.get(bin) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        self.0.sum.fetch_add(size, Ordering::Relaxed);
    }

    /// For each bin its upper bound, in microseconds or as a count, and the number of measurements
    /// up to that bound. The last bound is `u64::MAX`.
    pub fn totals(&self) -> impl Iterator<Item = (u64, u64)> {
        let ends = self.0.ends.iter().copied().chain([u64::MAX]);
        let mut total = 0_u64;
        ends.zip(&self.0.counts).map(move |(end, count)| {
            total = total.saturating_add(count.load(Ordering::Relaxed));
            (end, total)
        })
    }

    /// The number of measurements.
    #[must_use]
    pub fn count(&self) -> u64 {
        let counts = self.0.counts.iter();
        counts.map(|count| count.load(Ordering::Relaxed)).sum()
    }
}

impl EncodeMetric for Histogram {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let Bins {
            ends, unit, counts, ..
        } = &*self.0;
        let ends = ends.iter().map(|end| float(*end) / unit);
        let counts = counts.iter().map(|count| count.load(Ordering::Relaxed));
        let bins: Vec<_> = ends.chain([f64::INFINITY]).zip(counts).collect();
        // The format requires that the count is the sum of the bins, which others may be changing.
        let count = bins.iter().map(|(_, count)| count).sum();
        let sum = float(self.0.sum.load(Ordering::Relaxed)) / unit;
        encoder.encode_histogram::<NoLabelSet>(sum, count, &bins, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

/// A count as the nearest floating-point number.
#[must_use]
pub const fn float(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measurement_is_counted_in_the_first_bin_with_its_bound() {
        let times = Histogram::of_times();
        for micros in [0, 50, 51, 30_000_000, 30_000_001, u64::MAX / 2] {
            times.observe(micros);
        }
        times.observe_duration(Duration::from_micros(100));
        let counts: Vec<_> = times.0.counts.iter().collect();
        let at = |bin: usize| counts[bin].load(Ordering::Relaxed);
        assert_eq!((at(0), at(1), at(17), at(18)), (2, 2, 1, 2));
        assert_eq!(times.count(), 7);
        let totals: Vec<_> = times.totals().collect();
        assert_eq!((totals[0], totals[18]), ((50, 2), (u64::MAX, 7)));
    }
}
