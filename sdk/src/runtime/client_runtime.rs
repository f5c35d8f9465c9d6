//! The runtime that runs all tasks, timers and sockets of one client.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::{fmt, io};

use tokio::runtime::Handle;
use tracing::Dispatch;
use tracing::instrument::WithSubscriber;

use crate::runtime::clock::Clock;
use crate::runtime::log_relay::{LogRelay, program_subscriber};
use crate::runtime::threads::ClientThread;

/// Works from any thread. A client thread runs for as long as a clone exists.
#[derive(Clone)]
pub(crate) struct ClientRuntime(Arc<RuntimeHost>);

enum RuntimeHost {
    /// A runtime of the program, which may end at any time.
    Program(Handle),
    Thread {
        thread: Arc<ClientThread>,
        /// That of the code that opened the client. It need not be the global one.
        subscriber: Option<Dispatch>,
    },
}

impl ClientRuntime {
    pub(super) fn of_program(handle: Handle) -> Self {
        Self(Arc::new(RuntimeHost::Program(handle)))
    }

    pub(crate) fn current() -> Option<Self> {
        Handle::try_current().ok().map(Self::of_program)
    }

    pub(crate) fn on_client_thread() -> io::Result<Self> {
        Ok(Self(Arc::new(RuntimeHost::Thread {
            thread: ClientThread::assign()?,
            // Without one, the tasks use a global subscriber that is installed later.
            subscriber: program_subscriber(),
        })))
    }

    pub(crate) fn is_client_thread(&self) -> bool {
        matches!(*self.0, RuntimeHost::Thread { .. })
    }

    pub(crate) fn handle(&self) -> &Handle {
        match &*self.0 {
            RuntimeHost::Program(handle) => handle,
            RuntimeHost::Thread { thread, .. } => &thread.handle,
        }
    }

    /// Code on a caller's thread enters it to log under a lock that the client's tasks need.
    pub(crate) fn log_relay(&self) -> LogRelay {
        match &*self.0 {
            RuntimeHost::Program(_) => LogRelay::default(),
            RuntimeHost::Thread { thread, .. } => thread.log_relay.clone(),
        }
    }

    /// A clock that agrees with the timers of this runtime.
    pub(crate) fn start_clock(&self, wall: Option<fn() -> u64>) -> Clock {
        if self.is_client_thread() {
            Clock::start_real(wall)
        } else {
            Clock::start(wall)
        }
    }

    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(work));
    }

    fn spawn_boxed(&self, mut work: Pin<Box<dyn Future<Output = ()> + Send>>) {
        if let RuntimeHost::Thread {
            subscriber: Some(subscriber),
            ..
        } = &*self.0
        {
            let log_relay = self.log_relay();
            let relayed = poll_fn(move |cx| {
                let _relay = log_relay.enter();
                work.as_mut().poll(cx)
            });
            self.handle()
                .spawn(relayed.with_subscriber(subscriber.clone()));
        } else {
            self.handle().spawn(work);
        }
    }

    /// Lets the other tasks of the caller's executor run.
    pub(crate) async fn yield_now(&self) {
        if !self.is_client_thread() {
            return tokio::task::yield_now().await;
        }

        // tokio's function never returns in another executor's `block_on` inside a tokio task.
        let mut has_yielded = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

impl fmt::Debug for ClientRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientRuntime").finish_non_exhaustive()
    }
}

/// Polls `work` on the caller's thread, with `runtime` as the current one for tokio's functions.
pub(crate) async fn in_context_of<F: Future>(runtime: Option<&Handle>, work: F) -> F::Output {
    let mut work = pin!(work);
    poll_fn(|cx| {
        let _context = runtime.map(Handle::enter);
        work.as_mut().poll(cx)
    })
    .await
}
