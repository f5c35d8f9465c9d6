//! The threads of the gateway, and how busy they are.

use std::convert::Infallible;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use std::{io, thread};

use quorate_broker::Monitor;
use quorate_broker::metrics::float;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

use crate::process::clock;

const THREAD_NAME: &str = "gateway";
/// Time between two samples of the load.
const LOAD_INTERVAL: Duration = Duration::from_secs(5);

/// Runs `work` on a new thread. Its tasks run there too if `count` is 1, and otherwise on so many
/// further threads.
pub(super) fn spawn(
    count: usize,
    work: impl Future<Output = ()> + Send + 'static,
    ends: oneshot::Sender<()>,
    monitor: Monitor,
) -> io::Result<()> {
    // The runtime is built once its thread exists, because dropping it here would panic.
    let (sender, built) = oneshot::channel::<Runtime>();
    let thread = thread::Builder::new().name(THREAD_NAME.to_owned());
    thread.spawn(move || {
        if let Ok(runtime) = built.blocking_recv() {
            if catch_unwind(AssertUnwindSafe(|| runtime.block_on(work))).is_err() {
                monitor.catalogue().note_gateway_panic("gateway", true);
            }
            runtime.shutdown_background();
        }
        drop(ends);
    })?;

    sender.send(runtime(count)?).map_err(|runtime| {
        runtime.shutdown_background();
        io::Error::other("its thread has ended")
    })
}

fn runtime(count: usize) -> io::Result<Runtime> {
    if count == 1 {
        return Builder::new_current_thread().enable_all().build();
    }
    Builder::new_multi_thread()
        .worker_threads(count)
        .thread_name(THREAD_NAME)
        .enable_all()
        .build()
}

/// Keeps `gateway_busy_ratio` at the load of the current runtime.
pub(super) async fn report_load(monitor: &Monitor) -> Infallible {
    let runtime = Handle::current().metrics();
    let workers = runtime.num_workers();
    let busy_time = || -> Duration {
        (0..workers)
            .map(|worker| runtime.worker_total_busy_duration(worker))
            .sum()
    };

    loop {
        let began = clock::now();
        let before = busy_time();
        tokio::time::sleep(LOAD_INTERVAL).await;

        let busy = busy_time().saturating_sub(before);
        let share = busy.div_duration_f64(clock::since(began)) / float(workers as u64);
        monitor.catalogue().gateway_busy_ratio.set(share);
    }
}
