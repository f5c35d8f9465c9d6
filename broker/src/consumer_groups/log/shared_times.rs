//! Lets work queues without members share their reads of delivery times.
//!
//! Such a queue reads new records only to count the delayed ones. A partition may have a thousand
//! of these queues, and all of them are counted at the same moment.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::{GroupId, Offset};

use crate::consumer_groups::log::delivery_times::read_times;
use crate::consumer_groups::strategy::events::TimesRead;
use crate::partition::Partition;

/// Once it has this many delivery times, the next read of a partition replaces the earlier ones.
const TIMES_MAX: usize = 65_536;

/// Consecutive records that were read, and the delivery times of those that have one.
#[derive(Debug, Default)]
struct KnownTimes {
    records: Range<Offset>,
    times: Vec<(Offset, u64)>,
}

/// It is locked during a read, so that the other queues wait for its result.
type LockedTimes = Arc<tokio::sync::Mutex<KnownTimes>>;

/// The latest reads, by partition and term.
#[derive(Debug, Default)]
pub(crate) struct SharedTimes(Mutex<BTreeMap<(GroupId, u64), LockedTimes>>);

impl SharedTimes {
    /// Reads the delivery times of the records from `from` on, unless another queue just has.
    pub(crate) async fn read(&self, partition: &Partition, term: u64, from: Offset) -> TimesRead {
        let key = (partition.spec().group, term);
        let known = Arc::clone(self.0.lock().entry(key).or_default());
        let mut known = known.lock().await;
        if !known.records.contains(&from) {
            match read_times(partition, from).await {
                TimesRead::Times { to, times } => known.add(from..to, times),
                other => return other,
            }
        }
        known.since(from)
    }

    /// Frees the memory.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}

impl KnownTimes {
    fn add(&mut self, records: Range<Offset>, times: Vec<(Offset, u64)>) {
        if records.start == self.records.end && self.times.len() < TIMES_MAX {
            self.records.end = records.end;
            self.times.extend(times);
        } else {
            *self = Self { records, times };
        }
    }

    fn since(&self, from: Offset) -> TimesRead {
        let times = self.times.iter().filter(|(offset, _)| *offset >= from);
        TimesRead::Times {
            to: self.records.end,
            times: times.copied().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_reads_are_joined_up_to_a_limit() {
        let mut known = KnownTimes::default();
        let mut add = |records: Range<u64>| {
            let times = records.clone().map(|offset| (Offset::new(offset), 7));
            let offsets = Offset::new(records.start)..Offset::new(records.end);
            known.add(offsets, times.collect());
            (known.records.start.get(), known.times.len())
        };
        let full = 5 + TIMES_MAX as u64;
        assert_eq!(add(1..3), (1, 2));
        assert_eq!(add(5..7), (5, 2));
        assert_eq!(add(7..full), (5, TIMES_MAX));
        assert_eq!(add(full..full + 3), (full, 3));
        let TimesRead::Times { to, times } = known.since(Offset::new(full + 1)) else {
            panic!("the records were read");
        };
        assert_eq!((to.get(), times.len()), (full + 3, 2));
    }
}
