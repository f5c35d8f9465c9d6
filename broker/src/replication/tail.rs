//! The newest entries of a log, in memory.
//!
//! There is a slot for every entry that is not applied or not durable yet. A slot also holds the
//! entry itself, unless that is durable and memory is short.

use std::collections::VecDeque;

use quorate_protocol::{LogIndex, Offset};
use quorate_storage::{Entry, EntryKind, SegmentRoller, frame_len};

use crate::replication::log_end::{Discontinuity, LogEnd};

/// The memory of an entry beside its batch: its slot in a queue that is half full, and the headers
/// of its buffer.
const ENTRY_OVERHEAD: usize = 2 * size_of::<Slot>() + 64;
/// The slots whose memory an empty tail keeps.
const SLOTS_KEPT: usize = 128;

/// One entry of the tail.
#[derive(Debug)]
struct Slot {
    kind: EntryKind,
    bytes: usize,
    /// The end of the log after this entry.
    end: LogEnd,
    /// How full the segment is after this entry.
    roller: SegmentRoller,
    /// None if the entry is on disk only.
    entry: Option<Entry>,
}

/// Contiguous slots up to the end of the log.
#[derive(Debug)]
pub(super) struct Tail {
    slots: VecDeque<Slot>,
    /// The state before the first slot.
    before: (LogEnd, SegmentRoller),
    bytes: usize,
}

impl Tail {
    /// An empty tail of a log that ends at `end`.
    pub(super) fn new(end: LogEnd, roller: SegmentRoller) -> Self {
        Self {
            slots: VecDeque::new(),
            before: (end, roller),
            bytes: 0,
        }
    }

    /// The index of the first slot, or of the next entry if there is no slot.
    pub(super) fn first(&self) -> LogIndex {
        self.before.0.index.next()
    }

    /// The end of the log.
    pub(super) fn end(&self) -> LogEnd {
        self.slots.back().map_or(self.before.0, |slot| slot.end)
    }

    /// Bytes of the entries in memory.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes of the entries in memory that come after `index`.
    pub(super) fn bytes_behind(&self, index: LogIndex) -> usize {
        let newest = self
            .slots
            .iter()
            .rev()
            .take_while(|slot| slot.end.index > index);
        let held = newest.filter(|slot| slot.entry.is_some());
        held.map(|slot| slot.bytes).sum()
    }

    /// The memory of all slots and their entries.
    pub(super) fn memory(&self) -> usize {
        self.bytes + self.slots.len() * ENTRY_OVERHEAD
    }

    /// The part of that memory which comes after `index`.
    pub(super) fn memory_behind(&self, index: LogIndex) -> usize {
        let before = self.slots.partition_point(|slot| slot.end.index <= index);
        self.bytes_behind(index) + (self.slots.len() - before) * ENTRY_OVERHEAD
    }

    /// Drops the entries up to `limit`, which are durable, and keeps their slots.
    pub(super) fn unload(&mut self, limit: LogIndex) {
        let slots = self.slots.iter_mut();
        for slot in slots.take_while(|slot| slot.end.index <= limit) {
            self.bytes -= slot.entry.take().map_or(0, |_| slot.bytes);
        }
    }

    fn position(&self, index: LogIndex) -> Option<usize> {
        let distance = index.get().checked_sub(self.first().get())?;
        usize::try_from(distance)
            .ok()
            .filter(|at| *at < self.slots.len())
    }

    fn slot(&self, index: LogIndex) -> Option<&Slot> {
        self.slots.get(self.position(index)?)
    }

    /// The entry at `index`, if it is in memory.
    pub(super) fn entry(&self, index: LogIndex) -> Option<&Entry> {
        self.slot(index)?.entry.as_ref()
    }

    /// The kind of the entry at `index`, even if the entry is on disk only.
    pub(super) fn kind(&self, index: LogIndex) -> Option<EntryKind> {
        self.slot(index).map(|slot| slot.kind)
    }

    /// The offset after the entry at `index`.
    pub(super) fn end_offset_of(&self, index: LogIndex) -> Option<Offset> {
        self.slot(index).map(|slot| slot.end.next_offset)
    }

    /// The end that the log had with `index` as its last entry, which is in the tail or just before
    /// it.
    pub(super) fn end_at(&self, index: LogIndex) -> LogEnd {
        let end = self.slot(index).map_or(self.before.0, |slot| slot.end);
        assert!(
            end.index == index,
            "the entry is in the tail or just before it"
        );
        end
    }

    /// Drops the entry at `index` and all after it.
    pub(super) fn truncate(&mut self, index: LogIndex) {
        assert!(
            index >= self.first(),
            "an entry that is applied and durable is never replaced"
        );
        let keep = self.position(index).unwrap_or(self.slots.len());
        for slot in self.slots.drain(keep..) {
            self.bytes -= slot.entry.map_or(0, |_| slot.bytes);
        }
    }

    /// Appends an entry, which stays in memory only with `keep`. Returns whether it begins a
    /// segment. `stored`: the entry is on disk already, and this says whether its segment begins
    /// with it.
    pub(super) fn push(
        &mut self,
        entry: Entry,
        keep: bool,
        stored: Option<bool>,
    ) -> Result<bool, Discontinuity> {
        let (end, mut roller) = self
            .slots
            .back()
            .map_or(self.before, |slot| (slot.end, slot.roller));
        let end = end.after(&entry)?;
        let len = frame_len(entry.batch.len());
        let time = entry.batch.append_time();
        let begins_segment = match stored {
            Some(begins) => {
                roller.note_stored(len, time, begins);
                begins
            }
            None => roller.note(&entry),
        };
        let kind = entry.kind;
        let bytes = entry.batch.len();
        self.bytes += if keep { bytes } else { 0 };
        let entry = keep.then_some(entry);
        self.slots.push_back(Slot {
            kind,
            bytes,
            end,
            roller,
            entry,
        });
        Ok(begins_segment)
    }

    /// Takes an entry that was read from disk.
    pub(super) fn fill(&mut self, entry: Entry) {
        let Some(at) = self.position(entry.index) else {
            return;
        };
        if let Some(slot) = self.slots.get_mut(at).filter(|slot| slot.entry.is_none()) {
            self.bytes += slot.bytes;
            slot.entry = Some(entry);
        }
    }

    /// Drops the oldest slots, up to `limit`, while more than `bytes_max` are held.
    pub(super) fn evict(&mut self, limit: LogIndex, bytes_max: usize) {
        while self.bytes > bytes_max || self.slots.front().is_some_and(|slot| slot.entry.is_none())
        {
            let Some(slot) = self.slots.front().filter(|slot| slot.end.index <= limit) else {
                return;
            };
            self.bytes -= slot.entry.as_ref().map_or(0, |_| slot.bytes);
            self.before = (slot.end, slot.roller);
            self.slots.pop_front();
        }
        if self.slots.is_empty() {
            self.slots.shrink_to(SLOTS_KEPT);
        }
    }
}
