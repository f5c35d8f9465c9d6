//! The memory of one purpose: who holds it, and who gets it next. No I/O, no clock.
//!
//! Requests wait in the order of weighted fair queueing. Identities get equal bytes, and so do the
//! waiting requests of one identity. So a small request overtakes large ones, and a large one
//! still reaches the front.
//!
//! One identity must leave an eighth of the pool to the others.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::task::{Poll, Waker};

use crate::memory::party::{Parties, Party, Standing};

/// An identity holds at most this multiple of what it leaves to others.
const IDENTITY_FACTOR: u64 = 7;

/// For whom memory is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The hash of a principal.
    pub identity: u64,
    /// One kind of the identity's work, which gets at most as much as it leaves.
    pub section: Option<u64>,
    /// `None`: the memory is not passed on at the pace of a client.
    pub party: Option<Party>,
}

impl Holder {
    /// The broker's own work.
    pub const BROKER: Self = Self::of(0);

    /// A holder for which only the identity is limited.
    #[must_use]
    pub const fn of(identity: u64) -> Self {
        Self {
            identity,
            section: None,
            party: None,
        }
    }

    /// The same holder, for memory that returns at the pace of a party.
    #[must_use]
    pub const fn paced_by(self, party: Party) -> Self {
        Self {
            party: Some(party),
            ..self
        }
    }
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

impl QueuePlace {
    const FIRST: Self = Self(0, 0);
    const LAST: Self = Self(u128::MAX, u64::MAX);
}

#[derive(Debug)]
struct WaitingRequest {
    holder: Holder,
    bytes: u64,
    standing: Standing,
    /// The reviews since it began to wait.
    reviews: u32,
    waker: Option<Waker>,
}

/// Who is short of memory, so that a request has to wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shortage {
    Section,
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
    of_section: Sums<(u64, u64)>,
    pub(super) parties: Parties,
    queue: BTreeMap<QueuePlace, WaitingRequest>,
    /// Indexes of the queue. With them, other requests pass those of slow parties without a search.
    by_standing: BTreeSet<(Standing, QueuePlace)>,
    by_party: BTreeSet<(Party, QueuePlace)>,
    /// How many requests of each identity wait.
    waiting: Sums<u64>,
    /// The bytes that an identity which always waited would have got.
    virtual_time: u128,
    requests: u64,
}

impl PurposePool {
    /// Changes the size of a permit. `is_used`: it ends because its bytes have been passed on.
    pub(super) fn replace(&mut self, holder: Option<Holder>, old: u64, new: u64, is_used: bool) {
        self.used = self.used + new - old;
        let Some(holder) = holder else {
            return;
        };

        self.of_identity.replace(holder.identity, old, new);
        if let Some(section) = holder.section {
            self.of_section
                .replace((holder.identity, section), old, new);
        }
        if let Some(party) = holder.party {
            self.parties.replace(party, old, new, is_used);
            if self.is_awaited() {
                self.update_standings((party, QueuePlace::FIRST)..=(party, QueuePlace::LAST));
            }
        }
    }

    fn update_standings(&mut self, range: impl RangeBounds<(Party, QueuePlace)>) {
        for (party, place) in self.by_party.range(range) {
            let Some(request) = self.queue.get_mut(place) else {
                unreachable!("the indexes list only waiting requests");
            };

            let standing = self.parties.standing(Some(*party), request.bytes);
            if standing != request.standing {
                self.by_standing.remove(&(request.standing, *place));
                self.by_standing.insert((standing, *place));
                request.standing = standing;
            }
        }
    }

    /// Lets one interval pass. Returns whether memory is recalled.
    pub(super) fn review(&mut self, limit: u64) -> bool {
        for request in self.queue.values_mut() {
            request.reviews = request.reviews.saturating_add(1);
        }

        let waiting = self.by_standing.first().map(|(standing, _)| *standing);
        let has_recalled = self.parties.review(limit, waiting);
        self.update_standings(..);
        has_recalled
    }

    /// The reviews since the oldest request began to wait.
    pub(super) fn longest_wait(&self) -> u32 {
        self.queue
            .values()
            .map(|request| request.reviews)
            .max()
            .unwrap_or(0)
    }

    fn held_by_section(&self, holder: Holder) -> u64 {
        let held = |section| self.of_section.get((holder.identity, section));
        holder.section.map_or(0, held)
    }

    /// Whether the pace of a holder allows it so many more bytes.
    pub(super) fn pace_allows(&self, limit: u64, holder: Holder, bytes: u64) -> bool {
        let has_room = |standing| self.parties.has_room(limit, standing, bytes);
        has_room(Standing::Unproven) || has_room(self.parties.standing(holder.party, bytes))
    }

    pub(super) fn is_awaited(&self) -> bool {
        !self.queue.is_empty()
    }

    fn shortage(&self, limit: u64, holder: Holder, bytes: u64) -> Option<Shortage> {
        let room = limit.saturating_sub(self.used);
        let share = room.saturating_sub(bytes).saturating_mul(IDENTITY_FACTOR);
        if self.held_by_section(holder) > room {
            Some(Shortage::Section)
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
        if !self.is_awaited()
            && self.shortage(limit, holder, bytes).is_none()
            && self.pace_allows(limit, holder, bytes)
        {
            self.replace(Some(holder), 0, bytes, false);
            return None;
        }

        self.waiting.replace(holder.identity, 0, 1);
        self.requests += 1;
        let cost = u128::from(bytes) * u128::from(self.waiting.get(holder.identity));
        let place = QueuePlace(self.virtual_time + cost, self.requests);

        let standing = self.parties.standing(holder.party, bytes);
        self.by_standing.insert((standing, place));
        self.by_party
            .extend(holder.party.map(|party| (party, place)));
        let request = WaitingRequest {
            holder,
            bytes,
            standing,
            reviews: 0,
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
        self.by_standing.remove(&(request.standing, place));
        if let Some(party) = request.holder.party {
            self.by_party.remove(&(party, place));
        }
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
            self.parties.note_granted(request.standing, request.bytes);
            self.replace(Some(request.holder), 0, request.bytes, false);
            wakers.extend(request.waker);
        }
    }

    /// A request is overtaken only by those that its shortage does not concern.
    fn next_to_grant(&self, limit: u64) -> Option<QueuePlace> {
        if self.used >= limit {
            return None;
        }

        let firsts = Standing::ALL.map(|standing| self.first_of(limit, standing));
        let (place, fits) = firsts.into_iter().flatten().min()?;
        fits.then_some(place)
    }

    /// The first request of a standing that none may overtake, and whether it fits now.
    fn first_of(&self, limit: u64, standing: Standing) -> Option<(QueuePlace, bool)> {
        let places = (standing, QueuePlace::FIRST)..=(standing, QueuePlace::LAST);
        let mut at_their_share = BTreeSet::new();
        for (_, place) in self.by_standing.range(places) {
            let Some(request) = self.queue.get(place) else {
                unreachable!("the indexes list only waiting requests");
            };
            if !self.parties.has_room(limit, standing, request.bytes) {
                return None;
            }
            if at_their_share.contains(&request.holder.identity) {
                continue;
            }

            match self.shortage(limit, request.holder, request.bytes) {
                None => return Some((*place, true)),
                Some(Shortage::All) => return Some((*place, false)),
                Some(Shortage::Section) => {}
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
