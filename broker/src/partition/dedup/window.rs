//! The deduplication window: recent message ids set by applications, each with the offset of its
//! record.
//!
//! Invariants: `ids` holds the ids of all `runs` in order; the last `in_flight.len()` runs are not
//! applied; nothing depends on the iteration order of the hash map, so that replicas agree.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use quorate_protocol::{HybridTime, LogIndex, MessageId, Offset};

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::dedup::BatchPosition;

/// The largest number of ids that a topic may remember per partition; bounds memory and checkpoints.
pub const DEDUP_IDS_MAX: u32 = 131_072;
const IDS_MAX: usize = 131_072;

/// How many ids are remembered, and for how much log time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WindowLimits {
    ids_max: usize,
    micros_max: u64,
}

impl WindowLimits {
    pub(crate) fn new(ids_max: u32, window_ms: u64) -> Self {
        let ids_max = usize::try_from(ids_max.min(DEDUP_IDS_MAX)).unwrap_or(IDS_MAX);
        Self {
            ids_max,
            micros_max: window_ms.saturating_mul(1_000),
        }
    }
}

/// How the message ids of a batch relate to the remembered ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum IdVerdict {
    /// None is known; all were added.
    Fresh,
    /// All are known, with consecutive offsets from this position on, in one term.
    Known(BatchPosition),
    /// Some are known, or all of them at positions that one receipt cannot name, because the offsets
    /// are not consecutive or the terms differ.
    Partial {
        /// Index in the batch, offset of the record.
        known: Vec<(u32, Offset)>,
        /// The last entry among them that is not applied yet.
        in_flight: Option<LogIndex>,
    },
    /// The batch has one id twice, the second time at this index.
    Repeated(u32),
}

/// A message id aligned to 8 bytes, which makes an entry of the map a quarter smaller.
type Key = (u64, u64);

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
    offsets: HashMap<Key, Offset>,
    in_flight: VecDeque<InFlightRun>,
    ids_in_flight: usize,
    reused: VecDeque<ReusedId>,
}

impl IdWindow {
    pub(crate) fn new(limits: WindowLimits) -> Self {
        Self {
            limits,
            ids: VecDeque::new(),
            runs: VecDeque::new(),
            offsets: HashMap::new(),
            in_flight: VecDeque::new(),
            ids_in_flight: 0,
            reused: VecDeque::new(),
        }
    }

    pub(crate) const fn limits(&self) -> WindowLimits {
        self.limits
    }

    /// Changes the limits. Ids beyond them are evicted with the next applied batch.
    pub(crate) const fn set_limits(&mut self, limits: WindowLimits) {
        self.limits = limits;
    }

    /// Adds the ids of a batch that is about to be appended, if none is known.
    pub(crate) fn reserve(
        &mut self,
        index: LogIndex,
        position: BatchPosition,
        ids: impl Iterator<Item = MessageId>,
    ) -> IdVerdict {
        if self.limits.is_closed() {
            return IdVerdict::Fresh;
        }
        let mut known = Vec::new();
        let mut repeated = None;
        let mut total = 0u32;
        let mut next = position.base_offset;
        self.begin_run(index, position);
        for id in ids {
            let key = key_of(id);
            match self.earlier(index, position, key, next) {
                None => self.push_id(key),
                Some(offset) if offset >= position.base_offset => {
                    repeated = repeated.or(Some(total))
                }
                Some(offset) => known.push((total, offset)),
            }
            total = total.saturating_add(1);
            next = next.next();
        }
        if known.is_empty() && repeated.is_none() {
            return IdVerdict::Fresh;
        }
        self.drop_in_flight(index);
        match repeated {
            Some(at) => IdVerdict::Repeated(at),
            None => self.describe_known(known, total),
        }
    }

    /// The earlier offset of an id. An unknown or expired id is bound to `next` instead.
    fn earlier(
        &mut self,
        index: LogIndex,
        position: BatchPosition,
        key: Key,
        next: Offset,
    ) -> Option<Offset> {
        let mut occupied = match self.offsets.entry(key) {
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

    fn describe_known(&self, known: Vec<(u32, Offset)>, total: u32) -> IdVerdict {
        let first = known.first().map_or(Offset::ZERO, |(_, offset)| *offset);
        let contiguous = known
            .iter()
            .all(|(index, offset)| first.checked_add(u64::from(*index)) == Some(*offset));
        let all = u32::try_from(known.len()) == Ok(total);
        let last = known.last().map_or(first, |(_, offset)| *offset);
        if let (Some((_, run)), Some((_, last))) =
            (run_at(&self.runs, first), run_at(&self.runs, last))
            // Terms never decrease: if the first and the last are equal, so are all between.
            && (all && contiguous && run.position.term == last.position.term)
        {
            return IdVerdict::Known(BatchPosition {
                base_offset: first,
                ..run.position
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
            if run_at(&self.runs, reused.earlier).is_some() {
                self.offsets.insert(reused.key, reused.earlier);
            }
        }
    }

    /// Removes an id unless it belongs to a record before `base`.
    fn remove_from(&mut self, key: Key, base: Offset) {
        if let Entry::Occupied(occupied) = self.offsets.entry(key)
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
        ids: impl Iterator<Item = MessageId>,
    ) {
        self.age(position.append_time);
        self.reused.retain(|reused| reused.index > index);
        if let Some(in_flight) = self
            .in_flight
            .front()
            .copied()
            .filter(|run| run.index == index)
        {
            self.in_flight.pop_front();
            self.ids_in_flight -= usize::try_from(in_flight.count).unwrap_or(usize::MAX);
        } else {
            self.drop_in_flight(LogIndex::new(0));
            self.add_applied(position, ids);
        }
        while self.applied_len() > self.limits.ids_max {
            self.evict_oldest();
        }
    }

    fn add_applied(&mut self, position: BatchPosition, ids: impl Iterator<Item = MessageId>) {
        if self.limits.is_closed() {
            return;
        }
        let mut count = 0u32;
        let mut offset = position.base_offset;
        for id in ids {
            let key = key_of(id);
            self.ids.push_back(key);
            self.offsets.insert(key, offset);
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

    fn applied_len(&self) -> usize {
        self.ids.len() - self.ids_in_flight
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
        if let Entry::Occupied(occupied) = self.offsets.entry(key)
            && *occupied.get() == offset
        {
            occupied.remove();
        }
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        let applied = self.runs.len().saturating_sub(self.in_flight.len());
        writer.count(applied);
        let mut last = IdRun {
            position: BatchPosition::ZERO,
            count: 0,
        };
        let mut ids = self.ids.iter();
        for run in self.runs.iter().take(applied) {
            writer.varint(u64::from(run.count));
            run.position.encode(writer, &last.position);
            last = *run;
            for (low, high) in ids
                .by_ref()
                .take(usize::try_from(run.count).unwrap_or(usize::MAX))
            {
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
            self.offsets.insert(key, offset);
            offset = offset.next();
        }
        let count = u32::try_from(count).map_err(|_| CodecError::Number)?;
        self.runs.push_back(IdRun { position, count });
        Ok(offset)
    }
}

impl WindowLimits {
    /// Whether no ids are remembered.
    pub(crate) const fn is_closed(self) -> bool {
        self.ids_max == 0 || self.micros_max == 0
    }

    fn expired(self, appended: HybridTime, now: HybridTime) -> bool {
        now.micros().saturating_sub(appended.micros()) > self.micros_max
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

fn key_of(id: MessageId) -> Key {
    let bits = id.get();
    let low = u64::try_from(bits & u128::from(u64::MAX)).unwrap_or(u64::MAX);
    let high = u64::try_from(bits >> 64).unwrap_or(u64::MAX);
    (low, high)
}
