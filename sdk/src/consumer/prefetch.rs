//! Divides one prefetch among partitions, and bounds the sum of their buffers. No I/O, no clock.
//!
//! Any credit lets a broker send a whole batch, and a partition without credit does not learn of
//! new records. So credit alone cannot bound the sum, and there are three rules:
//!
//! * A partition that is *behind* takes turns with the others. Its credit counts as used, rounded
//!   up to whole batches.
//! * One that has caught up keeps credit that does not count, so that a new record needs no round
//!   trip. If too many get records at once, their pages are *refused*: the feed drops its stream,
//!   which is the only way to end credit, and is behind on the next one.
//! * A *blocked* partition has records that the application cannot take yet. It is left out of the
//!   sum, because its turn may last until other partitions are read. It gets credit only up to an
//!   equal part of the prefetch.
//!
//! For a partition that waits for its turn, the client applies `when_slow` itself, and the broker's
//! metrics do not count that.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::BrokerId;
use tokio::sync::Notify;

/// The least credit that is worth a round trip. Smaller batches count as this size in the limits.
const WINDOW_MIN: usize = 64 << 10;
/// The expected size of a batch until one has arrived: the largest of a default producer.
const BATCH_EXPECTED: usize = 1 << 20;
/// Turns begin until the prefetch is exceeded by this many batches, so that several brokers can
/// send also if one batch fills it.
const TURN_BATCHES: usize = 4;
/// Pages are refused beyond the prefetch and this many batches. The difference to [`TURN_BATCHES`]
/// is for the last turn, and for partitions that have caught up.
const SPARE_BATCHES: usize = 8;
/// Credit is raised in steps of one of this many parts of the window.
const STEPS: usize = 4;

/// The prefetch of a subscription or a member.
#[derive(Debug, Clone)]
pub(crate) struct Prefetch(Arc<Mutex<PrefetchState>>);

/// The part of one partition, which is freed when this is dropped.
#[derive(Debug)]
pub(super) struct PrefetchShare {
    state: Arc<Mutex<PrefetchState>>,
    id: u64,
    /// Notified when the credit has grown.
    pub(super) raised: Arc<Notify>,
}

#[derive(Debug, Default)]
struct PrefetchState {
    bytes: usize,
    partitions: BTreeMap<u64, PartitionUse>,
    sums: UseSums,
    /// The largest batch so far; 0 before the first.
    batch: usize,
    /// All bytes that the application has read.
    read: u64,
    /// The last id or ticket.
    serial: u64,
}

/// What one partition uses, in bytes.
#[derive(Debug, Default)]
struct PartitionUse {
    raised: Arc<Notify>,
    /// The broker of its stream, while one is open.
    broker: Option<BrokerId>,
    buffered: usize,
    /// The page that was admitted and is not queued yet.
    arriving: usize,
    /// What the broker may still send.
    credit: usize,
    /// What is expected to arrive.
    reserved: usize,
    /// About the largest of its recent batches; 0 before the first.
    batch: usize,
    is_behind: bool,
    is_blocked: bool,
    /// Its place among those that wait for a turn.
    ticket: Option<u64>,
}

#[derive(Debug, Default)]
struct UseSums {
    /// The number of partitions that are behind.
    behind: usize,
    /// Buffers and credit of the blocked partitions. The following fields leave these out.
    blocked: usize,
    buffered: usize,
    brokers: BTreeMap<BrokerId, BrokerUse>,
}

#[derive(Debug, Default)]
struct BrokerUse {
    reserved: usize,
    arriving: usize,
    /// The ids of the partitions that wait for a turn, by their tickets.
    waiting: BTreeMap<u64, u64>,
}

impl UseSums {
    fn add(&mut self, id: u64, partition: &PartitionUse) {
        self.behind += usize::from(partition.is_behind);
        if partition.is_blocked {
            self.blocked += partition.buffered + partition.credit;
            return;
        }
        self.buffered += partition.buffered;
        if let Some(broker) = partition.broker {
            let broker = self.brokers.entry(broker).or_default();
            broker.reserved += partition.reserved;
            broker.arriving += partition.arriving;
            if let Some(ticket) = partition.ticket {
                broker.waiting.insert(ticket, id);
            }
        }
    }

    fn remove(&mut self, partition: &PartitionUse) {
        self.behind -= usize::from(partition.is_behind);
        if partition.is_blocked {
            self.blocked -= partition.buffered + partition.credit;
            return;
        }
        self.buffered -= partition.buffered;
        if let Some(broker) = partition.broker {
            let broker = self.brokers.entry(broker).or_default();
            broker.reserved -= partition.reserved;
            broker.arriving -= partition.arriving;
            if let Some(ticket) = partition.ticket {
                broker.waiting.remove(&ticket);
            }
        }
    }
}

impl PartitionUse {
    /// The credit that would fill the window, if that is worth a frame.
    fn wanted(&self, window: usize) -> usize {
        let free = window.saturating_sub(self.buffered + self.credit);
        // A live partition empties its buffer after each batch, and has nearly all its credit left.
        let is_worth = (self.is_behind && self.buffered == 0) || free >= window / STEPS;
        if is_worth && self.broker.is_some() {
            free
        } else {
            0
        }
    }

    /// `largest` is the largest batch of any partition.
    fn expected(&self, largest: usize) -> usize {
        let batch = match (self.batch, largest) {
            (0, 0) => BATCH_EXPECTED,
            (0, batch) | (batch, _) => batch,
        };
        let credit = if self.is_behind { self.credit } else { 0 };
        credit.next_multiple_of(batch).max(self.arriving)
    }
}

impl PrefetchState {
    #[expect(
        clippy::indexing_slicing,
        reason = "a share has its entry until it is dropped"
    )]
    fn partition(&self, id: u64) -> &PartitionUse {
        &self.partitions[&id]
    }

    fn equal_part(&self) -> usize {
        self.bytes / self.partitions.len().max(1)
    }

    fn window(&self) -> usize {
        self.equal_part().max(WINDOW_MIN)
    }

    fn limit(&self, batches: usize) -> usize {
        self.bytes + batches * self.batch.max(WINDOW_MIN)
    }

    /// Changes a partition, and then raises its credit or lets it wait. `turn` is the most credit
    /// that it gets if its turn has come.
    fn apply(&mut self, id: u64, turn: Option<usize>, change: impl FnOnce(&mut PartitionUse)) {
        let (equal_part, window) = (self.equal_part(), self.window());
        let Some(partition) = self.partitions.get_mut(&id) else {
            unreachable!("a share has its entry until it is dropped");
        };
        self.sums.remove(partition);
        change(partition);
        self.batch = self.batch.max(partition.batch);
        let ticket = partition.ticket.take();
        let raise = if partition.is_blocked {
            partition.wanted(equal_part)
        } else if partition.is_behind {
            let part = self.bytes.saturating_sub(self.sums.blocked) / (self.sums.behind + 1);
            let wanted = partition.wanted(window.max(part));
            if wanted > 0 && turn.is_none() {
                self.serial += 1;
                partition.ticket = ticket.or(Some(self.serial));
            }
            turn.map_or(0, |most| wanted.min(most))
        } else {
            partition.wanted(window)
        };
        if raise > 0 {
            partition.credit += raise;
            partition.raised.notify_one();
        }
        partition.reserved = partition.expected(self.batch);
        self.sums.add(id, partition);
    }

    fn update(&mut self, id: u64, change: impl FnOnce(&mut PartitionUse)) {
        self.apply(id, None, change);
        self.give_turns();
    }

    fn give_turns(&mut self) {
        loop {
            let (brokers, buffered) = (self.sums.brokers.values(), self.sums.buffered);
            let reserved: usize = brokers.clone().map(|broker| broker.reserved).sum();
            let room = self.limit(TURN_BATCHES).saturating_sub(buffered + reserved);
            // Each broker may have one turn, so that a silent one does not stop the others.
            let first = brokers
                .filter(|broker| room > 0 || (broker.reserved == 0 && buffered < self.bytes))
                .filter_map(|broker| broker.waiting.first_key_value())
                .min();
            let Some((_, &id)) = first else {
                return;
            };
            self.apply(id, Some(room.max(WINDOW_MIN)), |_| {});
        }
    }

    fn fits(&self, partition: &PartitionUse, page: usize) -> bool {
        let brokers = &self.sums.brokers;
        let own = partition.broker.and_then(|broker| brokers.get(&broker));
        // The incomplete pages of a silent broker must not keep out the others.
        let arriving: usize = match own {
            Some(own) if own.arriving == 0 => 0,
            _ => brokers.values().map(|broker| broker.arriving).sum(),
        };
        partition.is_blocked || self.sums.buffered + arriving + page <= self.limit(SPARE_BATCHES)
    }
}

impl Prefetch {
    pub(crate) fn new(bytes: usize) -> Self {
        Self(Arc::new(Mutex::new(PrefetchState {
            // An application may ask for `usize::MAX`, and the sums must not overflow.
            bytes: bytes.min(usize::MAX / 4),
            ..PrefetchState::default()
        })))
    }

    /// Adds a partition. It counts as behind until it has a stream, so that the first one to be
    /// accepted does not get all credit.
    pub(super) fn share(&self) -> PrefetchShare {
        let partition = PartitionUse {
            is_behind: true,
            ..PartitionUse::default()
        };
        let raised = Arc::clone(&partition.raised);
        let mut state = self.0.lock();
        state.serial += 1;
        let id = state.serial;
        state.sums.add(id, &partition);
        state.partitions.insert(id, partition);
        PrefetchShare {
            state: Arc::clone(&self.0),
            id,
            raised,
        }
    }
}

impl PrefetchShare {
    fn update(&self, change: impl FnOnce(&mut PartitionUse)) {
        self.state.lock().update(self.id, change);
    }

    /// The credit to open a stream with. `is_behind` is `None` if that is not known: a few
    /// partitions then save the round trip, because each would get a turn at once.
    pub(super) fn first_credit(&self, is_behind: Option<bool>) -> usize {
        let state = self.state.lock();
        if is_behind.unwrap_or_else(|| state.partitions.len() > TURN_BATCHES) {
            return 0;
        }
        state
            .window()
            .saturating_sub(state.partition(self.id).buffered)
    }

    /// A broker has accepted a stream with this credit.
    pub(super) fn open(&self, broker: BrokerId, credit: usize, is_behind: bool) {
        self.update(|partition| {
            partition.broker = Some(broker);
            partition.credit = credit;
            partition.is_behind = is_behind;
        });
    }

    /// The stream has ended, and its credit with it.
    pub(super) fn close(&self) {
        self.update(|partition| {
            partition.broker = None;
            partition.credit = 0;
            partition.arriving = 0;
            partition.is_behind = false;
        });
    }

    pub(super) fn set_behind(&self, is_behind: bool) {
        self.update(|partition| partition.is_behind = is_behind);
    }

    /// Makes room for the next page, or returns false. May be repeated until [`Self::spend`].
    pub(super) fn admit(&self, page: usize) -> bool {
        let mut state = self.state.lock();
        let PartitionUse {
            arriving, credit, ..
        } = *state.partition(self.id);
        if arriving > 0 {
            return true;
        }
        // Only a single batch can exceed the credit.
        let batch = if page > credit { page } else { 0 };
        state.batch = state.batch.max(batch);
        let fits = state.fits(state.partition(self.id), page);
        state.update(self.id, |partition| {
            partition.batch = partition.batch.max(batch);
            partition.arriving = if fits { page } else { 0 };
        });
        fits
    }

    /// Counts a batch that is queued.
    pub(super) fn hold(&self, bytes: usize) {
        self.update(|partition| {
            partition.buffered += bytes;
            partition.arriving = partition.arriving.saturating_sub(bytes);
            // One small batch among large ones lowers the estimate only a little.
            partition.batch = bytes.max(partition.batch - partition.batch / 8);
        });
    }

    /// Deducts a page from the credit, after the wanted batches of it were queued.
    pub(super) fn spend(&self, page: usize) {
        self.update(|partition| {
            partition.credit = partition.credit.saturating_sub(page);
            partition.arriving = 0;
        });
    }

    /// Frees a batch that was read, which shows that the partition is not blocked.
    pub(super) fn release(&self, bytes: usize) {
        let mut state = self.state.lock();
        state.read += bytes as u64;
        state.update(self.id, |partition| {
            partition.buffered -= bytes;
            partition.is_blocked = false;
        });
    }

    /// Marks a partition that holds a batch as blocked, until it releases one.
    pub(super) fn block(&self) {
        self.update(|partition| partition.is_blocked = true);
    }

    /// What the broker may send beyond the pages that were spent.
    pub(super) fn credit(&self) -> usize {
        self.state.lock().partition(self.id).credit
    }

    pub(super) fn awaits_turn(&self) -> bool {
        self.state.lock().partition(self.id).ticket.is_some()
    }

    /// The prefetch divided by the number of partitions, or [`WINDOW_MIN`].
    pub(super) fn window(&self) -> usize {
        self.state.lock().window()
    }

    /// All bytes that the application has read of any partition, and the total at which it will
    /// have freed a step of the prefetch, or all that it can read now.
    pub(super) fn read_and_goal(&self) -> (u64, u64) {
        let state = self.state.lock();
        let step = (state.bytes / STEPS).min(state.sums.buffered);
        (state.read, state.read + step as u64)
    }
}

impl Drop for PrefetchShare {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        if let Some(partition) = state.partitions.remove(&self.id) {
            state.sums.remove(&partition);
            state.give_turns();
        }
    }
}

#[cfg(test)]
mod tests;
