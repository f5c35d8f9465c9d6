//! Completion queues: the deferred calls of a program, and the descriptor that says when one is
//! complete.
//!
//! Invariant: a deferred call is reported once, unless it is cancelled before. No result is dropped
//! under a queue's lock, because that may close a client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate::ErrorCode;
use tokio_util::sync::CancellationToken;

use crate::abi::{quorate_completions_t, quorate_status_t};
use crate::boundary;
use crate::boundary::guard;
use crate::event_fd::EventFd;
use crate::failure::Failure;
use crate::handle::{Kind, Table};

pub(crate) static COMPLETIONS: Table<quorate_completions_t, Completions> =
    Table::new(Kind::Completions);

/// Limits the memory of a program that never finishes its calls.
const CALLS_MAX: usize = 1 << 20;

/// Writes the outputs of a complete call, or returns its failure.
type Finish = Box<dyn FnOnce() -> Result<(), Failure> + Send>;

/// A completion queue.
pub(crate) struct Completions {
    calls_max: usize,
    state: Mutex<DeferredCalls>,
}

#[derive(Default)]
struct DeferredCalls {
    calls: BTreeMap<u64, DeferredCall>,
    /// Complete calls that `poll` has not returned.
    unreported: BTreeSet<u64>,
    /// Readable while `unreported` has a call.
    event: Option<EventFd>,
    is_freed: bool,
}

struct DeferredCall {
    /// Cancelled, under the lock, when the call is removed. Its id may then name another call.
    removed: CancellationToken,
    finish: Option<Finish>,
}

impl DeferredCalls {
    fn remove(&mut self, id: u64) -> Option<DeferredCall> {
        let call = self.calls.remove(&id)?;
        call.removed.cancel();
        if self.unreported.remove(&id) {
            self.clear_event_if_reported();
        }
        Some(call)
    }

    fn clear_event_if_reported(&self) {
        if let Some(event) = self.event.as_ref().filter(|_| self.unreported.is_empty()) {
            event.clear();
        }
    }
}

impl Completions {
    fn new(calls_max: usize) -> Self {
        let state = Mutex::default();
        Self { calls_max, state }
    }

    fn event_fd(&self) -> Result<i32, Failure> {
        let mut state = self.state.lock();
        if let Some(event) = &state.event {
            return Ok(event.number());
        }
        let event = EventFd::new()?;
        if !state.unreported.is_empty() {
            event.set();
        }
        Ok(state.event.insert(event).number())
    }

    fn poll(&self, max: usize) -> Vec<u64> {
        let mut state = self.state.lock();
        let ids = std::iter::from_fn(|| state.unreported.pop_first());
        let ids = ids.take(max).collect();
        state.clear_event_if_reported();
        ids
    }

    fn finish(&self, id: u64) -> Result<(), Failure> {
        let mut state = self.state.lock();
        let call = state.calls.get_mut(&id).ok_or_else(|| unknown(id))?;
        let running = || Failure::would_block("the deferred call is not complete");
        let finish = call.finish.take().ok_or_else(running)?;
        state.remove(id);
        drop(state);
        finish()
    }

    fn cancel(&self, id: u64) -> Result<(), Failure> {
        let call = self.state.lock().remove(id);
        call.map(drop).ok_or_else(|| unknown(id))
    }

    fn free(&self) {
        let mut state = self.state.lock();
        let before = std::mem::take(&mut *state);
        state.is_freed = true;
        before.calls.values().for_each(|call| call.removed.cancel());
        drop(state);
    }
}

fn unknown(id: u64) -> Failure {
    Failure::invalid(format!(
        "the completion queue has no call {id}; it was finished or cancelled, or did not return \
         QUORATE_PENDING"
    ))
}

/// The place of one call in its queue. If it is dropped, the id is free again, or, after
/// [`Self::start`], the call fails: only a panic drops a call that the program waits for.
pub(crate) struct Reservation {
    queue: Arc<Completions>,
    id: u64,
    removed: CancellationToken,
    stage: CallStage,
}

#[derive(Clone, Copy)]
enum CallStage {
    Reserved,
    Running,
    Complete,
}

impl Reservation {
    pub(crate) fn new(queue: Arc<Completions>, id: u64) -> Result<Self, Failure> {
        let mut state = queue.state.lock();
        if state.is_freed {
            return Err(Failure::closed("completion queue"));
        }
        if state.calls.contains_key(&id) {
            return Err(Failure::invalid(format!(
                "the completion queue already has a call {id}; finish or cancel it first"
            )));
        }
        if state.calls.len() >= queue.calls_max {
            let max = queue.calls_max;
            let text = format!("the completion queue has {max} calls; finish or cancel some first");
            return Err(Failure::new(ErrorCode::OVERLOADED, text));
        }
        let removed = CancellationToken::new();
        let call = DeferredCall {
            removed: removed.clone(),
            finish: None,
        };
        state.calls.insert(id, call);
        drop(state);
        Ok(Self {
            queue,
            id,
            removed,
            stage: CallStage::Reserved,
        })
    }

    /// From here on the program waits for the call.
    pub(crate) fn start(mut self) -> Self {
        self.stage = CallStage::Running;
        self
    }

    /// Cancelled when the program no longer wants the result.
    pub(crate) fn cancelled(&self) -> CancellationToken {
        self.removed.clone()
    }

    pub(crate) fn complete(mut self, finish: Finish) {
        self.stage = CallStage::Complete;
        self.report(finish);
    }

    fn report(&self, finish: Finish) {
        let mut state = self.queue.state.lock();
        let call = state.calls.get_mut(&self.id);
        let Some(call) = call.filter(|_| !self.removed.is_cancelled()) else {
            return drop(state);
        };
        call.finish = Some(finish);
        if let Some(event) = state.event.as_ref().filter(|_| state.unreported.is_empty()) {
            event.set();
        }
        state.unreported.insert(self.id);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        match self.stage {
            CallStage::Reserved => {
                let mut state = self.queue.state.lock();
                if !self.removed.is_cancelled() {
                    state.remove(self.id);
                }
            }
            CallStage::Running => self.report(Box::new(|| Err(Failure::panicked()))),
            CallStage::Complete => {}
        }
    }
}

/// Creates a completion queue for the calls that `quorate_defer` starts. One queue can serve any
/// number of clients and spools. Free it with `quorate_completions_free`. Returns NULL only if
/// 65,536 queues are in use.
/// Does not block. Call it from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_completions_new() -> *mut quorate_completions_t {
    guard(|| COMPLETIONS.insert(Completions::new(CALLS_MAX))).unwrap_or(std::ptr::null_mut())
}

/// Returns a file descriptor that is readable while `quorate_completions_poll` has calls to report,
/// for `poll` or `epoll`. Every call returns the same descriptor. It belongs to the library until
/// the queue is freed: do not read, write or close it.
/// Does not block. Call it from any thread.
///
/// Errors: returns -1; `quorate_last_error()` has the reason.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_completions_event_fd(completions: *mut quorate_completions_t) -> i32 {
    guard(|| COMPLETIONS.get(completions)?.event_fd()).unwrap_or(-1)
}

/// Writes the ids of up to `cap` complete calls to `ids`, lowest first, and returns their number,
/// which may be 0. Each call is reported once. Finish or cancel it afterwards.
/// Does not block. Call it from any thread.
///
/// Errors, as negative numbers: `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_CLOSED`.
///
/// # Safety
/// `ids` is NULL or an array of `cap` numbers.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_completions_poll(
    completions: *mut quorate_completions_t,
    ids: *mut u64,
    cap: usize,
) -> isize {
    let polled = guard(|| {
        let completions = COMPLETIONS.get(completions)?;
        if ids.is_null() || cap == 0 {
            let text = "there is no space for ids: ids is NULL or cap is 0";
            return Err(Failure::invalid(text));
        }
        let complete = completions.poll(cap);
        // SAFETY: `ids` has `cap` elements, and `complete` has no more.
        unsafe { ids.copy_from_nonoverlapping(complete.as_ptr(), complete.len()) };
        Ok(complete.len())
    });
    match polled {
        Ok(count) => count.cast_signed(),
        Err(status) => isize::try_from(status).unwrap_or(isize::MIN),
    }
}

/// Gives the result of a complete call as if the call returned now: writes its outputs, sets this
/// thread's last error, and returns its status. Afterwards `id` can be used again.
/// Does not block. Call it from any thread.
///
/// Errors: those of the call. `QUORATE_E_WOULD_BLOCK`: `quorate_completions_poll` has not reported
/// the call, which goes on. `QUORATE_E_INVALID_ARGUMENT`: the queue has no such call.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_completions_finish(
    completions: *mut quorate_completions_t,
    id: u64,
) -> quorate_status_t {
    boundary::guard_status(|| COMPLETIONS.get(completions)?.finish(id))
}

/// Cancels a call that was not finished, whether or not it is complete. Its outputs are never
/// written, and what it has opened is closed. Afterwards `id` can be used again. An event stays for
/// the next `quorate_next_event`. Publishing and closing go on in the background; any other change
/// may or may not take effect. A spool whose opening was cancelled stays locked for a moment.
/// Does not block. Call it from any thread.
///
/// Errors: `QUORATE_E_INVALID_ARGUMENT`: the queue has no such call.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_completions_cancel(
    completions: *mut quorate_completions_t,
    id: u64,
) -> quorate_status_t {
    boundary::guard_status(|| COMPLETIONS.get(completions)?.cancel(id))
}

/// Cancels all calls of a queue, closes its descriptor and frees it. Does nothing if `completions`
/// is NULL or was freed before.
/// Does not block. Call it from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_completions_free(completions: *mut quorate_completions_t) {
    if !completions.is_null() {
        // The function returns nothing, and an invalid handle leaves nothing to free.
        let _ = guard(|| COMPLETIONS.remove(completions).map(|queue| queue.free()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(queue: &Arc<Completions>, id: u64) -> Reservation {
        Reservation::new(Arc::clone(queue), id).unwrap().start()
    }

    fn code<T>(result: Result<T, Failure>) -> ErrorCode {
        result.map(drop).unwrap_err().code()
    }

    #[test]
    fn call_beyond_the_limit_is_refused() {
        let queue = Arc::new(Completions::new(2));
        let _running = [started(&queue, 1), started(&queue, 2)];
        let third = || Reservation::new(Arc::clone(&queue), 3);
        assert_eq!(code(third()), ErrorCode::OVERLOADED);
        queue.cancel(1).unwrap();
        // The first of these is dropped before it starts, which frees its id.
        drop(third().unwrap());
        drop(third().unwrap());
    }

    #[test]
    fn cancelled_call_does_not_complete_its_successor() {
        let queue = Arc::new(Completions::new(2));
        let cancelled = started(&queue, 7);
        queue.cancel(7).unwrap();
        let successor = started(&queue, 7);
        cancelled.complete(Box::new(|| Err(Failure::closed("client"))));
        assert!(queue.poll(8).is_empty());
        assert_eq!(code(queue.finish(7)), ErrorCode::WOULD_BLOCK);
        successor.complete(Box::new(|| Ok(())));
        assert_eq!(queue.poll(8), [7]);
        queue.finish(7).unwrap();
    }

    #[test]
    fn call_whose_task_is_dropped_fails() {
        let queue = Arc::new(Completions::new(1));
        drop(started(&queue, 1));
        assert_eq!(queue.poll(8), [1]);
        assert_eq!(code(queue.finish(1)), ErrorCode::INTERNAL);
    }
}
