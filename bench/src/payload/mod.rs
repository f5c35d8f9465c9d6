//! The contents of messages. They are generated before a run, so that a message costs one copy.

mod orders;
mod random;
mod stamp;

pub(crate) use crate::payload::stamp::{ProducerTag, STAMP_BYTES, Stamp};

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::payload::random::SplitMix;

/// The smallest JSON payload: the stamp as text, in an object.
pub(crate) const JSON_BYTES_MIN: usize = 64;
/// Contents repeat after this many bytes, which exceeds a batch of 1 MiB and LZ4's window.
const POOL_BYTES: usize = 2 << 20;

/// What messages contain beside their stamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PayloadKind {
    /// Bytes that do not compress.
    #[default]
    Random,
    /// The orders of a shop.
    Json,
}

/// Different payloads of one size, which the producers of a process share.
#[derive(Clone)]
pub(crate) struct PayloadPool {
    kind: PayloadKind,
    size: usize,
    bytes: Arc<[u8]>,
}

impl PayloadPool {
    pub(crate) fn new(kind: PayloadKind, size: usize) -> Self {
        let size = size.max(1);
        let count = POOL_BYTES.div_ceil(size).max(2);
        let mut random = SplitMix::default();
        let mut bytes = Vec::with_capacity(count * size + 8);
        while bytes.len() < count * size {
            match kind {
                PayloadKind::Random => bytes.extend_from_slice(&random.word().to_le_bytes()),
                PayloadKind::Json => bytes.extend_from_slice(&orders::order(&mut random, size)),
            }
        }
        bytes.truncate(count * size);
        Self {
            kind,
            size,
            bytes: bytes.into(),
        }
    }

    /// All payloads in turn, without end. They have no stamp of any run.
    pub(crate) fn cycle(&self) -> impl Iterator<Item = &[u8]> {
        self.bytes.chunks_exact(self.size).cycle()
    }
}

impl fmt::Debug for PayloadPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PayloadPool({:?}, {})", self.kind, self.size)
    }
}

/// The payloads of one producer.
#[derive(Debug)]
pub(crate) struct Payload {
    pool: PayloadPool,
    /// Where the next payload begins in the pool.
    position: usize,
    body: Vec<u8>,
}

impl Payload {
    pub(crate) fn new(pool: &PayloadPool) -> Self {
        Self {
            pool: pool.clone(),
            position: 0,
            body: vec![0; pool.size],
        }
    }

    /// The next payload. One that is too short for a stamp has none.
    #[inline]
    #[expect(clippy::indexing_slicing, reason = "the pool has whole payloads")]
    pub(crate) fn with_stamp(&mut self, stamp: Stamp) -> &[u8] {
        let end = self.position + self.body.len();
        self.body
            .copy_from_slice(&self.pool.bytes[self.position..end]);
        self.position = if end == self.pool.bytes.len() { 0 } else { end };
        match self.pool.kind {
            PayloadKind::Random => stamp.write_bytes(&mut self.body),
            PayloadKind::Json => stamp.write_text(&mut self.body),
        }
        &self.body
    }
}

/// The stamp of a payload of either kind; `None` if it is too short for one.
#[inline]
pub(crate) fn read(body: &[u8]) -> Option<Stamp> {
    Stamp::read_text(body).or_else(|| Stamp::read_bytes(body))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::MonotonicTime;

    /// The messages of a burst have the same time.
    fn stamp(number: u64) -> Stamp {
        Stamp {
            producer: ProducerTag::new(3, 9),
            number,
            intended: MonotonicTime::from_nanos(42_000 + number / 512),
        }
    }

    /// The compressed size of consecutive messages, as a share of their size.
    fn lz4_ratio(kind: PayloadKind, size: usize, bytes: usize) -> f64 {
        let mut payload = Payload::new(&PayloadPool::new(kind, size));
        let mut batch = Vec::new();
        for number in 0..bytes / size {
            batch.extend_from_slice(payload.with_stamp(stamp(number as u64)));
        }
        lz4_flex::block::compress(&batch).len() as f64 / batch.len() as f64
    }

    #[test]
    fn default_payload_does_not_compress() {
        for size in [STAMP_BYTES, 128, 1_000, 1 << 10, 40 << 10] {
            let ratio = lz4_ratio(PayloadKind::default(), size, POOL_BYTES + (1 << 20));
            assert!(ratio >= 1.0, "{size}: {ratio}");
        }
    }

    #[test]
    fn json_compresses_to_about_half() {
        let ratios =
            [64 << 10, 256 << 10].map(|bytes| lz4_ratio(PayloadKind::Json, 1 << 10, bytes));
        assert!(
            ratios.iter().all(|ratio| (0.4..=0.5).contains(ratio)),
            "{ratios:?}"
        );
    }

    #[test]
    fn payloads_repeat_only_after_the_whole_pool() {
        let pool = PayloadPool::new(PayloadKind::Random, 1 << 10);
        let (mut payload, count) = (Payload::new(&pool), POOL_BYTES >> 10);
        let bodies: std::collections::BTreeSet<_> = (0..=count)
            .map(|_| payload.with_stamp(stamp(0)).to_vec())
            .collect();
        assert_eq!(bodies.len(), count);
    }

    #[test]
    fn json_of_any_size_is_valid() {
        let mut random = SplitMix::default();
        for size in (JSON_BYTES_MIN..1_200).chain([64 << 10]) {
            let mut body = orders::order(&mut random, size);
            stamp(7).write_text(&mut body);
            assert_eq!((body.len(), read(&body)), (size, Some(stamp(7))));
            let parsed: serde_json::Value = serde_json::from_slice(&body).unwrap();
            assert!(parsed["ref"].is_string() && (size < 1_000 || parsed["items"][0].is_object()));
        }
    }

    #[test]
    fn payload_returns_its_stamp() {
        let payload = |size| Payload::new(&PayloadPool::new(PayloadKind::Random, size));
        for (size, number) in [(STAMP_BYTES, 0), (128, u64::MAX)] {
            let body = payload(size).with_stamp(stamp(number)).to_vec();
            assert_eq!((body.len(), read(&body)), (size, Some(stamp(number))));
        }
        assert_eq!(read(payload(STAMP_BYTES - 1).with_stamp(stamp(7))), None);
    }
}
