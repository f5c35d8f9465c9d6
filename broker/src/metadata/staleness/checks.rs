//! Runs the checks one after the other, and publishes their results.
//!
//! Invariant: a caller is confirmed only by a check that began after its call. All callers that
//! wait share that check, so their number does not matter to the metadata leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::alarms::AlarmKind;
use crate::clock::Clock;
use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::staleness::read_index::{CHECK_TIME_MAX, check};
use crate::metadata::staleness::standing::{CheckResults, Standing};
use crate::metrics::Metrics;

/// Time between two regular checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Least time between two checks in a cluster of several brokers.
const PAUSE: Duration = Duration::from_millis(10);
/// Least time until the next check after a check that has failed.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);

/// The checks of one broker.
#[derive(Debug)]
pub(crate) struct StalenessChecks {
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    results: Mutex<CheckResults>,
    pub(super) standing: watch::Sender<Standing>,
    /// The callers that wait for the next check.
    waiting: Mutex<Vec<oneshot::Sender<()>>>,
    wanted: Notify,
}

impl StalenessChecks {
    /// For a broker that has just caught up.
    pub(crate) fn new(clock: Arc<dyn Clock>, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            results: Mutex::new(CheckResults::passed(clock.monotonic())),
            clock,
            metrics,
            standing: watch::Sender::new(Standing::Current),
            waiting: Mutex::default(),
            wanted: Notify::new(),
        })
    }

    /// Resolves when a check that began after the call has passed. Cancel safe.
    pub(super) async fn next_pass(&self) {
        let (sender, passed) = oneshot::channel();
        self.waiting.lock().push(sender);
        self.wanted.notify_one();
        if passed.await.is_err() {
            // The broker stops.
            std::future::pending().await
        }
    }

    /// Asks for a check before the next regular one.
    pub(super) fn request(&self) {
        self.wanted.notify_one();
    }

    /// The time since the last check that has passed began.
    pub(super) fn unconfirmed_for(&self) -> Duration {
        let confirmed_at = self.results.lock().confirmed_at;
        self.clock.monotonic().saturating_sub(confirmed_at)
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self: Arc<Self>, context: ReconcilerContext) {
        let mut previous = self.clock.monotonic();
        loop {
            let mut callers = std::mem::take(&mut *self.waiting.lock());
            callers.retain(|caller| !caller.is_closed());
            let began = self.clock.monotonic();
            if let Err(obstacle) = check(&context.proposer).await {
                self.waiting.lock().append(&mut callers);
                let now = self.clock.monotonic();
                let other_is_current = other_is_current(&context);
                // Only a pause makes a check end later than its timers allow.
                let gap = now.saturating_sub(std::mem::replace(&mut previous, now));
                let pause = gap.saturating_sub(INTERVAL + CHECK_TIME_MAX);
                self.results.lock().note_pause(pause);
                self.results.lock().note_failure(now, other_is_current);
                self.publish(&context, obstacle);
                sleep(PAUSE_AFTER_FAILURE).await;
                continue;
            }
            previous = began;
            *self.results.lock() = CheckResults::passed(began);
            self.publish(&context, "");
            for caller in callers {
                let _ = caller.send(());
            }
            if context.topology().brokers().len() > 1 {
                sleep(PAUSE).await;
            }
            let _ = timeout(INTERVAL, self.wanted.notified()).await;
        }
    }

    /// `obstacle`: why the last check has failed.
    fn publish(&self, context: &ReconcilerContext, obstacle: &str) {
        let results = *self.results.lock();
        let now = results.standing();
        let is_current = now == Standing::Current;
        match (
            context.current.swap(is_current, Ordering::Relaxed),
            is_current,
        ) {
            (true, false) => tracing::warn!(obstacle, "this broker's metadata is behind"),
            (false, true) => tracing::info!("this broker's metadata is current again"),
            _ => {}
        }
        self.standing
            .send_if_modified(|shown| std::mem::replace(shown, now) != now);
        self.metrics
            .metadata_behind
            .set(u8::from(results.needs_alarm()).into());
        let alarm = results.needs_alarm().then(|| {
            format!(
                "its metadata is behind, because {obstacle}: check its disk, its links to the other \
                 brokers, and that a majority is up"
            )
        });
        context
            .own_state
            .set_alarm(AlarmKind::MetadataBehind, alarm);
    }
}

/// Whether a connected broker reports that its metadata is current.
fn other_is_current(context: &ReconcilerContext) -> bool {
    let reports = context.liveness.leaders.broker_reports();
    let mut others = context
        .liveness
        .up()
        .into_iter()
        .filter(|id| *id != context.own_id());
    others.any(|id| reports.get(&id).is_some_and(|report| !report.catching_up))
}
