//! Producers that run until they are stopped, and record every outcome in the history.

use std::collections::VecDeque;
use std::time::Duration;

use quorate::{Delivery, Message, MessageId, Outcome, Producer, Receipt};
use quorate_checker::{Attempt, Content};
use quorate_protocol::internal::SplitMix;

use crate::failure::Failure;
use crate::input::values::Rate;
use crate::process::clock;
use crate::tools::torture::arguments::Arguments;
use crate::tools::torture::call_log::ClientCalls;
use crate::tools::torture::topic::{TestTopic, retry};

/// The kind of client.
pub(super) const QUIC_PUBLISHER: &str = "quic_publisher";
/// The number of producers.
pub(super) const PRODUCERS: u32 = 4;
/// The most unacknowledged messages per producer.
const IN_FLIGHT_MAX: usize = 64;
/// The delivery timeout of one producer is so short that outcomes become unknown; it sends these
/// messages again.
const SHORT_TIMEOUT: Duration = Duration::from_millis(700);
const LONG_TIMEOUT: Duration = Duration::from_secs(30);
/// A publish must end at most this long after its delivery timeout.
const GRACE: Duration = Duration::from_secs(10);
const RESENDS_MAX: usize = 200;
const LARGE_BYTES: usize = 200_000;
/// What brokers send to a follower for each message besides its value, at most: its key, the
/// headers of its batch and packet, and the acknowledgement of the consumer group.
const OVERHEAD_BYTES: u64 = 500;

/// The lengths of the values.
#[derive(Clone, Copy, Debug)]
pub(super) struct ValueSizes {
    /// One in this many messages is large.
    large_one_in: u64,
    /// The others have these lengths in turn.
    small: [usize; 4],
}

impl ValueSizes {
    pub(super) const MIXED: Self = Self {
        large_one_in: 101,
        small: [0, 10, 100, 1000],
    };
    /// As many bytes, but most of them go through the journal: a large message flushes its own log.
    const JOURNALED: Self = Self {
        large_one_in: 2003,
        small: [0, 100, 1000, 7000],
    };
    /// Fewer bytes, so that the measured waits are not those for a busy processor.
    const LIGHT: Self = Self {
        large_one_in: 1009,
        ..Self::MIXED
    };

    /// What a follower must receive to keep up with producers of this rate.
    pub(super) fn bytes_per_second(self, rate: Rate) -> u64 {
        let small = self.small.iter().sum::<usize>() / self.small.len();
        let message = small as u64 + LARGE_BYTES as u64 / self.large_one_in + OVERHEAD_BYTES;
        message.saturating_mul(rate.per_second())
    }

    /// A value that differs from every other value of its length.
    fn value(self, producer: u32, number: u64) -> Vec<u8> {
        let [first, second, third, fourth] = self.small;
        let length = match (number % self.large_one_in, number % 4) {
            (100, _) => LARGE_BYTES,
            (_, 0) => first,
            (_, 1) => second,
            (_, 2) => third,
            _ => fourth,
        };
        let mut random = SplitMix::new(number * u64::from(PRODUCERS) + u64::from(producer));
        let noise = std::iter::repeat_with(|| random.draw().to_le_bytes()).flatten();
        let random_bytes = if is_compressible(producer) {
            length / 2
        } else {
            length
        };
        let mut value: Vec<u8> = noise.take(random_bytes).collect();
        value.resize(length, b' ');
        value
    }
}

#[derive(Debug)]
pub(super) struct TestProducer {
    topic: TestTopic,
    producer: Producer,
    number: u32,
    rate: Rate,
    sizes: ValueSizes,
    delivery_timeout: Duration,
    calls: ClientCalls,
}

/// A message without an outcome.
struct SentMessage {
    number: u64,
    sent: Duration,
    delivery: Delivery,
}

impl TestProducer {
    /// Connects producer `number`.
    pub(super) async fn open(
        topic: TestTopic,
        number: u32,
        arguments: &Arguments,
    ) -> Result<Self, Failure> {
        let delivery_timeout = match number % 4 {
            3 if !arguments.planned => SHORT_TIMEOUT,
            _ => LONG_TIMEOUT,
        };
        let open = topic.client.producer(&topic.name);
        let producer = retry(open.delivery_timeout(delivery_timeout)).await?;

        Ok(Self {
            calls: topic.calls.register(QUIC_PUBLISHER),
            topic,
            producer,
            number,
            rate: arguments.rate,
            sizes: if arguments.power_cuts {
                ValueSizes::JOURNALED
            } else if arguments.planned {
                ValueSizes::LIGHT
            } else {
                ValueSizes::MIXED
            },
            delivery_timeout,
        })
    }

    pub(super) async fn run(self) -> Result<(), Failure> {
        let begin = clock::now();
        let mut waiting: VecDeque<SentMessage> = VecDeque::new();
        let mut number = 0;
        while !self.topic.is_stopped() {
            // Outcomes are taken as they arrive, so that the measured waits are exact.
            let due = begin + self.rate.due(number * u64::from(PRODUCERS));
            while let Some(first) = waiting.front_mut()
                && let Ok(answer) = tokio::time::timeout_at(due, &mut first.delivery).await
            {
                self.settle(first, Some(answer)).await?;
                waiting.pop_front();
            }
            tokio::time::sleep_until(due).await;

            self.topic
                .history
                .invoke(&self.key(number), self.attempt(number));
            waiting.push_back(SentMessage {
                number,
                sent: self.calls.now(),
                delivery: self.send(number).await?,
            });
            number += 1;

            if waiting.len() >= IN_FLIGHT_MAX
                && let Some(mut first) = waiting.pop_front()
            {
                self.settle(&mut first, None).await?;
            }
        }

        for message in &mut waiting {
            self.settle(message, None).await?;
        }
        Ok(())
    }

    async fn send(&self, number: u64) -> Result<Delivery, Failure> {
        let key = self.key(number);
        let mut message = Message::new(self.sizes.value(self.number, number));
        if has_ids(self.number) {
            message = message.id(MessageId::hash(&key));
        }
        let message = message.key(key).partition(self.partition(number));
        Ok(self.producer.send(message).await?)
    }

    /// Waits for the outcome, unless it has `arrived`. A message with an id and an unknown outcome
    /// is sent again, which cannot duplicate it. A publish that never ends stays open in the
    /// history, which the check reports.
    async fn settle(
        &self,
        message: &mut SentMessage,
        mut arrived: Option<quorate::Result<Receipt>>,
    ) -> Result<(), Failure> {
        for _ in 0..RESENDS_MAX {
            if arrived.is_none() {
                let end = self.delivery_timeout + GRACE;
                arrived = tokio::time::timeout(end, &mut message.delivery).await.ok();
            }
            let Some(answer) = arrived.take() else {
                return Ok(());
            };

            self.topic
                .history
                .answer(&self.key(message.number), &answer);
            self.calls.note_wait_since(message.sent);
            match &answer {
                Ok(_) => self.calls.complete(1),
                Err(error) => self.calls.note_timeout(error),
            }

            let unknown = answer.is_err_and(|error| error.outcome() == Outcome::Unknown);
            if !unknown || !has_ids(self.number) {
                return Ok(());
            }
            message.delivery = self.send(message.number).await?;
        }
        Ok(())
    }

    fn key(&self, number: u64) -> String {
        format!("{}-{number}", self.number)
    }

    fn partition(&self, number: u64) -> u32 {
        // Three consecutive messages go to one partition, so that batches have several messages.
        let partition = number / 3 % u64::from(self.topic.partitions);
        u32::try_from(partition).unwrap_or(0)
    }

    fn attempt(&self, number: u64) -> Attempt {
        Attempt {
            producer: self.number,
            partition: self.partition(number),
            number,
            content: Content::of(&self.sizes.value(self.number, number)),
            answers: Vec::new(),
        }
    }
}

/// One producer with ids and one without. After a batch that does not shrink, a producer would not
/// try the next ones.
const fn is_compressible(producer: u32) -> bool {
    matches!(producer % 4, 0 | 3)
}

const fn has_ids(producer: u32) -> bool {
    !producer.is_multiple_of(2)
}
