//! The keys that a leader has most recently appended to a compacted topic.
//!
//! Between the search for the newest record of a key and the append of a batch that depends on it,
//! other batches may be appended. Only this table knows their keys at that moment.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher};

use quorate_protocol::{DraftBatch, Offset, RecordView, records};

/// Maximum number of keys, in 256 KiB.
const KEYS_MAX: usize = 16_384;

/// The keys of one partition, as hashes of 64 bits. Two keys with the same hash count as the same:
/// a batch may then be refused although its condition holds.
#[derive(Debug, Default)]
pub(crate) struct RecentKeys {
    /// The records from this offset on are known. `None`: this leader has appended none.
    first: Option<Offset>,
    /// The lowest bit of a hash says whether the record is a tombstone.
    keys: VecDeque<(Offset, u64)>,
}

/// The table does not reach back far enough.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Forgotten;

impl RecentKeys {
    /// Adds the records of a batch that begins at the offset `base`.
    pub(crate) fn add(&mut self, draft: &DraftBatch, base: Offset) {
        self.first.get_or_insert(base);
        let mut offset = base;
        for record in views(draft) {
            let deletes = u64::from(record.value.is_none());
            let key = hash(record.key.unwrap_or_default());
            self.keys.push_back((offset, key | deletes));
            offset = offset.next();
        }
        while self.keys.len() > KEYS_MAX
            && let Some((forgotten, _)) = self.keys.pop_front()
        {
            self.first = Some(forgotten.next());
        }
    }

    /// Removes batches that were never appended: the next record gets the offset `next`.
    pub(crate) fn end_at(&mut self, next: Offset) {
        while self.keys.back().is_some_and(|(offset, _)| *offset >= next) {
            self.keys.pop_back();
        }
    }

    pub(crate) fn memory(&self) -> usize {
        self.keys.capacity() * size_of::<(Offset, u64)>()
    }

    /// Another broker may append from now on.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// The newest record of a key from the offset `from` on, if the next record gets the offset
    /// `next`. `Some(None)`: it is a tombstone.
    pub(crate) fn newest_of(
        &self,
        key: &[u8],
        from: Offset,
        next: Offset,
    ) -> Result<Option<Option<Offset>>, Forgotten> {
        if from < self.first.unwrap_or(next) {
            return Err(Forgotten);
        }
        let wanted = hash(key);
        let mut since = self
            .keys
            .iter()
            .rev()
            .take_while(|(offset, _)| *offset >= from);
        let newest = since.find(|(_, hash)| hash | 1 == wanted | 1);
        Ok(newest.map(|(offset, hash)| (hash & 1 == 0).then_some(*offset)))
    }
}

/// The key of the first record.
pub(crate) fn first_key(draft: &DraftBatch) -> Option<&[u8]> {
    views(draft).next()?.key
}

fn views(draft: &DraftBatch) -> impl Iterator<Item = RecordView<'_>> {
    let count = draft.record_count();
    let time = draft.base_timestamp_us();
    let records = records(draft.payload(), count, time);
    records.map_while(Result::ok)
}

fn hash(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish() & !1
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{
        BatchBuilder, BatchIdentity, ProducerEpoch, ProducerId, RecordDraft, Sequence,
    };

    use super::*;

    fn batch(keys: &[&str]) -> DraftBatch {
        let mut builder = BatchBuilder::new(1_024);
        for key in keys {
            let record = RecordDraft {
                key: Some(key.trim_start_matches('-').as_bytes()),
                value: (!key.starts_with('-')).then_some(b""),
                headers: &[],
                timestamp_us: 5,
                id: None,
            };
            builder.push(&record).unwrap();
        }
        builder.finish(BatchIdentity {
            producer_id: ProducerId::new(1),
            epoch: ProducerEpoch::new(0),
            base_sequence: Sequence::new(0),
            topic_hash: 7,
        })
    }

    /// 0: a tombstone.
    fn newest(
        recent: &RecentKeys,
        key: &str,
        from: u64,
        next: u64,
    ) -> Result<Option<u64>, Forgotten> {
        let found = recent.newest_of(key.as_bytes(), Offset::new(from), Offset::new(next));
        found.map(|found| found.map(|offset| offset.map_or(0, Offset::get)))
    }

    #[test]
    fn newest_record_of_a_key_is_found_among_later_ones() {
        let mut recent = RecentKeys::default();
        assert_eq!(newest(&recent, "a", 9, 10), Err(Forgotten));
        assert_eq!(newest(&recent, "a", 10, 10), Ok(None));
        recent.add(&batch(&["a", "b", "a"]), Offset::new(10));
        assert_eq!(newest(&recent, "a", 10, 13), Ok(Some(12)));
        assert_eq!(newest(&recent, "b", 10, 13), Ok(Some(11)));
        assert_eq!(newest(&recent, "b", 12, 13), Ok(None));
        assert_eq!(newest(&recent, "a", 9, 13), Err(Forgotten));
        recent.end_at(Offset::new(12));
        assert_eq!(newest(&recent, "a", 10, 12), Ok(Some(10)));
        recent.add(&batch(&["-a"]), Offset::new(12));
        assert_eq!(newest(&recent, "a", 10, 13), Ok(Some(0)));
    }

    #[test]
    fn table_is_bounded_and_says_what_it_has_forgotten() {
        let mut recent = RecentKeys::default();
        let batch = batch(&["a"; 1_000]);
        for number in 0..20 {
            recent.add(&batch, Offset::new(number * 1_000));
        }
        assert_eq!(recent.keys.len(), KEYS_MAX);
        let first = 20_000 - KEYS_MAX as u64;
        assert_eq!(newest(&recent, "b", first, 20_000), Ok(None));
        assert_eq!(newest(&recent, "b", first - 1, 20_000), Err(Forgotten));
    }
}
