//! The only way to start a task. No caller awaits one, so each states what its panic leads to.
//!
//! An architecture test enforces that such tasks start here. The panic of a background task only
//! raises `task_failed`: an exit would stop the cluster if all brokers met the same bug.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio_util::task::TaskTracker;

use crate::metrics::catalogue::Metrics;
use crate::metrics::histogram::float;
use crate::metrics::time_slice::Sliced;

/// What follows a panic, which is always counted and logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AfterPanic {
    Exit,
    Alarm,
    Nothing,
}

/// The name of a task, and how much the broker needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Task {
    pub(crate) name: &'static str,
    after_panic: AfterPanic,
    is_for_client: bool,
}

impl Task {
    /// Without it the broker cannot serve correctly, or cannot report an alarm. The broker exits.
    pub(crate) const fn essential(name: &'static str) -> Self {
        Self {
            name,
            after_panic: AfterPanic::Exit,
            is_for_client: false,
        }
    }

    /// Partitions take writes without it. The same bug may hit all brokers, so they stay up, and
    /// raise an alarm until their restart.
    pub(crate) const fn background(name: &'static str) -> Self {
        Self {
            name,
            after_panic: AfterPanic::Alarm,
            is_for_client: false,
        }
    }

    /// Its owner notices its end, as with a connection or a request, and replaces it or fails.
    pub(crate) const fn transient(name: &'static str) -> Self {
        Self {
            name,
            after_panic: AfterPanic::Nothing,
            is_for_client: false,
        }
    }

    /// The tasks of clients share a time slice, because there may be any number of them.
    pub(crate) const fn for_client(self, is_for_client: bool) -> Self {
        Self {
            is_for_client,
            ..self
        }
    }
}

impl Metrics {
    /// Runs `work` on the current runtime, and drops its result.
    pub(crate) fn start_task(
        self: &Arc<Self>,
        tracker: &TaskTracker,
        task: Task,
        work: impl Future + Send + 'static,
    ) {
        // An `async` block would have room for `work` twice.
        self.start_boxed(tracker, task, Box::pin(work.map(drop)));
    }

    /// Not generic, so that tokio's code for a task is compiled once, and not for each caller.
    fn start_boxed(
        self: &Arc<Self>,
        tracker: &TaskTracker,
        task: Task,
        work: BoxFuture<'static, ()>,
    ) {
        let metrics = Arc::clone(self);
        let work = Sliced::new(work, task.is_for_client);

        tracker.spawn(AssertUnwindSafe(work).catch_unwind().map(move |ended| {
            if ended.is_err() {
                metrics.note_panic(task);
            }
        }));
    }

    /// Reports the panic of a task of the gateway. `is_lasting`: no other task replaces it.
    pub fn note_gateway_panic(&self, name: &'static str, is_lasting: bool) {
        self.note_panic(if is_lasting {
            Task::background(name)
        } else {
            Task::transient(name)
        });
    }

    fn note_panic(&self, task: Task) {
        self.panics.increment();
        tracing::error!(task = task.name, "a task panicked; see standard error");

        if task.after_panic != AfterPanic::Nothing {
            self.panicked.send_modify(|tasks| {
                tasks.insert(task);
                self.failed_tasks.set(float(tasks.len() as u64));
            });
        }
    }

    /// Resolves with the name of an essential task that has panicked. Cancel safe.
    pub(crate) async fn essential_task_failed(&self) -> &'static str {
        let mut panicked = self.panicked.subscribe();
        loop {
            let is_essential = |task: &&Task| task.after_panic == AfterPanic::Exit;
            if let Some(task) = panicked.borrow_and_update().iter().find(is_essential) {
                return task.name;
            }

            let changed = panicked.changed().await;
            assert!(changed.is_ok(), "the metrics own the sender");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_has_the_consequence_of_its_kind_of_task() {
        for (task, panics, lasting, exit) in [
            (Task::essential("a"), false, 0, None),
            (Task::transient("a"), true, 0, None),
            (Task::background("a"), true, 1, None),
            (Task::essential("a"), true, 1, Some("a")),
        ] {
            let metrics = Arc::new(Metrics::default());
            let tracker = TaskTracker::new();
            metrics.start_task(&tracker, task, async move { assert!(!panics) });
            tracker.close();
            tracker.wait().await;

            assert_eq!(metrics.panics.get(), u64::from(panics));
            assert_eq!(metrics.panicked.borrow().len(), lasting);
            assert_eq!(metrics.essential_task_failed().now_or_never(), exit);
        }
    }
}
