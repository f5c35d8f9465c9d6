//! The additional threads of `node.threads`, which run the tasks of QUIC: system calls, packets and
//! TLS. Each plane has a pool, so that no heartbeat waits behind the handshakes of clients.
//!
//! Sessions and Raft groups stay on the broker's own thread. So they interleave only at their
//! `await` points, as in the simulator, whatever the number of threads.

use std::io;
use std::sync::Arc;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::metrics::{Metrics, Task};
use crate::transport::{Plane, Socket};

/// Ends its threads when it is dropped. It does not wait for them, which no task may do.
struct Threads(Option<Runtime>);

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// The runtime for the endpoint of a plane, in a broker with so many `threads`, its own included.
/// The additional ones end once `stop` is cancelled and the tasks of `transport` have ended, or
/// with the caller's runtime.
pub(crate) fn start(
    plane: Plane,
    socket: &Socket,
    threads: usize,
    transport: &TaskTracker,
    stop: &CancellationToken,
    metrics: &Arc<Metrics>,
) -> io::Result<Handle> {
    // Real threads would make a simulated network unrepeatable.
    if threads <= 1 || matches!(socket, Socket::Other(_)) {
        return Ok(Handle::current());
    }

    let runtime = Builder::new_multi_thread()
        .worker_threads(threads - 1)
        .thread_name(format!("quorate-{}", plane.name()))
        .enable_all()
        .build()?;
    let handle = runtime.handle().clone();

    let threads = Threads(Some(runtime));
    let transport = transport.clone();
    let stop = stop.clone();
    // The shutdown does not wait for this task, which outlasts all others.
    let task = Task::essential("threads of QUIC");
    metrics.start_task(&TaskTracker::new(), task, async move {
        stop.cancelled().await;
        transport.close();
        transport.wait().await;
        drop(threads);
    });
    Ok(handle)
}
