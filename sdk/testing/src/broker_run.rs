//! One run of a broker, in a thread of its own. The runtime of the test may be busy, or have one
//! thread.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use std::{io, thread};

use quorate_broker::config::Config;
use quorate_broker::{Broker, Environment, InitMode, Monitor, StartError};
use quorate_storage::DiskStorage;
use tokio::sync::oneshot;

use crate::files::broker_name;

/// A broker that starts or runs. Dropping it ends the broker without closing anything, and waits
/// for its thread.
#[derive(Debug)]
#[non_exhaustive]
pub struct BrokerRun {
    /// The broker runs until this is dropped, or used to send the time that it has for a graceful
    /// stop.
    end: Option<oneshot::Sender<Duration>>,
    started: Option<oneshot::Receiver<Result<Monitor, StartError>>>,
    ended: Option<oneshot::Receiver<()>>,
    thread: Option<JoinHandle<()>>,
}

impl BrokerRun {
    /// Starts a broker without waiting until it is ready. `change` gets the environment of the
    /// machine, with a disk whose free space is fixed.
    ///
    /// # Errors
    /// Its runtime or its thread cannot be created.
    pub fn begin(
        config: Config,
        mode: InitMode,
        change: impl FnOnce(Environment) -> Environment,
    ) -> io::Result<Self> {
        let name = broker_name(config.node.id.get());
        let (end, kept) = oneshot::channel();
        let (tell, started) = oneshot::channel();
        let (gone, ended) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let disk = Arc::new(DiskStorage::with_fixed_space());
        let environment = change(Environment {
            storage: Arc::clone(&disk) as _,
            ..Environment::machine()
        });
        let run = move || {
            runtime.block_on(live(config, mode, environment, tell, kept));
            // Ends all tasks of the broker. The next run, or the test, may use its files
            // afterwards.
            drop(runtime);
            disk.wait_idle();
            drop(gone);
        };
        Ok(Self {
            end: Some(end),
            started: Some(started),
            ended: Some(ended),
            thread: Some(thread::Builder::new().name(name).spawn(run)?),
        })
    }

    /// Waits until the broker accepts clients. `None`: it has ended before, or this has returned
    /// before. Cancel-safe.
    pub async fn ready(&mut self) -> Option<Result<Monitor, StartError>> {
        let started = self.started.as_mut()?.await;
        self.started = None;
        started.ok()
    }

    /// Begins to stop the broker as SIGTERM does. It waits for its clients for at most `time_max`.
    pub fn begin_drain(&mut self, time_max: Duration) {
        if let Some(end) = self.end.take() {
            // The broker may have ended by itself.
            let _ = end.send(time_max);
        }
    }

    /// As [`Self::end`], but blocks.
    ///
    /// # Errors
    /// The broker's thread has panicked.
    pub fn join(&mut self) -> thread::Result<()> {
        drop(self.end.take());
        self.thread.take().map_or(Ok(()), JoinHandle::join)
    }

    /// Kills the broker like `kill -9` unless it is draining, and waits until it is gone.
    pub async fn end(mut self) {
        drop(self.end.take());
        if let Some(ended) = self.ended.take() {
            // Its sender is dropped, never used.
            let _ = ended.await;
        }
    }
}

/// Runs a broker until `kept` ends or the broker exits.
async fn live(
    config: Config,
    mode: InitMode,
    environment: Environment,
    tell: oneshot::Sender<Result<Monitor, StartError>>,
    mut kept: oneshot::Receiver<Duration>,
) {
    let started = tokio::select! {
        started = Box::pin(Broker::start(config, mode, environment)) => started,
        _ = &mut kept => return,
    };
    let (result, broker) = match started {
        Ok(broker) => (Ok(broker.monitor()), Some(broker)),
        Err(error) => (Err(error), None),
    };
    // The test may have stopped waiting.
    let _ = tell.send(result);
    if let Some(broker) = broker {
        let end = tokio::select! {
            _ = broker.failed() => None,
            end = kept => end.ok(),
        };
        if let Some(time_max) = end {
            broker.drain(time_max).await;
        }
    }
}

impl Drop for BrokerRun {
    fn drop(&mut self) {
        // A broker that has panicked has printed why.
        let _ = self.join();
    }
}
