//! Watches a partition that is behind: for a turn that its broker does not use, and for a slow
//! application. No I/O; the time is an argument.
//!
//! A broker applies `when_slow` to a stream that has caught up once and then lacks credit for a
//! second. It cannot know that the partition only waits for its turn. So the feed replaces such a
//! stream, and applies the policy itself until the new one has caught up.

use std::time::Duration;

use crate::consumer::prefetch::PrefetchShare;

/// Well below [`SLOW_AFTER`], so that a stream is replaced before its broker acts.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The brokers' time for `when_slow`.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// Credit that has brought no page for this long stops counting against other partitions.
const TURN_TIME_MAX: Duration = Duration::from_secs(1);

/// What a feed has to act on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BacklogEvent {
    TurnUnused,
    /// The broker is about to take the wait for a turn for slowness.
    ReplaceStream,
    Slow,
}

#[derive(Debug, Default)]
pub(crate) struct BacklogWatch {
    /// Whether the broker has records that it has not sent.
    pub(super) is_behind: bool,
    /// Whether the application was slow, and the next stream starts at the latest offset.
    pub(super) is_skipping: bool,
    any_stream_caught_up: bool,
    stream_caught_up: bool,
    credit_since: Option<Duration>,
    /// By when the application must have read which total of bytes.
    goal: Option<(Duration, u64)>,
}

impl BacklogWatch {
    pub(super) fn begin_stream(&mut self, is_behind: bool) {
        self.stream_caught_up = false;
        self.note_progress(is_behind);
    }

    /// The broker has reported its lag, as it does after each page.
    pub(super) fn note_progress(&mut self, is_behind: bool) {
        self.is_behind = is_behind;
        self.stream_caught_up |= !is_behind;
        self.any_stream_caught_up |= !is_behind;
        self.credit_since = None;
        self.goal = None;
    }

    /// `has_policy`: `when_slow` is not `pause`.
    pub(super) fn check(
        &mut self,
        now: Duration,
        share: &PrefetchShare,
        has_policy: bool,
    ) -> Option<BacklogEvent> {
        if share.credit() > 0 {
            let since = *self.credit_since.get_or_insert(now);
            return (now >= since + TURN_TIME_MAX).then_some(BacklogEvent::TurnUnused);
        }
        if !has_policy || !self.any_stream_caught_up || self.is_skipping {
            return None;
        }
        if self.stream_caught_up {
            return share.awaits_turn().then_some(BacklogEvent::ReplaceStream);
        }
        let (read, next_goal) = share.read_and_goal();
        match self.goal {
            Some((due, goal)) if read < goal => (now >= due).then_some(BacklogEvent::Slow),
            _ => {
                self.goal = Some((now + SLOW_AFTER, next_goal));
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::BrokerId;

    use super::*;
    use crate::consumer::prefetch::Prefetch;

    const BATCH: usize = 1 << 20;

    #[test]
    fn waiting_partition_is_slow_only_if_nothing_is_read() {
        let prefetch = Prefetch::new(BATCH);
        let (full, waiting) = (prefetch.share(), prefetch.share());
        (0..20).for_each(|_| full.hold(BATCH));
        waiting.open(BrokerId::new(1), 0, true);
        let mut watch = BacklogWatch::default();
        let check =
            |watch: &mut BacklogWatch, step: u32| watch.check(SLOW_AFTER * step, &waiting, true);
        watch.begin_stream(true);
        // A reader of history is never slow.
        assert_eq!([0, 5].map(|step| check(&mut watch, step)), [None, None]);
        watch.note_progress(false);
        watch.note_progress(true);
        assert_eq!(check(&mut watch, 5), Some(BacklogEvent::ReplaceStream));
        watch.begin_stream(true);
        for step in 6..10 {
            full.release(BATCH);
            assert_eq!(check(&mut watch, step), None);
        }
        assert_eq!(check(&mut watch, 9), None);
        assert_eq!(check(&mut watch, 10), Some(BacklogEvent::Slow));
    }

    #[test]
    fn turn_ends_when_the_broker_sends_nothing() {
        let share = Prefetch::new(BATCH).share();
        share.open(BrokerId::new(1), 0, true);
        let mut watch = BacklogWatch::default();
        let times = [
            Duration::ZERO,
            TURN_TIME_MAX - CHECK_INTERVAL,
            TURN_TIME_MAX,
        ];
        let events = times.map(|now| watch.check(now, &share, false));
        assert_eq!(events, [None, None, Some(BacklogEvent::TurnUnused)]);
    }
}
