//! The tasks that stand for applications, and the threads on which they run.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate::Client;
use quorate_certs::Issued;
use quorate_tests::client_options;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::tally::Tally;

/// Applications close their clients with nothing in flight.
const CLOSE_LIMIT: Duration = Duration::from_secs(30);
/// As many as brokers, so that both sides get the same share of a busy machine.
const THREADS: usize = 3;

/// An identity, whose clients have the default options.
#[derive(Clone)]
pub(crate) struct Service {
    pub(crate) identity: Issued,
    pub(crate) servers: String,
    pub(crate) tally: Tally,
}

impl Service {
    pub(crate) async fn connect(&self) -> Client {
        let connecting = || {
            let options = client_options(&self.identity, &self.servers).into_iter();
            let builder = options.fold(Client::builder(), |builder, (name, value)| {
                builder.set(name, &value)
            });
            // On the shared client threads, the test's probes would wait behind this load.
            builder.on_dedicated_runtime().into_future()
        };
        self.tally.repeat("connecting", connecting).await
    }

    pub(crate) async fn close(&self, client: Client) {
        if let Err(error) = client.close(CLOSE_LIMIT).await {
            self.tally.fail(format!("closing a client: {error}"));
        }
    }
}

/// Separate from the test's thread, so that its probes do not wait behind thousands of tasks.
/// Each has a runtime of its own, which polls in order. An overloaded runtime with several threads
/// leaves some tasks waiting for many seconds.
pub(crate) struct LoadThreads {
    runtimes: [(Handle, oneshot::Sender<()>); THREADS],
    spawned: AtomicUsize,
}

impl LoadThreads {
    pub(crate) fn new() -> Self {
        let start = |_| {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            let (handle, (alive, dropped)) = (runtime.handle().clone(), oneshot::channel());
            std::thread::spawn(move || runtime.block_on(dropped));
            (handle, alive)
        };
        Self {
            runtimes: std::array::from_fn(start),
            spawned: AtomicUsize::new(0),
        }
    }

    pub(crate) fn spawn<F: Future<Output = ()> + Send + 'static>(
        &self,
        work: impl FnOnce(Signals) -> F,
    ) -> Worker {
        let (stop, stopped) = watch::channel(false);
        let (announce, ready) = watch::channel(false);
        let (runtime, _) = &self.runtimes[self.spawned.fetch_add(1, Ordering::Relaxed) % THREADS];
        let task = runtime.spawn(work(Signals { stopped, announce }));
        Worker { stop, ready, task }
    }
}

/// A running application. Dropping this cancels it.
pub(crate) struct Worker {
    stop: watch::Sender<bool>,
    ready: watch::Receiver<bool>,
    task: JoinHandle<()>,
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Waits until all have finished their start, with or without success.
pub(crate) async fn wait_ready(workers: &[Worker]) {
    for worker in workers {
        let mut ready = worker.ready.clone();
        ready
            .wait_for(|ready| *ready)
            .await
            .expect("the worker does not panic");
    }
}

/// Lets all finish their current work, and waits for that.
pub(crate) async fn stop(workers: Vec<Worker>) {
    for worker in &workers {
        worker.stop.send_replace(true);
    }
    for mut worker in workers {
        (&mut worker.task).await.expect("the worker does not panic");
    }
}

/// The application's side of a [`Worker`].
pub(crate) struct Signals {
    stopped: watch::Receiver<bool>,
    announce: watch::Sender<bool>,
}

impl Signals {
    pub(crate) fn announce_ready(&self) {
        self.announce.send_replace(true);
    }

    pub(crate) async fn unless_stopped<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.stopped.wait_for(|stopped| *stopped) => None,
            value = work => Some(value),
        }
    }

    /// Says whether the application goes on after this pause.
    pub(crate) async fn pause(&mut self, time: Duration) -> bool {
        self.unless_stopped(sleep(time)).await.is_some()
    }
}

/// A part of `period` that differs between neighbours, so that their messages are evenly spread.
pub(crate) fn first_pause(number: u32, period: Duration) -> Duration {
    period * (number * 617 % 1000) / 1000
}
