//! The position of each field of a batch, and the checks of a batch.

use crate::batch::publisher;
use crate::checksum::crc32c;
use crate::error_code::ErrorCode;
use crate::wire_code::wire_code;

/// Length of the part of the header that the leader sets.
pub const BROKER_HEADER_LEN: usize = 40;
/// Length of the header, which precedes the message ids and records.
pub const BATCH_HEADER_LEN: usize = 96;
/// Maximum length of a batch in bytes.
pub const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum number of records in a batch.
pub const RECORDS_PER_BATCH_MAX: u32 = 65_536;
/// Maximum number of records in a batch with message ids.
pub const RECORDS_WITH_IDS_MAX: u32 = 4096;
/// Maximum length of the records of a batch before compression, in bytes.
pub const UNCOMPRESSED_BYTES_MAX: u32 = 64 * 1024 * 1024;

/// Maximum ratio of the length of the records before compression to that after it.
pub(crate) const COMPRESSION_RATIO_MAX: u64 = 1000;
/// Length of a message id in bytes.
pub(crate) const MESSAGE_ID_LEN: usize = 16;
/// Minimum length of a record: six one-byte fields.
pub(crate) const RECORD_BYTES_MIN: u64 = 6;

pub(crate) const BASE_OFFSET: usize = 0;
pub(crate) const TERM: usize = 8;
pub(crate) const APPEND_TIME: usize = 16;
pub(crate) const HEADER_CRC: usize = 24;
pub(crate) const BATCH_LEN: usize = 28;
pub(crate) const GROUP: usize = 32;
pub(crate) const MAGIC: usize = 36;
pub(crate) const BODY_CRC: usize = 40;
pub(crate) const ATTRIBUTES: usize = 44;
pub(crate) const PUBLISHER_LEN: usize = 46;
pub(crate) const PRODUCER_ID: usize = 48;
pub(crate) const PRODUCER_EPOCH: usize = 56;
pub(crate) const RECORD_COUNT: usize = 60;
pub(crate) const BASE_SEQUENCE: usize = 64;
pub(crate) const BASE_TIMESTAMP: usize = 72;
pub(crate) const MAX_TIMESTAMP: usize = 80;
pub(crate) const UNCOMPRESSED_LEN: usize = 88;
pub(crate) const TOPIC_HASH: usize = 92;

/// Magic, version and a zero byte.
pub(crate) const MAGIC_AND_VERSION: [u8; 4] = [0x51, 0x42, 1, 0];

wire_code! {
    /// The compression of the records of a batch.
    Codec(u8) {
        /// No compression.
        NONE = 0,
        /// LZ4 block.
        LZ4 = 1,
        /// Zstandard frame. Readers lack it, so brokers refuse it from publishers. A log may have
        /// such batches from a broker of version 0.5 or older.
        ZSTD = 2,
    }
}

/// The attributes of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attributes {
    /// The compression of the records.
    pub codec: Codec,
    /// Whether the batch holds a control record, not records of a producer.
    pub control: bool,
    /// Whether the batch has message ids.
    pub has_ids: bool,
}

/// Why bytes are not a valid batch, or why a record cannot be added to a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The batch is truncated.
    #[error("the batch is truncated: it has {have} of {need} bytes")]
    Truncated {
        /// Length that the batch should have.
        need: u64,
        /// Length that it has.
        have: u64,
    },
    /// There are bytes after the batch.
    #[error("{count} bytes follow the batch")]
    Trailing {
        /// Number of bytes.
        count: u64,
    },
    /// The bytes have another format or an unsupported version.
    #[error("not a version 1 batch: magic number and version are {found:02x?}")]
    Format {
        /// The bytes 36 to 39.
        found: [u8; 4],
    },
    /// The part of the header that the leader set is damaged.
    #[error("the batch header is damaged: its checksum is {computed:08x}, stored is {stored:08x}")]
    HeaderChecksum {
        /// The stored checksum.
        stored: u32,
        /// The computed checksum.
        computed: u32,
    },
    /// The bytes of the producer are damaged.
    #[error("the batch body is damaged: its checksum is {computed:08x}, stored is {stored:08x}")]
    BodyChecksum {
        /// The stored checksum.
        stored: u32,
        /// The computed checksum.
        computed: u32,
    },
    /// A producer set fields that only the leader may set.
    #[error("fields that only the leader sets are not zero")]
    AlreadyStamped,
    /// The name of the publisher is too long, or is not UTF-8.
    #[error("the name of the batch's publisher is malformed")]
    Publisher,
    /// Reserved attribute bits are set.
    #[error("reserved attribute bits are set: {attributes:#06x}")]
    ReservedBits {
        /// All attribute bits.
        attributes: u16,
    },
    /// This version does not support the compression codec of the batch.
    #[error("compression codec {codec} is not supported")]
    UnsupportedCodec {
        /// Number of the codec.
        codec: u8,
    },
    /// The number of records is zero or too large.
    #[error("a batch cannot have {count} records, only 1 to {max}")]
    RecordCount {
        /// The number of records.
        count: u64,
        /// The maximum.
        max: u32,
    },
    /// The batch exceeds [`BATCH_BYTES_MAX`].
    #[error("a batch of {len} bytes exceeds the maximum of 8 MiB")]
    TooLarge {
        /// Length of the batch in bytes.
        len: u64,
    },
    /// The uncompressed length is impossible, or larger than readers accept.
    #[error("the uncompressed length of {uncompressed} bytes does not match {stored} stored bytes")]
    UncompressedLength {
        /// The uncompressed length in the header.
        uncompressed: u32,
        /// Length of the stored records.
        stored: u64,
    },
    /// The largest timestamp is smaller than that of the first record.
    #[error("the largest timestamp of the batch is before its first")]
    Timestamps,
    /// A record is malformed.
    #[error("record {index} of the batch is malformed: {why}")]
    Record {
        /// Index of the record in the batch.
        index: u32,
        /// What is wrong.
        why: &'static str,
    },
    /// The compressed records are damaged.
    #[error("the records of the batch do not decompress")]
    Decompression,
    /// Only some records of the batch have message ids.
    #[error("only some records of the batch have a message id; give all of them one, or none")]
    MixedIds,
    /// The batch does not hold exactly one valid control record.
    #[error("the control record is malformed: {why}")]
    Control {
        /// What is wrong.
        why: &'static str,
    },
}

impl BatchError {
    /// The code to answer with when such a batch was received.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::TooLarge { .. } | Self::RecordCount { .. } => ErrorCode::BATCH_TOO_LARGE,
            Self::UnsupportedCodec { .. } => ErrorCode::UNSUPPORTED_CODEC,
            Self::MixedIds => ErrorCode::INVALID_ARGUMENT,
            _ => ErrorCode::CORRUPT_BATCH,
        }
    }
}

impl Attributes {
    const CODEC_MASK: u16 = 0b111;
    const CONTROL: u16 = 1 << 3;
    const IDS: u16 = 1 << 4;
    const KNOWN: u16 = Self::CODEC_MASK | Self::CONTROL | Self::IDS;

    pub(crate) const fn from_bits(bits: u16) -> Self {
        let [low, _] = (bits & Self::CODEC_MASK).to_le_bytes();
        Self {
            codec: Codec::new(low),
            control: bits & Self::CONTROL != 0,
            has_ids: bits & Self::IDS != 0,
        }
    }

    pub(crate) const fn bits(self) -> u16 {
        let mut bits = self.codec.get() as u16 & Self::CODEC_MASK;
        if self.control {
            bits |= Self::CONTROL;
        }
        if self.has_ids {
            bits |= Self::IDS;
        }
        bits
    }
}

/// Reads an array from the header. A batch is never shorter than its header, so the default is
/// never used.
fn array_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes
        .get(at..)
        .and_then(|tail| tail.first_chunk())
        .copied()
        .unwrap_or([0; N])
}

pub(crate) fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(array_at(bytes, at))
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(array_at(bytes, at))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(array_at(bytes, at))
}

/// Writes `value` at a position in the header.
pub(crate) fn put(bytes: &mut [u8], at: usize, value: &[u8]) {
    let field = bytes.get_mut(at..at + value.len());
    assert!(
        field.is_some(),
        "a batch under construction holds its header"
    );
    if let Some(field) = field {
        field.copy_from_slice(value);
    }
}

pub(crate) fn attributes(bytes: &[u8]) -> Attributes {
    Attributes::from_bits(u16_at(bytes, ATTRIBUTES))
}

/// Position of the records, after header and message ids.
pub(crate) fn records_at(bytes: &[u8]) -> usize {
    if attributes(bytes).has_ids {
        let count = u32_at(bytes, RECORD_COUNT) as usize;
        BATCH_HEADER_LEN.saturating_add(count.saturating_mul(MESSAGE_ID_LEN))
    } else {
        BATCH_HEADER_LEN
    }
}

/// Position after the records, where the publisher begins.
pub(crate) fn records_end(bytes: &[u8]) -> usize {
    bytes.len().saturating_sub(publisher::trailer_len(bytes))
}

/// CRC32C of the part of the header that the leader sets, without the checksum itself.
pub(crate) fn header_checksum(bytes: &[u8]) -> u32 {
    let mut covered = [0; BROKER_HEADER_LEN - 4];
    let before = bytes.get(..HEADER_CRC).unwrap_or_default();
    let after = bytes.get(BATCH_LEN..BROKER_HEADER_LEN).unwrap_or_default();
    for (slot, byte) in covered.iter_mut().zip(before.iter().chain(after)) {
        *slot = *byte;
    }
    crc32c(&covered)
}

/// CRC32C of the bytes of the producer, without the checksum itself.
pub(crate) fn body_checksum(bytes: &[u8]) -> u32 {
    crc32c(bytes.get(ATTRIBUTES..).unwrap_or_default())
}

/// Writes both checksums of a complete batch.
pub(crate) fn put_checksums(bytes: &mut [u8]) {
    let body = body_checksum(bytes).to_le_bytes();
    put(bytes, BODY_CRC, &body);
    let header = header_checksum(bytes).to_le_bytes();
    put(bytes, HEADER_CRC, &header);
}

/// Length of the batch at the start of `bytes`.
pub(crate) fn whole_len(bytes: &[u8]) -> Result<usize, BatchError> {
    let have = bytes.len() as u64;
    if bytes.len() < BATCH_HEADER_LEN {
        let need = BATCH_HEADER_LEN as u64;
        return Err(BatchError::Truncated { need, have });
    }
    let found = array_at(bytes, MAGIC);
    if found != MAGIC_AND_VERSION {
        return Err(BatchError::Format { found });
    }
    let need = u64::from(u32_at(bytes, BATCH_LEN)) + BROKER_HEADER_LEN as u64;
    if need > BATCH_BYTES_MAX as u64 {
        return Err(BatchError::TooLarge { len: need });
    }
    if need < BATCH_HEADER_LEN as u64 {
        return Err(BatchError::Truncated {
            need: BATCH_HEADER_LEN as u64,
            have: need,
        });
    }
    if need > have {
        return Err(BatchError::Truncated { need, have });
    }
    usize::try_from(need).map_err(|_| BatchError::TooLarge { len: need })
}

/// Checks that `bytes` are exactly one batch.
pub(crate) fn check_whole(bytes: &[u8]) -> Result<(), BatchError> {
    let len = whole_len(bytes)?;
    match bytes.len().saturating_sub(len) as u64 {
        0 => Ok(()),
        count => Err(BatchError::Trailing { count }),
    }
}

/// Checks the part that the producer wrote; `bytes` must be exactly one batch.
pub(crate) fn check_producer_section(bytes: &[u8]) -> Result<(), BatchError> {
    let bits = u16_at(bytes, ATTRIBUTES);
    if bits & !Attributes::KNOWN != 0 {
        return Err(BatchError::ReservedBits { attributes: bits });
    }
    let attributes = Attributes::from_bits(bits);
    if attributes.codec.name().is_none() {
        let codec = attributes.codec.get();
        return Err(BatchError::UnsupportedCodec { codec });
    }
    check_count(bytes, attributes)?;
    check_sizes(bytes, attributes)?;
    publisher::check(bytes)?;
    if u64_at(bytes, MAX_TIMESTAMP) < u64_at(bytes, BASE_TIMESTAMP) {
        return Err(BatchError::Timestamps);
    }
    let (stored, computed) = (u32_at(bytes, BODY_CRC), body_checksum(bytes));
    if stored != computed {
        return Err(BatchError::BodyChecksum { stored, computed });
    }
    Ok(())
}

fn check_count(bytes: &[u8], attributes: Attributes) -> Result<(), BatchError> {
    let count = u32_at(bytes, RECORD_COUNT);
    let max = match attributes {
        Attributes { control: true, .. } => 1,
        Attributes { has_ids: true, .. } => RECORDS_WITH_IDS_MAX,
        _ => RECORDS_PER_BATCH_MAX,
    };
    if count == 0 || count > max {
        let count = u64::from(count);
        return Err(BatchError::RecordCount { count, max });
    }
    if attributes.control && (attributes.has_ids || attributes.codec != Codec::NONE) {
        let why = "it is compressed or has a message id";
        return Err(BatchError::Control { why });
    }
    Ok(())
}

fn check_sizes(bytes: &[u8], attributes: Attributes) -> Result<(), BatchError> {
    let have = bytes.len() as u64;
    let need = records_at(bytes).saturating_add(publisher::trailer_len(bytes)) as u64;
    let Some(stored) = have.checked_sub(need) else {
        return Err(BatchError::Truncated { need, have });
    };
    let uncompressed = u32_at(bytes, UNCOMPRESSED_LEN);
    let least = u64::from(u32_at(bytes, RECORD_COUNT)) * RECORD_BYTES_MIN;
    let plausible = u64::from(uncompressed) >= least
        && uncompressed <= UNCOMPRESSED_BYTES_MAX
        && if attributes.codec == Codec::NONE {
            u64::from(uncompressed) == stored
        } else {
            u64::from(uncompressed) <= stored.saturating_mul(COMPRESSION_RATIO_MAX)
        };
    if plausible {
        return Ok(());
    }
    Err(BatchError::UncompressedLength {
        uncompressed,
        stored,
    })
}

/// Generates accessors for the fields that the producer wrote. The first field of the type holds
/// the bytes.
macro_rules! producer_section {
    ($name:ty) => {
        impl $name {
            /// Length of the batch in bytes.
            #[expect(clippy::len_without_is_empty, reason = "a batch always has bytes")]
            pub fn len(&self) -> usize {
                self.0.len()
            }

            /// CRC32C of the part that the producer wrote.
            pub fn body_crc(&self) -> u32 {
                crate::batch::layout::u32_at(&self.0, crate::batch::layout::BODY_CRC)
            }

            /// The checksum that the producer has sent, which is the same in each retry.
            pub fn sent_crc(&self) -> u32 {
                crate::batch::publisher::sent_crc(&self.0).unwrap_or_else(|| self.body_crc())
            }

            /// Length of the batch without its publisher.
            pub fn sent_len(&self) -> usize {
                crate::batch::layout::records_end(&self.0)
            }

            /// The principal that has published the batch, if its topic stores that.
            #[inline]
            pub fn publisher(&self) -> Option<&str> {
                crate::batch::publisher::name(&self.0)
            }

            /// The attributes of the batch.
            pub fn attributes(&self) -> crate::batch::layout::Attributes {
                crate::batch::layout::attributes(&self.0)
            }

            /// The producer that sent the batch.
            pub fn producer_id(&self) -> crate::ids::ProducerId {
                let raw = crate::batch::layout::u64_at(&self.0, crate::batch::layout::PRODUCER_ID);
                crate::ids::ProducerId::new(raw)
            }

            /// Epoch of the producer.
            pub fn producer_epoch(&self) -> crate::ids::ProducerEpoch {
                let at = crate::batch::layout::PRODUCER_EPOCH;
                crate::ids::ProducerEpoch::new(crate::batch::layout::u32_at(&self.0, at))
            }

            /// Sequence of the first record.
            pub fn base_sequence(&self) -> crate::ids::Sequence {
                let at = crate::batch::layout::BASE_SEQUENCE;
                crate::ids::Sequence::new(crate::batch::layout::u64_at(&self.0, at))
            }

            /// Number of records.
            pub fn record_count(&self) -> u32 {
                crate::batch::layout::u32_at(&self.0, crate::batch::layout::RECORD_COUNT)
            }

            /// Time of the first record by the producer's clock, in microseconds since the Unix
            /// epoch.
            pub fn base_timestamp_us(&self) -> u64 {
                crate::batch::layout::u64_at(&self.0, crate::batch::layout::BASE_TIMESTAMP)
            }

            /// Time of the latest record by the producer's clock, in microseconds since the Unix
            /// epoch.
            pub fn max_timestamp_us(&self) -> u64 {
                crate::batch::layout::u64_at(&self.0, crate::batch::layout::MAX_TIMESTAMP)
            }

            /// Length of the records before compression, in bytes.
            pub fn uncompressed_len(&self) -> u32 {
                crate::batch::layout::u32_at(&self.0, crate::batch::layout::UNCOMPRESSED_LEN)
            }

            /// The topic of the batch, as [`TopicId::hash32`](crate::TopicId::hash32).
            pub fn topic_hash(&self) -> u32 {
                crate::batch::layout::u32_at(&self.0, crate::batch::layout::TOPIC_HASH)
            }

            /// The message ids of the records, in order; empty if the batch has none.
            pub fn message_ids(&self) -> impl ExactSizeIterator<Item = crate::ids::MessageId> + '_ {
                crate::batch::layout::message_ids(&self.0)
            }
        }
    };
}

pub(crate) use producer_section;

pub(crate) fn message_ids(
    bytes: &[u8],
) -> impl ExactSizeIterator<Item = crate::ids::MessageId> + '_ {
    let area = bytes
        .get(BATCH_HEADER_LEN..records_at(bytes))
        .unwrap_or_default();
    let (ids, _) = area.as_chunks::<MESSAGE_ID_LEN>();
    ids.iter()
        .map(|id| crate::ids::MessageId::new(u128::from_le_bytes(*id)))
}
