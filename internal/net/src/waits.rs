//! Sums the time that clients wait, by cause.
//!
//! A wait counts while it lasts, so one that never ends is seen too. Waits at the same time add up:
//! a sum that grows by 3 s in a second means that three batches were waiting on average.

use std::ops::{Index, Sub};
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// What a client waits for, in the order in which a batch meets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitCause {
    /// Messages that the HTTP gateway has passed on, and that have no receipt yet.
    Gateway,
    /// Room in a pool of the account of memory.
    Memory,
    /// The quota of its principal.
    Quota,
    /// The pace that protects identities with little traffic.
    Fairness,
    /// The flush of the leader.
    Disk,
    /// The flushes of a majority, after that of the leader.
    Follower,
}

pub(crate) const CAUSES: usize = 6;

impl WaitCause {
    /// All causes.
    pub const ALL: [Self; CAUSES] = [
        Self::Gateway,
        Self::Memory,
        Self::Quota,
        Self::Fairness,
        Self::Disk,
        Self::Follower,
    ];

    /// Its name in metrics and lists.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Gateway => "gateway",
            Self::Memory => "memory",
            Self::Quota => "quota",
            Self::Fairness => "fairness",
            Self::Disk => "disk",
            Self::Follower => "follower",
        }
    }
}

/// A time for each cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitTimes([Duration; CAUSES]);

impl Index<WaitCause> for WaitTimes {
    type Output = Duration;

    #[expect(clippy::indexing_slicing, reason = "each cause has a place")]
    fn index(&self, cause: WaitCause) -> &Duration {
        &self.0[cause as usize]
    }
}

impl Sub for WaitTimes {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self(WaitCause::ALL.map(|cause| self[cause].saturating_sub(earlier[cause])))
    }
}

/// The waits of one connection for one cause, up to some time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WaitSum {
    pub(crate) waited: Duration,
    /// How many have begun.
    pub(crate) begun: u32,
    /// How many have not ended.
    pub(crate) waiting: u32,
}

/// The waits of one cause.
#[derive(Clone, Copy, Debug, Default)]
struct WaitTally {
    waiting: u32,
    /// Wraps around.
    begun: u32,
    /// The sum up to `updated`.
    waited: Duration,
    updated: Duration,
}

impl WaitTally {
    fn advance(&mut self, now: Duration) -> &mut Self {
        // Another thread may have brought a later time first.
        if let Some(passed) = now.checked_sub(self.updated) {
            self.waited += passed * self.waiting;
            self.updated = now;
        }
        self
    }
}

#[derive(Debug, Default)]
struct WaitLedger(Mutex<[WaitTally; CAUSES]>);

// Released types hold a ledger, and nothing can panic halfway through a change of it.
impl RefUnwindSafe for WaitLedger {}

impl WaitLedger {
    #[expect(clippy::indexing_slicing, reason = "each cause has a place")]
    fn change(&self, now: Duration, ended: Option<WaitCause>, begun: Option<(WaitCause, bool)>) {
        let mut tallies = self.0.lock();
        if let Some(cause) = ended {
            tallies[cause as usize].advance(now).waiting -= 1;
        }
        if let Some((cause, is_new)) = begun {
            let tally = tallies[cause as usize].advance(now);
            tally.waiting += 1;
            tally.begun = tally.begun.wrapping_add(is_new.into());
        }
    }

    fn times(&self, now: Duration) -> WaitTimes {
        let mut tallies = self.0.lock();
        WaitTimes(tallies.each_mut().map(|tally| tally.advance(now).waited))
    }
}

/// The waits of all publishes of a broker. Clones share them.
#[derive(Clone, Debug)]
pub struct PublishWaits {
    began: Instant,
    ledger: Arc<WaitLedger>,
}

impl Default for PublishWaits {
    #[expect(
        clippy::disallowed_methods,
        reason = "a broker and its gateway have no common clock, and these times decide nothing"
    )]
    fn default() -> Self {
        Self {
            began: Instant::now(),
            ledger: Arc::default(),
        }
    }
}

impl PublishWaits {
    pub(crate) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// The sums since the start.
    #[must_use]
    pub fn times(&self) -> WaitTimes {
        self.ledger.times(self.now())
    }

    /// The waits of a new connection.
    #[must_use]
    pub fn of_new_client(&self) -> ClientWaits {
        ClientWaits(Arc::new(ClientLedgers {
            own: WaitLedger::default(),
            publishes: self.clone(),
        }))
    }
}

#[derive(Debug)]
struct ClientLedgers {
    own: WaitLedger,
    publishes: PublishWaits,
}

/// The waits of one connection. Clones share them.
#[derive(Clone, Debug)]
pub struct ClientWaits(Arc<ClientLedgers>);

/// In which sums a wait counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitScope {
    /// In those of its connection and of all publishes.
    Publish,
    /// Only in that of its connection: it is a read, or a publish that is counted elsewhere.
    Connection,
}

impl ClientWaits {
    /// Begins a wait, which lasts until the result is dropped.
    pub fn begin(&self, scope: WaitScope, cause: WaitCause) -> CountedWait {
        self.start(scope, cause, true)
    }

    /// Like [`Self::begin`], for the second part of a wait, which counts as the same one.
    pub fn resume(&self, scope: WaitScope, cause: WaitCause) -> CountedWait {
        self.start(scope, cause, false)
    }

    fn start(&self, scope: WaitScope, cause: WaitCause, is_new: bool) -> CountedWait {
        let wait = CountedWait {
            client: self.clone(),
            scope,
            cause,
            seen: 1 << cause as u8,
        };
        wait.record(None, Some((cause, is_new)));
        wait
    }

    /// In the order of [`WaitCause::ALL`].
    pub(crate) fn sums(&self, now: Duration) -> [WaitSum; CAUSES] {
        self.0.own.0.lock().each_mut().map(|tally| WaitSum {
            waited: tally.advance(now).waited,
            begun: tally.begun,
            waiting: tally.waiting,
        })
    }
}

/// A wait in progress.
#[derive(Debug)]
#[must_use = "the wait ends when this is dropped"]
pub struct CountedWait {
    client: ClientWaits,
    scope: WaitScope,
    cause: WaitCause,
    /// A bit for each cause that it has had. A return to one counts as the same wait.
    seen: u8,
}

impl CountedWait {
    /// Goes on with another cause.
    pub fn set_cause(&mut self, cause: WaitCause) {
        if cause != self.cause {
            let bit = 1 << cause as u8;
            self.record(Some(self.cause), Some((cause, self.seen & bit == 0)));
            self.seen |= bit;
            self.cause = cause;
        }
    }

    fn record(&self, ended: Option<WaitCause>, begun: Option<(WaitCause, bool)>) {
        let ClientLedgers { own, publishes } = &*self.client.0;
        let now = publishes.now();

        own.change(now, ended, begun);
        if self.scope == WaitScope::Publish {
            publishes.ledger.change(now, ended, begun);
        }
    }
}

impl Drop for CountedWait {
    fn drop(&mut self) {
        self.record(Some(self.cause), None);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::WaitCause::{Disk, Follower, Quota};
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn waits_add_up_by_cause_while_they_last() {
        let all = PublishWaits::default();
        let client = all.of_new_client();
        let mut lasting = client.begin(WaitScope::Publish, Disk);
        let other = all.of_new_client().begin(WaitScope::Publish, Disk);
        let read = client.begin(WaitScope::Connection, Quota);

        advance(SECOND).await;
        lasting.set_cause(Follower);
        drop((other, read));
        advance(3 * SECOND).await;

        let seconds = |times: WaitTimes| [Quota, Disk, Follower].map(|at| times[at].as_secs());
        assert_eq!(seconds(all.times()), [0, 2, 3]);
        assert_eq!(seconds(client.0.own.times(all.now())), [1, 1, 3]);
    }
}
