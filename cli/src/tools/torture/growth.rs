//! A topic that gets more partitions between the faults of a round, while a producer fills it.
//!
//! At the end, a subscription and a group in each order must get the messages of every key in
//! their order. The producer repeats message ids, and the topic must have each once.

use std::time::Duration;

use quorate::{Client, End, ErrorCode, Message, MessageId, Record, Start};
use quorate_checker::KeyOrderChecker;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::failure::{Exit, Failure};
use crate::tools::torture::topic::{FAULT_TIMEOUT, TestTopic, delete, is_temporary, retry};

/// Many, because in key order each job of a key waits for the commit of the one before.
const KEYS: u64 = 256;
/// Multiples of the count before, and others.
const COUNTS: [u32; 4] = [2, 3, 6, 7];
const BATCH: usize = 1_000;
/// The messages that are sent at once, and the pause after them.
const TURN: u64 = 16;
const TURN_PAUSE: Duration = Duration::from_millis(100);
/// How long the next fault waits for the change. It often meets one that is incomplete.
const REQUEST_TIME_MAX: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct GrowingTopic {
    client: Client,
    name: String,
    changes: usize,
    /// Returns the number of distinct messages.
    publisher: JoinHandle<Result<u64, Failure>>,
    /// Dropping it ends the publisher.
    running: watch::Sender<()>,
}

impl GrowingTopic {
    pub(super) async fn create(topic: &TestTopic, brokers: u16) -> Result<Self, Failure> {
        let (client, name) = (topic.client.clone(), format!("{}-growing", topic.name));
        let create = client.admin().create_topic(&name).if_not_exists();
        retry(create.partitions(1).replicas(brokers.into())).await?;

        let (running, stop) = watch::channel(());
        Ok(Self {
            publisher: tokio::spawn(publish(client.clone(), name.clone(), stop)),
            client,
            name,
            changes: 0,
            running,
        })
    }

    /// Asks for the next number of partitions. A fault or the last change may prevent that.
    pub(super) async fn grow(&mut self) {
        let Some(count) = COUNTS.get(self.changes) else {
            return;
        };
        self.changes += 1;
        let request = self
            .client
            .admin()
            .alter_topic(&self.name)
            .partitions(*count);
        // The check of all groups would take most of the time.
        if let Ok(Err(error)) = timeout(REQUEST_TIME_MAX, request.force()).await {
            tracing::debug!(%error, "the topic stays as it is in this turn");
        }
    }

    /// Checks the topic, and deletes it.
    pub(super) async fn finish(self) -> Result<(), Failure> {
        drop(self.running);
        let published = self.publisher.await;
        let total = published.map_err(|error| violation(&self.name, &error.to_string()))??;

        let (client, name) = (&self.client, self.name.as_str());
        Box::pin(read(client, name, total)).await?;
        for order in ["partition", "key"] {
            Box::pin(handle(client, name, order, total)).await?;
        }
        delete(client, name).await
    }
}

fn violation(topic: &str, what: &str) -> Failure {
    let message = format!("after {topic} got more partitions, {what}");
    Failure::new(ErrorCode::INTERNAL, Exit::Failed, message)
}

fn message(number: u64) -> Message {
    let message = Message::new((number / KEYS).to_string());
    let message = message.key((number % KEYS).to_string());
    message.id(MessageId::new(number.into()))
}

async fn publish(client: Client, topic: String, stop: watch::Receiver<()>) -> Result<u64, Failure> {
    let producer = retry(client.producer(&topic).delivery_timeout(FAULT_TIMEOUT * 5)).await?;
    let mut next = 0;
    while stop.has_changed().is_ok() {
        for number in (next..next + TURN).chain([next / 2]) {
            producer.send(message(number)).await?.detach();
        }
        next += TURN;
        sleep(TURN_PAUSE).await;
    }
    producer.close().await?;
    Ok(next)
}

/// The key of a record, and its number within that key.
fn numbered(record: &Record) -> Result<(&[u8], u64), Failure> {
    let number = record.text().and_then(|text| text.parse().ok());
    let numbered = record.key.as_deref().zip(number);
    numbered.ok_or_else(|| violation(&record.topic, "it has a foreign record"))
}

fn verdict(checker: &KeyOrderChecker, topic: &str) -> Result<(), Failure> {
    checker
        .violation()
        .map_or(Ok(()), |what| Err(violation(topic, what)))
}

/// The limit is for each call, because the other clients keep the disks busy.
async fn in_time<T>(
    next: impl Future<Output = T>,
    checker: &KeyOrderChecker,
    topic: &str,
) -> Result<T, Failure> {
    timeout(FAULT_TIMEOUT, next).await.map_err(|_| {
        let done = checker.done();
        violation(
            topic,
            &format!("a reader has stopped after {done} messages"),
        )
    })
}

async fn read(client: &Client, topic: &str, total: u64) -> Result<(), Failure> {
    let subscribe = client.subscribe(topic).from(Start::Earliest);
    let mut subscription = retry(subscribe.until(End::Tail)).await?;
    let mut checker = KeyOrderChecker::default();
    while let Some(record) = in_time(subscription.next(), &checker, topic).await? {
        let record = record?;
        let (key, number) = numbered(&record)?;
        checker.read(key, number);
    }
    verdict(&checker, topic)?;
    match checker.done() {
        done if done == total => Ok(()),
        done => Err(violation(
            topic,
            &format!("it has {done} of {total} messages"),
        )),
    }
}

async fn handle(client: &Client, topic: &str, order: &str, total: u64) -> Result<(), Failure> {
    let name = format!("{topic}-{order}");
    let joining = client.group(&name).topics([topic]);
    let mut group = retry(joining.set("group.order", order)).await?;
    let mut checker = KeyOrderChecker::default();
    while checker.done() < total {
        let jobs = match in_time(group.next_batch(BATCH), &checker, topic).await? {
            Ok(jobs) if jobs.is_empty() => return Err(violation(topic, "a member has ended")),
            Err(error) if is_temporary(&error) => continue,
            jobs => jobs?,
        };
        for job in jobs {
            let (key, number) = numbered(&job)?;
            checker.begun(key, number);
            checker.finished(key, number);
            job.ack();
        }
        verdict(&checker, topic)?;
    }
    group.leave().await;
    Ok(client.admin().delete_group(&name).await?)
}
