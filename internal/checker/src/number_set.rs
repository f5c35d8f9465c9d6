//! Sets of message numbers. Numbers arrive mostly in order, so a set of any size has few ranges.

use std::ops::Range;

use quorate_protocol::{Offset, RangeSet};
use serde::{Deserialize, Serialize};

/// A [`RangeSet`] to which the successor of the last number is added with two comparisons. It is
/// serialized as its ranges.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Vec<(Offset, Offset)>", into = "Vec<(Offset, Offset)>")]
pub struct NumberSet {
    /// The last added numbers that follow each other. None of them is in `rest`.
    growing: Range<u64>,
    /// No number from the end of `growing` up to this one is in `rest`.
    limit: u64,
    rest: RangeSet,
}

impl NumberSet {
    /// All numbers below `count`.
    #[must_use]
    pub fn below(count: u64) -> Self {
        Self::of(RangeSet::from_iter([(Offset::ZERO, Offset::new(count))]))
    }

    /// Adds a number; returns false if the set contained it. `u64::MAX` always counts as contained,
    /// because ranges are half-open.
    #[inline]
    pub fn insert(&mut self, number: u64) -> bool {
        if number == self.growing.end && number < self.limit {
            self.growing.end += 1;
            return true;
        }
        self.insert_elsewhere(number)
    }

    /// The number of elements.
    #[must_use]
    pub const fn count(&self) -> u64 {
        self.rest.len() + (self.growing.end - self.growing.start)
    }

    /// The elements that are not in `others`.
    #[must_use]
    pub fn without(&self, others: &Self) -> Self {
        let mut left: RangeSet = self.ranges().collect();
        for (start, end) in others.ranges() {
            left.remove(start, end);
        }
        Self::of(left)
    }

    const fn of(rest: RangeSet) -> Self {
        let (growing, limit) = (0..0, 0);
        Self {
            growing,
            limit,
            rest,
        }
    }

    /// In no particular order; one may be empty.
    fn ranges(&self) -> impl Iterator<Item = (Offset, Offset)> + '_ {
        let Range { start, end } = self.growing;
        self.rest
            .iter()
            .chain([(Offset::new(start), Offset::new(end))])
    }

    #[cold]
    fn insert_elsewhere(&mut self, number: u64) -> bool {
        let Range { start, end } = self.growing;
        self.rest.insert(Offset::new(start), Offset::new(end));
        let after = number.saturating_add(1);
        if number == end {
            let next = self.rest.next_range(Offset::new(number));
            self.limit = next.map_or(u64::MAX, |(start, _)| start.get());
            self.growing = number..after.min(self.limit);
            return number < self.limit;
        }
        // Messages with keys mostly arrive out of sequence, so the limit is looked up only once a
        // successor follows.
        self.growing = after..after;
        self.limit = after;
        let before = self.rest.len();
        self.rest.insert(Offset::new(number), Offset::new(after));
        self.rest.len() > before
    }
}

impl From<Vec<(Offset, Offset)>> for NumberSet {
    fn from(ranges: Vec<(Offset, Offset)>) -> Self {
        Self::of(ranges.into_iter().collect())
    }
}

impl From<NumberSet> for Vec<(Offset, Offset)> {
    fn from(set: NumberSet) -> Self {
        set.ranges().collect()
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

    fn set_of(numbers: impl Iterator<Item = u64>) -> NumberSet {
        let mut set = NumberSet::default();
        for number in numbers {
            set.insert(number);
        }
        set
    }

    fn elements(set: &NumberSet) -> BTreeSet<u64> {
        let ranges = set.ranges();
        ranges
            .flat_map(|(start, end)| start.get()..end.get())
            .collect()
    }

    #[test]
    fn number_set_equals_a_btree_set() {
        let (mut set, mut model) = (NumberSet::default(), BTreeSet::new());
        for number in numbers() {
            assert_eq!(set.insert(number), model.insert(number), "{number}");
            assert_eq!(set.count(), model.len() as u64);
        }
        assert_eq!(elements(&set), model);
        assert_eq!(elements(&NumberSet::from(Vec::from(set))), model);
    }

    #[test]
    fn difference_equals_that_of_a_btree_set() {
        let part = |skip| set_of(numbers().into_iter().take(200).skip(skip).step_by(3));
        let (left, right) = (part(0), part(1));
        let expected = &elements(&left) - &elements(&right);
        let difference = left.without(&right);
        assert!(!expected.is_empty());
        assert_eq!(elements(&difference), expected);
        assert_eq!(difference.count(), expected.len() as u64);
        assert_eq!(
            NumberSet::below(5).without(&NumberSet::default()).count(),
            5
        );
        assert_eq!(NumberSet::below(5).without(&NumberSet::below(9)).count(), 0);
    }
}
