//! Keeps the entries that a shard holds within the broker's account of memory.
//!
//! The shard never waits for a permit. It measures its awake replicas at each tick, and earlier if
//! much has arrived. Each use has its own part of the limit of [`Purpose::Replication`], and is
//! freed without memory of another use, so a small account cannot deadlock:
//!
//! | use | eighths | beyond them |
//! |---|---|---|
//! | entries that are not applied | 4 | durable ones leave the memory; nothing is appended until the disk has written the others |
//! | appends in flight to other brokers | 2 | followers wait for the send window |
//! | pages for followers | 1 | reads wait |
//! | received messages (`peer_inbox.rs`) | 1 | the lanes for appends are not read |
//!
//! A leader's uncommitted entries are counted for their producers, and applied entries as caches.
//!
//! A follower whose disk falls behind drops appends, first those of the groups with many unwritten
//! bytes, and leaders send them again. Messages without entries are always taken.

use quorate_net::memory::{MemoryAccount, MemoryPermit, Purpose};
use quorate_protocol::{LogIndex, PeerBody, PeerMessage};

use crate::replication::machine::StateMachine;
use crate::replication::shard::replica::Replica;

/// A received entry keeps its whole envelope in memory, also the entries of other groups. So
/// followers drop their applied entries each time that so many bytes have arrived.
const ENVELOPE_BYTES_MAX: usize = 4 << 20;
/// One page is sent while the next is read.
const PAGES_MIN: usize = 2;

/// The memory of the tails of several replicas, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TailMemory {
    applied: usize,
    /// Without the uncommitted entries of leaders.
    unapplied: usize,
    /// The part of `unapplied` that is not durable here.
    unwritten: usize,
    /// All entries of leaders.
    pub(super) led: usize,
}

impl TailMemory {
    pub(super) fn of<'a, M: StateMachine>(replicas: impl Iterator<Item = &'a Replica<M>>) -> Self {
        let mut sum = Self::default();
        for replica in replicas {
            let tail = replica.raw.store().tail();
            if tail.memory() == 0 {
                continue;
            }
            let mut of_producers = 0;
            if replica.is_leader() {
                of_producers = tail.memory_behind(replica.committed());
                sum.led += tail.memory();
            }
            let unapplied = tail.memory_behind(replica.applying.index());
            let unwritten = tail.memory_behind(replica.persisted_index());
            sum.applied += tail.memory() - unapplied;
            sum.unapplied += unapplied.saturating_sub(of_producers);
            sum.unwritten += unwritten.saturating_sub(of_producers);
        }
        sum
    }
}

/// What the replicas have to free.
#[derive(Debug)]
pub(super) struct TailExcess {
    applied_bytes: usize,
    unapplied: bool,
    envelopes: bool,
}

impl TailExcess {
    pub(super) fn free<M: StateMachine>(&mut self, replica: &mut Replica<M>) {
        if self.applied_bytes > 0 || self.unapplied || (self.envelopes && !replica.is_leader()) {
            let before = replica.raw.store().tail().memory();
            replica.evict(0);
            let freed = before - replica.raw.store().tail().memory();
            self.applied_bytes = self.applied_bytes.saturating_sub(freed);
        }
        if self.unapplied {
            let limit = last_to_unload(replica);
            replica.raw.mut_store().unload(limit);
        }
    }
}

/// A leader's engine needs the size of each of its entries until it has released it for applying.
fn last_to_unload<M: StateMachine>(replica: &Replica<M>) -> LogIndex {
    let durable = replica.persisted_index();
    if replica.is_leader() {
        durable.min(replica.applying.until())
    } else {
        durable
    }
}

/// A shard's part of the account.
#[derive(Debug)]
pub(super) struct ShardMemory {
    account: MemoryAccount,
    replication: MemoryPermit,
    caches: MemoryPermit,
    /// An eighth of the limit at the last measurement.
    eighth: usize,
    /// The entries that waited for the disk then.
    unwritten: usize,
    /// The entries that have arrived since.
    arrived: usize,
    /// The entries that have arrived since followers last dropped their applied ones.
    envelope_bytes: usize,
    /// The messages that waited for the shard at the last tick.
    pub(super) inbox_bytes: usize,
}

impl ShardMemory {
    pub(super) fn new(account: &MemoryAccount) -> Self {
        Self {
            account: account.clone(),
            replication: account.charge(Purpose::Replication, 0),
            caches: account.charge(Purpose::Caches, 0),
            eighth: limit(account, Purpose::Replication) / 8,
            unwritten: 0,
            arrived: 0,
            envelope_bytes: 0,
            inbox_bytes: 0,
        }
    }

    /// Whether the account shows memory that only a further measurement returns.
    pub(super) const fn is_charged(&self) -> bool {
        self.replication.bytes() + self.caches.bytes() > 0
    }

    /// While appends are dropped, each turn measures. A leader sends more as soon as a write is
    /// done, and would take a second to find out that this was dropped too.
    pub(super) const fn needs_measuring(&self) -> bool {
        self.arrived > self.eighth / 2 || self.unwritten > 3 * self.eighth
    }

    pub(super) const fn is_backlogged(&self) -> bool {
        self.unwritten > 4 * self.eighth
    }

    pub(super) const fn in_flight_bytes_max(&self) -> usize {
        2 * self.eighth
    }

    pub(super) fn pages_max(&self, page: usize) -> usize {
        (self.eighth / page.max(1)).max(PAGES_MIN)
    }

    /// Whether an append of so many bytes is taken. The last eighth is for groups that write
    /// little, so that an import does not stop them.
    pub(super) fn admit(&mut self, bytes: usize, writes_little: impl FnOnce() -> bool) -> bool {
        let is_taken = self.unwritten <= 3 * self.eighth || writes_little();
        self.envelope_bytes = self.envelope_bytes.saturating_add(bytes);
        if is_taken {
            self.arrived += bytes;
        }
        is_taken
    }

    /// Compares a measurement with the present limits. Half of the caches is for readers.
    pub(super) fn take_excess(&mut self, tails: TailMemory) -> Option<TailExcess> {
        self.eighth = limit(&self.account, Purpose::Replication) / 8;
        let applied_max = limit(&self.account, Purpose::Caches) / 2;
        let excess = TailExcess {
            applied_bytes: tails.applied.saturating_sub(applied_max),
            unapplied: tails.unapplied > 4 * self.eighth,
            envelopes: self.envelope_bytes > ENVELOPE_BYTES_MAX,
        };
        if excess.envelopes {
            self.envelope_bytes = 0;
        }
        (excess.applied_bytes > 0 || excess.unapplied || excess.envelopes).then_some(excess)
    }

    /// Records a measurement. `outgoing` are the bytes for followers that no tail holds.
    pub(super) fn charge(&mut self, tails: TailMemory, outgoing: usize) {
        self.unwritten = tails.unwritten;
        self.arrived = 0;
        let bytes = tails.unapplied + outgoing + self.inbox_bytes;
        self.replication.resize(bytes as u64);
        self.caches.resize(tails.applied as u64);
    }
}

fn limit(account: &MemoryAccount, purpose: Purpose) -> usize {
    usize::try_from(account.limit(purpose)).unwrap_or(usize::MAX)
}

/// The bytes of the entries in a message.
pub(super) fn entry_bytes(message: &PeerMessage) -> usize {
    match &message.body {
        PeerBody::Append { entries, .. } => entries.iter().map(|entry| entry.batch.len()).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_eighth_is_for_groups_that_write_little() {
        let mut memory = ShardMemory::new(&MemoryAccount::new(32_000));
        let states = [3_000, 3_001, 4_000, 4_001].map(|unwritten| {
            memory.charge(
                TailMemory {
                    unwritten,
                    ..TailMemory::default()
                },
                0,
            );
            assert!(memory.admit(1, || true));
            (memory.admit(1, || false), memory.is_backlogged())
        });
        assert_eq!(
            states,
            [(true, false), (false, false), (false, false), (false, true)]
        );
        assert_eq!(
            [100, 1_001].map(|page| memory.pages_max(page)),
            [10, PAGES_MIN]
        );
    }

    #[test]
    fn followers_drop_applied_entries_after_many_envelopes() {
        let mut memory = ShardMemory::new(&MemoryAccount::default());
        let drops = [ENVELOPE_BYTES_MAX, 1, 1].map(|bytes| {
            assert!(memory.admit(bytes, || false));
            memory.take_excess(TailMemory::default()).is_some()
        });
        assert_eq!(drops, [false, true, false]);
    }
}
