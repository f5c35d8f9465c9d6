//! Keeps slow parties from filling a pool. No I/O, no clock: time passes in reviews.
//!
//! A party has *proven* as many bytes as it has returned since the last review but one. What it
//! holds beyond that is *unproven*, and may stay for minutes. Unproven bytes get half of a pool.
//! A party without any may use a further quarter, to prove itself. If it is slow instead, and
//! others wait, its memory is *recalled*.
//!
//! A *party* is whatever decides when memory returns: the connection of a reader or of an HTTP
//! client, or the stream of a producer, which depends on its link and on its partition. The broker
//! does not know in advance which one is slow, so it reviews all of them once a second.
//!
//! # An example
//!
//! Suppose that the pool has 64 MiB. A laptop reads a backlog in pages of 1 MiB, over a link of
//! 50 kB/s.
//!
//! 1. Its first page is unproven, because every party begins with a proof of only 8 KiB. The page
//!    is granted, because a newcomer needs a chance to prove itself.
//! 2. A fast reader would return that memory within milliseconds, and would then be granted its
//!    next page whenever the pool has room. The laptop needs 20 s.
//! 3. A review finds that it still holds the memory that it held at the review before, which makes
//!    it *slow*. It loses any proof, and earns none while it is slow. It is granted a further page
//!    only while all unproven bytes fit into 32 MiB.
//! 4. 47 more laptops bring the unproven bytes to 48 MiB, the limit for newcomers. The fast reader
//!    does not notice, because the last 16 MiB are only for proven bytes. But the next newcomer has
//!    to wait.
//! 5. A newcomer waits and the queue hardly moves, so the account recalls memory. The 32 laptops
//!    that became slow first keep their pages, so that slow work ends too. The connections of the
//!    other 16 are closed, because QUIC frees sent bytes only then.
//! 6. A recalled laptop connects again. The broker recognises it by its address, so it is still
//!    slow, and waits for room within the 32 MiB.
//!
//! A slow party that returns its memory in time again stays slow for as long as it was late, but at
//! most for 20 s. A waiting request within its party's proof causes a recall as a newcomer's does.
//! A party that has returned nothing for five minutes is recalled as soon as any request waits.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::time::Duration;

/// The time between two calls of [`MemoryAccount::review`](super::MemoryAccount::review).
pub const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// What every party may hold without proof. The bookkeeping of a stream is about as large.
pub(super) const FREE_BYTES: u64 = 8 << 10;
/// A party that was late at so many reviews in a row can be recalled. A gateway's requests wait
/// for longer than this.
pub(super) const RECALL_REVIEWS: u32 = 2;
/// A party stays slow for as long as it was late, but at most for this.
pub(super) const SLOW_REVIEWS_MAX: u32 = 20;
/// A party that returns nothing for so long has stopped. 1 MiB takes less at 32 kbit/s.
pub(super) const STOPPED_REVIEWS: u32 = 300;
/// While one of so many parts of a pool changes hands between two reviews, the queue moves by
/// itself, and a recall would only repeat work.
const TURNOVER_PARTS: u64 = 16;

/// A connection or stream on whose pace it depends when memory returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Party(pub(super) u64);

impl Party {
    /// The client with this address, which is still known as slow when it connects again.
    #[must_use]
    pub fn at(address: SocketAddr) -> Self {
        let mut hasher = DefaultHasher::new();
        address.hash(&mut hasher);
        // Numbered parties never reach the highest bit.
        Self(hasher.finish() | 1 << 63)
    }
}

/// Which part of a pool a request may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Standing {
    /// The whole pool. Requests without a party have this standing too.
    Proven,
    /// Three quarters, together with all unproven bytes.
    New,
    /// Half, together with all unproven bytes.
    Unproven,
}

impl Standing {
    pub(super) const ALL: [Self; 3] = [Self::Proven, Self::New, Self::Unproven];
}

/// What one party holds, and how fast it has returned memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct PartyPace {
    held: u64,
    /// The bytes that the party held at the last review and has not given up since. More than
    /// [`FREE_BYTES`] at the next review make the party late.
    due: u64,
    /// The bytes that it has returned since the last review, and in the interval before.
    returned: [u64; 2],
    late_reviews: u32,
    /// The late reviews since it last returned anything.
    stopped_reviews: u32,
    /// For how many reviews it still counts as slow.
    slow_reviews: u32,
    is_recalled: bool,
}

impl PartyPace {
    const fn proven(&self) -> u64 {
        FREE_BYTES + self.returned[0] + self.returned[1]
    }

    const fn unproven(&self) -> u64 {
        self.held.saturating_sub(self.proven())
    }

    fn review(&mut self) {
        if self.due > FREE_BYTES {
            self.late_reviews = self.late_reviews.saturating_add(1);
            self.stopped_reviews = self.stopped_reviews.saturating_add(1);
            self.slow_reviews = (self.slow_reviews + 1).min(SLOW_REVIEWS_MAX);
            self.returned = [0, 0];
        } else {
            self.late_reviews = 0;
            self.stopped_reviews = 0;
            self.slow_reviews = self.slow_reviews.saturating_sub(1);
            self.returned = [0, self.returned[0]];
        }

        self.due = self.held;
        self.is_recalled = false;
    }
}

/// The parties of one pool.
#[derive(Debug, Default)]
pub(super) struct Parties {
    paces: BTreeMap<Party, PartyPace>,
    /// The sum over all parties.
    unproven: u64,
    /// The bytes that were granted without proof since the last review.
    turnover: u64,
}

impl Parties {
    /// Changes the size of a permit. `is_used`: it ends because its bytes have been passed on.
    pub(super) fn replace(&mut self, party: Party, old: u64, new: u64, is_used: bool) {
        let pace = self.paces.entry(party).or_default();
        self.unproven -= pace.unproven();

        pace.held = pace.held + new - old;
        if is_used {
            pace.due = pace.due.saturating_sub(old);
            pace.stopped_reviews = 0;
            if pace.slow_reviews == 0 {
                pace.returned[0] += old;
            }
        }
        pace.due = pace.due.min(pace.held);

        self.unproven += pace.unproven();
    }

    pub(super) fn standing(&self, party: Option<Party>, bytes: u64) -> Standing {
        let Some(party) = party else {
            return Standing::Proven;
        };

        let pace = self.paces.get(&party).copied().unwrap_or_default();
        if pace.held + bytes <= pace.proven() {
            Standing::Proven
        } else if pace.unproven() == 0 && pace.slow_reviews == 0 {
            Standing::New
        } else {
            Standing::Unproven
        }
    }

    /// Whether the part of a standing has room for a request.
    pub(super) fn has_room(&self, limit: u64, standing: Standing, bytes: u64) -> bool {
        let quarters = match standing {
            Standing::Proven => return true,
            Standing::New => 3,
            Standing::Unproven => 2,
        };

        // A quarter is enough for any request, or a large one would never be served.
        self.unproven + bytes.min(limit / 4) <= limit / 4 * quarters
    }

    /// Notes that a request which had to wait is granted.
    pub(super) fn note_granted(&mut self, standing: Standing, bytes: u64) {
        if standing != Standing::Proven {
            self.turnover += bytes;
        }
    }

    /// Finds the slow parties. `waiting` is the best standing of a request that waits. Returns
    /// whether memory is recalled.
    pub(super) fn review(&mut self, limit: u64, waiting: Option<Standing>) -> bool {
        self.paces.retain(|_, pace| {
            pace.review();
            *pace != PartyPace::default()
        });
        self.unproven = self.paces.values().map(PartyPace::unproven).sum();

        let is_moving = std::mem::take(&mut self.turnover) > limit / TURNOVER_PARTS;
        match waiting {
            None => false,
            Some(Standing::Proven | Standing::New) if !is_moving => self.recall_beyond(limit / 2),
            Some(_) => self.recall_beyond(u64::MAX),
        }
    }

    /// Recalls the parties that have stopped, and the late ones beyond `kept_bytes`. Those that
    /// began first keep their memory, so that slow work is finished too.
    fn recall_beyond(&mut self, mut kept_bytes: u64) -> bool {
        let paces = self.paces.values_mut();
        let mut late: Vec<_> = paces
            .filter(|pace| pace.late_reviews >= RECALL_REVIEWS)
            .collect();
        late.sort_by_key(|pace| Reverse(pace.late_reviews));

        for pace in &mut late {
            if pace.held <= kept_bytes && pace.stopped_reviews < STOPPED_REVIEWS {
                kept_bytes -= pace.held;
            } else {
                pace.is_recalled = true;
                pace.slow_reviews = SLOW_REVIEWS_MAX;
            }
        }
        late.iter().any(|pace| pace.is_recalled)
    }

    pub(super) fn take_recall(&mut self, party: Party) -> bool {
        let pace = self.paces.get_mut(&party);
        pace.is_some_and(|pace| std::mem::take(&mut pace.is_recalled))
    }
}
