//! Chooses between a dedicated producer for a caller and the shared one. Reads no clock.
//!
//! With its own producer, brokers know the caller: they authorize it, and share their capacity
//! among identities. But each producer takes a stream for each partition, and batches the messages
//! of one caller only, so thousands of callers must share.

use std::collections::BTreeMap;
use std::time::Duration;

/// The maximum number of (principal, topic) pairs with a dedicated producer.
const OWN_MAX: usize = 128;
/// The maximum number of pairs that are tracked as users of the shared producer.
const SHARING_MAX: usize = 16_384;
/// A pair keeps its producer, and with it the order of its messages, until it has been idle for
/// longer than any message is retried.
const IDLE_MAX: Duration = Duration::from_secs(5 * 60);
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// A principal and a topic.
pub(crate) type CallerTopic = (String, String);

/// Which producer a caller uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProducerChoice {
    Own,
    /// `is_new`: the caller begins to use it, which the audit log counts as a stream.
    Shared {
        is_new: bool,
    },
}

/// The pairs that have published lately, each with the time of its last message.
#[derive(Debug, Default)]
pub(crate) struct ProducerOwners {
    own: BTreeMap<CallerTopic, Duration>,
    sharing: BTreeMap<CallerTopic, Duration>,
    swept: Duration,
}

impl ProducerOwners {
    pub(crate) fn choose(&mut self, now: Duration, publisher: &CallerTopic) -> ProducerChoice {
        if let Some(used) = self.own.get_mut(publisher) {
            *used = now;
            return ProducerChoice::Own;
        }
        if let Some(used) = self.sharing.get_mut(publisher) {
            *used = now;
            return ProducerChoice::Shared { is_new: false };
        }
        if self.sharing.len() < SHARING_MAX {
            if self.own.len() < OWN_MAX {
                self.own.insert(publisher.clone(), now);
                return ProducerChoice::Own;
            }
            self.sharing.insert(publisher.clone(), now);
        }
        ProducerChoice::Shared { is_new: true }
    }

    /// Forgets idle pairs. Returns those whose own producers are to be closed.
    pub(crate) fn sweep(&mut self, now: Duration) -> Vec<CallerTopic> {
        if now.saturating_sub(self.swept) < SWEEP_INTERVAL {
            return Vec::new();
        }
        self.swept = now;
        let is_idle = |used: Duration| now.saturating_sub(used) > IDLE_MAX;
        self.sharing.retain(|_, used| !is_idle(*used));
        let idle = self.own.extract_if(.., |_, used| is_idle(*used));
        idle.map(|(publisher, _)| publisher).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(number: usize) -> CallerTopic {
        (format!("client/{number}"), "readings".to_owned())
    }

    #[test]
    fn callers_beyond_the_limit_share_and_stay_with_that() {
        let mut owners = ProducerOwners::default();
        for number in 0..OWN_MAX {
            assert_eq!(
                owners.choose(Duration::ZERO, &device(number)),
                ProducerChoice::Own
            );
        }
        let late = device(OWN_MAX);
        let later = IDLE_MAX * 2;
        assert_eq!(
            owners.choose(IDLE_MAX, &late),
            ProducerChoice::Shared { is_new: true }
        );
        assert_eq!(owners.choose(IDLE_MAX, &device(0)), ProducerChoice::Own);
        assert_eq!(owners.sweep(later).len(), OWN_MAX - 1);
        assert_eq!(
            owners.choose(later, &late),
            ProducerChoice::Shared { is_new: false }
        );
        assert_eq!(
            owners.choose(later, &device(OWN_MAX + 1)),
            ProducerChoice::Own
        );
    }

    #[test]
    fn memory_is_bounded_with_any_number_of_callers() {
        let mut owners = ProducerOwners::default();
        let last = OWN_MAX + SHARING_MAX;
        for number in (0..=last).chain([last]) {
            assert_ne!(
                owners.choose(Duration::ZERO, &device(number)),
                ProducerChoice::Shared { is_new: false }
            );
        }
        assert_eq!(owners.sharing.len(), SHARING_MAX);
    }
}
