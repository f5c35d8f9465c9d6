//! The kinds of workers, with default settings.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, Group, GroupRecord, LoanReceipt, Record};
use quorate_protocol::{HoldMode, RemoteWorker, Text};
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::month::jobs::{JobHandler, Nack};
use crate::month::manual::{HOLD, SESSION, TAKEN_MAX};
use crate::month::queue::QueueShape;
use crate::month::socket;

/// The name of the topic and of the group.
pub(super) const NAME: &str = "jobs";
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WorkerKind {
    /// A member that calls a handler for each job.
    Handlers,
    /// A member that asks for batches, as the gateway does for an event stream.
    Batches,
    /// A caller of `take`.
    Take,
    /// A WebSocket's worker together with its gateway, which takes jobs ahead and keeps them.
    Socket,
    /// The same with `"ahead":true`, so that those jobs wait at the worker.
    Node,
}

impl WorkerKind {
    /// How long the jobs of a killed worker stay reserved for it, at most.
    pub(super) fn release_time(self) -> Duration {
        match self {
            Self::Handlers | Self::Batches => SESSION,
            Self::Take => HOLD,
            Self::Socket | Self::Node => 2 * SESSION,
        }
    }

    /// The most jobs that it gets together, and then handles one after the other.
    pub(super) const fn batch_size(self) -> u32 {
        match self {
            Self::Batches | Self::Take => TAKEN_MAX,
            Self::Handlers | Self::Socket | Self::Node => 1,
        }
    }

    pub(super) const fn has_socket(self) -> bool {
        matches!(self, Self::Socket | Self::Node)
    }
}

pub(super) fn remote_worker() -> RemoteWorker {
    RemoteWorker {
        name: Text::default(),
        address: Text::default(),
    }
}

/// Returns whether the job is done.
pub(super) async fn handle(handler: &JobHandler, worker: usize, job: GroupRecord) -> bool {
    let result = handler.handle(worker, &job, job.attempt()).await;
    match result {
        Ok(()) => job.ack(),
        Err(nack) => job.nack_because(nack.reason, nack.delay),
    }
    result.is_ok()
}

/// Runs a worker of any kind but `Take`. Only one with handlers has several slots.
pub(super) async fn run_member(
    client: Client,
    handler: Arc<JobHandler>,
    worker: usize,
    shape: QueueShape,
) {
    let mut joining = client.group(NAME).topics([NAME]);
    if shape.worker.has_socket() {
        joining = joining.forwarding().stores_leases(true);
    }
    let mut group = loop {
        match joining.clone().await {
            Ok(group) => break group,
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    };

    if shape.worker.has_socket() {
        return socket::run(group, &handler, worker, shape.worker).await;
    }
    if shape.worker == WorkerKind::Handlers {
        let running = group.for_each(shape.slots, pending(), |job| {
            let handler = Arc::clone(&handler);
            async move {
                handler.receive([&*job]);
                handle(&handler, worker, job).await;
            }
        });
        return running.await.unwrap();
    }

    loop {
        let jobs = group.next_batch(TAKEN_MAX as usize).await.unwrap();

        handler.receive(jobs.iter().map(|job| &**job));
        for job in jobs {
            handle(&handler, worker, job).await;
        }
    }
}

/// The member that a gateway shares among the callers of `take`.
pub(super) struct TakeMember {
    client: Client,
    group: Mutex<Group>,
}

impl TakeMember {
    pub(super) async fn join(client: Client) -> quorate::Result<Arc<Self>> {
        let joining = client.group(NAME).topics([NAME]).handle_timeout(HOLD);
        let group = Mutex::new(joining.forwarding().stores_leases(true).await?);
        Ok(Arc::new(Self { client, group }))
    }

    async fn take(&self) -> quorate::Result<Vec<(Record, u32, LoanReceipt)>> {
        let mut group = self.group.lock().await;
        let records = group.next_batch(TAKEN_MAX as usize).await.unwrap();
        let storing = group.store_leases(records, HoldMode::TAKE, HOLD, &remote_worker());
        drop(group);

        let taken = storing.await?.into_iter().map(|(job, receipt)| {
            let taken = (Record::clone(&job), job.attempt(), receipt);
            job.leave_to_receipt();
            taken
        });
        Ok(taken.collect())
    }

    /// Handles the jobs of each response one after the other.
    pub(super) async fn run_caller(self: Arc<Self>, handler: Arc<JobHandler>, worker: usize) {
        loop {
            let Ok(jobs) = self.take().await else {
                sleep(RETRY_PAUSE).await;
                continue;
            };

            handler.receive(jobs.iter().map(|(record, ..)| record));
            for (record, attempt, receipt) in jobs {
                let result = handler.handle(worker, &record, attempt).await;
                let answer = || match result {
                    Ok(()) => self.client.settle(NAME).ack(receipt),
                    Err(Nack { reason, delay }) => {
                        self.client.settle(NAME).nack(receipt, reason, delay)
                    }
                };
                while answer().await.is_err() {
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}
