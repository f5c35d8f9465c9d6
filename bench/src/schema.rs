//! The result of a run, in the fixed schema that scripts read.
//!
//! Fields are added, and never changed. A field that does not apply is absent or null. Latencies
//! are in microseconds, and names end with their unit.
//!
//! `cargo xtask docs` turns the comments of the public structs here and in `costs.rs` into the
//! tables of the manual, so write them for a reader of the JSON.

use serde::{Deserialize, Serialize};

/// Version of the schema.
pub(crate) const SCHEMA: u32 = 1;

/// The report of a run. Its JSON also has `costs`, which is what a message cost the brokers, and
/// with `--ids` the field `ids`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// Version of this schema.
    pub schema: u32,
    /// The program that measured.
    pub tool: Tool,
    /// The machine that the load generator ran on.
    pub host: HostInfo,
    /// The measured cluster.
    pub cluster: ClusterFacts,
    /// The parameters of the run.
    pub params: serde_json::Value,
    /// The measured results.
    pub results: Results,
    /// Resources used by each process: brokers on this machine, and load generators.
    #[serde(default)]
    pub processes: Vec<Usage>,
    /// Medians and ranges over all runs, with `--repeat`; `results` are those of the median run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repeats: Vec<Spread>,
    /// Comparison with the bare path, with `--skeleton`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skeleton: Option<SkeletonComparison>,
    /// Comparison with other brokers, with `--against`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rivals: Vec<RivalReport>,
    /// Comparison with an older report, with `--compare`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub compare: Vec<Comparison>,
}

/// The program that measured, and how it was built.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Tool {
    /// Version of the command.
    pub version: String,
    /// The commit it was built from; `-dirty` with changes, `unknown` outside a repository.
    #[serde(default)]
    pub git: String,
    /// The compiler that built it.
    pub rustc: String,
    /// `debug` with debug assertions, else `release`.
    #[serde(default)]
    pub profile: String,
    /// The cargo profile that built it, such as `release` or `dev`.
    #[serde(default)]
    pub cargo_profile: String,
    /// Its optimisation level; results of level `0` are not worth publishing.
    #[serde(default)]
    pub opt_level: String,
}

impl Tool {
    /// Whether its results may be published. Reports without an optimisation level have only
    /// `profile`.
    #[must_use]
    pub fn is_optimized(&self) -> bool {
        match self.opt_level.as_str() {
            "" => self.profile != "debug",
            level => level != "0",
        }
    }
}

/// The machine the load generator ran on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HostInfo {
    /// Processor model.
    pub cpu: String,
    /// Processors this process may use.
    pub cores: usize,
    /// Kernel release.
    pub kernel: String,
    /// The file system that holds the brokers' data, if they run on this machine.
    #[serde(default)]
    pub fs: String,
}

/// The measured cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterFacts {
    /// Brokers known to the client.
    pub brokers: usize,
    /// Replicas of the topic.
    pub replicas: u32,
    /// `file` or `memory`.
    pub storage: String,
    /// `batch` or `interval:D`.
    pub flush: String,
}

/// Latencies in microseconds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Latency {
    /// Smallest.
    pub min: u64,
    /// Mean.
    pub mean: f64,
    /// Median.
    pub p50: u64,
    /// 90th percentile.
    pub p90: u64,
    /// 99th percentile.
    pub p99: u64,
    /// 99.9th percentile.
    pub p99_9: u64,
    /// 99.99th percentile.
    pub p99_99: u64,
    /// Largest.
    pub max: u64,
    /// The whole distribution: HDR V2, base64.
    pub hdr: String,
}

/// One second of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Second {
    /// Seconds since measuring began.
    pub t_s: u64,
    /// Messages handed to the client.
    pub sent: u64,
    /// Receipts.
    pub acked: u64,
    /// Messages delivered.
    pub received: u64,
    /// Median publish to ack.
    pub ack_p50_us: u64,
    /// 99th percentile.
    pub ack_p99_us: u64,
    /// Largest.
    pub ack_max_us: u64,
    /// Median publish to delivery.
    #[serde(default)]
    pub e2e_p50_us: u64,
    /// 99th percentile.
    #[serde(default)]
    pub e2e_p99_us: u64,
    /// Largest.
    #[serde(default)]
    pub e2e_max_us: u64,
    /// Records read back by consumers that catch up.
    #[serde(default)]
    pub read_back: u64,
}

/// The measured results.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Results {
    /// Whether latency is measured from a fixed schedule.
    pub open_loop: bool,
    /// The schedule was not kept: less than 99 % of the rate was achieved.
    pub saturated: bool,
    /// Messages handed to the client while measuring.
    pub sent: u64,
    /// Of these, with a receipt.
    pub acked: u64,
    /// Messages delivered.
    pub received: u64,
    /// Messages that failed.
    pub errors: u64,
    /// Deliveries of a message that had been delivered before.
    pub duplicates: u64,
    /// Acked messages that were not delivered.
    pub lost: u64,
    /// Messages delivered after a later one of the same producer and partition.
    pub reordered: u64,
    /// Measured time. If it is below one second, the three rates that follow are 0.
    pub duration_s: f64,
    /// Acked messages per second; for `sub`, `queue` and `group` records read back per second, for
    /// all consumers.
    pub msgs_per_s: f64,
    /// 10^6 payload bytes per second.
    pub mb_per_s: f64,
    /// Messages delivered per second, to all consumers together.
    #[serde(default)]
    pub deliveries_per_s: f64,
    /// Messages per second that were acknowledged to the publishers while the topic was filled, for
    /// `queue` and `group`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filled_msgs_per_s: Option<f64>,
    /// CPU time of the brokers per million acked messages, or per million read ones if nothing is
    /// published; absent if a broker runs on another machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker_cpu_s_per_million: Option<f64>,
    /// The text of the first error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_error: Option<String>,
    /// Intended send to receipt.
    pub ack_latency_us: Option<Latency>,
    /// Intended send to delivery.
    pub e2e_latency_us: Option<Latency>,
    /// Effects of killing the leader, for `failover`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<Failover>,
    /// Cost of idle and slow clients, for `connections`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connections: Option<Connections>,
    /// Lookups of keys, for `keys`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lookups: Option<Lookups>,
    /// Latency and memory of consumer groups, for `members`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<MemberCosts>,
    /// A follower that catches up, for `recovery`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<FollowerRecovery>,
    /// A modest publisher beside a heavy one, for `fairness`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fairness: Option<Interference>,
    /// The rates under a quota, for `quota`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<QuotaRates>,
    /// Change of memory, files, disk space and latency, for `soak`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub growth: Vec<Growth>,
    /// One entry per second.
    pub series: Vec<Second>,
}

/// Effects of killing the leader during a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Failover {
    /// The killed broker; if `by_us` is false, the one that the user was asked to kill.
    pub killed: String,
    /// Whether this command killed it.
    pub by_us: bool,
    /// The time of the kill, in seconds of the measured time.
    pub at_s: f64,
    /// The longest time between two acks.
    pub ack_gap_ms: f64,
    /// The longest time between two deliveries.
    pub delivery_gap_ms: f64,
    /// The leader of the partition after the failover.
    pub new_leader: Option<String>,
}

/// Cost of idle and slow clients.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Connections {
    /// Clients that were only connected.
    pub idle: u32,
    /// Clients that read a filled topic at one message per second.
    pub slow: u32,
    /// Full handshakes with mutual TLS per second, with both ends on this machine.
    pub handshakes_per_s: f64,
    /// Memory of all brokers per idle client; null if a broker runs on another machine.
    pub broker_bytes_per_idle: Option<f64>,
    /// The same per slow client.
    pub broker_bytes_per_slow: Option<f64>,
    /// CPU time of all brokers, in seconds per second, while these clients were connected.
    pub broker_cpu: Option<f64>,
}

/// Lookups of the newest message of keys in a compacted topic.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Lookups {
    /// Keys that have a message.
    pub keys: u64,
    /// Latency of a lookup, one at a time.
    pub latency_us: Option<Latency>,
    /// Bytes that a replica stores, divided by those of the newest messages.
    pub stored_per_newest: f64,
    /// The same lookups a second time, when the page cache has their pages.
    #[serde(default)]
    pub repeated_latency_us: Option<Latency>,
    /// Publish to ack with the same load on a topic that is not compacted.
    #[serde(default)]
    pub plain_ack_latency_us: Option<Latency>,
}

/// What message ids cost, with `--ids`.
#[derive(Clone, Debug, Serialize)]
pub struct IdCosts {
    /// The ids in the window at the end.
    pub ids: u64,
    /// Acked messages per second of the same load without ids.
    pub plain_msgs_per_s: f64,
    /// The most that the memory of a broker is above its memory after that load, per id; null if
    /// the brokers run on other machines.
    pub broker_bytes_per_id: Option<f64>,
    /// Publish to ack of a new id, one message at a time.
    pub new_latency_us: Option<Latency>,
    /// Publish to receipt of an old id, in turn with those.
    pub duplicate_latency_us: Option<Latency>,
}

/// Latency and memory of consumer groups.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MemberCosts {
    /// Publish to delivery in a work queue; `e2e_latency_us` is that of a subscription.
    pub queue_delivery_us: Option<Latency>,
    /// The time until a work queue confirms an acknowledgement.
    pub queue_confirmation_us: Option<Latency>,
    /// Publish to delivery in a group that keeps the order of partitions.
    pub group_delivery_us: Option<Latency>,
    /// The time until such a group confirms an acknowledgement.
    pub group_confirmation_us: Option<Latency>,
    /// Members of one client that waited for records.
    pub idle: u32,
    /// Memory of one broker per idle member; null if the brokers run on other machines.
    pub broker_bytes_per_idle: Option<f64>,
    /// Records that members had at the same time.
    pub in_flight: u64,
    /// Memory that one broker needed at most for these records, with a random half of them
    /// acknowledged.
    pub broker_bytes_in_flight: Option<u64>,
}

/// A follower that catches up during steady publishing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FollowerRecovery {
    /// Payload bytes that the follower had missed.
    pub missed_bytes: u64,
    /// The time until its leader reported it as in sync, which may be a second late.
    pub duration_s: f64,
    /// Publish to ack with all replicas in sync; `ack_latency_us` is that while the follower caught
    /// up.
    pub ack_latency_before_us: Option<Latency>,
}

/// What two identities cost each other. The other results are those of the light ("modest")
/// publisher while the heavy one runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Interference {
    /// The modest publisher's median beside the heavy identity, divided by that on the idle
    /// cluster.
    pub p50_ratio: f64,
    /// Publish to ack of the modest publisher on the idle cluster.
    pub idle_ack_latency_us: Option<Latency>,
    /// 10^6 payload bytes per second of the heavy identity alone.
    pub heavy_alone_mb_per_s: f64,
    /// The same beside the modest publisher.
    pub heavy_beside_mb_per_s: f64,
}

/// Measured rates against a quota.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QuotaRates {
    /// The quota of each broker in both directions, in bytes per second.
    pub bytes_per_s: u64,
    /// The brokers that lead partitions of the topic.
    pub leaders: u32,
    /// Published payload bytes per second, divided by the quotas of these brokers.
    pub publish_ratio: f64,
    /// The same for delivered bytes.
    pub deliver_ratio: f64,
}

/// Change of one value over a long run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Growth {
    /// The compared value, such as `broker-1 rss_bytes`.
    pub metric: String,
    /// Its median in the second quarter of the run.
    pub early: f64,
    /// Its median in the last quarter.
    pub late: f64,
    /// Whether it grew by more than the tolerance.
    pub grows: bool,
}

/// One run of the bare path: the same batches over the same transport and disk, without a broker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BarePath {
    /// Acked messages per second.
    pub msgs_per_s: f64,
    /// Median time from the beginning of a batch to its ack.
    pub ack_p50_us: u64,
    /// 99th percentile.
    pub ack_p99_us: u64,
    /// The largest datagram that MTU discovery found.
    pub datagram_bytes: u16,
    /// Resources used by its processes.
    pub processes: Vec<Usage>,
}

/// Comparison with the bare path, over alternating runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SkeletonComparison {
    /// The runs of the bare path.
    pub runs: Vec<BarePath>,
    /// Quorate's messages per second divided by the bare path's, for each pair of runs.
    pub ratio: Spread,
    /// Quorate's median latency divided by the bare path's, with one message in flight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latency_ratio: Option<Spread>,
}

/// Another broker under the same load, in runs that alternate with those of Quorate.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RivalReport {
    /// The name given to `--against`.
    pub name: String,
    /// The version that its server reports.
    pub version: String,
    /// A description of its settings.
    pub settings: String,
    /// Copies of each message.
    pub replicas: u32,
    /// Closed loop: the most unacknowledged messages; some brokers take fewer than Quorate.
    pub in_flight: u64,
    /// Its results, measured right after the reported run.
    pub results: Results,
    /// Resources used by its processes.
    pub processes: Vec<Usage>,
    /// Comparison of each metric over all pairs of runs.
    pub figures: Vec<RivalMetric>,
}

/// One metric of Quorate and of another broker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RivalMetric {
    /// Its name in `results`.
    pub metric: String,
    /// Quorate's median.
    pub quorate: f64,
    /// The other broker's median.
    pub rival: f64,
    /// Quorate's value divided by the other's, for each pair of runs.
    pub ratio: Spread,
    /// Whether Quorate is `better`, `same` or `worse`; `same` unless all pairs agree.
    pub verdict: MetricChange,
}

/// Resources that a process used during the run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Usage {
    /// Its name, such as `broker-1` or `load-1`.
    pub name: String,
    /// Its process id.
    pub pid: u32,
    /// CPU time, user and system.
    pub cpu_s: f64,
    /// Resident memory at the end.
    pub rss_bytes: u64,
    /// Largest resident memory of all samples.
    pub rss_bytes_max: u64,
    /// Open files at the end, sockets among them.
    pub files: u64,
    /// One entry per second.
    pub series: Vec<Sample>,
}

/// One sample of a process.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Sample {
    /// Seconds since measuring began.
    pub t_s: f64,
    /// CPU time since then.
    pub cpu_s: f64,
    /// Resident memory.
    pub rss_bytes: u64,
    /// Open files.
    pub files: u64,
    /// Size of a broker's data on the disk. With 500 files or more, not every sample measures it
    /// anew.
    #[serde(default)]
    pub disk_bytes: u64,
}

/// One metric over all runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Spread {
    /// Its name in `results`.
    pub metric: String,
    /// The median.
    pub median: f64,
    /// The smallest.
    pub min: f64,
    /// The largest.
    pub max: f64,
    /// All values, in the order of the runs.
    pub values: Vec<f64>,
}

/// How a metric changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MetricChange {
    /// Better by more than the threshold.
    Better,
    /// Changed by less than the threshold, or by less than repeated runs differ.
    Same,
    /// Worse by more than the threshold.
    Worse,
}

/// One metric of two runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Comparison {
    /// Its name in `results`.
    pub metric: String,
    /// The older value.
    pub old: f64,
    /// The value of this run.
    pub new: f64,
    /// Change in percent of the older value.
    pub change_percent: f64,
    /// Whether this run is `better`, `same` or `worse`.
    pub verdict: MetricChange,
}
