//! Stops the election timer while other replicas may still be flushing their votes. Otherwise no
//! election would succeed on disks whose flush takes longer than the election timeout.
//!
//! Timers decide only when an election begins, so this does not affect safety.

/// The others get this many times what this replica's own vote took.
const FLUSH_FACTOR: u64 = 2;
/// The most election timeouts for which the timer stops in one election.
const TIMEOUTS_MAX: u64 = 8;

/// The elections of a replica since it last knew a leader. Times are in ticks.
#[derive(Debug, Default)]
pub(super) struct VoteWait {
    left: u64,
    /// The term of its last candidacy, and how many it has had.
    term: u64,
    candidacies: u64,
}

impl VoteWait {
    /// Each candidacy waits one timeout more than the last: the voters' disks may be the slower
    /// ones. A replica without a majority never gets past the pre-vote, and does not wait longer.
    pub(super) fn note_candidacy(&mut self, term: u64, timeout: u64) {
        if std::mem::replace(&mut self.term, term) != term {
            self.left = self.candidacies.min(TIMEOUTS_MAX) * timeout;
            self.candidacies += 1;
        }
    }

    /// Counts a tick. Returns whether the timer stands still.
    pub(super) fn tick(&mut self, is_saving_vote: bool, timeout: u64) -> bool {
        if is_saving_vote {
            self.left = (self.left + FLUSH_FACTOR).min(TIMEOUTS_MAX * timeout);
            return true;
        }
        let waits = self.left > 0;
        self.left -= u64::from(waits);
        waits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticks_waited(wait: &mut VoteWait) -> usize {
        (0..1_000).take_while(|_| wait.tick(false, 10)).count()
    }

    #[test]
    fn wait_grows_with_flushes_and_candidacies_up_to_a_limit() {
        let wait = &mut VoteWait::default();
        for (flush, expected) in [(0, 0), (6, 12), (41, 80)] {
            assert!((0..flush).all(|_| wait.tick(true, 10)));
            assert_eq!(ticks_waited(wait), expected);
        }
        for (term, expected) in (1..).zip([0, 10, 20, 30, 40, 50, 60, 70, 80, 80]) {
            wait.note_candidacy(term, 10);
            assert_eq!(ticks_waited(wait), expected);
        }
    }
}
