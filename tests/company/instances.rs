//! Programs that have a client and a producer each, and are idle most of the time.

use std::sync::Arc;
use std::time::Duration;

use crate::site::Site;
use crate::topic::{Publisher, SMALL_BYTES, Topic};
use crate::worker::{Worker, first_pause};

/// The messages that a starting instance has in flight.
const BURST: u32 = 6;

pub(crate) struct Program {
    pub(crate) topic: Arc<Topic>,
    /// How many partitions an instance uses. It is ready when it has published to each.
    pub(crate) spread: u32,
    /// The time between its later messages.
    pub(crate) period: Duration,
}

impl Program {
    pub(crate) fn start(&self, site: &Site, number: u32) -> Worker {
        let service = site.service(number);
        let topic = Arc::clone(&self.topic);
        let Self { spread, period, .. } = *self;
        site.load.spawn(|mut signals| async move {
            let client = service.connect().await;
            let mut publisher = Publisher::open(&client, &topic, spread).await;
            for _ in 0..spread.div_ceil(BURST) {
                if !publisher.publish(BURST.min(spread), SMALL_BYTES).await {
                    topic.tally.fail("an instance could not start".to_owned());
                    break;
                }
            }
            signals.announce_ready();
            let mut pause = first_pause(number, period);
            while signals.pause(pause).await {
                publisher.publish(1, SMALL_BYTES).await;
                pause = period;
            }
            service.close(client).await;
        })
    }
}
