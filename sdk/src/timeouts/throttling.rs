//! Handles throttling: while a broker delays a stream, the client suspends its deadlines and
//! reports the quota.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::Throttled;

use crate::event::{Event, EventBus, QuotaLimit};
use crate::runtime::client_runtime::ClientRuntime;
use crate::runtime::timers::Timers;

/// A quota is reported once in this time, however many streams wait for it.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The longest delay that one notice counts for.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// For how long a notice suspends timeouts.
pub(crate) fn delay_of(notice: &Throttled) -> Duration {
    Duration::from_millis(u64::from(notice.wait_ms)).min(WAIT_MAX)
}

/// The time that does not count against a timeout. Periods that overlap count once.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct ThrottledTime {
    /// The end of the newest period.
    pub(crate) until: Duration,
    total: Duration,
}

impl ThrottledTime {
    /// Adds the period of a notice that has arrived at `now`. Returns the part of it that is new.
    pub(crate) fn add(&mut self, now: Duration, notice: &Throttled) -> Duration {
        let until = now + delay_of(notice);
        self.add_period(now, until)
    }

    /// Returns the part of the period that is new.
    pub(crate) fn add_period(&mut self, from: Duration, until: Duration) -> Duration {
        let added = until.saturating_sub(self.until.max(from));
        self.until = self.until.max(until);
        self.total += added;
        added
    }

    /// The delayed time before `now`.
    fn passed(&self, now: Duration) -> Duration {
        self.total.saturating_sub(self.until.saturating_sub(now))
    }
}

/// Awaits `work` for `limit`, and longer by the time that is delayed from `now` on. `None`: that
/// time is over.
pub(crate) async fn within_unthrottled<T>(
    executor: &ClientRuntime,
    now: Duration,
    limit: Duration,
    throttled: &Mutex<ThrottledTime>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    let (mut left, mut counted) = (limit, throttled.lock().passed(now));
    loop {
        if let Ok(done) = executor.timeout(left, &mut work).await {
            return Some(done);
        }
        let total = throttled.lock().total;
        left = total.saturating_sub(counted);
        counted = total;
        if left.is_zero() {
            return None;
        }
    }
}

/// What all streams of a client know about delays.
#[derive(Debug, Default)]
pub(crate) struct Throttling {
    /// The time in which some producer was delayed. Producers share the client's memory, so others
    /// may have waited for it.
    pub(crate) publishing: Mutex<ThrottledTime>,
    /// The time in `publishing`, and the time in which a producer waited for a saturated link.
    pub(crate) publishing_or_busy: Mutex<ThrottledTime>,
    /// When each quota was reported, within the last `REPORT_INTERVAL`.
    reported: Mutex<BTreeMap<(Arc<str>, QuotaLimit), Duration>>,
}

impl Throttling {
    /// Publishes the event for a notice, unless its quota was reported lately.
    pub(crate) fn report(
        &self,
        events: &EventBus,
        now: Duration,
        limit: QuotaLimit,
        notice: &Throttled,
    ) {
        if notice.quota.as_str().is_empty() {
            return;
        }
        let quota: Arc<str> = Arc::from(notice.quota.as_str());
        let mut reported = self.reported.lock();
        reported.retain(|_, at| now < *at + REPORT_INTERVAL);
        if let Entry::Vacant(entry) = reported.entry((Arc::clone(&quota), limit)) {
            entry.insert(now);
            events.publish(Event::QuotaReached {
                quota,
                limit,
                bytes_per_second: notice.rate,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::Text;

    use super::*;

    #[test]
    fn overlapping_delays_count_once() {
        let ms = Duration::from_millis;
        let mut time = ThrottledTime::default();
        let mut add = |now, wait_ms| {
            let notice = Throttled {
                quota: Text::clipped("*"),
                rate: 1,
                wait_ms,
            };
            time.add(ms(now), &notice)
        };
        assert_eq!(add(1_000, 500), ms(500));
        assert_eq!(add(1_200, 500), ms(200));
        assert_eq!(add(1_300, 100), ms(0));
        assert_eq!(add(9_000, 5_001), ms(5_000));
        assert_eq!(time.passed(ms(9_100)), ms(800));
    }
}
