//! The two kinds of workers, with default settings.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, Group, LoanReceipt, Record};
use quorate_protocol::{HoldMode, RemoteWorker, Text};
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::month::jobs::JobHandler;

/// The name of the topic and of the group.
pub(super) const NAME: &str = "jobs";
/// The defaults of `max` and `hold_ms` in `take`.
const TAKEN_MAX: usize = 10;
const HOLD: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run_member(
    client: Client,
    handler: Arc<JobHandler>,
    worker: usize,
    slots: usize,
) {
    let mut group = loop {
        match client.group(NAME).topics([NAME]).await {
            Ok(group) => break group,
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    };

    let running = group.for_each(slots, pending(), |job| {
        let handler = Arc::clone(&handler);
        async move {
            match handler.handle(worker, &job, job.attempt()).await {
                Ok(()) => job.ack(),
                Err(why) => job.nack_because(why, None),
            }
        }
    });
    running.await.unwrap();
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
        let worker = RemoteWorker {
            name: Text::default(),
            address: Text::default(),
        };
        let mut group = self.group.lock().await;
        let records = group.next_batch(TAKEN_MAX).await.unwrap();
        let storing = group.store_leases(records, HoldMode::TAKE, HOLD, &worker);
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

            for (record, attempt, receipt) in jobs {
                let result = handler.handle(worker, &record, attempt).await;
                let answer = || match result {
                    Ok(()) => self.client.settle(NAME).ack(receipt),
                    Err(why) => self.client.settle(NAME).nack(receipt, why, None),
                };
                while answer().await.is_err() {
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}
