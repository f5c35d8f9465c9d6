//! READ streams: send one range of a partition as fast as the client reads it, then end.

use std::sync::Arc;

use quorate_protocol::{
    Credit, ErrorCode, Offset, ReadEnd, ReadParams, RecordBatch, Start, StreamAccept, StreamOpen,
    Until,
};

use crate::auth::Permission;
use crate::partition;
use crate::partition::{DecompressedBatches, Partition, PartitionReadError, PartitionStatus};
use crate::quotas::Direction;
use crate::session::connection::{Session, open};
use crate::session::consume::page;
use crate::session::consume::replica::{ServedAs, resolve_after};
use crate::session::stream::{Refusal, Stream, StreamError};

/// A larger batch is sent without its records outside the range. Consecutive pages would otherwise
/// each carry all of the batch that they share.
const WHOLE_BYTES_MAX: usize = 64 << 10;

/// The part of the range that was not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Range {
    next: Offset,
    until: Offset,
    records_left: u64,
    bytes_left: u64,
}

impl Range {
    fn is_done(&self) -> bool {
        self.next >= self.until || self.records_left == 0 || self.bytes_left == 0
    }

    /// Removes the records of a sent batch, which ends before `batch_end` and has `bytes` bytes.
    fn advance(&mut self, batch_end: Offset, bytes: u64) {
        let taken = batch_end
            .min(self.until)
            .distance_from(self.next)
            .min(self.records_left);
        self.records_left -= taken;
        self.next = self.next.checked_add(taken).unwrap_or(self.until);
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
    }

    /// A batch stays whole if it cannot be decoded, or is shorter than its decompressed part.
    fn trim(&self, batch: &mut RecordBatch, decompressed: &DecompressedBatches) {
        let enough = self.next.checked_add(self.records_left);
        let until = enough.map_or(self.until, |enough| enough.min(self.until));
        let plain_len = u64::from(batch.uncompressed_len());
        let wanted = until.min(batch.next_offset()).distance_from(self.next);
        // If its records have equal sizes. That saves decompressing a batch that stays whole.
        let is_shorter = plain_len * wanted < batch.len() as u64 * u64::from(batch.record_count());
        if batch.len().max(batch.uncompressed_len() as usize) > WHOLE_BYTES_MAX
            && is_shorter
            && let Ok(plain) = decompressed.get(batch)
            && let Some(part) = plain.slices(&[(self.next, until)]).pop()
            && part.len() < batch.len()
        {
            *batch = part;
        }
    }

    /// Removes the batches without records of the range, and advances past the others. In a
    /// compacted topic, a batch can begin behind the next offset.
    fn take_from(&mut self, batches: &mut Vec<RecordBatch>, decompressed: &DecompressedBatches) {
        batches.retain_mut(|batch| {
            let base = batch.base_offset();
            let wanted = !self.is_done() && base < self.until;
            if wanted {
                self.next = self.next.max(base);
                self.trim(batch, decompressed);
                let bytes = batch.len() as u64;
                self.advance(batch.next_offset(), bytes);
            }
            wanted
        });
    }
}

/// Serves one READ stream.
pub(crate) async fn serve(
    session: &Arc<Session>,
    opened: &StreamOpen,
    role: ServedAs,
    stream: &mut Stream,
) -> Result<(), StreamError> {
    let params: ReadParams = open::params(opened)?;
    let (partition, _grant) = open::target(session, opened, Permission::Read).await?;

    role.admit(session, &partition, opened.deadline_ms).await?;
    let mut range = resolve(&partition, role, &params).await?;
    let PartitionStatus {
        log_start,
        high_watermark,
        ..
    } = partition.describe();
    let credit = Credit::new(range.bytes_left);
    let accept = StreamAccept {
        start: range.next,
        log_start,
        high_watermark,
        credit,
    };
    stream.send(&accept).await?;
    let mut chunks = Vec::new();
    let mut throttle = session.throttle(Direction::Deliver);
    // Enough for all records, unless compaction has removed some.
    let enough = range.next.checked_add(range.records_left);
    let mut until = enough.map_or(range.until, |enough| enough.min(range.until));
    while !range.is_done() {
        let bytes_max = session.page_bytes(range.bytes_left.min(throttle.page_bytes_max()));
        let mut memory = match partition.page_memory(session.holder(), range.next, until, bytes_max)
        {
            Ok(memory) => memory,
            Err(request) => Box::pin(page::await_memory(session, opened, request, stream)).await?,
        };
        let read = partition
            .read_until(range.next, until, bytes_max, &memory)
            .await;
        memory.resize(read.as_deref().map_or(0, page::bytes_of));
        let mut batches = match read {
            Ok(batches) => batches,
            // Retention has removed the records. The ReadEnd frame has the new start of the log.
            Err(PartitionReadError::OutOfRange { start, .. }) if start > range.next => break,
            Err(error) => {
                page::log_damage(session, &partition, &error);
                return Err(StreamError::fault(error.code(), error.to_string()));
            }
        };
        let records_before = range.records_left;
        range.take_from(&mut batches, partition.decompressed());
        let has_read_less = std::mem::replace(&mut until, range.until) < range.until;
        if batches.is_empty() && has_read_less {
            continue;
        }
        if batches.is_empty() {
            // Compaction has removed the other records of the range.
            range.next = range.until;
            break;
        }
        let page = page::append(&mut chunks, batches);
        if !session
            .await_quota(&mut throttle, stream, page.bytes)
            .await?
        {
            return Err(session.expiry_reason().into());
        }
        let records = records_before - range.records_left;
        partition.meter().delivered.add(records, page.bytes);
        role.count_delivered(session, &partition, page.bytes);
        stream.sender.send_page(&mut chunks, memory).await?;
        tokio::task::yield_now().await;
    }
    send_end(&partition, range.next, stream).await
}

async fn send_end(
    partition: &Partition,
    next: Offset,
    stream: &mut Stream,
) -> Result<(), StreamError> {
    let status = partition.describe();
    let end = ReadEnd {
        next,
        log_start: status.log_start,
        high_watermark: status.high_watermark,
    };
    stream.send(&end).await?;
    stream.finish().await
}

/// Resolves the positions and limits of a request to a range of committed offsets.
async fn resolve(
    partition: &Partition,
    role: ServedAs,
    params: &ReadParams,
) -> Result<Range, Refusal> {
    let unknown = |kind: String| Refusal::new(ErrorCode::INVALID_ARGUMENT, kind);
    let from = Start::try_from(params.from).map_err(|error| unknown(error.to_string()))?;
    let until = Until::try_from(params.until).map_err(|error| unknown(error.to_string()))?;
    let (next, end) = match role {
        ServedAs::Leader => partition.resolve_range(from, until).await?,
        ServedAs::Follower(barrier) => resolve_after(partition, barrier, from, until).await?,
    };
    let high_watermark = partition.describe().high_watermark;
    let until = match end {
        partition::ReadEnd::Offset(offset) => offset.min(high_watermark),
        partition::ReadEnd::Time(_) | partition::ReadEnd::Never => high_watermark,
    };
    let bytes_left = match params.bytes_max {
        0 => u64::MAX,
        bytes => u64::from(bytes),
    };
    Ok(Range {
        next,
        until,
        records_left: u64::from(params.records_max),
        bytes_left,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(next: u64, until: u64, records: u64, bytes: u64) -> Range {
        Range {
            next: Offset::new(next),
            until: Offset::new(until),
            records_left: records,
            bytes_left: bytes,
        }
    }

    #[test]
    fn batch_across_the_start_counts_only_records_of_the_range() {
        let mut range = range(5, 100, 10, 1000);
        range.advance(Offset::new(8), 100);
        assert_eq!(range, self::range(8, 100, 7, 900));
    }

    #[test]
    fn record_limit_ends_the_range_within_a_batch() {
        let mut range = range(5, 100, 3, 1000);
        range.advance(Offset::new(50), 100);
        assert_eq!(range.next, Offset::new(8));
        assert!(range.is_done());
    }

    #[test]
    fn end_of_the_range_cuts_the_last_batch() {
        let mut range = range(5, 7, 100, 1000);
        range.advance(Offset::new(50), 100);
        assert_eq!(range.next, Offset::new(7));
        assert!(range.is_done());
    }

    #[test]
    fn empty_range_is_done() {
        assert!(range(7, 7, 100, 1000).is_done());
        assert!(range(7, 3, 100, 1000).is_done());
        assert!(range(7, 9, 0, 1000).is_done());
    }
}
