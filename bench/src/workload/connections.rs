//! `connections`: measures the cost of idle clients and of slow clients.

use std::time::Duration;

use crate::clock::MonotonicTime;
use crate::error::BenchError;
use crate::schema::{Connections, Results};
use crate::workers::{Consumers, PaceConfig, Workers};
use crate::workload::context::{RunContext, RunProgress};
use crate::workload::phase;
use crate::workload::phase::LoadPlan;
use crate::workload::results::WorkloadResult;

/// How long the topic that slow clients read is filled.
const FILLING: Duration = Duration::from_millis(500);
/// Wait this long after connecting clients, so that the brokers' memory includes them.
const SETTLING: Duration = Duration::from_secs(2);

pub(super) async fn run(context: &RunContext<'_>) -> Result<WorkloadResult, BenchError> {
    let params = context.params;
    let on_progress = context.environment.on_progress;
    on_progress(RunProgress::Started("filling a topic"));
    let pace = PaceConfig::InFlight(params.in_flight);
    let filling = LoadPlan {
        producers: 1,
        warmup: Duration::ZERO,
        duration: FILLING,
        ..LoadPlan::new(params, pace, Consumers::default())
    };
    phase::run(context, &filling).await?;

    let brokers = context.server_monitor();
    let empty = brokers.rss_bytes();
    on_progress(RunProgress::Started("connecting idle clients"));
    let idle = Consumers {
        idle: params.consumers,
        ..Consumers::default()
    };
    let idle = connect(context, idle).await?;
    let handshakes_per_s = f64::from(params.consumers) / idle.connecting.as_secs_f64().max(1e-9);
    tokio::time::sleep(SETTLING).await;
    let with_idle = brokers.rss_bytes();

    on_progress(RunProgress::Started("connecting slow clients"));
    let slow = Consumers {
        slow: params.consumers,
        ..Consumers::default()
    };
    let slow = connect(context, slow).await?;
    tokio::time::sleep(SETTLING).await;
    let with_slow = brokers.rss_bytes();

    on_progress(RunProgress::Started("measuring idle and slow clients"));
    let (idle, slow) = (idle.begin(0).await?, slow.begin(0).await?);
    let started = MonotonicTime::now();
    let mut held = context.server_monitor();
    held.sample();
    // The clients disconnect after this time; disconnecting is not part of the measured cost.
    let connected = async {
        tokio::time::sleep(params.warmup + params.duration).await;
        held.sample();
        Ok(MonotonicTime::now().since(started).as_secs_f64())
    };
    let (seconds, idle, slow) = tokio::try_join!(connected, idle.finish(), slow.finish())?;
    let each = |more: u64, less: u64| {
        let bytes = more.saturating_sub(less) as f64 / f64::from(params.consumers);
        context.has_all_servers.then_some(bytes)
    };
    let usage = held.usage(started);
    let cpu: f64 = usage.iter().map(|process| process.cpu_s).sum();
    drop((idle, slow));
    let results = Results {
        connections: Some(Connections {
            idle: params.consumers,
            slow: params.consumers,
            handshakes_per_s,
            broker_bytes_per_idle: each(with_idle, empty),
            broker_bytes_per_slow: each(with_slow, with_idle),
            broker_cpu: context.has_all_servers.then_some(cpu / seconds),
        }),
        ..Results::default()
    };
    Ok(WorkloadResult {
        costs: None,
        results,
        processes: usage,
        intervals: Vec::new(),
        began: started,
    })
}

/// Connects consumers without publishing.
async fn connect(context: &RunContext<'_>, consumers: Consumers) -> Result<Workers, BenchError> {
    let plan = LoadPlan {
        producers: 0,
        ..LoadPlan::new(context.params, PaceConfig::InFlight(1), consumers)
    };
    let program = context.environment.worker_program;
    Workers::start(program, &plan.assignments(context)).await
}
