//! Producers that publish and record every outcome until the test stops them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, Delivery, Message, MessageId, Producer};
use quorate_checker::{Attempt, Content, History};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The maximum number of messages per producer without a receipt.
const IN_FLIGHT_MAX: usize = 64;
/// One in this many messages has the largest allowed size.
const LARGE_ONE_IN: u64 = 97;
const LARGE_BYTES: usize = 1 << 20;
/// A paced producer sends this many messages between two pauses: at most 320 a second.
const BURST: u64 = 8;
const BURST_PAUSE: Duration = Duration::from_millis(25);

/// How fast the producers send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Speed {
    /// As fast as receipts come, so that a kill always interrupts writes.
    Full,
    /// For a test that waits for elections or moves, where a faster broker would only get more data
    /// to copy and to check.
    Paced,
}

/// The load.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The topic.
    pub topic: String,
    /// The number of partitions of the topic.
    pub partitions: u32,
    /// The number of producers; every second one sets message ids.
    pub producers: u32,
    /// Whether some messages have the largest allowed size.
    pub large: bool,
}

/// A running load.
#[derive(Debug)]
pub struct Load {
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Load {
    /// Opens the producers and starts them, at full speed.
    pub async fn start(client: &Client, plan: &Plan, history: &Arc<History>) -> Self {
        Self::start_at(Speed::Full, client, plan, history).await
    }

    pub(crate) async fn start_at(
        speed: Speed,
        client: &Client,
        plan: &Plan,
        history: &Arc<History>,
    ) -> Self {
        let stop = watch::Sender::new(false);
        let mut tasks = JoinSet::new();
        for number in 0..plan.producers {
            let source = Source {
                producer: client.producer(&plan.topic).await.unwrap(),
                number,
                plan: plan.clone(),
                history: Arc::clone(history),
            };
            tasks.spawn(source.run(speed, stop.subscribe()));
        }
        Self { stop, tasks }
    }

    /// Stops publishing and waits for all outstanding receipts.
    pub async fn finish(mut self) {
        self.stop.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("the producer does not panic");
        }
    }
}

/// One producer, which is never replaced during the test.
struct Source {
    producer: Producer,
    number: u32,
    plan: Plan,
    history: Arc<History>,
}

impl Source {
    async fn run(self, speed: Speed, stop: watch::Receiver<bool>) {
        let mut waiting: VecDeque<(String, Delivery)> = VecDeque::new();
        let mut sent = 0;
        while !*stop.borrow() {
            let accepted = self.send(sent).await;
            waiting.push_back(accepted);
            sent += 1;
            if speed == Speed::Paced && sent.is_multiple_of(BURST) {
                tokio::time::sleep(BURST_PAUSE).await;
            }
            if waiting.len() >= IN_FLIGHT_MAX {
                self.answered(waiting.pop_front()).await;
            }
        }
        while let Some(oldest) = waiting.pop_front() {
            self.answered(Some(oldest)).await;
        }
    }

    async fn send(&self, number: u64) -> (String, Delivery) {
        let key = format!("{}-{number}", self.number);
        let value = self.value(number);
        let partition = u32::try_from(number / 3 % u64::from(self.plan.partitions)).unwrap();
        let attempt = Attempt {
            producer: self.number,
            partition,
            number,
            content: Content::of(&value),
            answers: Vec::new(),
        };
        let mut message = Message::new(value).key(key.clone()).partition(partition);
        if self.number % 2 == 1 {
            message = message.id(MessageId::hash(&key));
        }
        self.history.invoke(&key, attempt);
        let delivery = self.producer.send(message).await;
        (key, delivery.expect("the message is accepted"))
    }

    async fn answered(&self, delivery: Option<(String, Delivery)>) {
        if let Some((key, delivery)) = delivery {
            self.history.answer(&key, &delivery.await);
        }
    }

    /// A value of 0 bytes up to the largest size. Values of the same length differ.
    fn value(&self, number: u64) -> Vec<u8> {
        let large = self.plan.large && number % LARGE_ONE_IN == LARGE_ONE_IN - 1;
        let length = match (large, number % 4) {
            (true, _) => LARGE_BYTES,
            (false, 0) => 0,
            (false, 1) => 100,
            (false, 2) => 1000,
            (false, _) => 10_000,
        };
        let seed = number.wrapping_mul(31).wrapping_add(u64::from(self.number));
        let mut value = seed.to_le_bytes().repeat(length.div_ceil(8));
        value.truncate(length);
        value
    }
}
