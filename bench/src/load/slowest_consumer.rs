//! Progress of the slowest consumer in this process. In the `fanout` workload a publisher waits for
//! it, so that only the consumers limit the rate.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;

/// The number of messages that each consumer has received, and the lowest of them.
#[derive(Debug)]
pub(crate) struct SlowestConsumer {
    received: Vec<AtomicU64>,
    lowest: watch::Sender<u64>,
}

impl SlowestConsumer {
    /// With 0 consumers, [`reach`](Self::reach) never waits.
    pub(crate) fn new(consumers: usize) -> Self {
        let lowest = if consumers == 0 { u64::MAX } else { 0 };
        Self {
            received: (0..consumers).map(|_| AtomicU64::new(0)).collect(),
            lowest: watch::Sender::new(lowest),
        }
    }

    /// Sets the number of messages that a consumer has received.
    pub(crate) fn update(&self, consumer: usize, received: u64) {
        if let Some(place) = self.received.get(consumer) {
            place.store(received, Ordering::Relaxed);
        }
        let received = self
            .received
            .iter()
            .map(|count| count.load(Ordering::Relaxed));
        let lowest = received.min().unwrap_or(u64::MAX);
        self.lowest
            .send_if_modified(|known| std::mem::replace(known, lowest) != lowest);
    }

    /// Waits until every consumer has received at least `count` messages.
    pub(crate) async fn reach(&self, count: u64) {
        let mut lowest = self.lowest.subscribe();
        // The sender is part of `self` and outlives the wait.
        let _ = lowest.wait_for(|lowest| *lowest >= count).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reach_waits_for_the_slowest_consumer() {
        let slowest_consumer = SlowestConsumer::new(2);
        slowest_consumer.update(0, 9);
        slowest_consumer.reach(0).await;
        assert_eq!(*slowest_consumer.lowest.borrow(), 0);
        let (reached, ()) = tokio::join!(slowest_consumer.reach(5), async {
            slowest_consumer.update(1, 5)
        });
        assert_eq!((reached, *slowest_consumer.lowest.borrow()), ((), 5));
        SlowestConsumer::new(0).reach(u64::MAX).await;
    }
}
