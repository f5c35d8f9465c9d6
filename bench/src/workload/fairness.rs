//! `fairness`: the latency of a low-rate ("modest") publisher, on an idle cluster and while
//! producers of another ("heavy") identity run at full speed.

use std::time::Duration;

use crate::error::BenchError;
use crate::params::Params;
use crate::schema::{Interference, Results};
use crate::workers::{Consumers, PaceConfig};
use crate::workload::context::{RunContext, RunEnvironment, RunProgress};
use crate::workload::phase::LoadPlan;
use crate::workload::results::WorkloadResult;
use crate::workload::topic::Topic;
use crate::workload::{phase, results};

/// The heavy load starts this much earlier, so that the modest publisher never sees an idle
/// cluster.
const HEAD_START: Duration = Duration::from_secs(1);

/// `heavy` has the topic of the run. The modest publisher gets another one.
pub(super) async fn run(
    context: &RunContext<'_>,
    heavy: &RunContext<'_>,
) -> Result<WorkloadResult, BenchError> {
    let params = Params {
        partitions: 1,
        producers: 1,
        processes: 1,
        ..context.params.clone()
    };
    let environment = RunEnvironment {
        on_progress: &|_| {},
        ..*context.environment
    };
    let topic =
        Topic::prepare(environment.client, context.environment.on_progress, &params).await?;
    let result = compare(
        &topic.context(&environment, &params, context.options),
        heavy,
    )
    .await;
    topic.delete_if_created().await;
    result
}

async fn compare(
    modest: &RunContext<'_>,
    heavy: &RunContext<'_>,
) -> Result<WorkloadResult, BenchError> {
    let params = heavy.params;
    let on_progress = heavy.environment.on_progress;
    let steady = LoadPlan::new(
        modest.params,
        PaceConfig::Rate(params.rate),
        Consumers::default(),
    );
    let full_speed = LoadPlan::new(
        params,
        PaceConfig::InFlight(params.in_flight),
        Consumers::default(),
    );
    on_progress(RunProgress::Started("measuring the modest publisher alone"));
    let idle = measure(modest, &steady).await?.results;
    on_progress(RunProgress::Started("measuring the heavy identity alone"));
    let alone = measure(heavy, &full_speed).await?.results;
    on_progress(RunProgress::Started("measuring both"));
    let earlier = LoadPlan {
        warmup: params.warmup + HEAD_START,
        ..full_speed
    };
    let later = async {
        tokio::time::sleep(HEAD_START).await;
        measure(modest, &steady).await
    };
    let (beside, mut result) = tokio::try_join!(measure(heavy, &earlier), later)?;
    let results = &mut result.results;
    let beside = beside.results;
    let median = |results: &Results| results.ack_latency_us.as_ref().map_or(0, |acks| acks.p50);
    for other in [&idle, &alone, &beside] {
        results.errors += other.errors;
        results.first_error = results
            .first_error
            .take()
            .or_else(|| other.first_error.clone());
    }
    results.broker_cpu_s_per_million = None;
    results.fairness = Some(Interference {
        p50_ratio: median(results) as f64 / median(&idle).max(1) as f64,
        idle_ack_latency_us: idle.ack_latency_us,
        heavy_alone_mb_per_s: alone.mb_per_s,
        heavy_beside_mb_per_s: beside.mb_per_s,
    });
    Ok(result)
}

async fn measure(context: &RunContext<'_>, plan: &LoadPlan) -> Result<WorkloadResult, BenchError> {
    results::compute(context.params, phase::run(context, plan).await?)
}
