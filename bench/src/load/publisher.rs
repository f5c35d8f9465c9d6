//! Publishes the messages of one producer, on a fixed schedule or with a limit on unacknowledged
//! messages.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::clock::{MonotonicTime, Timer};
use crate::driver::{Acks, Publisher};
use crate::error::BenchError;
use crate::ledger::Published;
use crate::load::SlowestConsumer;
use crate::meter::Meter;
use crate::payload::{Payload, PayloadPool, ProducerTag, Stamp};
use crate::schedule::Schedule;

/// After this many bytes the publisher yields, so that the client's network task can run.
const BURST_BYTES: usize = 64 << 10;
const BURST_MESSAGES_MAX: u64 = 1024;

/// Decides when the next message is sent.
#[derive(Clone, Debug)]
pub(crate) enum Pace {
    /// Open loop: every message has a fixed send time.
    Open(Schedule),
    /// Closed loop: a message is sent when fewer than `in_flight` are unacknowledged.
    Closed {
        /// Per producer.
        in_flight: u64,
        /// If set, the slowest consumer may be at most `in_flight` messages behind.
        slowest_consumer: Option<Arc<SlowestConsumer>>,
    },
}

/// One producer and its share of the load.
#[derive(Debug)]
pub(crate) struct PublisherTask {
    pub(crate) producer: u32,
    pub(crate) run: u64,
    pub(crate) size_bytes: usize,
    pub(crate) payloads: PayloadPool,
    /// Publishing ends after this many messages.
    pub(crate) messages_max: u64,
    pub(crate) pace: Pace,
    pub(crate) start: MonotonicTime,
    pub(crate) end: MonotonicTime,
    pub(crate) acks: Arc<Acks>,
    pub(crate) meter: Arc<Mutex<Meter>>,
    /// Becomes true when publishing must stop.
    pub(crate) stop: watch::Receiver<bool>,
}

impl PublisherTask {
    /// Publishes until the end or the last message, waits for all outcomes, and returns the
    /// acknowledged messages.
    pub(crate) async fn run(self, mut publisher: impl Publisher) -> Result<Published, BenchError> {
        let timer = Timer::new().map_err(BenchError::system("cannot create a timer"))?;
        let sent = match self.pace.clone() {
            Pace::Open(schedule) => self.open_loop(&mut publisher, schedule, &timer).await?,
            Pace::Closed {
                in_flight,
                slowest_consumer,
            } => {
                let slowest_consumer = slowest_consumer.as_deref();
                self.closed_loop(&mut publisher, in_flight, slowest_consumer)
                    .await?
            }
        };
        publisher.finish().await?;
        self.acks.reach(sent).await?;
        self.check_filling()?;

        publisher.disconnect().await;
        Ok(Published {
            producer: self.producer,
            acked: self.acks.with_receipt(sent),
        })
    }

    async fn open_loop(
        &self,
        publisher: &mut impl Publisher,
        schedule: Schedule,
        timer: &Timer,
    ) -> Result<u64, BenchError> {
        let count = schedule
            .count(self.end.since(self.start))
            .min(self.messages_max);
        let mut payload = Payload::new(&self.payloads);
        let mut number = 0;
        while number < count && !self.is_stopped() {
            let now = MonotonicTime::now();
            let first = number;
            let limit = count.min(number + self.burst());
            while number < limit {
                let intended = schedule.due(number);
                if intended > now {
                    break;
                }
                self.publish(publisher, &mut payload, number, intended)
                    .await?;
                number += 1;
            }
            publisher.end_burst().await?;
            self.note_sent(schedule, first..number);
            if number < count {
                match schedule.due(number) {
                    due if due > MonotonicTime::now() => wait(timer, due).await?,
                    _late => tokio::task::yield_now().await,
                }
            }
        }
        Ok(number)
    }

    async fn closed_loop(
        &self,
        publisher: &mut impl Publisher,
        in_flight: u64,
        slowest_consumer: Option<&SlowestConsumer>,
    ) -> Result<u64, BenchError> {
        let mut payload = Payload::new(&self.payloads);
        let mut number = 0_u64;
        let mut now = MonotonicTime::now();
        while number < self.messages_max && now < self.end && !self.is_stopped() {
            self.acks
                .reach((number + 1).saturating_sub(in_flight))
                .await?;
            if let Some(slowest_consumer) = slowest_consumer {
                slowest_consumer
                    .reach((number + 1).saturating_sub(in_flight))
                    .await;
            }
            self.check_filling()?;

            let space = in_flight - (number - self.acks.answered()).min(in_flight);
            let end = (number + space.clamp(1, self.burst())).min(self.messages_max);
            now = MonotonicTime::now();
            self.acks.about_to_send(number..end, now);
            self.meter.lock().sent(now, end - number);
            while number < end {
                self.publish(publisher, &mut payload, number, now).await?;
                number += 1;
            }
            publisher.end_burst().await?;
            tokio::task::yield_now().await;
        }
        Ok(number)
    }

    #[inline]
    async fn publish(
        &self,
        publisher: &mut impl Publisher,
        payload: &mut Payload,
        number: u64,
        intended: MonotonicTime,
    ) -> Result<(), BenchError> {
        let stamp = Stamp {
            producer: ProducerTag::new(self.run, self.producer),
            number,
            intended,
        };
        publisher.publish(number, payload.with_stamp(stamp)).await
    }

    fn note_sent(&self, schedule: Schedule, numbers: Range<u64>) {
        let Some(last) = numbers.end.checked_sub(1) else {
            return;
        };
        let mut meter = self.meter.lock();
        let ends = [numbers.start, last].map(|number| meter.counts(schedule.due(number)));
        if ends == [true, true] {
            return meter.sent(schedule.due(last), numbers.end - numbers.start);
        }
        for number in numbers {
            meter.sent(schedule.due(number), 1);
        }
    }

    /// A number of messages has no time limit, so on a full disk each window of them would wait for
    /// its timeout in turn. Figures of a topic that lacks some would also name the wrong size.
    fn check_filling(&self) -> Result<(), BenchError> {
        if self.messages_max == u64::MAX {
            return Ok(());
        }

        match &self.meter.lock().first_error {
            Some(error) => Err(BenchError::Cluster(format!(
                "could not fill the topic: {error}"
            ))),
            None => Ok(()),
        }
    }

    fn burst(&self) -> u64 {
        let messages = BURST_BYTES / self.size_bytes.max(1);
        u64::try_from(messages)
            .unwrap_or(u64::MAX)
            .clamp(1, BURST_MESSAGES_MAX)
    }

    fn is_stopped(&self) -> bool {
        *self.stop.borrow()
    }
}

async fn wait(timer: &Timer, moment: MonotonicTime) -> Result<(), BenchError> {
    let slept = timer.sleep_until(moment).await;
    slept.map_err(BenchError::system("cannot wait for a timer"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::meter::Window;
    use crate::payload::PayloadKind;

    const IN_FLIGHT: u64 = 4;
    const STORED: u64 = 10;
    const HOUR: Duration = Duration::from_secs(3_600);

    /// Acknowledges `STORED` messages, and fails all later ones.
    struct FullDisk(Arc<Acks>);

    impl Publisher for FullDisk {
        async fn publish(&mut self, number: u64, _: &[u8]) -> Result<(), BenchError> {
            assert!(number < STORED + IN_FLIGHT, "publishing goes on");
            if number < STORED {
                self.0.acked(number..number + 1);
            } else {
                self.0.failed(number, || "the disk is full".to_owned());
            }
            Ok(())
        }

        async fn disconnect(self) {}
    }

    async fn fill(messages_max: u64) -> Result<Published, BenchError> {
        let start = MonotonicTime::now();
        let meter = Arc::new(Mutex::new(Meter::new()?));
        meter.lock().begin(Window {
            from: start,
            until: start.after(HOUR),
            row: HOUR,
        });

        let acks = Acks::new(Arc::clone(&meter));
        let task = PublisherTask {
            producer: 0,
            run: 0,
            size_bytes: 64,
            payloads: PayloadPool::new(PayloadKind::Random, 64),
            messages_max,
            pace: Pace::Closed {
                in_flight: IN_FLIGHT,
                slowest_consumer: None,
            },
            start,
            end: start.after(HOUR),
            acks: Arc::clone(&acks),
            meter,
            stop: watch::channel(false).1,
        };
        task.run(FullDisk(acks)).await
    }

    #[tokio::test]
    async fn filling_fails_with_its_first_failed_message() {
        assert_eq!(fill(STORED).await.unwrap().acked.count(), STORED);

        for messages in [STORED + 1, 1_000_000] {
            let error = fill(messages).await.unwrap_err().to_string();
            assert_eq!(error, "could not fill the topic: the disk is full");
        }
    }
}
