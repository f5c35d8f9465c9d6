//! The positions of consumer groups in one partition: which records each group has settled, and
//! which consumer owns the partition.
//!
//! They are changed by control records in the partition's log and are part of its checkpoint, so
//! each replica has them.

mod change;
mod cursor;
mod deliveries;
mod details;
mod holders;
mod offset_set;
mod usage;

use std::collections::BTreeMap;

use parking_lot::RwLock;
use quorate_protocol::{ConsumerGroupId, Offset};

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::cursors::change::decode_changes;
pub(crate) use crate::partition::cursors::change::{CursorChange, RetryDelay, encode_changes};
pub(crate) use crate::partition::cursors::cursor::{FAILED_MAX, GroupCursor, HOLDERS_MAX};
use crate::partition::cursors::deliveries::DELIVERIES_MAX;
pub(crate) use crate::partition::cursors::deliveries::{LeaseTerms, StoredDelivery};
pub(crate) use crate::partition::cursors::details::BLOCK;
use crate::partition::cursors::details::CursorDetails;
pub(crate) use crate::partition::cursors::holders::StoredHolder;
use crate::partition::cursors::offset_set::OffsetSet;
use crate::partition::cursors::usage::{Evictable, OFFSET_BYTES_MAX, OFFSET_BYTES_SHARE, Usage};

/// How many consumer groups may have a cursor in one partition.
pub(crate) const CURSORS_MAX: usize = 1_000;
/// One eviction takes this fraction of a cursor's entries, so that the search for the largest
/// cursor is not repeated for each entry.
const EVICTED_FRACTION: usize = 16;

/// The cursors of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cursors {
    by_group: BTreeMap<ConsumerGroupId, GroupCursor>,
    /// The sum over all cursors.
    usage: Usage,
}

/// The cursors of one partition, changed by its state machine and read by the rest of the broker.
pub(crate) type SharedCursors = RwLock<Cursors>;

impl Cursors {
    /// Applies the changes of one control record.
    pub(crate) fn apply(&mut self, record: &[u8]) -> Result<(), CodecError> {
        for (group, change) in decode_changes(record)? {
            let before = self.usage_of(group);
            match change {
                // Several consumer groups may have competed for the last slot. A checkpoint with
                // more cursors could not be read.
                CursorChange::Begin { .. } if self.by_group.len() >= CURSORS_MAX => {}
                CursorChange::Begin { next } => {
                    self.by_group
                        .entry(group)
                        .or_insert_with(|| GroupCursor::new(next));
                }
                CursorChange::Set(position) => {
                    if self.by_group.len() < CURSORS_MAX || self.by_group.contains_key(&group) {
                        self.by_group.insert(group, GroupCursor::at(&position));
                    }
                }
                CursorChange::End => {
                    self.by_group.remove(&group);
                }
                change => {
                    if let Some(cursor) = self.by_group.get_mut(&group) {
                        cursor.apply(change);
                    }
                }
            }
            self.usage.replace(before, self.usage_of(group));
        }
        self.evict();
        Ok(())
    }

    fn usage_of(&self, group: ConsumerGroupId) -> Usage {
        self.get(group).map(GroupCursor::usage).unwrap_or_default()
    }

    fn recount(&mut self) {
        self.usage = Usage::default();
        for cursor in self.by_group.values() {
            self.usage.replace(Usage::default(), cursor.usage());
        }
    }

    /// Brings each sum within its limit. Depends only on the cursors, so all replicas do the same.
    fn evict(&mut self) {
        for kind in Evictable::ALL {
            while self.usage.of(kind) > kind.total_max() {
                let cursors = self.by_group.values_mut();
                let largest = cursors.max_by_key(|cursor| cursor.usage().of(kind));
                let largest = largest.expect("a sum above its limit has a cursor");
                let before = largest.usage();
                for _ in 0..before.of(kind).div_ceil(EVICTED_FRACTION) {
                    largest.evict(kind);
                }
                self.usage.replace(before, largest.usage());
            }
        }
    }

    /// Whether the leader may propose these changes of a group's cursor. Those that add no open or
    /// parked records always may be.
    pub(crate) fn has_room(&self, group: ConsumerGroupId, changes: &[CursorChange]) -> bool {
        self.usage.offset_bytes <= OFFSET_BYTES_MAX
            || self.get(group).is_none_or(|cursor| {
                cursor.usage().offset_bytes <= OFFSET_BYTES_SHARE || !cursor.grows_by(changes)
            })
    }

    /// Whether failures or leases of a group's records may be left out or evicted.
    pub(crate) fn is_full_of_failures(&self, group: ConsumerGroupId) -> bool {
        self.usage_of(group).failures >= FAILED_MAX
            || self.usage.failures + FAILED_MAX > Evictable::Failures.total_max()
            || self.usage_of(group).deliveries >= DELIVERIES_MAX
            || self.usage.deliveries + DELIVERIES_MAX > Evictable::Deliveries.total_max()
    }

    /// Applies [`GroupCursor::forget_parked`] to each cursor of a log that no broker writes.
    pub(crate) fn forget_parked(&mut self, log_start: Offset) {
        for cursor in self.by_group.values_mut() {
            for change in cursor.forget_parked(log_start) {
                cursor.apply(change);
            }
        }
        self.recount();
    }

    /// Removes every position at or above `from`: these records were lost.
    pub(crate) fn truncate(&mut self, from: Offset) {
        for cursor in self.by_group.values_mut() {
            cursor.truncate(from);
        }
        self.recount();
    }

    pub(crate) fn get(&self, group: ConsumerGroupId) -> Option<&GroupCursor> {
        self.by_group.get(&group)
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = ConsumerGroupId> + '_ {
        self.by_group.keys().copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ConsumerGroupId, &GroupCursor)> {
        self.by_group.iter().map(|(group, cursor)| (*group, cursor))
    }

    pub(crate) fn len(&self) -> usize {
        self.by_group.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_group.is_empty()
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.count(self.by_group.len());
        for (group, cursor) in &self.by_group {
            writer.u32(group.get());
            cursor.encode(writer);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut cursors = Self::default();
        for _ in 0..reader.count("cursors", CURSORS_MAX)? {
            let group = ConsumerGroupId::new(reader.u32()?);
            let last = cursors.by_group.last_key_value();
            if last.is_some_and(|(last, _)| *last >= group) {
                return Err(CodecError::Invalid("the cursors are not in order"));
            }
            cursors.by_group.insert(group, GroupCursor::decode(reader)?);
        }
        cursors.recount();
        Ok(cursors)
    }

    /// Whether a cursor has something that only feature level 3 stores.
    pub(crate) fn has_details(&self) -> bool {
        let mut cursors = self.by_group.values();
        cursors.any(|cursor| cursor.details != CursorDetails::default())
    }

    /// Encodes the details of all cursors, in the order of [`Self::encode`].
    pub(crate) fn encode_details(&self, writer: &mut Writer) {
        for cursor in self.by_group.values() {
            cursor.details.encode(writer);
        }
    }

    pub(crate) fn decode_details(&mut self, reader: &mut Reader<'_>) -> Result<(), CodecError> {
        for cursor in self.by_group.values_mut() {
            cursor.details = CursorDetails::decode(reader, FAILED_MAX)?;
        }
        self.recount();
        Ok(())
    }

    fn has_deliveries(&self) -> bool {
        self.usage.deliveries > 0
            || self
                .by_group
                .values()
                .any(|cursor| cursor.repeats.len() > 0)
    }

    fn has_waits(&self) -> bool {
        let mut cursors = self.by_group.values();
        cursors.any(|cursor| cursor.waits().next().is_some())
    }

    /// Encodes the deliveries of all cursors, in the order of [`Self::encode`], and then their
    /// waits. Leaves out the empty parts at the end, which lower feature levels do not have.
    pub(crate) fn encode_deliveries_and_waits(&self, writer: &mut Writer) {
        let has_waits = self.has_waits();
        if has_waits || self.has_deliveries() {
            for cursor in self.by_group.values() {
                deliveries::encode(&cursor.deliveries, writer);
                cursor.repeats.encode(writer);
            }
        }

        if has_waits {
            for cursor in self.by_group.values() {
                cursor.encode_waits(writer);
            }
        }
    }

    pub(crate) fn decode_deliveries_and_waits(
        &mut self,
        reader: &mut Reader<'_>,
    ) -> Result<(), CodecError> {
        for cursor in self.by_group.values_mut() {
            cursor.deliveries = deliveries::decode(reader)?;
            cursor.repeats = OffsetSet::decode(reader)?;
        }
        self.recount();

        if reader.is_empty() {
            let is_empty = CodecError::Invalid("the list of deliveries is empty");
            return self.has_deliveries().then_some(()).ok_or(is_empty);
        }

        for cursor in self.by_group.values_mut() {
            cursor.decode_waits(reader)?;
        }
        let is_empty = CodecError::Invalid("the list of waits is empty");
        self.has_waits().then_some(()).ok_or(is_empty)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_protocol::{Generation, MemberId, RemoteWorker, Text};

    use super::*;

    /// A control record, the checkpoint after it, and another record. Every later version reads
    /// them.
    const STORED: [&str; 3] = [
        "010801010502010307000000000000000000000000000000904e0301060200041e0104010b0200e80764026e6f04010c0201e80764026e6f080104010d0201e80764026e6f070107000000000000000000000000000000d00f",
        "01010000000307000000000000000000000000000000904e012901001e05000a000b000c000e000f0010001100120013001400150016001700180019001a001b001c001d001e001f0020002100220023002400250026002700010b02e807640100010d000107000000000000000000000000000000d00f",
        "0102050109040602",
    ];

    fn group(number: u32) -> ConsumerGroupId {
        ConsumerGroupId::new(number)
    }

    fn change() -> impl Strategy<Value = CursorChange> {
        let offset = || (0_u64..20_000).prop_map(Offset::new);
        prop_oneof![
            offset().prop_map(|next| CursorChange::Begin { next }),
            (0_u32..9, 0_u128..3).prop_map(|(generation, member)| CursorChange::Own {
                generation: Generation::new(generation),
                member: MemberId::new(member),
                session_ms: 10_000,
            }),
            (
                offset(),
                proptest::collection::vec((0_u32..300, 1_u32..900), 0..6)
            )
                .prop_map(|(from, runs)| CursorChange::Settle { from, runs }),
            (offset(), 1_u32..20, any::<bool>()).prop_map(|(offset, attempts, parked)| {
                CursorChange::Fail {
                    offset,
                    attempts,
                    parked,
                    delay: RetryDelay {
                        since_us: 1,
                        delay_ms: u64::from(attempts),
                    },
                    reason: "it failed".to_owned(),
                }
            }),
            (offset(), 0_u32..9).prop_map(|(next, generation)| CursorChange::Reset {
                next,
                generation: Generation::new(generation),
            }),
            (0_u128..5, 0_u32..3).prop_map(|(member, session_ms)| CursorChange::Hold {
                member: MemberId::new(member),
                session_ms,
            }),
            (offset(), 1_u32..9).prop_map(|(from, length)| CursorChange::Rewind {
                from,
                runs: vec![(1, length)],
            }),
            (offset(), 0_u32..9).prop_map(|(from, generation)| CursorChange::Replay {
                from,
                generation: Generation::new(generation),
            }),
            (0_u128..5).prop_map(|member| CursorChange::StoresLeases {
                member: MemberId::new(member)
            }),
            Just(CursorChange::Reopen),
            (offset(), 1_u32..20)
                .prop_map(|(offset, attempt)| CursorChange::Wait { offset, attempt }),
            (offset(), 1_u32..20).prop_map(|(offset, attempts)| CursorChange::Park {
                offset,
                attempts,
                reason: "it failed".to_owned(),
            }),
            (offset(), 1_u32..20).prop_map(|(offset, attempt)| CursorChange::Lease {
                member: MemberId::new(7),
                offset,
                attempt,
                time: RetryDelay::default(),
            }),
            (0_u64..6, any::<u64>())
                .prop_map(|(block, due_us)| CursorChange::Defer { block, due_us }),
            Just(CursorChange::End),
        ]
    }

    proptest! {
        #[test]
        fn cursors_continue_from_a_checkpoint(
            changes in proptest::collection::vec((1_u32..4, change()), 1..60),
        ) {
            let mut cursors = Cursors::default();
            let mut restored = Cursors::default();
            for (number, change) in changes {
                let record = encode_changes(&[(group(number), change)]);
                cursors.apply(&record).unwrap();
                restored.apply(&record).unwrap();
                let mut writer = Writer::default();
                cursors.encode(&mut writer);
                cursors.encode_details(&mut writer);
                cursors.encode_deliveries_and_waits(&mut writer);
                let bytes = writer.into_bytes();
                let mut reader = Reader::new(&bytes);
                restored = Cursors::decode(&mut reader).unwrap();
                restored.decode_details(&mut reader).unwrap();
                if !reader.is_empty() {
                    restored.decode_deliveries_and_waits(&mut reader).unwrap();
                }
                prop_assert_eq!(reader.finish(), Ok(()));
                prop_assert_eq!(&restored, &cursors);
            }
        }

        #[test]
        fn arbitrary_record_causes_no_panic(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            let mut cursors = Cursors::default();
            // Random bytes may also be a valid record.
            let _ = cursors.apply(&bytes);
            let _ = Cursors::decode(&mut Reader::new(&bytes));
        }
    }

    #[test]
    fn stored_cursors_have_stable_bytes() {
        let at = Offset::new;
        let member = MemberId::new(7);
        let fail = |offset, parked| CursorChange::Fail {
            offset: at(offset),
            attempts: 2,
            parked,
            delay: RetryDelay {
                since_us: 1_000,
                delay_ms: 100,
            },
            reason: "no".to_owned(),
        };
        let changes = [
            CursorChange::Begin { next: at(5) },
            CursorChange::Own {
                generation: Generation::new(3),
                member,
                session_ms: 10_000,
            },
            CursorChange::Settle {
                from: at(6),
                runs: vec![(0, 4), (30, 1)],
            },
            fail(11, false),
            fail(12, true),
            CursorChange::Reopen,
            fail(13, true),
            CursorChange::Hold {
                member,
                session_ms: 2_000,
            },
        ];
        let record = encode_changes(&changes.map(|change| (group(1), change)));
        let mut cursors = Cursors::default();
        cursors.apply(&record).unwrap();
        let mut writer = Writer::default();
        cursors.encode(&mut writer);
        let reset = CursorChange::Reset {
            next: at(9),
            generation: Generation::new(4),
        };
        let end = encode_changes(&[(group(1), reset), (group(2), CursorChange::End)]);
        let hex =
            |bytes: Vec<u8>| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
        assert_eq!([record, writer.into_bytes(), end].map(hex), STORED);
    }

    #[test]
    fn checkpoint_is_readable_when_every_limit_is_exceeded() {
        let mut cursors = Cursors::default();
        let mut apply = |number, change| {
            let record = encode_changes(&[(group(number), change)]);
            cursors.apply(&record).unwrap();
        };
        for number in 0..20_000_u32 {
            let offset = Offset::new(number.into());
            apply(number, CursorChange::Begin { next: offset });
            let member = MemberId::new(number.into());
            let session_ms = 2_000;
            apply(0, CursorChange::Hold { member, session_ms });
            let failure = CursorChange::Fail {
                offset,
                attempts: 1,
                parked: false,
                delay: RetryDelay::default(),
                reason: String::new(),
            };
            apply(0, failure);
            let attempts = 1;
            let reason = String::new();
            apply(
                1,
                CursorChange::Park {
                    offset,
                    attempts,
                    reason,
                },
            );
            let block = number.into();
            let due_us = 1;
            apply(1, CursorChange::Defer { block, due_us });
        }
        let second = cursors.get(group(1)).unwrap();
        assert_eq!(second.deferred().count(), details::DEFERRED_MAX);
        assert_eq!(second.details.reasons.len(), details::REASONS_MAX);
        assert!(second.park_reason(Offset::new(19_999)).is_some());
        let first = cursors.get(group(0)).unwrap();
        assert_eq!(
            (
                cursors.len(),
                first.holders().count(),
                first.failed().count()
            ),
            (CURSORS_MAX, HOLDERS_MAX, FAILED_MAX)
        );
        let mut writer = Writer::default();
        cursors.encode(&mut writer);
        cursors.encode_details(&mut writer);
        let bytes = writer.into_bytes();
        let mut reader = Reader::new(&bytes);
        let mut restored = Cursors::decode(&mut reader).unwrap();
        restored.decode_details(&mut reader).unwrap();
        assert_eq!(restored, cursors);
    }

    #[test]
    fn details_have_stable_bytes_and_need_level_three() {
        let at = Offset::new;
        let time = RetryDelay {
            since_us: 5,
            delay_ms: 6,
        };
        let changes = [
            CursorChange::Begin { next: at(0) },
            CursorChange::Fail {
                offset: at(1),
                attempts: 2,
                parked: true,
                delay: time,
                reason: "no".to_owned(),
            },
            CursorChange::Lease {
                member: MemberId::new(7),
                offset: at(3),
                attempt: 4,
                time,
            },
            CursorChange::Defer {
                block: 7,
                due_us: 8,
            },
        ];
        let record = encode_changes(&changes.map(|change| (group(1), change.into_stored())));
        let mut cursors = Cursors::default();
        cursors.apply(&record).unwrap();
        assert_eq!(
            record,
            b"\x01\x04\x01\x01\0\x09\x01\x01\x02\x02no\x0a\x01\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x03\x04\x05\x06\x0b\x01\x07\x08"
        );
        let mut writer = Writer::default();
        cursors.encode_details(&mut writer);
        assert_eq!(
            writer.into_bytes(),
            b"\x01\x01\x02\x02no\x01\x03\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x07\x08"
        );
    }

    fn deliver(offsets: std::ops::Range<u64>) -> CursorChange {
        let worker = RemoteWorker {
            name: Text::clipped("n"),
            address: Text::clipped("a"),
        };
        let terms = LeaseTerms {
            member: MemberId::new(7),
            length_ms: 6,
            is_timed: false,
            has_neighbours: false,
            worker: Some((Text::clipped("p"), worker)),
        };
        CursorChange::Deliver {
            terms: terms.into(),
            records: offsets.map(|offset| (Offset::new(offset), 9)).collect(),
        }
    }

    #[test]
    fn deliveries_have_stable_bytes() {
        let changes = [
            deliver(3..5),
            CursorChange::Return {
                offset: Offset::new(3),
            },
        ];

        let terms: &[u8] = b"\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x06\0\x01\x01p\x01n\x01a";
        let record = encode_changes(&changes.map(|change| (group(1), change)));
        assert_eq!(
            record,
            [
                b"\x01\x02\x18\x01",
                terms,
                b"\x02\x03\x09\x04\x09\x19\x01\x03"
            ]
            .concat()
        );

        let mut cursors = Cursors::default();
        apply_all(
            &mut cursors,
            1,
            [CursorChange::Begin { next: Offset::ZERO }].into_iter(),
        );
        cursors.apply(&record).unwrap();
        let mut writer = Writer::default();
        cursors.encode_deliveries_and_waits(&mut writer);
        assert_eq!(
            writer.into_bytes(),
            [b"\x01\x04\x09", terms, b"\x00"].concat()
        );
    }

    #[test]
    fn rewind_has_stable_bytes() {
        let rewind = CursorChange::Rewind {
            from: Offset::new(3),
            runs: vec![(4, 5)],
        };

        assert_eq!(
            encode_changes(&[(group(2), rewind)]),
            [1, 1, 26, 2, 3, 1, 4, 5]
        );
    }

    #[test]
    fn deliveries_beyond_their_limits_are_reported() {
        let mut cursors = Cursors::default();
        let limit = Evictable::Deliveries.total_max();
        for number in 0..=u32::try_from(limit / DELIVERIES_MAX).unwrap() {
            let begin = CursorChange::Begin { next: Offset::ZERO };
            apply_all(
                &mut cursors,
                number,
                [begin, deliver(0..DELIVERIES_MAX as u64 + 1)].into_iter(),
            );

            assert!(cursors.usage_of(group(number)).deliveries <= DELIVERIES_MAX);
            assert!(cursors.usage.deliveries <= limit);
            assert!(cursors.is_full_of_failures(group(number)));
        }
    }

    #[test]
    fn change_of_a_group_without_cursor_has_no_effect() {
        let mut cursors = Cursors::default();
        let settle = CursorChange::Settle {
            from: Offset::ZERO,
            runs: vec![(0, 5)],
        };
        cursors
            .apply(&encode_changes(&[(group(1), settle)]))
            .unwrap();
        assert_eq!(cursors, Cursors::default());
    }

    #[test]
    fn records_at_the_offsets_of_lost_ones_are_not_settled() {
        let mut cursors = Cursors::default();
        let next = Offset::new(10);
        let begin = encode_changes(&[(group(1), CursorChange::Begin { next })]);
        cursors.apply(&begin).unwrap();
        cursors.truncate(Offset::new(4));
        assert_eq!(cursors.get(group(1)).unwrap().lag(next), 6);
    }

    fn apply_all(cursors: &mut Cursors, number: u32, changes: impl Iterator<Item = CursorChange>) {
        let changes: Vec<_> = changes.map(|change| (group(number), change)).collect();
        cursors.apply(&encode_changes(&changes)).unwrap();
    }

    fn park(offset: u64) -> CursorChange {
        CursorChange::Park {
            offset: Offset::new(offset),
            attempts: u32::MAX,
            reason: "x".repeat(change::REASON_BYTES_MAX),
        }
    }

    #[test]
    fn oldest_reasons_of_the_largest_cursor_are_evicted() {
        let mut cursors = Cursors::default();
        let begin = || [CursorChange::Begin { next: Offset::ZERO }].into_iter();
        let full = Evictable::Reasons.total_max() / details::REASONS_MAX;
        for number in 0..u32::try_from(full).unwrap() {
            let parked = (0..details::REASONS_MAX as u64).map(park);
            apply_all(&mut cursors, number, begin().chain(parked));
        }
        let has_reason = |cursors: &Cursors, number, offset| {
            let cursor = cursors.get(group(number)).unwrap();
            cursor.park_reason(Offset::new(offset)).is_some()
        };
        assert!((0..u32::try_from(full).unwrap()).all(|number| has_reason(&cursors, number, 0)));
        apply_all(&mut cursors, 99, begin().chain([park(0)]));
        let evicted =
            (0..u32::try_from(full).unwrap()).filter(|number| !has_reason(&cursors, *number, 0));
        let evicted: Vec<_> = evicted.collect();
        assert_eq!(evicted.len(), 1);
        assert!(has_reason(&cursors, evicted[0], 4_095) && has_reason(&cursors, 99, 0));
        assert_eq!(cursors.get(group(evicted[0])).unwrap().parked(), 4_096);
    }

    proptest! {
        #[test]
        fn forgetting_parked_records_changes_nothing_else(
            changes in proptest::collection::vec(change(), 1..40),
            start in (0_u64..20_000).prop_map(Offset::new),
        ) {
            let mut cursors = Cursors::default();
            let begin = [CursorChange::Begin { next: Offset::ZERO }].into_iter();
            let changes = changes.into_iter().filter(|change| *change != CursorChange::End);
            apply_all(&mut cursors, 1, begin.chain(changes));
            let before = cursors.get(group(1)).unwrap().clone();
            apply_all(&mut cursors, 1, before.forget_parked(start).into_iter());
            let after = cursors.get(group(1)).unwrap();
            let stored = before.parked_ranges().filter(|(_, to)| *to > start);
            prop_assert!(after.parked_ranges().eq(stored.map(|(from, to)| (from.max(start), to))));
            prop_assert!(after.open().eq(before.open()) && after.failed().eq(before.failed()));
            prop_assert_eq!(after.reach(), before.reach());
            prop_assert!(after.details.reasons.keys().all(|offset| *offset >= start));
        }
    }
}
