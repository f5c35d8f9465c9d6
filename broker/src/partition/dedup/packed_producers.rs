//! A queue of producers in little memory: about 10 bytes for each, without its receipts.
//!
//! The layout is never stored, and may differ between replicas. No result depends on it.

use std::collections::VecDeque;
use std::ops::Range;

use quorate_protocol::internal::FieldReader;
use quorate_protocol::{ProducerEpoch, ProducerId, Sequence};

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::dedup::position::{unzigzag, zigzag};
use crate::partition::dedup::producer_state::ProducerState;
use crate::partition::dedup::receipts::Receipts;

/// Limits the bytes that a removal moves, and the entries that a search skips.
const CHUNK_PRODUCERS: usize = 64;
/// Enough for most entries with all their receipts.
const ENTRY_BYTES: usize = 256;
const ENTRY_INVARIANT: &str = "a chunk has a valid entry for each of its tags";

/// Producers in the order in which they were added.
#[derive(Debug, Default)]
pub(super) struct PackedProducers {
    /// No chunk is empty.
    chunks: VecDeque<ProducerChunk>,
    len: usize,
    /// No producer with receipts has an earlier last second.
    receipts_since: u64,
}

impl PackedProducers {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn memory(&self) -> usize {
        let content: usize = self.chunks.iter().map(ProducerChunk::heap_bytes).sum();
        content + self.chunks.capacity() * size_of::<ProducerChunk>()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = ProducerState> {
        self.chunks.iter().flat_map(ProducerChunk::iter)
    }

    /// The id and the last second of the first producer.
    pub(super) fn first(&self) -> Option<(ProducerId, u64)> {
        let chunk = self.chunks.front()?;
        let (_, entry) = chunk.entries().next().expect(ENTRY_INVARIANT);
        let producer = chunk
            .read_sequence(&mut Reader::new(entry))
            .expect(ENTRY_INVARIANT);
        Some((producer.id, producer.last_second))
    }

    pub(super) fn get(&self, id: ProducerId) -> Option<ProducerState> {
        let found = self.chunks.iter().find_map(|chunk| chunk.find(id))?;
        Some(found.producer)
    }

    /// Adds a producer that is not in the queue.
    pub(super) fn push(&mut self, producer: &ProducerState) {
        match self.chunks.back_mut() {
            Some(chunk) if chunk.tags.len() < CHUNK_PRODUCERS => chunk.push(producer),
            _ => self.chunks.push_back(ProducerChunk::new(producer)),
        }
        self.len += 1;
        self.receipts_since = self.receipts_since.min(producer.last_second);
    }

    pub(super) fn remove(&mut self, id: ProducerId) -> Option<ProducerState> {
        let mut chunks = self.chunks.iter_mut().enumerate();
        let (number, found, chunk) =
            chunks.find_map(|(number, chunk)| Some((number, chunk.find(id)?, chunk)))?;

        chunk.tags.remove(found.index);
        chunk.bytes.drain(found.bytes);
        self.len -= 1;
        if chunk.tags.is_empty() {
            self.chunks.remove(number);
        }

        // Producers that write again leave gaps between those that have ended.
        if self.chunks.len() > 2 * self.len.div_ceil(CHUNK_PRODUCERS) {
            let sparse = std::mem::take(self);
            sparse.iter().for_each(|producer| self.push(&producer));
        }
        Some(found.producer)
    }

    /// Drops the receipts of the producers whose last second is before this one. Returns false if
    /// there were certainly none.
    pub(super) fn drop_receipts_before(&mut self, second: u64) -> bool {
        if second <= self.receipts_since {
            return false;
        }

        self.receipts_since = u64::MAX;
        for chunk in &mut self.chunks {
            if chunk.receipts_since < second {
                chunk.drop_receipts_before(second);
            }
            self.receipts_since = self.receipts_since.min(chunk.receipts_since);
        }
        true
    }
}

/// Consecutive producers of the queue.
#[derive(Debug)]
struct ProducerChunk {
    base_id: u64,
    base_second: u64,
    /// No producer has a higher id. Most new producers are above it, and need no search.
    id_max: ProducerId,
    /// No producer with receipts has an earlier last second.
    receipts_since: u64,
    /// The [`tag`] of each producer.
    tags: Vec<u16>,
    /// The entry of each producer, after its length. An entry has four varints: the differences
    /// from the two bases, the epoch and the next sequence. The receipts follow, if there are any.
    bytes: Vec<u8>,
}

/// A producer, and its place in a chunk.
struct FoundProducer {
    producer: ProducerState,
    index: usize,
    bytes: Range<usize>,
}

impl ProducerChunk {
    fn new(first: &ProducerState) -> Self {
        let mut chunk = Self {
            base_id: first.id.get(),
            base_second: first.last_second,
            id_max: first.id,
            receipts_since: u64::MAX,
            tags: Vec::with_capacity(CHUNK_PRODUCERS),
            bytes: Vec::new(),
        };
        chunk.push(first);
        chunk
    }

    const fn heap_bytes(&self) -> usize {
        self.tags.capacity() * size_of::<u16>() + self.bytes.capacity()
    }

    fn push(&mut self, producer: &ProducerState) {
        let mut entry = Writer::with_capacity(ENTRY_BYTES);
        entry.varint(zigzag(self.base_id, producer.id.get()));
        entry.varint(zigzag(self.base_second, producer.last_second));
        entry.varint(producer.epoch.get().into());
        entry.varint(producer.next.get());
        if !producer.receipts.is_empty() {
            producer.receipts.pack(&mut entry);
            self.receipts_since = self.receipts_since.min(producer.last_second);
        }

        let mut length = Writer::default();
        length.count(entry.written().len());
        self.bytes.extend_from_slice(length.written());
        self.bytes.extend_from_slice(entry.written());
        self.tags.push(tag(producer.id));
        self.id_max = self.id_max.max(producer.id);
        if self.tags.len() == CHUNK_PRODUCERS {
            self.shrink();
        }
    }

    /// Copies the bytes, because an allocator may keep the whole of a buffer that is shrunk.
    fn shrink(&mut self) {
        if self.bytes.len() < self.bytes.capacity() {
            self.bytes = self.bytes.as_slice().to_vec();
        }
    }

    /// Each entry, with the range that it and its length take in `bytes`.
    fn entries(&self) -> impl Iterator<Item = (Range<usize>, &[u8])> {
        let mut rest = FieldReader::new(&self.bytes);
        self.tags.iter().map(move |_| {
            let start = self.bytes.len() - rest.len();
            let entry = rest.varint().and_then(|length| rest.bytes(length));
            (
                start..self.bytes.len() - rest.len(),
                entry.expect(ENTRY_INVARIANT),
            )
        })
    }

    /// Reads an entry up to its receipts.
    fn read_sequence(&self, entry: &mut Reader<'_>) -> Result<ProducerState, CodecError> {
        Ok(ProducerState {
            id: ProducerId::new(unzigzag(self.base_id, entry.varint()?)),
            last_second: unzigzag(self.base_second, entry.varint()?),
            epoch: ProducerEpoch::new(entry.varint_u32()?),
            next: Sequence::new(entry.varint()?),
            receipts: Receipts::NONE,
        })
    }

    fn unpack(&self, entry: &[u8]) -> ProducerState {
        let mut entry = Reader::new(entry);
        let mut producer = self.read_sequence(&mut entry).expect(ENTRY_INVARIANT);
        if !entry.is_empty() {
            producer.receipts = Receipts::unpack(entry).expect(ENTRY_INVARIANT);
        }
        producer
    }

    fn iter(&self) -> impl Iterator<Item = ProducerState> {
        self.entries().map(|(_, entry)| self.unpack(entry))
    }

    fn find(&self, id: ProducerId) -> Option<FoundProducer> {
        if id > self.id_max || !self.tags.contains(&tag(id)) {
            return None;
        }

        let entries = self.entries().enumerate().zip(&self.tags);
        entries
            .filter(|(_, other)| **other == tag(id))
            .map(|((index, (bytes, entry)), _)| FoundProducer {
                producer: self.unpack(entry),
                index,
                bytes,
            })
            .find(|found| found.producer.id == id)
    }

    fn drop_receipts_before(&mut self, second: u64) {
        let producers: Vec<_> = self.iter().collect();
        self.tags.clear();
        self.bytes.clear();
        self.receipts_since = u64::MAX;

        for mut producer in producers {
            if producer.last_second < second {
                producer.receipts = Receipts::NONE;
            }
            self.push(&producer);
        }
        self.shrink();
    }
}

/// A short hash of an id. Its low bits would not do: the first ids of all principals share them.
const fn tag(id: ProducerId) -> u16 {
    (id.get().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48) as u16
}

#[cfg(test)]
mod tests {
    use quorate_protocol::HybridTime;

    use super::*;
    use crate::partition::dedup::{BatchFingerprint, BatchPosition};

    fn producer(id: u64, second: u64) -> ProducerState {
        let mut producer = ProducerState::new(ProducerId::new(id));
        let batch = BatchFingerprint {
            producer: producer.id,
            epoch: ProducerEpoch::new(u32::MAX),
            base_sequence: Sequence::new(id / 2),
            count: 3,
            body_crc: 7,
        };
        producer.add(
            batch,
            BatchPosition::ZERO,
            HybridTime::from_parts(second * 1_000_000, 0),
        );
        producer
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(16))]

        #[test]
        fn packed_queue_behaves_as_a_list(
            steps in proptest::collection::vec((0..300_u64, 0..5_000_u64), 1_500),
        ) {
            let mut packed = PackedProducers::default();
            let mut list = Vec::<ProducerState>::new();
            for (number, second) in steps {
                let next = producer(number.reverse_bits(), second);
                let index = list.iter().position(|known| known.id == next.id);
                let known = index.map(|index| list.remove(index));
                assert_eq!(packed.get(next.id), known);
                assert_eq!(packed.remove(next.id), known);

                if second % 50 == 0 {
                    packed.drop_receipts_before(second);
                    let old = list.iter_mut().filter(|known| known.last_second < second);
                    old.for_each(|known| known.receipts = Receipts::NONE);
                } else {
                    packed.push(&next);
                    list.push(next);
                }
                assert_eq!(packed.len(), list.len());
                assert_eq!(packed.first(), list.first().map(|first| (first.id, first.last_second)));
            }
            assert_eq!(Vec::from_iter(packed.iter()), list);
        }
    }

    #[test]
    fn producers_with_the_same_tag_are_told_apart() {
        let low = producer(0, 1);
        let same_tag = (1..u64::MAX).find(|id| tag(ProducerId::new(*id)) == tag(low.id));
        let high = producer(same_tag.unwrap(), 2);
        let mut packed = PackedProducers::default();
        packed.push(&high);
        assert_eq!(packed.get(low.id), None);

        packed.push(&low);
        assert_eq!(packed.remove(low.id), Some(low));
        assert_eq!(packed.get(high.id), Some(high));
    }

    #[test]
    fn gaps_between_ended_producers_are_freed() {
        let mut packed = PackedProducers::default();
        (0..3_200).for_each(|id| packed.push(&producer(id, 1)));
        let full = packed.memory();

        for id in (0..3_200).filter(|id| id % 64 != 0) {
            packed.remove(ProducerId::new(id)).unwrap();
        }
        assert!(packed.memory() < full / 16, "{} of {full}", packed.memory());
    }
}
