//! The kinds of workers, with default settings.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, Group, GroupRecord, LoanReceipt, Record};
use quorate_protocol::{HoldMode, RemoteWorker, Text};
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::month::jobs::{JobHandler, Nack};
use crate::month::queue::QueueShape;

/// The name of the topic and of the group.
pub(super) const NAME: &str = "jobs";
/// The defaults of `max` and `hold_ms` in `take`.
pub(super) const TAKEN_MAX: usize = 10;
const HOLD: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The default session timeout, which is also the lease time of a WebSocket's worker.
const SESSION: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WorkerKind {
    /// A member that calls a handler for each job.
    Handlers,
    /// A member that asks for batches, as the gateway does for an event stream.
    Batches,
    /// A caller of `take`.
    Take,
    /// A WebSocket's worker together with its gateway.
    Socket,
}

impl WorkerKind {
    /// How long the jobs of a killed worker stay reserved for it, at most.
    pub(super) fn release_time(self) -> Duration {
        match self {
            Self::Handlers | Self::Batches => SESSION,
            Self::Take => HOLD,
            Self::Socket => 2 * SESSION,
        }
    }
}

fn remote_worker() -> RemoteWorker {
    RemoteWorker {
        name: Text::default(),
        address: Text::default(),
    }
}

async fn handle(handler: &JobHandler, worker: usize, job: GroupRecord) {
    match handler.handle(worker, &job, job.attempt()).await {
        Ok(()) => job.ack(),
        Err(nack) => job.nack_because(nack.reason, nack.delay),
    }
}

/// Runs a worker of any kind but `Take`. Only one with handlers has several slots.
pub(super) async fn run_member(
    client: Client,
    handler: Arc<JobHandler>,
    worker: usize,
    shape: QueueShape,
) {
    let mut joining = client.group(NAME).topics([NAME]);
    if shape.worker == WorkerKind::Socket {
        joining = joining.in_flight_max(1).forwarding().stores_leases(true);
    }
    let mut group = loop {
        match joining.clone().await {
            Ok(group) => break group,
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    };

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
        let jobs = match shape.worker {
            WorkerKind::Batches => group.next_batch(TAKEN_MAX).await.unwrap(),
            _ => next_with_lease(&mut group).await,
        };

        handler.receive(jobs.iter().map(|job| &**job));
        for job in jobs {
            handle(&handler, worker, job).await;
        }
    }
}

async fn next_with_lease(group: &mut Group) -> Vec<GroupRecord> {
    let job = group.next().await.unwrap().unwrap();
    let storing = group.store_leases(vec![job], HoldMode::KEEP, SESSION, &remote_worker());

    let leased = storing.await.unwrap();
    leased.into_iter().map(|(job, _)| job).collect()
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
        let records = group.next_batch(TAKEN_MAX).await.unwrap();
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
