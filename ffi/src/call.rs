//! Runs the part of a call that waits: on the caller's thread, or on the library's thread if the
//! program has deferred the call.
//!
//! Invariant: out-parameters are written and handles are created only by a call's `finish`, on a
//! thread of the program. So a cancelled call writes nothing and leaves no handle.

use std::cell::Cell;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use tokio_util::sync::CancellationToken;

use crate::abi::{QUORATE_OK, QUORATE_PENDING, quorate_completions_t, quorate_status_t};
use crate::boundary;
use crate::boundary::Wait;
use crate::completions::{COMPLETIONS, Reservation};
use crate::executor::{Executor, limited};
use crate::failure::Failure;

/// The arguments of `quorate_defer`.
#[derive(Clone, Copy)]
struct Deferral {
    completions: *mut quorate_completions_t,
    id: u64,
}

thread_local! {
    /// Has no destructor, so it can be read while the thread exits.
    static DEFERRAL: Cell<Option<Deferral>> = const { Cell::new(None) };
}

/// Makes this thread's next waiting call return `QUORATE_PENDING` instead of waiting. The call goes
/// on in the library's thread, with its usual time limit. When `quorate_completions_poll` has
/// returned `id`, `quorate_completions_finish` gives its result. Any other status than
/// `QUORATE_PENDING` is the result, and `id` is not used. The inputs of the call are copied as
/// always, but the memory for its outputs must stay valid until it is finished or cancelled.
///
/// This applies to every function that can wait, whatever its `timeout_ms` is, except those that
/// have a descriptor of their own: `quorate_producer_send`, `quorate_producer_send_batch`,
/// `quorate_producer_poll`, `quorate_consumer_next`, `quorate_consumer_next_independent` and
/// `quorate_table_changed`. A callback may make deferred calls. If `completions` is NULL, the next
/// call waits as usual.
/// Does not block. Call it from any thread.
///
/// The deferral belongs to the thread. In a language whose tasks move between threads, such as Go,
/// make both calls in one C function.
///
/// A client sends the messages of `quorate_publish` for one topic in the order of the calls. Only a
/// producer also keeps that order when the topic was created again or has forgotten an idle
/// producer. `quorate_close` waits for the messages of `quorate_publish` calls that have started,
/// also of cancelled ones, and counts them in its report.
///
/// Errors are returned by the deferred call, which then has done nothing:
/// `QUORATE_E_INVALID_ARGUMENT`: another call of the queue has this `id`. `QUORATE_E_OVERLOADED`:
/// the queue has 1,048,576 calls. `QUORATE_E_CLOSED`: the queue was freed.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_defer(completions: *mut quorate_completions_t, id: u64) {
    DEFERRAL.set((!completions.is_null()).then_some(Deferral { completions, id }));
}

/// Like [`boundary::guard`], for the functions that `quorate_defer` applies to.
pub(crate) fn guard(
    body: impl FnOnce(Caller) -> Result<quorate_status_t, Failure>,
) -> quorate_status_t {
    let deferral = DEFERRAL.take();
    let status = boundary::guard(move || {
        let reserve = |deferral: Deferral| {
            Reservation::new(COMPLETIONS.get(deferral.completions)?, deferral.id)
        };
        body(Caller {
            reservation: deferral.map(reserve).transpose()?,
            is_cancellable: true,
        })
    });
    status.unwrap_or_else(|status| status)
}

/// How the program wants the result of one call.
pub(crate) struct Caller {
    /// None if the call blocks.
    reservation: Option<Reservation>,
    is_cancellable: bool,
}

impl Caller {
    pub(crate) fn is_deferred(&self) -> bool {
        self.reservation.is_some()
    }

    /// The work goes on if the program cancels the call. It must end within a time limit.
    pub(crate) fn uncancellable(mut self) -> Self {
        self.is_cancellable = false;
        self
    }

    /// For calls that must be refused before they change anything.
    pub(crate) fn refuse_in_callback(&self, executor: &Executor) -> Result<(), Failure> {
        if self.is_deferred() {
            Ok(())
        } else {
            executor.refuse_in_callback()
        }
    }

    /// Runs `work` until it is done, `closed` is cancelled or `wait` is over, and passes the result
    /// to `finish`, which writes the call's outputs.
    pub(crate) fn wait<T: Send + 'static, E: Into<Failure> + Send + 'static>(
        self,
        executor: &Arc<Executor>,
        wait: Wait,
        closed: &CancellationToken,
        work: impl Future<Output = Result<T, E>> + Send + 'static,
        finish: impl FnOnce(Result<T, Failure>) -> Result<(), Failure> + Send + 'static,
    ) -> Result<quorate_status_t, Failure> {
        let Some(reservation) = self.reservation else {
            return finish(executor.wait(wait, closed, work)).map(|()| QUORATE_OK);
        };
        let closed = closed.clone();
        let mut work = Box::pin(async move { limited(wait, &closed, work).await });
        // The first step runs here, so that calls take effect in the order in which they are made.
        let first = {
            let _timers = executor.enter();
            work.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        };
        let running = reservation.start();
        // A broker may have answered already. The status must not depend on such a race.
        if let Poll::Ready(result) = first {
            running.complete(Box::new(move || finish(result)));
            return Ok(QUORATE_PENDING);
        }
        let cancelled = if self.is_cancellable {
            running.cancelled()
        } else {
            CancellationToken::new()
        };
        // The task keeps its thread alive, also if the call has closed the client.
        let thread = Arc::clone(executor);
        executor.spawn(async move {
            let _thread = thread;
            if let Some(result) = cancelled.run_until_cancelled(work).await {
                running.complete(Box::new(move || finish(result)));
            }
        });
        Ok(QUORATE_PENDING)
    }

    /// As [`Self::wait`], for work that has its own time limit and ends when its handle is closed.
    pub(crate) fn wait_to_end<T: Send + 'static, E: Into<Failure> + Send + 'static>(
        self,
        executor: &Arc<Executor>,
        work: impl Future<Output = Result<T, E>> + Send + 'static,
        finish: impl FnOnce(Result<T, Failure>) -> Result<(), Failure> + Send + 'static,
    ) -> Result<quorate_status_t, Failure> {
        let open = CancellationToken::new();
        self.wait(executor, Wait::Forever, &open, work, finish)
    }
}
