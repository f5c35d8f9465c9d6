//! `keys`: publishes to a compacted topic, waits until it is compacted, then measures how much
//! space it takes and how fast the newest message of a key is found.

use std::time::Duration;

use quorate::Client;

use crate::clock::MonotonicTime;
use crate::error::BenchError;
use crate::histogram::Latencies;
use crate::params::{Mode, Params};
use crate::schema::{Latency, Lookups};
use crate::workload::context::{RunContext, RunProgress};
use crate::workload::phase::LoadPlan;
use crate::workload::results::WorkloadResult;
use crate::workload::topic::Topic;
use crate::workload::{phase, results};

/// The longest run against the uncompacted topic.
const PLAIN_TIME_MAX: Duration = Duration::from_secs(10);
/// Compaction counts as finished once the topic's size is stable for this long.
const SETTLED: Duration = Duration::from_secs(10);
/// The longest wait for compaction.
const SETTLING_MAX: Duration = Duration::from_secs(120);
/// How long keys are looked up, one after the other.
const LOOKUP_TIME: Duration = Duration::from_secs(5);
/// Warm-up lookups: the first one builds the index of the newest messages.
const WARMUP_LOOKUPS: u64 = 100;
/// The step between two looked-up keys. It is prime, so that every key is visited.
const STRIDE: u64 = 1_000_003;

pub(super) async fn run(context: &RunContext<'_>) -> Result<WorkloadResult, BenchError> {
    (context.environment.on_progress)(RunProgress::Started("publishing to a plain topic"));
    let plain_ack_latency_us = plain_acks(context).await?;
    (context.environment.on_progress)(RunProgress::Started("publishing to a compacted topic"));
    let measured = phase::run(context, &LoadPlan::for_workload(context)).await?;
    // Each producer begins with the first key.
    let published = measured.outcome.published.iter();
    let published = published
        .map(|producer| producer.acked.count())
        .max()
        .unwrap_or(0);
    let mut found = results::compute(context.params, measured)?;
    let client = context.environment.client;
    (context.environment.on_progress)(RunProgress::Started("waiting for compaction"));
    let stored = settled_bytes(client, &context.topic).await?;
    (context.environment.on_progress)(RunProgress::Started("looking keys up"));
    let keys = u64::from(context.params.keys).min(published).max(1);
    let latencies = look_up(client, &context.topic, keys, u64::MAX).await?;
    let count = latencies.histogram().len();
    let repeated = look_up(client, &context.topic, keys, count).await?;
    let newest = keys as f64 * context.params.size_bytes as f64;
    found.results.lookups = Some(Lookups {
        keys,
        latency_us: latencies.summary()?,
        stored_per_newest: stored as f64 / newest,
        repeated_latency_us: repeated.summary()?,
        plain_ack_latency_us,
    });
    Ok(found)
}

/// The latency of the same load on a topic that is not compacted.
async fn plain_acks(context: &RunContext<'_>) -> Result<Option<Latency>, BenchError> {
    let params = Params {
        mode: Mode::Pub,
        duration: context.params.duration.min(PLAIN_TIME_MAX),
        ..context.params.clone()
    };
    let environment = context.environment;
    let topic = Topic::prepare(environment.client, environment.on_progress, &params).await?;
    let context = topic.context(environment, &params, context.options);
    let measured = phase::run(&context, &LoadPlan::for_workload(&context)).await;
    topic.delete_if_created().await;
    measured?.total.acks.summary()
}

/// The bytes that a replica stores after compaction.
async fn settled_bytes(client: &Client, topic: &str) -> Result<u64, BenchError> {
    let began = MonotonicTime::now();
    let mut bytes = 0;
    let mut since = began;
    loop {
        let found = client.admin().topic(topic).await?.summary.bytes;
        let now = MonotonicTime::now();
        if found != bytes {
            bytes = found;
            since = now;
        }
        if now.since(since) >= SETTLED || now.since(began) >= SETTLING_MAX {
            return Ok(bytes);
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Measures at most `most` lookups. Each call asks for the same keys in the same order.
async fn look_up(
    client: &Client,
    topic: &str,
    keys: u64,
    most: u64,
) -> Result<Latencies, BenchError> {
    let mut latencies = Latencies::new()?;
    let began = MonotonicTime::now();
    let mut number = 0;
    while number < WARMUP_LOOKUPS
        || (number - WARMUP_LOOKUPS < most && MonotonicTime::now().since(began) < LOOKUP_TIME)
    {
        let key = (number * STRIDE % keys).to_le_bytes().to_vec();
        let asked = MonotonicTime::now();
        let record = client.get(topic, key).await?;
        if record.is_none() {
            return Err(BenchError::Cluster(format!(
                "a key of topic `{topic}` has no message"
            )));
        }
        if number >= WARMUP_LOOKUPS {
            let micros = MonotonicTime::now().since(asked).as_micros();
            latencies.record(u64::try_from(micros).unwrap_or(u64::MAX), 1);
        }
        number += 1;
    }
    Ok(latencies)
}
