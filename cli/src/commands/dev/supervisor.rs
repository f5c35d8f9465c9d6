//! Restarts crashed brokers.

use std::process::ExitStatus;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::failure::Failure;
use crate::local::BrokerProcess;

/// The most events that wait to be printed.
const EVENTS_MAX: usize = 64;

/// An event of a broker.
#[derive(Debug)]
pub(super) enum SupervisorEvent {
    /// The broker exited unexpectedly.
    Exit(u16, ExitStatus),
    /// The broker was restarted; the second number is its process id.
    Start(u16, u32),
    /// The broker could not be restarted. The supervisor tries again, unless the broker was removed
    /// from its cluster.
    StillDown(Failure),
}

/// Has one task per broker.
#[derive(Debug)]
pub(super) struct Supervisor {
    stop: watch::Sender<bool>,
    tasks: JoinSet<Result<(), Failure>>,
    events: mpsc::Receiver<SupervisorEvent>,
}

impl Supervisor {
    /// Supervises running brokers. With a `respawn` of zero, no broker is restarted.
    pub(super) fn start(brokers: Vec<BrokerProcess>, respawn: Duration) -> Self {
        let stop = watch::Sender::new(false);
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let mut tasks = JoinSet::new();
        for broker in brokers {
            let task = BrokerTask {
                broker,
                respawn,
                events: sender.clone(),
            };
            tasks.spawn(task.run(stop.subscribe()));
        }
        Self {
            stop,
            tasks,
            events,
        }
    }

    /// Waits for the next event; `None` when no broker is left. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<SupervisorEvent> {
        self.events.recv().await
    }

    /// Stops all brokers at the same time; each completes its pending requests first.
    pub(super) async fn stop(&mut self) -> Result<(), Failure> {
        self.stop.send_replace(true);
        let mut result = Ok(());
        while let Some(ended) = self.tasks.join_next().await {
            // A task that panicked has dropped its broker, which killed it.
            let ended = ended.unwrap_or(Ok(()));
            result = result.and(ended);
        }
        result
    }
}

struct BrokerTask {
    broker: BrokerProcess,
    respawn: Duration,
    events: mpsc::Sender<SupervisorEvent>,
}

impl BrokerTask {
    async fn run(mut self, mut stop: watch::Receiver<bool>) -> Result<(), Failure> {
        let stopped = tokio::select! {
            result = self.keep_running() => return result,
            stopped = stop.wait_for(|stop| *stop) => stopped.is_ok(),
        };
        if stopped {
            self.broker.stop().await
        } else {
            // The supervisor was dropped. Dropping the broker kills it.
            Ok(())
        }
    }

    async fn keep_running(&mut self) -> Result<(), Failure> {
        loop {
            let status = self.broker.ended().await?;
            self.send(SupervisorEvent::Exit(self.broker.id(), status))
                .await;
            if self.respawn.is_zero() || self.broker.is_removed() {
                return Ok(());
            }
            let Some(pid) = self.restart().await else {
                return Ok(());
            };
            self.send(SupervisorEvent::Start(self.broker.id(), pid))
                .await;
        }
    }

    /// Restarts the broker; retries until it succeeds, or until the broker finds that it was
    /// removed.
    async fn restart(&mut self) -> Option<u32> {
        while !self.broker.is_removed() {
            tokio::time::sleep(self.respawn).await;
            match self.broker.start().await {
                Ok(()) => return Some(self.broker.pid().unwrap_or_default()),
                Err(failure) => self.send(SupervisorEvent::StillDown(failure)).await,
            }
        }
        None
    }

    async fn send(&self, event: SupervisorEvent) {
        // No event is printed any more once the cluster stops.
        let _ = self.events.send(event).await;
    }
}
