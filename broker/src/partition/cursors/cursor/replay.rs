//! Reopens the records of a cursor from an offset on.

use quorate_protocol::{Generation, Offset, offset_ranges};

use crate::partition::cursors::cursor::GroupCursor;

impl GroupCursor {
    /// Parked records are reopened too. To keep one, the cursor would need a bit for each record
    /// between `from` and it.
    pub(super) fn replay(&mut self, from: Offset, generation: Generation) {
        if generation <= self.generation {
            return;
        }
        self.generation = generation;
        self.passed = false;
        // Members start over, and so do the workers that are connected to them.
        self.deliveries
            .retain(|_, delivery| delivery.terms.is_timed);

        self.reopen_from(from);
    }

    pub(super) fn rewind(&mut self, from: Offset, running: &[(u32, u32)]) {
        for (start, end) in offset_ranges(from, running) {
            self.repeats.insert(start, end);
        }
        self.reopen_from(from);
    }

    /// The records that are delivered again even if they are acknowledged.
    pub(crate) fn repeats(&self) -> impl Iterator<Item = (Offset, Offset)> + '_ {
        self.repeats.ranges()
    }

    fn reopen_from(&mut self, from: Offset) {
        if from >= self.reach {
            return;
        }
        self.open.remove(from, self.reach);
        self.parked.remove(from, self.reach);
        self.details.undefer(from, self.reach);
        self.details
            .reasons
            .retain(|offset, _| *offset < from || self.failed.contains_key(offset));
        self.reach = from;
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::ConsumerGroupId;

    use super::*;
    use crate::partition::cursors::change::{CursorChange, decode_changes, encode_changes};
    use crate::partition::cursors::details::BLOCK;

    #[test]
    fn replay_has_stable_bytes() {
        let (from, generation) = (Offset::new(5), Generation::new(2));
        let changes = [(
            ConsumerGroupId::new(1),
            CursorChange::Replay { from, generation },
        )];
        let stored = b"\x01\x01\x17\x01\x05\x02";
        assert_eq!(encode_changes(&changes), stored);
        assert_eq!(decode_changes(stored).unwrap(), changes);
    }

    #[test]
    fn reopened_records_do_not_wait_for_delayed_ones() {
        let mut cursor = GroupCursor::new(Offset::ZERO);
        let offset = Offset::new(BLOCK + 1);
        cursor.apply(CursorChange::Finish { offset });
        for block in 0..3 {
            cursor.apply(CursorChange::Defer { block, due_us: 9 });
        }
        cursor.replay(offset, Generation::new(1));
        assert!(cursor.deferred().eq([(0, 9), (2, 9)]));
    }
}
