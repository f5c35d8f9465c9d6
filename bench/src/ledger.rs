//! The deliveries to one consumer from all producers of a run, and the form in which worker
//! processes report them.

use quorate_checker::{DeliveryCounter, NumberSet};
use serde::{Deserialize, Serialize};

use crate::payload::Stamp;

/// The acknowledged messages of one producer, as its process reports them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Published {
    pub(crate) producer: u32,
    /// Numbers of the messages that have a receipt.
    pub(crate) acked: NumberSet,
}

/// The messages that one consumer received, as its process reports them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Received {
    /// The received message numbers; the index is the producer.
    pub(crate) numbers: Vec<NumberSet>,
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
            let numbers = all
                .iter()
                .filter_map(|consumer| consumer.numbers.get(index));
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
        self.numbers.iter().map(NumberSet::count).sum()
    }

    /// The number of acknowledged messages that were not received.
    pub(crate) fn lost(&self, published: &[Published]) -> u64 {
        if self.partial {
            0
        } else {
            Self::missing(std::slice::from_ref(self), published)
        }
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
    producers: Vec<DeliveryCounter>,
    foreign: u64,
}

impl Ledger {
    pub(crate) const fn new(run: u64) -> Self {
        Self {
            run,
            producers: Vec::new(),
            foreign: 0,
        }
    }

    /// Records one message.
    #[inline]
    #[expect(clippy::indexing_slicing, reason = "the list is extended first")]
    pub(crate) fn record(&mut self, stamp: Option<Stamp>, partition: u32) -> Arrival {
        let known = stamp.and_then(|stamp| Some((stamp, stamp.producer.producer_of(self.run)?)));
        let Some((stamp, producer)) = known else {
            self.foreign += 1;
            return Arrival::Foreign;
        };
        if producer >= self.producers.len() {
            self.producers
                .resize_with(producer + 1, DeliveryCounter::default);
        }
        if self.producers[producer].record(stamp.number, partition) {
            Arrival::New
        } else {
            Arrival::Duplicate
        }
    }

    /// The number of different messages of this run.
    pub(crate) fn count(&self) -> u64 {
        self.numbers().map(NumberSet::count).sum()
    }

    /// Whether every acknowledged message was received.
    pub(crate) fn is_complete(&self, published: &[Published]) -> bool {
        // A consumer asks after each batch, so the sets are compared only if the counts allow it.
        let acked = published.iter().map(|producer| producer.acked.count());
        self.count() >= acked.sum() && self.close().lost(published) == 0
    }

    /// Everything that was received so far.
    pub(crate) fn close(&self) -> Received {
        Received {
            numbers: self.numbers().cloned().collect(),
            duplicates: self.producers.iter().map(DeliveryCounter::duplicates).sum(),
            reordered: self.producers.iter().map(DeliveryCounter::reordered).sum(),
            foreign: self.foreign,
            partial: false,
        }
    }

    fn numbers(&self) -> impl Iterator<Item = &NumberSet> {
        self.producers.iter().map(DeliveryCounter::delivered)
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
            acked: NumberSet::below(count),
        };
        assert_eq!(received.lost(&[published(1, 4)]), 0);
        assert_eq!(received.lost(&[published(1, 6), published(0, 3)]), 5);
        assert!(ledger.is_complete(&[published(1, 2)]));
        assert_eq!(received.count(), 4);
        let other = Received {
            numbers: vec![NumberSet::default(), NumberSet::below(5)],
            ..Received::default()
        };
        assert_eq!(Received::missing(&[received, other], &[published(1, 7)]), 2);
    }
}
