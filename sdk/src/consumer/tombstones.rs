//! Decides whether the reader of a compacted partition may have missed the deletion of a key.
//!
//! A tombstone matters only to a reader that may hold the value which it deletes. A reader that
//! begins without records cannot get the values that are removed already, so their tombstones may
//! expire unread.

use quorate_protocol::{Compaction, Offset};

/// The expired tombstones of one partition, as they concern one reader.
#[derive(Debug, Default)]
pub(super) struct ExpiredTombstones {
    /// No tombstone at or after this offset has expired.
    end: Offset,
    /// The tombstones below this offset do not concern the reader, or it has got a gap for them.
    /// None until the first report of a broker, if the reader begins without records.
    harmless_end: Option<Offset>,
}

impl ExpiredTombstones {
    /// For a reader that has handled the records before `next`, and began to do so when the values
    /// below `values_end` were compacted.
    pub(super) fn resumed(next: Offset, values_end: Offset) -> Self {
        Self {
            end: Offset::ZERO,
            harmless_end: (next > Offset::ZERO).then_some(values_end),
        }
    }

    pub(super) fn note(&mut self, compaction: Compaction) {
        self.end = compaction.tombstones_end;
        self.harmless_end.get_or_insert(compaction.values_end);
    }

    /// Whether a reader that skips removed records from this offset on gets a gap. One gap stands
    /// for all tombstones that have expired so far.
    pub(super) fn take_gap(&mut self, from: Offset) -> bool {
        let Some(harmless_end) = &mut self.harmless_end else {
            return false;
        };
        let is_missed = from.max(*harmless_end) < self.end;
        if is_missed {
            *harmless_end = self.end;
        }
        is_missed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compaction(tombstones_end: u64, values_end: u64) -> Compaction {
        Compaction {
            tombstones_end: Offset::new(tombstones_end),
            values_end: Offset::new(values_end),
        }
    }

    #[test]
    fn resumed_reader_gets_one_gap_below_expired_tombstones() {
        let mut tombstones = ExpiredTombstones::resumed(Offset::new(5), Offset::ZERO);
        tombstones.note(compaction(10, 20));

        assert!(!tombstones.take_gap(Offset::new(10)));
        assert!(tombstones.take_gap(Offset::new(5)));
        assert!(!tombstones.take_gap(Offset::new(8)));
    }

    #[test]
    fn new_reader_gets_a_gap_only_for_values_that_it_may_have_read() {
        let mut tombstones = ExpiredTombstones::resumed(Offset::ZERO, Offset::ZERO);
        tombstones.note(compaction(10, 20));

        tombstones.note(compaction(20, 30));
        assert!(!tombstones.take_gap(Offset::new(5)));

        tombstones.note(compaction(21, 30));
        assert!(tombstones.take_gap(Offset::new(8)));
    }
}
