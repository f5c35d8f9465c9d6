//! Rivals: other brokers, started on loopback with empty data directories, so that they can be
//! measured with the same load on the same machine right after Quorate.
//!
//! The durability of a rival's acks and the way in which it gets messages are part of its name.

mod nats;
mod rabbitmq;
mod redis;
mod server;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::str::FromStr;

use crate::error::BenchError;
use crate::options::LoadOptions;
use crate::params::{Mode, Params};
use crate::payload::PayloadKind;
use crate::rival::server::{
    AckMode, PreparedStream, RivalCluster, Server, ServerSetup, StreamSetup,
};
use crate::rival_setup::RivalSetup;
use crate::schema::{Report, RivalReport};
use crate::workload;
use crate::workload::context;
use crate::workload::context::{RunContext, RunEnvironment};

/// A broker and how it is used, such as `nats` or `nats:fsync`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rival {
    name: &'static str,
    system: System,
    ack_mode: AckMode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum System {
    /// NATS with JetStream.
    Nats,
    /// The same with its fast batch ingest.
    NatsBatches,
    /// RabbitMQ with a quorum queue.
    RabbitQueue,
    /// RabbitMQ with a stream and sub-entry batches.
    RabbitStream,
    /// Redis with streams.
    Redis,
}

const RIVALS: [(&str, System, AckMode); 7] = [
    ("nats", System::Nats, AckMode::Default),
    ("nats:fsync", System::Nats, AckMode::Flushed),
    ("nats:batch", System::NatsBatches, AckMode::Default),
    ("rabbitmq", System::RabbitQueue, AckMode::Flushed),
    ("rabbitmq:stream", System::RabbitStream, AckMode::Default),
    ("redis", System::Redis, AckMode::Default),
    ("redis:fsync", System::Redis, AckMode::Flushed),
];

impl FromStr for Rival {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match RIVALS.into_iter().find(|(name, ..)| *name == text) {
            Some((name, system, ack_mode)) => Ok(Self {
                name,
                system,
                ack_mode,
            }),
            None => Err(format!(
                "unknown broker; use one of {}",
                RIVALS.map(|(name, ..)| name).join(", ")
            )),
        }
    }
}

impl fmt::Display for Rival {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl Rival {
    /// Checks before the start that the rival supports the workload and is installed.
    ///
    /// # Errors
    /// The server is not installed, or only Quorate supports the parameters.
    pub fn check(self, params: &Params) -> Result<(), BenchError> {
        if let Some(problem) = not_comparable(params).or_else(|| unsupported(self.system, params)) {
            return Err(BenchError::Parameter {
                name: "--against",
                problem,
            });
        }
        match self.system {
            System::Nats => server::version(nats::PROGRAM).map(drop),
            System::NatsBatches => nats::check_batches(),
            System::RabbitQueue | System::RabbitStream => rabbitmq::check(),
            System::Redis => server::version(redis::PROGRAM).map(drop),
        }
    }

    /// Runs the workload of `beside` against this broker, with the same number of replicas.
    ///
    /// # Errors
    /// A server did not start, or a load generator process failed.
    pub async fn run(
        self,
        environment: &RunEnvironment<'_>,
        params: &Params,
        beside: &Report,
        rival_setup: &RivalSetup,
    ) -> Result<RivalReport, BenchError> {
        let mut servers = RivalServers::default();
        let measured = servers
            .measure(self, environment, params, beside, rival_setup)
            .await;
        let stopped = servers.stop();
        measured.and_then(|measured| stopped.map(|()| measured))
    }

    /// Rivals with the same name here share their servers.
    const fn servers(self) -> &'static str {
        match self.system {
            System::NatsBatches => "nats",
            System::RabbitStream => "rabbitmq",
            System::Nats | System::RabbitQueue | System::Redis => self.name,
        }
    }

    async fn start(self, setup: &ServerSetup<'_>) -> Result<RivalCluster, BenchError> {
        match self.system {
            System::Nats | System::NatsBatches => nats::start(setup),
            System::RabbitQueue | System::RabbitStream => rabbitmq::start(setup).await,
            System::Redis if setup.host.is_loopback() => redis::start(setup),
            System::Redis => Err(BenchError::Parameter {
                name: "--against",
                problem: "runs `redis` only on loopback",
            }),
        }
    }

    async fn create(
        self,
        cluster: &mut RivalCluster,
        setup: &StreamSetup<'_>,
    ) -> Result<PreparedStream, BenchError> {
        match self.system {
            System::Nats => nats::create(cluster, setup, false).await,
            System::NatsBatches => nats::create(cluster, setup, true).await,
            System::RabbitQueue => rabbitmq::create_queue(cluster, setup).await,
            System::RabbitStream => rabbitmq::create_stream(cluster, setup).await,
            System::Redis => redis::create(cluster, setup).await,
        }
    }

    async fn delete(
        self,
        cluster: &RivalCluster,
        setup: &StreamSetup<'_>,
    ) -> Result<(), BenchError> {
        match self.system {
            System::Nats | System::NatsBatches => nats::delete(cluster, setup).await,
            System::RabbitQueue | System::RabbitStream => rabbitmq::delete(cluster, setup).await,
            System::Redis => redis::delete(cluster, setup).await,
        }
    }
}

/// The servers of rivals. They start for their first run, and are killed when this is dropped.
#[derive(Debug, Default)]
pub struct RivalServers {
    clusters: BTreeMap<&'static str, RivalCluster>,
    homes: Vec<PathBuf>,
    /// The address for clients; `None`: loopback.
    host: Option<Ipv4Addr>,
}

impl RivalServers {
    /// Servers that listen for clients at `host`, or else on loopback.
    #[must_use]
    pub fn at(host: Option<Ipv4Addr>) -> Self {
        Self {
            host,
            ..Self::default()
        }
    }

    /// Like [`Rival::run`], on a new stream of servers that stay up for further runs.
    ///
    /// # Errors
    /// A server did not start, or a load generator process failed.
    pub async fn measure(
        &mut self,
        rival: Rival,
        environment: &RunEnvironment<'_>,
        params: &Params,
        beside: &Report,
        rival_setup: &RivalSetup,
    ) -> Result<RivalReport, BenchError> {
        let replicas = beside.cluster.replicas;
        let options = LoadOptions::of(&beside.params)?;
        let cluster = match self.clusters.entry(rival.servers()) {
            Entry::Occupied(running) => running.into_mut(),
            Entry::Vacant(place) => {
                let home =
                    server::directory(&rival_setup.data_dir, &format!("rival-{}", place.key()))?;
                self.homes.push(home.clone());
                let setup = ServerSetup {
                    home: &home,
                    host: self.host.unwrap_or(Ipv4Addr::LOCALHOST),
                    rival_setup,
                    ack_mode: rival.ack_mode,
                    replicas,
                };
                place.insert(Box::pin(rival.start(&setup)).await?)
            }
        };
        let run = context::run_number();
        let topic = format!("bench-{run:012x}");
        let group = context::group(params, run);
        let setup = StreamSetup {
            ack_mode: rival.ack_mode,
            replicas,
            partitions: params.partitions,
            topic: &topic,
            group: group.as_ref(),
            size_bytes: params.size_bytes,
            payload: options.payload,
            in_flight: params.in_flight,
        };
        let mut stream = Box::pin(rival.create(cluster, &setup)).await?;
        if options.payload == PayloadKind::Json && rival.system != System::RabbitStream {
            stream.settings += "; its clients cannot compress batches";
        }
        let params = Params {
            in_flight: params.in_flight.min(stream.in_flight_max),
            ..params.clone()
        };
        let context = RunContext {
            ids: false,
            environment,
            params: &params,
            options,
            topic: topic.clone(),
            run,
            group: group.clone(),
            target: stream.target,
            servers: cluster.servers.iter().map(Server::process).collect(),
            has_all_servers: true,
        };
        let result = Box::pin(workload::perform(&context)).await?;
        Box::pin(rival.delete(cluster, &setup)).await?;
        Ok(RivalReport {
            name: rival.to_string(),
            version: cluster.version.clone(),
            settings: stream.settings,
            replicas: u32::try_from(cluster.ports.len()).unwrap_or(u32::MAX),
            in_flight: params.in_flight,
            results: result.results.without_short_rates(),
            processes: result.processes,
            figures: Vec::new(),
        })
    }

    /// Kills the servers and removes their data.
    ///
    /// # Errors
    /// A directory cannot be removed.
    pub fn stop(self) -> Result<(), BenchError> {
        drop(self.clusters);
        let removed = self.homes.iter().try_for_each(std::fs::remove_dir_all);
        removed.map_err(BenchError::system(
            "cannot remove the data directory of another broker",
        ))
    }
}

/// Why this broker cannot be measured with these parameters; `None` if it can.
fn unsupported(system: System, params: &Params) -> Option<&'static str> {
    let shares = matches!(params.mode, Mode::Queue | Mode::Group);
    let reads_once =
        shares || params.mode == Mode::Pub || (params.mode == Mode::E2e && params.consumers == 1);
    Some(match system {
        System::Nats | System::Redis => return None,
        _ if params.partitions != 1 => {
            "supports only --partitions 1 with `nats:batch`, `rabbitmq` and `rabbitmq:stream`"
        }
        System::NatsBatches if params.mode != Mode::Pub || params.rate > 0.0 => {
            "supports only `pub` with --rate 0 with `nats:batch`, whose acks wait for further messages; use `nats`"
        }
        System::RabbitQueue if !reads_once => {
            "supports only `pub`, `queue`, `group` and `e2e` with one consumer with `rabbitmq`, whose queues deliver a \
             message once; use `rabbitmq:stream`"
        }
        System::RabbitStream if shares => {
            "cannot measure `queue` and `group` with `rabbitmq:stream`; use `rabbitmq`"
        }
        _ => return None,
    })
}

/// Why the other brokers cannot be measured with these parameters; `None` if they can.
const fn not_comparable(params: &Params) -> Option<&'static str> {
    Some(match params.mode {
        Mode::Connections => "cannot be combined with the workload `connections`",
        Mode::Failover => "cannot be combined with the workload `failover`",
        Mode::Keys => "cannot be combined with the workload `keys`",
        Mode::Members => "cannot be combined with the workload `members`",
        Mode::Recovery => "cannot be combined with the workload `recovery`",
        Mode::Fairness => "cannot be combined with the workload `fairness`",
        Mode::Quota => "cannot be combined with the workload `quota`",
        _ if params.partitions != 1 && params.keys == 0 => {
            "supports only --partitions 1, except for `pub` and `e2e` with --keys"
        }
        _ if params.ack.is_some() => "cannot be combined with --ack",
        _ if params.topic.is_some() => "cannot be combined with --topic",
        Mode::Queue if params.keys > 0 => {
            "cannot be combined with --keys: only Quorate's work queues keep the order of keys"
        }
        Mode::Group if params.consumers != 1 => {
            "supports only --consumers 1 with `group`: the partition belongs to one member at a time"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_that_only_quorate_supports_are_refused() {
        let problem = |mode, change: fn(&mut Params)| {
            let mut params = Params::new(mode);
            params.messages = 1_000;
            change(&mut params);
            not_comparable(&params).unwrap_or_default()
        };
        for mode in [Mode::Pub, Mode::Sub, Mode::Queue, Mode::Group] {
            assert_eq!(problem(mode, |_| {}), "");
        }
        assert_eq!(problem(Mode::Queue, |params| params.consumers = 4), "");
        assert_eq!(
            problem(Mode::Pub, |params| {
                params.keys = 9;
                params.partitions = 4;
            }),
            ""
        );
        let refused = [
            (problem(Mode::Queue, |params| params.keys = 9), "--keys"),
            (
                problem(Mode::Group, |params| params.consumers = 2),
                "--consumers",
            ),
            (
                problem(Mode::Group, |params| params.partitions = 2),
                "--partitions",
            ),
        ];
        for (problem, flag) in refused {
            assert!(problem.contains(flag), "{problem}");
        }
    }

    #[test]
    fn each_rival_refuses_the_workloads_that_it_lacks() {
        let modes = [Mode::Pub, Mode::E2e, Mode::Sub, Mode::Fanout, Mode::Queue];
        let supported =
            |system| modes.map(|mode| unsupported(system, &Params::new(mode)).is_none());
        assert_eq!(supported(System::Nats), [true; 5]);
        assert_eq!(
            supported(System::NatsBatches),
            [true, false, false, false, false]
        );
        assert_eq!(
            supported(System::RabbitQueue),
            [true, true, false, false, true]
        );
        assert_eq!(
            supported(System::RabbitStream),
            [true, true, true, true, false]
        );
    }

    #[test]
    fn rival_names_include_the_ack_mode() {
        for (name, ..) in RIVALS {
            let rival: Rival = name.parse().unwrap();
            assert_eq!(rival.to_string(), name);
        }
        assert!("kafka".parse::<Rival>().is_err());
        assert!("nats:never".parse::<Rival>().is_err());
    }
}
