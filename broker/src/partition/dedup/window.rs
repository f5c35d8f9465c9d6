//! The part of the deduplication window that is in memory: recent message ids set by applications,
//! each with the offset of its record.
//!
//! Invariants: `ids` holds the ids of all `runs` in order; the last `in_flight.len()` runs are not
//! applied; nothing depends on the iteration order of the hash map, so that replicas agree.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;

use quorate_protocol::{HybridTime, LogIndex, MessageId, Offset};
use quorate_storage::{IdPosition, NewIds};

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::dedup::id_map::{IdMap, Key, empty_map, id_of, key_of};
use crate::partition::dedup::limits::{DEDUP_IDS_MAX, WindowLimits};
use crate::partition::dedup::position::BatchPosition;

/// More ids than a checkpoint has space for.
const IDS_MAX: usize = 1 << 22;

/// How the message ids of a batch relate to the remembered ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum IdVerdict {
    /// None is known; all were added.
    Fresh,
    /// All are known, with consecutive offsets from this position on, in one term.
    Known(BatchPosition),
    /// Some are known, or all of them at positions that one receipt cannot name, because the
    /// offsets are not consecutive or the terms differ.
    Partial {
        /// Index in the batch, offset of the record.
        known: Vec<(u32, Offset)>,
        /// The last entry among them that is not applied yet.
        in_flight: Option<LogIndex>,
    },
    /// The batch has one id twice, the second time at this index.
    Repeated(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct IdRun {
    position: BatchPosition,
    count: u32,
}

#[derive(Debug, Clone, Copy)]
struct InFlightRun {
    index: LogIndex,
    count: u32,
}

/// An expired id that a batch in flight uses again. Its earlier offset is restored if that batch is
/// dropped.
#[derive(Debug, Clone, Copy)]
struct ReusedId {
    index: LogIndex,
    key: Key,
    earlier: Offset,
}

/// The message ids of one partition.
#[derive(Debug)]
pub(crate) struct IdWindow {
    limits: WindowLimits,
    ids: VecDeque<Key>,
    runs: VecDeque<IdRun>,
    /// Only a leader searches, so the first search builds this.
    offsets: Option<IdMap>,
    /// The ids that `offsets` has grown for. Its own capacity depends on its random seed.
    indexed_max: usize,
    in_flight: VecDeque<InFlightRun>,
    ids_in_flight: usize,
    reused: VecDeque<ReusedId>,
    /// The ids of earlier records are in files, or forgotten. After a restart this can be ahead of
    /// the applied entries.
    filed_until: Offset,
    /// The offset after the last applied record with an id.
    applied_until: Offset,
    /// The time of the newest id that was forgotten before it had expired; zero if none was.
    cut: HybridTime,
}

impl IdWindow {
    pub(crate) fn new(limits: WindowLimits) -> Self {
        Self {
            limits,
            ids: VecDeque::new(),
            runs: VecDeque::new(),
            offsets: None,
            indexed_max: 0,
            in_flight: VecDeque::new(),
            ids_in_flight: 0,
            reused: VecDeque::new(),
            filed_until: Offset::ZERO,
            applied_until: Offset::ZERO,
            cut: HybridTime::default(),
        }
    }

    pub(crate) const fn limits(&self) -> WindowLimits {
        self.limits
    }

    /// Changes the limits. Ids beyond them are evicted with the next applied batch.
    pub(crate) const fn set_limits(&mut self, limits: WindowLimits) {
        self.limits = limits;
    }

    /// Adds the ids of a batch that is about to be appended, if none is known. `filed` are those
    /// that were found in files.
    pub(crate) fn reserve(
        &mut self,
        index: LogIndex,
        position: BatchPosition,
        ids: impl Iterator<Item = MessageId>,
        filed: &[(u32, IdPosition)],
    ) -> IdVerdict {
        if self.limits.is_closed() {
            return IdVerdict::Fresh;
        }
        let mut known = Vec::new();
        let mut repeated = None;
        let mut total = 0u32;
        let mut next = position.base_offset;
        let mut offsets = self
            .offsets
            .take()
            .unwrap_or_else(|| self.index(empty_map()));
        let mut in_files = filed.iter().peekable();
        self.begin_run(index, position);
        for id in ids {
            let key = key_of(id);
            let found = in_files
                .next_if(|(at, _)| *at == total)
                .map(|(_, found)| found.offset);
            match found.or_else(|| self.earlier(&mut offsets, index, position, key, next)) {
                None => self.push_id(key),
                Some(offset) if offset >= position.base_offset => {
                    repeated = repeated.or(Some(total))
                }
                Some(offset) => known.push((total, offset)),
            }
            total = total.saturating_add(1);
            next = next.next();
        }
        self.offsets = Some(offsets);
        self.indexed_max = self.indexed_max.max(self.ids.len());
        if known.is_empty() && repeated.is_none() {
            return IdVerdict::Fresh;
        }
        self.drop_in_flight(index);
        match repeated {
            Some(at) => IdVerdict::Repeated(at),
            None => self.describe_known(known, total, filed),
        }
    }

    /// Fills an empty map with the newest offset of each id.
    fn index(&self, mut offsets: IdMap) -> IdMap {
        let of_run = |run: &IdRun| (run.position.base_offset.get()..).take(length(run.count));
        let all = self.runs.iter().flat_map(of_run).map(Offset::new);
        offsets.extend(self.ids.iter().copied().zip(all));
        offsets
    }

    /// Frees the memory that only a leader needs.
    pub(crate) fn drop_index(&mut self) {
        self.offsets = None;
        self.indexed_max = 0;
    }

    /// The bytes that are allocated.
    pub(crate) fn memory(&self) -> usize {
        // The map has a power of two of buckets, is at most 7/8 full, and adds a byte to each.
        let buckets = match self.indexed_max {
            0 => 0,
            ids => (ids * 8 / 7).next_power_of_two(),
        };
        self.ids.capacity() * size_of::<Key>()
            + self.runs.capacity() * size_of::<IdRun>()
            + buckets * (size_of::<(Key, Offset)>() + 1)
    }

    /// The bytes of the ids and their positions alone, which is about the size of their table.
    pub(crate) fn content_bytes(&self) -> usize {
        self.ids.len() * size_of::<Key>() + self.runs.len() * size_of::<IdRun>()
    }

    /// Frees the memory that earlier ids have left.
    pub(crate) fn shrink(&mut self) {
        self.ids.shrink_to_fit();
        self.runs.shrink_to_fit();
        if let Some(offsets) = &mut self.offsets {
            offsets.shrink_to_fit();
            self.indexed_max = self.ids.len();
        }
    }

    /// The earlier offset of an id. An unknown or expired id is bound to `next` instead.
    fn earlier(
        &mut self,
        offsets: &mut IdMap,
        index: LogIndex,
        position: BatchPosition,
        key: Key,
        next: Offset,
    ) -> Option<Offset> {
        let mut occupied = match offsets.entry(key) {
            Entry::Vacant(vacant) => {
                vacant.insert(next);
                return None;
            }
            Entry::Occupied(occupied) => occupied,
        };
        let earlier = *occupied.get();
        let expired = earlier < position.base_offset
            && run_at(&self.runs, earlier).is_none_or(|(_, run)| {
                self.limits
                    .expired(run.position.append_time, position.append_time)
            });
        if !expired {
            return Some(earlier);
        }
        occupied.insert(next);
        self.reused.push_back(ReusedId {
            index,
            key,
            earlier,
        });
        None
    }

    fn begin_run(&mut self, index: LogIndex, position: BatchPosition) {
        self.runs.push_back(IdRun { position, count: 0 });
        self.in_flight.push_back(InFlightRun { index, count: 0 });
    }

    fn push_id(&mut self, key: Key) {
        self.ids.push_back(key);
        self.ids_in_flight += 1;
        if let (Some(run), Some(in_flight)) = (self.runs.back_mut(), self.in_flight.back_mut()) {
            run.count += 1;
            in_flight.count += 1;
        }
    }

    fn describe_known(
        &self,
        known: Vec<(u32, Offset)>,
        total: u32,
        filed: &[(u32, IdPosition)],
    ) -> IdVerdict {
        let first = known.first().map_or(Offset::ZERO, |(_, offset)| *offset);
        let contiguous = known
            .iter()
            .all(|(index, offset)| first.checked_add(u64::from(*index)) == Some(*offset));
        let all = u32::try_from(known.len()) == Ok(total);
        let last = known.last().map_or(first, |(_, offset)| *offset);
        let appended = |offset| match filed.iter().find(|(_, found)| found.offset == offset) {
            Some((_, found)) => Some((found.term, found.time)),
            None => run_at(&self.runs, offset)
                .map(|(_, run)| (run.position.term, run.position.append_time)),
        };
        if let (Some((term, append_time)), Some((last_term, _))) = (appended(first), appended(last))
            // Terms never decrease: if the first and the last are equal, so are all between.
            && (all && contiguous && term == last_term)
        {
            return IdVerdict::Known(BatchPosition {
                base_offset: first,
                term,
                append_time,
            });
        }
        let applied = self.runs.len().saturating_sub(self.in_flight.len());
        let newest = known.iter().map(|(_, offset)| *offset).max();
        let in_flight = newest
            .and_then(|offset| run_at(&self.runs, offset))
            .and_then(|(at, _)| at.checked_sub(applied))
            .and_then(|at| self.in_flight.get(at))
            .map(|run| run.index);
        IdVerdict::Partial { known, in_flight }
    }

    /// Removes the ids of entries from `from` on: they were not appended, or may never commit.
    pub(crate) fn drop_in_flight(&mut self, from: LogIndex) {
        while let Some(in_flight) = self
            .in_flight
            .back()
            .copied()
            .filter(|run| run.index >= from)
        {
            self.in_flight.pop_back();
            let run = self.runs.pop_back();
            let base = run.map_or(Offset::ZERO, |run| run.position.base_offset);
            for _ in 0..in_flight.count {
                if let Some(key) = self.ids.pop_back() {
                    self.ids_in_flight -= 1;
                    self.remove_from(key, base);
                }
            }
        }
        while let Some(reused) = self
            .reused
            .back()
            .copied()
            .filter(|reused| reused.index >= from)
        {
            self.reused.pop_back();
            if let Some(offsets) = &mut self.offsets
                && run_at(&self.runs, reused.earlier).is_some()
            {
                offsets.insert(reused.key, reused.earlier);
            }
        }
    }

    /// Removes an id unless it belongs to a record before `base`.
    fn remove_from(&mut self, key: Key, base: Offset) {
        if let Some(Entry::Occupied(occupied)) =
            self.offsets.as_mut().map(|offsets| offsets.entry(key))
            && *occupied.get() >= base
        {
            occupied.remove();
        }
    }

    /// Applies a committed batch with ids, and evicts the oldest ids beyond the limit.
    pub(crate) fn apply(
        &mut self,
        index: LogIndex,
        position: BatchPosition,
        ids: impl ExactSizeIterator<Item = MessageId>,
    ) {
        self.applied_until =
            Offset::new(position.base_offset.get().saturating_add(ids.len() as u64));
        self.age(position.append_time);
        self.reused.retain(|reused| reused.index > index);
        if let Some(in_flight) = self
            .in_flight
            .front()
            .copied()
            .filter(|run| run.index == index)
        {
            self.in_flight.pop_front();
            self.ids_in_flight -= length(in_flight.count);
        } else {
            self.drop_in_flight(LogIndex::new(0));
            self.add_applied(position, ids);
        }
        while !self.limits.uses_files() && self.applied_len() as u64 > self.limits.cap() {
            self.note_cut(self.oldest_time());
            self.evict_oldest();
        }
    }

    fn add_applied(&mut self, position: BatchPosition, ids: impl Iterator<Item = MessageId>) {
        if self.limits.is_closed() || position.base_offset < self.filed_until {
            return;
        }
        let mut count = 0u32;
        let mut offset = position.base_offset;
        for id in ids {
            let key = key_of(id);
            self.ids.push_back(key);
            if let Some(offsets) = &mut self.offsets {
                offsets.insert(key, offset);
            }
            count += 1;
            offset = offset.next();
        }
        if count > 0 {
            self.runs.push_back(IdRun { position, count });
        }
    }

    /// Evicts the applied ids that are too old at this log time.
    pub(crate) fn age(&mut self, log_time: HybridTime) {
        while self.applied_len() > 0
            && self
                .runs
                .front()
                .is_some_and(|run| self.limits.expired(run.position.append_time, log_time))
        {
            self.evict_oldest();
        }
    }

    /// The number of ids in memory.
    pub(crate) fn len(&self) -> usize {
        self.ids.len()
    }

    /// The number of those whose entries are applied.
    pub(crate) fn applied_len(&self) -> usize {
        self.ids.len() - self.ids_in_flight
    }

    fn applied_runs(&self) -> impl ExactSizeIterator<Item = &IdRun> {
        self.runs
            .iter()
            .take(self.runs.len().saturating_sub(self.in_flight.len()))
    }

    fn oldest_time(&self) -> HybridTime {
        self.runs
            .front()
            .map(|run| run.position.append_time)
            .unwrap_or_default()
    }

    pub(crate) const fn cut(&self) -> HybridTime {
        self.cut
    }

    /// Records that an id of this time was forgotten before it had expired.
    pub(crate) fn note_cut(&mut self, time: HybridTime) {
        self.cut = self.cut.max(time);
    }

    /// A copy of the applied ids for a table, and the offset at which it ends.
    pub(crate) fn new_table(&self) -> (NewIds, Offset) {
        let (mut new, mut end, mut from) = (NewIds::default(), Offset::ZERO, 0);
        for run in self.applied_runs() {
            let BatchPosition {
                base_offset: offset,
                term,
                append_time: time,
            } = run.position;
            let to = from + length(run.count);
            new.push(
                IdPosition { offset, term, time },
                self.ids.range(from..to).map(id_of),
            );
            end = Offset::new(offset.get().saturating_add(run.count.into()));
            from = to;
        }
        (new, end)
    }

    /// Drops the ids below an offset from memory: they are in files.
    pub(crate) fn release(&mut self, until: Offset) {
        self.filed_until = until;
        let filed = self
            .applied_runs()
            .take_while(|run| run.position.base_offset < until)
            .count();
        let ids: usize = self.runs.drain(..filed).map(|run| length(run.count)).sum();
        self.ids.drain(..ids);
        // Few ids stay, so indexing them is cheaper than removing the others.
        if let Some(mut offsets) = self.offsets.take_if(|_| ids > 0) {
            offsets.clear();
            // A burst must not keep its memory.
            offsets.shrink_to(ids.saturating_mul(2));
            self.indexed_max = self.indexed_max.min(2 * ids).max(self.ids.len());
            self.offsets = Some(self.index(offsets));
        }
    }

    /// The offset that the files must reach for the applied state to be complete.
    pub(crate) fn needs_files_until(&self) -> Offset {
        self.filed_until.min(self.applied_until)
    }

    /// Whether some ids are in files, or may be on another replica.
    pub(crate) fn has_files_part(&self) -> bool {
        (self.limits.uses_files() && self.applied_until > Offset::ZERO)
            || self.needs_files_until() > Offset::ZERO
            || self.applied_len() > length(DEDUP_IDS_MAX)
    }

    pub(crate) fn encode_with_files(&self, writer: &mut Writer) {
        self.encode(writer);
        writer.u64(self.needs_files_until().get());
        writer.u64(self.applied_until.get());
        writer.u64(self.cut.get());
    }

    pub(crate) fn decode_with_files(
        reader: &mut Reader<'_>,
        limits: WindowLimits,
    ) -> Result<Self, CodecError> {
        let in_memory = Self::decode(reader, limits)?;
        Ok(Self {
            filed_until: Offset::new(reader.u64()?),
            applied_until: Offset::new(reader.u64()?),
            cut: HybridTime::new(reader.u64()?),
            ..in_memory
        })
    }

    fn evict_oldest(&mut self) {
        let (Some(key), Some(run)) = (self.ids.pop_front(), self.runs.front_mut()) else {
            return;
        };
        let offset = run.position.base_offset;
        run.position.base_offset = offset.next();
        run.count -= 1;
        if run.count == 0 {
            self.runs.pop_front();
        }
        if let Some(Entry::Occupied(occupied)) =
            self.offsets.as_mut().map(|offsets| offsets.entry(key))
            && *occupied.get() == offset
        {
            occupied.remove();
        }
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.count(self.applied_runs().len());
        let mut last = IdRun {
            position: BatchPosition::ZERO,
            count: 0,
        };
        let mut ids = self.ids.iter();
        for run in self.applied_runs() {
            writer.varint(u64::from(run.count));
            run.position.encode(writer, &last.position);
            last = *run;
            for (low, high) in ids.by_ref().take(length(run.count)) {
                writer.u64(*low);
                writer.u64(*high);
            }
        }
    }

    pub(crate) fn decode(
        reader: &mut Reader<'_>,
        limits: WindowLimits,
    ) -> Result<Self, CodecError> {
        let mut window = Self::new(limits);
        let runs = reader.count("runs of message ids", IDS_MAX)?;
        let mut last = BatchPosition::ZERO;
        let mut end = Offset::ZERO;
        for _ in 0..runs {
            let limit = IDS_MAX.saturating_sub(window.ids.len());
            let count = reader.count("message ids", limit)?;
            let position = BatchPosition::decode(reader, &last)?;
            let ordered = position.base_offset >= end && position.append_time >= last.append_time;
            if count == 0 || !ordered {
                return Err(CodecError::Invalid("message ids are not ordered by offset"));
            }
            last = position;
            end = window.decode_run(reader, position, count)?;
        }
        window.applied_until = end;
        // Without the part about files, a full window is the only sign that its cap has evicted
        // ids.
        if window.ids.len() as u64 >= limits.cap().min(DEDUP_IDS_MAX.into()) {
            window.cut = window.oldest_time();
        }
        Ok(window)
    }

    fn decode_run(
        &mut self,
        reader: &mut Reader<'_>,
        position: BatchPosition,
        count: usize,
    ) -> Result<Offset, CodecError> {
        let mut offset = position.base_offset;
        for _ in 0..count {
            let key = (reader.u64()?, reader.u64()?);
            self.ids.push_back(key);
            offset = offset.next();
        }
        let count = u32::try_from(count).map_err(|_| CodecError::Number)?;
        self.runs.push_back(IdRun { position, count });
        Ok(offset)
    }
}

/// The run that holds an offset, with its index; `runs` are ordered by offset.
fn run_at(runs: &VecDeque<IdRun>, offset: Offset) -> Option<(usize, IdRun)> {
    let after = runs.partition_point(|run| run.position.base_offset <= offset);
    let at = after.checked_sub(1)?;
    let run = *runs.get(at)?;
    let inside = offset.distance_from(run.position.base_offset) < u64::from(run.count);
    inside.then_some((at, run))
}

fn length(count: u32) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}
