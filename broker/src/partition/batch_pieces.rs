//! Large batches of which a work queue leases only a few records at a time, cut into small pieces.
//!
//! The log reads and verifies whole batches. Delayed jobs, retries and the jobs of slow workers
//! would each cost a read of a megabyte, and a search in it.
//!
//! All pieces are dropped once a second, so none outlives a compaction or a repair for long. When
//! the memory is used up, no piece is replaced: scattered jobs visit their batches in a cycle, in
//! which the least recently used one is needed next.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_net::memory::{MemoryAccount, MemoryPermit, Purpose};
use quorate_protocol::{GroupId, Offset, RecordBatch};

/// The size of a piece, if the records of its batch have equal sizes.
const PIECE_BYTES: u64 = 16 << 10;

/// The pieces of all partitions of a broker. They take at most half of the memory for caches.
#[derive(Debug)]
pub(crate) struct BatchPieces {
    account: MemoryAccount,
    state: Mutex<KeptPieces>,
}

#[derive(Debug)]
struct KeptPieces {
    /// By the partition, the term in which this broker leads it, and the first offset. A forced
    /// recovery can give an offset to another record, but not within a term.
    pieces: BTreeMap<(GroupId, u64, Offset), RecordBatch>,
    permit: MemoryPermit,
}

impl BatchPieces {
    pub(crate) fn new(account: &MemoryAccount) -> Self {
        Self {
            account: account.clone(),
            state: Mutex::new(KeptPieces {
                pieces: BTreeMap::new(),
                permit: account.charge(Purpose::Caches, 0),
            }),
        }
    }

    /// The piece that has the record at an offset.
    pub(crate) fn find(&self, group: GroupId, term: u64, offset: Offset) -> Option<RecordBatch> {
        let state = self.state.lock();
        let earlier = (group, term, Offset::ZERO)..=(group, term, offset);

        let (_, piece) = state.pieces.range(earlier).next_back()?;
        (offset < piece.next_offset()).then(|| piece.clone())
    }

    /// Cuts a committed batch without compression, if it is large and there is room.
    pub(crate) fn keep(&self, term: u64, batch: &RecordBatch) {
        let bytes = batch.len() as u64;
        let KeptPieces { pieces, permit } = &mut *self.state.lock();
        let has_room = bytes <= self.account.room(Purpose::Caches)
            && permit.bytes() + bytes <= self.account.limit(Purpose::Caches) / 2;
        if bytes < 2 * PIECE_BYTES || !has_room {
            return;
        }

        let records = (u64::from(batch.record_count()) * PIECE_BYTES).div_ceil(bytes);
        let ranges: Vec<_> = (0..u64::from(batch.record_count()).div_ceil(records.max(1)))
            .map(|number| batch.base_offset().get() + number * records)
            .map(|first| (Offset::new(first), Offset::new(first + records)))
            .collect();

        let mut kept = permit.bytes();
        for piece in batch.slices(&ranges) {
            kept += piece.len() as u64;
            let replaced = pieces.insert((batch.group(), term, piece.base_offset()), piece);
            kept -= replaced.map_or(0, |piece| piece.len() as u64);
        }
        permit.resize(kept);
    }

    pub(crate) fn clear(&self) {
        let mut state = self.state.lock();
        state.pieces.clear();
        state.permit.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{BatchBuilder, BatchIdentity, HybridTime, RecordDraft, Stamp, Term};

    use super::*;

    const GROUP: GroupId = GroupId::new(1);
    const TERM: u64 = 3;

    fn batch(base: u64, records: u64) -> RecordBatch {
        let mut builder = BatchBuilder::new(0);
        for number in 0..records {
            let value = format!("{number:1000}");
            let record = RecordDraft {
                key: None,
                value: Some(value.as_bytes()),
                headers: &[],
                timestamp_us: 1,
                id: None,
            };
            builder.push(&record).unwrap();
        }

        let draft = builder.finish_compressed_if(BatchIdentity::default(), |_, _| false);
        draft.stamp(Stamp {
            base_offset: Offset::new(base),
            term: Term::new(1),
            append_time: HybridTime::new(0),
            group: GROUP,
        })
    }

    #[test]
    fn each_record_is_found_in_a_small_piece_and_only_in_its_term() {
        let pieces = BatchPieces::new(&MemoryAccount::default());
        let whole = batch(10, 100);

        pieces.keep(TERM, &whole);

        for offset in (10..110).map(Offset::new) {
            let piece = pieces.find(GROUP, TERM, offset).unwrap();
            assert!((piece.len() as u64) < 2 * PIECE_BYTES);
            assert_eq!(
                piece.slice(offset, offset.next()),
                whole.slice(offset, offset.next())
            );
            assert_eq!(pieces.find(GROUP, TERM + 1, offset), None);
            assert_eq!(pieces.find(GroupId::new(2), TERM, offset), None);
        }
        for outside in [9, 110].map(Offset::new) {
            assert_eq!(pieces.find(GROUP, TERM, outside), None);
        }
    }

    #[test]
    fn pieces_stay_within_their_memory_and_return_it() {
        // Caches may have an eighth, and pieces half of that.
        let account = MemoryAccount::new(16 * 350_000);
        let pieces = BatchPieces::new(&account);
        let bases = [0, 0, 100, 200, 300];

        for base in bases {
            pieces.keep(TERM, &batch(base, 100));
        }

        let is_kept = |base| pieces.find(GROUP, TERM, Offset::new(base)).is_some();
        assert_eq!(bases.map(is_kept), [true, true, true, true, false]);
        assert_eq!(account.used(Purpose::Caches) / 100_000, 3);

        pieces.clear();
        assert!(!is_kept(0));
        assert_eq!(account.used(Purpose::Caches), 0);
    }
}
