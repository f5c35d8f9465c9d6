//! Key order in a work queue partition: tracks which records share a key, and which is next for
//! each key. No I/O.
//!
//! A record is leased only if all earlier records of its key are settled or in the same lease, and
//! no later one is running. That includes the earlier ones in the parents of the partition.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::time::Duration;

use quorate_protocol::{OLDER_KEYS_MAX, Offset, RangeSet};

use crate::consumer_groups::queue::member_load::LeaseLimits;
use crate::consumer_groups::queue::partition::older_keys::HeldKeys;
use crate::consumer_groups::strategy::events::{KeyHash, OlderKeys};

/// Maximum records whose keys are tracked. If all of them wait for earlier records of their keys,
/// later records are blocked too.
const KNOWN_MAX: u64 = 262_144;
/// Maximum delayed records that are exempt from these limits.
const DELAYED_MAX: u64 = 2_000_000;
/// Once this many keys are tracked, more are read only when no record can be leased.
const KNOWN_ENOUGH: u64 = 16_384;
/// Maximum records in one lease, so that their offsets fit one `LeaseGrant` frame even if none are
/// adjacent.
pub(super) const LEASE_RECORDS_MAX: u64 = 4_096;
/// Maximum records of one key in one lease.
const RUN_MAX: u64 = 128;

/// The keys of the unsettled records of one partition.
#[derive(Debug, Default)]
pub(super) struct KeyOrder {
    keys: BTreeMap<Offset, KeyHash>,
    /// The records that have a key, ordered by key.
    by_key: BTreeSet<(NonZeroU64, Offset)>,
    /// The next record of each key. Contains all untried ones that can be leased, and maybe others.
    ready: BTreeSet<Offset>,
    /// Running records that are not the next of their keys, or whose keys are not read yet.
    out_of_turn: BTreeSet<Offset>,
    /// The first record whose key was not read.
    end: Offset,
    reading: bool,
    pub(super) held: HeldKeys,
}

impl KeyOrder {
    /// Starts tracking at `start`.
    pub(super) fn new(start: Offset) -> Self {
        Self {
            end: start,
            ..Self::default()
        }
    }

    /// Starts over, because records before the tracked ones were reopened.
    pub(super) fn restart(&mut self, start: Offset) {
        let first = self.keys.keys().next().copied().unwrap_or(self.end);
        *self = Self::new(first.min(start));
    }

    /// Whether no further key can be read, and no record can be leased. `delayed`: how many open
    /// records are delayed.
    pub(super) fn is_full(&self, delayed: u64) -> bool {
        self.first_ready(Offset::ZERO).is_none()
            && self.keys.len() as u64 >= KNOWN_MAX + delayed.min(DELAYED_MAX)
    }

    /// Whether the keys of further records are needed.
    pub(super) fn wants_more(&self, delayed: u64) -> bool {
        let enough = if self.first_ready(Offset::ZERO).is_some() {
            KNOWN_ENOUGH
        } else {
            KNOWN_MAX
        };
        (self.keys.len() as u64) < enough + delayed.min(DELAYED_MAX)
    }

    /// The offset from which keys are to be read now, if there are records up to `end`.
    pub(super) fn take_read(&mut self, end: Offset, delayed: u64) -> Option<Offset> {
        if self.reading || !self.wants_more(delayed) || self.end >= end {
            return None;
        }
        self.reading = true;
        Some(self.end)
    }

    pub(super) fn is_reading(&self) -> bool {
        self.reading || self.held.awaits_first_answer()
    }

    /// Frees the keys that no longer wait for the parents of a stretch.
    pub(super) fn parents_answered(&mut self, now: Duration, start: Offset, older: OlderKeys) {
        match self.held.answered(now, start, older) {
            Some(freed) => {
                let firsts: Vec<_> = freed.iter().filter_map(|key| self.next_of(*key)).collect();
                self.ready.extend(firsts);
            }
            None => {
                let firsts = self.keys.range(start..);
                let firsts = firsts.filter(|(at, key)| key.is_some() && self.is_next(**at, **key));
                let firsts: Vec<_> = firsts.map(|(offset, _)| *offset).collect();
                self.ready.extend(firsts);
            }
        }
    }

    /// The keys of the unsettled records below an offset, unless some are not read or they are too
    /// many.
    pub(super) fn below(&self, end: Offset) -> OlderKeys {
        if !self.has_read(end) {
            return None;
        }
        let mut keys = BTreeSet::new();
        for key in self.keys.range(..end).filter_map(|(_, key)| *key) {
            if keys.insert(key) && keys.len() > OLDER_KEYS_MAX {
                return None;
            }
        }
        Some(keys)
    }

    /// Whether the keys of all records before `end` were read.
    pub(super) fn has_read(&self, end: Offset) -> bool {
        self.end >= end
    }

    /// Adds the keys of the records from `from` on. `open`: the unsettled ones among them. The
    /// result of an outdated read is ignored.
    pub(super) fn add(&mut self, from: Offset, keys: &[KeyHash], open: &RangeSet, free: &RangeSet) {
        if from != self.end {
            return;
        }
        for key in keys {
            let offset = self.end;
            self.end = offset.next();
            if !open.contains(offset) {
                continue;
            }
            self.keys.insert(offset, *key);
            if let Some(key) = key {
                self.by_key.insert((*key, offset));
            }
            if free.contains(offset) && self.is_next(offset, *key) {
                self.ready.insert(offset);
            }
        }
    }

    /// Ends the read that [`Self::take_read`] started.
    pub(super) fn stop_reading(&mut self) {
        self.reading = false;
    }

    fn is_next(&self, offset: Offset, key: KeyHash) -> bool {
        key.is_none_or(|key| self.next_of(key) == Some(offset))
    }

    fn key_of(&self, offset: Offset) -> KeyHash {
        *self.keys.get(&offset)?
    }

    /// The earlier unsettled records with the key of this one, the nearest first.
    pub(super) fn earlier_of_key(&self, offset: Offset) -> impl Iterator<Item = Offset> {
        let earlier = self
            .key_of(offset)
            .map(|key| self.by_key.range((key, Offset::ZERO)..(key, offset)));
        earlier
            .into_iter()
            .flatten()
            .rev()
            .map(|(_, offset)| *offset)
    }

    pub(super) fn out_of_turn(&self) -> impl Iterator<Item = Offset> {
        self.out_of_turn.iter().copied()
    }

    /// Sets the running records that may have a free record of their key before them.
    pub(super) fn set_running(&mut self, mut running: BTreeSet<Offset>) {
        running
            .retain(|offset| *offset >= self.end || !self.is_next(*offset, self.key_of(*offset)));

        let ended = self.out_of_turn.difference(&running);
        let freed: Vec<_> = ended
            .filter_map(|offset| self.next_of(self.key_of(*offset)?))
            .collect();
        self.ready.extend(freed);
        self.out_of_turn = running;
    }

    /// The first unsettled record of a key, unless that waits for a parent.
    fn next_of(&self, key: NonZeroU64) -> Option<Offset> {
        let mut of_key = self.by_key.range((key, Offset::ZERO)..);
        let (found, offset) = of_key.next()?;
        (*found == key && !self.held.holds(key, *offset)).then_some(*offset)
    }

    /// Call when records have become free again.
    pub(super) fn freed(&mut self, start: Offset, end: Offset) {
        let freed = self.keys.range(start..end);
        let next = freed.filter(|(offset, key)| self.is_next(**offset, **key));
        let next: Vec<Offset> = next.map(|(offset, _)| *offset).collect();
        self.ready.extend(next);
    }

    /// Call once the log has committed that these records are settled.
    pub(super) fn done(&mut self, start: Offset, end: Offset) {
        while let Some((offset, key)) = self.keys.range(start..end).next() {
            let offset = *offset;
            let key = *key;
            self.keys.remove(&offset);
            self.ready.remove(&offset);
            if let Some(key) = key {
                self.by_key.remove(&(key, offset));
                self.ready.extend(self.next_of(key));
            }
        }
    }

    /// Forgets the records before `start`, which retention has removed. Those still leased, `held`,
    /// keep blocking later records of their keys.
    pub(super) fn removed(&mut self, start: Offset, held: &RangeSet) {
        let mut at = Offset::ZERO;
        for (from, to) in held.iter().take_while(|(from, _)| *from < start) {
            self.done(at, from);
            at = to;
        }
        self.done(at.min(start), start);
        self.end = self.end.max(start);
    }

    /// The number of records that are next for their keys and may be free.
    pub(super) fn ready(&self) -> u64 {
        self.ready.len() as u64
    }

    /// The first record from `from` on that may be leased.
    pub(super) fn first_ready(&self, from: Offset) -> Option<Offset> {
        let first = self.ready.range(from..).next().copied();
        first.filter(|_| self.knows_taken_keys())
    }

    fn knows_taken_keys(&self) -> bool {
        self.out_of_turn.last().is_none_or(|last| *last < self.end)
    }

    /// Whether a free record is the next of its key, and no later one is running.
    pub(super) fn has_turn(&self, offset: Offset) -> bool {
        self.keys.get(&offset).is_some_and(|key| {
            let is_taken =
                key.is_some() && self.out_of_turn().any(|later| self.key_of(later) == *key);
            self.knows_taken_keys() && self.is_next(offset, *key) && !is_taken
        })
    }

    /// The last record that is next for its key and satisfies `is_wanted`.
    pub(super) fn newest(&self, is_wanted: impl Fn(Offset) -> bool) -> Option<Offset> {
        self.ready
            .iter()
            .copied()
            .rfind(|offset| is_wanted(*offset))
    }

    /// Chooses the next lease from `from` on, leaving out `skipped`.
    pub(super) fn next_lease(
        &mut self,
        from: Offset,
        free: &RangeSet,
        skipped: &RangeSet,
        limits: LeaseLimits,
    ) -> RangeSet {
        let capacity = limits.capacity.min(LEASE_RECORDS_MAX);
        let mut leased = RangeSet::default();
        if self.first_ready(from).is_none() {
            return leased;
        }

        let taken: BTreeSet<_> = self
            .out_of_turn()
            .filter_map(|offset| self.key_of(offset))
            .collect();

        let mut at = from;
        let mut firsts = Vec::new();
        while leased.len() < limits.share.min(capacity) {
            let Some(next) = self.ready.range(at..).next().copied() else {
                break;
            };
            at = next.next();
            let is_taken =
                !taken.is_empty() && self.key_of(next).is_some_and(|key| taken.contains(&key));
            if is_taken || !free.contains(next) || skipped.contains(next) {
                self.ready.remove(&next);
                continue;
            }

            self.ready.remove(&next);
            leased.insert(next, at);
            firsts.push(next);
        }

        // Further records of a key cannot run in parallel, so they get only what capacity is left.
        if !limits.one_per_key {
            for (left, first) in (1..=leased.len()).rev().zip(firsts) {
                let most = (capacity - leased.len()).div_ceil(left).min(RUN_MAX - 1);
                self.add_run(first, free, most, &mut leased);
            }
        }
        leased
    }

    /// Adds up to `most` records that follow `first` and have its key.
    fn add_run(&self, first: Offset, free: &RangeSet, most: u64, leased: &mut RangeSet) {
        let Some(key) = &self.keys[&first] else {
            return;
        };
        let later = self
            .by_key
            .range((*key, first.next())..)
            .take_while(|(other, _)| other == key);
        for (_, offset) in later.take(usize::try_from(most).expect("a run is below `RUN_MAX`")) {
            if !free.contains(*offset) || self.held.holds(*key, *offset) {
                return;
            }
            leased.insert(*offset, offset.next());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delayed_records_do_not_count_for_the_limit() {
        let (mut order, end) = (KeyOrder::new(Offset::ZERO), Offset::new(KNOWN_MAX + 1));
        let open = RangeSet::from_iter([(Offset::ZERO, end)]);
        let keys = vec![None; usize::try_from(KNOWN_MAX).unwrap()];
        order.add(Offset::ZERO, &keys, &open, &RangeSet::default());
        assert!(order.is_full(0) && order.take_read(end, 0).is_none());
        assert!(!order.is_full(1) && order.take_read(end, 1).is_some());
    }

    #[test]
    fn key_of_a_removed_record_is_free_once_its_member_is_done() {
        let at = Offset::new;
        let mut order = KeyOrder::new(at(0));
        let mut open = RangeSet::default();
        open.insert(at(0), at(6));
        let keys = [1, 2, 1, 2, 1, 2].map(NonZeroU64::new);
        order.add(at(0), &keys, &open, &open);
        let mut held = RangeSet::default();
        held.insert(at(0), at(1));
        order.removed(at(3), &held);
        assert!(
            order.earlier_of_key(at(3)).next().is_none(),
            "no member has a record of its key"
        );
        held.insert(at(5), at(6));
        assert!(order.earlier_of_key(at(4)).eq([at(0)]));
        order.done(at(0), at(1));
        assert!(order.earlier_of_key(at(4)).next().is_none());
    }
}
