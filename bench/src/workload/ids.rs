//! `pub --ids`: publishes with a new id on each message, compares that with the same load without
//! ids, then sends old ids again.

use std::time::Duration;

use quorate::{Message, MessageId};

use crate::clock::MonotonicTime;
use crate::driver::message_id;
use crate::error::BenchError;
use crate::histogram::Latencies;
use crate::params::{Mode, Params};
use crate::schema::{IdCosts, Usage};
use crate::workload::context::{RunContext, RunProgress};
use crate::workload::phase::{LoadPlan, Measurement};
use crate::workload::results::WorkloadResult;
use crate::workload::topic::Topic;
use crate::workload::{catch_up, phase, results};

/// The number of the measured phase. Its ids differ from those that fill the window.
const MEASURED: u64 = catch_up::FILLING + 1;
/// The longest run without ids.
const PLAIN_TIME_MAX: Duration = Duration::from_secs(10);
/// The longest time for which single messages are sent.
const SINGLES_TIME_MAX: Duration = Duration::from_secs(3);
/// The step between two ids that are sent again. It is prime, so that they come from all over the
/// window.
const STRIDE: u64 = 1_000_003;

/// `filled`: the ids that are published before the measurement.
pub(super) async fn run(
    context: &RunContext<'_>,
    filled: u64,
) -> Result<(WorkloadResult, IdCosts), BenchError> {
    let progress = context.environment.on_progress;
    progress(RunProgress::Started("publishing without ids"));
    let plain = without_ids(context).await?;
    // As `sub` fills its topic: `pub` would run for the whole duration.
    let filling = Params {
        mode: Mode::Sub,
        messages: filled,
        ..context.params.clone()
    };
    let filling = RunContext {
        params: &filling,
        topic: context.topic.clone(),
        group: None,
        target: context.target.clone(),
        servers: context.servers.clone(),
        ..*context
    };
    let fill = match filled {
        0 => None,
        _ => catch_up::fill(&filling).await?,
    };
    progress(RunProgress::Started("publishing with new ids"));
    let measured = phase::run(
        context,
        &LoadPlan {
            phase: MEASURED,
            ..LoadPlan::for_workload(context)
        },
    )
    .await?;
    let ids = fill
        .iter()
        .chain([&measured])
        .flat_map(|phase| &phase.outcome.published);
    let ids = ids.map(|producer| producer.acked.count()).sum();
    let oldest = fill
        .as_ref()
        .map_or((context.run + MEASURED, &measured), |fill| {
            (context.run + catch_up::FILLING, fill)
        });
    progress(RunProgress::Started("sending old ids again"));
    let (new, duplicate) = singles(context, oldest).await?;
    let result = results::compute(context.params, measured)?;
    let is_broker = |usage: &&Usage| context.servers.iter().any(|server| server.pid == usage.pid);
    let growth = result
        .processes
        .iter()
        .filter(is_broker)
        .filter_map(|after| {
            let before = plain
                .processes
                .iter()
                .find(|before| before.pid == after.pid)?;
            Some(after.rss_bytes.saturating_sub(before.rss_bytes))
        });
    let costs = IdCosts {
        ids,
        plain_msgs_per_s: plain.results.without_short_rates().msgs_per_s,
        broker_bytes_per_id: growth.max().map(|bytes| bytes as f64 / ids.max(1) as f64),
        new_latency_us: new.summary()?,
        duplicate_latency_us: duplicate.summary()?,
    };
    Ok((result, costs))
}

async fn without_ids(context: &RunContext<'_>) -> Result<WorkloadResult, BenchError> {
    let params = Params {
        duration: context.params.duration.min(PLAIN_TIME_MAX),
        ..context.params.clone()
    };
    let environment = context.environment;
    let topic = Topic::prepare(environment.client, environment.on_progress, &params).await?;
    let context = topic.context(environment, &params, context.options);
    let measured = phase::run(&context, &LoadPlan::for_workload(&context)).await;
    topic.delete_if_created().await;
    results::compute(&params, measured?)
}

/// Sends a new id and one of the first producer of a phase in turn; returns the latencies of both.
async fn singles(
    context: &RunContext<'_>,
    (run, phase): (u64, &Measurement),
) -> Result<(Latencies, Latencies), BenchError> {
    let first = phase
        .outcome
        .published
        .iter()
        .find(|published| published.producer == 0);
    let acked = first.map_or(0, |first| first.acked.count());
    let producer = context.environment.client.producer(&context.topic).await?;
    let payloads = context.payloads();
    let send = async |id: MessageId,
                      payload: &[u8],
                      is_duplicate: bool,
                      latencies: &mut Latencies| {
        let sent = MonotonicTime::now();
        let receipt = producer
            .send(Message::new(payload.to_vec()).id(id))
            .await?
            .await?;
        let micros = MonotonicTime::now().since(sent).as_micros();
        latencies.record(u64::try_from(micros).unwrap_or(u64::MAX), 1);
        if receipt.duplicate == is_duplicate {
            Ok(())
        } else {
            Err(BenchError::Cluster(format!(
                "the receipt of id {id} has `duplicate` = {}: is the deduplication window of the topic shorter than the run?",
                receipt.duplicate
            )))
        }
    };
    let (mut new, mut duplicate) = (Latencies::new()?, Latencies::new()?);
    let until = MonotonicTime::now().after(context.params.duration.min(SINGLES_TIME_MAX));
    let numbers = (0..).take_while(|_| acked > 0 && MonotonicTime::now() < until);
    for (number, payload) in numbers.zip(payloads.cycle()) {
        send(message_id(run, u32::MAX, number), payload, false, &mut new).await?;
        send(
            message_id(run, 0, number * STRIDE % acked),
            payload,
            true,
            &mut duplicate,
        )
        .await?;
    }
    Ok((new, duplicate))
}
