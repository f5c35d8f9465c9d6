//! Tracks the records of one partition that members may have been handling when they crashed.
//!
//! A crash counts as a failed attempt only for a record that the member had announced as the only
//! one in progress. Without an announcement, every record that it may have held becomes a suspect:
//! the next member announces each suspect, and after a second crash handles them one at a time.

use quorate_protocol::{Bounded, Offset, RangeSet, Suspects, offset_runs};

/// How long a member may pause its application for the suspects of one crash, in milliseconds. Each
/// further crash multiplies it by four, so that slow handlers are covered too.
const WAIT_MS: u32 = 1_000;
/// Maximum crashes counted per record, which caps the wait at 68 minutes.
const CRASHES_MAX: usize = 7;
/// Maximum ranges in a Suspects frame. Later records are announced after the next crash.
const RANGES_MAX: usize = 4_096;

/// Counts the crashes that each record was involved in.
#[derive(Debug, Default)]
pub(crate) struct Crashes {
    /// At index `n`, the records of more than `n` crashes.
    by_count: [RangeSet; CRASHES_MAX],
}

impl Crashes {
    /// Counts a crash for each of the records that the crashed member may have held.
    pub(crate) fn add(&mut self, mut records: RangeSet) {
        for known in &mut self.by_count {
            let again = common(known, &records);
            known.extend(std::mem::replace(&mut records, again));
        }
    }

    /// Makes a record one of [`Self::alone`].
    pub(crate) fn isolate(&mut self, offset: Offset) {
        while !self.alone().contains(offset) {
            self.add(RangeSet::from_iter([(offset, offset.next())]));
        }
    }

    /// Forgets a range of settled records.
    pub(crate) fn forget(&mut self, start: Offset, end: Offset) {
        for known in self.by_count.iter_mut().take_while(|set| !set.is_empty()) {
            known.remove(start, end);
        }
    }

    /// The records of at least one crash.
    pub(crate) const fn suspects(&self) -> &RangeSet {
        &self.by_count[0]
    }

    /// The suspects of two or more crashes, which must be handled one at a time.
    pub(crate) const fn alone(&self) -> &RangeSet {
        &self.by_count[1]
    }

    /// The Suspects frames to send to a member before it gets these records.
    pub(crate) fn notices(&self, records: &RangeSet) -> Vec<Suspects> {
        let counts = self
            .by_count
            .iter()
            .take_while(|set| !set.is_empty())
            .map(|known| common(known, records));
        let counts: Vec<RangeSet> = counts.take_while(|set| !set.is_empty()).collect();
        let wait_ms = counts.iter().skip(1).fold(WAIT_MS, |wait, _| wait * 4);
        let notices = counts.iter().zip([false, true]).map(|(records, alone)| {
            let from = records.first().expect("the empty sets were left out");
            Suspects {
                from,
                records: Bounded::clipped(offset_runs(from, records.iter(), RANGES_MAX)),
                alone,
                wait_ms,
            }
        });
        notices.collect()
    }
}

fn common(one: &RangeSet, other: &RangeSet) -> RangeSet {
    let ranges = other.iter().flat_map(|(from, to)| one.within(from, to));
    ranges.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(from: u64, to: u64) -> RangeSet {
        RangeSet::from_iter([(Offset::new(from), Offset::new(to))])
    }

    #[test]
    fn records_of_two_crashes_come_alone() {
        let mut crashes = Crashes::default();
        crashes.add(set(0, 10));
        assert!(crashes.alone().is_empty());
        crashes.add(set(5, 20));
        assert_eq!(crashes.alone(), &set(5, 10));
        let notices = crashes.notices(&set(8, 30));
        let assigned = notices
            .iter()
            .map(|notice| (notice.records[0].1, notice.alone, notice.wait_ms));
        assert_eq!(
            assigned.collect::<Vec<_>>(),
            [(12, false, 4_000), (2, true, 4_000)]
        );
        crashes.forget(Offset::ZERO, Offset::new(20));
        assert!(crashes.notices(&set(0, 30)).is_empty());
    }

    #[test]
    fn wait_and_ranges_stop_growing_at_their_limits() {
        let scattered = (0..5_000).map(|at| (Offset::new(at * 2), Offset::new(at * 2 + 1)));
        let (mut crashes, scattered) = (Crashes::default(), scattered.collect::<RangeSet>());
        (0..=CRASHES_MAX).for_each(|_| crashes.add(scattered.clone()));
        let notice = &crashes.notices(&scattered)[0];
        assert_eq!(
            (notice.wait_ms, notice.records.len()),
            (4_096_000, RANGES_MAX)
        );
    }
}
