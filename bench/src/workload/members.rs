//! `members`: the latency of consumer groups, and the memory that brokers need for idle members and
//! for records in flight.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use quorate::{Client, Group, GroupRecord};
use tokio::task::JoinSet;

use crate::clock::MonotonicTime;
use crate::error::BenchError;
use crate::machine::ProcessMonitor;
use crate::schema::Results;
use crate::workload::context::{RunContext, RunProgress};
use crate::workload::results::WorkloadResult;
use crate::workload::topic::Topic;
use crate::workload::{catch_up, member_latency};

/// Wait this long before the brokers' memory is read: a member has joined when the first broker has
/// accepted it.
const SETTLING: Duration = Duration::from_secs(2);
/// The most records of one member: the limit of `group.in_flight_max`.
const HELD_MAX: usize = 16_384;
/// The most payload bytes that one member holds, well below what a broker leases to it.
const HELD_BYTES_MAX: usize = 2 << 20;

pub(super) async fn run(context: &RunContext<'_>) -> Result<WorkloadResult, BenchError> {
    let environment = context.environment;
    let params = context.params;
    let began = MonotonicTime::now();
    let mut brokers = context.server_monitor();
    brokers.sample();
    let settings = environment.settings.iter();
    let client = settings
        .fold(Client::builder(), |builder, (key, value)| {
            builder.set(key, value)
        })
        .await?;
    let prepare = || Topic::prepare(environment.client, environment.on_progress, params);
    let topics = [prepare().await?, prepare().await?, prepare().await?];
    let names = topics.each_ref().map(Topic::name);
    let results = Box::pin(measure(context, &client, names)).await;
    brokers.sample();
    let admin = environment.client.admin();
    let deleting = async {
        for group in admin.groups().await? {
            if group.name == context.topic || names.contains(&group.name.as_str()) {
                admin.delete_group(&group.name).await?;
            }
        }
        Ok::<_, quorate::Error>(())
    };
    if let Err(error) = deleting.await {
        let left =
            format!("the groups of the run are left behind: {error}; see quorate group list");
        (environment.on_progress)(RunProgress::LeftBehind(&left));
    }
    for topic in &topics {
        topic.delete_if_created().await;
    }
    Ok(WorkloadResult {
        costs: None,
        results: results?,
        processes: brokers.usage(began),
        intervals: Vec::new(),
        began,
    })
}

async fn measure(
    context: &RunContext<'_>,
    client: &Client,
    topics: [&str; 3],
) -> Result<Results, BenchError> {
    let params = context.params;
    let on_progress = context.environment.on_progress;
    on_progress(RunProgress::Started("measuring latency"));
    let mut results = member_latency::measure(context, client, topics).await?;
    let costs = results.members.get_or_insert_default();

    on_progress(RunProgress::Started("joining with idle members"));
    let memory = BrokerMemory::now(context);
    let mut idle = Vec::new();
    for _ in 0..params.consumers {
        idle.push(join(client, &context.topic, 1).await?);
    }
    let bytes = memory.growth().await;
    costs.idle = params.consumers;
    costs.broker_bytes_per_idle = bytes.map(|bytes| bytes as f64 / f64::from(params.consumers));

    // The idle members stay connected, so that the brokers cannot reuse their memory for the
    // records.
    if params.messages > 0 {
        let filled = catch_up::fill(context).await?;
        costs.in_flight = filled.map_or(0, |filled| filled.total.counts.acked);
        on_progress(RunProgress::Started("taking all records"));
        costs.broker_bytes_in_flight = hold_all(context, client, costs.in_flight).await?;
    }
    let closing: JoinSet<()> = idle.into_iter().map(Group::close).collect();
    closing.join_all().await;
    Ok(results)
}

/// Joins the work queue that is named like its topic.
async fn join(client: &Client, topic: &str, records: usize) -> Result<Group, BenchError> {
    let joining = client.group(topic).topics([topic]).in_flight_max(records);
    Ok(joining.set("group.order", "none").await?)
}

/// Members take all records, and acknowledge a random half. Returns how much memory a broker needs
/// for the other half.
async fn hold_all(
    context: &RunContext<'_>,
    client: &Client,
    records: u64,
) -> Result<Option<u64>, BenchError> {
    let memory = BrokerMemory::now(context);
    let share = (HELD_BYTES_MAX / context.params.size_bytes).clamp(1, HELD_MAX);
    let mut left = usize::try_from(records).unwrap_or(usize::MAX);
    let mut members = Vec::new();
    while left > 0 {
        let count = share.min(left);
        let mut member = join(client, &context.topic, count).await?;
        let mut held = Vec::with_capacity(count);
        for _ in 0..count {
            held.push(member_latency::expect_record(member.next()).await?);
        }
        members.push((member, held));
        left -= count;
    }
    let random = RandomState::new();
    for (member, held) in &mut members {
        let half = held.extract_if(.., |record| random.hash_one(record.offset) % 2 == 0);
        half.for_each(GroupRecord::ack);
        member.commit().await?;
    }
    let bytes = memory.growth().await;
    for (member, held) in members {
        held.into_iter().for_each(GroupRecord::ack);
        member.commit().await?;
        member.close().await;
    }
    Ok(bytes)
}

/// The resident memory of each broker on this machine, at one time.
struct BrokerMemory(Vec<(u64, ProcessMonitor)>);

impl BrokerMemory {
    fn now(context: &RunContext<'_>) -> Self {
        let each = context.servers.iter().map(|server| {
            let mut monitor = ProcessMonitor::default();
            monitor.watch(&server.name, server.pid);
            (monitor.rss_bytes(), monitor)
        });
        Self(each.collect())
    }

    /// The largest memory growth of any broker since the sample.
    async fn growth(self) -> Option<u64> {
        tokio::time::sleep(SETTLING).await;
        let each = self.0.iter();
        each.map(|(before, monitor)| monitor.rss_bytes().saturating_sub(*before))
            .max()
    }
}
