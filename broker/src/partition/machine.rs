//! The state machine of one partition: decides which batches are appended, and applies log entries.
//!
//! The shard's task makes all calls, except while the replica is being opened on a disk thread. No
//! call on the task waits for the disk. Sessions never call the machine; they read what it
//! publishes in `progress`, `cursors` and `cache`.
//!
//! # Two kinds of state
//!
//! | | applied | in flight |
//! |---|---|---|
//! | what | producers' sequences, message ids, cursors, deletions, compaction passes, promotion, boundary | sequences, ids and the boundary of appended entries that are not applied; `recent_keys` |
//! | where | on every replica | on a ready leader |
//! | changed by | `apply`, for each committed entry, in order | `admit`, for each proposal |
//! | lost | never: a checkpoint and the log after it restore it | when the leadership ends |
//!
//! `admit` consults both, so it recognises a retry whose original is not committed yet. A new
//! leader is ready only after it has applied all entries of earlier terms, so it needs no state in
//! flight from its predecessor.
//!
//! All checks belong in `admit`: `apply` cannot refuse an entry, and must give the same answers on
//! every replica. A committed entry that it cannot decode is a panic, which halts this replica,
//! because skipping the entry would make the replicas differ.
//!
//! # The checks of a batch, in order
//!
//! 1. The partition is writable, and the batch obeys the rules of its topic.
//! 2. Its sequence numbers are the producer's next ones.
//! 3. Its message ids are new.
//! 4. It was routed by the present number of partitions, and no parent has one of its ids.
//! 5. Its condition holds, and the quota has room.
//!
//! Duplicates are found before step 4, because a retry must get the receipt of its original even if
//! a boundary has followed that, or it has made the condition false or has filled the quota.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_net::memory::{MemoryAccount, Purpose};
use quorate_protocol::{
    ControlRecord, DraftBatch, ErrorCode, LogIndex, Offset, ProducerEpoch, RecordBatch, ReplicaId,
    Stamp, TakeoverParams, Term, control_batch,
};
use quorate_storage::{CompactionOrder, Entry, EntryKind, LogReader, OpenError, ReadError};
use tokio::sync::watch;

use crate::partition::batch_cache::BatchCache;
use crate::partition::boundary::{BatchRoute, BoundaryInFlight, LoggedBoundary};
use crate::partition::checkpoint;
use crate::partition::checkpoint::RemovedRecords;
use crate::partition::condition::{Condition, check_spool};
use crate::partition::copy::{CopyEntry, CopyProposal, Fence};
use crate::partition::cursors::SharedCursors;
use crate::partition::dedup::{
    BatchFingerprint, BatchPosition, Dedup, FiledIds, IdVerdict, SequenceVerdict, WindowSizes,
};
use crate::partition::phase::BrokerPhase;
use crate::partition::progress::{Leadership, Progress};
use crate::partition::receipt::{Receipt, Refusal};
use crate::partition::recent_keys::RecentKeys;
use crate::partition::rounded_permit::RoundedPermit;
use crate::partition::rules::Rules;
use crate::quotas::{StorageGate, counted_bytes_max};
use crate::replication::{
    Admission, Applied, EntrySlot, Halt, RaftRole, RestoreError, StateMachine,
};

/// The memory of an empty replica: its engine, its channels and its metrics.
const REPLICA_BYTES: usize = 24 << 10;
/// The memory is measured after each batch with ids, and after so many other entries.
const MEASURE_INTERVAL: u64 = 16;

/// A request to the leader of a partition.
#[derive(Debug)]
pub enum Proposal {
    /// Append a producer's batch.
    Publish {
        /// The batch as it came from the producer.
        draft: DraftBatch,
        /// Refuse the batch unless this holds.
        condition: Option<Condition>,
        /// How it has come to this partition.
        route: BatchRoute,
        /// Answer once the batch is in the leader's log, before it is committed.
        early: bool,
    },
    /// Refuse the lower epochs of a named producer from now on.
    Takeover(TakeoverParams),
    /// Refuse the batches that are routed by fewer partitions from now on.
    Boundary(u32),
    /// Append nothing, and list the known ids of this batch in a refusal.
    FindIds(DraftBatch),
    /// Remove all entries up to this one.
    Trim {
        /// The last entry to remove.
        up_to: LogIndex,
    },
    /// Append an entry without records, which closes the newest segment.
    Roll,
    /// Append a control record which says that acknowledged records from here on may be lost.
    Loss,
    /// Append a control record with changes to the positions of consumer groups.
    Cursors(Bytes),
    /// Keep only the newest record of each key, up to an offset.
    Compact(CompactionOrder),
    /// Delete the records below an offset.
    DeleteBelow(Offset),
    /// Write to a copy, or promote it.
    Copy(CopyProposal),
}

/// The answer to a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The batch is in the log, appended now or before.
    Published(Receipt),
    /// The batch was not appended.
    Refused(Refusal),
    /// An entry without records was appended.
    Noted,
}

/// The state machine of one partition.
#[derive(Debug)]
pub struct PartitionMachine {
    rules: Rules,
    dedup: Dedup,
    filed_ids: FiledIds,
    cursors: Arc<SharedCursors>,
    progress: Arc<Progress>,
    cache: Arc<BatchCache>,
    /// Of a compacted topic, while this replica leads.
    recent_keys: RecentKeys,
    boundary_in_flight: Option<BoundaryInFlight>,
    quota: Option<StorageGate>,
    phase: Option<watch::Receiver<BrokerPhase>>,
    /// `None` until `attach`.
    log: Option<LogReader>,
    /// The last entry that was applied since `restore`; zero if there is none.
    applied: LogIndex,
    is_ready_leader: bool,
    /// For the state that cannot be freed on request.
    memory: RoundedPermit,
}

/// The log entry that a batch becomes if it is appended.
#[derive(Clone, Copy)]
struct NextEntry {
    index: LogIndex,
    stamp: Stamp,
}

impl PartitionMachine {
    pub(crate) fn new(
        rules: Rules,
        cursors: Arc<SharedCursors>,
        progress: Arc<Progress>,
        cache: Arc<BatchCache>,
    ) -> Self {
        let mut dedup = Dedup::new(rules.window);
        dedup.share_spools(&progress.spools);
        Self {
            rules,
            dedup,
            filed_ids: FiledIds::new(Arc::clone(&progress.ids)),
            cursors,
            progress,
            cache,
            recent_keys: RecentKeys::default(),
            boundary_in_flight: None,
            quota: None,
            phase: None,
            log: None,
            applied: LogIndex::ZERO,
            is_ready_leader: false,
            memory: RoundedPermit::new(&MemoryAccount::default(), Purpose::Partitions),
        }
    }

    /// The same machine, whose memory counts in the account of these windows.
    pub(crate) fn within(mut self, windows: &Arc<WindowSizes>) -> Self {
        self.memory = RoundedPermit::new(windows.account(), Purpose::Partitions);
        self.filed_ids.count_in(Arc::clone(windows));
        self
    }

    fn measure(&mut self) {
        self.filed_ids.measure(&mut self.dedup.window);
        let state = self.dedup.fixed_memory() + self.recent_keys.memory();
        self.memory.set(REPLICA_BYTES + state);
    }

    /// The same machine, which writes its message ids to a table once it has so many in memory.
    pub(crate) const fn with_table_ids(mut self, ids: usize) -> Self {
        self.filed_ids.table_ids = ids;
        self
    }

    /// The same machine, which refuses new records while the quota of its topic is full.
    pub(crate) fn with_quota(mut self, gate: StorageGate) -> Self {
        self.quota = Some(gate);
        self
    }

    /// The same machine, which leaves the leadership to others while its broker does not serve.
    pub(crate) fn with_phase(mut self, phase: watch::Receiver<BrokerPhase>) -> Self {
        self.phase = Some(phase);
        self
    }

    /// Comes after the checks for duplicates, so that the retry of a stored batch gets its receipt
    /// from a full topic too.
    fn charge_quota(&mut self, draft: &DraftBatch) -> Result<(), Refusal> {
        let Some(gate) = &mut self.quota else {
            return Ok(());
        };
        let below_retention = || {
            let kept = counted_bytes_max(&self.rules.settings().get())?;
            Some(kept.saturating_sub(self.log.as_ref()?.bytes().get()))
        };
        let frees_space = || self.rules.only_deletes_keys(draft);
        gate.admit(draft.len(), below_retention, frees_space)
            .map_err(|detail| Refusal::new(ErrorCode::QUOTA_EXCEEDED, detail))
    }

    /// Publishes how far back this replica remembers message ids.
    fn report_window(&self) {
        let cut = self.dedup.window.cut().micros();
        self.progress.set_ids_cut(cut);
    }

    /// Refuses a batch that may be a duplicate. A damaged replica is replaced, and the producer
    /// tries again.
    fn unreadable_ids(&self, error: &ReadError) -> Admission<Reply> {
        if self.filed_ids.report(error) && self.progress.note_damage(error.to_string()) {
            tracing::error!(%error, "a replica's stored message ids are damaged");
        }
        let detail = format!("cannot search the stored message ids: {error}");
        Admission::Answer(Reply::Refused(Refusal::new(
            ErrorCode::LEADER_NOT_READY,
            detail,
        )))
    }

    /// Adopts the settings of the topic, which can change while the partition is open.
    fn refresh_rules(&mut self) {
        self.rules.refresh();
        self.dedup.set_window(self.rules.window);
    }

    fn publish(
        &mut self,
        draft: DraftBatch,
        condition: Option<Condition>,
        route: &BatchRoute,
        early: bool,
        entry: NextEntry,
    ) -> Admission<Reply> {
        let writable = self.progress.copy.check_writable();
        if let Err(refusal) = writable.and_then(|()| self.rules.check(&draft)) {
            return Admission::Answer(Reply::Refused(refusal));
        }
        let fingerprint = BatchFingerprint::of_draft(&draft);
        // A spool's condition is the position that its batch follows, which takes the place of the
        // check of sequences.
        if fingerprint.producer.spool_owner().is_some() {
            let position = self.dedup.spool_position(fingerprint.producer);
            return match check_spool(&fingerprint, condition, position) {
                Ok(()) => self.append_fresh(draft, fingerprint, None, route, early, entry),
                Err(refusal) => Admission::Answer(Reply::Refused(refusal)),
            };
        }
        match self.dedup.check_sequence(&fingerprint) {
            SequenceVerdict::Fresh => {
                self.append_fresh(draft, fingerprint, condition, route, early, entry)
            }
            SequenceVerdict::Duplicate(position) => Admission::Answer(Reply::Published(
                Receipt::duplicate(position, fingerprint.count),
            )),
            SequenceVerdict::DuplicateForgotten => {
                Admission::Answer(Reply::Published(Receipt::forgotten(fingerprint.count)))
            }
            SequenceVerdict::InFlight { index, position } => {
                let reply = Reply::Published(Receipt::duplicate(position, fingerprint.count));
                // Without `early`, the receipt promises a commit, so it waits for the original.
                if early {
                    Admission::Answer(reply)
                } else {
                    Admission::Join { index, reply }
                }
            }
            verdict => {
                Admission::Answer(Reply::Refused(Refusal::of_sequence(verdict, &fingerprint)))
            }
        }
    }

    fn append_fresh(
        &mut self,
        draft: DraftBatch,
        fingerprint: BatchFingerprint,
        condition: Option<Condition>,
        route: &BatchRoute,
        early: bool,
        entry: NextEntry,
    ) -> Admission<Reply> {
        let NextEntry { index, stamp } = entry;
        let position = BatchPosition::from(&stamp);
        if draft.attributes().has_ids {
            let verdict = match self.reserve_ids(&draft, entry) {
                Ok(verdict) => verdict,
                Err(error) => return self.unreadable_ids(&error),
            };
            match verdict {
                IdVerdict::Fresh => {}
                IdVerdict::Known(first) => {
                    return self.append_duplicates(fingerprint, first, entry);
                }
                IdVerdict::Partial { known, in_flight } => {
                    let reply =
                        Reply::Refused(Refusal::partial_duplicate(known, fingerprint.count));
                    // The producer takes the known ids as stored, so the answer waits until they
                    // are committed.
                    return answer_after(in_flight, reply);
                }
                IdVerdict::Repeated(at) => {
                    return Admission::Answer(Reply::Refused(Refusal::repeated_id(at)));
                }
            }
        }
        if let Some(refusal) = self.refuse_route(route, fingerprint.count) {
            self.dedup.release_ids(index);
            return refusal;
        }
        let next = stamp.base_offset;
        let holds = condition.map(|condition| condition.check(&draft, next, &self.recent_keys));
        if let Err(refusal) = holds.transpose().and_then(|_| self.charge_quota(&draft)) {
            // `reserve` has recorded the ids, and a retry must not be taken for a duplicate.
            self.dedup.release_ids(index);
            return Admission::Answer(Reply::Refused(refusal));
        }
        if self.rules.compacted {
            self.recent_keys.add(&draft, next);
        }
        self.dedup.appended(index, fingerprint, position);
        let receipt = Receipt::first(position, fingerprint.count);
        let batch = draft.stamp(stamp);
        Admission::Append {
            batch,
            reply: Some(Reply::Published(receipt)),
            early,
        }
    }

    /// Adds the ids of a batch to those in flight, if all are new.
    fn reserve_ids(
        &mut self,
        draft: &DraftBatch,
        NextEntry { index, stamp }: NextEntry,
    ) -> Result<IdVerdict, Arc<ReadError>> {
        let window = &mut self.dedup.window;
        let filed = self.filed_ids.found(draft, window, stamp.append_time)?;
        let position = BatchPosition::from(&stamp);
        let verdict = window.reserve(index, position, draft.message_ids(), &filed);
        // The first search builds the index of the window.
        self.filed_ids.count(window);
        Ok(verdict)
    }

    fn find_ids(&mut self, draft: &DraftBatch, entry: NextEntry) -> Admission<Reply> {
        let verdict = self.reserve_ids(draft, entry);
        self.dedup.release_ids(entry.index);

        let count = draft.record_count();
        let known = match verdict {
            Ok(IdVerdict::Fresh) => Vec::new(),
            Ok(IdVerdict::Known(first)) => {
                let offsets = (first.base_offset.get()..).map(Offset::new);
                (0..count).zip(offsets).collect()
            }
            Ok(IdVerdict::Partial { known, .. }) => known,
            Ok(IdVerdict::Repeated(at)) => {
                return Admission::Answer(Reply::Refused(Refusal::repeated_id(at)));
            }
            Err(error) => return self.unreadable_ids(&error),
        };
        Admission::Answer(Reply::Refused(Refusal::partial_duplicate(known, count)))
    }

    /// The number of partitions of the newest boundary, and its entry unless that is applied.
    fn newest_boundary(&self) -> Option<(u32, Option<LogIndex>)> {
        match self.boundary_in_flight {
            Some(BoundaryInFlight { partitions, index }) => Some((partitions, Some(index))),
            None => Some(((*self.progress.boundary.lock())?.partitions, None)),
        }
    }

    fn refuse_route(&self, route: &BatchRoute, count: u32) -> Option<Admission<Reply>> {
        if let Some((partitions, in_flight)) = self.newest_boundary()
            && let Err(refusal) = route.check_count(partitions)
        {
            // The producer sends the batch elsewhere, so no other leader may be able to store it.
            return Some(answer_after(in_flight, Reply::Refused(refusal)));
        }
        let refusal = route.check_ids(count).err()?;
        Some(Admission::Answer(Reply::Refused(refusal)))
    }

    fn append_boundary(&mut self, partitions: u32, entry: NextEntry) -> Admission<Reply> {
        if let Some((newest, in_flight)) = self.newest_boundary()
            && newest >= partitions
        {
            return answer_after(in_flight, Reply::Noted);
        }
        let index = entry.index;
        self.boundary_in_flight = Some(BoundaryInFlight { partitions, index });
        // Answered by `apply`, so that the proposer finds its offset.
        append_control(&ControlRecord::Boundary { partitions }, entry.stamp, None)
    }

    /// All messages are in the log already, but with other sequence numbers. A control record takes
    /// the batch's sequence numbers, so that the producer can continue and a retry gets the same
    /// receipt.
    fn append_duplicates(
        &mut self,
        fingerprint: BatchFingerprint,
        first: BatchPosition,
        entry: NextEntry,
    ) -> Admission<Reply> {
        self.dedup.appended(entry.index, fingerprint, first);
        let record = checkpoint::duplicates_record(fingerprint, first);
        append_control(
            &record,
            entry.stamp,
            Some(Reply::Published(Receipt::duplicate(
                first,
                fingerprint.count,
            ))),
        )
    }

    /// The new epoch is stored as a batch without records, so the table of producers keeps it like
    /// that of any other batch.
    fn take_over(&mut self, takeover: TakeoverParams, entry: NextEntry) -> Admission<Reply> {
        if let Err(refusal) = self.progress.copy.check_writable() {
            return Admission::Answer(Reply::Refused(refusal));
        }
        let fingerprint = BatchFingerprint::of_takeover(takeover.producer, takeover.epoch);

        match self.dedup.newest_epoch(takeover.producer) {
            Some((current, _)) if current > takeover.newest => {
                let verdict = SequenceVerdict::Fenced { current };
                Admission::Answer(Reply::Refused(Refusal::of_sequence(verdict, &fingerprint)))
            }
            Some((current, in_flight)) if current >= takeover.epoch => {
                answer_after(in_flight, Reply::Noted)
            }
            // No epoch is lower. An entry would make a forgotten producer look like a new one.
            None if takeover.epoch == ProducerEpoch::new(0) => Admission::Answer(Reply::Noted),
            _ => self.append_duplicates(fingerprint, BatchPosition::from(&entry.stamp), entry),
        }
    }

    /// Copied batches are not deduplicated. Applying them fills the window of message ids and the
    /// positions of spools.
    fn copy(&self, entry: CopyEntry, stamp: Stamp) -> Admission<Reply> {
        let checked = match &entry {
            CopyEntry::Batch { draft, .. } => self.rules.check_batch(draft),
            _ => Ok(()),
        };
        let (status, compacted) = (&self.progress.copy, self.rules.compacted);
        match checked.and_then(|()| entry.into_batch(status, compacted, stamp)) {
            Ok(batch) => Admission::Append {
                batch,
                reply: None,
                early: false,
            },
            Err(refusal) => Admission::Answer(Reply::Refused(refusal)),
        }
    }

    fn apply_data(&mut self, index: LogIndex, batch: &RecordBatch) {
        let fingerprint = BatchFingerprint::of_batch(batch);
        let position = BatchPosition::from(batch);
        let ids = batch.attributes().has_ids.then(|| batch.message_ids());
        self.dedup.apply_batch(index, fingerprint, position, ids);
    }

    fn apply_control(&mut self, index: LogIndex, batch: &RecordBatch) -> Option<LogIndex> {
        match ControlRecord::decode(batch) {
            Ok(ControlRecord::Trim { up_to }) => return Some(up_to),
            Ok(ControlRecord::Duplicates(note)) => self.apply_duplicates(index, batch, &note),
            Ok(ControlRecord::DataLoss { from }) => {
                self.cursors.write().truncate(from);
                self.progress.lose_from(from);
            }
            Ok(ControlRecord::DeleteBelow { start }) => self.progress.delete_below(start),
            // A copy skips the offsets that its source no longer has. In a compacted topic such
            // gaps are normal; in any other, everything before the gap is gone too.
            Ok(ControlRecord::Skip { to }) if !self.rules.compacted => {
                self.progress.delete_below(to)
            }
            Ok(ControlRecord::Promote) => self.progress.promote(batch.base_offset()),
            Ok(ControlRecord::Boundary { partitions }) => {
                let offset = batch.base_offset();
                *self.progress.boundary.lock() = Some(LoggedBoundary { partitions, offset });
                self.boundary_in_flight.take_if(|own| own.index <= index);
            }
            Ok(ControlRecord::Cursors(changes)) => self.apply_cursors(index, &changes),
            Ok(ControlRecord::Compact {
                pass,
                until,
                drop_below,
            }) => {
                let order = CompactionOrder {
                    pass,
                    until,
                    drop_below,
                };
                // The same as the append time, except in a copy.
                let time = batch.base_timestamp_us();
                self.progress.compactions.write().order(order, time);
            }
            Ok(_) => {}
            Err(_) => undecodable(index, "is of a kind that this build does not know"),
        }
        None
    }

    fn apply_cursors(&self, index: LogIndex, changes: &[u8]) {
        if self.cursors.write().apply(changes).is_err() {
            undecodable(index, "has malformed changes of cursors");
        }
    }

    fn apply_duplicates(&mut self, index: LogIndex, batch: &RecordBatch, note: &[u8]) {
        let Ok((fingerprint, first)) = checkpoint::decode_duplicates(note) else {
            undecodable(index, "has malformed duplicates")
        };
        self.dedup
            .apply_duplicates(index, fingerprint, first, batch.append_time());
    }
}

impl StateMachine for PartitionMachine {
    type Proposal = Proposal;
    type Reply = Reply;

    /// Only leaders answer clients.
    const FOLLOWERS_APPLY_AT_ONCE: bool = false;

    fn committed_elsewhere(&mut self, end: Offset) {
        let known = &self.progress.committed_elsewhere;
        known.store(end.get(), Ordering::Relaxed);
    }

    fn followers_have_readers(&self) -> bool {
        self.progress.followers_have_readers.load(Ordering::Relaxed)
    }

    fn is_damaged(&self) -> bool {
        self.progress.is_damaged()
    }

    fn serves_clients(&self) -> bool {
        let phase = self.phase.as_ref();
        phase.is_none_or(|phase| *phase.borrow() == BrokerPhase::Serving)
    }

    fn note_unreadable(&self, error: &Halt) {
        // The volume knows of an error of the system, and reads the file again.
        if let Halt::Broken(why) = error {
            self.progress.note_damage(why.clone());
        }
    }

    fn size(proposal: &Proposal) -> usize {
        match proposal {
            Proposal::Publish { draft, .. } => draft.len(),
            Proposal::Cursors(changes) => changes.len(),
            Proposal::Copy(CopyProposal(entry)) => entry.size(),
            Proposal::Takeover(_)
            | Proposal::Boundary(_)
            | Proposal::FindIds(_)
            | Proposal::Trim { .. }
            | Proposal::Roll
            | Proposal::Loss
            | Proposal::Compact(_)
            | Proposal::DeleteBelow(_) => 0,
        }
    }

    fn prepare(&mut self, proposal: &Proposal, slot: EntrySlot) -> bool {
        match proposal {
            Proposal::Publish { draft, .. } | Proposal::FindIds(draft)
                if draft.attributes().has_ids =>
            {
                self.refresh_rules();
                self.filed_ids
                    .prepare(draft, &mut self.dedup.window, slot.append_time)
            }
            _ => true,
        }
    }

    fn admit(&mut self, proposal: Proposal, slot: EntrySlot) -> Admission<Reply> {
        assert!(
            slot.index > self.applied,
            "a new entry comes after all applied ones"
        );
        // An entry that was admitted at this index or a later one was never appended.
        self.dedup.drop_in_flight(slot.index);
        self.recent_keys.end_at(slot.next_offset);
        self.boundary_in_flight
            .take_if(|own| own.index >= slot.index);
        self.refresh_rules();
        let stamp = slot.stamp();
        let entry = NextEntry {
            index: slot.index,
            stamp,
        };
        let record = match proposal {
            // The proposal may have waited in a queue since its session checked the fence.
            Proposal::Publish { .. } | Proposal::Takeover(_) | Proposal::Cursors(_)
                if self.progress.fence.is_set() =>
            {
                self.filed_ids.end_search();
                let refusal = Refusal::new(ErrorCode::READ_ONLY_TOPIC, Fence::REFUSAL);
                return Admission::Answer(Reply::Refused(refusal));
            }
            Proposal::Publish {
                draft,
                condition,
                route,
                early,
            } => {
                let admission = self.publish(draft, condition, &route, early, entry);
                self.filed_ids.end_search();
                return admission;
            }
            Proposal::Takeover(takeover) => return self.take_over(takeover, entry),
            Proposal::Boundary(partitions) => return self.append_boundary(partitions, entry),
            Proposal::FindIds(draft) => return self.find_ids(&draft, entry),
            Proposal::Copy(CopyProposal(entry)) => return self.copy(entry, stamp),
            Proposal::Trim { up_to } => ControlRecord::Trim { up_to },
            Proposal::Roll => ControlRecord::Blank,
            Proposal::Compact(order) => ControlRecord::Compact {
                pass: order.pass,
                until: order.until,
                drop_below: order.drop_below,
            },
            Proposal::Loss => ControlRecord::DataLoss {
                from: stamp.base_offset,
            },
            Proposal::DeleteBelow(start) => {
                // Answered by `apply`: followers can commit it before this replica hides anything.
                return append_control(&ControlRecord::DeleteBelow { start }, stamp, None);
            }
            Proposal::Cursors(changes) => {
                // Answered by `apply`, so that the proposer finds the cursors changed.
                return append_control(&ControlRecord::Cursors(changes), stamp, None);
            }
        };
        append_control(&record, stamp, Some(Reply::Noted))
    }

    fn clock_stands(&self) -> bool {
        self.progress.copy.is_read_only()
    }

    fn can_apply(&mut self) -> bool {
        let has_room = self.filed_ids.make_room(&mut self.dedup.window);
        self.report_window();
        has_room
    }

    fn catch_up(&mut self) {
        self.filed_ids.write_now();
    }

    fn apply(&mut self, entry: &Entry) -> Applied<Reply> {
        assert!(
            entry.index > self.applied,
            "entries are applied once, and in order"
        );
        self.applied = entry.index;
        self.refresh_rules();
        let trim = match entry.kind {
            EntryKind::Data => {
                self.apply_data(entry.index, &entry.batch);
                if self.is_ready_leader {
                    self.cache.push(&entry.batch);
                } else {
                    // The batch is a slice of an envelope, with the entries of other groups.
                    self.cache.push_copy(&entry.batch);
                }
                self.progress.count_written(entry.batch.len());
                None
            }
            EntryKind::Control => self.apply_control(entry.index, &entry.batch),
            EntryKind::Blank | EntryKind::Membership => None,
        };
        self.filed_ids
            .age(&self.dedup.window, entry.batch.append_time());
        let has_shrunk = self.dedup.expire_receipts(entry.batch.append_time());
        if has_shrunk
            || entry.batch.attributes().has_ids
            || entry.index.get().is_multiple_of(MEASURE_INTERVAL)
        {
            self.measure();
        }
        self.report_window();
        Applied {
            reply: Some(Reply::Noted),
            trim,
        }
    }

    fn committed(&mut self, _commit: LogIndex, high_watermark: Offset, log_start: Offset) {
        self.progress.moved(high_watermark, log_start);
    }

    fn role_changed(&mut self, role: RaftRole, term: Term, ready: bool, leader: Option<ReplicaId>) {
        if role != RaftRole::Leader || !ready {
            // The next leader may replace the entries in flight. Only a leader searches ids, so
            // the memory for that is freed too.
            self.dedup.drop_in_flight(LogIndex::ZERO);
            self.dedup.window.drop_index();
            self.filed_ids.unload();
            self.recent_keys.clear();
            self.boundary_in_flight = None;
            self.measure();
        }
        self.is_ready_leader = role == RaftRole::Leader && ready;
        self.progress.set_leadership(Leadership {
            role,
            term,
            ready,
            leader,
        });
    }

    fn loss(&self) -> Option<Proposal> {
        Some(Proposal::Loss)
    }

    fn checkpoint(&self) -> Bytes {
        let (cursors, compactions) = (self.cursors.read(), self.progress.compactions.read());
        let removed = RemovedRecords {
            below: self.progress.deleted_below(),
            compactions: compactions.clone(),
        };
        let state = checkpoint::encode(&self.dedup, &cursors, &removed);
        let state = checkpoint::with_promotion(state, self.progress.copy.promoted_at());
        checkpoint::with_boundary(state, *self.progress.boundary.lock())
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), RestoreError> {
        let (boundary, state) = checkpoint::split_boundary(state);
        let (promoted_at, state) = checkpoint::split_promoted(state);
        let decoded = checkpoint::decode(state, self.rules.window);
        let (dedup, cursors, removed) =
            decoded.map_err(|error| RestoreError(format!("checkpoint of a partition: {error}")))?;
        if let Some(end) = promoted_at {
            self.progress.promote(end);
        }
        // After a swap of its files, a replica is opened again with the same machine.
        self.applied = LogIndex::ZERO;
        self.dedup = dedup;
        self.dedup.share_spools(&self.progress.spools);
        *self.cursors.write() = cursors;
        *self.progress.boundary.lock() = boundary;
        self.progress.restore_deleted_below(removed.below);
        *self.progress.compactions.write() = removed.compactions;
        Ok(())
    }

    fn attach(&mut self, log: &LogReader) -> Result<(), OpenError> {
        self.filed_ids.attach(log, &mut self.dedup.window)?;
        self.log = Some(log.clone());
        self.measure();
        self.report_window();
        Ok(())
    }
}

#[expect(
    clippy::panic,
    reason = "the shard halts the replica, which must not skip an entry"
)]
fn undecodable(index: LogIndex, why: &str) -> ! {
    panic!("the committed control record at index {index} {why}")
}

/// Answers once the entry in flight is committed, if there is one.
fn answer_after(in_flight: Option<LogIndex>, reply: Reply) -> Admission<Reply> {
    match in_flight {
        Some(index) => Admission::Join { index, reply },
        None => Admission::Answer(reply),
    }
}

fn append_control(record: &ControlRecord, stamp: Stamp, reply: Option<Reply>) -> Admission<Reply> {
    match control_batch(record, stamp) {
        Ok(batch) => Admission::Append {
            batch,
            reply,
            early: false,
        },
        Err(error) => {
            let refusal = Refusal::new(ErrorCode::INVALID_ARGUMENT, error.to_string());
            Admission::Answer(Reply::Refused(refusal))
        }
    }
}
