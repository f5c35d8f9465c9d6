//! [`Partition`]: the handle of one open partition, to append, read, watch and describe it.

mod boundary;
mod cleanup;
mod copy;
mod follower;
mod ids;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_net::memory::{Holder, MemoryPermit, PendingPermit};
use quorate_protocol::{
    BrokerId, ByteSize, Compaction, ConsumerGroupId, DraftBatch, ErrorCode, HybridTime, Offset,
    ProducerId, RecordBatch, ReplicaId, SpoolFound, Start, TakeoverParams, Term, Until,
};
use quorate_storage::{CompactionOrder, LogReader};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::metrics::{TopicMeter, TracedBatches};
use crate::partition::append::{AppendError, PendingAppend};
use crate::partition::boundary::BatchRoute;
use crate::partition::condition::{Condition, NewestOfKey};
use crate::partition::cursors::{CursorChange, SharedCursors, encode_changes};
use crate::partition::decompressed::{DecompressedBatches, truncate_decompressed};
use crate::partition::health::ReplicaHealth;
use crate::partition::machine::{PartitionMachine, Proposal, Reply};
use crate::partition::progress::{Leadership, Progress};
use crate::partition::reads::{CommittedReader, PartitionReadError, ReadEnd};
use crate::partition::receipt::Refusal;
use crate::partition::recent_keys::first_key;
use crate::partition::rules::LiveSettings;
use crate::partition::segment_ages::SegmentAges;
use crate::partition::spec::{Members, PartitionSpec};
use crate::partition::subscribers::{Lag, SubscriberGuard, Subscribers};
use crate::replication::{
    Change, Group, GroupError, Inspection, ProposerPermits, RaftRole, Ticket,
};

/// Maximum time between the leader timestamping an entry and its status including it.
const DATING_MICROS_MAX: u64 = 10_000;

/// One partition that this broker holds. Clones are cheap and refer to the same partition.
#[derive(Debug, Clone)]
pub struct Partition {
    shared: Arc<PartitionInner>,
}

#[derive(Debug)]
struct PartitionInner {
    spec: PartitionSpec,
    settings: Arc<LiveSettings>,
    members: RwLock<Members>,
    group: Group<PartitionMachine>,
    progress: Arc<Progress>,
    reads: CommittedReader,
    cursors: Arc<SharedCursors>,
    /// Maintained while this broker leads the partition.
    segment_ages: Mutex<SegmentAges>,
    /// The records that were appended before this time are hidden, because they have expired. In
    /// microseconds since the Unix epoch.
    hidden_before: AtomicU64,
    subscribers: Arc<Subscribers>,
    closed: CancellationToken,
    metrics: PartitionMetrics,
}

/// The metrics of one partition.
#[derive(Debug)]
pub(crate) struct PartitionMetrics {
    pub(crate) topic: Arc<TopicMeter>,
    pub(crate) traced: TracedBatches,
}

/// The status of a partition on this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionStatus {
    /// The leader, if known.
    pub leader: Option<BrokerId>,
    /// The role of this replica.
    pub role: RaftRole,
    /// The term of that role.
    pub term: Term,
    /// Whether this replica leads and accepts batches.
    pub ready: bool,
    /// The first stored offset.
    pub log_start: Offset,
    /// The first offset that is not committed.
    pub high_watermark: Offset,
    /// Bytes of the log on this broker.
    pub bytes: ByteSize,
    /// Live subscriptions on this broker.
    pub subscribers: u64,
}

impl Partition {
    pub(crate) fn new(
        spec: PartitionSpec,
        settings: Arc<LiveSettings>,
        group: Group<PartitionMachine>,
        reads: CommittedReader,
        cursors: Arc<SharedCursors>,
        metrics: PartitionMetrics,
    ) -> Self {
        let progress = Arc::clone(&reads.progress);
        let subscribers = Arc::new(Subscribers::new(Arc::clone(&reads.cache)));
        let is_replicated = spec.members.brokers().nth(1).is_some();
        reads.health.set_replicated(is_replicated);
        let members = RwLock::new(spec.members.clone());
        Self {
            shared: Arc::new(PartitionInner {
                spec,
                settings,
                members,
                group,
                progress,
                reads,
                cursors,
                segment_ages: Mutex::default(),
                hidden_before: AtomicU64::new(0),
                subscribers,
                closed: CancellationToken::new(),
                metrics,
            }),
        }
    }

    /// The specification with which the partition was opened.
    #[must_use]
    pub fn spec(&self) -> &PartitionSpec {
        &self.shared.spec
    }

    /// Cancelled when this broker closes the replica. Its files, its records in memory and its
    /// metrics are freed with the last handle, so a task that waits must then drop its own.
    pub(crate) fn closed(&self) -> &CancellationToken {
        &self.shared.closed
    }

    /// The record counters of its topic.
    #[must_use]
    pub fn meter(&self) -> &Arc<TopicMeter> {
        &self.shared.metrics.topic
    }

    /// The latest traced batches.
    #[must_use]
    pub fn traced(&self) -> &TracedBatches {
        &self.shared.metrics.traced
    }

    /// The current replicas, the preferred leader first.
    #[must_use]
    pub fn members(&self) -> Members {
        self.shared.members.read().clone()
    }

    /// The current settings of the topic.
    pub(crate) fn settings(&self) -> &LiveSettings {
        &self.shared.settings
    }

    /// Replaces the list of replicas.
    pub(crate) fn set_members(&self, members: Members) {
        let is_replicated = members.brokers().nth(1).is_some();
        self.health().set_replicated(is_replicated);
        *self.shared.members.write() = members;
    }

    /// The stored log, which may hold uncommitted entries.
    pub(crate) fn log(&self) -> &LogReader {
        self.shared.group.reader()
    }

    /// The health of this replica, to which every reader of its log passes errors.
    pub(crate) fn health(&self) -> &ReplicaHealth {
        &self.shared.reads.health
    }

    /// While the stored records count as damaged: the first reason since the replica was opened.
    #[must_use]
    pub fn damage(&self) -> Option<&str> {
        self.shared.progress.first_damage()
    }

    /// Queues a batch for the log; batches are appended in the order of the calls. Waits while the
    /// queue is full. `expect_offset`: refuse the batch unless its first record gets this offset.
    /// `early`: the receipt comes once the batch is in the leader's log, and the batch may still be
    /// lost.
    ///
    /// The caller must have checked that the principal owns the producer id, see
    /// `metadata::Metadata::owner_of`. Cancel safe: if dropped before it returns, nothing is
    /// appended.
    ///
    /// # Errors
    /// This broker does not lead the partition, or has closed it. All other errors come from the
    /// returned future.
    pub async fn append(
        &self,
        draft: DraftBatch,
        expect_offset: Option<Offset>,
        early: bool,
    ) -> Result<PendingAppend, AppendError> {
        let condition = expect_offset.map(Condition::End);
        self.append_if(draft, condition, BatchRoute::default(), early, None)
            .await
    }

    /// Searches the newest record with the key of a batch, which expects a certain one.
    pub(crate) async fn newest_condition(
        &self,
        draft: &DraftBatch,
        expected: Option<Offset>,
        now_micros: u64,
    ) -> Result<Condition, AppendError> {
        let key = first_key(draft).map(Bytes::copy_from_slice);
        let searched = match key.filter(|_| self.is_compacted()) {
            Some(key) => self.newest(key, now_micros).await,
            None => {
                let detail = "only a message with a key, in a compacted topic, can expect the newest message of its key";
                let refusal = Refusal::new(ErrorCode::INVALID_ARGUMENT, detail);
                return Err(AppendError::of_refusal(refusal));
            }
        };
        let (found, searched_below) = searched.map_err(|error| {
            AppendError::of_refusal(Refusal::new(error.code(), error.to_string()))
        })?;
        Ok(Condition::Newest(NewestOfKey {
            expected,
            found: found.as_ref().map(RecordBatch::base_offset),
            searched_below,
        }))
    }

    /// As [`Self::append`], under any condition.
    pub(crate) async fn append_if(
        &self,
        draft: DraftBatch,
        condition: Option<Condition>,
        route: BatchRoute,
        early: bool,
        held: ProposerPermits,
    ) -> Result<PendingAppend, AppendError> {
        let members = self.members();
        let proposal = Proposal::Publish {
            draft,
            condition,
            route,
            early,
        };
        match self.shared.group.propose_holding(proposal, held).await {
            Ok(ticket) => Ok(PendingAppend::new(ticket, members)),
            Err(failure) => Err(AppendError::of_failure(&failure, &members)),
        }
    }

    /// Fences the lower epochs of a named producer, and waits until that is committed. The caller
    /// must have checked that the principal owns the producer id. Not cancel safe: they may be
    /// fenced nevertheless.
    pub(crate) async fn take_over(&self, takeover: TakeoverParams) -> Result<(), AppendError> {
        self.commit(Proposal::Takeover(takeover)).await
    }

    /// The positions of consumer groups, as far as this replica has applied the log.
    pub(crate) fn cursors(&self) -> &SharedCursors {
        &self.shared.cursors
    }

    /// Changes positions of consumer groups, and waits until the changes are committed and applied
    /// here. Not cancel safe: the changes may be appended nevertheless.
    pub(crate) async fn change_cursors(
        &self,
        changes: &[(ConsumerGroupId, CursorChange)],
    ) -> Result<(), AppendError> {
        self.commit(Proposal::Cursors(Bytes::from(encode_changes(changes))))
            .await
    }

    /// Proposes a control record, and waits for the answer.
    async fn commit(&self, proposal: Proposal) -> Result<(), AppendError> {
        let members = self.members();
        let appended = async { self.shared.group.propose(proposal).await?.await };
        match appended.await {
            Ok(Reply::Refused(refusal)) => Err(AppendError::of_refusal(refusal)),
            Ok(_) => Ok(()),
            Err(failure) => Err(AppendError::of_failure(&failure, &members)),
        }
    }

    /// Watches the first offset that is not committed.
    #[must_use]
    pub fn high_watermark(&self) -> watch::Receiver<Offset> {
        self.shared.progress.high_watermark()
    }

    /// Watches the first stored offset.
    #[must_use]
    pub fn log_start(&self) -> watch::Receiver<Offset> {
        self.shared.progress.log_start()
    }

    /// Watches the leadership; this replica accepts batches while it is `ready`.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.progress.leadership()
    }

    /// The broker that leads the partition, if known, and this replica's term.
    pub(crate) fn leader_and_term(&self) -> (Option<BrokerId>, Term) {
        let Leadership { leader, term, .. } = self.shared.progress.current_leadership();
        let broker = leader.and_then(|replica| self.shared.members.read().broker_of(replica));
        (broker, term)
    }

    /// Whether this replica leads and accepts batches.
    #[must_use]
    pub fn is_ready_leader(&self) -> bool {
        self.shared.progress.is_ready_leader()
    }

    /// Starts a leadership transfer to another replica; does nothing unless this one leads. Batches
    /// wait meanwhile. If the other replica does not become leader within an election timeout, this
    /// one continues.
    pub fn transfer(&self, to: ReplicaId) {
        self.shared.group.transfer(to);
    }

    /// Starts an election now instead of after the election timeout. It has no effect while there
    /// is a leader.
    pub(crate) fn campaign(&self) {
        self.shared.group.campaign();
    }

    /// Changes the membership of the Raft group, on its leader; two or more changes make one joint
    /// change. The ticket resolves once the change is applied here.
    pub fn change(&self, changes: Vec<Change>) -> Ticket<()> {
        self.shared.group.change(changes)
    }

    /// The Raft state of this replica; `None` once it has stopped.
    pub async fn inspect(&self) -> Option<Inspection> {
        self.shared.group.inspect().await
    }

    /// The broker that leads the partition, if known.
    #[must_use]
    pub fn leader(&self) -> Option<BrokerId> {
        self.leader_and_term().0
    }

    /// Committed batches from the one that holds `from`: at least one if there is any, and about
    /// `bytes_max` bytes after decompression. The first batch may begin before `from`. Empty at the
    /// high watermark.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// `from` is not in the log, or its bytes cannot be read.
    pub async fn read(
        &self,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, PartitionReadError> {
        let until = Offset::new(u64::MAX);
        let memory = match self.page_memory(Holder::BROKER, from, until, bytes_max) {
            Ok(memory) => memory,
            Err(request) => request.await,
        };
        let mut batches = self.read_until(from, until, bytes_max, &memory).await?;
        truncate_decompressed(&mut batches, bytes_max);
        Ok(batches)
    }

    /// Decompresses the batches that were read.
    pub(crate) fn decompressed(&self) -> &DecompressedBatches {
        &self.shared.reads.decompressed
    }

    /// Keeps a batch without compression for [`Self::read_piece`]. `term` is the leader's.
    pub(crate) fn keep_pieces(&self, term: u64, batch: &RecordBatch) {
        self.shared.reads.pieces.keep(term, batch);
    }

    /// A small part of a kept batch, with the record at an offset.
    pub(crate) fn read_piece(&self, term: u64, offset: Offset) -> Option<RecordBatch> {
        let (start, _) = self.shared.progress.range();
        let pieces = &self.shared.reads.pieces;

        let piece = pieces.find(self.spec().group, term, offset);
        let piece = piece.filter(|_| offset >= start)?;
        self.shared.progress.count_delivered(piece.len());
        Some(piece)
    }

    /// The memory for [`Self::read_until`], or a request that waits for it.
    pub(crate) fn page_memory(
        &self,
        holder: Holder,
        from: Offset,
        until: Offset,
        bytes_max: usize,
    ) -> Result<MemoryPermit, PendingPermit> {
        self.shared
            .reads
            .page_memory(holder, from, until, bytes_max)
    }

    /// As [`Self::read`], for a caller that has the memory, and needs no record from `until` on.
    /// Such batches are not read from the disk. `bytes_max` counts stored bytes.
    pub(crate) async fn read_until(
        &self,
        from: Offset,
        until: Offset,
        bytes_max: usize,
        memory: &MemoryPermit,
    ) -> Result<Vec<RecordBatch>, PartitionReadError> {
        // More records may have been committed since the memory was requested.
        let bytes_max = bytes_max.min(usize::try_from(memory.bytes()).unwrap_or(usize::MAX));
        let batches = self.shared.reads.read(from, until, bytes_max).await?;
        let bytes = batches.iter().map(RecordBatch::len).sum();
        self.shared.progress.count_delivered(bytes);
        Ok(batches)
    }

    /// The bytes that were committed and the bytes that were read since this replica was opened.
    pub(crate) fn traffic(&self) -> [u64; 2] {
        self.shared.progress.traffic()
    }

    /// Succeeds once a majority has confirmed that this replica leads.
    pub(crate) async fn confirm_leadership(&self) -> Result<(), GroupError> {
        self.shared.group.read_barrier().await
    }

    /// Whether only the newest record of each key is kept.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        self.shared.settings.get().is_compacted()
    }

    /// The newest compaction pass recorded in the log.
    pub(crate) fn compaction_order(&self) -> CompactionOrder {
        self.shared.progress.compactions.read().newest()
    }

    /// What compaction has removed, for a reader that began at this Unix time in microseconds.
    pub(crate) fn compaction_since(&self, micros: u64) -> Compaction {
        let values_end = self
            .shared
            .progress
            .compactions
            .read()
            .values_end_at(micros);
        Compaction {
            values_end,
            ..self.log().compaction()
        }
    }

    /// Removes the segments that end below an offset, because compacted files have their records.
    pub(crate) fn discard(&self, below: Offset) {
        if below > Offset::ZERO {
            self.shared.group.discard(below);
        }
    }

    /// The newest record of a key in a compacted topic, unless it is a tombstone or has expired;
    /// and the first offset that was not searched. Takes into account all records that were
    /// acknowledged before the call. Cancel safe.
    ///
    /// # Errors
    /// As for [`Self::resolve_start`].
    pub async fn newest(
        &self,
        key: Bytes,
        now_micros: u64,
    ) -> Result<(Option<RecordBatch>, Offset), PartitionReadError> {
        self.serving()?;
        self.confirm().await?;
        self.shared.reads.newest(key, now_micros).await
    }

    /// The position of a spool, with all batches that were committed before the call. Cancel safe.
    pub(crate) async fn find_spool(
        &self,
        producer: ProducerId,
    ) -> Result<SpoolFound, PartitionReadError> {
        self.serving()?;
        self.confirm().await?;
        Ok(self.shared.progress.spools.read().find(producer))
    }

    /// The offset of a start position. Afterwards [`Self::describe`] counts all records that were
    /// acknowledged before the call. Cancel safe.
    ///
    /// # Errors
    /// A majority does not confirm this replica as leader, the offset is not in the log, or the log
    /// cannot be read.
    pub async fn resolve_start(&self, start: Start) -> Result<Offset, PartitionReadError> {
        self.serving()?;
        self.confirm().await?;
        self.shared.reads.resolve_start(start).await
    }

    /// The offsets of both ends of a range, resolved after one confirmation by a majority, so that
    /// records which are appended meanwhile do not shift one end against the other. Cancel safe.
    ///
    /// # Errors
    /// As for [`Self::resolve_start`].
    pub async fn resolve_range(
        &self,
        from: Start,
        until: Until,
    ) -> Result<(Offset, ReadEnd), PartitionReadError> {
        self.serving()?;
        let reads = &self.shared.reads;
        if !reads.knows_start(from) || !matches!(until, Until::Offset(_) | Until::Never) {
            self.confirm().await?;
        }
        Ok((
            reads.resolve_start(from).await?,
            reads.resolve_end(until).await?,
        ))
    }

    /// The status of the partition on this broker.
    #[must_use]
    pub fn describe(&self) -> PartitionStatus {
        let Leadership {
            role, term, ready, ..
        } = self.shared.progress.current_leadership();
        let (log_start, high_watermark) = self.shared.progress.range();
        PartitionStatus {
            leader: self.leader(),
            role,
            term,
            ready,
            log_start,
            high_watermark,
            bytes: self.shared.group.reader().bytes(),
            subscribers: self.shared.subscribers.count(),
        }
    }

    /// A lower bound on the timestamps of future records, if all records so far are committed.
    /// `now_micros` is the current time. After a failover, a record may be earlier if the new
    /// leader's clock is behind.
    #[must_use]
    pub fn later_than(&self, now_micros: u64) -> Option<HybridTime> {
        let status = self.shared.group.status();
        let settled =
            self.is_ready_leader() && status.last == status.commit && !self.is_read_only();
        settled.then(|| HybridTime::from_parts(now_micros.saturating_sub(DATING_MICROS_MAX), 0))
    }

    /// Counts a subscription that starts at `next`, until the guard is dropped.
    #[must_use]
    pub fn subscriber_joined(&self, next: Offset, now_micros: u64) -> SubscriberGuard {
        self.shared.subscribers.join(next, now_micros)
    }

    /// Sets how many members of work queues count as subscribers.
    pub(crate) fn set_workers(&self, workers: u64) {
        self.shared.subscribers.set_workers(workers);
    }

    /// The lag of the slowest subscription on this broker.
    #[must_use]
    pub fn lag(&self, now_micros: u64) -> Lag {
        let (_, high_watermark) = self.shared.progress.range();
        self.shared.subscribers.lag(high_watermark, now_micros)
    }

    /// The number of segments of its log.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.shared.group.reader().segments().len()
    }

    /// Refuses reads unless this is a ready leader: before that, its high watermark may be below
    /// records that are committed, and offsets would seem to decrease.
    fn serving(&self) -> Result<(), PartitionReadError> {
        if self.is_ready_leader() {
            Ok(())
        } else {
            Err(PartitionReadError::NotServing)
        }
    }

    /// Waits until every record that is committed by now is readable here. Fails if this replica
    /// has lost the leadership without knowing.
    async fn confirm(&self) -> Result<(), PartitionReadError> {
        let barrier = self.shared.group.read_barrier();
        match self.health().unless_stalled(barrier).await {
            Some(Ok(())) => Ok(()),
            Some(Err(GroupError::Closed)) => Err(PartitionReadError::Closed),
            Some(Err(_)) => Err(PartitionReadError::NotServing),
            None => Err(self.shared.reads.stalled()),
        }
    }
}
