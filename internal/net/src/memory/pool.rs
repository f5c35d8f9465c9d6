//! The memory of one purpose: who holds it, and who gets it next. No I/O, no clock.
//!
//! Requests wait in the order of weighted fair queueing. Identities get equal bytes, and so do the
//! waiting requests of one identity. So a small request overtakes large ones, and a large one
//! still reaches the front.

use std::collections::{BTreeMap, BTreeSet};
use std::task::{Poll, Waker};

/// An identity holds at most this multiple of what it leaves to others.
const IDENTITY_FACTOR: u64 = 7;

/// For whom memory is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The hash of a principal.
    pub identity: u64,
    /// Tells the connections of one identity apart. `None`: only the identity is limited.
    pub connection: Option<u64>,
}

impl Holder {
    /// The broker's own work.
    pub const BROKER: Self = Self {
        identity: 0,
        connection: None,
    };
}

/// A sum for each key. Keys with a sum of 0 take no memory.
#[derive(Debug, Default)]
struct Sums<K>(BTreeMap<K, u64>);

impl<K: Ord + Copy> Sums<K> {
    fn get(&self, key: K) -> u64 {
        self.0.get(&key).copied().unwrap_or(0)
    }

    fn replace(&mut self, key: K, old: u64, new: u64) {
        let sum = self.0.entry(key).or_default();
        *sum = *sum + new - old;
        if *sum == 0 {
            self.0.remove(&key);
        }
    }
}

/// The place of a request in the queue: the virtual time at which it is due, then its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueuePlace(u128, u64);

#[derive(Debug)]
struct WaitingRequest {
    holder: Holder,
    bytes: u64,
    waker: Option<Waker>,
}

/// Who is short of memory, so that a request has to wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shortage {
    Connection,
    Identity,
    All,
}

/// The use of one purpose, and the requests that wait.
#[derive(Debug, Default)]
pub(super) struct PurposePool {
    pub(super) used: u64,
    /// The upper limit that a setting gives it.
    pub(super) bytes_max: Option<u64>,
    pub(super) refusals: u64,
    of_identity: Sums<u64>,
    of_connection: Sums<(u64, u64)>,
    queue: BTreeMap<QueuePlace, WaitingRequest>,
    /// How many requests of each identity wait.
    waiting: Sums<u64>,
    /// The bytes that an identity which always waited would have got.
    virtual_time: u128,
    requests: u64,
}

impl PurposePool {
    /// Changes the size of a permit.
    pub(super) fn replace(&mut self, holder: Option<Holder>, old: u64, new: u64) {
        self.used = self.used + new - old;
        let Some(holder) = holder else {
            return;
        };
        self.of_identity.replace(holder.identity, old, new);
        if let Some(connection) = holder.connection {
            self.of_connection
                .replace((holder.identity, connection), old, new);
        }
    }

    pub(super) fn held_by_connection(&self, holder: Holder) -> u64 {
        let held = |connection| self.of_connection.get((holder.identity, connection));
        holder.connection.map_or(0, held)
    }

    pub(super) fn is_awaited(&self) -> bool {
        !self.queue.is_empty()
    }

    fn shortage(&self, limit: u64, holder: Holder, bytes: u64) -> Option<Shortage> {
        let room = limit.saturating_sub(self.used);
        let share = room.saturating_sub(bytes).saturating_mul(IDENTITY_FACTOR);
        if self.held_by_connection(holder) > room {
            Some(Shortage::Connection)
        } else if self.of_identity.get(holder.identity) > share {
            Some(Shortage::Identity)
        } else if room < bytes.min(limit / 2) {
            // Half of the limit is enough for any request, or a large one would never be served.
            Some(Shortage::All)
        } else {
            None
        }
    }

    /// Grants a request if none waits and there is room. Otherwise returns its place in the queue.
    pub(super) fn request(&mut self, limit: u64, holder: Holder, bytes: u64) -> Option<QueuePlace> {
        if !self.is_awaited() && self.shortage(limit, holder, bytes).is_none() {
            self.replace(Some(holder), 0, bytes);
            return None;
        }
        self.waiting.replace(holder.identity, 0, 1);
        self.requests += 1;
        let cost = u128::from(bytes) * u128::from(self.waiting.get(holder.identity));
        let place = QueuePlace(self.virtual_time + cost, self.requests);
        let request = WaitingRequest {
            holder,
            bytes,
            waker: None,
        };
        self.queue.insert(place, request);
        Some(place)
    }

    /// Ready once the request has been granted.
    pub(super) fn poll(&mut self, place: QueuePlace, waker: &Waker) -> Poll<()> {
        let Some(request) = self.queue.get_mut(&place) else {
            return Poll::Ready(());
        };
        request.waker = Some(waker.clone());
        Poll::Pending
    }

    /// Removes a request from the queue. Returns false if it has been granted.
    pub(super) fn withdraw(&mut self, place: QueuePlace) -> bool {
        self.dequeue(place).is_some()
    }

    fn dequeue(&mut self, place: QueuePlace) -> Option<WaitingRequest> {
        let request = self.queue.remove(&place)?;
        self.waiting.replace(request.holder.identity, 1, 0);
        Some(request)
    }

    /// Grants the requests that fit, and collects the wakers of their tasks.
    pub(super) fn grant(&mut self, limit: u64, wakers: &mut Vec<Waker>) {
        loop {
            let identities = self.waiting.0.len() as u64;
            let next = self.next_to_grant(limit);
            let Some(request) = next.and_then(|place| self.dequeue(place)) else {
                return;
            };
            self.virtual_time += u128::from(request.bytes.div_ceil(identities));
            self.replace(Some(request.holder), 0, request.bytes);
            wakers.extend(request.waker);
        }
    }

    /// A request is overtaken only by those that its shortage does not concern.
    fn next_to_grant(&self, limit: u64) -> Option<QueuePlace> {
        if self.used >= limit {
            return None;
        }
        let mut at_their_share = BTreeSet::new();
        for (place, request) in &self.queue {
            if at_their_share.contains(&request.holder.identity) {
                continue;
            }
            match self.shortage(limit, request.holder, request.bytes) {
                None => return Some(*place),
                Some(Shortage::All) => return None,
                Some(Shortage::Connection) => {}
                Some(Shortage::Identity) => {
                    at_their_share.insert(request.holder.identity);
                    if at_their_share.len() == self.waiting.0.len() {
                        return None;
                    }
                }
            }
        }
        None
    }
}
