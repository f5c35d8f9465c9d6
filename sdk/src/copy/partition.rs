//! Reads one partition as it is stored: its state, the positions of its groups, and its batches.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::{
    Blob, Body, BrokerId, CopyState, CopyStateParams, ErrorCode, GroupPosition, Kind, Offset,
    PartitionId, PositionPiece, PositionPieces, ReadEnd, ReadParams, RecordBatch, Start,
    StreamType, Term, TopicId, Until,
};

use crate::client_handle::ClientHandle;
use crate::connection::{Frame, PRIORITY_READ, Rejected, Stream};
use crate::copy::attempts::TimedAttempts;
use crate::core::Core;
use crate::error::{Error, Result};
use crate::event::QuotaLimit;
use crate::timeouts::silence::SilenceTimer;
use crate::topology::PartitionRef;

/// One partition of a topic. Clones are cheap.
///
/// Every call follows the leader, and retries until no data has arrived for
/// `client.request_timeout_ms`.
#[derive(Debug, Clone)]
pub struct StoredPartition {
    handle: Arc<ClientHandle>,
    name: Arc<str>,
    topic: TopicId,
    partition: PartitionId,
}

/// The state of a partition. It includes everything that was acknowledged before it was requested.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionState {
    /// The first offset that was not deleted.
    pub log_start: Offset,
    /// The first offset that is not committed.
    pub end: Offset,
    /// The term of the leader.
    pub term: Term,
    /// The partition belongs to a copy that was not promoted.
    pub read_only: bool,
    /// By the name of the group. Empty unless requested. None reaches beyond `end`.
    pub positions: BTreeMap<String, GroupPosition>,
}

/// Consecutive batches of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredPage {
    /// Where the page begins: the requested offset, or the log start if the records up to there
    /// were deleted.
    pub from: Offset,
    /// Batches with checked checksums, cut to `from..next`. [`RecordBatch::bytes`] and
    /// [`RecordBatch::split_first`] store and load them. All records of a batch have its
    /// [`append_time`](RecordBatch::append_time), so a cut at a time falls between batches.
    pub batches: Vec<RecordBatch>,
    /// Where the next page begins.
    pub next: Offset,
    /// The first offset that was not deleted when the page ended. It may be above `from`.
    pub log_start: Offset,
}

impl StoredPage {
    /// The offsets in `from..next` that have no record. Only a compacted topic has any.
    pub fn gaps(&self) -> impl Iterator<Item = Range<Offset>> + '_ {
        let ends = self.batches.iter().map(RecordBatch::next_offset);
        let starts = self.batches.iter().map(RecordBatch::base_offset);
        let gaps = [self.from]
            .into_iter()
            .chain(ends)
            .zip(starts.chain([self.next]));
        gaps.filter(|(from, to)| from < to)
            .map(|(from, to)| from..to)
    }
}

impl StoredPartition {
    pub(super) fn new(
        handle: &Arc<ClientHandle>,
        name: &str,
        topic: TopicId,
        partition: u32,
    ) -> Self {
        Self {
            handle: Arc::clone(handle),
            name: Arc::from(name),
            topic,
            partition: PartitionId::new(partition),
        }
    }

    /// The state without positions, confirmed by a majority.
    ///
    /// The future may be dropped at any time.
    ///
    /// # Errors
    /// The topic was deleted, the partition has no leader, or this client may not make backups.
    pub async fn state(&self) -> Result<PartitionState> {
        Ok(self.state_by(false, false).await?.0)
    }

    /// The state with the position of every group that has one here.
    ///
    /// The future may be dropped at any time.
    ///
    /// # Errors
    /// As for [`Self::state`].
    pub async fn state_with_positions(&self) -> Result<PartitionState> {
        Ok(self.state_by(true, false).await?.0)
    }

    /// As [`Self::state_with_positions`], and the groups whose positions end early because they are
    /// too large.
    ///
    /// The future may be dropped at any time.
    ///
    /// # Errors
    /// As for [`Self::state`].
    #[doc(hidden)]
    pub async fn state_with_cuts(&self) -> Result<(PartitionState, Vec<String>)> {
        self.state_by(true, false).await
    }

    /// Waits until the partition of a copy is not read-only, and returns the end that it had at its
    /// promotion.
    ///
    /// The future may be dropped at any time.
    ///
    /// # Errors
    /// As for [`Self::state`].
    pub async fn promoted(self) -> Result<Offset> {
        Ok(self.state_by(false, true).await?.0.end)
    }

    async fn state_by(
        &self,
        positions: bool,
        promoted: bool,
    ) -> Result<(PartitionState, Vec<String>)> {
        let mut attempts = TimedAttempts::new(self);
        let silence = attempts.silence();
        let params = CopyStateParams {
            positions,
            promoted,
        };
        loop {
            let leader = attempts.leader().await?;
            if let Some(state) = attempts
                .run(leader, Box::pin(self.ask_state(leader, params, &silence)))
                .await?
            {
                return Ok(state);
            }
        }
    }

    async fn ask_state(
        &self,
        leader: BrokerId,
        params: CopyStateParams,
        silence: &SilenceTimer,
    ) -> Result<(PartitionState, Vec<String>), Rejected> {
        let params = params.to_blob().unwrap_or_default();
        let mut stream = self
            .open(leader, StreamType::COPY_STATE, params, PRIORITY_READ)
            .await?;
        stream.sender.finish();
        stream.receiver.report_to(silence);
        let (mut pieces, mut positions) = (PositionPieces::default(), BTreeMap::new());
        let mut whole_until = BTreeMap::new();
        loop {
            let frame = next_frame(&mut stream).await?;
            if frame.header.kind == Kind::POSITION_PIECE {
                let piece: PositionPiece = frame.decode()?;
                whole_until.insert(piece.group.to_string(), piece.expected);
                let whole = pieces.add(&piece);
                let whole =
                    whole.map_err(|error| Error::new(ErrorCode::MALFORMED, error.to_string()))?;
                positions.extend(whole.and_then(|(group, position)| Some((group, position?))));
                continue;
            }
            let CopyState {
                log_start,
                end,
                term,
                read_only,
            } = frame.decode()?;
            let state = PartitionState {
                log_start,
                end,
                term,
                read_only,
                positions,
            };
            whole_until.retain(|_, until| *until < end);
            return Ok((state, whole_until.into_keys().collect()));
        }
    }

    /// Reads the batches in `from..until`, about `bytes_max` bytes of them and at least one,
    /// without decoding records. `until` is an end that [`Self::state`] has returned, or less. If
    /// `from` was deleted, the page begins at the log start, or is empty and begins at `until`.
    ///
    /// The future may be dropped at any time.
    ///
    /// # Errors
    /// The log ends before `until` (`OffsetOutOfRange`): it has lost records. Otherwise as for
    /// [`Client::read`](crate::Client::read).
    pub async fn read(
        &self,
        mut from: Offset,
        until: Offset,
        bytes_max: u32,
    ) -> Result<StoredPage> {
        let mut attempts = TimedAttempts::new(self);
        let silence = attempts.silence();
        let mut log_start = Offset::ZERO;
        while from < until {
            let leader = attempts.leader().await?;
            let mut page = StoredPage {
                from,
                batches: Vec::new(),
                next: from,
                log_start,
            };
            let reading = Box::pin(self.read_into(&mut page, leader, until, bytes_max, &silence));
            match attempts.run(leader, reading).await {
                Ok(Some(())) => return Ok(page),
                // What has arrived is not read again. A cause that lasts fails the next page.
                _ if page.next > from => return Ok(page),
                Ok(None) => {}
                Err(error) => match error.offsets() {
                    Some((start, _)) if start > from => {
                        from = start.min(until);
                        log_start = start;
                    }
                    _ => return Err(error),
                },
            }
        }
        Ok(StoredPage {
            from,
            batches: Vec::new(),
            next: from,
            log_start,
        })
    }

    /// Fills an empty page. After a failure, the page ends with the last batch that has arrived.
    async fn read_into(
        &self,
        page: &mut StoredPage,
        leader: BrokerId,
        until: Offset,
        bytes_max: u32,
        silence: &SilenceTimer,
    ) -> Result<(), Rejected> {
        let range = page.from..until;
        let params = ReadParams {
            from: Start::Offset(range.start).into(),
            until: Until::Offset(range.end).into(),
            records_max: u32::MAX,
            bytes_max: bytes_max.max(1),
        };
        let params = params.to_blob().unwrap_or_default();
        let mut stream = self
            .open(leader, StreamType::READ, params, PRIORITY_READ)
            .await?;
        stream.sender.finish();
        stream.receiver.report_to(silence);
        page.log_start = stream.accept.log_start;
        loop {
            let frame = next_frame(&mut stream).await?;
            match frame.header.kind {
                Kind::RECORDS => take_batches(frame.body, &range, page)?,
                Kind::THROTTLED => {
                    let notice = frame.decode()?;
                    silence.note_throttled(&notice);
                    self.core().report_quota(QuotaLimit::Deliver, &notice);
                }
                _ => {
                    let ReadEnd {
                        next,
                        log_start,
                        high_watermark,
                    } = frame.decode()?;
                    if next > range.start {
                        page.next = next;
                        page.log_start = log_start;
                        return Ok(());
                    }
                    let message = format!(
                        "offset {next} is not in the log: its offsets are {log_start}..{high_watermark}"
                    );
                    let error = Error::new(ErrorCode::OFFSET_OUT_OF_RANGE, message);
                    return Err(error.with_range(Some((log_start, high_watermark))).into());
                }
            }
        }
    }

    pub(super) async fn open(
        &self,
        leader: BrokerId,
        stream: StreamType,
        params: Blob<1024>,
        priority: i32,
    ) -> Result<Stream, Rejected> {
        let core = self.core();
        let open = core.stream_open(stream, self.topic, self.partition, params);
        core.pool.open(Some(leader), &open, priority).await
    }

    pub(super) fn core(&self) -> &Arc<Core> {
        &self.handle.core
    }

    pub(super) fn place(&self) -> PartitionRef<'_> {
        PartitionRef {
            name: &self.name,
            topic: self.topic,
            partition: self.partition,
        }
    }

    /// Names the partition in an error.
    pub(super) fn locate(&self, error: Error) -> Error {
        error
            .at(format_args!("{}/{}", self.name, self.partition))
            .in_topic(&self.name)
    }
}

pub(super) async fn next_frame(stream: &mut Stream) -> Result<Frame> {
    let frame = stream.receiver.next().await?;
    frame.ok_or_else(|| Error::new(ErrorCode::LEADER_UNKNOWN, "the broker ended the stream"))
}

fn take_batches(mut body: Bytes, range: &Range<Offset>, page: &mut StoredPage) -> Result<()> {
    while !body.is_empty() {
        let batch =
            RecordBatch::split_first(&mut body).and_then(|batch| batch.cut(range.start, range.end));
        let damaged =
            |error| Error::new(ErrorCode::CORRUPT_BATCH, format!("damaged batch: {error}"));
        if let Some(batch) = batch.map_err(damaged)? {
            page.next = batch.next_offset();
            page.batches.push(batch);
        }
    }
    Ok(())
}
