//! Counts lost, duplicate and reordered deliveries of one producer's messages to one consumer.

use crate::number_set::NumberSet;

/// The deliveries of messages that their producer has numbered in the order of sending.
#[derive(Clone, Debug, Default)]
pub struct DeliveryCounter {
    delivered: NumberSet,
    /// By partition: the highest delivered number plus 1.
    next: Vec<u64>,
    duplicates: u64,
    reordered: u64,
}

impl DeliveryCounter {
    /// Counts a delivery from a partition; returns false for a duplicate.
    #[inline]
    pub fn record(&mut self, number: u64, partition: u32) -> bool {
        if !self.delivered.insert(number) {
            self.duplicates += 1;
            return false;
        }
        let next = self.next_of(partition as usize);
        let is_late = number < *next;
        *next = number.saturating_add(1).max(*next);
        self.reordered += u64::from(is_late);
        true
    }

    /// The numbers of the delivered messages.
    #[must_use]
    pub const fn delivered(&self) -> &NumberSet {
        &self.delivered
    }

    /// Repeated deliveries.
    #[must_use]
    pub const fn duplicates(&self) -> u64 {
        self.duplicates
    }

    /// Messages that were delivered after a later one from the same partition.
    #[must_use]
    pub const fn reordered(&self) -> u64 {
        self.reordered
    }

    /// How many of the acknowledged messages were not delivered.
    #[must_use]
    pub fn lost(&self, acked: &NumberSet) -> u64 {
        acked.without(&self.delivered).count()
    }

    #[inline]
    #[expect(clippy::indexing_slicing, reason = "the list is extended first")]
    fn next_of(&mut self, partition: usize) -> &mut u64 {
        if partition >= self.next.len() {
            self.next.resize(partition + 1, 0);
        }
        &mut self.next[partition]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(numbers: &[u64]) -> DeliveryCounter {
        let mut counter = DeliveryCounter::default();
        for number in numbers {
            counter.record(*number, 0);
        }
        counter
    }

    fn counts(counter: &DeliveryCounter) -> [u64; 3] {
        [
            counter.delivered().count(),
            counter.duplicates(),
            counter.reordered(),
        ]
    }

    #[test]
    fn missing_message_is_lost_only_if_acknowledged() {
        let counter = of(&[0, 1, 5, 6]);
        let lost = [2, 3, 7, 9].map(|acked| counter.lost(&NumberSet::below(acked)));
        assert_eq!(lost, [0, 1, 3, 5]);
        assert_eq!(counts(&counter), [4, 0, 0]);
    }

    #[test]
    fn late_message_is_reordered_and_repeated_one_a_duplicate() {
        let counter = of(&[0, 4, 2, 2, 0, 1, 3]);
        assert_eq!(counts(&counter), [5, 2, 3]);
        assert_eq!(counter.lost(&NumberSet::below(5)), 0);
    }

    #[test]
    fn order_is_checked_per_partition() {
        let mut counter = DeliveryCounter::default();
        for (number, partition) in [(4, 0), (1, 1), (5, 0), (2, 1)] {
            assert!(counter.record(number, partition));
        }
        assert_eq!(counts(&counter), [4, 0, 0]);
    }
}
