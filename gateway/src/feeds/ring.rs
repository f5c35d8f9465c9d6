//! A ring of a topic's newest events, which all its followers share.
//!
//! A follower holds only its index into the ring. The entries after that index are its queue, so
//! the queue needs no memory of its own.

use std::collections::VecDeque;
use std::time::Duration;

use quorate::GapReason;

use crate::feeds::positions::Positions;

/// One event, or a range of missing records, of one partition.
#[derive(Debug)]
pub(super) struct RingEntry {
    pub(super) partition: u32,
    /// The offsets `from..to` that the entry covers.
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) content: RingContent,
    /// The total size of all entries ever added before this one, in bytes.
    bytes_before: u64,
}

/// The content of an entry.
#[derive(Debug)]
pub(super) enum RingContent {
    /// One encoded record.
    Event(Box<[u8]>),
    /// One encoded record with a time to live.
    Expiring(Box<ExpiringEvent>),
    /// The records are missing.
    Gap(GapReason),
}

#[derive(Debug)]
pub(super) struct ExpiringEvent {
    pub(super) event: Box<[u8]>,
    /// A Unix time.
    pub(super) expires: Duration,
    /// What takes its place in a compacted topic.
    pub(super) tombstone: Option<Box<[u8]>>,
}

impl ExpiringEvent {
    /// What a reader of the log would get at this Unix time.
    pub(super) fn at(&self, now: Duration) -> Option<&[u8]> {
        if now < self.expires {
            Some(&self.event)
        } else {
            self.tombstone.as_deref()
        }
    }
}

/// How much a ring may keep, or how much may wait for a follower.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueueLimit {
    pub(crate) entries: usize,
    pub(crate) bytes: usize,
}

/// The memory that an entry takes in addition to its event, in bytes.
const ENTRY_OVERHEAD: usize = 64;

/// The newest entries of a topic.
#[derive(Debug)]
pub(super) struct EventRing {
    entries: VecDeque<RingEntry>,
    /// Index of the first entry; equals the number of entries that were removed.
    first_index: u64,
    /// The total size of all entries ever added, in bytes.
    bytes_added: u64,
    /// The ring holds every record from these positions on.
    begin_positions: Positions,
    /// The positions after the newest entries.
    end_positions: Positions,
}

impl EventRing {
    /// An empty ring whose first records will be at these positions.
    pub(super) fn new(begin_positions: Positions) -> Self {
        Self {
            entries: VecDeque::new(),
            first_index: 0,
            bytes_added: 0,
            end_positions: begin_positions.clone(),
            begin_positions,
        }
    }

    /// Adds an entry. The caller then calls [`Self::trim`].
    pub(super) fn push(&mut self, partition: u32, from: u64, to: u64, content: RingContent) {
        let size = match &content {
            RingContent::Event(event) => event.len() + ENTRY_OVERHEAD,
            RingContent::Expiring(expiring) => {
                let tombstone = expiring.tombstone.as_deref().unwrap_or_default();
                expiring.event.len() + tombstone.len() + 2 * ENTRY_OVERHEAD
            }
            RingContent::Gap(_) => ENTRY_OVERHEAD,
        };
        let _first = self.end_positions.take(partition, from, to);
        self.entries.push_back(RingEntry {
            partition,
            from,
            to,
            content,
            bytes_before: self.bytes_added,
        });
        self.bytes_added += size as u64;
    }

    /// Removes the oldest entries until the ring is within `limit`; the newest entry always stays.
    pub(super) fn trim(&mut self, limit: QueueLimit) {
        while self.entries.len() > 1
            && (self.entries.len() > limit.entries || self.bytes() > limit.bytes)
        {
            let Some(oldest) = self.entries.pop_front() else {
                return;
            };
            let _first = self
                .begin_positions
                .take(oldest.partition, oldest.from, oldest.to);
            self.first_index += 1;
        }
    }

    /// The size of all entries, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let first = self.entries.front();
        let bytes_before = first.map_or(self.bytes_added, |first| first.bytes_before);
        usize::try_from(self.bytes_added - bytes_before).unwrap_or(usize::MAX)
    }

    /// The index after the newest entry.
    pub(super) fn end_index(&self) -> u64 {
        self.first_index + self.entries.len() as u64
    }

    /// The index from which a follower with these positions reads the ring; `None` if records that
    /// it needs are no longer in the ring.
    pub(super) fn start_index(&self, next: &Positions) -> Option<u64> {
        next.is_at_or_after(&self.begin_positions)
            .then_some(self.first_index)
    }

    /// The positions after the newest entries.
    pub(super) const fn end_positions(&self) -> &Positions {
        &self.end_positions
    }

    /// The entries from an index on; `None` if the first of them was removed.
    pub(super) fn entries_from(&self, index: u64) -> Option<impl Iterator<Item = &RingEntry>> {
        let skipped = usize::try_from(index.checked_sub(self.first_index)?).ok()?;
        Some(self.entries.range(skipped.min(self.entries.len())..))
    }

    /// Whether more entries wait for a follower than `limit` allows, or some of them were removed.
    pub(super) fn exceeds(&self, index: u64, next: &Positions, limit: QueueLimit) -> bool {
        let Some(entries) = self.entries_from(index) else {
            return true;
        };
        let mut needed = entries.filter(|entry| next.wants(entry.partition, entry.to));
        let Some(first) = needed.next() else {
            return false;
        };
        let full = needed.nth(limit.entries.saturating_sub(1)).is_some();
        full || usize::try_from(self.bytes_added - first.bytes_before).unwrap_or(usize::MAX)
            > limit.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: QueueLimit = QueueLimit {
        entries: 3,
        bytes: 10_000,
    };

    fn ring(begin_positions: &str) -> EventRing {
        EventRing::new(begin_positions.parse().unwrap())
    }

    fn push(ring: &mut EventRing, partition: u32, offset: u64) {
        let event = RingContent::Event(vec![b'x'; 100].into());
        ring.push(partition, offset, offset + 1, event);
        ring.trim(LIMIT);
    }

    /// The partitions and offsets that a follower at these positions receives.
    fn follow(ring: &EventRing, next: &str) -> Option<Vec<(u32, u64)>> {
        let mut next: Positions = next.parse().unwrap();
        let entries = ring.entries_from(ring.start_index(&next)?)?;
        let taken = entries.filter_map(|entry| {
            let first = next.take(entry.partition, entry.from, entry.to)?;
            Some((entry.partition, first))
        });
        Some(taken.collect())
    }

    #[test]
    fn follower_gets_each_record_once_or_must_read_the_log() {
        let mut ring = ring("0:5,1:0");
        assert_eq!(follow(&ring, "0:5,1:0"), Some(vec![]));
        assert_eq!(
            follow(&ring, "0:4,1:0"),
            None,
            "offset 4 was never in the ring"
        );
        for (partition, offset) in [(0, 5), (1, 0), (0, 6)] {
            push(&mut ring, partition, offset);
        }
        assert_eq!(follow(&ring, "0:5,1:0"), Some(vec![(0, 5), (1, 0), (0, 6)]));
        assert_eq!(follow(&ring, "0:6,1:1"), Some(vec![(0, 6)]));
        assert_eq!(
            follow(&ring, "0:9,1:1"),
            Some(vec![]),
            "the follower is ahead of the ring"
        );
        assert_eq!(
            follow(&ring, "1:0"),
            Some(vec![(1, 0)]),
            "one partition only"
        );
        push(&mut ring, 0, 7);
        assert_eq!(follow(&ring, "0:5,1:0"), None, "offset 5 was removed");
        assert_eq!(follow(&ring, "0:6,1:0"), Some(vec![(1, 0), (0, 6), (0, 7)]));
    }

    #[test]
    fn indexes_stay_valid_when_entries_are_removed() {
        let mut ring = ring("0:0");
        for offset in 0..10 {
            push(&mut ring, 0, offset);
        }
        assert_eq!(ring.end_index(), 10);
        assert!(ring.entries_from(6).is_none(), "entry 6 was removed");
        let offsets = ring.entries_from(8).unwrap().map(|entry| entry.from);
        assert_eq!(offsets.collect::<Vec<_>>(), [8, 9]);
        assert_eq!(ring.end_positions().to_string(), "0:10");
    }

    #[test]
    fn limit_counts_only_entries_that_follower_still_needs() {
        let mut ring = ring("0:0,1:0");
        let kept = QueueLimit {
            entries: 100,
            ..LIMIT
        };
        for offset in 0..10 {
            ring.push(
                0,
                offset,
                offset + 1,
                RingContent::Event(vec![b'x'; 36].into()),
            );
            ring.trim(kept);
        }
        let exceeds = |index, next: &str, entries, bytes| {
            let limit = QueueLimit { entries, bytes };
            ring.exceeds(index, &next.parse().unwrap(), limit)
        };
        assert!(!exceeds(0, "0:0", 10, 1000));
        assert!(exceeds(0, "0:0", 9, 1000));
        assert!(exceeds(0, "0:0", 10, 999));
        assert!(
            !exceeds(0, "0:5", 5, 500),
            "entries taken before do not count"
        );
        assert!(
            !exceeds(0, "1:0", 1, 1),
            "entries of other partitions do not count"
        );
        assert!(!exceeds(10, "0:10", 1, 1));
    }

    #[test]
    fn trim_limits_bytes_but_keeps_newest_entry() {
        let mut ring = ring("0:0");
        for offset in 0..5 {
            let event = RingContent::Event(vec![b'x'; 8000].into());
            ring.push(0, offset, offset + 1, event);
            ring.trim(LIMIT);
            assert!(ring.bytes() <= LIMIT.bytes);
            assert!(ring.entries_from(offset).unwrap().count() == 1);
        }
    }
}
