//! Validates a batch before deduplication: topic, sizes, sequence numbers, encoding.
//!
//! No I/O. Reads only the first record, unless the topic is compacted or the batch is larger than
//! the topic's limit for one record.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_protocol::{
    ByteSize, COMPACTED_KEY_BYTES_MAX, Codec, DraftBatch, ErrorCode, PartitionId, RecordView,
    TopicId, TopicSettings, decompress, partition_of_key, records,
};

use crate::partition::dedup::WindowLimits;
use crate::partition::receipt::Refusal;

/// Bytes that headers, ids and lengths may add to a batch whose keys and values have the allowed
/// size. The frame around a batch allows no more.
const BATCH_FRAMING_BYTES: u64 = 4_096 - 16;
/// Bytes that headers and lengths may add to a record whose key and value have the allowed size.
const RECORD_FRAMING_BYTES: u32 = 1_024;

/// The settings of an open partition's topic. They can change at any time.
#[derive(Debug)]
pub(crate) struct LiveSettings {
    current: RwLock<TopicSettings>,
    /// Counts the changes.
    version: AtomicU64,
}

impl LiveSettings {
    pub(crate) fn get(&self) -> TopicSettings {
        *self.current.read()
    }

    pub(crate) fn set(&self, settings: TopicSettings) {
        let before = std::mem::replace(&mut *self.current.write(), settings);
        if before != settings {
            self.version.fetch_add(1, Ordering::Release);
        }
    }
}

/// The limits of one partition.
#[derive(Debug, Clone)]
pub(crate) struct Rules {
    settings: Arc<LiveSettings>,
    /// The version of the settings that the fields below come from.
    version: u64,
    topic_hash: u32,
    batch_bytes_max: u64,
    record_bytes_max: u32,
    pub(crate) window: WindowLimits,
    /// Only the newest record of each key is kept.
    pub(crate) compacted: bool,
    /// The number of this partition.
    partition: u32,
    /// How many partitions its topic has.
    partitions: u32,
}

impl Rules {
    pub(crate) fn new(topic: TopicId, settings: &TopicSettings, batch_bytes_max: ByteSize) -> Self {
        let live = LiveSettings {
            current: RwLock::new(*settings),
            version: AtomicU64::new(0),
        };
        Self {
            settings: Arc::new(live),
            version: 0,
            topic_hash: topic.hash32(),
            batch_bytes_max: batch_bytes_max.get(),
            record_bytes_max: settings.record_bytes_max,
            window: WindowLimits::of_topic(settings),
            compacted: settings.is_compacted(),
            partition: 0,
            partitions: 1,
        }
    }

    /// The same rules for one of several partitions.
    pub(crate) fn of_partition(self, partition: PartitionId, partitions: u32) -> Self {
        Self {
            partition: partition.get(),
            partitions,
            ..self
        }
    }

    pub(crate) fn settings(&self) -> &Arc<LiveSettings> {
        &self.settings
    }

    /// Adopts the current settings.
    pub(crate) fn refresh(&mut self) {
        let version = self.settings.version.load(Ordering::Acquire);
        if version != self.version {
            let settings = self.settings.get();
            self.version = version;
            self.record_bytes_max = settings.record_bytes_max;
            self.window = WindowLimits::of_topic(&settings);
        }
    }

    pub(crate) fn check(&self, draft: &DraftBatch) -> Result<(), Refusal> {
        self.check_batch(draft)?;
        let before_records = (draft.sent_len() - draft.payload().len()) as u64;
        self.check_length(before_records + u64::from(draft.uncompressed_len()))?;
        check_encoding(draft)?;
        self.check_records(draft)
    }

    /// All checks but those of the encoding and the decompressed sizes, which a copy's source may
    /// have allowed when the records were published.
    pub(crate) fn check_batch(&self, draft: &DraftBatch) -> Result<(), Refusal> {
        if draft.topic_hash() != self.topic_hash {
            return Err(Refusal::new(
                ErrorCode::TOPIC_MISMATCH,
                "the batch is for another topic: refresh the topology",
            ));
        }
        if draft.attributes().control {
            return Err(Refusal::new(
                ErrorCode::INVALID_ARGUMENT,
                "only brokers write control batches",
            ));
        }
        self.check_length(draft.sent_len() as u64)?;
        let numbers_end = draft
            .base_sequence()
            .checked_add(u64::from(draft.record_count()));
        if numbers_end.is_none() {
            return Err(Refusal::new(
                ErrorCode::MALFORMED,
                "the sequence numbers of the batch overflow",
            ));
        }
        if self.compacted {
            check_keys(draft, self.partition, self.partitions)?;
        }
        Ok(())
    }

    fn check_length(&self, bytes: u64) -> Result<(), Refusal> {
        let limit = self.batch_bytes_max;
        if bytes <= limit.saturating_add(BATCH_FRAMING_BYTES) {
            return Ok(());
        }
        let detail = format!("a batch of {bytes} bytes exceeds limits.batch_bytes_max, {limit}");
        Err(Refusal::new(ErrorCode::BATCH_TOO_LARGE, detail))
    }

    /// Checks each record against the topic's limit. `producer.compression = auto` compresses no
    /// batch that would have to be decompressed for that.
    fn check_records(&self, draft: &DraftBatch) -> Result<(), Refusal> {
        let total = draft.uncompressed_len();
        let most = self.record_bytes_max.saturating_add(RECORD_FRAMING_BYTES);
        if total <= most {
            return Ok(());
        }
        if draft.record_count() == 1 {
            return Err(self.record_too_large(u64::from(total)));
        }
        let decompressed;
        let plain = match draft.attributes().codec {
            Codec::NONE => draft.payload(),
            codec => {
                decompressed = decompress(Bytes::copy_from_slice(draft.payload()), codec, total)
                    .map_err(|error| Refusal::new(ErrorCode::MALFORMED, error.to_string()))?;
                &*decompressed
            }
        };
        let mut largest = 0usize;
        for record in records(plain, draft.record_count(), draft.base_timestamp_us()) {
            let RecordView { key, value, .. } =
                record.map_err(|error| Refusal::new(ErrorCode::MALFORMED, error.to_string()))?;
            largest = largest.max(key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len));
        }
        let largest = largest as u64;
        if largest > u64::from(most) {
            return Err(self.record_too_large(largest));
        }
        Ok(())
    }

    /// Whether the topic is compacted, and all records of a checked batch are tombstones.
    pub(crate) fn only_deletes_keys(&self, draft: &DraftBatch) -> bool {
        let mut all = records(
            draft.payload(),
            draft.record_count(),
            draft.base_timestamp_us(),
        );
        self.compacted && all.all(|record| record.is_ok_and(|record| record.value.is_none()))
    }

    fn record_too_large(&self, bytes: u64) -> Refusal {
        let limit = self.record_bytes_max;
        let detail =
            format!("a record of {bytes} bytes exceeds the topic's record_bytes_max, {limit}");
        Refusal::new(ErrorCode::BATCH_TOO_LARGE, detail)
    }
}

/// Refuses a batch whose start shows that readers cannot decode it. A wrong encoder usually fails
/// there, and reading all records would slow every publisher down.
fn check_encoding(draft: &DraftBatch) -> Result<(), Refusal> {
    match draft.attributes().codec {
        Codec::NONE => {
            let count = draft.record_count();
            // After the only record, a second step finds trailing bytes.
            let steps = if count == 1 { 2 } else { 1 };
            records(draft.payload(), count, draft.base_timestamp_us())
                .take(steps)
                .try_for_each(|record| record.map(|_| ()))
                .map_err(|error| Refusal::new(ErrorCode::MALFORMED, error.to_string()))
        }
        Codec::LZ4 if begins_as_lz4_block(draft.payload(), draft.uncompressed_len()) => Ok(()),
        Codec::LZ4 => Err(Refusal::new(
            ErrorCode::MALFORMED,
            "the records of the batch are not an LZ4 block: send one raw block, without a frame \
             or a length before it",
        )),
        codec => Err(Refusal::new(
            ErrorCode::UNSUPPORTED_CODEC,
            format!(
                "readers cannot decompress codec {}: publish with codec 1 (LZ4) or 0 (none)",
                codec.get()
            ),
        )),
    }
}

/// Whether the first sequence of an LZ4 block is valid: its literals are the whole content, or a
/// match follows that points into them.
fn begins_as_lz4_block(mut block: &[u8], plain_len: u32) -> bool {
    let Some(&token) = block.split_off_first() else {
        return false;
    };
    let mut literals = usize::from(token >> 4);
    let mut length_continues = literals == 15;
    while length_continues && let Some(&more) = block.split_off_first() {
        literals += usize::from(more);
        length_continues = more == u8::MAX;
    }
    match block.get(literals..) {
        Some([]) => u32::try_from(literals) == Ok(plain_len),
        Some(&[low, high, ..]) => {
            (1..=literals).contains(&usize::from(u16::from_le_bytes([low, high])))
        }
        _ => false,
    }
}

/// In a compacted topic each record needs a key that the broker can read, and that belongs to this
/// partition: `get` looks in no other, and the records of two partitions have no order.
fn check_keys(draft: &DraftBatch, partition: u32, partitions: u32) -> Result<(), Refusal> {
    if draft.attributes().codec != Codec::NONE {
        return Err(Refusal::new(
            ErrorCode::UNSUPPORTED_CODEC,
            "the topic is compacted, and brokers do not decompress keys: publish without compression \
             (producer.compression = none)",
        ));
    }
    let all = records(
        draft.payload(),
        draft.record_count(),
        draft.base_timestamp_us(),
    );
    for (number, record) in all.enumerate() {
        let record =
            record.map_err(|error| Refusal::new(ErrorCode::MALFORMED, error.to_string()))?;
        let problem = match record.key {
            None => "has no key".to_owned(),
            Some(key) if key.len() > COMPACTED_KEY_BYTES_MAX => {
                format!("has a key of {} bytes", key.len())
            }
            Some(key) => match partition_of_key(key, partitions) {
                own if own == partition => continue,
                own => return Err(foreign_key(number, partition, own)),
            },
        };
        return Err(Refusal::new(
            ErrorCode::INVALID_ARGUMENT,
            format!(
                "message {number} of the batch {problem}: the topic keeps the newest message of each key, which has at \
                 most {COMPACTED_KEY_BYTES_MAX} bytes"
            ),
        ));
    }
    Ok(())
}

fn foreign_key(number: usize, partition: u32, own: u32) -> Refusal {
    let detail = format!(
        "message {number} of the batch was sent to partition {partition}, but the topic is compacted and keeps its key in partition \
         {own}: name no partition, and use producer.partitioner = hash"
    );
    Refusal::new(ErrorCode::INVALID_ARGUMENT, detail)
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{
        BatchBuilder, BatchIdentity, ProducerEpoch, ProducerId, RecordDraft, Sequence, compress,
    };

    use super::*;
    use crate::tests::undecodable;

    const TOPIC: TopicId = TopicId::new(77);
    const BATCH_MAX: usize = 64 << 10;
    const RECORD_MAX: usize = 2_048;

    fn draft(topic: TopicId, sizes: &[usize], base: u64, codec: Codec) -> DraftBatch {
        let mut builder = BatchBuilder::new(1_024);
        for size in sizes {
            let record = RecordDraft {
                key: None,
                value: Some(&vec![b'x'; *size]),
                headers: &[],
                timestamp_us: 5,
                id: None,
            };
            builder.push(&record).unwrap();
        }
        let identity = BatchIdentity {
            producer_id: ProducerId::new(1),
            epoch: ProducerEpoch::new(0),
            base_sequence: Sequence::new(base),
            topic_hash: topic.hash32(),
        };
        builder.finish_compressed_if(identity, |_, _| codec == Codec::LZ4)
    }

    fn refused(draft: &DraftBatch) -> Option<ErrorCode> {
        let settings = TopicSettings {
            record_bytes_max: u32::try_from(RECORD_MAX).unwrap(),
            ..TopicSettings::default()
        };
        let batch_max = ByteSize::new(BATCH_MAX as u64);
        Rules::new(TOPIC, &settings, batch_max)
            .check(draft)
            .err()
            .map(|refusal| refusal.code)
    }

    #[test]
    fn record_is_refused_when_it_exceeds_the_limit() {
        let too_large = Some(ErrorCode::BATCH_TOO_LARGE);
        for codec in [Codec::NONE, Codec::LZ4] {
            let alone = |size| refused(&draft(TOPIC, &[size], 0, codec));
            assert_eq!(alone(RECORD_MAX), None);
            assert_eq!(alone(RECORD_MAX + 1_024), too_large);
            let among = |size| refused(&draft(TOPIC, &[10, size, 10], 0, codec));
            assert_eq!(among(RECORD_MAX + 1_024), None);
            assert_eq!(among(RECORD_MAX + 1_025), too_large);
        }
    }

    #[test]
    fn undecodable_batch_is_refused_unless_it_is_copied() {
        let plain = undecodable::RECORD.repeat(3);
        let block = compress(&plain);
        let length = u32::try_from(plain.len()).unwrap().to_le_bytes();
        let after = |prefix: &[u8]| [prefix, block.as_slice()].concat();
        let malformed = ErrorCode::MALFORMED;
        let cases = [
            (Codec::ZSTD, 3, block.clone(), ErrorCode::UNSUPPORTED_CODEC),
            (Codec::LZ4, 3, after(&length), malformed),
            (Codec::LZ4, 3, after(b"\x04\x22\x4d\x18"), malformed),
            (Codec::NONE, 3, vec![0xff; plain.len()], malformed),
            (Codec::NONE, 1, plain.clone(), malformed),
        ];
        let rules = Rules::new(TOPIC, &TopicSettings::default(), ByteSize::new(1 << 16));
        for (codec, count, payload, code) in cases {
            let draft = undecodable::draft(TOPIC, codec, count, &payload);
            assert_eq!(refused(&draft), Some(code), "{payload:?}");
            assert_eq!(rules.check_batch(&draft), Ok(()));
        }
        for (codec, payload) in [(Codec::NONE, plain), (Codec::LZ4, block)] {
            assert_eq!(
                refused(&undecodable::draft(TOPIC, codec, 3, &payload)),
                None
            );
        }
    }

    #[test]
    fn lz4_block_is_accepted_with_any_number_of_literals() {
        let distinct: Vec<u8> = (0..300_u16).flat_map(u16::to_be_bytes).collect();
        for length in 1..distinct.len() {
            for plain in [distinct[..length].to_vec(), distinct[..length].repeat(3)] {
                let plain_len = u32::try_from(plain.len()).unwrap();
                assert!(
                    begins_as_lz4_block(&compress(&plain), plain_len),
                    "{length}"
                );
            }
        }
    }

    #[test]
    fn lz4_block_is_refused_when_its_first_sequence_is_wrong() {
        assert!(begins_as_lz4_block(b"\x20ab\x02\0", 20));
        let wrong: [&[u8]; 6] = [
            b"",
            b"\xf0\xff",
            b"\x20a",
            b"\x20ab",
            b"\x20ab\0\0",
            b"\x20ab\x03\0",
        ];
        for block in wrong {
            assert!(!begins_as_lz4_block(block, 20), "{block:?}");
        }
    }

    #[test]
    fn undecodable_batch_never_enters_a_compacted_topic() {
        for batch in undecodable::batches() {
            assert!(check_keys(&batch.into_copy(0), 0, 1).is_err());
        }
    }

    #[test]
    fn open_partition_adopts_a_changed_record_limit() {
        let large = draft(TOPIC, &[RECORD_MAX * 2], 0, Codec::NONE);
        let mut settings = TopicSettings {
            record_bytes_max: u32::try_from(RECORD_MAX).unwrap(),
            ..TopicSettings::default()
        };
        let mut rules = Rules::new(TOPIC, &settings, ByteSize::new(BATCH_MAX as u64));
        assert!(rules.check(&large).is_err());
        settings.record_bytes_max *= 2;
        rules.settings().set(settings);
        rules.refresh();
        assert_eq!(rules.check(&large).map_err(|refusal| refusal.code), Ok(()));
    }

    #[test]
    fn batch_is_refused_when_it_exceeds_the_limit_and_framing() {
        for codec in [Codec::NONE, Codec::LZ4] {
            let full = vec![1_000; BATCH_MAX / 1_000];
            assert_eq!(refused(&draft(TOPIC, &full, 0, codec)), None);
            let over = vec![1_000; BATCH_MAX / 1_000 + 5];
            let code = refused(&draft(TOPIC, &over, 0, codec));
            assert_eq!(code, Some(ErrorCode::BATCH_TOO_LARGE));
        }
    }

    #[test]
    fn batch_is_refused_for_another_topic_or_sequence_overflow() {
        let foreign = draft(TopicId::new(5), &[1], 0, Codec::NONE);
        assert_eq!(refused(&foreign), Some(ErrorCode::TOPIC_MISMATCH));
        let last = draft(TOPIC, &[1, 1], u64::MAX - 1, Codec::NONE);
        assert_eq!(refused(&last), Some(ErrorCode::MALFORMED));
    }

    #[test]
    fn compacted_partition_refuses_the_keys_of_another() {
        let batch_of = |keys: &[&str]| {
            let mut builder = BatchBuilder::new(1_024);
            for key in keys {
                let tombstone = RecordDraft {
                    key: Some(key.as_bytes()),
                    value: None,
                    headers: &[],
                    timestamp_us: 5,
                    id: None,
                };
                builder.push(&tombstone).unwrap();
            }
            builder.finish(BatchIdentity::default())
        };
        let own = partition_of_key(b"ann", 2);
        assert!(check_keys(&batch_of(&["ann"]), own, 2).is_ok());
        let refusal = check_keys(&batch_of(&["ann"]), 1 - own, 2).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::INVALID_ARGUMENT);
        let mut keys = (0..).map(|number| format!("key-{number}"));
        let other = keys.find(|key| partition_of_key(key.as_bytes(), 2) != own);
        assert!(check_keys(&batch_of(&["ann", &other.unwrap()]), own, 2).is_err());
    }

    #[test]
    fn compacted_partition_refuses_missing_and_long_keys() {
        let long = [b'k'; COMPACTED_KEY_BYTES_MAX + 1];
        for key in [None, Some(long.as_slice())] {
            let mut builder = BatchBuilder::new(1_024);
            let record = RecordDraft {
                key,
                value: None,
                headers: &[],
                timestamp_us: 5,
                id: None,
            };
            builder.push(&record).unwrap();
            let refusal = check_keys(&builder.finish(BatchIdentity::default()), 0, 1).unwrap_err();
            assert_eq!(refusal.code, ErrorCode::INVALID_ARGUMENT);
        }
    }

    #[test]
    fn compressed_batch_is_refused_by_a_compacted_topic() {
        let mut builder = BatchBuilder::new(1_024);
        let record = RecordDraft {
            key: Some(b"ann"),
            value: Some(&[b'x'; 100]),
            headers: &[],
            timestamp_us: 5,
            id: None,
        };
        builder.push(&record).unwrap();
        let draft = builder.finish_with(BatchIdentity::default(), Codec::LZ4, |_| vec![0; 50]);
        assert_eq!(
            check_keys(&draft, 0, 1).unwrap_err().code,
            ErrorCode::UNSUPPORTED_CODEC
        );
    }
}
