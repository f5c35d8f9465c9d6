//! A data file: batches of any partitions of one topic.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use quorate_protocol::{Codec, Offset, PartitionId, RecordBatch, TopicId, compress, decompress};

use crate::error::{Error, Result};
use crate::format::{
    ENCRYPTED_VERSION, VERSION, associated, data_name, newer_format, sha256, short_hash, version_of,
};
use crate::point::LastBatch;
use crate::store::Cipher;

const MAGIC: &[u8] = b"QRBK";
const HASH_LEN: usize = 64;
/// The size of the fields that every file has beside its body.
pub(crate) const FIELDS_BYTES: u64 = 56 + 2 * HASH_LEN as u64;
/// A file is closed before its batches exceed this size. A larger batch has a file of its own.
pub(crate) const BODY_BYTES: usize = 4 * 1024 * 1024;
/// The hash that the first file of a chain has in place of its predecessor's.
const NO_HASH: [u8; HASH_LEN] = [b'0'; HASH_LEN];

/// The place of a data file in its backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileHeader {
    pub(crate) topic: TopicId,
    pub(crate) number: u64,
    /// The point for which the file was written, and the time at which its round began.
    pub(crate) point: u64,
    pub(crate) round_us: u64,
    /// The hash of the file before; empty in the first file of a chain.
    pub(crate) previous: String,
}

/// The batches of a file that is not written yet.
#[derive(Debug, Default)]
pub(crate) struct FileBody {
    batches: Vec<u8>,
    spans: Spans,
}

/// What a file holds of one partition. An encrypted file has it in readable form, for its writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    /// The append time of the last batch.
    appended_us: u64,
}

type Spans = BTreeMap<PartitionId, Span>;

/// A data file whose checksums are right.
#[derive(Debug)]
pub(crate) struct DataFile {
    pub(crate) header: FileHeader,
    pub(crate) sha256: String,
    /// The size of the file, and that of its batches before compression.
    pub(crate) stored_bytes: u64,
    pub(crate) batch_bytes: u64,
    /// Empty if the file is encrypted and was read [without
    /// decryption](crate::Store::without_decryption).
    pub(crate) batches: Vec<(PartitionId, RecordBatch)>,
    pub(crate) spans: Spans,
    /// Identifies the recipients of the file; 0 if it is not encrypted.
    recipients: u32,
}

impl Span {
    pub(crate) const fn last(&self) -> LastBatch {
        LastBatch {
            offset: Offset::new(self.end.get().saturating_sub(1)),
            appended_us: self.appended_us,
        }
    }
}

impl FileBody {
    pub(crate) fn len(&self) -> usize {
        self.batches.len()
    }

    /// Whether the file must be closed before `batch` is added.
    pub(crate) fn is_full_for(&self, batch: &RecordBatch) -> bool {
        !self.batches.is_empty() && self.batches.len() + 4 + batch.bytes().len() > BODY_BYTES
    }

    pub(crate) fn push(&mut self, partition: PartitionId, batch: &RecordBatch) {
        self.batches.put_u32_le(partition.get());
        self.batches.put_slice(batch.bytes());
        extend(&mut self.spans, partition, batch);
    }

    /// The bytes of the file, and their hash.
    pub(crate) fn seal(self, header: &FileHeader, cipher: &Cipher) -> Result<(Bytes, String)> {
        let plain_len = self.batches.len() as u64;
        let mut packed = compress(&self.batches);
        drop(self.batches);
        let (version, mut file) = (version_of(cipher), Vec::new());
        file.put_slice(MAGIC);
        file.put_u32_le(version);
        file.put_u128_le(header.topic.get());
        file.put_u64_le(header.number);
        file.put_u64_le(header.point);
        file.put_u64_le(header.round_us);
        file.put_slice(match header.previous.as_bytes() {
            [] => &NO_HASH,
            hash => hash,
        });
        file.put_u64_le(plain_len);
        if cipher.encrypts() {
            file.put_slice(&summary(&self.spans, cipher));
            packed = cipher.seal(packed, associated(version, &file))?;
        }
        file.reserve_exact(packed.len() + HASH_LEN);
        file.put_slice(&packed);
        let hash = sha256(&file);
        file.put_slice(hash.as_bytes());
        Ok((file.into(), hash))
    }
}

impl DataFile {
    pub(crate) fn decode(
        topic: TopicId,
        number: u64,
        mut bytes: Bytes,
        cipher: &Cipher,
    ) -> Result<Self> {
        let name = || data_name(topic, number);
        let damaged = |why: &str| Error::damaged(&name(), format!("is damaged: {why}"));
        let stored_bytes = bytes.len() as u64;
        let stored_hash = bytes.split_off(bytes.len().saturating_sub(HASH_LEN));
        let sha256 = sha256(&bytes);
        if stored_hash != sha256.as_bytes() || !bytes.starts_with(MAGIC) {
            return Err(damaged("its checksum is wrong"));
        }
        drop(stored_hash);
        let whole = bytes.clone();
        bytes.advance(MAGIC.len());
        let version = bytes.try_get_u32_le().unwrap_or_default();
        if version > VERSION {
            return Err(newer_format(&name(), version));
        }
        let (header, plain_len) =
            header(&mut bytes).ok_or_else(|| damaged("its header is invalid"))?;
        if (header.topic, header.number) != (topic, number) {
            let other = data_name(header.topic, header.number);
            return Err(Error::damaged(&name(), format!("was written as {other}")));
        }
        let mut file = Self {
            header,
            sha256,
            stored_bytes,
            batch_bytes: plain_len.into(),
            batches: Vec::new(),
            spans: Spans::new(),
            recipients: 0,
        };
        let mut summarized = None;
        if version >= ENCRYPTED_VERSION {
            let (recipients, spans) =
                read_summary(&mut bytes).ok_or_else(|| damaged("its header is invalid"))?;
            file.recipients = recipients;
            if cipher.skips() {
                return Ok(Self { spans, ..file });
            }
            let readable = whole.slice(..whole.len() - bytes.len()).to_vec();
            // As the only owner of the bytes, the cipher need not copy them.
            drop(whole);
            bytes = cipher.open(&name(), bytes, associated(version, &readable))?;
            summarized = Some(spans);
        } else {
            cipher.check_plain(&name())?;
        }
        let mut body =
            decompress(bytes, Codec::LZ4, plain_len).map_err(|why| damaged(&why.to_string()))?;
        while !body.is_empty() {
            let partition = body.try_get_u32_le().map(PartitionId::new);
            let partition = partition.map_err(|_| damaged("it ends early"))?;
            let batch =
                RecordBatch::split_first(&mut body).map_err(|why| damaged(&why.to_string()))?;
            extend(&mut file.spans, partition, &batch);
            file.batches.push((partition, batch));
        }
        if summarized.is_none_or(|spans| spans == file.spans) {
            Ok(file)
        } else {
            Err(damaged("its header names other records than it has"))
        }
    }

    /// Whether the file has the recipients of the files that `cipher` writes, or like those none.
    pub(crate) fn is_written_like(&self, cipher: &Cipher) -> bool {
        self.recipients == recipients_id(cipher)
    }

    /// Checks that the file was written after the one with the hash `before`, if that is known.
    pub(crate) fn following(self, before: Option<&str>) -> Result<Self> {
        if before.is_some_and(|hash| hash != self.header.previous) {
            let name = data_name(self.header.topic, self.header.number);
            return Err(Error::damaged(&name, "does not follow the file before it"));
        }
        Ok(self)
    }

    /// The offset after the last record of each partition in this file.
    pub(crate) fn ends(&self) -> BTreeMap<PartitionId, Offset> {
        let spans = self.spans.iter();
        spans
            .map(|(partition, span)| (*partition, span.end))
            .collect()
    }
}

fn extend(spans: &mut Spans, partition: PartitionId, batch: &RecordBatch) {
    let span = Span {
        start: spans
            .get(&partition)
            .map_or_else(|| batch.base_offset(), |span| span.start),
        end: batch.next_offset(),
        appended_us: batch.append_time().micros(),
    };
    spans.insert(partition, span);
}

fn recipients_id(cipher: &Cipher) -> u32 {
    if !cipher.encrypts() {
        return 0;
    }
    short_hash(cipher.recipients().join(",").as_bytes()) | 1
}

/// The readable part of an encrypted file, after the fields of format 1.
fn summary(spans: &Spans, cipher: &Cipher) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.put_u32_le(recipients_id(cipher));
    bytes.put_u64_le(spans.len() as u64);
    for (partition, span) in spans {
        bytes.put_u32_le(partition.get());
        bytes.put_u64_le(span.start.get());
        bytes.put_u64_le(span.end.get());
        bytes.put_u64_le(span.appended_us);
    }
    bytes
}

fn read_summary(bytes: &mut Bytes) -> Option<(u32, Spans)> {
    let recipients = bytes.try_get_u32_le().ok()?;
    let mut spans = Spans::new();
    for _ in 0..bytes.try_get_u64_le().ok()? {
        let partition = PartitionId::new(bytes.try_get_u32_le().ok()?);
        let span = Span {
            start: Offset::new(bytes.try_get_u64_le().ok()?),
            end: Offset::new(bytes.try_get_u64_le().ok()?),
            appended_us: bytes.try_get_u64_le().ok()?,
        };
        spans.insert(partition, span);
    }
    Some((recipients, spans))
}

/// The header after the version, and the size of the batches.
fn header(bytes: &mut Bytes) -> Option<(FileHeader, u32)> {
    let topic = TopicId::new(bytes.try_get_u128_le().ok()?);
    let number = bytes.try_get_u64_le().ok()?;
    let point = bytes.try_get_u64_le().ok()?;
    let round_us = bytes.try_get_u64_le().ok()?;
    let mut hash = NO_HASH;
    bytes.try_copy_to_slice(&mut hash).ok()?;
    let previous = if hash == NO_HASH {
        String::new()
    } else {
        String::from_utf8(hash.to_vec()).ok()?
    };
    let plain_len = u32::try_from(bytes.try_get_u64_le().ok()?).ok()?;
    let header = FileHeader {
        topic,
        number,
        point,
        round_us,
        previous,
    };
    Some((header, plain_len))
}
