//! Latency distributions in microseconds: 1 µs to 60 s, with three significant digits.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Deserializer, Serializer, V2DeflateSerializer};

use crate::error::BenchError;
use crate::schema::Latency;

const LOWEST_US: u64 = 1;
const HIGHEST_US: u64 = 60_000_000;
const DIGITS: u8 = 3;
const NS_PER_US: u64 = 1_000;

/// A distribution of latencies.
#[derive(Clone, Debug)]
pub(crate) struct Latencies {
    histogram: Histogram<u64>,
}

impl Latencies {
    pub(crate) fn new() -> Result<Self, BenchError> {
        let histogram = Histogram::new_with_bounds(LOWEST_US, HIGHEST_US, DIGITS)
            .map_err(|error| BenchError::Histogram(error.to_string()))?;
        Ok(Self { histogram })
    }

    /// Adds `count` latencies of `micros` each. A latency above 60 s counts as 60 s.
    #[inline]
    pub(crate) fn record(&mut self, micros: u64, count: u64) {
        let micros = micros.max(LOWEST_US);
        self.histogram.saturating_record_n(micros, count);
    }

    pub(crate) fn quantile_us(&self, quantile: f64) -> u64 {
        self.histogram.value_at_quantile(quantile)
    }

    pub(crate) fn max_us(&self) -> u64 {
        self.histogram.max()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.histogram.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.histogram.reset();
    }

    /// The underlying histogram, for the formats that other tools read.
    pub(crate) const fn histogram(&self) -> &Histogram<u64> {
        &self.histogram
    }

    /// The same distribution with values in nanoseconds.
    pub(crate) fn in_nanoseconds(&self) -> Result<Histogram<u64>, BenchError> {
        let lowest = LOWEST_US * NS_PER_US;
        let highest = HIGHEST_US * NS_PER_US;
        let mut scaled = Histogram::new_with_bounds(lowest, highest, DIGITS)
            .map_err(|error| BenchError::Histogram(error.to_string()))?;
        for step in self.histogram.iter_recorded() {
            let nanos = step.value_iterated_to() * NS_PER_US;
            scaled.saturating_record_n(nanos, step.count_since_last_iteration());
        }
        Ok(scaled)
    }

    /// The deflated V2 encoding of HdrHistogram as base64; empty if the distribution is.
    pub(crate) fn encode(&self) -> Result<String, BenchError> {
        if self.is_empty() {
            return Ok(String::new());
        }
        let mut encoded = Vec::new();
        V2DeflateSerializer::new()
            .serialize(&self.histogram, &mut encoded)
            .map_err(|error| BenchError::Histogram(error.to_string()))?;
        Ok(BASE64_STANDARD.encode(&encoded))
    }

    /// Adds all values of another distribution.
    pub(crate) fn add(&mut self, other: &Self) -> Result<(), BenchError> {
        self.histogram
            .add(&other.histogram)
            .map_err(|error| BenchError::Histogram(error.to_string()))
    }

    /// Adds all values of a distribution that was [encoded](Self::encode).
    pub(crate) fn add_encoded(&mut self, text: &str) -> Result<(), BenchError> {
        if text.is_empty() {
            return Ok(());
        }
        let failed = |error: String| BenchError::Histogram(error);
        let bytes = BASE64_STANDARD
            .decode(text)
            .map_err(|error| failed(error.to_string()))?;
        let other: Histogram<u64> = Deserializer::new()
            .deserialize(&mut bytes.as_slice())
            .map_err(|error| failed(error.to_string()))?;
        self.histogram
            .add(&other)
            .map_err(|error| failed(error.to_string()))
    }

    /// The percentiles for the report; `None` if the distribution is empty.
    pub(crate) fn summary(&self) -> Result<Option<Latency>, BenchError> {
        if self.is_empty() {
            return Ok(None);
        }
        Ok(Some(Latency {
            min: self.histogram.min(),
            mean: self.histogram.mean(),
            p50: self.quantile_us(0.5),
            p90: self.quantile_us(0.9),
            p99: self.quantile_us(0.99),
            p99_9: self.quantile_us(0.999),
            p99_99: self.quantile_us(0.9999),
            max: self.max_us(),
            hdr: self.encode()?,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_cover_all_recorded_values() {
        let mut latencies = Latencies::new().unwrap();
        (1..=1000).for_each(|ms| latencies.record(ms * 1000, 1));
        let summary = latencies.summary().unwrap().unwrap();
        assert!(
            (499_000..=502_000).contains(&summary.p50),
            "{}",
            summary.p50
        );
        assert!(summary.max >= 1_000_000);
        assert!(summary.hdr.starts_with("HISTF"), "{}", &summary.hdr[..8]);
    }

    #[test]
    fn nanoseconds_keep_counts_and_values() {
        let mut latencies = Latencies::new().unwrap();
        latencies.record(100, 60);
        latencies.record(2_000_000, 40);
        let scaled = latencies.in_nanoseconds().unwrap();
        assert_eq!(scaled.len(), 100);
        assert!(scaled.equivalent(scaled.value_at_quantile(0.5), 100_000));
        assert!(scaled.max().abs_diff(2_000_000_000) < 3_000_000);
    }

    #[test]
    fn encoded_distributions_of_two_processes_add_up() {
        let (mut left, mut right) = (Latencies::new().unwrap(), Latencies::new().unwrap());
        left.record(100, 60);
        right.record(90_000_000, 40);
        let mut both = Latencies::new().unwrap();
        assert!(both.summary().unwrap().is_none());
        for part in [&left, &right, &Latencies::new().unwrap()] {
            both.add_encoded(&part.encode().unwrap()).unwrap();
        }
        assert_eq!(both.histogram().len(), 100);
        assert_eq!(both.quantile_us(0.6), 100);
        assert!(both.quantile_us(0.61) >= HIGHEST_US);
        assert!(both.add_encoded("nonsense").is_err());
    }
}
