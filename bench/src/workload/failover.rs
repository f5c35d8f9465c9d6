//! `failover`: kills the leader during steady publishing.

use crate::error::BenchError;
use crate::meter::LongestGap;
use crate::schema::Failover;
use crate::workers::WorkerTotals;
use crate::workload::context::{RunContext, RunProgress};
use crate::workload::phase::{Kill, LoadPlan};
use crate::workload::results::WorkloadResult;
use crate::workload::topic::{PartitionLeader, Topic};
use crate::workload::{phase, results};

pub(super) async fn run(
    context: &RunContext<'_>,
    topic: &Topic<'_>,
) -> Result<WorkloadResult, BenchError> {
    let PartitionLeader {
        name,
        pid,
        replicas,
    } = topic.leader().await?;
    if replicas < 3 {
        let text = "with fewer than three replicas no other broker can take over: restart the killed broker";
        (context.environment.on_progress)(RunProgress::ActionNeeded(text));
    }
    let after = context.params.duration / 3;
    let kill = Kill {
        after,
        name: name.clone(),
        pid,
    };
    let by_us = kill.pid.is_some() && context.environment.may_kill;
    let plan = LoadPlan {
        kill: Some(kill),
        ..LoadPlan::for_workload(context)
    };
    let measured = phase::run(context, &plan).await?;
    let gap = |value: fn(&WorkerTotals) -> LongestGap| {
        let longest = measured
            .outcome
            .worker_totals
            .iter()
            .map(value)
            .map(|gap| gap.longest)
            .max();
        longest.unwrap_or_default().as_secs_f64() * 1e3
    };
    let ack_gap_ms = gap(|totals| totals.ack_gap);
    let delivery_gap_ms = gap(|totals| totals.delivery_gap);
    let mut result = results::compute(context.params, measured)?;
    let new_leader = topic.leader().await?;
    result.results.failover = Some(Failover {
        killed: name,
        by_us,
        at_s: after.as_secs_f64(),
        ack_gap_ms,
        delivery_gap_ms,
        new_leader: Some(new_leader.name),
    });
    Ok(result)
}
