//! `quota`: fills a topic at full speed under a quota, reads it under the same quota, and compares
//! both rates with it.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::error::BenchError;
use crate::params::Params;
use crate::schema::QuotaRates;
use crate::workload::catch_up;
use crate::workload::context::RunContext;
use crate::workload::results::WorkloadResult;

/// The principal of the load.
const NEIGHBOR: &str = "client/bench-neighbor";

pub(super) async fn run(context: &RunContext<'_>) -> Result<WorkloadResult, BenchError> {
    let params = context.params;
    let admin = context.environment.client.admin();
    let partitions = admin.topic(&context.topic).await?.partitions;
    let leaders: BTreeSet<_> = partitions
        .iter()
        .filter_map(|partition| partition.leader)
        .collect();
    let leaders = u32::try_from(leaders.len()).unwrap_or(u32::MAX);
    let bytes_per_s = in_time(
        params.rate * params.size_bytes as f64,
        Duration::from_secs(1),
    );
    let filling = Params {
        messages: in_time(params.rate * f64::from(leaders), params.duration).max(1),
        rate: 0.0,
        ..params.clone()
    };
    let context = RunContext {
        params: &filling,
        topic: context.topic.clone(),
        group: None,
        target: context.target.clone(),
        servers: context.servers.clone(),
        ..*context
    };
    let quota = admin.set_quota(NEIGHBOR);
    quota.publish(bytes_per_s).deliver(bytes_per_s).await?;
    let measured = fill_and_read(&context).await;
    let removed = admin.remove_quota(NEIGHBOR).await;
    let (published_per_s, mut result) = measured?;
    removed?;
    let allowed_per_s = params.rate * f64::from(leaders);
    result.results.quota = Some(QuotaRates {
        bytes_per_s,
        leaders,
        publish_ratio: published_per_s / allowed_per_s,
        deliver_ratio: result.results.msgs_per_s / allowed_per_s,
    });
    Ok(result)
}

/// Returns the published messages per second, and the results of reading.
async fn fill_and_read(context: &RunContext<'_>) -> Result<(f64, WorkloadResult), BenchError> {
    let filled = catch_up::fill(context)
        .await?
        .ok_or_else(|| BenchError::Cluster("`quota` needs a new topic".to_owned()))?;
    let seconds = filled.last_ack().since(filled.start).as_secs_f64();
    let counts = &filled.total.counts;
    let mut read = catch_up::read(context).await?;
    read.outcome.published = filled.outcome.published;
    let mut result = catch_up::read_results(context.params, read)?;
    let results = &mut result.results;
    results.sent = counts.sent;
    results.acked = counts.acked;
    results.errors += counts.errors;
    let mut totals = filled.outcome.worker_totals.into_iter();
    results.first_error = totals
        .find_map(|totals| totals.first_error)
        .or_else(|| results.first_error.take());
    Ok((counts.acked as f64 / seconds.max(1e-9), result))
}

/// The count that a per-second rate reaches in `time`, rounded down.
fn in_time(per_second: f64, time: Duration) -> u64 {
    let total = Duration::try_from_secs_f64(per_second * time.as_secs_f64());
    total.map_or(u64::MAX, |total| total.as_secs())
}
