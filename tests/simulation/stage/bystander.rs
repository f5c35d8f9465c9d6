//! A client with a topic of its own, which publishes twice a second and subscribes. Whatever the
//! applications do must not break a guarantee for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate::{Client, Message, Start};
use quorate_tests::{History, ObservedRecord, check, read_all};
use tokio::time::sleep;

use crate::trace;
use crate::workload::PAUSE;

pub(super) const TOPIC: &str = "bystander";
const SUBSCRIBER: &str = "subscriber";

#[derive(Default)]
pub(super) struct Bystander {
    history: History,
    is_stopping: AtomicBool,
    has_stopped: AtomicBool,
    /// Why the subscription has ended.
    failure: Mutex<Option<String>>,
}

/// The records of the topic, and the offset after them.
pub(super) struct StoredLog {
    records: Vec<ObservedRecord>,
    end: u64,
}

impl Bystander {
    pub(super) async fn run(self: Arc<Self>, client: Client) {
        let subscribing = async {
            let failure = match self.subscribe(&client).await {
                Ok(()) => "I7 the bystander's subscription has ended".to_owned(),
                Err(error) => format!("I7 the bystander's subscription fails: {error}"),
            };
            *self.failure.lock() = Some(failure);
        };
        tokio::join!(self.publish(&client), subscribing);
    }

    async fn publish(&self, client: &Client) {
        for number in 0.. {
            let is_last = self.is_stopping.load(Ordering::Relaxed);
            let key = number.to_string();
            self.history.invoke_text(0, number, &key);
            let answer = client.publish(TOPIC, Message::new(key.clone())).await;
            self.history.answer(&key, &answer);

            match answer {
                Ok(_) if is_last => break,
                Ok(_) => {}
                Err(error) => trace::log(TOPIC, &format!("{key}: {error}")),
            }
            sleep(PAUSE).await;
        }
        self.has_stopped.store(true, Ordering::Relaxed);
    }

    async fn subscribe(&self, client: &Client) -> quorate::Result<()> {
        self.history.wants_everything(SUBSCRIBER);
        let mut subscription = loop {
            match client.subscribe(TOPIC).from(Start::Earliest).await {
                Ok(subscription) => break subscription,
                Err(error) => trace::log(TOPIC, &format!("cannot subscribe: {error}")),
            }
            sleep(PAUSE).await;
        };

        while let Some(record) = subscription.next().await {
            self.history.deliver(SUBSCRIBER, &record?);
        }
        Ok(())
    }

    /// The bystander stops when a message that it publishes from now on has its receipt.
    pub(super) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.has_stopped.load(Ordering::Relaxed)
    }

    pub(super) fn has_received(&self, log: &StoredLog) -> bool {
        self.history.delivered(SUBSCRIBER) >= log.records.len()
    }

    pub(super) fn violations(&self, log: &StoredLog) -> Vec<String> {
        let kept = BTreeMap::from([(0, (0, log.end))]);
        let verdict = check(&self.history, &log.records, &kept);
        let failure = self.failure.lock().clone();
        failure.into_iter().chain(verdict.violations).collect()
    }
}

pub(super) async fn read_log(client: &Client) -> quorate::Result<StoredLog> {
    Ok(StoredLog {
        end: client.read(TOPIC).partition(0).last(1).await?.tail.get(),
        records: read_all(client, TOPIC, 0).await?,
    })
}
