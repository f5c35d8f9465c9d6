//! `queue` and `group`: fills a topic, then measures how fast the members of one consumer group
//! acknowledge its messages.

use crate::error::BenchError;
use crate::ledger::Received;
use crate::params::Mode;
use crate::workload::catch_up;
use crate::workload::context::{RunContext, RunProgress};
use crate::workload::results::{RATE_SECONDS_MIN, WorkloadResult};

/// Runs against Quorate and deletes the group afterwards.
pub(super) async fn run_and_delete(context: &RunContext<'_>) -> Result<WorkloadResult, BenchError> {
    let result = run(context).await;
    if let Some(group) = &context.group {
        let admin = context.environment.client.admin();
        let deleted = admin.delete_group(&group.name).await;
        // If the run has failed, there may be no group, and the run's error says why.
        if let (Ok(_), Err(error)) = (&result, deleted) {
            let name = &group.name;
            let left = format!(
                "the group {name} is left behind: {error}; delete it with: quorate group delete {name}"
            );
            (context.environment.on_progress)(RunProgress::LeftBehind(&left));
        }
    }
    result
}

pub(super) async fn run(context: &RunContext<'_>) -> Result<WorkloadResult, BenchError> {
    let filled = catch_up::fill(context).await?;
    let measured = catch_up::read(context).await?;
    let members: Vec<Received> = measured
        .outcome
        .worker_totals
        .iter()
        .flat_map(|totals| totals.received.iter().cloned())
        .collect();
    let mut result = catch_up::read_results(context.params, measured)?;
    let results = &mut result.results;
    if context.params.mode == Mode::Queue {
        // A work queue promises no order.
        results.reordered = 0;
    }
    if let Some(filled) = filled {
        let acked: u64 = filled.total.counts.acked;
        let seconds = filled.last_ack().since(filled.from).as_secs_f64();
        results.filled_msgs_per_s = (seconds >= RATE_SECONDS_MIN).then(|| acked as f64 / seconds);
        let published = &filled.outcome.published;
        results.lost = Received::missing(&members, published);
        // Each message belongs to one member.
        let handled = published
            .iter()
            .map(|producer| producer.acked.count())
            .sum::<u64>()
            - results.lost;
        let all: u64 = members.iter().map(Received::count).sum();
        results.duplicates += all.saturating_sub(handled);
    }
    Ok(result)
}
