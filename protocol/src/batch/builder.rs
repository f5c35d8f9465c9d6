//! Building a batch record by record, in the buffer that it is sent from.
//!
//! Invariant: a refused record leaves the batch unchanged.

use bytes::{Bytes, BytesMut};

use crate::batch::compression::compress_after;
use crate::batch::draft::DraftBatch;
use crate::batch::layout;
use crate::batch::layout::{
    Attributes, BATCH_BYTES_MAX, BATCH_HEADER_LEN, BROKER_HEADER_LEN, BatchError,
    COMPRESSION_RATIO_MAX, Codec, MESSAGE_ID_LEN, RECORDS_PER_BATCH_MAX, RECORDS_WITH_IDS_MAX,
};
use crate::ids::{MessageId, ProducerEpoch, ProducerId, Sequence};
use crate::varint::{SCRATCH_LEN, Scratch, VARINT_LEN_MAX, varint_len, zigzag};

/// A record to be added to a batch.
#[derive(Clone, Copy, Debug)]
pub struct RecordDraft<'a> {
    /// The key. Records with the same key keep their order.
    pub key: Option<&'a [u8]>,
    /// The value. `None` is a tombstone, which marks the key as deleted.
    pub value: Option<&'a [u8]>,
    /// The headers: names with values, in order.
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
    /// Time of the record by the producer's clock, in microseconds since the Unix epoch.
    pub timestamp_us: u64,
    /// The application's id of the message.
    pub id: Option<MessageId>,
}

/// The producer and the topic of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchIdentity {
    /// Id of the producer.
    pub producer_id: ProducerId,
    /// Epoch of the producer.
    pub epoch: ProducerEpoch,
    /// Sequence of the first record.
    pub base_sequence: Sequence,
    /// The topic, as [`TopicId::hash32`](crate::TopicId::hash32).
    pub topic_hash: u32,
}

/// Builds one batch.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    /// Space for the header, followed by the records.
    bytes: Vec<u8>,
    ids: Vec<MessageId>,
    count: u32,
    base_timestamp_us: u64,
    max_timestamp_us: u64,
}

impl BatchBuilder {
    /// Creates a builder with memory for a batch of `capacity` bytes.
    pub fn new(capacity: usize) -> Self {
        let capacity = capacity.clamp(BATCH_HEADER_LEN, BATCH_BYTES_MAX);
        let mut bytes = Vec::with_capacity(capacity);
        bytes.resize(BATCH_HEADER_LEN, 0);
        Self {
            bytes,
            ids: Vec::new(),
            count: 0,
            base_timestamp_us: 0,
            max_timestamp_us: 0,
        }
    }

    /// Number of records.
    pub const fn record_count(&self) -> u32 {
        self.count
    }

    /// Length of the batch in bytes if it were finished now.
    #[inline]
    pub fn len(&self) -> usize {
        self.bytes.len() + self.ids.len() * MESSAGE_ID_LEN
    }

    /// Whether there is no record.
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Adds a record.
    ///
    /// # Errors
    /// The batch would have too many records or bytes, or message ids for only some of its records.
    #[inline]
    pub fn push(&mut self, record: &RecordDraft<'_>) -> Result<(), BatchError> {
        let base = if self.count == 0 {
            record.timestamp_us
        } else {
            self.base_timestamp_us
        };
        let delta = zigzag(record.timestamp_us.wrapping_sub(base).cast_signed());
        let content = content_len(record, delta);
        self.check_limits(record, content)?;

        self.base_timestamp_us = base;
        self.max_timestamp_us = self.max_timestamp_us.max(record.timestamp_us);
        self.count += 1;
        if let Some(id) = record.id {
            self.ids.push(id);
        }
        self.bytes.reserve(content + SCRATCH_LEN);
        self.write(record, content, delta);
        Ok(())
    }

    /// Finishes the batch without compression.
    ///
    /// # Panics
    /// The batch has no record.
    pub fn finish(mut self, identity: BatchIdentity) -> DraftBatch {
        let records_len = self.records_len();
        self.insert_ids();
        let attributes = self.attributes(Codec::NONE);
        self.seal(identity, attributes, records_len)
    }

    /// Finishes the batch. Its records are compressed if that makes them smaller.
    ///
    /// # Panics
    /// The batch has no record.
    pub fn finish_with(
        mut self,
        identity: BatchIdentity,
        codec: Codec,
        compress: impl FnOnce(&[u8]) -> Vec<u8>,
    ) -> DraftBatch {
        let plain = self.records();
        let packed = compress(plain);
        let worth = packed.len() < plain.len()
            && plain.len() as u64 <= (packed.len() as u64).saturating_mul(COMPRESSION_RATIO_MAX);
        if !worth {
            return self.finish(identity);
        }
        let uncompressed = plain.len();
        self.bytes.truncate(BATCH_HEADER_LEN);
        self.bytes.extend_from_slice(&packed);
        self.insert_ids();
        let attributes = self.attributes(codec);
        self.seal(identity, attributes, uncompressed)
    }

    /// Finishes the batch with LZ4 if that makes it smaller and `is_worth` agrees, which gets the
    /// length of the records before and after compression.
    ///
    /// # Panics
    /// The batch has no record.
    pub fn finish_compressed_if(
        mut self,
        identity: BatchIdentity,
        is_worth: impl FnOnce(usize, usize) -> bool,
    ) -> DraftBatch {
        let before = BATCH_HEADER_LEN + self.ids.len() * MESSAGE_ID_LEN;
        let bytes = compress_after(before, self.records());
        // LZ4 stays below `COMPRESSION_RATIO_MAX`: a byte stands for at most 255.
        let (plain, packed) = (self.records_len(), bytes.len() - before);
        if !is_worth(plain, packed) || packed >= plain {
            return self.finish(identity);
        }
        self.bytes = bytes;
        self.write_ids();
        let attributes = self.attributes(Codec::LZ4);
        self.seal(identity, attributes, plain)
    }

    /// Correct only before [`insert_ids`](Self::insert_ids).
    fn records(&self) -> &[u8] {
        self.bytes.split_at(BATCH_HEADER_LEN).1
    }

    const fn attributes(&self, codec: Codec) -> Attributes {
        Attributes {
            codec,
            control: false,
            has_ids: !self.ids.is_empty(),
        }
    }

    /// Length of the records. Correct only before [`insert_ids`](Self::insert_ids).
    fn records_len(&self) -> usize {
        self.bytes.len() - BATCH_HEADER_LEN
    }

    #[inline]
    fn check_limits(&self, record: &RecordDraft<'_>, content: usize) -> Result<(), BatchError> {
        let max = if record.id.is_some() {
            RECORDS_WITH_IDS_MAX
        } else {
            RECORDS_PER_BATCH_MAX
        };
        if self.count >= max {
            let count = u64::from(self.count) + 1;
            return Err(BatchError::RecordCount { count, max });
        }
        if self.count > 0 && record.id.is_some() == self.ids.is_empty() {
            return Err(BatchError::MixedIds);
        }
        let len = self.len().saturating_add(content) + VARINT_LEN_MAX + MESSAGE_ID_LEN;
        if len > BATCH_BYTES_MAX {
            return Err(BatchError::TooLarge { len: len as u64 });
        }
        Ok(())
    }

    #[inline]
    fn write(&mut self, record: &RecordDraft<'_>, content: usize, delta: u64) {
        let mut front = Scratch::new();
        front.varint(content as u64);
        front.byte(0);
        front.varint(delta);
        match record.key {
            None => front.byte(0),
            Some(key) => {
                front.varint(key.len() as u64 + 1);
                front.append_to(&mut self.bytes);
                self.bytes.extend_from_slice(key);
                front = Scratch::new();
            }
        }
        match record.value {
            None => {
                front.byte(0);
                front.append_to(&mut self.bytes);
            }
            Some(value) => {
                front.varint(value.len() as u64 + 1);
                front.append_to(&mut self.bytes);
                self.bytes.extend_from_slice(value);
            }
        }
        if record.headers.is_empty() {
            self.bytes.push(0);
        } else {
            self.write_headers(record.headers);
        }
    }

    fn write_headers(&mut self, headers: &[(&str, Option<&[u8]>)]) {
        let mut front = Scratch::new();
        front.varint(headers.len() as u64);
        for (name, value) in headers {
            front.varint(name.len() as u64);
            front.append_to(&mut self.bytes);
            self.bytes.extend_from_slice(name.as_bytes());
            front = Scratch::new();
            match value {
                None => front.byte(0),
                Some(value) => {
                    front.varint(value.len() as u64 + 1);
                    front.append_to(&mut self.bytes);
                    self.bytes.extend_from_slice(value);
                    front = Scratch::new();
                }
            }
        }
        front.append_to(&mut self.bytes);
    }

    /// Inserts the message ids between the header and the records.
    fn insert_ids(&mut self) {
        if self.ids.is_empty() {
            return;
        }
        let end = self.bytes.len();
        let area = self.ids.len() * MESSAGE_ID_LEN;
        self.bytes.resize(end + area, 0);
        self.bytes
            .copy_within(BATCH_HEADER_LEN..end, BATCH_HEADER_LEN + area);
        self.write_ids();
    }

    /// Writes the message ids into the space after the header.
    fn write_ids(&mut self) {
        let tail = self.bytes.get_mut(BATCH_HEADER_LEN..).unwrap_or_default();
        let (slots, _) = tail.as_chunks_mut::<MESSAGE_ID_LEN>();
        for (slot, id) in slots.iter_mut().zip(&self.ids) {
            *slot = id.get().to_le_bytes();
        }
    }

    /// Finishes a control batch.
    pub(crate) fn finish_control(self, skipped: Sequence) -> DraftBatch {
        let identity = BatchIdentity {
            producer_id: ProducerId::new(0),
            epoch: ProducerEpoch::new(0),
            base_sequence: skipped,
            topic_hash: 0,
        };
        let attributes = Attributes {
            codec: Codec::NONE,
            control: true,
            has_ids: false,
        };
        let records_len = self.records_len();
        self.seal(identity, attributes, records_len)
    }

    fn seal(
        mut self,
        identity: BatchIdentity,
        attributes: Attributes,
        uncompressed: usize,
    ) -> DraftBatch {
        assert!(self.count > 0, "a batch has at least one record");
        let count = self.count;
        let base = self.base_timestamp_us;
        let max = self.max_timestamp_us;
        let bytes = &mut self.bytes;
        let length_field = |len: usize| u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes();
        let batch_len = length_field(bytes.len() - BROKER_HEADER_LEN);
        layout::put(bytes, layout::BATCH_LEN, &batch_len);
        layout::put(bytes, layout::MAGIC, &layout::MAGIC_AND_VERSION);
        layout::put(bytes, layout::ATTRIBUTES, &attributes.bits().to_le_bytes());
        layout::put(
            bytes,
            layout::PRODUCER_ID,
            &identity.producer_id.get().to_le_bytes(),
        );
        layout::put(
            bytes,
            layout::PRODUCER_EPOCH,
            &identity.epoch.get().to_le_bytes(),
        );
        layout::put(bytes, layout::RECORD_COUNT, &count.to_le_bytes());
        layout::put(
            bytes,
            layout::BASE_SEQUENCE,
            &identity.base_sequence.get().to_le_bytes(),
        );
        layout::put(bytes, layout::BASE_TIMESTAMP, &base.to_le_bytes());
        layout::put(bytes, layout::MAX_TIMESTAMP, &max.to_le_bytes());
        layout::put(bytes, layout::UNCOMPRESSED_LEN, &length_field(uncompressed));
        layout::put(
            bytes,
            layout::TOPIC_HASH,
            &identity.topic_hash.to_le_bytes(),
        );
        let checksum = layout::body_checksum(bytes);
        layout::put(bytes, layout::BODY_CRC, &checksum.to_le_bytes());
        DraftBatch::built(BytesMut::from(Bytes::from(self.bytes)))
    }
}

/// Length of a record without its length field.
#[inline]
fn content_len(record: &RecordDraft<'_>, delta: u64) -> usize {
    let mut len = 1 + varint_len(delta) + optional_len(record.key) + optional_len(record.value);
    len += varint_len(record.headers.len() as u64);
    for (name, value) in record.headers {
        len += varint_len(name.len() as u64) + name.len() + optional_len(*value);
    }
    len
}

#[inline]
fn optional_len(field: Option<&[u8]>) -> usize {
    match field {
        None => 1,
        Some(bytes) => varint_len(bytes.len() as u64 + 1) + bytes.len(),
    }
}
