//! Runs the tasks of quinn on the broker's task tracker, and gives it the broker's clock.

use std::future::Future;
use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TimeSource, TokioRuntime};
use quorate_net::wake_gate::until_cancelled;
use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::Clock;
use crate::metrics::{BusiestTask, Metrics, Task};
use crate::transport::Plane;
use crate::transport::timer::ConnectionTimer;

/// A tokio runtime, with every task of the engine on `tracker`. `cancel` ends all of them.
#[derive(Debug)]
pub(crate) struct TrackedRuntime {
    pub(crate) handle: Handle,
    pub(crate) plane: Plane,
    pub(crate) tracker: TaskTracker,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) busiest: BusiestTask,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) cancel: CancellationToken,
}

impl Runtime for TrackedRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(ConnectionTimer::new(at))
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let _runtime = self.handle.enter();
        let clock = Arc::clone(&self.clock);
        let future = self.busiest.clone().time(move || clock.monotonic(), future);

        // Each task waits on a token of its own: on a shared one, all connections would contend for
        // its lock.
        let cancel = self.cancel.child_token();
        let work = async move { until_cancelled(&cancel, future).await };

        // The end of an endpoint is noticed where its connections are accepted.
        let task = Task::transient("QUIC").for_client(self.plane == Plane::Client);
        self.metrics.start_task(&self.tracker, task, work);
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        quorate_net::machine_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

/// The clock's wall time, for certificate validity and the age of retry tokens.
#[derive(Debug)]
pub(crate) struct WallTime(pub(crate) Arc<dyn Clock>);

impl WallTime {
    fn since_1970(&self) -> Duration {
        Duration::from_micros(self.0.now_micros())
    }
}

impl TimeProvider for WallTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(self.since_1970()))
    }
}

impl TimeSource for WallTime {
    fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.since_1970()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemClock;

    #[tokio::test]
    async fn cancelled_task_ends_and_drops_its_socket() {
        let tracker = TaskTracker::new();
        let cancel = CancellationToken::new();
        let runtime = TrackedRuntime {
            handle: Handle::current(),
            plane: Plane::Client,
            tracker: tracker.clone(),
            metrics: Arc::default(),
            busiest: BusiestTask::default(),
            clock: Arc::new(SystemClock::new()),
            cancel: cancel.clone(),
        };
        let socket = Arc::new(());
        let held = Arc::clone(&socket);
        runtime.spawn(Box::pin(async move {
            std::future::pending::<()>().await;
            drop(held);
        }));
        tokio::task::yield_now().await;
        assert_eq!(Arc::strong_count(&socket), 2);
        cancel.cancel();
        tracker.close();
        tracker.wait().await;
        assert_eq!(Arc::strong_count(&socket), 1);
    }
}
