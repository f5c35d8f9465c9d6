//! How many leased records the link from a broker carries. No clock.
//!
//! The answers to heartbeats follow the leases on the same stream, so a member that demanded more
//! than its link carries in a part of the session timeout would lose its session.

use std::time::Duration;

/// The records of the newest leases, and the time from their first bytes to their last.
#[derive(Debug, Default)]
pub(crate) struct TransferRate {
    /// In thousandths, so that scaling does not round a few records away.
    records: u128,
    time: Duration,
    period: Duration,
}

impl TransferRate {
    /// Adds a lease, and forgets the transfers before the last `period`.
    pub(crate) fn add(&mut self, records: u64, took: Duration, period: Duration) {
        let kept = period.saturating_sub(took);
        if kept.is_zero() || self.time > kept {
            self.records = self.records * kept.as_nanos() / self.time.as_nanos().max(1);
            self.time = kept;
        }
        self.records += u128::from(records) * 1_000;
        self.time += took;
        self.period = period;
    }

    /// How many records arrive within the period, and at least one.
    pub(crate) fn records_max(&self) -> usize {
        // A shorter measurement says little about the link.
        if self.time <= self.period / 4 {
            return usize::MAX;
        }
        let records = self.records * self.period.as_nanos() / self.time.as_nanos() / 1_000;
        usize::try_from(records).unwrap_or(usize::MAX).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(1);

    #[test]
    fn demand_follows_the_rate_of_the_link() {
        let mut rate = TransferRate::default();
        rate.add(100_000, PERIOD / 100, PERIOD);
        assert_eq!(rate.records_max(), usize::MAX);
        rate.add(40, PERIOD * 2, PERIOD);
        assert_eq!(rate.records_max(), 20);
        (0..100).for_each(|_| rate.add(2, PERIOD / 10, PERIOD));
        assert_eq!(rate.records_max(), 20);
        rate.add(20, Duration::ZERO, PERIOD);
        assert_eq!(rate.records_max(), 40);
        rate.add(0, PERIOD * 8, PERIOD);
        assert_eq!(rate.records_max(), 1);
    }
}
