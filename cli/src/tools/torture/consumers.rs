//! Consumers that record all deliveries in the history: two subscribers and a reader of ranges.

use std::time::Duration;

use quorate::Start;

use crate::failure::{Exit, Failure};
use crate::tools::random::Random;
use crate::tools::torture::topic::{TestTopic, is_temporary, retry_call};

/// This subscriber stays connected.
pub(super) const STEADY_SUBSCRIBER: &str = "subscriber";
/// This subscriber disconnects often and resumes at its position.
pub(super) const RECONNECTING_SUBSCRIBER: &str = "reconnecting subscriber";
/// The reconnecting subscriber disconnects after at most this many records.
const STAY_RECORDS: u64 = 3000;
const RANGE_RECORDS: u32 = 200;
const READ_INTERVAL: Duration = Duration::from_millis(100);

/// Subscribes from the beginning and receives records until it is stopped.
pub(super) async fn follow(
    mut topic: TestTopic,
    name: &'static str,
    seed: u64,
) -> Result<(), Failure> {
    topic.history.wants_everything(name);
    let calls = topic.calls.register("quic_subscriber");
    let mut random = Random::new(seed);
    let mut position = None;

    while !topic.is_stopped() {
        let subscribe = topic.client.subscribe(&topic.name);
        let subscribe = match position.take() {
            Some(position) => subscribe.resume(position),
            None => subscribe.from(Start::Earliest),
        };
        let mut subscription = retry_call(&calls, subscribe).await?;

        let mut stay = match name {
            RECONNECTING_SUBSCRIBER => random.below(STAY_RECORDS) + 1,
            _ => u64::MAX,
        };
        while stay > 0 {
            let record = tokio::select! {
                record = subscription.next() => record,
                _ = topic.stop.wait_for(|stop| *stop) => return Ok(()),
            };
            let record = record.ok_or_else(|| ended(name))??;
            topic.history.deliver(name, &record);
            calls.note_delivery(record.timestamp);
            stay -= 1;
        }
        position = Some(subscription.position());
    }
    Ok(())
}

fn ended(name: &str) -> Failure {
    let code = quorate::ErrorCode::INTERNAL;
    Failure::new(
        code,
        Exit::Failed,
        format!("the subscription of the {name} ended although the topic has no end"),
    )
}

/// Reads random ranges of the topic until it is stopped.
pub(super) async fn read_ranges(topic: TestTopic, seed: u64) -> Result<(), Failure> {
    let calls = topic.calls.register("quic_reader");
    let mut random = Random::new(seed);
    let mut number = 0_u64;
    let mut end = 1;
    while !topic.is_stopped() {
        tokio::time::sleep(READ_INTERVAL).await;
        let partition = u32::try_from(random.below(topic.partitions.into())).unwrap_or(0);
        let from = random.below(end);
        let read = topic.client.read(&topic.name).partition(partition);
        let read = read.from(Start::Offset(from)).limit(RANGE_RECORDS);

        let began = calls.now();
        let answer = read.await;
        calls.note_wait_since(began);
        let page = match answer {
            Ok(page) => page,
            // The range may be beyond the end of a shorter partition.
            Err(error) if error.kind() == quorate::ErrorKind::OffsetOutOfRange => continue,
            Err(error) if is_temporary(&error) => {
                calls.note_timeout(error);
                continue;
            }
            Err(error) => return Err(error.into()),
        };

        calls.complete(1);
        end = end.max(page.tail.get());
        number += 1;
        let name = format!("range {number} from {partition}@{from}");
        for record in &page.records {
            topic.history.deliver(&name, record);
        }
    }
    Ok(())
}
