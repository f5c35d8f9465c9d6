//! Remembers for `commit` that answers were not stored, after their partition's state is gone.
//!
//! Tasks and threads may share a member. A loss fails the next commit of the member, and the next
//! one of each caller that had answered a record. Answers are merged, so it may be that of any.

use crate::caller::{CallerId, CallerMap};
use crate::error::Error;

#[derive(Debug, Default)]
pub(super) struct LostAnswers {
    /// The newest loss.
    error: Option<Error>,
    /// The number of the newest loss.
    last: u64,
    /// Commits have returned the losses up to this number.
    reported: u64,
    /// For each caller that has answered: the losses up to this number no longer concern it.
    callers: CallerMap<u64>,
    /// Saves the lookup while one caller answers.
    last_caller: Option<CallerId>,
    /// Whether no answer has counted since the newest loss.
    pub(super) is_recent: bool,
    /// Why records in flight were taken from the member. With `group.commit = on_next` their
    /// acknowledgement names no record, so it cannot fail by itself.
    withdrawn: Option<Error>,
}

impl LostAnswers {
    pub(super) fn add(&mut self, error: Error) {
        self.last += 1;
        self.is_recent = true;
        self.error = Some(error);
    }

    pub(super) fn withdraw(&mut self, error: Error) {
        self.withdrawn = Some(error);
    }

    /// The application acknowledges records without knowing whether they were withdrawn.
    pub(super) fn ack_withdrawn(&mut self) {
        if let Some(error) = self.withdrawn.take() {
            self.add(error);
        }
    }

    pub(super) const fn last(&self) -> u64 {
        self.last
    }

    #[inline]
    pub(super) fn note_caller(&mut self, caller: CallerId) {
        if self.last_caller.replace(caller) != Some(caller) {
            self.callers.remember(caller, self.last);
        }
    }

    pub(super) fn check(&self, caller: CallerId) -> Result<(), Error> {
        let own = self.callers.get(caller);
        let known = own.map_or(self.reported, |own| self.reported.min(*own));
        self.error
            .clone()
            .filter(|_| known < self.last)
            .map_or(Ok(()), Err)
    }

    pub(super) fn mark_reported(&mut self, caller: CallerId, number: u64) {
        self.reported = self.reported.max(number);
        if let Some(known) = self.callers.get_mut(caller) {
            *known = number.max(*known);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::caller::CALLERS_MAX;

    #[test]
    fn commit_does_not_clear_a_loss_after_its_start() {
        let (mut lost, caller) = (LostAnswers::default(), CallerId::Thread(0));
        lost.add(Error::closed("group"));
        let first = lost.last();
        lost.add(Error::closed("group"));
        for (number, is_cleared) in [(first, false), (lost.last(), true)] {
            lost.mark_reported(caller, number);
            assert_eq!(lost.check(caller).is_ok(), is_cleared);
        }
    }

    #[test]
    fn each_remembered_caller_is_told_once() {
        let mut lost = LostAnswers::default();
        let limit = u64::try_from(CALLERS_MAX).unwrap();
        for thread in 0..2 * limit {
            lost.note_caller(CallerId::Thread(thread));
        }
        lost.add(Error::closed("group"));
        for caller in (limit..2 * limit).map(CallerId::Thread) {
            lost.check(caller).unwrap_err();
            lost.mark_reported(caller, lost.last());
            lost.check(caller).unwrap();
        }
        lost.check(CallerId::Thread(limit - 1)).unwrap();
    }
}
