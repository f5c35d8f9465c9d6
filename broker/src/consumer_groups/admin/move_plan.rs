//! Counts what a reset or a replay does, by applying it to a copy of the cursor.

use quorate_protocol::{Generation, MoveCounts, Offset, RangeSet};

use crate::consumer_groups::log::lag::GroupPosition;
use crate::partition::cursors::{BLOCK, CursorChange, GroupCursor};

/// What becomes of the records before the start. All later ones are delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MoveKind {
    /// They count as done.
    Reset,
    /// They keep their state.
    Replay,
}

/// A change of one cursor, and its effect on the stored records.
pub(super) struct MovePlan {
    /// Its generation is set again when it is written.
    pub(super) change: CursorChange,
    /// The first record that is not settled afterwards.
    pub(super) next: Offset,
    before: GroupCursor,
    pub(super) repeated: RangeSet,
    forgotten_parked: u64,
    /// The unsettled records that become settled, including delayed ones.
    skipped: RangeSet,
}

impl MovePlan {
    /// `stored` is the log start and the high watermark.
    pub(super) fn new(
        kind: MoveKind,
        start: Offset,
        before: GroupCursor,
        stored: (Offset, Offset),
    ) -> Self {
        let generation = Generation::new(before.generation().get().saturating_add(1));
        let change = match kind {
            MoveKind::Reset => CursorChange::Reset {
                next: start,
                generation,
            },
            MoveKind::Replay => CursorChange::Replay {
                from: start,
                generation,
            },
        };
        let mut after = before.clone();
        after.apply(change.clone());
        let end = stored.1;
        let still_unfinished = unsettled(&after, end).chain(after.parked_ranges());
        Self {
            change,
            next: GroupPosition::new(&after, stored.0, end).next,
            repeated: difference(unsettled(&after, end), unsettled(&before, end), stored),
            forgotten_parked: difference(before.parked_ranges(), still_unfinished, stored).len(),
            skipped: difference(unsettled(&before, end), unsettled(&after, end), stored),
            before,
        }
    }

    /// Begins to count the delayed records among the skipped ones, with what the cursor knows.
    pub(super) fn into_delay_count(self, now_us: u64) -> DelayCount {
        let mut unread = self.skipped;
        // The delivery time of a failed record is ignored.
        for (offset, _) in self.before.failed() {
            unread.remove(offset, offset.next());
        }
        let candidates = unread.len();
        for (block, due_us) in self.before.deferred() {
            if due_us > now_us {
                unread.remove(Offset::new(block * BLOCK), Offset::new((block + 1) * BLOCK));
            }
        }
        DelayCount {
            now_us,
            delayed: candidates - unread.len(),
            unread,
        }
    }

    /// `delays` may be from an earlier plan, since which members have settled records.
    pub(super) fn counts(&self, delays: SkippedDelays) -> MoveCounts {
        let forgotten_delayed = delays.records.min(self.skipped.len());
        MoveCounts {
            repeated: self.repeated.len(),
            skipped: self.skipped.len() - forgotten_delayed,
            forgotten_parked: self.forgotten_parked,
            forgotten_delayed,
            skipped_may_be_delayed: delays.is_incomplete,
            upper_bounds: false,
        }
    }
}

/// How many skipped records are before their delivery time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SkippedDelays {
    pub(super) records: u64,
    pub(super) is_incomplete: bool,
}

/// The state of a search for [`SkippedDelays`] in the log.
pub(super) struct DelayCount {
    now_us: u64,
    delayed: u64,
    unread: RangeSet,
}

impl DelayCount {
    pub(super) fn next_read(&self) -> Option<Offset> {
        self.unread.first()
    }

    /// Adds the delivery times of the records from [`Self::next_read`] to `end`.
    pub(super) fn add(&mut self, end: Offset, times: &[(Offset, u64)]) {
        let delayed = times
            .iter()
            .filter(|(offset, due_us)| *due_us > self.now_us && self.unread.contains(*offset));
        self.delayed += delayed.count() as u64;
        self.unread.remove(Offset::ZERO, end);
    }

    pub(super) const fn result(&self) -> SkippedDelays {
        SkippedDelays {
            records: self.delayed,
            is_incomplete: !self.unread.is_empty(),
        }
    }
}

fn unsettled(cursor: &GroupCursor, end: Offset) -> impl Iterator<Item = (Offset, Offset)> + '_ {
    let tail = (cursor.reach() < end).then_some((cursor.reach(), end));
    cursor.open().chain(tail)
}

/// The offsets between `start` and `end` that are in `all` and not in `except`.
fn difference(
    all: impl Iterator<Item = (Offset, Offset)>,
    except: impl Iterator<Item = (Offset, Offset)>,
    (start, end): (Offset, Offset),
) -> RangeSet {
    let within = all.map(|(from, to)| (from.max(start), to.min(end)));
    let mut left: RangeSet = within.filter(|(from, to)| from < to).collect();
    for (from, to) in except {
        left.remove(from, to);
    }
    left
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_protocol::ConsumerGroupId;

    use super::*;
    use crate::partition::cursors::{Cursors, RetryDelay, encode_changes};

    const GROUP: ConsumerGroupId = ConsumerGroupId::new(1);
    const NOW_US: u64 = 100;
    /// The records span two blocks.
    const FIRST: u64 = BLOCK - 3;

    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum State {
        Done,
        Parked,
        Waiting,
        Retrying,
        Delayed,
    }
    use State::{Delayed, Done, Parked, Retrying, Waiting};

    fn write(cursors: &mut Cursors, change: CursorChange) {
        let change = change.into_stored();
        cursors.apply(&encode_changes(&[(GROUP, change)])).unwrap();
    }

    fn cursors_with(records: &[(Offset, State)]) -> Cursors {
        let mut cursors = Cursors::default();
        write(
            &mut cursors,
            CursorChange::Begin {
                next: Offset::new(FIRST),
            },
        );
        for &(offset, state) in records {
            let change = match state {
                Done => CursorChange::Finish { offset },
                Parked | Retrying => CursorChange::Fail {
                    offset,
                    attempts: 2,
                    parked: state == Parked,
                    delay: RetryDelay::default(),
                    reason: "no".to_owned(),
                },
                Waiting | Delayed => continue,
            };
            write(&mut cursors, change);
        }
        if !records[..3]
            .iter()
            .any(|(_, state)| matches!(state, Waiting | Retrying))
        {
            write(
                &mut cursors,
                CursorChange::Defer {
                    block: 0,
                    due_us: NOW_US + 1,
                },
            );
        }
        cursors
    }

    proptest! {
        #[test]
        fn preview_counts_what_the_written_change_does(
            states in prop::collection::vec(
                prop::sample::select(vec![Done, Parked, Waiting, Retrying, Delayed]),
                30,
            ),
            removed in 0_usize..5,
            start in 0_usize..=30,
            kind in prop::sample::select(vec![MoveKind::Reset, MoveKind::Replay]),
        ) {
            let at = |index: usize| Offset::new(FIRST + index as u64);
            let records: Vec<_> = (0..).map(at).zip(states).collect();
            let start = at(start.max(removed));
            let mut cursors = cursors_with(&records);
            let before = cursors.get(GROUP).unwrap().clone();
            let plan = || MovePlan::new(kind, start, before.clone(), (at(removed), at(30)));
            let times = records.iter().map(|&(at, state)| (at, NOW_US + u64::from(state != Waiting)));
            let mut delays = plan().into_delay_count(NOW_US);
            delays.add(at(30), &times.collect::<Vec<_>>());

            write(&mut cursors, plan().change);
            let after = cursors.get(GROUP).unwrap();
            let mut outcome = MoveCounts::default();
            for &(offset, state) in &records[removed..] {
                match (state, after.is_unsettled(offset)) {
                    (Done | Parked, true) => outcome.repeated += 1,
                    (Parked, false) if !after.is_parked(offset) => outcome.forgotten_parked += 1,
                    (Waiting | Retrying, false) => outcome.skipped += 1,
                    (Delayed, false) => outcome.forgotten_delayed += 1,
                    _ => {}
                }
                prop_assert!(offset < start || after.is_unsettled(offset));
                if kind == MoveKind::Replay && (offset < start || state == Retrying) {
                    prop_assert_eq!(after.is_unsettled(offset), before.is_unsettled(offset));
                    prop_assert_eq!(after.is_parked(offset), before.is_parked(offset));
                    prop_assert_eq!(after.failure(offset), before.failure(offset));
                    prop_assert_eq!(after.park_reason(offset), before.park_reason(offset));
                }
            }
            prop_assert_eq!(plan().counts(delays.result()), outcome);
            prop_assert_eq!(plan().next, after.first_unsettled(at(removed)));
        }
    }
}
