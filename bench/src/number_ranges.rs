//! Sets of message numbers, stored as ranges. Numbers arrive mostly in order, so a set of any size has few ranges.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Ascending half-open ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct NumberRanges(Vec<(u64, u64)>);

impl NumberRanges {
    /// All numbers below `count`.
    pub(crate) fn below(count: u64) -> Self {
        Self((count > 0).then_some((0, count)).into_iter().collect())
    }

    /// The number of elements.
    pub(crate) fn count(&self) -> u64 {
        self.0.iter().map(|(start, end)| end - start).sum()
    }

    /// The elements that are not in `others`.
    pub(crate) fn without(&self, others: &Self) -> Self {
        let mut left = Vec::new();
        let mut others = others.0.iter().copied().peekable();
        for &(mut start, end) in &self.0 {
            while let Some(&(from, to)) = others.peek() {
                if from >= end {
                    break;
                }
                if from > start {
                    left.push((start, from));
                }
                start = start.max(to);
                if to > end {
                    break;
                }
                others.next();
            }
            if start < end {
                left.push((start, end));
            }
        }
        Self(left)
    }
}

/// A set to which numbers are added. Adding the successor of the last number takes two comparisons.
#[derive(Debug, Default)]
pub(crate) struct NumberSet {
    /// The range that is growing; it is not in `rest`.
    now: Range<u64>,
    /// The start of the next range of `rest` above `now`.
    limit: u64,
    rest: BTreeMap<u64, u64>,
    count: u64,
}

impl NumberSet {
    /// Adds a number; returns false if the set contained it.
    #[inline]
    pub(crate) fn insert(&mut self, number: u64) -> bool {
        if number == self.now.end && number < self.limit {
            self.now.end += 1;
            self.count += 1;
            return true;
        }
        self.insert_elsewhere(number)
    }

    /// The number of elements.
    pub(crate) const fn count(&self) -> u64 {
        self.count
    }

    /// The elements as ranges.
    pub(crate) fn runs(&self) -> NumberRanges {
        let mut runs: Vec<(u64, u64)> = Vec::with_capacity(self.rest.len() + 1);
        let now = (!self.now.is_empty()).then_some((self.now.start, self.now.end));
        let mut all: Vec<_> = self
            .rest
            .iter()
            .map(|(start, end)| (*start, *end))
            .collect();
        all.extend(now);
        all.sort_unstable();
        for (start, end) in all {
            match runs.last_mut() {
                Some((_, last)) if *last == start => *last = end,
                _ => runs.push((start, end)),
            }
        }
        NumberRanges(runs)
    }

    #[cold]
    fn insert_elsewhere(&mut self, number: u64) -> bool {
        if self.now.contains(&number) {
            return false;
        }
        self.store_current();
        let before = self
            .rest
            .range(..=number)
            .next_back()
            .map(|(start, end)| (*start, *end));
        self.now = match before {
            Some((start, end)) if number < end => {
                self.rest.remove(&start);
                self.now = start..end;
                self.limit = self.next_start(end);
                return false;
            }
            Some((start, end)) if number == end => {
                self.rest.remove(&start);
                start..number + 1
            }
            _ => number..number + 1,
        };
        self.limit = self.next_start(number + 1);
        self.count += 1;
        true
    }

    fn next_start(&self, from: u64) -> u64 {
        let next = self.rest.range(from..).next();
        next.map_or(u64::MAX, |(start, _)| *start)
    }

    /// Moves the growing range to `rest`, and merges it with the range that it touches.
    fn store_current(&mut self) {
        if self.now.is_empty() {
            return;
        }
        let end = self.rest.remove(&self.now.end).unwrap_or(self.now.end);
        self.rest.insert(self.now.start, end);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// A fixed sequence that jumps, repeats and goes back.
    fn numbers() -> Vec<u64> {
        let mut state = 7_u64;
        let mut numbers = Vec::new();
        for _ in 0..400 {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let start = (state >> 33) % 300;
            numbers.extend(start..start + (state >> 60));
        }
        numbers
    }

    #[test]
    fn number_set_equals_a_btree_set() {
        let (mut collector, mut set) = (NumberSet::default(), BTreeSet::new());
        for number in numbers() {
            assert_eq!(collector.insert(number), set.insert(number), "{number}");
            assert_eq!(collector.count(), set.len() as u64);
        }
        let listed: Vec<_> = collector
            .runs()
            .0
            .iter()
            .flat_map(|(a, b)| *a..*b)
            .collect();
        assert_eq!(listed, Vec::from_iter(set));
    }

    #[test]
    fn touching_ranges_are_merged() {
        let mut collector = NumberSet::default();
        for number in (0..10).chain(20..30).chain(10..20) {
            assert!(collector.insert(number));
        }
        assert_eq!(collector.runs(), NumberRanges::below(30));
    }

    #[test]
    fn difference_equals_that_of_a_btree_set() {
        let half = |skip: usize| {
            let mut collector = NumberSet::default();
            for number in numbers().into_iter().skip(skip).step_by(3) {
                collector.insert(number);
            }
            collector.runs()
        };
        let (left, right) = (half(0), half(1));
        let set = |runs: &NumberRanges| -> BTreeSet<u64> {
            runs.0
                .iter()
                .flat_map(|(start, end)| *start..*end)
                .collect()
        };
        let difference = left.without(&right);
        assert_eq!(set(&difference), &set(&left) - &set(&right));
        assert_eq!(difference.count(), set(&difference).len() as u64);
        assert_eq!(
            NumberRanges::below(5).without(&NumberRanges::default()),
            NumberRanges::below(5)
        );
        assert_eq!(
            NumberRanges::below(5).without(&NumberRanges::below(9)),
            NumberRanges::default()
        );
    }
}
