//! How fast a spool accepts messages without a broker, and how fast it forwards them compared with
//! a producer.

use std::path::Path;
use std::time::Duration;

use quorate::{Client, MessageRef, OpenSpool, Spool};
use serde::Serialize;

use crate::clock::MonotonicTime;
use crate::error::BenchError;
use crate::histogram::Latencies;
use crate::params::Params;
use crate::payload::{PayloadKind, PayloadPool};
use crate::schema::Latency;
use crate::workload::context::{self, RunProgress};
use crate::workload::topic::Topic;

/// The bytes of all messages, unless their number is given.
const USUAL_BYTES: usize = 256 << 20;
/// The bytes of the messages that share one flush.
const GROUP_BYTES: usize = 1 << 20;
/// Messages that are sent one at a time, for the latency.
const SINGLE_SENDS: u64 = 200;
const DRAIN_LIMIT: Duration = Duration::from_secs(600);

/// The results of [`measure_spool`].
#[derive(Clone, Debug, Serialize)]
pub struct SpoolRates {
    /// Messages that went through the spool.
    pub messages: u64,
    /// The size of each value.
    pub size_bytes: usize,
    /// The size of the spool's files when all were accepted.
    pub spool_bytes: u64,
    /// How long `send` takes for one message, in microseconds.
    pub send_us: Option<Latency>,
    /// Messages per second that the spool accepts in groups of 1 MiB.
    pub accepted_per_s: f64,
    /// How long it takes to open the full spool, in milliseconds.
    pub open_ms: f64,
    /// Messages per second that it forwards.
    pub drained_per_s: f64,
    /// Messages per second of a producer with the same messages.
    pub producer_per_s: f64,
}

/// The messages of a run.
struct SpoolLoad {
    values: PayloadPool,
    size_bytes: usize,
    keys: Vec<String>,
    count: u64,
}

impl SpoolLoad {
    fn messages(&self) -> impl Iterator<Item = MessageRef<'_>> {
        let mut keys = self.keys.iter().cycle();
        (0..self.count)
            .zip(self.values.cycle())
            .map(move |(_, value)| MessageRef {
                value: Some(value),
                key: keys.next().map(String::as_bytes),
                ..MessageRef::default()
            })
    }

    fn rate(&self, start: MonotonicTime) -> f64 {
        self.count as f64 / MonotonicTime::now().since(start).as_secs_f64()
    }
}

/// Fills a spool in a new directory below `parent`, drains it, and publishes the same messages with
/// a producer. `settings` may have `spool.*` options. The directory, and a topic that was created
/// for the run, are deleted afterwards.
///
/// # Errors
/// The directory cannot be written, a broker refused a request, or the topic does not have each
/// message once.
pub async fn measure_spool(
    client: &Client,
    settings: &[(String, String)],
    params: &Params,
    parent: &Path,
    on_progress: &dyn Fn(RunProgress<'_>),
) -> Result<SpoolRates, BenchError> {
    let directory = parent.join(format!("bench-{}", context::run_number()));
    std::fs::create_dir(&directory).map_err(BenchError::system(
        "cannot create a directory in that of --spool",
    ))?;
    let measured = async {
        let topic = Topic::prepare(client, on_progress, params).await?;
        let measured = measure(client, settings, params, &directory, topic.name()).await;
        topic.delete_if_created().await;
        measured
    };
    let measured = measured.await;
    std::fs::remove_dir_all(&directory).map_err(BenchError::system("cannot delete the spool"))?;
    measured
}

async fn measure(
    client: &Client,
    settings: &[(String, String)],
    params: &Params,
    directory: &Path,
    topic: &str,
) -> Result<SpoolRates, BenchError> {
    let load = SpoolLoad {
        values: PayloadPool::new(PayloadKind::Random, params.size_bytes),
        size_bytes: params.size_bytes,
        keys: (0..params.keys).map(|key| format!("key-{key}")).collect(),
        count: match params.messages {
            0 => (USUAL_BYTES / params.size_bytes.max(1)) as u64,
            messages => messages,
        },
    };
    let configure = |opening: OpenSpool| {
        let own = settings.iter().filter(|(key, _)| key.starts_with("spool."));
        let opening = opening.bytes_max(u64::MAX).full_timeout(Duration::ZERO);
        own.fold(opening, |opening, (key, value)| opening.set(key, value))
    };
    let before = stored(client, topic).await?;
    // This client knows no broker.
    let spool = configure(Client::builder().spool(directory, topic)).await?;
    let start = MonotonicTime::now();
    fill(&spool, &load).await?;
    let accepted_per_s = load.rate(start);
    let send_us = single_sends(&spool, &load).await?;
    let status = spool.status().await?;
    spool.close().await?;

    let start = MonotonicTime::now();
    let spool = configure(client.spool(directory, topic)).await?;
    let open_ms = MonotonicTime::now().since(start).as_secs_f64() * 1e3;
    spool.drain(DRAIN_LIMIT).await?;
    let drained_per_s = load.rate(start);
    spool.close().await?;
    expect_stored(client, topic, before + status.accepted).await?;

    let producer = client.producer(topic).await?;
    let start = MonotonicTime::now();
    for message in load.messages() {
        producer.send_ref(&message, None).await?;
    }
    producer.flush().await?;
    let producer_per_s = load.rate(start);
    expect_stored(client, topic, before + status.accepted + load.count).await?;
    Ok(SpoolRates {
        messages: load.count,
        size_bytes: params.size_bytes,
        spool_bytes: status.bytes,
        send_us,
        accepted_per_s,
        open_ms,
        drained_per_s,
        producer_per_s,
    })
}

async fn fill(spool: &Spool, load: &SpoolLoad) -> Result<(), BenchError> {
    let mut messages = load.messages().peekable();
    while messages.peek().is_some() {
        let mut group = spool.messages();
        for message in messages
            .by_ref()
            .take(GROUP_BYTES.div_ceil(load.size_bytes.max(1)))
        {
            group.push(&message)?;
        }
        group.send().await?;
    }
    Ok(())
}

async fn single_sends(spool: &Spool, load: &SpoolLoad) -> Result<Option<Latency>, BenchError> {
    let mut latencies = Latencies::new()?;
    for (message, _) in load.messages().zip(0..SINGLE_SENDS) {
        let (start, mut group) = (MonotonicTime::now(), spool.messages());
        group.push(&message)?;
        group.send().await?;
        latencies.record(MonotonicTime::now().micros_since(start), 1);
    }
    latencies.summary()
}

/// How many records the topic has got, according to the leaders of its partitions.
async fn stored(client: &Client, topic: &str) -> Result<u64, BenchError> {
    let mut records = 0;
    for (_, partition) in client
        .admin()
        .topic(topic)
        .await?
        .partitions
        .iter()
        .zip(0..)
    {
        records += client
            .read(topic)
            .partition(partition)
            .last(1)
            .await?
            .tail
            .get();
    }
    Ok(records)
}

async fn expect_stored(client: &Client, topic: &str, expected: u64) -> Result<(), BenchError> {
    match stored(client, topic).await? {
        found if found == expected => Ok(()),
        found => Err(BenchError::Cluster(format!(
            "the topic has got {found} records instead of {expected}; does another program publish to it?"
        ))),
    }
}
