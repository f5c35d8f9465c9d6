//! The workloads, and the report of a run.

mod activity;
mod catch_up;
mod connections;
pub(crate) mod context;
mod failover;
mod fairness;
mod group;
mod growth;
mod ids;
mod keys;
mod member_latency;
mod members;
mod phase;
mod quota;
mod recovery;
mod results;
mod spool;
mod topic;

pub use crate::workload::context::{RunEnvironment, RunProgress};
pub use crate::workload::spool::{SpoolRates, measure_spool};

use crate::clock::MonotonicTime;
use crate::error::BenchError;
use crate::options::LoadOptions;
use crate::params::{Mode, Params};
use crate::report::Run;
use crate::schema::{Report, SCHEMA, Tool};
use crate::workload::context::RunContext;
use crate::workload::phase::LoadPlan;
use crate::workload::results::WorkloadResult;
use crate::workload::topic::Topic;
use crate::{clock, machine};

/// Runs a workload. A topic that was created for the run is deleted afterwards.
///
/// `neighbor` has the client settings of a second identity, `client/bench-neighbor`, which makes
/// the heavy load of `fairness` and `quota`. With `filled_ids`, each message of `pub` has a new id,
/// and so many ids are published before the measurement; [`Run::ids`] has what they cost.
///
/// # Errors
///
/// The parameters are out of range or do not suit each other, a broker refused a request or was
/// unreachable for longer than the delivery timeout, or a load generator process failed.
pub async fn run(
    environment: &RunEnvironment<'_>,
    params: &Params,
    options: LoadOptions,
    neighbor: Option<&[(String, String)]>,
    filled_ids: Option<u64>,
) -> Result<Run, BenchError> {
    let plain = params.keys == 0 && params.topic.is_none() && params.ack.is_none();
    if filled_ids.is_some() && !(params.mode == Mode::Pub && plain) {
        return Err(BenchError::Parameter {
            name: "--ids",
            problem: "needs `pub`, without --keys, --topic and --ack",
        });
    }
    params.validate()?;
    options.validate(params)?;
    if params.mode.needs_neighbor() && neighbor.is_none() {
        return Err(BenchError::Parameter {
            name: "--nodes",
            problem: "is needed for `fairness` and `quota`, which use a second identity",
        });
    }
    let neighbor = RunEnvironment {
        settings: neighbor.unwrap_or_default(),
        ..*environment
    };
    let topic = Topic::prepare(environment.client, environment.on_progress, params).await?;
    let mut context = topic.context(environment, params, options);
    context.ids = filled_ids.is_some();
    let mut ids = None;
    let host = machine::describe(context.servers.first().map(|server| server.pid));
    let result = match params.mode {
        Mode::Failover => failover::run(&context, &topic).await,
        Mode::Recovery => Box::pin(recovery::run(&context, &topic)).await,
        Mode::Queue | Mode::Group => group::run_and_delete(&context).await,
        Mode::Fairness => {
            Box::pin(fairness::run(
                &context,
                &topic.context(&neighbor, params, options),
            ))
            .await
        }
        Mode::Quota => Box::pin(quota::run(&topic.context(&neighbor, params, options))).await,
        _ => match filled_ids {
            Some(filled) => Box::pin(ids::run(&context, filled))
                .await
                .map(|(result, costs)| {
                    ids = Some(costs);
                    result
                }),
            None => perform(&context).await,
        },
    };
    let cluster = topic.describe().await;
    topic.delete_if_created().await;
    let result = result?;
    let cluster = cluster?;
    let report = Report {
        schema: SCHEMA,
        tool: tool(),
        host,
        cluster,
        params: described(params, options, &context.topic),
        results: result.results.without_short_rates(),
        processes: result.processes,
        repeats: Vec::new(),
        skeleton: None,
        rivals: Vec::new(),
        compare: Vec::new(),
    };
    Ok(Run {
        report,
        costs: result.costs,
        ids,
        intervals: result.intervals,
        bare_path: None,
        rivals: Vec::new(),
        began: clock::unix_time().saturating_sub(MonotonicTime::now().since(result.began)),
    })
}

/// Runs a workload against any broker.
pub(crate) async fn perform(context: &RunContext<'_>) -> Result<WorkloadResult, BenchError> {
    match context.params.mode {
        Mode::Sub => catch_up::run(context).await,
        Mode::Queue | Mode::Group => group::run(context).await,
        Mode::Keys => keys::run(context).await,
        Mode::Members => members::run(context).await,
        Mode::Connections => connections::run(context).await,
        Mode::Pub
        | Mode::E2e
        | Mode::Fanout
        | Mode::Mixed
        | Mode::Failover
        | Mode::Recovery
        | Mode::Fairness
        | Mode::Quota => {
            let measured = phase::run(context, &LoadPlan::for_workload(context)).await?;
            results::compute(context.params, measured)
        }
        Mode::Soak => {
            let measured = phase::run(context, &LoadPlan::for_workload(context)).await?;
            let mut result = results::compute(context.params, measured)?;
            result.results.growth = growth::detect(&result.results.series, &result.processes);
            Ok(result)
        }
    }
}

fn tool() -> Tool {
    Tool {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        git: env!("QUORATE_BENCH_GIT").to_owned(),
        rustc: env!("QUORATE_BENCH_RUSTC").to_owned(),
        profile: if cfg!(debug_assertions) {
            "debug".to_owned()
        } else {
            "release".to_owned()
        },
        cargo_profile: env!("QUORATE_BENCH_PROFILE").to_owned(),
        opt_level: env!("QUORATE_BENCH_OPT_LEVEL").to_owned(),
    }
}

fn described(params: &Params, options: LoadOptions, topic: &str) -> serde_json::Value {
    serde_json::json!({
        "mode": params.mode, "topic": topic, "partitions": params.partitions,
        "producers": params.producers, "consumers": params.consumers,
        "processes": params.processes,
        "size_bytes": params.size_bytes, "rate": params.rate,
        "duration_s": params.duration.as_secs_f64(), "warmup_s": params.warmup.as_secs_f64(),
        "messages": params.messages, "payload": options.payload, "reread": options.reread,
        "ack": params.ack.map(|level| level.to_string()), "in_flight": params.in_flight, "keys": params.keys,
        "command": params.command,
    })
}
