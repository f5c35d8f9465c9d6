//! Finds lost, duplicate and reordered messages per consumer.

use serde::{Deserialize, Serialize};

use crate::number_ranges::{NumberRanges, NumberSet};
use crate::payload::Stamp;

/// The acknowledged messages of one producer, as its process reports them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Published {
    pub(crate) producer: u32,
    /// Numbers of the messages that have a receipt.
    pub(crate) acked: NumberRanges,
}

/// The messages that one consumer received, as its process reports them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Received {
    /// The received message numbers; the index is the producer.
    pub(crate) numbers: Vec<NumberRanges>,
    pub(crate) duplicates: u64,
    pub(crate) reordered: u64,
    /// Messages that no producer of this run sent.
    pub(crate) foreign: u64,
    /// The consumer was not meant to receive every message, so none counts as lost.
    pub(crate) partial: bool,
}

impl Received {
    /// The number of acknowledged messages that none of these consumers has received.
    pub(crate) fn missing(all: &[Self], published: &[Published]) -> u64 {
        let missing = published.iter().map(|published| {
            let index = usize::try_from(published.producer).unwrap_or(usize::MAX);
            let numbers = all.iter().filter_map(|one| one.numbers.get(index));
            numbers
                .fold(published.acked.clone(), |left, numbers| {
                    left.without(numbers)
                })
                .count()
        });
        missing.sum()
    }

    /// The number of received messages.
    pub(crate) fn count(&self) -> u64 {
        self.numbers.iter().map(NumberRanges::count).sum()
    }

    /// The number of acknowledged messages that were not received.
    pub(crate) fn lost(&self, published: &[Published]) -> u64 {
        if self.partial {
            return 0;
        }
        let none = NumberRanges::default();
        let lost = published.iter().map(|published| {
            let index = usize::try_from(published.producer).unwrap_or(usize::MAX);
            let numbers = self.numbers.get(index).unwrap_or(&none);
            published.acked.without(numbers).count()
        });
        lost.sum()
    }
}

/// How a received message counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    New,
    Duplicate,
    Foreign,
}

/// Records the messages that one consumer receives.
#[derive(Debug)]
pub(crate) struct Ledger {
    run: u64,
    producers: Vec<Arrivals>,
    duplicates: u64,
    reordered: u64,
    foreign: u64,
}

#[derive(Debug, Default)]
struct Arrivals {
    seen: NumberSet,
    /// By partition: the highest received number plus 1.
    next: Vec<u64>,
}

impl Ledger {
    pub(crate) const fn new(run: u64) -> Self {
        Self {
            run,
            producers: Vec::new(),
            duplicates: 0,
            reordered: 0,
            foreign: 0,
        }
    }

    /// Records one message.
    #[inline]
    pub(crate) fn record(&mut self, stamp: Option<Stamp>, partition: u32) -> Arrival {
        let known = stamp.and_then(|stamp| Some((stamp, stamp.producer.producer_of(self.run)?)));
        let Some((stamp, producer)) = known else {
            self.foreign += 1;
            return Arrival::Foreign;
        };
        if producer >= self.producers.len() {
            self.producers.resize_with(producer + 1, Arrivals::default);
        }
        let Some(arrivals) = self.producers.get_mut(producer) else {
            return Arrival::Foreign;
        };
        if !arrivals.seen.insert(stamp.number) {
            self.duplicates += 1;
            return Arrival::Duplicate;
        }
        self.reordered += u64::from(arrivals.is_behind(stamp.number, partition));
        Arrival::New
    }

    /// The number of different messages of this run.
    pub(crate) fn count(&self) -> u64 {
        self.producers.iter().map(|one| one.seen.count()).sum()
    }

    /// Whether every acknowledged message was received.
    pub(crate) fn is_complete(&self, published: &[Published]) -> bool {
        self.close().lost(published) == 0
    }

    /// Everything that was received so far.
    pub(crate) fn close(&self) -> Received {
        Received {
            numbers: self.producers.iter().map(|one| one.seen.runs()).collect(),
            duplicates: self.duplicates,
            reordered: self.reordered,
            foreign: self.foreign,
            partial: false,
        }
    }
}

impl Arrivals {
    /// Whether a later message of the producer was received from this partition before.
    #[inline]
    fn is_behind(&mut self, number: u64, partition: u32) -> bool {
        let place = usize::try_from(partition).unwrap_or(usize::MAX);
        if place >= self.next.len() {
            self.next.resize(place + 1, 0);
        }
        let Some(next) = self.next.get_mut(place) else {
            return false;
        };
        let behind = number < *next;
        *next = (*next).max(number + 1);
        behind
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::MonotonicTime;
    use crate::payload::ProducerTag;

    fn stamp(run: u64, producer: u32, number: u64) -> Option<Stamp> {
        Some(Stamp {
            producer: ProducerTag::new(run, producer),
            number,
            intended: MonotonicTime::from_nanos(0),
        })
    }

    #[test]
    fn ledger_counts_lost_duplicate_reordered_and_foreign_messages() {
        let mut ledger = Ledger::new(9);
        for number in [0, 1, 3, 3, 2] {
            ledger.record(stamp(9, 1, number), 0);
        }
        assert_eq!(ledger.record(stamp(8, 1, 5), 0), Arrival::Foreign);
        assert_eq!(ledger.record(None, 0), Arrival::Foreign);
        let received = ledger.close();
        let found = (received.duplicates, received.reordered, received.foreign);
        assert_eq!((ledger.count(), found), (4, (1, 1, 2)));
        let published = |producer, count| Published {
            producer,
            acked: NumberRanges::below(count),
        };
        assert_eq!(received.lost(&[published(1, 4)]), 0);
        assert_eq!(received.lost(&[published(1, 6), published(0, 3)]), 5);
        assert!(ledger.is_complete(&[published(1, 2)]));
        assert_eq!(received.count(), 4);
        let other = Received {
            numbers: vec![NumberRanges::default(), NumberRanges::below(5)],
            ..Received::default()
        };
        assert_eq!(Received::missing(&[received, other], &[published(1, 7)]), 2);
    }

    #[test]
    fn order_is_checked_per_partition() {
        let mut ledger = Ledger::new(1);
        for (number, partition) in [(4, 0), (1, 1), (5, 0), (2, 1)] {
            assert_eq!(ledger.record(stamp(1, 0, number), partition), Arrival::New);
        }
        assert_eq!((ledger.count(), ledger.close().reordered), (4, 0));
    }
}
