//! When the running records of a work queue partition were leased.

use std::time::Duration;

use quorate_protocol::{Offset, RangeSet};

/// Leases within this time share one entry.
const RESOLUTION: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct LeaseTimes {
    /// Counts for the records that an earlier leader has leased.
    pub(super) loaded: Duration,
    /// In the order of time. A record may also be in entries before that of its last lease.
    entries: Vec<(Duration, RangeSet)>,
}

impl LeaseTimes {
    pub(super) const fn new(loaded: Duration) -> Self {
        Self {
            loaded,
            entries: Vec::new(),
        }
    }

    /// Adds records to the newest entry. Returns false, without effect, if that is too old.
    pub(super) fn try_add(&mut self, now: Duration, records: &RangeSet) -> bool {
        let newest = self
            .entries
            .last_mut()
            .filter(|(since, _)| now < *since + RESOLUTION);
        let Some((_, leased)) = newest else {
            return false;
        };

        records
            .iter()
            .for_each(|(from, to)| leased.insert(from, to));
        true
    }

    /// Begins an entry, and keeps only the last lease of each record that is `running`.
    pub(super) fn add_entry(&mut self, now: Duration, records: &RangeSet, mut running: RangeSet) {
        self.entries.push((now, records.clone()));

        for (_, leased) in self.entries.iter_mut().rev() {
            *leased = leased
                .iter()
                .flat_map(|(from, to)| running.remove(from, to))
                .collect();
        }
        self.entries.retain(|(_, leased)| !leased.is_empty());
    }

    pub(super) fn of(&self, offset: Offset) -> Duration {
        let last = self
            .entries
            .iter()
            .rfind(|(_, leased)| leased.contains(offset));
        last.map_or(self.loaded, |(since, _)| *since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_job_keeps_its_time_beside_a_retried_one() {
        let [long, retried, claimed] = [0, 1, 2].map(Offset::new);
        let both = RangeSet::from_iter([(long, claimed)]);
        let again = RangeSet::from_iter([(retried, claimed)]);
        let mut times = LeaseTimes::new(Duration::ZERO);
        times.add_entry(RESOLUTION, &both, both.clone());

        for now in (2..=9).map(|step| RESOLUTION * step) {
            assert!(!times.try_add(now, &again));
            times.add_entry(now, &again, both.clone());
        }

        assert_eq!(times.of(long), RESOLUTION);
        assert_eq!(times.of(retried), RESOLUTION * 9);
        assert_eq!(times.of(claimed), Duration::ZERO);
        assert_eq!(times.entries.len(), 2);
    }
}
