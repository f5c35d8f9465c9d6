//! `sub`: reads a topic from its beginning while publishing continues.

use std::time::Duration;

use crate::error::BenchError;
use crate::params::Params;
use crate::workers::{Consumers, PaceConfig};
use crate::workload::context::{RunContext, RunProgress};
use crate::workload::phase::{LoadPlan, Measurement};
use crate::workload::results::WorkloadResult;
use crate::workload::{phase, results};

/// The time limit for filling a topic with a fixed number of messages; no run comes near it.
const FILLING_MAX: Duration = Duration::from_secs(86_400);
/// The numbers of the phases that fill and read the topic.
pub(super) const FILLING: u64 = 0;
const READING: u64 = 1;

/// First fills a created topic; an existing topic is read as it is.
pub(super) async fn run(context: &RunContext<'_>) -> Result<WorkloadResult, BenchError> {
    let filled = fill(context).await?;
    let published = filled.map_or_else(Vec::new, |filled| filled.outcome.published);
    let mut measured = read(context).await?;
    // Messages that were published during reading are not all read, so they are not expected.
    measured.outcome.published = published;
    read_results(context.params, measured)
}

/// Fills a created topic with the given number of messages, or for the duration of the run. `None`
/// if the user has named a topic.
pub(super) async fn fill(context: &RunContext<'_>) -> Result<Option<Measurement>, BenchError> {
    let params = context.params;
    if params.topic.is_some() {
        return Ok(None);
    }
    (context.environment.on_progress)(RunProgress::Started("filling the topic"));
    let pace = PaceConfig::InFlight(params.in_flight);
    let (duration, messages_max) = match params.messages {
        0 => (params.duration, u64::MAX),
        messages => (FILLING_MAX, messages.div_ceil(params.producers.into())),
    };
    let filling = LoadPlan {
        warmup: Duration::ZERO,
        duration,
        messages_max,
        phase: FILLING,
        ..LoadPlan::new(params, pace, Consumers::default())
    };
    Ok(Some(phase::run(context, &filling).await?))
}

/// Reads the topic from its beginning to the end that it had at the start.
pub(super) async fn read(context: &RunContext<'_>) -> Result<Measurement, BenchError> {
    let params = context.params;
    (context.environment.on_progress)(RunProgress::Started("reading the topic"));
    let consumers = Consumers {
        catch_up: params.consumers,
        ..Consumers::default()
    };
    let publishing = params.rate > 0.0;
    let reading = LoadPlan {
        producers: if publishing { params.producers } else { 0 },
        warmup: Duration::ZERO,
        phase: READING,
        expected: FILLING,
        ..LoadPlan::new(params, PaceConfig::Rate(params.rate), consumers)
    };
    phase::run(context, &reading).await
}

/// The results of reading.
pub(super) fn read_results(
    params: &Params,
    measured: Measurement,
) -> Result<WorkloadResult, BenchError> {
    let caught_up = measured.caught_up.unwrap_or(measured.until);
    let seconds = caught_up.since(measured.start).as_secs_f64().max(1e-9);
    let read = measured.total.counts.read_back;
    let has_all_servers = measured.has_all_servers;
    let mut result = results::compute(params, measured)?;
    let cpu_s = results::broker_cpu_s(&result.processes, has_all_servers).filter(|_| read > 0);
    let results = &mut result.results;
    if results.acked == 0 {
        results.broker_cpu_s_per_million = cpu_s.map(|cpu_s| cpu_s * 1e6 / read as f64);
    }
    results.saturated = false;
    results.received = read;
    results.duration_s = seconds;
    results.msgs_per_s = read as f64 / seconds;
    results.deliveries_per_s = results.msgs_per_s;
    results.mb_per_s = results.msgs_per_s * params.size_bytes as f64 / 1e6;
    Ok(result)
}
