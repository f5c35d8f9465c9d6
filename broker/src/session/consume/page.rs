//! Frames stored batches for sending, without copying their bytes.

use bytes::Bytes;
use quorate_net::memory::{MemoryPermit, PendingPermit, Purpose};
use quorate_protocol::{Gap, GapReason, Message, Offset, RecordBatch, StreamOpen, records_header};

use crate::partition::{Partition, PartitionReadError};
use crate::session::connection::Session;
use crate::session::stream::deadline::limited;
use crate::session::stream::{Stream, StreamError};

/// The size of one page.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct PageSize {
    /// Bytes of all batches.
    pub(super) bytes: u64,
    /// Records in all batches.
    pub(super) records: u64,
}

impl PageSize {
    /// Adds the size of another frame.
    pub(super) fn add(&mut self, frame: Self) {
        self.bytes = self.bytes.saturating_add(frame.bytes);
        self.records = self.records.saturating_add(frame.records);
    }
}

/// The bytes of these batches.
pub(super) fn bytes_of(batches: &[RecordBatch]) -> u64 {
    let bytes: usize = batches.iter().map(RecordBatch::len).sum();
    bytes as u64
}

/// Appends one Records frame with these batches to `chunks`.
pub(super) fn append(chunks: &mut Vec<Bytes>, batches: Vec<RecordBatch>) -> PageSize {
    let page = batches
        .iter()
        .fold(PageSize::default(), |page, batch| PageSize {
            bytes: page.bytes.saturating_add(batch.len() as u64),
            records: page.records.saturating_add(u64::from(batch.record_count())),
        });
    let Ok(body_len) = u32::try_from(page.bytes) else {
        unreachable!("a page is within the limit of a frame");
    };
    chunks.push(Bytes::copy_from_slice(&records_header(body_len)));
    chunks.extend(batches.into_iter().map(RecordBatch::into_bytes));
    page
}

/// Appends Records frames with these batches, and Gap frames where compaction has removed records
/// between them.
pub(super) fn append_with_gaps(
    chunks: &mut Vec<Bytes>,
    from: Offset,
    batches: Vec<RecordBatch>,
) -> PageSize {
    let (mut size, mut next, mut adjacent) = (PageSize::default(), from, Vec::new());
    for batch in batches {
        let base = batch.base_offset();
        if base > next {
            if !adjacent.is_empty() {
                size.add(append(chunks, std::mem::take(&mut adjacent)));
            }
            let gap = Gap {
                from: next,
                to: base,
                reason: GapReason::FILTERED,
            };
            chunks.push(gap.to_frame());
        }
        next = batch.next_offset();
        adjacent.push(batch);
    }
    size.add(append(chunks, adjacent));
    size
}

/// Logs that stored records cannot be read. Other errors are not logged.
pub(super) fn log_damage(session: &Session, partition: &Partition, error: &PartitionReadError) {
    if !matches!(error, PartitionReadError::Unavailable(_)) {
        return;
    }
    let line = &session.service().log_limits().unreadable;
    if let Some(suppressed) = line.due(session.monotonic()) {
        let session = session.id();
        let partition = partition.spec().label();
        tracing::error!(%session, partition, %error, suppressed, "cannot read records from the partition's log");
    }
}

/// Waits for the memory of a page that a caller waits for. The refusal comes before the caller's
/// deadline, so that its error has the cause.
pub(super) async fn await_memory(
    session: &Session,
    opened: &StreamOpen,
    request: PendingPermit,
    stream: &Stream,
) -> Result<MemoryPermit, StreamError> {
    let limit = limited(opened.deadline_ms) * 9 / 10;
    let Ok(memory) = tokio::time::timeout(limit, session.await_memory(request, stream)).await
    else {
        let refusal = session.service().refuse_memory(Purpose::Readers, "a page");
        return Err(StreamError::fault(refusal.code, refusal.detail));
    };
    Ok(memory?.ok_or_else(|| session.expiry_reason())?)
}
