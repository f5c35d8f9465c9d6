//! The only way to start a task of the gateway. The host learns of each panic.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use tokio_util::task::TaskTracker;

use crate::host::Host;

/// Takes the name of a task that has panicked, and whether its loss lasts.
type ReportPanic = dyn Fn(&'static str, bool) + Send + Sync;

/// The tasks that a shutdown waits for.
#[derive(Clone)]
pub(crate) struct GatewayTasks {
    pub(crate) tracker: TaskTracker,
    report: Arc<ReportPanic>,
    timer: Option<Arc<dyn Host>>,
}

impl GatewayTasks {
    pub(crate) fn new(report: impl Fn(&'static str, bool) + Send + Sync + 'static) -> Self {
        Self {
            tracker: TaskTracker::new(),
            report: Arc::new(report),
            timer: None,
        }
    }

    /// The tasks of a gateway, which report their panics and their running time to its host.
    pub(crate) fn of(host: &Arc<dyn Host>) -> Self {
        let informed = Arc::clone(host);
        Self {
            timer: Some(Arc::clone(host)),
            ..Self::new(move |task, is_lasting| informed.note_panic(task, is_lasting))
        }
    }

    /// Starts a task that nothing replaces after a panic.
    pub(crate) fn start_background(&self, name: &'static str, work: impl Future + Send + 'static) {
        self.start(name, true, work);
    }

    /// Starts a task for one connection or request.
    pub(crate) fn start_transient(&self, name: &'static str, work: impl Future + Send + 'static) {
        self.start(name, false, work);
    }

    fn start(&self, name: &'static str, is_lasting: bool, work: impl Future + Send + 'static) {
        let report = Arc::clone(&self.report);
        let caught = AssertUnwindSafe(work).catch_unwind();
        let task = Box::pin(caught.map(move |ended| {
            if ended.is_err() {
                report(name, is_lasting);
            }
        }));

        self.tracker.spawn(match &self.timer {
            Some(host) => host.time_task(task),
            None => task,
        });
    }
}

impl fmt::Debug for GatewayTasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GatewayTasks").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_tasks_that_panic_are_reported() {
        let (sender, reports) = std::sync::mpsc::channel();
        let tasks = GatewayTasks::new(move |name, lasts| sender.send((name, lasts)).unwrap());
        tasks.start_background("returns", async {});
        tasks.start_background("sweep", async { panic!("a bug") });
        tasks.start_transient("request", async { panic!("a bug") });
        tasks.tracker.close();
        tasks.tracker.wait().await;

        let reports: Vec<_> = reports.try_iter().collect();
        assert_eq!(reports, [("sweep", true), ("request", false)]);
    }
}
