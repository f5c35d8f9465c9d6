//! A key is taken while any of its records is running.
//!
//! Usually the running record is the first unsettled one of its key, and the order alone holds back
//! the others. After a retry, a redrive or a replay, an earlier record of the key can be free.
//!
//! Suppose that offset 5 of a key is parked and offset 9 is running. After a redrive, delivering 5
//! would run two jobs of one key at once, so it waits for the answer to 9. That needs no storage,
//! because a new leader learns the running records from claims and leases.

use quorate_protocol::Offset;

use crate::consumer_groups::queue::partition::QueuePartition;

impl QueuePartition {
    fn is_running(&self, offset: Offset) -> bool {
        self.leases.contains_key(&offset) || self.holder_of(offset).is_some()
    }

    /// Call before records are leased.
    pub(crate) fn update_taken_keys(&mut self) {
        let Some(keys) = self.free.keys() else {
            return;
        };

        let running = if self.has_reordered {
            self.running()
                .iter()
                .flat_map(|(from, to)| from.get()..to.get())
                .map(Offset::new)
                .collect()
        } else {
            keys.out_of_turn()
                .filter(|offset| self.is_running(*offset))
                .collect()
        };
        self.has_reordered = false;
        self.free.set_running(running);
    }

    /// Whether the log has the answers for all records of a key that were handled before this one.
    /// Always true without key order.
    pub(crate) fn may_answer(&self, offset: Offset) -> bool {
        let Some(keys) = self.free.keys() else {
            return true;
        };
        if !keys.has_read(offset.next()) {
            // Beyond the limit, the key is not read before this record has ended.
            return keys.is_full(self.delayed.len());
        }

        let may_be_handled = |earlier: Offset| {
            earlier < self.unknown_below
                || self.is_running(earlier)
                || self.settling.contains(earlier)
                || self
                    .writing
                    .as_ref()
                    .is_some_and(|writing| writing.done.contains(earlier))
        };
        !keys.earlier_of_key(offset).any(may_be_handled)
    }
}
