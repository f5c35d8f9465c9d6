//! The numbers in the receipts of one partition. Its leader learns them, so that it refuses the
//! receipt of an earlier delivery even if the member and the attempt are the same.

use std::collections::BTreeMap;

use quorate_protocol::{Bounded, DeliveryNumbers, LEASES_MAX, Offset};

#[derive(Debug, Default)]
pub(crate) struct ReceiptNumbers {
    /// Those of the records in flight.
    current: BTreeMap<Offset, u64>,
    /// The highest number of this partition, and the highest that was reported.
    last: u64,
    last_reported: u64,
}

impl ReceiptNumbers {
    /// `offset` is `None` if the delivery has ended already.
    pub(crate) fn add(&mut self, offset: Option<Offset>, number: u64) {
        self.current.extend(offset.map(|offset| (offset, number)));
        self.last = number;
    }

    pub(crate) fn remove(&mut self, offset: Offset) {
        if !self.current.is_empty() {
            self.current.remove(&offset);
        }
    }

    /// Reports all again for a new assignment. `last` is the highest number of the member.
    pub(crate) const fn repeat(&mut self, last: u64) {
        self.last = last;
        self.last_reported = 0;
    }

    /// The frames with the numbers that the leader does not know.
    pub(crate) fn take_reports(&mut self, assignment: u32) -> Vec<DeliveryNumbers> {
        if self.last == self.last_reported {
            return Vec::new();
        }
        let before = std::mem::replace(&mut self.last_reported, self.last);

        let current = self
            .current
            .iter()
            .map(|(offset, number)| (*offset, *number));
        let mut unreported = current.filter(|(_, number)| *number > before).peekable();
        let mut reports = Vec::new();
        loop {
            let records = Bounded::clipped(unreported.by_ref().take(LEASES_MAX));
            let is_complete = unreported.peek().is_none();
            let last = if is_complete { self.last } else { before };

            reports.push(DeliveryNumbers {
                assignment,
                records,
                last,
            });
            if is_complete {
                return reports;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of records and the last number of each report.
    fn reports(numbers: &mut ReceiptNumbers) -> Vec<(usize, u64)> {
        let reports = numbers.take_reports(1).into_iter();
        reports
            .map(|report| (report.records.len(), report.last))
            .collect()
    }

    #[test]
    fn only_the_last_report_ends_earlier_receipts() {
        let mut numbers = ReceiptNumbers::default();
        let count = LEASES_MAX as u64 + 1;
        for number in 1..=count {
            numbers.add(Some(Offset::new(number)), number);
        }
        assert_eq!(reports(&mut numbers), [(LEASES_MAX, 0), (1, count)]);
        assert_eq!(reports(&mut numbers), []);

        numbers.remove(Offset::new(1));
        numbers.repeat(count + 5);
        assert_eq!(reports(&mut numbers), [(LEASES_MAX, count + 5)]);
    }
}
