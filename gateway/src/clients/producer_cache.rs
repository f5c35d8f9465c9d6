//! Keeps producers open, by principal, topic and ack level, so that the messages of many requests
//! share batches.
//!
//! Publishing over HTTP never creates a topic, even if the cluster creates topics for native
//! clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate::{
    AckLevel, Compression, Delivery, Error, ErrorCode, Message, Outcome, Producer, Receipt,
};
use quorate_protocol::{Access, Permission};

use crate::clients::caller_clients::CallerClients;
use crate::clients::producer_owners::{ProducerChoice, ProducerOwners};
use crate::clock::GatewayClock;
use crate::host::{Caller, Host};

/// Largest number of topics with open producers, counted for each principal; beyond it, the least
/// recently used ones are closed.
const TOPICS_MAX: usize = 1_000;

/// A principal and a topic. Without a principal, the producer that callers share.
type ProducerKey = (Option<String>, String);

/// How the messages of one request are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Batching {
    /// Each message has its own outcome.
    Independent,
    /// Like `Independent`, but none is sent unless the topic allows all, and flushes before it
    /// acknowledges.
    Checked,
    /// In one batch, so all messages have the same outcome.
    Atomic {
        /// Its ids occur in no other batch, so the first one may choose the partition.
        is_repeated_whole: bool,
    },
}

/// The open producers.
#[derive(Debug)]
pub(crate) struct ProducerCache {
    clients: Arc<CallerClients>,
    host: Arc<dyn Host>,
    clock: GatewayClock,
    owners: Mutex<ProducerOwners>,
    open: Mutex<OpenProducers>,
}

#[derive(Debug, Default)]
struct OpenProducers {
    topics: BTreeMap<ProducerKey, TopicProducers>,
    /// Counts uses; orders topics by their last use.
    uses: u64,
}

#[derive(Debug, Default)]
struct TopicProducers {
    producers: Vec<(Option<AckLevel>, Producer)>,
    used: u64,
}

impl ProducerCache {
    pub(crate) fn new(
        clients: Arc<CallerClients>,
        host: Arc<dyn Host>,
        clock: GatewayClock,
    ) -> Self {
        Self {
            clients,
            host,
            clock,
            owners: Mutex::default(),
            open: Mutex::default(),
        }
    }

    /// Publishes messages in order and waits for all receipts. `ack`: `None` takes the topic's
    /// level. If the future is dropped before it has set `is_accepted`, no message is published.
    ///
    /// # Errors
    /// The topic cannot be published to; no message was published.
    pub(crate) async fn publish(
        &self,
        caller: &Caller,
        topic: &str,
        ack: Option<AckLevel>,
        messages: &[Message],
        batching: Batching,
        is_accepted: &AtomicBool,
    ) -> Result<Vec<Result<Receipt, Error>>, Error> {
        let key = &self.key(caller, topic);
        let producer = match self.find(key, ack) {
            None => self.open(key, ack).await?,
            Some(producer) => {
                let results = send(&producer, messages, batching, is_accepted).await;
                if !results.iter().any(was_outdated) {
                    return Ok(results);
                }
                // The topic may have been deleted in the meantime, and perhaps created again.
                self.open.lock().topics.remove(key);
                return match self.open(key, ack).await {
                    Ok(producer) => {
                        Ok(resend(&producer, messages, batching, is_accepted, results).await)
                    }
                    Err(error) if results.iter().all(was_outdated) => Err(error),
                    // Some messages may be stored, and the others have their own errors.
                    Err(_) => Ok(results),
                };
            }
        };
        Ok(send(&producer, messages, batching, is_accepted).await)
    }

    /// Runs the checks of [`Batching::Checked`], and sends nothing.
    pub(crate) async fn check(
        &self,
        caller: &Caller,
        topic: &str,
        ack: Option<AckLevel>,
        messages: &[Message],
    ) -> Result<(), Error> {
        let key = &self.key(caller, topic);
        if let Some(producer) = self.find(key, ack) {
            match producer.check_durable(messages).await {
                Err(error) if is_outdated(&error) => {
                    self.open.lock().topics.remove(key);
                }
                checked => return checked,
            }
        }
        self.open(key, ack).await?.check_durable(messages).await
    }

    /// Accepts one message, which fixes its order. The returned delivery resolves to the receipt.
    ///
    /// # Errors
    /// The topic cannot be published to, or it does not allow this message.
    pub(crate) async fn accept(
        &self,
        caller: &Caller,
        topic: &str,
        ack: Option<AckLevel>,
        message: Message,
    ) -> Result<Delivery, Error> {
        let key = &self.key(caller, topic);
        if let Some(producer) = self.find(key, ack) {
            match producer.send(message.clone()).await {
                Err(error) if is_outdated(&error) => {
                    self.open.lock().topics.remove(key);
                }
                accepted => return accepted,
            }
        }
        self.open(key, ack).await?.send(message).await
    }

    /// The producer for a caller. No broker learns the caller of a shared one, so only an
    /// authorized caller gets that.
    fn key(&self, caller: &Caller, topic: &str) -> ProducerKey {
        let now = self.clock.monotonic();
        let publisher = (caller.principal().to_owned(), topic.to_owned());
        for (principal, topic) in self.owners.lock().sweep(now) {
            self.open.lock().topics.remove(&(Some(principal), topic));
        }
        let choice = self.owners.lock().choose(now, &publisher);
        let access = Access::to(Permission::Publish).on(topic);
        let shares = match choice {
            ProducerChoice::Own => false,
            ProducerChoice::Shared { is_new: true } => {
                self.host.authorize_stream(caller, access).is_ok()
            }
            ProducerChoice::Shared { is_new: false } => self
                .host
                .check(caller, access.permission, access.topic)
                .is_ok(),
        };
        let (principal, topic) = publisher;
        ((!shares).then_some(principal), topic)
    }

    fn find(&self, key: &ProducerKey, ack: Option<AckLevel>) -> Option<Producer> {
        self.open.lock().find(key, ack)
    }

    async fn open(&self, key: &ProducerKey, ack: Option<AckLevel>) -> Result<Producer, Error> {
        let (principal, topic) = key;
        let client = match principal {
            Some(principal) => self.clients.named(principal),
            None => self.clients.unrestricted().clone(),
        };
        let _exists = client.admin().topic(topic).await?;
        let mut builder = client.producer(topic);
        if principal.is_none() {
            // The size of a compressed batch would tell one caller about the messages of another.
            builder = builder.compression(Compression::None);
        }
        if let Some(level) = ack {
            builder = builder.ack(level);
        }
        let producer = builder.await?;

        // If two requests opened a producer at the same time, both use the one that was stored
        // first.
        let mut open = self.open.lock();
        Ok(open.find(key, ack).unwrap_or_else(|| {
            open.keep(key, ack, &producer);
            producer
        }))
    }
}

impl OpenProducers {
    fn find(&mut self, key: &ProducerKey, ack: Option<AckLevel>) -> Option<Producer> {
        let known = self.topics.get_mut(key)?;
        self.uses += 1;
        known.used = self.uses;
        let found = known.producers.iter().find(|(level, _)| *level == ack);
        found
            .map(|(_, producer)| producer.clone())
            .filter(|producer| !producer.is_closed())
    }

    fn keep(&mut self, key: &ProducerKey, ack: Option<AckLevel>, producer: &Producer) {
        if !self.topics.contains_key(key) && self.topics.len() >= TOPICS_MAX {
            let oldest = self.topics.iter().min_by_key(|(_, known)| known.used);
            if let Some(name) = oldest.map(|(name, _)| name.clone()) {
                self.topics.remove(&name);
            }
        }
        self.uses += 1;
        let known = self.topics.entry(key.clone()).or_default();
        known.used = self.uses;
        known.producers.retain(|(level, _)| *level != ack);
        known.producers.push((ack, producer.clone()));
    }
}

/// Error codes of a producer whose topic was deleted, whose state the broker has forgotten, or that
/// was refused under earlier rules.
const OUTDATED: [ErrorCode; 5] = [
    ErrorCode::AUTHORIZATION_FAILED,
    ErrorCode::UNKNOWN_TOPIC,
    ErrorCode::TOPIC_MISMATCH,
    ErrorCode::UNKNOWN_PRODUCER,
    ErrorCode::CLOSED,
];

/// Whether a message was refused only because its producer is outdated; a new producer may succeed.
pub(crate) fn is_outdated(error: &Error) -> bool {
    OUTDATED.contains(&error.code()) && error.outcome() == Outcome::NotApplied
}

fn was_outdated(result: &Result<Receipt, Error>) -> bool {
    result.as_ref().is_err_and(is_outdated)
}

async fn send(
    producer: &Producer,
    messages: &[Message],
    batching: Batching,
    is_accepted: &AtomicBool,
) -> Vec<Result<Receipt, Error>> {
    if batching == Batching::Checked
        && let Err(error) = producer.check_durable(messages).await
    {
        return vec![Err(error); messages.len()];
    }
    let mut accepted: Vec<Result<Delivery, Error>> = Vec::with_capacity(messages.len());
    match batching {
        Batching::Independent | Batching::Checked => {
            for message in messages {
                let delivery = producer.send(message.clone()).await;
                if delivery.is_ok() {
                    is_accepted.store(true, Ordering::Relaxed);
                }
                accepted.push(delivery);
            }
        }
        Batching::Atomic { is_repeated_whole } => {
            match producer
                .send_atomic_as(messages.to_vec(), is_repeated_whole)
                .await
            {
                Ok(deliveries) => {
                    is_accepted.store(true, Ordering::Relaxed);
                    accepted.extend(deliveries.into_iter().map(Ok));
                }
                Err(error) => return vec![Err(error); messages.len()],
            }
        }
    }
    let mut results = Vec::with_capacity(messages.len());
    for delivery in accepted {
        results.push(match delivery {
            Ok(delivery) => delivery.await,
            Err(error) => Err(error),
        });
    }
    results
}

/// Sends the messages again that were refused because the producer was outdated.
async fn resend(
    producer: &Producer,
    messages: &[Message],
    batching: Batching,
    is_accepted: &AtomicBool,
    mut results: Vec<Result<Receipt, Error>>,
) -> Vec<Result<Receipt, Error>> {
    let refused = messages.iter().zip(&results);
    let refused: Vec<_> = refused
        .filter(|(_, result)| was_outdated(result))
        .map(|(message, _)| message.clone())
        .collect();
    let mut resent = send(producer, &refused, batching, is_accepted)
        .await
        .into_iter();
    for result in results.iter_mut().filter(|result| was_outdated(result)) {
        if let Some(new_result) = resent.next() {
            *result = new_result;
        }
    }
    results
}
