//! An import at three times the disks' rate, beside a light publisher.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::container::flushed_bytes;
use crate::site::Site;
use crate::topic::{Publisher, SMALL_BYTES, Topic};
use crate::worker::{self, Worker};

const MESSAGE_BYTES: usize = 10_000;
/// What is offered, and the least that must get receipts, as multiples of the disks' rate.
const OFFERED: f64 = 3.0;
const RECEIPTS_MIN: f64 = 0.8;
/// The default request timeout.
const LIGHT_LATENCY_MAX: Duration = Duration::from_secs(5);
const LIGHT_PAUSE: Duration = Duration::from_millis(100);
/// Latency is normal this long after the import's last outcome.
const RECOVERY: Duration = Duration::from_secs(10);
/// A normal median is at most twice that before the import plus this, for a busy machine.
const LATENCY_NOISE: Duration = Duration::from_millis(100);
/// Three for each broker.
const LATENCY_SAMPLES: usize = 9;

pub(crate) async fn run(site: &Site, topic: &Arc<Topic>, light: &mut Publisher) {
    let before = site
        .step("light publishing before the import", median_latency(light))
        .await;
    let done = Cell::new(false);
    let importing = async {
        import(site, topic).await;
        done.set(true);
        Instant::now()
    };
    let (ended, during) = tokio::join!(importing, latencies(light, |_| done.get()));
    let (median, slowest) = (during[during.len() / 2], during[during.len() - 1]);
    site.tally.note(format!(
        "light publisher: median {median:.1?}, slowest {slowest:.1?}"
    ));
    if slowest > LIGHT_LATENCY_MAX {
        site.tally
            .fail(format!("the light publisher waited {slowest:.1?}"));
    }
    sleep_until(ended + RECOVERY).await;
    let after = site
        .step("light publishing after the import", median_latency(light))
        .await;
    if let Some((before, after)) = before.zip(after) {
        let text =
            format!("median latency: {before:.1?} before, {after:.1?} at {RECOVERY:?} after");
        if after > before * 2 + LATENCY_NOISE {
            site.tally.fail(text);
        } else {
            site.tally.note(text);
        }
    }
}

/// Rates count up to the last outcome, because the producers' buffers keep the disks busy.
async fn import(site: &Site, topic: &Arc<Topic>) {
    // The new clients have the identity with the number 0, and the light publisher too.
    let importers = (1..=site.size.importers()).map(|number| start_importer(site, topic, number));
    let importers: Vec<_> = importers.collect();
    let began = Instant::now();
    let flushed_before = flushed_bytes(&site.dir);
    let length = site.size.seconds(60, 8);
    sleep(length).await;
    site.step("the end of the import", worker::stop(importers))
        .await;
    let time = began.elapsed();
    let capacity = site.size.disk_rate as f64 * time.as_secs_f64();
    let receipts = (topic.history.applied() * MESSAGE_BYTES) as f64 / capacity;
    let flushed = (flushed_bytes(&site.dir) - flushed_before) as f64 / capacity;
    site.tally.note(format!(
        "offered for {length:?}, last outcome after {time:.1?}; \
         of the disks' rate: receipts {receipts:.2}, flushed {flushed:.2}"
    ));
    if receipts < RECEIPTS_MIN {
        site.tally
            .fail(format!("receipts were {receipts:.2} of the disks' rate"));
    }
}

/// Messages are due on a fixed schedule, whatever the receipts do. Those that the producer has not
/// accepted by the end are not sent.
fn start_importer(site: &Site, topic: &Arc<Topic>, number: u32) -> Worker {
    let rate = OFFERED * site.size.disk_rate as f64 / f64::from(site.size.importers());
    let period = Duration::from_secs_f64(MESSAGE_BYTES as f64 / rate);
    let service = site.service(number);
    let topic = Arc::clone(topic);
    site.load.spawn(|mut signals| async move {
        let mut due = Instant::now();
        let client = service.connect().await;
        let mut publisher = Publisher::open(&client, &topic, topic.partitions).await;
        let mut outcomes = JoinSet::new();
        while let Some(outcome) = signals.unless_stopped(publisher.send(MESSAGE_BYTES)).await {
            outcomes.spawn(outcome);
            due += period;
            sleep_until(due).await;
        }
        outcomes.join_all().await;
        // Closing lingers, which is not part of the measured time.
        tokio::spawn(async move { service.close(client).await });
    })
}

async fn median_latency(light: &mut Publisher) -> Duration {
    latencies(light, |count| count == LATENCY_SAMPLES).await[LATENCY_SAMPLES / 2]
}

/// The times of single publishes, at least one, in ascending order.
async fn latencies(light: &mut Publisher, enough: impl Fn(usize) -> bool) -> Vec<Duration> {
    let mut times = Vec::new();
    while times.is_empty() || !enough(times.len()) {
        let began = Instant::now();
        light.publish(1, SMALL_BYTES).await;
        times.push(began.elapsed());
        sleep(LIGHT_PAUSE).await;
    }
    times.sort();
    times
}
