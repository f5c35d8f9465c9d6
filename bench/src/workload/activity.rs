//! Reads the counters of the brokers and of the machine at both ends of the measured time.

use std::collections::BTreeMap;

use quorate::{BrokerId, Client, DebugPart};

use crate::clock::MonotonicTime;
use crate::costs::{Activity, ThreadUsage};
use crate::machine;
use crate::params::Mode;
use crate::workers::TargetConfig;
use crate::workload::context::RunContext;

const FLUSHES: &str = "quorate_fsync_latency_seconds_count ";
const BUSIEST_TASKS: &str = "quorate_busiest_task_seconds_total{";

struct Counters {
    at: MonotonicTime,
    /// Name and CPU seconds, by broker and thread id.
    threads: BTreeMap<(String, u32), (String, f64)>,
    datagrams: Option<u64>,
    disk_bytes: Option<u64>,
    brokers: Option<Vec<BrokerSample>>,
}

/// What the metrics of one broker have counted so far.
struct BrokerSample {
    at: MonotonicTime,
    flushes: u64,
    /// The seconds of the busiest task of each pool.
    task_seconds: Vec<f64>,
}

impl BrokerSample {
    fn parse(metrics: &str) -> Option<Self> {
        let flushes = metrics
            .lines()
            .find_map(|line| line.strip_prefix(FLUSHES))?;
        let tasks = metrics
            .lines()
            .filter(|line| line.starts_with(BUSIEST_TASKS));
        let seconds = tasks.map(|line| line.rsplit_once(' ')?.1.parse().ok());
        Some(Self {
            at: MonotonicTime::now(),
            flushes: flushes.parse().ok()?,
            task_seconds: seconds.collect::<Option<_>>()?,
        })
    }

    fn busiest_task_us_per_s(&self, earlier: &Self) -> Option<f64> {
        let pools = self.task_seconds.iter().zip(&earlier.task_seconds);
        let seconds = pools
            .map(|(after, before)| after - before)
            .reduce(f64::max)?;
        (seconds >= 0.0).then(|| seconds * 1e6 / self.at.since(earlier.at).as_secs_f64())
    }
}

/// What the brokers do between `from` and `until`. `None` for other brokers than Quorate, and for
/// workloads that do not publish steadily for that time.
pub(super) async fn measure(
    context: &RunContext<'_>,
    from: MonotonicTime,
    until: MonotonicTime,
) -> Option<Activity> {
    let steady = matches!(
        context.params.mode,
        Mode::Pub | Mode::E2e | Mode::Fanout | Mode::Mixed | Mode::Keys | Mode::Soak
    );
    if !steady || !matches!(context.target, TargetConfig::Quorate { .. }) {
        return None;
    }
    let cluster = context.environment.client.admin().cluster().await.ok()?;
    let brokers: Vec<_> = cluster.brokers.iter().map(|broker| broker.id).collect();
    let first = read(context, &brokers, from).await;
    let last = read(context, &brokers, until).await;
    let seconds = last.at.since(first.at).as_secs_f64();
    let threads = last.threads.into_iter().filter_map(|(key, (name, cpu_s))| {
        let before = first.threads.get(&key).map_or(0.0, |(_, cpu_s)| *cpu_s);
        (cpu_s > before).then(|| ThreadUsage {
            process: key.0,
            name,
            cores: (cpu_s - before) / seconds,
        })
    });

    let samples = first.brokers.as_ref().zip(last.brokers.as_ref());
    let samples = samples.map(|(first, last)| first.iter().zip(last));
    let flushes = samples.clone().and_then(|samples| {
        samples
            .map(|(first, last)| per_second((first.at, first.flushes), (last.at, last.flushes)))
            .sum()
    });
    let busiest_task_us_per_s = samples.and_then(|samples| {
        samples
            .filter_map(|(first, last)| last.busiest_task_us_per_s(first))
            .reduce(f64::max)
    });

    let datagrams = first.datagrams.zip(last.datagrams);
    let disk_bytes = first.disk_bytes.zip(last.disk_bytes);
    let disk_bytes_per_s =
        disk_bytes.and_then(|(before, after)| per_second((first.at, before), (last.at, after)));
    let topic = context
        .environment
        .client
        .admin()
        .topic(&context.topic)
        .await;
    let stored_bytes = topic
        .ok()
        .map(|topic| f64::from(topic.summary.replicas) * context.params.size_bytes as f64);
    Some(Activity {
        disk_payloads_per_s: disk_bytes_per_s
            .zip(stored_bytes)
            .map(|(written, each)| written / each),
        flushes_per_s: flushes,
        busiest_task_us_per_s,
        datagrams_per_s: datagrams
            .and_then(|(before, after)| per_second((first.at, before), (last.at, after))),
        threads: threads.collect(),
        has_all_threads: context.has_all_servers,
    })
}

/// `None` if the counter went back, as it does when a broker restarts.
fn per_second(first: (MonotonicTime, u64), last: (MonotonicTime, u64)) -> Option<f64> {
    Some(last.1.checked_sub(first.1)? as f64 / last.0.since(first.0).as_secs_f64().max(1e-9))
}

async fn read(context: &RunContext<'_>, brokers: &[BrokerId], at: MonotonicTime) -> Counters {
    tokio::time::sleep(at.since(MonotonicTime::now())).await;
    let threads = context.servers.iter().flat_map(|server| {
        let threads = machine::threads(server.pid).into_iter();
        threads.map(|(id, name, cpu_s)| ((server.name.clone(), id), (name, cpu_s)))
    });
    let pids = context.servers.iter().map(|server| server.pid);
    Counters {
        at: MonotonicTime::now(),
        disk_bytes: machine::device_bytes_written(pids).filter(|_| context.has_all_servers),
        threads: threads.collect(),
        datagrams: machine::datagrams_sent().filter(|_| context.has_local_servers()),
        brokers: sample_brokers(context.environment.client, brokers).await,
    }
}

/// `None` unless all brokers tell this client their metrics: only administrators may ask.
async fn sample_brokers(client: &Client, brokers: &[BrokerId]) -> Option<Vec<BrokerSample>> {
    let mut asking = tokio::task::JoinSet::new();
    for &broker in brokers {
        let admin = client.admin();
        asking.spawn(async move {
            let metrics = admin.debug_report(broker, DebugPart::METRICS).await.ok()?;
            Some((broker, BrokerSample::parse(&metrics.text)?))
        });
    }
    let counts: Option<BTreeMap<_, _>> = asking.join_all().await.into_iter().collect();
    Some(counts?.into_values().collect())
}
