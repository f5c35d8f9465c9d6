//! Decides for each batch of a producer or a spool whether it is compressed.

use quorate_protocol::{BatchBuilder, BatchIdentity, DraftBatch};

use crate::config::Compression;
use crate::producer::message_limit::fits;

/// A smaller batch takes few packets anyway.
const BATCH_BYTES_MIN: usize = 4 << 10;
/// Brokers neither filter a larger compressed batch nor cut it for a work queue.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Credit counts stored bytes. This bounds how much more a reader can come to hold.
const RATIO_MAX: usize = 16;
/// How many batches are not tried after one that was not worth it.
const SKIPPED_BATCHES: u32 = 64;

/// Finishes the batches of one partition, or of one spool.
#[derive(Debug)]
pub(crate) struct Compressor {
    compression: Compression,
    /// How many more batches are not tried.
    skipped: u32,
}

impl Compressor {
    pub(crate) const fn new(compression: Compression, compacted: bool) -> Self {
        Self {
            // Brokers read the keys of a compacted topic, and refuse compressed batches there.
            compression: if compacted {
                Compression::None
            } else {
                compression
            },
            skipped: 0,
        }
    }

    /// `record_bytes_max` returns that setting of the topic.
    pub(crate) fn finish(
        &mut self,
        builder: BatchBuilder,
        identity: BatchIdentity,
        record_bytes_max: impl FnOnce() -> u32,
    ) -> DraftBatch {
        let compression = self.compression;
        match compression {
            Compression::Lz4 => builder.finish_compressed_if(identity, |_, _| true),
            Compression::Auto if self.tries(&builder, record_bytes_max) => builder
                .finish_compressed_if(identity, |plain, packed| {
                    let is_worth = is_worth(plain, packed);
                    self.skipped = if is_worth { 0 } else { SKIPPED_BATCHES };
                    is_worth
                }),
            Compression::Auto | Compression::None => builder.finish(identity),
        }
    }

    fn tries(&mut self, builder: &BatchBuilder, record_bytes_max: impl FnOnce() -> u32) -> bool {
        if !(BATCH_BYTES_MIN..=BATCH_BYTES_MAX).contains(&builder.len()) {
            return false;
        }
        if let Some(left) = self.skipped.checked_sub(1) {
            self.skipped = left;
            return false;
        }
        // The leader would have to decompress a larger batch to check the size of each record.
        let record_max = usize::try_from(record_bytes_max()).unwrap_or(usize::MAX);
        fits(builder.len(), record_max)
    }
}

fn is_worth(plain: usize, packed: usize) -> bool {
    3 * packed <= 2 * plain && plain <= RATIO_MAX * packed
}

#[cfg(test)]
mod tests {
    use quorate_protocol::internal::SplitMix;
    use quorate_protocol::{Codec, RecordDraft};

    use super::*;

    const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    const UNSAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00";

    /// A batch of `len` bytes, whose one value is `percent` random.
    fn batch(len: usize, percent: usize, header: &str) -> BatchBuilder {
        let with_value = |len: usize| {
            let mut random = SplitMix::new(1);
            let bytes = std::iter::repeat_with(|| random.draw().to_le_bytes()).flatten();
            let mut value: Vec<u8> = bytes.take(len * percent / 100).collect();
            value.resize(len, 0);
            let mut builder = BatchBuilder::new(0);
            let record = RecordDraft {
                key: None,
                value: Some(&value),
                headers: &[("Traceparent", Some(header.as_bytes()))],
                timestamp_us: 1,
                id: None,
            };
            builder.push(&record).unwrap();
            builder
        };
        let near = len - 100;
        let builder = with_value(near + len - with_value(near).len());
        assert_eq!(builder.len(), len);
        builder
    }

    fn compresses(compressor: &mut Compressor, batch: BatchBuilder, record_max: u32) -> bool {
        let draft = compressor.finish(batch, BatchIdentity::default(), || record_max);
        draft.attributes().codec == Codec::LZ4
    }

    #[test]
    fn auto_compresses_only_within_its_bounds() {
        let (unlimited, record_max) = (u32::MAX, 9_000 - 1_024);
        let cases = [
            (BATCH_BYTES_MIN - 1, 50, "h", unlimited, false),
            (BATCH_BYTES_MIN, 50, "h", unlimited, true),
            (BATCH_BYTES_MAX, 10, "h", unlimited, true),
            (BATCH_BYTES_MAX + 1, 10, "h", unlimited, false),
            (9_000, 50, "h", record_max, true),
            (9_001, 50, "h", record_max, false),
            (9_000, 70, "h", unlimited, false),
            (9_000, 4, "h", unlimited, false),
            (9_000, 50, SAMPLED, unlimited, true),
            (9_000, 50, UNSAMPLED, unlimited, true),
        ];
        for (len, percent, header, record_max, expected) in cases {
            let modes = [
                (Compression::Auto, false, expected),
                (Compression::Lz4, false, true),
                (Compression::None, false, false),
                (Compression::Auto, true, false),
                (Compression::Lz4, true, false),
            ];
            for (compression, compacted, expected) in modes {
                let mut compressor = Compressor::new(compression, compacted);
                let found = compresses(&mut compressor, batch(len, percent, header), record_max);
                assert_eq!(found, expected, "{compression:?} {len} {percent} {header}");
            }
        }
    }

    #[test]
    fn batch_must_shrink_by_a_third_and_at_most_to_a_sixteenth() {
        let worth = [3_201, 3_200, 300, 299].map(|packed| is_worth(4_800, packed));
        assert_eq!(worth, [false, true, true, false]);
    }

    #[test]
    fn auto_skips_batches_after_an_incompressible_one() {
        let mut compressor = Compressor::new(Compression::Auto, false);
        let mut next = |percent| compresses(&mut compressor, batch(5_000, percent, "h"), u32::MAX);
        assert!(next(50) && next(50) && !next(100));
        assert!((0..SKIPPED_BATCHES).all(|_| !next(50)));
        assert!(next(50));
    }
}
