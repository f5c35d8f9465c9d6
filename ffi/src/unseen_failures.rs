//! Failures of deferred flushes and commits that the program has not seen.
//!
//! The Rust client counts a failure as reported when its future returns it. A deferred call can
//! still be cancelled after that, so the failure stays here until a call is finished.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::call::Caller;
use crate::failure::Failure;

thread_local! {
    /// Its address identifies a running thread, also one that is exiting.
    static THREAD: u8 = const { 0 };
}

/// The unseen failures of one handle.
#[derive(Debug, Default, Clone)]
pub(crate) struct UnseenFailures(Arc<Mutex<FirstFailures>>);

#[derive(Debug, Default)]
struct FirstFailures {
    /// For the next call of any thread, because a program's tasks may move between threads.
    of_handle: Option<Failure>,
    /// For the thread that made the call, whatever other threads have seen.
    of_thread: BTreeMap<usize, Failure>,
}

/// The result of a call that is complete. Dropping it leaves its failure for the next call.
pub(crate) struct UnseenResult {
    result: Result<(), Failure>,
    thread: usize,
    failures: UnseenFailures,
}

impl UnseenFailures {
    /// Runs `work` for a call of the current thread. The future itself never fails.
    pub(crate) fn watch<W: Future<Output = Result<(), Failure>>>(
        &self,
        caller: &Caller,
        work: W,
    ) -> impl Future<Output = Result<UnseenResult, Failure>> + use<W> {
        let thread = THREAD.with(|byte| std::ptr::from_ref(byte).addr());
        let (failures, is_deferred) = (self.clone(), caller.is_deferred());
        let earlier = {
            let first = self.0.lock();
            let own = first.of_thread.get(&thread);
            own.or(first.of_handle.as_ref()).cloned()
        };
        async move {
            let result = work.await;
            if is_deferred && let Err(failure) = &result {
                let mut first = failures.0.lock();
                first.of_handle.get_or_insert_with(|| failure.clone());
                first
                    .of_thread
                    .entry(thread)
                    .or_insert_with(|| failure.clone());
            }
            Ok(UnseenResult {
                result: earlier.map_or(result, Err),
                thread,
                failures,
            })
        }
    }
}

impl UnseenResult {
    /// Returns the result to the program.
    pub(crate) fn report(self) -> Result<(), Failure> {
        let mut first = self.failures.0.lock();
        let (own, any) = (first.of_thread.remove(&self.thread), first.of_handle.take());
        drop(first);
        own.or(any).map_or(self.result, Err)
    }
}
