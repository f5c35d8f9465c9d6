//! Delays the end of a program until brokers have confirmed its messages and answers.
//!
//! The end of a process stops the client threads without a notice. The last signs of it are the end
//! of a tokio runtime that has opened or dropped the client, and the drop of the client outside any
//! runtime. The program may also go on after such a sign, so the wait closes nothing.

use std::fmt::Debug;
use std::io::Write;
use std::pin::pin;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Once};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};
use std::{future, io, process};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tracing::Level;

use crate::runtime::any_executor::on_any_executor;
use crate::runtime::weak_list::WeakList;

/// How long an exit waits for the brokers. A failover takes less.
pub(crate) const EXIT_WAIT_MAX: Duration = Duration::from_secs(5);
/// A sign that comes this soon after a wait has timed out belongs to the same exit.
const SAME_EXIT_WITHIN: Duration = Duration::from_secs(1);

const UNCONFIRMED_MESSAGES: &str =
    "accepted messages were not delivered, or not confirmed, before the program ended";
const UNCONFIRMED_ANSWERS: &str =
    "answers were not confirmed before the program ended; their records may be delivered again";

/// What an exit would lose.
#[derive(Debug, Default)]
pub(crate) struct ExitLosses {
    /// Messages without a result.
    pub(crate) messages: u64,
    /// Failed messages of which only the log has told.
    pub(crate) failed: u64,
    /// The groups with answers that are not stored.
    pub(crate) groups: Vec<String>,
}

impl ExitLosses {
    pub(crate) fn log(&self) {
        if self.messages > 0 {
            tracing::warn!(messages = self.messages, "{UNCONFIRMED_MESSAGES}");
        }
        for group in &self.groups {
            tracing::warn!(group, "{UNCONFIRMED_ANSWERS}");
        }
    }

    /// For a program without a log. If standard error is closed too, nothing can tell it.
    fn print(&self) {
        let messages = self.messages + self.failed;
        if messages > 0 {
            let _ = writeln!(
                io::stderr(),
                "quorate: {UNCONFIRMED_MESSAGES} messages={messages}"
            );
        }
        for group in &self.groups {
            let _ = writeln!(io::stderr(), "quorate: {UNCONFIRMED_ANSWERS} group={group}");
        }
    }
}

/// A part of a client that keeps messages or answers until a broker confirms them.
pub(crate) trait UnconfirmedWork: Debug + Send + Sync {
    /// Sends what lingers. The future is ready when the work so far has its results.
    fn confirmation(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(future::ready(()))
    }

    fn add_to(&self, losses: &mut ExitLosses);
}

/// The work of one client that an exit waits for.
#[derive(Debug)]
pub(crate) struct ExitWait {
    parts: Mutex<WeakList<dyn UnconfirmedWork>>,
    /// A forked child has none of the threads that would do the work.
    process: u32,
    /// Cancelled when the client has ended, and has reported what it had to give up.
    ended: CancellationToken,
    /// Locked during a wait, because a runtime drops its tasks on several threads.
    timed_out_at: Mutex<Option<Instant>>,
    printed: Once,
}

impl ExitWait {
    pub(crate) fn new(ended: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            parts: Mutex::default(),
            process: process::id(),
            ended,
            timed_out_at: Mutex::default(),
            printed: Once::new(),
        })
    }

    pub(crate) fn add(&self, part: &Arc<impl UnconfirmedWork + 'static>) {
        let part: Arc<dyn UnconfirmedWork> = part.clone();
        self.parts.lock().add(&part);
    }

    /// Sends what lingers. The future is ready when the work so far has its results.
    pub(crate) fn confirmation(&self) -> impl Future<Output = ()> + Send + use<> {
        let parts = self.parts.lock().live();
        join_all(parts.into_iter().map(UnconfirmedWork::confirmation)).map(drop)
    }

    pub(crate) fn losses(&self) -> ExitLosses {
        let parts = self.parts.lock().live();
        let mut losses = ExitLosses::default();
        for part in parts {
            part.add_to(&mut losses);
        }
        losses
    }

    /// Waits when this runtime ends. The client must have a thread of its own.
    pub(crate) fn watch(self: &Arc<Self>, runtime: &Handle) {
        runtime.spawn(RuntimeWatch(Arc::clone(self)).run());
    }

    /// Waits now, or inside a runtime, which must not be blocked, at the end of that runtime.
    pub(crate) fn note_dropped_client(self: &Arc<Self>) {
        match Handle::try_current() {
            Ok(runtime) => self.watch(&runtime),
            Err(_) => self.wait(),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "an exit takes real time")]
    fn wait(&self) {
        if self.process != process::id() || self.ended.is_cancelled() {
            return;
        }
        let mut timed_out_at = self.timed_out_at.lock();
        if timed_out_at.is_some_and(|time| time.elapsed() < SAME_EXIT_WITHIN) {
            return;
        }

        // A dropped client frees its parts as soon as their messages have failed.
        let _parts = self.parts.lock().live();
        let is_confirmed = block_within(EXIT_WAIT_MAX, self.confirmation());
        let mut losses = self.losses();
        if is_confirmed {
            // Other threads have added the rest meanwhile, so the program goes on.
            losses.messages = 0;
            losses.groups.clear();
        }

        if tracing::event_enabled!(Level::WARN) {
            losses.log();
        } else if !is_confirmed {
            losses.print();
        } else if losses.failed > 0 {
            self.printed.call_once(|| losses.print());
        }
        *timed_out_at = (!is_confirmed).then(Instant::now);
    }
}

/// A task of the program's runtime, which drops it when it ends.
struct RuntimeWatch(Arc<ExitWait>);

impl RuntimeWatch {
    async fn run(self) {
        self.0.ended.cancelled().await;
    }
}

impl Drop for RuntimeWatch {
    fn drop(&mut self) {
        self.0.wait();
    }
}

/// Blocks this thread until `work` is ready, at most for `limit`. Returns whether it is. Unlike
/// tokio's `block_on`, this works while a runtime or a thread ends.
#[expect(clippy::disallowed_methods, reason = "an exit takes real time")]
pub(crate) fn block_within(limit: Duration, work: impl Future<Output = ()>) -> bool {
    let began = Instant::now();
    let (wake, woken) = sync_channel(1);
    let waker = Waker::from(Arc::new(ChannelWaker(wake)));
    let mut context = Context::from_waker(&waker);
    let mut work = pin!(on_any_executor(work));

    while work.as_mut().poll(&mut context).is_pending() {
        let rest = limit.checked_sub(began.elapsed());
        if rest.is_none_or(|rest| woken.recv_timeout(rest).is_err()) {
            return false;
        }
    }
    true
}

struct ChannelWaker(SyncSender<()>);

impl Wake for ChannelWaker {
    fn wake(self: Arc<Self>) {
        // A full channel has a wake-up already, and a closed one needs none.
        let _ = self.0.try_send(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct WorkOfParent;

    impl UnconfirmedWork for WorkOfParent {
        fn add_to(&self, _: &mut ExitLosses) {
            panic!("a thread of the parent may have held a lock");
        }
    }

    #[test]
    fn forked_child_leaves_the_work_of_its_parent_alone() {
        let mut exit = ExitWait::new(CancellationToken::new());
        Arc::get_mut(&mut exit).unwrap().process += 1;
        let work = Arc::new(WorkOfParent);
        exit.add(&work);

        exit.note_dropped_client();
    }

    #[test]
    fn wait_ends_with_its_work_or_at_its_limit() {
        assert!(block_within(Duration::ZERO, future::ready(())));
        assert!(!block_within(Duration::from_millis(1), future::pending()));
    }
}
