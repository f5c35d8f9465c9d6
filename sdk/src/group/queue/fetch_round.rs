//! The state of a request for a batch. In one round, a member asks each broker for records, and the
//! broker answers when it has leased what it can. The time is an argument.

use std::time::Duration;

/// How long a batch waits for the brokers.
pub(super) const ROUND_TIME_MAX: Duration = Duration::from_secs(2);

/// What the application has asked for.
#[derive(Debug, Default)]
pub(crate) struct BatchFetch {
    /// The size of the batch that it waits for; 0 if it waits for none.
    pub(super) wanted: usize,
    pub(super) round: Option<Round>,
    /// When the last round was complete.
    pub(super) completed: Option<Duration>,
    /// The size of the last batch.
    pub(super) last_size: usize,
    /// The size of the batches of an application that polls without waiting; otherwise 0.
    pub(super) polled: usize,
    pub(super) step: BatchStep,
}

/// The application's thread takes the records of a batch one by one. Meanwhile the member's tasks
/// must not return the rest to the brokers.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum BatchStep {
    #[default]
    Idle,
    Taking,
    /// As `Taking`, and a task has to return prefetched records afterwards.
    ReturnDeferred,
}

impl BatchFetch {
    /// Whether prefetched records may be returned now. If not, that is due after the batch.
    pub(super) fn may_return(&mut self) -> bool {
        if self.step == BatchStep::Taking {
            self.step = BatchStep::ReturnDeferred;
        }
        self.step == BatchStep::Idle
    }
}

/// A request to all brokers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Round {
    pub(super) until: Duration,
    /// How many prefetched records waited for their keys when the brokers were asked.
    pub(super) blocked: usize,
    /// Whether it is complete, and has brought no record.
    pub(super) was_empty: bool,
}

/// The part of one broker in a round.
#[derive(Debug, Default)]
pub(crate) struct BrokerFetch {
    step: FetchStep,
    /// The broker is disconnected or has missed a round. No batch waits for it until it is back.
    is_absent: bool,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum FetchStep {
    #[default]
    Idle,
    Due,
    /// With the number of the request.
    Sent(u64),
}

impl BrokerFetch {
    pub(super) fn begin(&mut self) {
        // The answer to the earlier request shows that an absent broker is back.
        if !self.is_absent || self.step == FetchStep::Idle {
            self.step = FetchStep::Due;
        }
    }

    pub(super) fn is_due(&self) -> bool {
        self.step == FetchStep::Due
    }

    pub(super) fn sent(&mut self, request: u64) {
        self.step = FetchStep::Sent(request);
    }

    /// The broker has answered a request. Returns whether it was that of the round.
    pub(crate) fn confirm(&mut self, request: u64) -> bool {
        let is_it = self.step == FetchStep::Sent(request);
        if is_it {
            *self = Self::default();
        }
        is_it
    }

    pub(crate) fn connect(&mut self) {
        self.is_absent = false;
    }

    pub(crate) fn disconnect(&mut self) {
        self.step = FetchStep::Idle;
        self.is_absent = true;
    }

    /// Until when a round that ends at `until` waits for this broker. `None` if it does not.
    pub(super) fn awaited(&mut self, now: Duration, until: Duration) -> Option<Duration> {
        match self.step {
            FetchStep::Idle => None,
            FetchStep::Due | FetchStep::Sent(_) => {
                self.is_absent |= now >= until;
                (!self.is_absent).then_some(until)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    #[test]
    fn silent_broker_delays_one_batch_only() {
        let mut broker = BrokerFetch::default();
        let until = NOW + ROUND_TIME_MAX;
        broker.begin();
        broker.sent(7);
        assert!(!broker.confirm(6));
        assert_eq!(broker.awaited(NOW, until), Some(until));
        assert_eq!(broker.awaited(until, until), None);
        let later = until + ROUND_TIME_MAX;
        broker.begin();
        assert_eq!(broker.awaited(until, later), None);
        assert!(broker.confirm(7));
        broker.begin();
        assert_eq!(broker.awaited(until, later), Some(later));
    }

    #[test]
    fn disconnected_broker_is_asked_when_it_is_back() {
        let mut broker = BrokerFetch::default();
        broker.disconnect();
        broker.begin();
        assert_eq!(broker.awaited(NOW, NOW + ROUND_TIME_MAX), None);
        broker.connect();
        assert!(broker.is_due() && broker.awaited(NOW, NOW + ROUND_TIME_MAX).is_some());
    }
}
