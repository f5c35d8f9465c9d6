//! Chooses which partition of a subscription is read next, so that the records of all partitions
//! come in the order of their times.
//!
//! Pure: the time is an argument. All records of a batch have one time, so the choice is made once
//! for each batch.

use std::time::Duration;

use quorate_protocol::{HybridTime, PartitionId, TopicId};

/// Orders batches: by time, and then by topic and partition.
pub(super) type BatchPlace = (HybridTime, TopicId, PartitionId);

/// What a partition has next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Upcoming {
    /// A batch, which arrived at this monotonic time.
    Batch(BatchPlace, Duration),
    /// An error, a gap or the end. It does not wait for other partitions.
    Other,
    /// Nothing was received.
    Nothing(SilentPartition),
    /// The end was reached, or a boundary.
    Ended,
}

/// A partition without a received record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SilentPartition {
    /// Every further record is later.
    pub(super) mark: HybridTime,
    /// The broker has more records, and is sending them.
    pub(super) is_behind: bool,
}

/// What to do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    /// Read the partition with this index. `late`: a later record of another one was returned
    /// already.
    Read { index: usize, late: bool },
    /// Choose again at this monotonic time, or when something arrives.
    WaitUntil(Duration),
    /// Choose again when something arrives.
    Wait,
}

/// The order of the records that were returned so far.
#[derive(Debug)]
pub(super) struct TimeOrder {
    /// The longest wait for a partition that is silent.
    within: Duration,
    last: Option<BatchPlace>,
}

impl TimeOrder {
    pub(super) const fn new(within: Duration) -> Self {
        Self { within, last: None }
    }

    /// Chooses among the partitions.
    pub(super) fn choose(
        &mut self,
        partitions: impl Iterator<Item = Upcoming>,
        now: Duration,
    ) -> Choice {
        let mut first: Option<(BatchPlace, Duration, usize)> = None;
        // The earliest time that a silent partition may still have.
        let mut open_from = HybridTime::new(u64::MAX);
        let mut is_behind = false;
        for (index, upcoming) in partitions.enumerate() {
            match upcoming {
                Upcoming::Other => return Choice::Read { index, late: false },
                Upcoming::Ended => {}
                Upcoming::Nothing(silent) => {
                    open_from = open_from.min(silent.mark);
                    is_behind |= silent.is_behind;
                }
                Upcoming::Batch(place, arrived) => {
                    if first.is_none_or(|(first, ..)| place < first) {
                        first = Some((place, arrived, index));
                    }
                }
            }
        }
        let Some((place, arrived, index)) = first else {
            return Choice::Wait;
        };
        let late = self.last.is_some_and(|last| place < last);
        let until = arrived + self.within;
        if late || open_from >= place.0 || (!is_behind && until <= now) {
            self.last = self.last.max(Some(place));
            return Choice::Read { index, late };
        }
        if is_behind {
            Choice::Wait
        } else {
            Choice::WaitUntil(until)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WITHIN: Duration = Duration::from_millis(50);

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// A batch of a partition, dated and received at these milliseconds.
    fn batch(partition: u32, time: u64, arrived: u64) -> Upcoming {
        let time = HybridTime::from_parts(time * 1_000, 0);
        let place = (time, TopicId::new(1), PartitionId::new(partition));
        Upcoming::Batch(place, ms(arrived))
    }

    fn silent(mark: u64, is_behind: bool) -> Upcoming {
        Upcoming::Nothing(SilentPartition {
            mark: HybridTime::from_parts(mark * 1_000, 0),
            is_behind,
        })
    }

    fn read(index: usize) -> Choice {
        Choice::Read { index, late: false }
    }

    fn choose(order: &mut TimeOrder, partitions: &[Upcoming], now: u64) -> Choice {
        order.choose(partitions.iter().copied(), ms(now))
    }

    #[test]
    fn earliest_batch_is_read_when_every_partition_has_one() {
        let mut order = TimeOrder::new(WITHIN);
        let both = [batch(0, 7, 100), batch(1, 5, 100)];
        assert_eq!(choose(&mut order, &both, 100), read(1));
        let same = [batch(1, 9, 100), batch(0, 9, 100), Upcoming::Ended];
        assert_eq!(choose(&mut order, &same, 100), read(1));
        assert_eq!(choose(&mut order, &[Upcoming::Ended], 100), Choice::Wait);
        let other = [batch(0, 9, 100), silent(0, true), Upcoming::Other];
        assert_eq!(choose(&mut order, &other, 100), read(2));
    }

    #[test]
    fn silent_partition_delays_records_until_its_mark_or_the_limit() {
        let mut order = TimeOrder::new(WITHIN);
        let one = |mark| [batch(0, 7, 100), silent(mark, false)];
        assert_eq!(choose(&mut order, &one(6), 120), Choice::WaitUntil(ms(150)));
        assert_eq!(choose(&mut order, &one(7), 120), read(0));
        assert_eq!(choose(&mut order, &one(6), 150), read(0));
    }

    #[test]
    fn backlog_is_waited_for_without_limit() {
        let mut order = TimeOrder::new(WITHIN);
        let one = [batch(0, 7, 100), silent(3, true)];
        assert_eq!(choose(&mut order, &one, 9_999), Choice::Wait);
    }

    #[test]
    fn record_behind_a_returned_one_is_late_and_does_not_wait() {
        let mut order = TimeOrder::new(WITHIN);
        assert_eq!(
            choose(&mut order, &[batch(0, 7, 100), silent(0, false)], 150),
            read(0)
        );
        let late = [silent(0, false), batch(1, 6, 151)];
        let expected = Choice::Read {
            index: 1,
            late: true,
        };
        assert_eq!(choose(&mut order, &late, 151), expected);
        // The order continues behind the latest one.
        assert_eq!(choose(&mut order, &[batch(0, 8, 151)], 151), read(0));
    }
}
