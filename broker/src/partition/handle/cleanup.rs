//! Removes records of a partition: by retention, compaction and requests.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_protocol::{ErrorCode, ExpiringRecords, Offset, Start, TopicSettings};

use crate::partition::append::AppendError;
use crate::partition::compaction::CompactableLog;
use crate::partition::copy::{CopyEntry, CopyProposal};
use crate::partition::handle::Partition;
use crate::partition::machine::Proposal;
use crate::partition::reads::PartitionReadError;
use crate::partition::receipt::Refusal;
use crate::partition::retention::{Reclaim, RetentionStep};
use crate::partition::segment_ages::SegmentAges;
use crate::partition::{compaction, retention};
use crate::replication::GroupError;

/// A preview of other retention limits also counts the records that expire within this time.
const PREVIEW_AHEAD_MICROS: u64 = 60_000_000;

impl Partition {
    /// Deletes the records before a position. Readers do not find them any more, and retention
    /// removes their segments. Returns the first deleted offset and the first that stays; they are
    /// equal if there was nothing to delete.
    ///
    /// Not cancel safe: the records may be deleted nevertheless.
    ///
    /// # Errors
    /// The topic is compacted or a read-only copy, this broker does not lead the partition, or the
    /// position is past the end.
    pub async fn delete_records(
        &self,
        before: Start,
        dry_run: bool,
    ) -> Result<(Offset, Offset), AppendError> {
        let refused = |code, detail: String| AppendError::of_refusal(Refusal::new(code, detail));
        self.copy_status()
            .check_writable()
            .map_err(AppendError::of_refusal)?;
        if self.is_compacted() {
            let detail = format!(
                "topic {} is compacted: delete its keys instead, with tombstones (messages without a value)",
                self.spec().name
            );
            return Err(refused(ErrorCode::INVALID_ARGUMENT, detail));
        }
        let resolved = self.resolve_start(before).await;
        let (log_start, _) = self.shared.progress.range();
        let to = match resolved {
            Err(PartitionReadError::OutOfRange { asked, start, .. }) if asked < start => start,
            resolved => resolved.map_err(|error| refused(error.code(), error.to_string()))?,
        };
        if to > log_start && !dry_run {
            let members = self.members();
            let proposal = Proposal::DeleteBelow(to);
            let deleted = async { self.shared.group.propose(proposal).await?.await };
            let deleted = deleted.await;
            deleted.map_err(|failure| AppendError::of_failure(&failure, &members))?;
        }
        Ok((log_start, to.max(log_start)))
    }

    /// Proposes the next retention step, if this replica leads and there is one. `now_micros` and
    /// `steady` are the wall and the monotonic clock at the same moment.
    pub(crate) async fn retain(
        &self,
        now_micros: u64,
        steady: Duration,
        reclaim: Reclaim,
    ) -> Result<Option<RetentionStep>, GroupError> {
        if self.serving().is_err() {
            *self.shared.segment_ages.lock() = SegmentAges::default();
            return Ok(None);
        }
        if !self.is_read_only() && self.keeps_expired_ids(now_micros) {
            self.propose_step(RetentionStep::Roll).await?;
        }
        let settings = self.shared.settings.get();
        if settings.is_compacted() {
            return self.order_compaction(&settings, now_micros, reclaim).await;
        }
        let limits = retention::Limits::new(&settings).of_records(self.shared.reads.history);
        let limits = if self.is_read_only() {
            limits.unlimited()
        } else {
            limits
        };
        let limits = limits.deleted_below(self.shared.progress.deleted_below(), reclaim);
        let mut segments = self.shared.group.reader().segments();
        self.shared
            .segment_ages
            .lock()
            .correct(&mut segments, now_micros, steady);
        let applied = self.shared.group.status().applied;
        if let Some(step) = retention::plan(&segments, applied, now_micros, limits) {
            return self.propose_step(step).await.map(Some);
        }
        let hidden = self.shared.hidden_before.load(Ordering::Relaxed);
        match limits.hides_before(&segments, hidden, now_micros) {
            Some(expired) => self.hide_before(expired).await,
            None => Ok(None),
        }
    }

    /// Hides the records that were appended before a time.
    async fn hide_before(&self, micros: u64) -> Result<Option<RetentionStep>, GroupError> {
        // The repair has the error; the next run retries.
        let Ok(first) = self.shared.reads.resolve_start(Start::Time(micros)).await else {
            return Ok(None);
        };
        let (log_start, _) = self.shared.progress.range();
        let step = if first > log_start {
            Some(self.propose_step(RetentionStep::Hide(first)).await?)
        } else {
            None
        };
        self.shared.hidden_before.store(micros, Ordering::Relaxed);
        Ok(step)
    }

    async fn propose_step(&self, step: RetentionStep) -> Result<RetentionStep, GroupError> {
        let proposal = match step {
            RetentionStep::Trim(up_to) => Proposal::Trim { up_to },
            RetentionStep::Roll => Proposal::Roll,
            RetentionStep::Hide(below) => Proposal::DeleteBelow(below),
            RetentionStep::Compact(order) => Proposal::Compact(order),
        };
        self.shared.group.propose(proposal).await?.await?;
        Ok(step)
    }

    /// Proposes the next compaction pass if one is due and this replica has completed the previous
    /// one.
    async fn order_compaction(
        &self,
        settings: &TopicSettings,
        now_micros: u64,
        reclaim: Reclaim,
    ) -> Result<Option<RetentionStep>, GroupError> {
        let log = self.log();
        let history = self.shared.progress.compactions.read().clone();
        if !history.is_empty() && log.newest_pass() != Some((history.newest(), true)) {
            return Ok(None);
        }
        let compactable = CompactableLog {
            history: &history,
            segments: &log.segments(),
            applied: self.shared.group.status().applied,
            compacted: log.compacted_bytes(),
            urgent: reclaim == Reclaim::ForQuota,
        };
        match compaction::plan(&compactable, settings, now_micros) {
            Some(step @ RetentionStep::Compact(order)) if self.is_read_only() => {
                let entry = CopyProposal(CopyEntry::Compact {
                    order,
                    micros: now_micros,
                });
                self.shared
                    .group
                    .propose(Proposal::Copy(entry))
                    .await?
                    .await?;
                Ok(Some(step))
            }
            Some(step) => self.propose_step(step).await.map(Some),
            None => Ok(None),
        }
    }

    /// The records that readers would lose under other retention limits.
    pub(crate) async fn expiring_records(
        &self,
        settings: &TopicSettings,
        now_micros: u64,
    ) -> Result<ExpiringRecords, PartitionReadError> {
        let reads = &self.shared.reads;
        let segments = self.shared.group.reader().segments();
        let first = reads.resolve_start(Start::Earliest).await?;
        let (mut at_once, mut later) =
            retention::preview(&segments, now_micros, settings, self.spec().segment_bytes);
        if settings.retention_time_ms > 0 {
            let kept = settings.retention_time_ms.saturating_mul(1_000);
            let first_kept = |at: u64| reads.resolve_start(Start::Time(at.saturating_sub(kept)));
            at_once = at_once.max(first_kept(now_micros).await?);
            later = later.max(first_kept(now_micros.saturating_add(PREVIEW_AHEAD_MICROS)).await?);
        }
        let end = if self.is_compacted() || self.is_read_only() {
            first
        } else {
            self.shared.progress.range().1.max(first)
        };
        let at_once = at_once.clamp(first, end);
        let later = later.clamp(at_once, end);
        let amount = |from, to: Offset| {
            (
                to.distance_from(from),
                retention::bytes_between(&segments, from, to),
            )
        };
        Ok(ExpiringRecords::new(
            self.spec().partition,
            amount(first, at_once),
            amount(at_once, later),
        ))
    }
}
