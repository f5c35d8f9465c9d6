//! Who must hear of a failed message or a lost answer.
//!
//! A failure is returned by the next `flush` or `commit` of the handle, and also by the next one of
//! each caller whose message or answer it may concern. A call that is cancelled does not count.

use std::cell::Cell;
use std::collections::HashMap;
use std::fmt;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::Result;

/// At least this many callers are remembered, and at most twice as many. A task can end without a
/// flush, and nothing reports that.
pub(crate) const CALLERS_MAX: usize = 16_384;

static THREADS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    // Without a destructor, so that a thread can still use it while it exits.
    static THREAD: CallingThread = CallingThread {
        number: THREADS.fetch_add(1, Ordering::Relaxed),
        token: Cell::new(None),
    };
}

struct CallingThread {
    number: u64,
    token: Cell<Option<NonZeroU64>>,
}

/// Makes the later calls of this thread count as those of `token`. For bindings, whose tasks the
/// client cannot see.
pub fn set_caller(token: Option<NonZeroU64>) {
    THREAD.with(|thread| thread.token.set(token));
}

/// Who calls a producer or a member: the first of these that exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum CallerId {
    Token(NonZeroU64),
    Task(tokio::task::Id),
    Thread(u64),
}

impl CallerId {
    #[inline]
    pub(crate) fn current() -> Self {
        THREAD.with(|thread| match thread.token.get() {
            Some(token) => Self::Token(token),
            None => tokio::task::try_id().map_or(Self::Thread(thread.number), Self::Task),
        })
    }
}

/// A value for each of the most recent callers.
#[derive(Debug)]
pub(crate) struct CallerMap<T> {
    recent: HashMap<CallerId, T>,
    /// Takes the entries of `recent` when that is full.
    older: HashMap<CallerId, T>,
}

impl<T> Default for CallerMap<T> {
    fn default() -> Self {
        Self {
            recent: HashMap::new(),
            older: HashMap::new(),
        }
    }
}

impl<T> CallerMap<T> {
    /// A known caller keeps its value, and becomes the most recent one.
    pub(crate) fn remember(&mut self, caller: CallerId, value: T) {
        let first = self.older.remove(&caller).unwrap_or(value);
        self.recent.entry(caller).or_insert(first);

        if self.recent.len() >= CALLERS_MAX {
            self.older = std::mem::take(&mut self.recent);
        }
    }

    pub(crate) fn get(&self, caller: CallerId) -> Option<&T> {
        self.recent.get(&caller).or_else(|| self.older.get(&caller))
    }

    pub(crate) fn get_mut(&mut self, caller: CallerId) -> Option<&mut T> {
        self.recent
            .get_mut(&caller)
            .or_else(|| self.older.get_mut(&caller))
    }

    pub(crate) fn remove(&mut self, caller: CallerId) -> Option<T> {
        self.recent
            .remove(&caller)
            .or_else(|| self.older.remove(&caller))
    }
}

/// The result of a flush or commit that a binding has not passed to its program yet. Dropping it
/// cancels the call, which leaves a failure for the next one.
#[must_use]
pub struct UnreportedResult(Box<dyn FnOnce() -> Result<()> + Send>);

impl UnreportedResult {
    pub(crate) fn new(report: impl FnOnce() -> Result<()> + Send + 'static) -> Self {
        Self(Box::new(report))
    }

    /// Counts the result as returned to the caller that began the call.
    ///
    /// # Errors
    /// Those of the flush or commit.
    pub fn report(self) -> Result<()> {
        self.0()
    }
}

impl fmt::Debug for UnreportedResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnreportedResult").finish_non_exhaustive()
    }
}
