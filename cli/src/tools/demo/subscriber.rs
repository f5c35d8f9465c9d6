//! A subscriber that counts all deliveries.

use std::collections::BTreeMap;

use quorate::{Client, Start, Subscription};
use quorate_checker::DeliveryCounter;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::failure::{Exit, Failure};

/// The most records per call.
const BATCH_RECORDS_MAX: usize = 4096;

/// Deliveries by publisher. The first word of a message names its publisher.
pub(super) type CountsByPublisher = BTreeMap<String, DeliveryCounter>;

/// A running subscriber.
#[derive(Debug)]
pub(super) struct Subscriber {
    counts: watch::Receiver<CountsByPublisher>,
    tasks: JoinSet<Result<(), Failure>>,
}

impl Subscriber {
    /// Subscribes from the beginning.
    pub(super) async fn start(client: &Client, topic: &str) -> Result<Self, Failure> {
        let subscription = client.subscribe(topic).from(Start::Earliest).await?;
        let (report, counts) = watch::channel(CountsByPublisher::new());
        let mut tasks = JoinSet::new();
        tasks.spawn(count_records(subscription, report));
        Ok(Self { counts, tasks })
    }

    /// Waits until the counts satisfy `enough`, or the subscription fails.
    pub(super) async fn until(
        &mut self,
        enough: impl FnMut(&CountsByPublisher) -> bool,
    ) -> Result<CountsByPublisher, Failure> {
        tokio::select! {
            counts = self.counts.wait_for(enough) => {
                counts.map(|counts| counts.clone()).map_err(|_| Failure::silent(Exit::Failed))
            }
            Some(ended) = self.tasks.join_next() => {
                ended.unwrap_or(Ok(()))?;
                Err(Failure::silent(Exit::Failed))
            }
        }
    }

    /// The current counts.
    pub(super) fn counts(&self) -> CountsByPublisher {
        self.counts.borrow().clone()
    }
}

async fn count_records(
    mut subscription: Subscription,
    report: watch::Sender<CountsByPublisher>,
) -> Result<(), Failure> {
    loop {
        let records = subscription.next_batch(BATCH_RECORDS_MAX).await?;
        if records.is_empty() {
            return Ok(());
        }
        report.send_modify(|counts| {
            for record in &records {
                count(counts, record.value_bytes());
            }
        });
    }
}

/// Counts one delivery. An unknown message gets counts under a name that no publisher has.
fn count(counts: &mut CountsByPublisher, value: &[u8]) {
    let text = String::from_utf8_lossy(value);
    let (name, number) = text.split_once(' ').unwrap_or((&text, ""));
    let number = number.parse().unwrap_or(0);
    // The order must hold for the whole topic, so all records count as one partition.
    match counts.get_mut(name) {
        Some(counts) => counts.record(number, 0),
        None => counts.entry(name.to_owned()).or_default().record(number, 0),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deliveries_are_counted_per_publisher() {
        let mut counts = CountsByPublisher::new();
        for value in ["a 0", "b 0", "a 1", "b 0"] {
            count(&mut counts, value.as_bytes());
        }
        assert_eq!(counts["a"].delivered().count(), 2);
        assert_eq!(
            (counts["b"].delivered().count(), counts["b"].duplicates()),
            (1, 1)
        );
    }
}
