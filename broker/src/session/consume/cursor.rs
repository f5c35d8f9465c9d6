//! The position of one subscription: what to send next, and what to do if the subscriber is slow.
//!
//! No I/O, no clock: time is an argument. A subscriber is slow if it has caught up at least once,
//! and then gives no credit for [`SLOW_AFTER`] while there are records for it. A subscriber that
//! still reads history is never slow.

use std::time::Duration;

use quorate_protocol::Offset;

use crate::session::stream::credit::{SlowAction, SubscriberCredit};

/// How long a caught-up subscriber may be without credit before its slow policy applies.
pub(super) const SLOW_AFTER: Duration = Duration::from_secs(1);

/// What to do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
    /// Read and send at most this many bytes from this offset.
    Read {
        /// First offset wanted.
        from: Offset,
        /// The subscriber's credit.
        bytes_max: u64,
    },
    /// All records are sent: wait for the high watermark to rise.
    Wait,
    /// There are records but no credit: wait for credit.
    Stalled {
        /// When the subscriber becomes slow; `None` if it cannot.
        until: Option<Duration>,
    },
    /// Report that the offsets `[from, to)` are skipped, then continue at `to`.
    Skip {
        /// First offset skipped.
        from: Offset,
        /// First offset that will be sent.
        to: Offset,
    },
    /// End the subscription, because the subscriber is slow.
    Disconnect,
}

/// The position and the credit of one subscription.
#[derive(Debug)]
pub(super) struct SubscriptionCursor {
    next: Offset,
    slow_action: SlowAction,
    had_caught_up: bool,
    /// Since when there have been records but no credit.
    stalled_since: Option<Duration>,
    /// Whether to skip to the newest records once there is credit.
    skipping: bool,
    /// The subscriber's credit.
    pub(super) credit: SubscriberCredit,
}

impl SubscriptionCursor {
    /// A subscription that begins at `next`.
    pub(super) fn new(next: Offset, slow_action: SlowAction, credit: SubscriberCredit) -> Self {
        Self {
            next,
            slow_action,
            had_caught_up: false,
            stalled_since: None,
            skipping: false,
            credit,
        }
    }

    /// The first offset that was not sent.
    pub(super) fn next(&self) -> Offset {
        self.next
    }

    /// Whether the subscriber has been sent all records at least once.
    pub(super) fn had_caught_up(&self) -> bool {
        self.had_caught_up
    }

    /// What to do if the subscriber is slow.
    pub(super) fn slow_action(&self) -> SlowAction {
        self.slow_action
    }

    /// Decides what to do next, with committed records up to `high_watermark`.
    pub(super) fn poll(&mut self, now: Duration, high_watermark: Offset) -> NextStep {
        if self.next >= high_watermark {
            self.had_caught_up = true;
            self.stalled_since = None;
            return NextStep::Wait;
        }
        let balance = self.credit.balance();
        if balance == 0 {
            return self.stall(now);
        }
        self.stalled_since = None;
        if std::mem::take(&mut self.skipping) {
            return NextStep::Skip {
                from: self.next,
                to: high_watermark,
            };
        }
        NextStep::Read {
            from: self.next,
            bytes_max: balance,
        }
    }

    fn stall(&mut self, now: Duration) -> NextStep {
        let is_never_slow =
            self.slow_action == SlowAction::Pause || !self.had_caught_up || self.skipping;
        if is_never_slow {
            return NextStep::Stalled { until: None };
        }
        let until = self
            .stalled_since
            .get_or_insert(now)
            .saturating_add(SLOW_AFTER);
        if now < until {
            return NextStep::Stalled { until: Some(until) };
        }
        if self.slow_action == SlowAction::Disconnect {
            return NextStep::Disconnect;
        }
        self.skipping = true;
        NextStep::Stalled { until: None }
    }

    /// Notes that the records before `next` were sent.
    pub(super) fn sent(&mut self, next: Offset, bytes: u64, records: u64) {
        self.credit.spend(bytes, records);
        self.next = self.next.max(next);
    }

    /// Continues at `to`, after the offsets before it were reported as skipped.
    pub(super) fn jump(&mut self, to: Offset) {
        self.next = self.next.max(to);
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::Credit;

    use super::*;

    fn cursor(slow: SlowAction, bytes: u64) -> SubscriptionCursor {
        SubscriptionCursor::new(
            Offset::new(10),
            slow,
            SubscriberCredit::new(Credit::new(bytes)),
        )
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn cursor_reads_within_credit_and_waits_at_the_end() {
        let mut cursor = cursor(SlowAction::Pause, 100);
        let step = cursor.poll(at(0), Offset::new(20));
        assert_eq!(
            step,
            NextStep::Read {
                from: Offset::new(10),
                bytes_max: 100
            }
        );
        cursor.sent(Offset::new(20), 150, 10);
        assert_eq!(cursor.poll(at(0), Offset::new(20)), NextStep::Wait);
        assert_eq!(
            cursor.poll(at(0), Offset::new(21)),
            NextStep::Stalled { until: None }
        );
        cursor.credit.raise(Credit::new(200), Credit::new(u64::MAX));
        let step = cursor.poll(at(0), Offset::new(21));
        assert_eq!(
            step,
            NextStep::Read {
                from: Offset::new(20),
                bytes_max: 50
            }
        );
    }

    #[test]
    fn subscriber_that_reads_history_is_never_slow() {
        let mut cursor = cursor(SlowAction::Disconnect, 1);
        cursor.sent(Offset::new(11), 1, 1);
        for second in 0..100 {
            let step = cursor.poll(at(second), Offset::new(20));
            assert_eq!(step, NextStep::Stalled { until: None });
        }
    }

    #[test]
    fn subscriber_without_credit_is_disconnected_after_1_s() {
        let mut cursor = cursor(SlowAction::Disconnect, 0);
        assert_eq!(cursor.poll(at(0), Offset::new(10)), NextStep::Wait);
        let step = cursor.poll(at(5), Offset::new(11));
        assert_eq!(step, NextStep::Stalled { until: Some(at(6)) });
        assert_eq!(cursor.poll(at(6), Offset::new(12)), NextStep::Disconnect);
    }

    #[test]
    fn slow_subscriber_skips_to_the_latest_with_new_credit() {
        let mut cursor = cursor(SlowAction::SkipToLatest, 0);
        assert_eq!(cursor.poll(at(0), Offset::new(10)), NextStep::Wait);
        assert_eq!(
            cursor.poll(at(0), Offset::new(11)),
            NextStep::Stalled { until: Some(at(1)) }
        );
        assert_eq!(
            cursor.poll(at(2), Offset::new(15)),
            NextStep::Stalled { until: None }
        );
        cursor.credit.raise(Credit::new(10), Credit::new(u64::MAX));
        let step = cursor.poll(at(3), Offset::new(17));
        assert_eq!(
            step,
            NextStep::Skip {
                from: Offset::new(10),
                to: Offset::new(17)
            }
        );
        cursor.jump(Offset::new(17));
        assert_eq!(cursor.poll(at(3), Offset::new(17)), NextStep::Wait);
    }

    #[test]
    fn credit_within_1_s_keeps_every_record() {
        let mut cursor = cursor(SlowAction::SkipToLatest, 0);
        assert_eq!(cursor.poll(at(0), Offset::new(10)), NextStep::Wait);
        assert_eq!(
            cursor.poll(at(0), Offset::new(11)),
            NextStep::Stalled { until: Some(at(1)) }
        );
        cursor.credit.raise(Credit::new(10), Credit::new(u64::MAX));
        let step = cursor.poll(at(0), Offset::new(12));
        assert_eq!(
            step,
            NextStep::Read {
                from: Offset::new(10),
                bytes_max: 10
            }
        );
    }
}
