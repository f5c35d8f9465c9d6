//! The newest committed batches of a partition, in memory while it has subscribers, so that each
//! batch is not read from disk once per subscriber.
//!
//! Bounded. A reader that does not find its offset here reads the log.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_net::memory::{MemoryAccount, Purpose};
use quorate_protocol::{GroupId, Offset, RecordBatch};

use crate::partition::rounded_permit::RoundedPermit;

/// Bytes per partition.
const BYTES_MAX: usize = 2 << 20;
/// The memory of a batch beside its bytes: its place in the queue, and the headers of its buffer.
const BATCH_OVERHEAD: usize = 128;

/// The caches of all partitions of a broker.
#[derive(Debug)]
pub(crate) struct BatchCaches {
    account: MemoryAccount,
    all: Mutex<BTreeMap<GroupId, Weak<BatchCache>>>,
}

impl BatchCaches {
    pub(crate) fn new(account: &MemoryAccount) -> Self {
        Self {
            account: account.clone(),
            all: Mutex::default(),
        }
    }

    pub(crate) fn open(&self, group: GroupId) -> Arc<BatchCache> {
        let cache = Arc::new(BatchCache::new(&self.account));
        self.all.lock().insert(group, Arc::downgrade(&cache));
        cache
    }

    pub(crate) fn forget(&self, group: GroupId) {
        self.all.lock().remove(&group);
    }

    /// Shrinks the largest caches until an eighth of the limit is free, so that idle partitions
    /// leave room for busy ones.
    pub(crate) fn shrink(&self) {
        let used_max = self.account.limit(Purpose::Caches) / 8 * 7;
        let mut bytes_max = BYTES_MAX;
        while bytes_max > 0 && self.account.used(Purpose::Caches) > used_max {
            bytes_max /= 2;
            for cache in self.all.lock().values().filter_map(Weak::upgrade) {
                cache.state.lock().shrink(bytes_max);
            }
        }
    }
}

/// The newest batches of one partition.
#[derive(Debug)]
pub(crate) struct BatchCache {
    account: MemoryAccount,
    state: Mutex<CacheState>,
}

#[derive(Debug)]
struct CacheState {
    subscribers: u64,
    /// In order and without gaps.
    batches: VecDeque<RecordBatch>,
    bytes: usize,
    permit: RoundedPermit,
}

impl CacheState {
    /// Returns whether the account has changed.
    fn shrink(&mut self, bytes_max: usize) -> bool {
        while self.bytes > bytes_max
            && let Some(oldest) = self.batches.pop_front()
        {
            self.bytes -= oldest.len() + BATCH_OVERHEAD;
        }
        if self.batches.capacity() > 4 * self.batches.len() {
            self.batches.shrink_to(2 * self.batches.len());
        }
        self.permit.set(self.bytes)
    }
}

impl Default for BatchCache {
    fn default() -> Self {
        Self::new(&MemoryAccount::default())
    }
}

impl BatchCache {
    fn new(account: &MemoryAccount) -> Self {
        Self {
            account: account.clone(),
            state: Mutex::new(CacheState {
                subscribers: 0,
                batches: VecDeque::new(),
                bytes: 0,
                permit: RoundedPermit::new(account, Purpose::Caches),
            }),
        }
    }

    /// Counts a subscriber. The cache is filled while there is one.
    pub(crate) fn add_subscriber(&self) {
        self.state.lock().subscribers += 1;
    }

    /// Clears the cache when the last subscriber leaves.
    pub(crate) fn remove_subscriber(&self) {
        let mut state = self.state.lock();
        state.subscribers = state.subscribers.saturating_sub(1);
        if state.subscribers == 0 {
            state.shrink(0);
        }
    }

    /// Adds the next committed batch.
    pub(crate) fn push(&self, batch: &RecordBatch) {
        let mut state = self.state.lock();
        if state.subscribers == 0 {
            return;
        }
        let next = state.batches.back().map(RecordBatch::next_offset);
        if next.is_some_and(|next| next != batch.base_offset()) {
            state.shrink(0);
        }
        state.bytes += batch.len() + BATCH_OVERHEAD;
        state.batches.push_back(batch.clone());
        if state.shrink(BYTES_MAX) && self.account.room(Purpose::Caches) == 0 {
            let half = state.bytes / 2;
            state.shrink(half);
        }
    }

    /// As [`Self::push`], for a batch that would keep a larger buffer in memory.
    pub(crate) fn push_copy(&self, batch: &RecordBatch) {
        if self.state.lock().subscribers == 0 {
            return;
        }
        let copy = RecordBatch::parse(Bytes::copy_from_slice(batch.bytes()));
        self.push(&copy.expect("the copy of a batch is a batch"));
    }

    /// Batches from the one that holds `from` up to `until`: at least one, then as many as fit into
    /// `bytes_max`. `None` if the first one is not cached.
    pub(crate) fn read(
        &self,
        from: Offset,
        until: Offset,
        bytes_max: usize,
    ) -> Option<Vec<RecordBatch>> {
        let state = self.state.lock();
        let first = state
            .batches
            .partition_point(|batch| batch.next_offset() <= from);
        let begins = state.batches.get(first)?.base_offset();
        if begins > from {
            return None;
        }
        let mut bytes = 0_usize;
        let fitting = state.batches.range(first..).take_while(|batch| {
            let is_first = bytes == 0;
            bytes = bytes.saturating_add(batch.len());
            batch.next_offset() <= until && (is_first || bytes <= bytes_max)
        });
        let found: Vec<_> = fitting.cloned().collect();
        (!found.is_empty()).then_some(found)
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{
        BatchBuilder, BatchIdentity, GroupId, HybridTime, ProducerEpoch, ProducerId, RecordDraft,
        Sequence, Stamp, Term,
    };

    use super::*;

    fn batch(base: u64, count: u64, len: usize) -> RecordBatch {
        let mut builder = BatchBuilder::new(1024);
        for number in 0..count {
            let record = RecordDraft {
                key: None,
                value: Some(&vec![7; len]),
                headers: &[],
                timestamp_us: number,
                id: None,
            };
            builder.push(&record).unwrap();
        }
        let identity = BatchIdentity {
            producer_id: ProducerId::new(1),
            epoch: ProducerEpoch::new(0),
            base_sequence: Sequence::new(base),
            topic_hash: 0,
        };
        builder.finish(identity).stamp(Stamp {
            base_offset: Offset::new(base),
            term: Term::new(1),
            append_time: HybridTime::new(0),
            group: GroupId::new(1),
        })
    }

    fn bases(cache: &BatchCache, from: u64, until: u64, bytes_max: usize) -> Option<Vec<u64>> {
        let found = cache.read(Offset::new(from), Offset::new(until), bytes_max)?;
        Some(
            found
                .iter()
                .map(|batch| batch.base_offset().get())
                .collect(),
        )
    }

    #[test]
    fn read_returns_whole_batches_from_the_one_with_the_offset() {
        let cache = BatchCache::default();
        cache.push(&batch(0, 5, 8));
        assert_eq!(bases(&cache, 0, 5, 9999), None, "no subscriber yet");
        cache.add_subscriber();
        for base in [5, 10, 15] {
            cache.push(&batch(base, 5, 8));
        }
        assert_eq!(bases(&cache, 4, 20, 9999), None, "only in the log");
        assert_eq!(bases(&cache, 7, 20, 9999), Some(vec![5, 10, 15]));
        assert_eq!(bases(&cache, 10, 15, 9999), Some(vec![10]), "not committed");
        assert_eq!(bases(&cache, 5, 20, 1), Some(vec![5]), "one always fits");
        assert_eq!(bases(&cache, 20, 25, 9999), None);
        cache.remove_subscriber();
        assert_eq!(bases(&cache, 10, 20, 9999), None, "no subscriber left");
    }

    #[test]
    fn cache_is_cleared_after_a_gap_and_bounded_in_bytes() {
        let account = MemoryAccount::default();
        let cache = BatchCache::new(&account);
        cache.add_subscriber();
        cache.push(&batch(0, 1, 8));
        cache.push(&batch(9, 1, 8));
        assert_eq!(bases(&cache, 0, 10, 9999), None);
        assert_eq!(bases(&cache, 9, 10, 9999), Some(vec![9]));
        for base in 10..20 {
            cache.push(&batch(base, 1, BYTES_MAX / 3));
        }
        let held = cache.state.lock().bytes;
        assert!(account.used(Purpose::Caches) >= held as u64);
        assert!(held <= BYTES_MAX && held > BYTES_MAX / 2);
        assert_eq!(bases(&cache, 17, 20, 1), None);
        assert_eq!(bases(&cache, 18, 20, 1), Some(vec![18]));
        drop(cache);
        assert_eq!(account.used(Purpose::Caches), 0);
    }

    #[test]
    fn idle_caches_shrink_when_other_work_needs_memory() {
        let account = MemoryAccount::new(800_000);
        let caches = BatchCaches::new(&account);
        let [small, large] = [(1, 1), (2, 300)].map(|(group, batches)| {
            let cache = caches.open(GroupId::new(group));
            cache.add_subscriber();
            for base in 0..batches {
                cache.push_copy(&batch(base, 1, 1_000));
                assert!(account.used(Purpose::Caches) <= 100_000);
            }
            cache
        });
        let mut work = account.charge(Purpose::Producers, 720_000);
        caches.shrink();
        assert!(account.used(Purpose::Caches) <= 10_000);
        assert_eq!(bases(&small, 0, 1, 1), Some(vec![0]));
        assert_eq!(bases(&large, 299, 300, 1), Some(vec![299]));
        work.resize(800_000);
        caches.shrink();
        assert_eq!(account.used(Purpose::Caches), 0);
    }
}
