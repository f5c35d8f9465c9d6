//! One run of a broker, in a thread of its own. The runtime of the test may be busy, or have one thread.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use std::{io, thread};

use quorate_broker::config::Config;
use quorate_broker::{Broker, Environment, InitMode, StartError};
use quorate_storage::DiskStorage;
use tokio::sync::oneshot;

use crate::files;

/// How long a broker waits for its clients when it stops gracefully.
const STOP_TIME_MAX: Duration = Duration::from_secs(5);

/// Asks a broker to stop as after SIGTERM.
#[derive(Debug)]
struct InOrder;

/// A broker that starts or runs. Dropping it ends the broker without closing anything, and waits for its thread.
#[derive(Debug)]
pub(crate) struct BrokerRun {
    /// The broker runs until this is dropped, or used to stop it gracefully.
    end: Option<oneshot::Sender<InOrder>>,
    started: Option<oneshot::Receiver<Result<(), StartError>>>,
    ended: Option<oneshot::Receiver<()>>,
    thread: Option<JoinHandle<()>>,
}

impl BrokerRun {
    /// Starts a broker without waiting until it is ready.
    pub(crate) fn begin(
        id: u16,
        config: Config,
        mode: InitMode,
        environment: Environment,
    ) -> io::Result<Self> {
        let (end, kept) = oneshot::channel();
        let (tell, started) = oneshot::channel();
        let (gone, ended) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let disk = Arc::new(DiskStorage::new());
        let environment = Environment {
            storage: Arc::clone(&disk) as _,
            ..environment
        };
        let run = move || {
            runtime.block_on(live(config, mode, environment, tell, kept));
            // Ends all tasks of the broker. The next run, or the test, may use its files afterwards.
            drop(runtime);
            disk.wait_idle();
            drop(gone);
        };
        Ok(Self {
            end: Some(end),
            started: Some(started),
            ended: Some(ended),
            thread: Some(thread::Builder::new().name(files::name(id)).spawn(run)?),
        })
    }

    /// Waits until the broker accepts clients. `None`: it has ended before.
    pub(crate) async fn ready(&mut self) -> Option<Result<(), StartError>> {
        self.started.take()?.await.ok()
    }

    /// Stops the broker as SIGTERM does.
    pub(crate) async fn stop(mut self) {
        if let Some(end) = self.end.take() {
            // The broker may have ended by itself.
            let _ended = end.send(InOrder).is_err();
        }
        self.kill().await;
    }

    /// Kills the broker like `kill -9`.
    pub(crate) async fn kill(mut self) {
        drop(self.end.take());
        if let Some(ended) = self.ended.take() {
            // Its sender is dropped, never used.
            let _ended = ended.await.is_err();
        }
    }
}

/// Runs a broker until `kept` ends or the broker exits.
async fn live(
    config: Config,
    mode: InitMode,
    environment: Environment,
    tell: oneshot::Sender<Result<(), StartError>>,
    mut kept: oneshot::Receiver<InOrder>,
) {
    let started = tokio::select! {
        started = Box::pin(Broker::start(config, mode, environment)) => started,
        _ = &mut kept => return,
    };
    let (result, broker) = match started {
        Ok(broker) => (Ok(()), Some(broker)),
        Err(error) => (Err(error), None),
    };
    // The test may have stopped waiting.
    let _told = tell.send(result).is_ok();
    if let Some(broker) = broker {
        let end = tokio::select! {
            _ = broker.failed() => None,
            end = kept => end.ok(),
        };
        if let Some(InOrder) = end {
            broker.drain(STOP_TIME_MAX).await;
        }
    }
}

impl Drop for BrokerRun {
    fn drop(&mut self) {
        drop(self.end.take());
        if let Some(thread) = self.thread.take() {
            // A broker that has panicked has printed why.
            let _ended = thread.join().is_ok();
        }
    }
}
