//! The format of a partition's checkpoint: the deduplication state, the positions of consumer
//! groups and the compaction passes, as of one log entry.
//!
//! Equal states have equal bytes. Bytes that are not exactly one state are refused.
//!
//! A state begins with a u16 version. Each version adds to the one before, and the lowest one that
//! can hold the state is written:
//!
//! 1. The deduplication state.
//! 2. The positions of consumer groups.
//! 3. The u64 offset below which records were deleted, and the orders of the last 64 compaction
//!    passes.
//! 4. For each position, the reasons of parked records, the leased records and the times of blocks:
//!    what the changes with the tags 9 to 11 store.
//! 5. The positions of spools, from the one that moved longest ago: their number, and for each a
//!    u64 producer id, a u32 epoch, and as varints the next sequence and the number of messages.
//! 6. The window of ids in part 1 is empty, and a part follows that differs between replicas: the
//!    window of the ids that are in no table yet; as u64, the offset that the tables must reach,
//!    the offset after the last record with an id, and the time of the newest id that was forgotten
//!    early; and the u32 length of this part. Topics that can have tables write it after their
//!    first id.
//!
//! Version 7 is that of a promoted copy: the u64 offset of the promotion, followed by a whole state
//! of another version. Version 8 is that of a log with a boundary: the u32 number of partitions and
//! the u64 offset of the newest one, followed by a whole state of a lower version.
//!
//! From feature level 7 on, the part that all replicas have alike ends with the deliveries of each
//! position, if any position has one: what the change with the tag 24 stores. From level 9 on, if any
//! record has waited (tag 28), the deliveries are always there, and the waits of each position
//! follow: their number, and for each an offset, a count and the last attempt, as varints.
//!
//! # Size
//!
//! A checkpoint may have 256 MiB. The largest state, with the cursors of 1,000 groups, is an
//! estimated 132 MB (`largest_state_fits_into_a_checkpoint`). A new table or field has to keep it
//! within the limit.
//!
//! If a checkpoint is too large all the same, the replica logs an error, keeps its segments and
//! continues (`replay_passes_a_state_that_fits_into_no_checkpoint`).

use bytes::Bytes;
use quorate_protocol::{
    ControlRecord, HybridTime, Offset, ProducerEpoch, ProducerId, Sequence, Term,
};

use crate::partition::boundary::LoggedBoundary;
use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::compaction::CompactionHistory;
use crate::partition::cursors::Cursors;
use crate::partition::dedup::{
    BatchFingerprint, BatchPosition, Dedup, IdWindow, Spools, WindowLimits,
};

/// A state without positions of consumer groups. Every release can read it.
const WITHOUT_CURSORS: u16 = 1;
const WITH_CURSORS: u16 = 2;
/// A state of a log from which records were removed by compaction or by a request.
const WITH_REMOVED: u16 = 3;
/// The state of `WITH_REMOVED`, followed by the details of the cursors. From feature level 3 on.
const WITH_DETAILS: u16 = 4;
/// The state of `WITH_DETAILS`, followed by the positions of spools. From feature level 3 on.
const WITH_SPOOLS: u16 = 5;
/// The state of `WITH_SPOOLS` with an empty window of message ids, followed by the replica's own
/// part and its u32 length. That part has the ids that this replica has not written to files yet,
/// and how far its files must reach. From feature level 3 on.
const WITH_ID_FILES: u16 = 6;
/// The u64 offset at which a copy was promoted, followed by a state of another version. From
/// feature level 3 on.
const PROMOTED: u16 = 7;
/// The newest boundary, followed by a state of a lower version. From feature level 10 on.
const WITH_BOUNDARY: u16 = 8;

/// What was removed from the log apart from whole segments.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RemovedRecords {
    /// The records below this offset were deleted by a request.
    pub(crate) below: Offset,
    pub(crate) compactions: CompactionHistory,
}

pub(crate) fn encode(dedup: &Dedup, cursors: &Cursors, removed: &RemovedRecords) -> Bytes {
    let mut writer = Writer::default();
    let spools = dedup.spools().read();
    let has_id_files = dedup.window.has_files_part();
    let has_spools = !spools.is_empty() || has_id_files;
    let has_details = cursors.has_details() || has_spools;
    if has_details || *removed != RemovedRecords::default() {
        writer.u16(if has_id_files {
            WITH_ID_FILES
        } else if has_spools {
            WITH_SPOOLS
        } else if has_details {
            WITH_DETAILS
        } else {
            WITH_REMOVED
        });
        dedup.encode(&mut writer);
        cursors.encode(&mut writer);
        writer.u64(removed.below.get());
        removed.compactions.encode(&mut writer);
        if has_details {
            cursors.encode_details(&mut writer);
        }
        if has_spools {
            spools.encode(&mut writer);
        }
    } else if cursors.is_empty() {
        writer.u16(WITHOUT_CURSORS);
        dedup.encode(&mut writer);
    } else {
        writer.u16(WITH_CURSORS);
        dedup.encode(&mut writer);
        cursors.encode(&mut writer);
    }
    cursors.encode_deliveries_and_waits(&mut writer);
    let mut state = writer.into_bytes();
    if has_id_files {
        let mut own = Writer::default();
        dedup.window.encode_with_files(&mut own);
        let own = own.into_bytes();
        state.extend_from_slice(&own);
        let length = u32::try_from(own.len()).expect("the ids in memory are bounded");
        state.extend_from_slice(&length.to_le_bytes());
    }
    Bytes::from(state)
}

/// The state of a partition, which may be a copy that was promoted at an offset.
pub(crate) fn with_promotion(state: Bytes, promoted_at: Option<Offset>) -> Bytes {
    match promoted_at {
        Some(end) => Bytes::from(
            [
                &PROMOTED.to_le_bytes()[..],
                &end.get().to_le_bytes(),
                &state,
            ]
            .concat(),
        ),
        None => state,
    }
}

/// The reverse of [`with_promotion`].
pub(crate) fn split_promoted(state: &[u8]) -> (Option<Offset>, &[u8]) {
    let fields = state.strip_prefix(&PROMOTED.to_le_bytes());
    match fields.and_then(<[u8]>::split_first_chunk) {
        Some((end, state)) if !state.is_empty() => {
            (Some(Offset::new(u64::from_le_bytes(*end))), state)
        }
        _ => (None, state),
    }
}

/// The state of a partition whose log may have a boundary.
pub(crate) fn with_boundary(state: Bytes, boundary: Option<LoggedBoundary>) -> Bytes {
    let Some(LoggedBoundary { partitions, offset }) = boundary else {
        return state;
    };
    let mut writer = Writer::default();
    writer.u16(WITH_BOUNDARY);
    writer.u32(partitions);
    writer.u64(offset.get());
    Bytes::from([&writer.into_bytes(), &state[..]].concat())
}

/// The reverse of [`with_boundary`].
pub(crate) fn split_boundary(state: &[u8]) -> (Option<LoggedBoundary>, &[u8]) {
    let mut reader = Reader::new(state);
    match (reader.u16(), reader.u32(), reader.u64().map(Offset::new)) {
        (Ok(WITH_BOUNDARY), Ok(partitions), Ok(offset)) if !reader.is_empty() => {
            (Some(LoggedBoundary { partitions, offset }), reader.rest())
        }
        _ => (None, state),
    }
}

/// Splits a state into what all replicas have alike, and the replica's own part if there is one.
fn split(state: &[u8]) -> Option<(&[u8], Option<&[u8]>)> {
    if !state.starts_with(&WITH_ID_FILES.to_le_bytes()) {
        return Some((state, None));
    }
    let (rest, length) = state.split_last_chunk()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    let (common, own) = rest.split_at(rest.len().checked_sub(length)?);
    Some((common, Some(own)))
}

/// Decodes a state; no bytes represent the state of a new partition.
pub(crate) fn decode(
    state: &[u8],
    window: WindowLimits,
) -> Result<(Dedup, Cursors, RemovedRecords), CodecError> {
    let none = RemovedRecords::default();
    if state.is_empty() {
        return Ok((Dedup::new(window), Cursors::default(), none));
    }

    let (common, own) = split(state).ok_or(CodecError::Truncated)?;
    let mut reader = Reader::new(common);
    let version = reader.u16()?;
    if !(WITHOUT_CURSORS..=WITH_ID_FILES).contains(&version) {
        return Err(CodecError::Version(version));
    }

    let mut dedup = Dedup::decode(&mut reader, window)?;
    let mut cursors = match version {
        WITHOUT_CURSORS => Cursors::default(),
        _ => Cursors::decode(&mut reader)?,
    };
    let removed = match version {
        WITH_REMOVED.. => RemovedRecords {
            below: Offset::new(reader.u64()?),
            compactions: CompactionHistory::decode(&mut reader)?,
        },
        _ => none,
    };

    if version >= WITH_DETAILS {
        cursors.decode_details(&mut reader)?;
    }
    if version >= WITH_SPOOLS {
        *dedup.spools().write() = Spools::decode(&mut reader)?;
    }
    if !reader.is_empty() && !cursors.is_empty() {
        cursors.decode_deliveries_and_waits(&mut reader)?;
    }
    reader.finish()?;

    if let Some(own) = own {
        let mut reader = Reader::new(own);
        dedup.window = IdWindow::decode_with_files(&mut reader, window)?;
        reader.finish()?;
    }
    Ok((dedup, cursors, removed))
}

/// The control record which says that all messages of a batch are in the log already, from `first`
/// on.
pub(crate) fn duplicates_record(
    fingerprint: BatchFingerprint,
    first: BatchPosition,
) -> ControlRecord {
    let mut writer = Writer::default();
    writer.u64(fingerprint.producer.get());
    writer.u32(fingerprint.epoch.get());
    writer.u64(fingerprint.base_sequence.get());
    writer.u32(fingerprint.count);
    writer.u32(fingerprint.body_crc);
    writer.u64(first.base_offset.get());
    writer.u64(first.term.get());
    writer.u64(first.append_time.get());
    ControlRecord::Duplicates(Bytes::from(writer.into_bytes()))
}

/// Decodes the content of that control record.
pub(crate) fn decode_duplicates(
    note: &[u8],
) -> Result<(BatchFingerprint, BatchPosition), CodecError> {
    let mut reader = Reader::new(note);
    let fingerprint = BatchFingerprint {
        producer: ProducerId::new(reader.u64()?),
        epoch: ProducerEpoch::new(reader.u32()?),
        base_sequence: Sequence::new(reader.u64()?),
        count: reader.u32()?,
        body_crc: reader.u32()?,
    };
    let first = BatchPosition {
        base_offset: Offset::new(reader.u64()?),
        term: Term::new(reader.u64()?),
        append_time: HybridTime::new(reader.u64()?),
    };
    reader.finish()?;
    Ok((fingerprint, first))
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{ConsumerGroupId, LogIndex, MemberId, MessageId};
    use quorate_storage::{CheckpointStore, CompactionOrder};

    use super::*;
    use crate::partition::cursors::{BLOCK, CURSORS_MAX, CursorChange, RetryDelay, encode_changes};

    fn at(number: u64) -> BatchPosition {
        BatchPosition {
            base_offset: Offset::new(number * 1_000),
            term: Term::new(1 + number / 1_000),
            append_time: HybridTime::from_parts(1_700_000_000_000_000 + number * 20_011, 3),
        }
    }

    fn fingerprint(producer: u64, sequence: u64) -> BatchFingerprint {
        BatchFingerprint {
            producer: ProducerId::new(producer),
            epoch: ProducerEpoch::new(7),
            base_sequence: Sequence::new(sequence * 65_536),
            count: 65_536,
            body_crc: u32::MAX,
        }
    }

    fn largest_spools() -> Spools {
        const SPOOLS_MAX: usize = 100_000;
        let mut writer = Writer::default();
        writer.count(SPOOLS_MAX);
        for number in 0..SPOOLS_MAX as u64 {
            writer.u64(u64::MAX - number);
            writer.u32(u32::MAX);
            writer.varint(u64::MAX);
            writer.varint(u64::MAX);
        }
        Spools::decode(&mut Reader::new(&writer.into_bytes())).unwrap()
    }

    /// Offsets from here on have the longest encoding.
    const FAR: u64 = 1 << 63;

    fn park(offset: u64) -> CursorChange {
        CursorChange::Park {
            offset: Offset::new(offset),
            attempts: u32::MAX,
            reason: "x".repeat(200),
        }
    }

    fn settle(offset: u64) -> CursorChange {
        CursorChange::Settle {
            from: Offset::new(offset),
            runs: vec![(0, 1)],
        }
    }

    /// So many entries of each kind in every cursor are just beyond the limits of their sums.
    fn entries_of_one_cursor() -> impl Iterator<Item = CursorChange> {
        let time = RetryDelay {
            since_us: u64::MAX,
            delay_ms: u64::MAX,
        };
        let entries = (0..263).flat_map(move |at: u64| {
            let member = MemberId::new(at.into());
            let (offset, attempt) = (Offset::new(u64::MAX - 1 - at), u32::MAX);
            let (block, due_us) = (u64::MAX / BLOCK - at, u64::MAX);
            let session_ms = u32::MAX;
            [
                CursorChange::Lease {
                    member,
                    offset,
                    attempt,
                    time,
                },
                CursorChange::Defer { block, due_us },
                CursorChange::Hold { member, session_ms },
            ]
        });
        let next = Offset::new(FAR);
        let begin = [CursorChange::Begin { next }].into_iter();
        begin.chain(entries).chain((FAR..FAR + 66).map(park))
    }

    fn largest_cursors() -> Cursors {
        let mut cursors = Cursors::default();
        let groups = (0..u32::try_from(CURSORS_MAX).unwrap()).map(ConsumerGroupId::new);
        for group in groups.clone() {
            let changes: Vec<_> = entries_of_one_cursor()
                .chain([largest_deliveries()])
                .map(|one| (group, one))
                .collect();
            cursors.apply(&encode_changes(&changes)).unwrap();
        }
        // Each cursor leaves records open for as long as the leader lets it.
        for group in groups.clone() {
            loop {
                let reach = cursors.get(group).unwrap().reach().get();
                let gap = settle(reach + 16 * BLOCK);
                if !cursors.has_room(group, std::slice::from_ref(&gap)) {
                    assert!(!cursors.has_room(group, &[park(FAR + 100)]));
                    assert!(cursors.has_room(group, &[settle(FAR + 100), settle(reach)]));
                    break;
                }
                cursors.apply(&encode_changes(&[(group, gap)])).unwrap();
            }
        }
        let all = groups.map(|group| cursors.get(group).unwrap());
        let failures: usize = all.clone().map(|one| one.failed().count()).sum();
        let times: usize = all.clone().map(|one| one.deferred().count()).sum();
        let holders: usize = all.map(|one| one.holders().count()).sum();
        for total in [failures, times, holders] {
            assert!((262_000..=262_144).contains(&total), "{total}");
        }
        cursors
    }

    fn largest_deliveries() -> CursorChange {
        let long = "x".repeat(1_000);
        let worker = quorate_protocol::RemoteWorker {
            name: quorate_protocol::Text::clipped(&long),
            address: quorate_protocol::Text::clipped(&long),
        };
        let terms = crate::partition::cursors::LeaseTerms {
            member: Default::default(),
            length_ms: u64::MAX,
            is_timed: false,
            has_neighbours: false,
            worker: Some((quorate_protocol::Text::clipped(&long), worker)),
        };
        let offsets = (u64::MAX - 34..u64::MAX).map(Offset::new);
        CursorChange::Deliver {
            terms: terms.into(),
            records: offsets.map(|offset| (offset, u64::MAX)).collect(),
        }
    }

    #[test]
    fn largest_state_fits_into_a_checkpoint() {
        let window = WindowLimits::new(crate::partition::DEDUP_IDS_MAX, u64::MAX);
        let mut dedup = Dedup::new(window);
        for number in 0..160_000u64 {
            let producer = number % 10_000;
            let sequence = number / 10_000;
            let id = u128::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
            let ids = Some(std::iter::once(MessageId::new(id)));
            let index = LogIndex::new(number + 1);
            dedup.apply_batch(index, fingerprint(producer, sequence), at(number), ids);
        }
        let none = RemovedRecords::default();
        let without_groups = encode(&dedup, &Cursors::default(), &none).len();
        assert!(without_groups <= 8 << 20, "{without_groups} bytes");
        *dedup.spools().write() = largest_spools();
        let state = encode(&dedup, &largest_cursors(), &none);
        let limit = CheckpointStore::CONTENT_BYTES_MAX;
        assert!(state.len() as u64 <= limit / 2, "{} bytes", state.len());
        let (dedup, cursors, removed) = decode(&state, window).unwrap();
        assert!(encode(&dedup, &cursors, &removed) == state);
    }

    #[test]
    fn duplicates_record_is_decoded_as_encoded() {
        let fingerprint = fingerprint(4, 9);
        let position = at(5);
        let ControlRecord::Duplicates(note) = duplicates_record(fingerprint, position) else {
            panic!("another record")
        };
        assert_eq!(decode_duplicates(&note), Ok((fingerprint, position)));
        assert_eq!(decode_duplicates(&note[1..]), Err(CodecError::Truncated));
    }

    #[test]
    fn state_of_another_version_is_refused_with_its_number() {
        let refused = decode(&[99, 0], WindowLimits::new(0, 0)).map(drop);
        assert_eq!(refused, Err(CodecError::Version(99)));
    }

    #[test]
    fn promotion_keeps_its_stored_bytes() {
        let (stored, state) = ([7, 0, 2, 1, 0, 0, 0, 0, 0, 0, 1, 0], [1, 0]);
        let end = Some(Offset::new(258));
        assert_eq!(with_promotion(state.to_vec().into(), end), stored[..]);
        assert_eq!(split_promoted(&stored), (end, &state[..]));
        assert_eq!(split_promoted(&state), (None, &state[..]));
    }

    #[test]
    fn boundary_precedes_the_state_in_stable_bytes() {
        let state = [1, 0];
        let boundary = Some(LoggedBoundary {
            partitions: 4,
            offset: Offset::new(9),
        });
        let stored = [8, 0, 4, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 1, 0];

        assert_eq!(with_boundary(state.to_vec().into(), boundary), stored[..]);
        assert_eq!(split_boundary(&stored), (boundary, &state[..]));
        assert_eq!(split_boundary(&state), (None, &state[..]));
    }

    #[test]
    fn state_has_the_first_version_that_can_hold_it() {
        let window = WindowLimits::new(10, 10);
        let dedup = Dedup::new(window);
        let mut cursors = Cursors::default();
        let mut removed = RemovedRecords::default();
        assert!(encode(&dedup, &cursors, &removed).starts_with(&[1, 0]));
        let begin = CursorChange::Begin {
            next: Offset::new(5),
        };
        let record = encode_changes(&[(ConsumerGroupId::new(1), begin)]);
        cursors.apply(&record).unwrap();
        let state = encode(&dedup, &cursors, &removed);
        assert!(state.starts_with(&[2, 0]));
        assert_eq!(decode(&state, window).unwrap().1, cursors);
        let order = CompactionOrder {
            pass: 1,
            until: Offset::new(4),
            drop_below: Offset::ZERO,
        };
        removed.compactions.order(order, 5);
        removed.below = Offset::new(3);
        let state = encode(&dedup, &cursors, &removed);
        assert!(state.starts_with(&[3, 0]));
        let (_, found, decoded) = decode(&state, window).unwrap();
        assert_eq!((found, decoded), (cursors, removed));
    }
}
