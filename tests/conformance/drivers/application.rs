//! The commands of ../applications.md over one client. The simulator uses this file too.

#[path = "application_fields.rs"]
mod fields;
#[path = "application_member.rs"]
mod member;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::{
    Client, End, OpenSpool, Producer, Record, Requester, Spool, Start, Subscription,
    TopicsSubscription,
};
use tokio::sync::mpsc;
use tokio::time::timeout;

pub(crate) use self::fields::Failure;
use self::fields::{Result, message, messages, milliseconds, record_field, records_line, stored};
use self::member::{Answer, Member};

/// How long closing the client waits for receipts.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(20);
/// The records of one `next`.
const NEXT_MAX: usize = 64;

/// Begins to open the spool with this directory and topic.
pub(crate) type SpoolOpener = Box<dyn Fn(&Client, &str, &str) -> OpenSpool + Send + Sync>;

/// How the program is to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Close,
    Return,
    Exit,
}

/// The fields are dropped in this order, as the variables of a program are.
pub(crate) struct Application {
    member: Option<Member>,
    subscription: Option<AnySubscription>,
    /// By the topic of their replies.
    requesters: BTreeMap<String, Requester>,
    spool: Option<Spool>,
    pub(crate) producer: Option<Producer>,
    client: Client,
    open_spool: SpoolOpener,
}

enum AnySubscription {
    Topic(Box<Subscription>),
    Topics(Box<TopicsSubscription>),
}

impl Application {
    pub(crate) fn new(client: Client, open_spool: SpoolOpener) -> Self {
        Self {
            member: None,
            subscription: None,
            requesters: BTreeMap::new(),
            spool: None,
            producer: None,
            client,
            open_spool,
        }
    }

    /// Prints `ok`, and then a line for each command up to `end`.
    pub(crate) async fn obey(
        &mut self,
        mut commands: mpsc::Receiver<String>,
        print: impl Fn(String),
    ) -> Ending {
        print("ok".to_owned());
        while let Some(command) = commands.recv().await {
            let words: Vec<_> = command.split('\t').collect();
            let result = match *words {
                ["end", "close"] => break,
                ["end", "return"] => return Ending::Return,
                ["end", "exit"] => return Ending::Exit,
                _ => Box::pin(self.execute(&words)).await,
            };
            print(result.unwrap_or_else(|failure| failure.to_string()));
        }
        Ending::Close
    }

    /// Closes everything, also after a failure. Returns whether every call has succeeded.
    pub(crate) async fn close(mut self) -> bool {
        let mut failures = Vec::new();
        if let Some(member) = self.member.take() {
            failures.extend(Box::pin(member.close()).await);
        }
        self.subscription = None;
        self.requesters.clear();
        if let Some(spool) = &self.spool {
            failures.extend(spool.close().await.err().map(Failure::from));
        }
        let closed = self.client.close(CLOSE_TIME_MAX).await;
        failures.extend(closed.err().map(Failure::from));

        for failure in &failures {
            tracing::error!(%failure, "could not close the application");
        }
        failures.is_empty()
    }

    async fn execute(&mut self, words: &[&str]) -> Result<String> {
        match *words {
            ["producer", topic, name] => self.open_producer(topic, name).await?,
            ["publish", text] => {
                let producer = opened(&mut self.producer, "producer")?;
                return Ok(stored(&producer.send(message(text)?).await?.await?));
            }
            ["atomic", ref texts @ ..] => {
                let producer = opened(&mut self.producer, "producer")?;
                let receipts = producer.publish_atomic(messages(texts)?).await?;
                return Ok(stored(receipts.first().ok_or("the batch has no receipt")?));
            }
            ["send", ref texts @ ..] => {
                let producer = opened(&mut self.producer, "producer")?;
                for message in messages(texts)? {
                    producer.send(message).await?.detach();
                }
            }
            ["spool", directory, topic] => {
                if let Some(earlier) = self.spool.take() {
                    earlier.close().await?;
                }
                self.spool = Some((self.open_spool)(&self.client, directory, topic).await?);
            }
            ["append", ref texts @ ..] => {
                let spool = opened(&mut self.spool, "spool")?;
                spool.send_all(messages(texts)?).await?;
            }
            ["drain", wait] => {
                let spool = opened(&mut self.spool, "spool")?;
                spool.drain(milliseconds(wait)?).await?;
            }
            ["request", topic, replies, wait, text] => {
                let request = self
                    .requester(replies)
                    .await?
                    .request(topic, message(text)?);
                let reply = request.timeout(milliseconds(wait)?).await?;
                let value = String::from_utf8_lossy(reply.value_bytes());
                return Ok(format!("reply\t{value}"));
            }
            ["subscribe", topics, until] => self.subscribe(topics, until).await?,
            ["next", wait] => {
                let subscription = opened(&mut self.subscription, "subscription")?;
                return subscription.next(milliseconds(wait)?).await;
            }
            ["table", topic] => {
                return Ok(unanswerable(&self.client.table(topic).await?.records()));
            }
            ["join", group, topic, style, ref settings @ ..] => {
                if self.member.is_some() {
                    return Err("the application is a member already".into());
                }
                let joining = Member::join(self.client.clone(), group, topic, style, settings);
                self.member = Some(joining.await?);
            }
            ["take", wait] => return self.member()?.take(milliseconds(wait)?).await,
            ["ack", handle] => self.member()?.answer(handle, Answer::Ack).await?,
            ["nack", handle] => self.member()?.answer(handle, Answer::Nack).await?,
            ["reject", handle] => self.member()?.answer(handle, Answer::Reject).await?,
            ["commit"] => self.member()?.commit().await?,
            _ => return Err(Failure::Own(format!("unknown command {words:?}"))),
        }
        Ok("ok".to_owned())
    }

    fn member(&mut self) -> Result<&mut Member> {
        opened(&mut self.member, "group")
    }

    async fn open_producer(&mut self, topic: &str, name: &str) -> Result<()> {
        self.producer = None;

        let mut opening = self.client.producer(topic);
        if !name.is_empty() {
            opening = opening.name(name);
        }
        self.producer = Some(opening.await?);
        Ok(())
    }

    async fn requester(&mut self, replies: &str) -> Result<Requester> {
        if let Some(requester) = self.requesters.get(replies) {
            return Ok(requester.clone());
        }

        let requester = self.client.requester(replies).await?;
        self.requesters
            .insert(replies.to_owned(), requester.clone());
        Ok(requester)
    }

    async fn subscribe(&mut self, topics: &str, until: &str) -> Result<()> {
        let ends_at_tail = match until {
            "tail" => true,
            "" => false,
            _ => return Err("a subscription ends at `tail`, or never".into()),
        };
        self.subscription = None;

        self.subscription = Some(if topics.contains(',') {
            let opening = self.client.subscribe_topics(topics.split(','));
            let mut opening = opening.from(Start::Earliest);
            if ends_at_tail {
                opening = opening.until(End::Tail);
            }
            AnySubscription::Topics(Box::new(opening.await?))
        } else {
            let mut opening = self.client.subscribe(topics).from(Start::Earliest);
            if ends_at_tail {
                opening = opening.until(End::Tail);
            }
            AnySubscription::Topic(Box::new(opening.await?))
        });
        Ok(())
    }
}

impl AnySubscription {
    async fn next(&mut self, wait: Duration) -> Result<String> {
        let batch = match self {
            Self::Topic(subscription) => timeout(wait, subscription.next_batch(NEXT_MAX)).await,
            Self::Topics(subscription) => timeout(wait, subscription.next_batch(NEXT_MAX)).await,
        };
        match batch {
            Err(_elapsed) => Ok(unanswerable(&[])),
            Ok(Ok(records)) if records.is_empty() => Ok("end".to_owned()),
            Ok(Ok(records)) => Ok(unanswerable(&records)),
            Ok(Err(error)) if error.gap().is_some() => Ok("gap".to_owned()),
            Ok(Err(error)) => Err(error.into()),
        }
    }
}

fn opened<'a, T>(object: &'a mut Option<T>, name: &str) -> Result<&'a mut T> {
    let missing = || Failure::Own(format!("the application has no {name}"));
    object.as_mut().ok_or_else(missing)
}

/// The line of records that have neither a handle nor an attempt.
fn unanswerable(records: &[Record]) -> String {
    records_line(records.iter().map(|record| record_field("", record, "")))
}
