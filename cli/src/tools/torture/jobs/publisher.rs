//! Publishes the jobs, and remembers when each was acknowledged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{Message, Producer, Receipt};
use quorate_checker::RecordId;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::failure::Failure;
use crate::tools::torture::call_log::ClientCalls;
use crate::tools::torture::jobs::job::TestJob;
use crate::tools::torture::producers::QUIC_PUBLISHER;
use crate::tools::torture::topic::{TestTopic, retry};

/// The times of the jobs, in turn. The longest one needs an extension of its lease.
const JOB_MS: [u64; 10] = [0, 0, 20, 0, 100, 0, 0, 400, 0, 2_500];

#[derive(Clone, Debug)]
pub(super) struct JobPublisher {
    producer: Producer,
    partitions: u32,
    calls: ClientCalls,
    receipt_times: Arc<Mutex<BTreeMap<RecordId, Duration>>>,
}

impl JobPublisher {
    pub(super) async fn open(topic: &TestTopic) -> Result<Self, Failure> {
        Ok(Self {
            producer: retry(topic.client.producer(&topic.name)).await?,
            partitions: topic.partitions,
            calls: topic.calls.register(QUIC_PUBLISHER),
            receipt_times: Arc::default(),
        })
    }

    pub(super) async fn publish(&self, partition: u32, job: &TestJob) -> Result<Receipt, Failure> {
        let value = serde_json::to_vec(job)
            .map_err(|error| Failure::local(format!("cannot encode a job: {error}")))?;
        let message = Message::new(value).partition(partition);
        Ok(self.producer.send(message).await?.await?)
    }

    /// Publishes a job in each `interval`, until it is stopped.
    pub(super) async fn run(
        self,
        interval: Duration,
        stop: watch::Receiver<bool>,
    ) -> Result<(), Failure> {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let jobs = (0..self.partitions).cycle().zip(JOB_MS.into_iter().cycle());
        for (partition, ms) in jobs.take_while(|_| !*stop.borrow()) {
            ticks.tick().await;
            let began = self.calls.now();
            let job = TestJob {
                ms,
                while_exists: None,
            };

            match self.publish(partition, &job).await {
                Ok(receipt) => {
                    let job = receipt.offset.map(|offset| (partition, offset.get()));
                    self.receipt_times
                        .lock()
                        .extend(job.map(|job| (job, self.calls.now())));
                }
                Err(failure) => self.calls.note_timeout(failure.message()),
            }
            self.calls.note_wait_since(began);
        }
        Ok(())
    }

    /// When `run` got the receipt of each job.
    pub(super) fn receipt_times(&self) -> BTreeMap<RecordId, Duration> {
        self.receipt_times.lock().clone()
    }
}
