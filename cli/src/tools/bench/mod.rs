//! `quorate bench`: measures throughput and latency with a load generator.

mod cluster;
mod files;
mod progress;
mod spool;
mod summary;
mod worker;

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use quorate::AckLevel;
use quorate_bench::{
    BenchError, LoadOptions, MetricChange, Mode, Params, PayloadKind, Report, Rival, RivalServers,
    Run, RunEnvironment, RunProgress,
};

pub(crate) use crate::tools::bench::worker::{run as run_worker, run_skeleton_process};

use crate::client::settings::{ConnectionOptions, Settings};
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::local::links::{LinkOptions, NETWORK_DATAGRAM_BYTES};
use crate::logging;
use crate::process::runtime;
use crate::process::signals::Stop;
use crate::tools::bench::cluster::BenchCluster;
use crate::tools::bench::progress::ProgressReporter;

/// The default message count with `--against` for `queue` and `group`: the fastest broker needs
/// more than a second for it, the slowest two minutes.
const MESSAGES_AGAINST: u64 = 2_000_000;

/// Arguments of `bench`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// What to measure
    workload: Workload,
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Start 1 to 9 temporary brokers on this machine for the run [default: use the cluster of the
    /// context]
    #[arg(long, value_name = "N", conflicts_with_all = ["servers", "context"])]
    nodes: Option<u16>,
    /// Number of load generator processes; they share the producers and consumers
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = values::number::<u32>)]
    processes: u32,
    /// Use an existing topic [default: create one and delete it afterwards]
    #[arg(long)]
    topic: Option<String>,
    /// Partitions of the created topic
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = values::number::<u32>)]
    partitions: u32,
    /// Replicas of the created topic [default: the cluster's default]
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    #[arg(value_parser = values::number::<u32>)]
    replicas: u32,
    /// Number of producers, each with its own connection [default: 1 per process; fairness and
    /// quota 4]
    #[arg(long, value_name = "N", value_parser = values::number::<u32>)]
    producers: Option<u32>,
    /// Number of consumers, each with its own connection [default: 1; fanout 100, mixed 5]. For
    /// `connections`: the number of idle clients and of slow clients; for `members`: of idle
    /// members [default: 1000]
    #[arg(long, value_name = "N", value_parser = values::number::<u32>)]
    consumers: Option<u32>,
    /// Payload size of a message, such as 128B or 1KiB; at least 24B
    #[arg(long, value_name = "BYTES", default_value = "1KiB", value_parser = values::bytes::<usize>)]
    size: usize,
    /// What messages contain
    #[arg(long, value_name = "KIND", default_value = "random")]
    payload: PayloadChoice,
    /// For `sub`: each consumer reads the topic again and again, until the measured time has passed
    #[arg(long)]
    reread: bool,
    /// Messages per second of all producers together, on a fixed schedule; 0 = as fast as
    /// `--in-flight` allows [default: pub and fanout 0, failover 1000, recovery 5000, fairness 100,
    /// quota 20480, others 10000]
    #[arg(long, value_name = "R", value_parser = values::decimal)]
    rate: Option<f64>,
    /// Measured time, such as 30s or 10m [default: 30s; soak 30m]
    #[arg(long, value_name = "D", value_parser = values::duration)]
    duration: Option<Duration>,
    /// Fill the topic with this many messages instead of for the measured time, for `sub`, `queue`,
    /// `group` and `recovery` [default with `--against`: queue and group 2000000; 0 = for the
    /// measured time]. For `members`: the records in flight [default: none]
    #[arg(long, value_name = "N", value_parser = values::number::<u64>)]
    messages: Option<u64>,
    /// Time under load before measuring starts
    #[arg(long, value_name = "D", default_value = "5s", value_parser = values::duration)]
    warmup: Duration,
    /// Ack level: quorum, leader or none [default: the topic's]
    #[arg(long, value_name = "LEVEL")]
    ack: Option<AckLevel>,
    /// With `--rate 0`: maximum unacknowledged messages per producer; for `fanout`, maximum lag of
    /// the slowest subscriber [default: 65536; fanout 4096]
    #[arg(long, value_name = "N", value_parser = values::number::<u64>)]
    in_flight: Option<u64>,
    /// Number of distinct message keys, for `pub`, `e2e`, `keys` and `queue`. The key chooses the
    /// partition, and `queue` keeps each key's messages in order [default: none; keys 100000]
    #[arg(long, value_name = "N", value_parser = values::number::<u32>)]
    keys: Option<u32>,
    /// For `pub`: give each message a new id, compare with the same load without ids, and time the
    /// receipts of duplicates. With `--ids=N`, N ids are published first
    #[arg(long, value_name = "N", num_args = 0..=1, require_equals = true, default_missing_value = "0")]
    #[arg(value_parser = values::number::<u64>, conflicts_with_all = ["against", "skeleton"])]
    ids: Option<u64>,
    /// Number of runs; the median run is reported, with the range of all runs
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    repeat: u32,
    /// Also measure the bare path after each run and print the ratio. The bare path has the same
    /// replicas, batches and datagrams, but only QUIC, flushes and a majority. For `pub` and `e2e`
    /// with `--rate 0`
    #[arg(long, requires = "nodes")]
    skeleton: bool,
    /// Also measure other brokers with the same load and as many replicas, and print the ratios:
    /// nats, nats:fsync, nats:batch, rabbitmq, rabbitmq:stream, redis or redis:fsync, separated by
    /// commas. `rabbitmq` and those with `:fsync` flush before each ack, as Quorate does. Their
    /// servers must be installed
    #[arg(long, value_name = "BROKER", requires = "nodes", value_delimiter = ',')]
    against: Vec<Rival>,
    /// Largest datagram of clients and brokers in bytes; ordinary networks support 1452 [default:
    /// 16384 on loopback; 1452 with `--rtt` or `--client-rtt`]
    #[arg(long, value_name = "BYTES", requires = "nodes", value_parser = values::bytes::<u16>)]
    mtu: Option<u16>,
    #[command(flatten)]
    links: LinkOptions,
    /// For `bench/isolated.py`: the address of the brokers, instead of loopback
    #[arg(long, hide = true, requires = "nodes")]
    #[arg(conflicts_with_all = ["skeleton", "spool", "rtt", "client_rtt", "loss"])]
    address: Option<Ipv4Addr>,
    /// For `bench/isolated.py`: the file of the load generators' network namespace
    #[arg(long, hide = true, requires = "address")]
    load_namespace: Option<PathBuf>,
    /// For `bench/results.py`: the `quorate` executable that the brokers run, instead of this one
    #[arg(long, hide = true, requires = "nodes", conflicts_with = "skeleton")]
    broker_program: Option<PathBuf>,
    /// Write the report to this file as JSON
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Write the latencies of each second to this file as an interval log of HdrHistogram, with the
    /// tags `ack` and `e2e`, and the percentiles to `.ack.hgrm` and `.e2e.hgrm` next to it
    #[arg(long, value_name = "FILE")]
    hdr: Option<PathBuf>,
    /// Write the report to this file as an HTML page with charts; it needs no network
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Compare with an older report; exit status 1 if this run is worse, 2 if the parameters differ
    #[arg(long, value_name = "FILE")]
    compare: Option<PathBuf>,
    /// Smallest change in percent that counts as a difference
    #[arg(long, value_name = "PERCENT", default_value_t = 10.0)]
    threshold: f64,
    /// For `pub`: measure how fast a spool in this directory accepts `--messages` [default: 256
    /// MiB] and forwards them, compared with a producer
    #[arg(long, value_name = "DIR", conflicts_with_all = [
        "processes", "producers", "consumers", "rate", "duration", "warmup", "ack", "in_flight", "repeat", "skeleton", "against", "out", "hdr", "html", "compare", "ids", "payload", "reread",
    ])]
    spool: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum PayloadChoice {
    /// Bytes that do not compress
    Random,
    /// Varied orders of a shop, of at least 64B; other brokers compress them if their clients can
    Json,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Workload {
    /// Publish messages and wait for their receipts
    Pub,
    /// Publish and receive; measures latency to the receipt and to the delivery
    E2e,
    /// Fill a topic, then read it from its beginning while publishing continues
    Sub,
    /// Fill a topic, then let the members of a work queue acknowledge its messages one by one
    Queue,
    /// Like `queue`, with a consumer group that keeps partition order
    Group,
    /// Publish to a compacted topic, then look up the newest message of its keys
    Keys,
    /// One publisher and many subscribers, which all receive every message
    Fanout,
    /// Kill the leader during steady publishing; measures the time without an ack
    Failover,
    /// Many idle and many slow clients; measures the brokers' memory per client
    Connections,
    /// Publish, with four subscribers to new messages per subscriber that reads from the beginning
    Mixed,
    /// Steady load for a long time; finds growing memory, files, disk space and latency
    Soak,
    /// Consumer groups: latency compared with a subscription, and the brokers' memory for idle
    /// members and records in flight
    Members,
    /// Suspend a follower and fill the topic; measures latency while the follower catches up
    Recovery,
    /// Latency of a publisher at `--rate` while `--producers` of another identity run at full
    /// speed; needs `--nodes`
    Fairness,
    /// Publish and read at full speed under a quota of `--rate` messages of `--size` per second;
    /// needs `--nodes`
    Quota,
}

impl Workload {
    const fn mode(self) -> Mode {
        match self {
            Self::Pub => Mode::Pub,
            Self::E2e => Mode::E2e,
            Self::Sub => Mode::Sub,
            Self::Queue => Mode::Queue,
            Self::Group => Mode::Group,
            Self::Keys => Mode::Keys,
            Self::Fanout => Mode::Fanout,
            Self::Failover => Mode::Failover,
            Self::Connections => Mode::Connections,
            Self::Mixed => Mode::Mixed,
            Self::Soak => Mode::Soak,
            Self::Members => Mode::Members,
            Self::Recovery => Mode::Recovery,
            Self::Fairness => Mode::Fairness,
            Self::Quota => Mode::Quota,
        }
    }
}

/// Runs one workload and prints its report.
pub(crate) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    let old = arguments.compare.as_deref().map(files::load).transpose()?;
    let params = arguments.params();
    if let Some(directory) = &arguments.spool {
        return spool::run(arguments, directory, invocation);
    }
    params.validate()?;
    arguments.options().validate(&params)?;
    arguments.check_skeleton(&params)?;
    arguments.check_links()?;
    for rival in &arguments.against {
        rival.check(&params)?;
    }
    for path in [&arguments.out, &arguments.hdr, &arguments.html]
        .into_iter()
        .flatten()
    {
        files::check_writable(path)?;
    }

    runtime::run(async {
        let measured = arguments.measure(&params, invocation).await?;
        let Some(mut run) = measured else {
            return Ok(Exit::Failed);
        };
        arguments.describe_links(&mut run.report);
        // The results are printed even if the comparison or writing a file fails.
        let compared = old.as_ref().map(|old| {
            quorate_bench::compare(old, &run.report, arguments.threshold)
                .map(|rows| run.report.compare = rows)
        });
        summary::print(&run, &invocation.output)?;
        arguments.write_files(&run, old.as_ref())?;
        compared
            .transpose()
            .map_err(|error| Failure::usage(error.to_string()))?;
        Ok(verdict(&run.report))
    })
}

impl Arguments {
    /// Makes all runs.
    async fn measure(
        &self,
        params: &Params,
        invocation: &Invocation,
    ) -> Result<Option<Run>, Failure> {
        let repeating = async |settings: &Settings, cluster: Option<&mut BenchCluster>| {
            self.repeat_on(settings, cluster, params, invocation).await
        };
        let runs = self.with_cluster(params, invocation, repeating).await?;
        Ok(quorate_bench::middle(runs))
    }

    /// Runs `work` with the cluster of the context, or with a temporary one.
    async fn with_cluster<T>(
        &self,
        params: &Params,
        invocation: &Invocation,
        work: impl AsyncFnOnce(&Settings, Option<&mut BenchCluster>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let Some(nodes) = self.nodes else {
            return work(&self.settings(invocation)?, None).await;
        };
        let overrides = self.overrides(params, invocation);
        let mut stop = Stop::listen()?;
        let mut cluster =
            BenchCluster::prepare(nodes, &overrides, self.links, self.mtu, self.address)?;
        let settings = cluster.settings(&overrides);
        let running = async {
            cluster.start(self.broker_program.as_deref()).await?;
            work(&settings, Some(&mut cluster)).await
        };
        let done = tokio::select! {
            done = running => done,
            () = stop.requested() => Err(Failure::silent(Exit::Interrupted)),
        };
        let stopped = cluster.stop().await;
        done.and_then(|done| stopped.map(|()| done))
    }

    async fn repeat_on(
        &self,
        settings: &Settings,
        mut cluster: Option<&mut BenchCluster>,
        params: &Params,
        invocation: &Invocation,
    ) -> Result<Vec<Run>, Failure> {
        let worker_program = worker::program(self.load_namespace.as_deref())?;
        let pairs = settings.pairs();
        let mut runs: Vec<Run> = Vec::new();
        let mut rival_servers = RivalServers::at(self.address);
        let neighbor = cluster
            .as_ref()
            .filter(|_| params.mode.needs_neighbor())
            .map(|cluster| cluster.neighbor(settings))
            .transpose()?;
        for number in 1..=self.repeat {
            if self.repeat > 1 {
                let text = format!("run {number} of {}", self.repeat);
                invocation.output.note(text);
            }
            let reporter = ProgressReporter::new(&invocation.output, params);
            let rival_setup = cluster.as_ref().map(|cluster| cluster.rival_setup());
            let measuring = settings.with_client(async |client| {
                let environment = RunEnvironment {
                    client,
                    settings: &pairs,
                    worker_program: &worker_program,
                    may_kill: rival_setup.is_some(),
                    on_progress: &|progress| reporter.report(progress),
                };
                let (options, neighbor) = (self.options(), neighbor.as_deref());
                let own = quorate_bench::run(&environment, params, options, neighbor, self.ids);
                let mut measure_rivals = async |beside: &Run| {
                    let mut reports = Vec::new();
                    for (rival, setup) in self.against.iter().zip(rival_setup.iter().cycle()) {
                        reporter.report(RunProgress::Started(&format!("measuring {rival}")));
                        let measuring = rival_servers.measure(
                            *rival,
                            &environment,
                            params,
                            &beside.report,
                            setup,
                        );
                        reports.push(measuring.await?);
                    }
                    Ok::<_, Failure>(reports)
                };

                // A run leaves work for the disk, so each side goes first in every second pair.
                let (reports, mut run) = match runs.last().filter(|_| number % 2 == 0) {
                    Some(earlier) => (measure_rivals(earlier).await?, own.await?),
                    None => {
                        let run = own.await?;
                        (measure_rivals(&run).await?, run)
                    }
                };
                reports.into_iter().for_each(|report| run.add_rival(report));
                Ok(run)
            });
            let mut run = measuring.await?;
            if let Some(cluster) = &mut cluster {
                cluster.restart_killed().await?;
                if self.skeleton {
                    reporter.report(RunProgress::Started("measuring the bare path"));
                    let skeleton = cluster.skeleton(settings, self.mtu)?;
                    run.add_bare_path(skeleton.run(params, &run.report).await?);
                }
            }
            runs.push(run);
        }
        rival_servers.stop()?;
        Ok(runs)
    }

    /// The settings of `--set`, and those that `--mtu` and the workload need.
    fn overrides(&self, params: &Params, invocation: &Invocation) -> Vec<(String, String)> {
        let mut overrides = invocation.overrides.clone();
        let mut add = |key: &str, value: String| overrides.push((key.to_owned(), value));
        let relayed = self.links.is_set().then_some(NETWORK_DATAGRAM_BYTES);
        if let Some(mtu) = self.mtu.or(relayed) {
            add("client.datagram_bytes_max", mtu.to_string());
            add("limits.datagram_bytes_max", mtu.to_string());
        }
        if params.mode == Mode::Connections {
            // All clients have the same certificate.
            let clients = 2 * params.consumers + params.processes + 16;
            add("limits.connections_max", clients.to_string());
            add("limits.connections_per_principal_max", clients.to_string());
        }
        overrides
    }

    fn check_skeleton(&self, params: &Params) -> Result<(), Failure> {
        let comparable = matches!(params.mode, Mode::Pub | Mode::E2e) && params.rate == 0.0;
        if self.skeleton && !comparable {
            Err(Failure::usage(
                "--skeleton supports only `pub` and `e2e` with --rate 0",
            ))
        } else {
            Ok(())
        }
    }

    fn check_links(&self) -> Result<(), Failure> {
        let (problem, help) = match self {
            _ if !self.links.is_set() => return Ok(()),
            Self { nodes: None, .. } => (
                "need --nodes: the links of a running cluster cannot be changed",
                "add --nodes 3, or give these options to `quorate dev`",
            ),
            _ if self.skeleton || !self.against.is_empty() => (
                "cannot be combined with --against or --skeleton",
                "only the links of Quorate would be slow; measure it alone",
            ),
            _ => return Ok(()),
        };
        Err(Failure::usage(format!("--rtt, --client-rtt and --loss {problem}")).with_help(help))
    }

    /// Adds the address of the brokers, delay and loss to the parameters of a report.
    fn describe_links(&self, report: &mut Report) {
        let ms = |time: Option<Duration>| time.map(|time| time.as_secs_f64() * 1e3);
        let LinkOptions {
            rtt,
            client_rtt,
            loss,
        } = self.links;
        let Some(params) = report.params.as_object_mut() else {
            return;
        };
        if let Some(address) = self.address {
            params.insert("address".to_owned(), address.to_string().into());
        }
        if self.links.is_set() {
            let links = serde_json::json!({"rtt_ms": ms(rtt), "client_rtt_ms": ms(client_rtt), "loss_percent": loss});
            params.insert("links".to_owned(), links);
        }
    }

    fn write_files(&self, run: &Run, old: Option<&Report>) -> Result<(), Failure> {
        if let Some(path) = &self.out {
            files::save_report(path, run)?;
        }
        if let Some(path) = &self.hdr {
            files::save_latencies(path, run)?;
        }
        if let Some(path) = &self.html {
            files::save(path, quorate_bench::page(&run.report, old)?.as_bytes())?;
        }
        Ok(())
    }

    fn settings(&self, invocation: &Invocation) -> Result<Settings, Failure> {
        invocation.settings(&self.connection)
    }

    /// Brokers of different speed store different numbers of messages in the same time, so a
    /// comparison fixes the number.
    const fn usual_messages(&self) -> u64 {
        match self.workload {
            Workload::Queue | Workload::Group
                if !self.against.is_empty() && self.topic.is_none() =>
            {
                MESSAGES_AGAINST
            }
            _ => 0,
        }
    }

    const fn options(&self) -> LoadOptions {
        LoadOptions {
            payload: match self.payload {
                PayloadChoice::Random => PayloadKind::Random,
                PayloadChoice::Json => PayloadKind::Json,
            },
            reread: self.reread,
        }
    }

    fn params(&self) -> Params {
        let usual = Params::new(self.workload.mode());
        let producers = match usual.producers {
            0 => 0,
            usual => usual.max(self.processes),
        };
        Params {
            topic: self.topic.clone(),
            partitions: self.partitions,
            replicas: self.replicas,
            producers: self.producers.unwrap_or(producers),
            consumers: self.consumers.unwrap_or(usual.consumers),
            processes: self.processes,
            size_bytes: self.size,
            rate: self.rate.unwrap_or(usual.rate),
            duration: self.duration.unwrap_or(usual.duration),
            warmup: self.warmup,
            messages: self.messages.unwrap_or_else(|| self.usual_messages()),
            ack: self.ack,
            in_flight: self.in_flight.unwrap_or(usual.in_flight),
            keys: self.keys.unwrap_or(usual.keys),
            command: command_line(),
            ..usual
        }
    }
}

/// The command line of this process; bytes that are not Unicode are replaced.
fn command_line() -> String {
    let arguments = std::env::args_os().map(|argument| argument.to_string_lossy().into_owned());
    arguments.collect::<Vec<_>>().join(" ")
}

impl From<BenchError> for Failure {
    fn from(error: BenchError) -> Self {
        match error {
            BenchError::Client(error) => Self::from(error),
            BenchError::Parameter { .. } | BenchError::Compare(_) => Self::usage(error.to_string()),
            BenchError::System { what, error } => Self::system(what, &error),
            other => Self::new(
                quorate::ErrorCode::INTERNAL,
                Exit::Failed,
                other.to_string(),
            ),
        }
    }
}

fn verdict(report: &Report) -> Exit {
    let results = &report.results;
    let broken = results.errors + results.lost + results.duplicates + results.reordered;
    let worse = report
        .compare
        .iter()
        .any(|row| row.verdict == MetricChange::Worse);
    let grows = results.growth.iter().any(|growth| growth.grows);
    match (broken, worse || grows) {
        (1.., _) => Exit::Partly,
        (0, true) => Exit::Failed,
        (0, false) => Exit::Done,
    }
}
