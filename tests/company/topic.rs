//! A topic whose publishes are recorded, and compared with its log at the end.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use quorate::{Client, Message, MessageId, Producer, Receipt};
use quorate_tests::{Answer, Attempt, Content, History, check, read_topic};

use crate::tally::Tally;

/// The only topic that gets more than the disks take, and so may refuse messages.
pub(crate) const IMPORT: &str = "import";
/// The value of an ordinary message.
pub(crate) const SMALL_BYTES: usize = 100;

pub(crate) struct Topic {
    pub(crate) name: &'static str,
    pub(crate) partitions: u32,
    pub(crate) history: History,
    pub(crate) tally: Tally,
    producers: AtomicU32,
}

impl Topic {
    pub(crate) fn new(name: &'static str, partitions: u32, tally: Tally) -> Self {
        Self {
            name,
            partitions,
            history: History::new(),
            tally,
            producers: AtomicU32::new(0),
        }
    }

    /// A number that no other producer of this topic has.
    pub(crate) fn add_producer(&self) -> u32 {
        self.producers.fetch_add(1, Ordering::Relaxed)
    }

    /// Records the final outcome of a message.
    pub(crate) fn settle(&self, key: &str, answer: Answer) {
        self.history.settle(key, answer);
        self.tally.count(answer);
        let outcome = match answer {
            Answer::Unknown => "has an unknown outcome",
            Answer::NotApplied if self.name != IMPORT => "failed",
            _ => return,
        };
        self.tally
            .fail(format!("a publish to {} {outcome}", self.name));
    }

    pub(crate) async fn check(&self, client: &Client) {
        let reading = || read_topic(client, self.name);
        let (log, kept) = self.tally.repeat("reading the log", reading).await;
        // A step that was cancelled with open publishes is a finding already.
        self.history.abandon();
        let verdict = check(&self.history, &log, &kept);
        let text = format!("{}: {verdict}", self.name);
        if verdict.holds() {
            self.tally.note(text);
        } else {
            self.tally.fail(text);
        }
    }
}

/// A producer whose messages have keys and ids.
pub(crate) struct Publisher {
    producer: Producer,
    topic: Arc<Topic>,
    number: u32,
    sent: u32,
    /// How many partitions it uses in turn.
    spread: u32,
}

impl Publisher {
    pub(crate) async fn open(client: &Client, topic: &Arc<Topic>, spread: u32) -> Self {
        let opening = || client.producer(topic.name).into_future();
        Self {
            producer: topic.tally.repeat("opening a producer", opening).await,
            topic: Arc::clone(topic),
            number: topic.add_producer(),
            sent: 0,
            spread,
        }
    }

    /// Waits until the producer accepts a message. The returned future records its outcome, and
    /// says whether that is a receipt.
    pub(crate) async fn send(&mut self, bytes: usize) -> impl Future<Output = bool> + use<> {
        let key = format!("{}-{}.", self.number, self.sent);
        let mut value = key.repeat(bytes.div_ceil(key.len()));
        value.truncate(bytes);
        let partition = (self.number + self.sent % self.spread) % self.topic.partitions;
        let attempt = Attempt {
            producer: self.number,
            partition,
            number: self.sent.into(),
            content: Content::of(value.as_bytes()),
            answers: Vec::new(),
        };
        self.sent += 1;
        let message = Message::new(value)
            .key(key.clone())
            .id(MessageId::hash(&key));
        let accepted = self.producer.send(message.partition(partition)).await;
        // Not earlier: a cancelled `send` has sent nothing.
        self.topic.history.invoke(&key, attempt);
        let topic = Arc::clone(&self.topic);
        async move {
            let result: quorate::Result<Receipt> = async { accepted?.await }.await;
            topic.settle(&key, Answer::from(&result));
            if let Err(error) = &result {
                topic.tally.error(topic.name, error);
            }
            result.is_ok()
        }
    }

    /// Sends messages together, and says whether all got receipts.
    pub(crate) async fn publish(&mut self, count: u32, bytes: usize) -> bool {
        let mut outcomes = Vec::new();
        for _ in 0..count {
            outcomes.push(self.send(bytes).await);
        }
        let mut all = true;
        for outcome in outcomes {
            all &= outcome.await;
        }
        all
    }
}
