//! Counts lost, duplicate and reordered deliveries of one publisher's messages.

use std::collections::BTreeMap;

/// Deliveries of one publisher. Its messages are numbered from 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DeliveryCounts {
    /// The highest delivered number plus 1.
    next: u64,
    /// Ranges of numbers below `next` that were not delivered: start, end (exclusive).
    missing: BTreeMap<u64, u64>,
    delivered: u64,
    duplicates: u64,
    reordered: u64,
}

impl DeliveryCounts {
    /// Counts a delivered message.
    pub(super) fn record(&mut self, number: u64) {
        if number >= self.next {
            if number > self.next {
                self.missing.insert(self.next, number);
            }
            self.next = number.saturating_add(1);
            self.delivered += 1;
        } else if self.take(number) {
            self.reordered += 1;
            self.delivered += 1;
        } else {
            self.duplicates += 1;
        }
    }

    /// Delivered messages, without duplicates.
    pub(super) const fn delivered(&self) -> u64 {
        self.delivered
    }

    /// Repeated deliveries.
    pub(super) const fn duplicates(&self) -> u64 {
        self.duplicates
    }

    /// Messages that were delivered after later ones.
    pub(super) const fn reordered(&self) -> u64 {
        self.reordered
    }

    /// How many of the first `acked` messages were not delivered.
    pub(super) fn lost(&self, acked: u64) -> u64 {
        let passed: u64 = self
            .missing
            .range(..acked)
            .map(|(from, to)| (*to).min(acked) - from)
            .sum();
        passed.saturating_add(acked.saturating_sub(self.next))
    }

    /// Removes a number from the missing ones; returns whether it was missing.
    fn take(&mut self, number: u64) -> bool {
        let range = self.missing.range(..=number).next_back();
        let Some((from, to)) = range.map(|(from, to)| (*from, *to)) else {
            return false;
        };
        if number >= to {
            return false;
        }
        self.missing.remove(&from);
        if from < number {
            self.missing.insert(from, number);
        }
        if number + 1 < to {
            self.missing.insert(number + 1, to);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(numbers: &[u64]) -> DeliveryCounts {
        let mut counts = DeliveryCounts::default();
        for number in numbers {
            counts.record(*number);
        }
        counts
    }

    #[test]
    fn complete_stream_has_no_losses() {
        let counts = of(&[0, 1, 2, 3]);
        assert_eq!((counts.delivered(), counts.lost(4)), (4, 0));
        assert_eq!((counts.duplicates(), counts.reordered()), (0, 0));
    }

    #[test]
    fn missing_message_is_lost_only_if_acknowledged() {
        let counts = of(&[0, 1, 5, 6]);
        assert_eq!(counts.lost(7), 3);
        assert_eq!(counts.lost(3), 1);
        assert_eq!(counts.lost(9), 5);
        assert_eq!(counts.lost(2), 0);
    }

    #[test]
    fn late_message_is_reordered_and_repeated_one_a_duplicate() {
        let counts = of(&[0, 4, 2, 2, 0, 1, 3]);
        assert_eq!((counts.delivered(), counts.lost(5)), (5, 0));
        assert_eq!((counts.duplicates(), counts.reordered()), (2, 3));
    }
}
