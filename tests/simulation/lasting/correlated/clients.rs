//! What publishers, readers and the operator do in a history with correlated faults.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::admin::ClusterHealth;
use quorate::{BrokerId, Client, Message, MessageId, PartitionId, Start};
use quorate_tests::Content;
use tokio::time::{sleep, timeout};

use super::setup::{Activity, Fault, Log, Setup};
use crate::lasting::damaged_move::place;
use crate::lasting::findings::Findings;
use crate::lasting::ledger::{Receipts, tick_off};
use crate::lasting::service::{SERVED, SMALL};
use crate::lasting::stage::wait_until_healthy;
use crate::trace;
use crate::workload::PAUSE;
use crate::world::id_of;

pub(super) const TOPIC: &str = "faulty";
/// A topic on the same brokers, whose files are left alone.
pub(super) const OTHER_TOPIC: &str = "other";
/// The index of the broker that a replica moves to.
pub(super) const TARGET: usize = 3;
/// The records from before the fault. They fill five segments, and a part of the sixth.
pub(super) const OLD_RECORDS: u64 = 120;
const OLD_VALUE: usize = 50_000;
/// The records that are published during a permanent fault close a segment.
const NEW_VALUE: usize = 25_000;
const NEW_FILLER: u8 = 0xFF;
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);
/// Limits that remove the first segment, and all but the last ones.
const LONG_RETENTION: u64 = 4_500_000;
const SHORT_RETENTION: u64 = 1 << 20;

/// The byte of which the value of an old record consists, so that it can be found on a disk.
pub(super) const fn filler_of(offset: u64) -> u8 {
    offset as u8 + 1
}

/// The outcome of one attempt, with the reason of a failure.
pub(super) type Attempt<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Clone)]
pub(super) struct User {
    pub(super) client: Client,
    pub(super) setup: Setup,
    pub(super) receipts: Arc<Mutex<Receipts>>,
    /// The number of keys so far. Each record has its own, so that compaction keeps all.
    pub(super) keys: Arc<Mutex<u64>>,
    pub(super) findings: Findings,
}

impl User {
    /// Creates the topics, and stores the old records.
    pub(super) async fn fill(self) -> quorate::Result<()> {
        let admin = self.client.admin();
        wait_until_healthy(&self.client).await?;
        admin.cordon_broker(id_of(TARGET)).await?;
        admin.create_topic(OTHER_TOPIC).replicas(3).await?;
        let topic = admin
            .create_topic(TOPIC)
            .replicas(self.setup.replicas as u32);
        match self.setup.log {
            Log::Whole => topic.await?,
            Log::Trimmed => topic.retention_bytes(LONG_RETENTION).await?,
            Log::Compacted => topic.set("topic.storage", "compacted").await?,
        };
        let brokers = (0..self.setup.replicas).map(id_of).collect();
        place(self.client.clone(), TOPIC.to_owned(), brokers).await?;
        admin.uncordon_broker(id_of(TARGET)).await?;
        for offset in 0..OLD_RECORDS {
            let value = vec![filler_of(offset); OLD_VALUE];
            assert_eq!(self.publish(value, Some(id_at(offset))).await?, offset);
        }
        if self.setup.log == Log::Trimmed {
            while self.start().await? == 0 {
                sleep(PAUSE).await;
            }
            self.retain(0).await?;
        }
        wait_until_healthy(&self.client).await
    }

    async fn publish(&self, value: Vec<u8>, id: Option<MessageId>) -> quorate::Result<u64> {
        *self.keys.lock() += 1;
        let (key, content) = (self.keys.lock().to_string(), Content::of(&value));
        let mut message = Message::new(value).key(key.clone());
        if let Some(id) = id {
            message = message.id(id);
        }
        let offset = self
            .client
            .publish(TOPIC, message)
            .await?
            .offset
            .unwrap()
            .get();
        let earlier = self.receipts.lock().insert((0, offset), (key, content));
        if earlier.is_some() {
            self.findings
                .report(format!("A2 two records have a receipt for offset {offset}"));
        }
        Ok(offset)
    }

    /// Returns the offset of a new record. It has no id, so it needs no older file.
    pub(super) async fn write(self) -> Attempt<u64> {
        Ok(self.publish(vec![NEW_FILLER; SMALL], None).await?)
    }

    pub(super) async fn write_other(self) -> Attempt {
        self.client
            .publish(OTHER_TOPIC, Message::new("other"))
            .await?;
        Ok(())
    }

    /// The first offset that retention has left.
    pub(super) async fn start(&self) -> quorate::Result<u64> {
        let topic = self.client.admin().topic(TOPIC).await?;
        Ok(topic.partitions[0].start_offset.get())
    }

    async fn retain(&self, bytes: u64) -> quorate::Result<()> {
        let altering = self.client.admin().alter_topic(TOPIC);
        altering.retention_bytes(bytes).await.map(drop)
    }

    pub(super) async fn shorten_retention(self) -> Attempt {
        Ok(self.retain(SHORT_RETENTION).await?)
    }

    /// Reads each record with a receipt from an offset on.
    pub(super) async fn read(self, mut from: u64) -> Attempt {
        if self.setup.activities.contains(&Activity::Retention) {
            from = from.max(self.start().await?);
        }
        let mut missing = self.receipts.lock().clone().split_off(&(0, from));
        let mut records = self
            .client
            .read(TOPIC)
            .partition(0)
            .offsets(from..)
            .stream();
        while let Some(record) = records.next().await {
            tick_off(&mut missing, &record?);
        }
        match missing.keys().next() {
            Some((_, first)) => Err(format!("{} are missing, from {first}", missing.len()).into()),
            None => Ok(()),
        }
    }

    /// The brokers of the partition after its move, if it has one.
    fn destination(&self) -> Vec<BrokerId> {
        let mut brokers: Vec<_> = (0..self.setup.replicas).map(id_of).collect();
        if self.setup.activities.contains(&Activity::Move) {
            brokers[0] = id_of(TARGET);
        }
        brokers
    }

    /// Succeeds if the replicas are where they should be, and in sync.
    async fn check_placed(&self) -> Attempt {
        let topic = self.client.admin().topic(TOPIC).await?;
        let (partition, brokers) = (&topic.partitions[0], self.destination());
        if partition.replicas.len() != brokers.len()
            || brokers.iter().any(|id| !partition.in_sync.contains(id))
        {
            return Err(format!("it should be on {brokers:?}: {partition:?}").into());
        }
        Ok(())
    }

    pub(super) async fn check_healthy(self) -> Attempt {
        let status = self.client.admin().cluster_status().await?;
        if status.health != ClusterHealth::Ok || !status.alarms.is_empty() {
            return Err(format!("{:?}, {:?}", status.health, status.alarms).into());
        }
        self.check_placed().await
    }

    /// Succeeds if there is an alarm, or no need for one.
    pub(super) async fn check_reported(self) -> Attempt {
        if self
            .client
            .admin()
            .cluster_status()
            .await?
            .alarms
            .is_empty()
        {
            self.check_placed().await?;
            self.write().await?;
        }
        Ok(())
    }

    /// Publishers and readers go on until their process ends, and the operator until it succeeds.
    pub(super) async fn act(self, activity: Activity) {
        loop {
            let attempt = match activity {
                Activity::Replay => self.replay().await,
                Activity::Publish => self
                    .publish(vec![NEW_FILLER; NEW_VALUE], None)
                    .await
                    .map(drop),
                Activity::Retention => self.retain(SHORT_RETENTION).await,
                Activity::Move => {
                    let admin = self.client.admin();
                    let moving =
                        admin.move_partition(TOPIC, PartitionId::new(0), self.destination());
                    moving.await.map(drop)
                }
            };
            match (attempt, activity) {
                (Err(error), _) => trace::log("user", &format!("{activity:?}: {error}")),
                (Ok(()), Activity::Retention | Activity::Move) => return,
                (Ok(()), Activity::Replay | Activity::Publish) => {}
            }
            sleep(PUBLISH_INTERVAL).await;
        }
    }

    async fn replay(&self) -> quorate::Result<()> {
        let replaying = async {
            let mut subscription = self.client.subscribe(TOPIC).from(Start::Earliest).await?;
            while let Some(record) = subscription.next().await {
                let record = record?;
                let offset = record.offset.get();
                if offset < OLD_RECORDS && record.value_bytes() != [filler_of(offset); OLD_VALUE] {
                    self.findings
                        .report(format!("A2 offset {offset} is served with wrong bytes"));
                }
            }
            Ok(())
        };
        let both = async { tokio::join!(replaying, self.repeat_id()) };
        match timeout(SERVED * 2, both).await {
            Ok((replayed, repeated)) => replayed.and(repeated),
            // A subscription has no end.
            Err(_) => Ok(()),
        }
    }

    /// P8: an old message id is not stored again. A full disk may cut its window short.
    pub(super) async fn repeat_id(&self) -> quorate::Result<()> {
        let message = Message::new("again").key("again").id(id_at(0));
        let receipt = self.client.publish(TOPIC, message).await?;
        if !receipt.duplicate && self.setup.fault != Fault::Full {
            self.findings
                .report("A2 an old message id is stored again".to_owned());
        }
        Ok(())
    }
}

fn id_at(offset: u64) -> MessageId {
    MessageId::new(u128::from(offset) + 1)
}
