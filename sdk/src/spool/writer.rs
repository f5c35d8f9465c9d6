//! The tasks that write a spool's files: one appends the messages of all callers and flushes them
//! together, one flushes at an interval, and one saves the state.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use quorate_protocol::{ErrorCode, Outcome};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::config::Flush;
use crate::error::{Error, Result};
use crate::spool::frame::FrameBody;
use crate::spool::shared::SpoolShared;
use crate::spool::store::SpoolStore;

/// Calls that the writer takes at once, and that share one flush.
pub(super) const CALLS_MAX: usize = 1024;
/// How often a full disk is tried again. No event says that another program has freed space.
const DISK_WAIT: Duration = Duration::from_secs(1);
/// How soon progress is saved. A save takes two flushes, and a late one only keeps forwarded files
/// longer.
const SAVE_WAIT: Duration = Duration::from_secs(1);
/// How often the state is saved while messages are only accepted. That is seldom, because their
/// files show them too.
const OFFLINE_SAVE_WAIT: Duration = Duration::from_secs(30);

/// The messages of one call.
#[derive(Debug)]
pub(super) struct SendCall {
    pub(super) bodies: Vec<FrameBody>,
    /// Until when it waits for room, in monotonic time.
    pub(super) deadline: Duration,
    pub(super) answer: oneshot::Sender<Result<Range<u64>>>,
}

impl SendCall {
    fn finish(self, result: Result<Range<u64>>) {
        // The caller may have stopped waiting.
        let _ = self.answer.send(result);
    }
}

/// The calls for which a spool has no space.
struct UnwrittenCalls {
    calls: VecDeque<SendCall>,
    full: Error,
}

/// Accepts calls in their order until the spool is closed, and answers every call that it was
/// given.
pub(super) async fn accept(
    shared: &SpoolShared,
    mut calls: mpsc::Receiver<SendCall>,
    cancel: &CancellationToken,
) {
    let mut waiting = VecDeque::new();
    while !cancel.is_cancelled() {
        if waiting.is_empty() {
            waiting.extend(cancel.run_until_cancelled(calls.recv()).await.flatten());
        }
        let room = CALLS_MAX.saturating_sub(waiting.len());
        waiting.extend(std::iter::from_fn(|| calls.try_recv().ok()).take(room));
        // Read before the write, so that progress during it ends the wait below.
        let from = shared.ledger.borrow().state.from;
        let (now_us, taken) = (
            shared.core.clock.wall_micros(),
            std::mem::take(&mut waiting),
        );
        let written = shared
            .with_store(move |store| Ok(write(store, taken, now_us)))
            .await;
        let Ok(Some(UnwrittenCalls { calls: left, full })) = written else {
            continue;
        };
        let now = shared.core.clock.monotonic();
        let full = full.because(shared.ledger.borrow().error());
        for call in left {
            if call.deadline <= now {
                call.finish(Err(full.clone()));
            } else {
                waiting.push_back(call);
            }
        }
        if let Some(deadline) = waiting.iter().map(|call| call.deadline).min() {
            tokio::select! {
                () = shared.until(|ledger| ledger.state.from > from) => {}
                () = shared.core.clock.sleep_until(deadline.min(now + DISK_WAIT)) => {}
                Some(call) = calls.recv(), if waiting.len() < CALLS_MAX => waiting.push_back(call),
                () = cancel.cancelled() => {}
            }
        }
    }
    calls.close();
    while let Some(call) = calls.recv().await {
        call.finish(Err(Error::closed("spool")));
    }
    for call in waiting {
        call.finish(Err(Error::closed("spool")));
    }
}

/// Writes calls until the spool is full, and answers them.
fn write(
    store: &mut SpoolStore,
    mut calls: VecDeque<SendCall>,
    now_us: u64,
) -> Option<UnwrittenCalls> {
    let (mut written, mut full) = (Vec::new(), None);
    calls.retain(|call| !call.answer.is_closed());
    while let Some(call) = calls.pop_front() {
        match store.append(&call.bodies, now_us) {
            Ok(numbers) => written.push((call, numbers)),
            Err(error) if error.code() == ErrorCode::SPOOL_FULL => {
                calls.push_front(call);
                full = Some(error);
                break;
            }
            Err(error) => call.finish(Err(error)),
        }
    }
    let flushed = match store.options.flush {
        Flush::Batch if !written.is_empty() => store.flush(),
        // Only flushed messages are forwarded, and so make room.
        Flush::Interval(_) if full.is_some() => store.flush(),
        _ => Ok(()),
    };
    for (call, numbers) in written {
        let result = flushed.clone().map(|()| numbers);
        call.finish(result.map_err(|error| error.with_outcome(Outcome::Unknown)));
    }
    full.map(|full| UnwrittenCalls { calls, full })
}

/// Flushes new messages after `spool.flush`, if that is an interval. Never returns.
pub(super) async fn flush_regularly(shared: &SpoolShared) {
    while let Flush::Interval(interval) = shared.options.flush {
        shared
            .until(|ledger| ledger.state.flushed < ledger.accepted)
            .await;
        sleep(interval).await;
        // The store reports its failure to every later call.
        if shared.with_store(SpoolStore::flush).await.is_err() {
            break;
        }
    }
    std::future::pending().await
}

/// Saves the state after it has changed, which frees the files of forwarded messages.
pub(super) async fn save_regularly(shared: &SpoolShared) {
    let mut changes = shared.ledger.subscribe();
    if changes.borrow().unsaved.is_some() {
        changes.mark_changed();
    }
    let (mut saved_at, mut has_failed) = (shared.core.clock.monotonic(), false);
    while changes.changed().await.is_ok() {
        sleep(SAVE_WAIT).await;
        changes.mark_unchanged();
        let now = shared.core.clock.monotonic();
        let is_due = now >= saved_at + OFFLINE_SAVE_WAIT;
        if is_due {
            saved_at = now;
        }
        let save = move |store: &mut SpoolStore| {
            if is_due || store.has_progress() {
                store.save()
            } else {
                Ok(())
            }
        };
        let saved = shared.with_store(save).await;
        if let Err(error) = &saved {
            if !has_failed {
                tracing::warn!(%error, "could not save the state of a spool; will retry");
            }
            changes.mark_changed();
        }
        has_failed = saved.is_err();
    }
}
