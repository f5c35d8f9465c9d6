//! Computes the results of a run from its counts.

use crate::clock::MonotonicTime;
use crate::error::BenchError;
use crate::params::Params;
use crate::report::Interval;
use crate::schema::{Results, Usage};
use crate::workload::phase::Measurement;

/// The results of a workload.
pub(crate) struct WorkloadResult {
    pub(crate) results: Results,
    pub(crate) processes: Vec<Usage>,
    pub(super) intervals: Vec<Interval>,
    pub(super) began: MonotonicTime,
}

/// A run that achieved a smaller share of its rate is saturated.
const ACHIEVED_MIN: f64 = 0.99;

/// Computes the results of a phase.
pub(super) fn compute(
    params: &Params,
    measured: Measurement,
) -> Result<WorkloadResult, BenchError> {
    let processes = measured.processes.usage(measured.from);
    let worker_totals = &measured.outcome.worker_totals;
    let counts = &measured.total.counts;
    let seconds_until = |last: MonotonicTime| {
        let measured = last.max(measured.until).since(measured.from);
        measured.as_secs_f64().max(1e-9)
    };
    let last_delivery = worker_totals.iter().map(|one| one.delivery_gap.last());
    let duration_s = seconds_until(measured.last_ack());
    let delivered_s = seconds_until(last_delivery.max().unwrap_or_default());
    let msgs_per_s = counts.acked as f64 / duration_s;
    let received = || worker_totals.iter().flat_map(|totals| &totals.received);
    let lost = received().map(|one| one.lost(&measured.outcome.published));
    let brokers: Vec<_> = processes
        .iter()
        .filter(|one| !one.name.starts_with("load-"))
        .map(|one| one.cpu_s)
        .collect();
    let measurable = !brokers.is_empty() && counts.acked > 0;
    let results = Results {
        open_loop: params.rate > 0.0,
        saturated: msgs_per_s < ACHIEVED_MIN * params.rate,
        sent: counts.sent,
        acked: counts.acked,
        received: counts.received,
        errors: counts.errors,
        duplicates: received().map(|one| one.duplicates).sum(),
        lost: lost.sum(),
        reordered: received().map(|one| one.reordered).sum(),
        duration_s,
        msgs_per_s,
        mb_per_s: msgs_per_s * params.size_bytes as f64 / 1e6,
        deliveries_per_s: counts.received as f64 / delivered_s,
        broker_cpu_s_per_million: measurable
            .then(|| brokers.iter().sum::<f64>() * 1e6 / counts.acked as f64),
        first_error: worker_totals.iter().find_map(|one| one.first_error.clone()),
        ack_latency_us: measured.total.acks.summary()?,
        e2e_latency_us: measured.total.deliveries.summary()?,
        series: measured.total.series,
        ..Results::default()
    };
    Ok(WorkloadResult {
        results,
        processes,
        intervals: measured.total.intervals,
        began: measured.from,
    })
}
