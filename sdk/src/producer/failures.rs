//! The failed messages of a producer, and who has been told of them.
//!
//! Failed messages are numbered, so "told of all up to here" is a count. A flush fails for two
//! reasons: a message of its caller has failed, which only a flush of that caller clears; or any
//! message has failed that its handle has not cleared, which covers messages sent by other tasks.
//!
//! A failed message is a *loss* until a delivery, a report, a flush or a close has returned its
//! error to anybody. A close fails for the losses of its producer or client.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{ErrorCode, Outcome};

use crate::caller::{CallerId, CallerMap};
use crate::error::{Error, Result};
use crate::runtime::exit::{ExitLosses, UnconfirmedWork};

/// The time between two warnings of one producer.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The callers whose messages are in one batch. A single one needs no allocation.
#[derive(Debug, Clone, Default)]
pub(super) struct BatchCallers {
    last: Option<CallerId>,
    earlier: Vec<CallerId>,
}

impl BatchCallers {
    pub(super) fn of(caller: CallerId) -> Self {
        Self {
            last: Some(caller),
            earlier: Vec::new(),
        }
    }

    #[inline]
    pub(super) fn add(&mut self, caller: CallerId) {
        if self.last != Some(caller) {
            self.earlier.extend(self.last.replace(caller));
        }
    }
}

/// Failed messages of which the application has not been told.
#[derive(Debug, Default)]
pub(super) struct Losses {
    messages: u64,
    /// The first error since there was no loss.
    cause: Option<Error>,
}

impl Losses {
    pub(super) fn add(&mut self, messages: u64, error: &Error) {
        if self.messages == 0 {
            self.cause = Some(error.clone());
        }
        self.messages += messages;
    }

    /// Returns how many were removed. That is less if a close has taken them before.
    fn remove(&mut self, messages: u64) -> u64 {
        let removed = messages.min(self.messages);
        self.messages -= removed;
        removed
    }

    /// The result of a close.
    pub(super) fn into_result(self) -> Result<()> {
        let text = match self.messages {
            0 => return Ok(()),
            1 => "closed with 1 message that has no receipt".to_owned(),
            messages => format!("closed with {messages} messages that have no receipt"),
        };
        Err(Error::new(ErrorCode::CLOSED, text)
            .because(self.cause)
            .with_outcome(Outcome::Unknown)
            .with_help("some may be stored, so send them again with the same ids"))
    }
}

/// The failed messages of all producers of a client, including dropped ones.
#[derive(Debug, Default)]
pub(super) struct FailureTotals {
    failed: AtomicU64,
    read: AtomicU64,
    losses: Mutex<Losses>,
}

impl FailureTotals {
    pub(super) fn failed(&self) -> u64 {
        self.failed.load(Ordering::SeqCst)
    }

    /// How many of them a delivery, a report or a flush has returned.
    pub(super) fn read(&self) -> u64 {
        self.read.load(Ordering::SeqCst)
    }

    fn lost(&self) -> u64 {
        self.losses.lock().messages
    }

    /// For a close of the client, which tells the application of them.
    pub(super) fn take_losses(&self) -> Losses {
        std::mem::take(&mut self.losses.lock())
    }
}

impl UnconfirmedWork for FailureTotals {
    fn add_to(&self, losses: &mut ExitLosses) {
        losses.failed += self.lost();
    }
}

/// What the flushes of one handle have returned.
#[derive(Debug)]
pub(super) struct FlushMark {
    /// This many failures make no flush fail any more.
    returned: u64,
}

/// What a flush has to return even if another flush returns it first.
#[derive(Debug)]
pub(super) struct FlushStart {
    caller: CallerId,
    cleared: u64,
    own: Option<Error>,
}

/// The failed messages of one producer.
#[derive(Debug)]
pub(super) struct FailureLog {
    totals: Arc<FailureTotals>,
    /// False for the producers behind `Client::publish`, which cannot be flushed.
    remembers_callers: bool,
    state: Mutex<FailureState>,
}

#[derive(Debug, Default)]
struct FailureState {
    failed: u64,
    /// How many had failed when a flush last returned an error.
    returned: u64,
    /// Those, and the later ones that a delivery or a report has returned.
    read: u64,
    /// The first error since a flush returned one; if there is none, the one that it returned.
    first: Option<Error>,
    callers: CallerMap<OwnFailure>,
    losses: Losses,
    /// How many had failed when a flush or a close last took the losses.
    told: u64,
    next_warning: Duration,
    /// The messages for the next warning, and the last error among them.
    unlogged: Option<(u64, Error)>,
}

/// The first failure of a caller since its last flush.
#[derive(Debug)]
struct OwnFailure {
    number: u64,
    error: Error,
}

impl FailureLog {
    pub(super) fn new(totals: Arc<FailureTotals>, remembers_callers: bool) -> Arc<Self> {
        Arc::new(Self {
            totals,
            remembers_callers,
            state: Mutex::default(),
        })
    }

    pub(super) fn failed(&self) -> u64 {
        self.state.lock().failed
    }

    /// Notes the failure of a batch.
    pub(super) fn record(
        self: &Arc<Self>,
        callers: BatchCallers,
        messages: u64,
        error: Error,
        now: Duration,
    ) -> BatchFailure {
        let mut state = self.state.lock();
        let number = state.failed;
        state.failed += messages;
        self.totals.failed.fetch_add(messages, Ordering::SeqCst);
        state.losses.add(messages, &error);
        self.totals.losses.lock().add(messages, &error);
        if number == state.returned {
            state.first = Some(error.clone());
        }
        if self.remembers_callers {
            for caller in callers.earlier.into_iter().chain(callers.last) {
                let error = error.clone();
                state.callers.remember(caller, OwnFailure { number, error });
            }
        }
        BatchFailure {
            log: Arc::clone(self),
            number,
            error,
            time: now,
            unread: messages,
            is_read: Vec::new(),
            is_logged: false,
        }
    }

    /// The mark of a new handle: it reports what no flush has returned yet.
    pub(super) fn new_mark(&self) -> FlushMark {
        let returned = self.state.lock().returned;
        FlushMark { returned }
    }

    pub(super) fn begin_flush(&self, caller: CallerId, mark: &FlushMark) -> FlushStart {
        let own = self
            .state
            .lock()
            .callers
            .get(caller)
            .map(|own| own.error.clone());
        FlushStart {
            caller,
            cleared: mark.returned,
            own,
        }
    }

    /// The result of a flush, which must return it without another await.
    pub(super) fn end_flush(&self, start: FlushStart, mark: &mut FlushMark) -> Result<()> {
        let mut state = self.state.lock();
        let own = state.callers.remove(start.caller).map(|own| own.error);
        let any = state.first.clone().filter(|_| state.failed > start.cleared);
        let Some(error) = start.own.or(own).or(any) else {
            return Ok(());
        };
        let failed = state.failed;
        let unread = failed - state.read;
        self.totals.read.fetch_add(unread, Ordering::SeqCst);
        state.read = failed;
        state.returned = failed;
        mark.returned = failed;
        self.take_losses(&mut state);
        Err(error)
    }

    /// The result of a close, which must return it without another await.
    pub(super) fn end_close(&self) -> Result<()> {
        self.take_losses(&mut self.state.lock()).into_result()
    }

    fn take_losses(&self, state: &mut FailureState) -> Losses {
        state.told = state.failed;
        let mut losses = std::mem::take(&mut state.losses);
        losses.messages = self.totals.losses.lock().remove(losses.messages);
        losses
    }

    /// How many failures the report of a `close` leaves out. The flush of another caller or handle
    /// does not add to them.
    pub(super) fn known_to(&self, caller: CallerId, mark: &FlushMark) -> u64 {
        let state = self.state.lock();
        let own = state.callers.get(caller);
        let told = own.map_or(mark.returned, |own| own.number.min(mark.returned));
        if told < state.returned {
            told
        } else {
            state.read
        }
    }
}

impl Drop for FailureLog {
    fn drop(&mut self) {
        if let Some((messages, error)) = &self.state.get_mut().unlogged {
            warn(*messages, error);
        }
    }
}

/// The failure of one batch. It cannot be read once it is dropped, so it logs unread messages then.
#[derive(Debug)]
pub(super) struct BatchFailure {
    log: Arc<FailureLog>,
    /// How many messages of the producer had failed before.
    number: u64,
    error: Error,
    time: Duration,
    unread: u64,
    is_read: Vec<bool>,
    pub(super) is_logged: bool,
}

impl BatchFailure {
    /// Notes that the application has got the error of the message at `index`.
    #[expect(clippy::indexing_slicing, reason = "the list is extended first")]
    pub(super) fn mark_read(&mut self, index: usize) {
        if self.is_read.len() <= index {
            self.is_read.resize(index + 1, false);
        }
        // A range of indexes may include duplicates, which have left the batch before it failed.
        if !std::mem::replace(&mut self.is_read[index], true) && self.unread > 0 {
            self.count_as_read(1);
        }
    }

    pub(super) fn count_as_read(&mut self, messages: u64) {
        self.unread -= messages;
        let mut state = self.log.state.lock();
        if self.number >= state.returned {
            state.read += messages;
            self.log.totals.read.fetch_add(messages, Ordering::SeqCst);
        }
        if self.number >= state.told {
            state.losses.remove(messages);
            self.log.totals.losses.lock().remove(messages);
        }
    }

    /// Logs the messages whose error the application has not got, once.
    pub(super) fn log_unread(&mut self) {
        let mut state = self.log.state.lock();
        if self.is_logged || self.unread == 0 || self.number < state.returned {
            return;
        }
        self.is_logged = true;

        let earlier = state.unlogged.take().map_or(0, |(messages, _)| messages);
        let messages = earlier + self.unread;
        if self.time < state.next_warning {
            state.unlogged = Some((messages, self.error.clone()));
            return;
        }
        state.next_warning = self.time + WARNING_INTERVAL;
        // A subscriber of the log may use the producer.
        drop(state);
        warn(messages, &self.error);
    }
}

impl Drop for BatchFailure {
    fn drop(&mut self) {
        self.log_unread();
    }
}

fn warn(messages: u64, error: &Error) {
    let topic = error.topic();
    tracing::warn!(topic, messages, %error, "accepted messages were not delivered");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::caller::CALLERS_MAX;

    fn fail(log: &Arc<FailureLog>, thread: u64, now: Duration) {
        let callers = BatchCallers::of(CallerId::Thread(thread));
        drop(log.record(callers, 1, Error::closed("client"), now));
    }

    fn flush(log: &FailureLog, thread: u64) -> Result<()> {
        let mut mark = log.new_mark();
        let start = log.begin_flush(CallerId::Thread(thread), &mark);
        log.end_flush(start, &mut mark)
    }

    #[test]
    fn every_caller_of_a_batch_is_told_once() {
        let log = FailureLog::new(Arc::default(), true);
        let mut callers = BatchCallers::default();
        for thread in [0, 1, 0, 2] {
            callers.add(CallerId::Thread(thread));
        }
        drop(log.record(callers, 4, Error::closed("client"), Duration::ZERO));
        assert!((0..3).all(|thread| flush(&log, thread).is_err()));
        assert!((0..4).all(|thread| flush(&log, thread).is_ok()));
    }

    #[test]
    fn only_the_oldest_callers_are_forgotten() {
        let log = FailureLog::new(Arc::default(), true);
        let limit = u64::try_from(CALLERS_MAX).unwrap();
        for thread in 0..2 * limit {
            fail(&log, thread, Duration::ZERO);
        }
        assert!((limit..2 * limit).all(|thread| flush(&log, thread).is_err()));
        assert!(flush(&log, limit - 1).is_ok());
    }

    #[test]
    fn failures_between_warnings_wait_for_the_next_one() {
        let log = FailureLog::new(Arc::default(), true);
        let early = WARNING_INTERVAL - Duration::from_millis(1);
        let times = [Duration::ZERO, early, early, WARNING_INTERVAL];
        let waiting = times.map(|now| {
            fail(&log, 0, now);
            let state = log.state.lock();
            state.unlogged.as_ref().map(|(messages, _)| *messages)
        });
        assert_eq!(waiting, [None, Some(1), Some(2), None]);
    }

    #[test]
    fn error_that_is_read_after_a_close_hides_no_other_loss() {
        let totals = Arc::<FailureTotals>::default();
        let [closed, open] = [(); 2].map(|()| FailureLog::new(Arc::clone(&totals), true));
        let error = Error::closed("client");
        let mut failure = closed.record(BatchCallers::default(), 1, error, Duration::ZERO);
        fail(&open, 0, Duration::ZERO);

        closed.end_close().unwrap_err();
        failure.mark_read(0);

        assert_eq!(totals.lost(), 1);
    }

    #[test]
    fn overlapping_flushes_fail_and_the_next_succeeds() {
        let log = FailureLog::new(Arc::default(), true);
        let (caller, mut mark) = (CallerId::Thread(1), log.new_mark());
        fail(&log, 0, Duration::ZERO);
        let starts = [(); 2].map(|()| log.begin_flush(caller, &mark));
        for start in starts {
            log.end_flush(start, &mut mark).unwrap_err();
        }
        let start = log.begin_flush(caller, &mark);
        log.end_flush(start, &mut mark).unwrap();
    }
}
