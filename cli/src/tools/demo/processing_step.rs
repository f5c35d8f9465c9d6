//! A processing step: reads each record of one topic, waits, and publishes the result to another
//! topic.
//!
//! After a crash it continues after the record that its last published result came from. The
//! message id of a result is derived from the position of its record, so a result that is published
//! twice is stored once.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate::{Client, Message, MessageId, Record, Start};

use crate::client::settings::ConnectionOptions;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::logging;
use crate::process::clock::Instant;
use crate::process::signals::stop_with_parent;
use crate::process::{clock, runtime};
use crate::tools::random;
use crate::tools::random::Random;

/// The header with the offset of the record that a result came from.
const SOURCE: &str = "source-offset";
/// Records that are processed at the same time.
const CONCURRENT_MAX: usize = 8;

/// Arguments of the step.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Topic to read
    from: String,
    /// Topic for the results
    to: String,
    /// Random processing time per record, such as 50ms..150ms
    #[arg(long, value_name = "LOW..HIGH", value_parser = busy_time)]
    busy: RangeInclusive<Duration>,
    /// Exit when the process with this id exits
    #[arg(long, value_name = "PID")]
    parent: i32,
}

/// Reads `50ms..150ms`, or a single duration.
pub(super) fn busy_time(text: &str) -> Result<RangeInclusive<Duration>, String> {
    let (low, high) = text.split_once("..").unwrap_or((text, text));
    let low = values::duration(low)?;
    let high = values::duration(high)?;
    if low <= high {
        Ok(low..=high)
    } else {
        Err("the first duration must not be longer than the second".to_owned())
    }
}

/// Runs the step until it is killed.
pub(crate) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    stop_with_parent(arguments.parent)?;
    logging::start_client(invocation.verbose);
    let settings = invocation.settings(&ConnectionOptions::default())?;
    runtime::run(async {
        let client = settings.connect().await?;
        work(&client, arguments).await?;
        Ok(Exit::Done)
    })
}

async fn work(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let producer = client.producer(&arguments.to).await?;
    let begin = resume(client, &arguments.to).await?;
    let mut records = client
        .subscribe(&arguments.from)
        .from(Start::Offset(begin))
        .await?;
    let mut busy = VecDeque::new();
    let mut random = Random::new(random::fresh_seed());
    loop {
        tokio::select! {
            record = records.next(), if busy.len() < CONCURRENT_MAX => match record {
                Some(record) => {
                    let time = random.between(*arguments.busy.start(), *arguments.busy.end());
                    busy.push_back((clock::now() + time, record?));
                }
                None => return Ok(()),
            },
            record = finished(&mut busy) => {
                let delivery = producer.send(result(&record, &arguments.from)).await?;
                delivery.await?;
            }
        }
    }
}

/// The offset after the record that the last result came from.
async fn resume(client: &Client, results: &str) -> Result<u64, Failure> {
    let page = client.read(results).last(1).await?;
    let last = page.records.last();
    let source = last.and_then(|record| record.headers.get(SOURCE));
    let text = source.and_then(|bytes| std::str::from_utf8(bytes).ok());
    let offset = text.and_then(|text| text.parse::<u64>().ok());
    Ok(offset.map_or(0, |offset| offset.saturating_add(1)))
}

/// Waits until the oldest record is processed, so that results keep the order of their records.
/// Cancel-safe.
async fn finished(busy: &mut VecDeque<(Instant, Record)>) -> Record {
    loop {
        match busy.front() {
            Some((done, _)) => tokio::time::sleep_until(*done).await,
            None => std::future::pending().await,
        }
        if let Some((_, record)) = busy.pop_front() {
            return record;
        }
    }
}

fn result(record: &Record, topic: &str) -> Message {
    let partition = record.partition;
    let offset = record.offset;
    Message::new(record.value_bytes().to_vec())
        .header(SOURCE, offset.to_string())
        .id(MessageId::hash(format!("{topic}/{partition}@{offset}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processing_time_is_a_range_of_durations() {
        let range = busy_time("50ms..150ms").unwrap();
        assert_eq!(*range.start(), Duration::from_millis(50));
        assert_eq!(*range.end(), Duration::from_millis(150));
        assert_eq!(busy_time("1s").unwrap().end(), &Duration::from_secs(1));
        assert!(busy_time("2s..1s").is_err() && busy_time("..").is_err());
    }
}
