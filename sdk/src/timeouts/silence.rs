//! Limits the silence of a transfer instead of its duration, so that a narrow link does not count
//! as a broker that does not answer.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::Throttled;

use crate::runtime::client_runtime::ClientRuntime;
use crate::runtime::clock::Clock;
use crate::runtime::timers::Timers;
use crate::timeouts::congested_time::{CongestedTime, extended_limit};
use crate::timeouts::throttling::delay_of;

/// The bytes of only this many attempts in a row count as progress. A transfer that always fails
/// before its end would otherwise never time out.
pub(crate) const TRANSFERS_MAX: u32 = 3;

/// Knows since when a call has made no progress. Clones share that.
#[derive(Debug, Clone)]
pub(crate) struct SilenceTimer {
    clock: Clock,
    congested: CongestedTime,
    state: Arc<Mutex<SilenceState>>,
}

#[derive(Debug)]
struct SilenceState {
    /// In the future while a quota delays the call.
    since: Duration,
    /// The congested time of the client when the silence began.
    congested_before: Duration,
    attempt_has_progress: bool,
    failed_transfers: u32,
}

impl SilenceTimer {
    /// For a call that has waited since this time of the clock.
    pub(crate) fn new(clock: Clock, congested: CongestedTime, since: Duration) -> Self {
        let state = Arc::new(Mutex::new(SilenceState {
            since,
            congested_before: congested.total(),
            attempt_has_progress: false,
            failed_transfers: 0,
        }));
        Self {
            clock,
            congested,
            state,
        }
    }

    /// For a call that begins now.
    pub(crate) fn start(clock: Clock, congested: CongestedTime) -> Self {
        Self::new(clock, congested, clock.monotonic())
    }

    pub(crate) fn note_progress(&self) {
        let mut state = self.state.lock();
        state.attempt_has_progress = true;
        if state.failed_transfers < TRANSFERS_MAX {
            state.since = state.since.max(self.clock.monotonic());
            state.congested_before = self.congested.total();
        }
    }

    pub(crate) fn note_throttled(&self, notice: &Throttled) {
        let mut state = self.state.lock();
        state.since = state.since.max(self.clock.monotonic() + delay_of(notice));
    }

    pub(crate) fn note_failed_attempt(&self) {
        let mut state = self.state.lock();
        let had_progress = std::mem::take(&mut state.attempt_has_progress);
        state.failed_transfers += u32::from(had_progress);
    }

    /// The time until the silence has lasted for `limit`, which congestion extends.
    pub(crate) fn left(&self, limit: Duration) -> Duration {
        self.end(limit).saturating_sub(self.clock.monotonic())
    }

    fn end(&self, limit: Duration) -> Duration {
        let state = self.state.lock();
        let congested = self
            .congested
            .total()
            .saturating_sub(state.congested_before);
        state.since.saturating_add(extended_limit(limit, congested))
    }

    /// Awaits `work`. `None`: the silence has lasted for `limit`.
    pub(crate) async fn within<T>(
        &self,
        executor: &ClientRuntime,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut work = pin!(work);
        loop {
            let end = self.end(limit);
            if let Ok(done) = executor.timeout(self.left(limit), &mut work).await {
                return Some(done);
            }
            // Not judged by the clock: the timers of a runtime that has ended are over at once.
            if self.end(limit) == end {
                return None;
            }
        }
    }

    /// Awaits one attempt of the call. `None`: it has made no progress within `limit`. After its
    /// first progress, only the limit of the whole call applies.
    pub(crate) async fn begun_within<T>(
        &self,
        executor: &ClientRuntime,
        limit: Duration,
        attempt: impl Future<Output = T>,
    ) -> Option<T> {
        let mut attempt = pin!(attempt);
        let waiting = Self::start(self.clock, self.congested.clone());
        let done = waiting.within(executor, limit, &mut attempt).await;

        let has_begun = self.state.lock().attempt_has_progress;
        match done {
            None if has_begun => Some(attempt.await),
            done => done,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::Text;

    use super::*;

    /// After how many seconds a call with a limit of 5 s fails, if `step` happens every 4 s for
    /// 100 s.
    async fn fails_after(step: impl Fn(&SilenceTimer)) -> u64 {
        let clock = Clock::start(None);
        let silence = SilenceTimer::new(clock, CongestedTime::new(clock), Duration::ZERO);
        let work = async {
            for _ in 0..25 {
                tokio::time::sleep(Duration::from_secs(4)).await;
                step(&silence);
            }
            std::future::pending::<()>().await;
        };
        let limit = Duration::from_secs(5);
        assert_eq!(
            silence
                .within(&ClientRuntime::current().unwrap(), limit, work)
                .await,
            None
        );
        clock.monotonic().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn only_silence_counts_against_the_limit() {
        assert_eq!(fails_after(SilenceTimer::note_failed_attempt).await, 5);
        assert_eq!(fails_after(SilenceTimer::note_progress).await, 105);
        let notice = Throttled {
            quota: Text::clipped("*"),
            rate: 1,
            wait_ms: 2_000,
        };
        assert_eq!(
            fails_after(|timer| timer.note_throttled(&notice)).await,
            107
        );
    }

    #[tokio::test(start_paused = true)]
    async fn transfer_that_always_fails_times_out() {
        let failing = |silence: &SilenceTimer| {
            silence.note_progress();
            silence.note_failed_attempt();
        };
        assert_eq!(fails_after(failing).await, u64::from(TRANSFERS_MAX) * 4 + 5);
    }

    #[tokio::test(start_paused = true)]
    async fn congestion_by_other_transfers_extends_the_limit() {
        for (congested_for, expected) in [(0, 5), (10, 25), (100, 60)] {
            let clock = Clock::start(None);
            let congested = CongestedTime::new(clock);
            let silence = SilenceTimer::new(clock, congested.clone(), Duration::ZERO);
            let others = async {
                for _ in 0..=congested_for {
                    congested.report();
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                std::future::pending::<()>().await;
            };
            let limit = Duration::from_secs(5);
            assert_eq!(
                silence
                    .within(&ClientRuntime::current().unwrap(), limit, others)
                    .await,
                None
            );
            assert_eq!(clock.monotonic().as_secs(), expected);
        }
    }
}
