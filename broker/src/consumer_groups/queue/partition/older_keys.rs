//! The keys that wait for unfinished records in the parents of a partition. No I/O, no clock.
//!
//! Only those keys wait, so a delayed or failing job from before a growth stops no other key.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::time::Duration;

use quorate_protocol::Offset;
use quorate_protocol::internal::Backoff;

use crate::consumer_groups::strategy::events::OlderKeys;

/// The shortest and the longest pause between two questions to the parents.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// The stretches whose keys were read, by their starts.
#[derive(Debug, Default)]
pub(super) struct HeldKeys {
    seen: BTreeSet<Offset>,
    waiting: BTreeMap<Offset, WaitingStretch>,
}

#[derive(Debug)]
struct WaitingStretch {
    keys: OlderKeys,
    is_answered: bool,
    /// `None` while a question is on its way.
    ask_at: Option<Duration>,
    pauses: Backoff,
}

impl HeldKeys {
    /// Holds all keys of a new stretch, until its parents have answered.
    pub(super) fn begin_stretch(&mut self, start: Offset) {
        if self.seen.insert(start) {
            let stretch = WaitingStretch {
                keys: None,
                is_answered: false,
                ask_at: Some(Duration::ZERO),
                pauses: Backoff::new(PAUSES.0, PAUSES.1),
            };
            self.waiting.insert(start, stretch);
        }
    }

    #[inline]
    pub(super) fn holds(&self, key: NonZeroU64, offset: Offset) -> bool {
        let is_held = |one: &WaitingStretch| one.keys.as_ref().is_none_or(|all| all.contains(&key));
        !self.waiting.is_empty() && self.waiting.range(..=offset).any(|(_, one)| is_held(one))
    }

    pub(super) fn awaits_first_answer(&self) -> bool {
        self.waiting.values().any(|stretch| !stretch.is_answered)
    }

    pub(super) fn next_question(&self) -> Option<Duration> {
        self.waiting.values().filter_map(|one| one.ask_at).min()
    }

    /// The start of a stretch whose parents are to be asked now.
    pub(super) fn take_question(&mut self, now: Duration) -> Option<Offset> {
        let mut all = self.waiting.iter_mut();
        all.find_map(|(start, one)| one.ask_at.take_if(|at| *at <= now).map(|_| *start))
    }

    /// Takes the answer of the parents. Returns the keys that may have become free; `None` for all.
    pub(super) fn answered(&mut self, now: Duration, start: Offset, keys: OlderKeys) -> OlderKeys {
        // The keys may have been read again meanwhile.
        let Some(stretch) = self.waiting.get_mut(&start) else {
            return Some(BTreeSet::new());
        };
        stretch.is_answered = true;

        let freed = match (&stretch.keys, &keys) {
            // A parent that cannot answer now has not undone its work.
            (_, None) => Some(BTreeSet::new()),
            (None, Some(_)) => None,
            (Some(before), Some(now)) => Some(before - now),
        };
        if freed.as_ref().is_none_or(|freed| !freed.is_empty()) {
            stretch.pauses.reset();
        }
        stretch.ask_at = Some(now + stretch.pauses.next_wait());

        match keys {
            Some(keys) if keys.is_empty() => drop(self.waiting.remove(&start)),
            Some(keys) => stretch.keys = Some(keys),
            None => {}
        }
        freed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Offset = Offset::new(10);
    const FAILING: NonZeroU64 = NonZeroU64::MIN;
    const OTHER: NonZeroU64 = NonZeroU64::MAX;
    const NOW: Duration = Duration::ZERO;

    #[test]
    fn only_unfinished_keys_of_the_parents_wait_behind_the_boundary() {
        let mut held = HeldKeys::default();
        held.begin_stretch(START);
        assert!(held.holds(OTHER, START) && !held.holds(OTHER, Offset::new(9)));

        assert_eq!(held.take_question(NOW), Some(START));
        assert_eq!(held.answered(NOW, START, Some([FAILING].into())), None);
        assert!(held.holds(FAILING, START) && !held.holds(OTHER, START));

        held.answered(NOW, START, None);
        assert!(held.holds(FAILING, START) && !held.holds(OTHER, START));

        let freed = held.answered(NOW, START, Some([].into()));
        held.begin_stretch(START);
        assert_eq!(freed, Some([FAILING].into()));
        assert!(!held.holds(FAILING, START) && held.next_question().is_none());
    }
}
