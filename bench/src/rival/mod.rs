//! Rivals: other brokers, started on loopback with empty data directories, so that they can be measured with the same load
//! on the same machine right after Quorate.
//!
//! Each is used through its own client. The durability of its acks is part of its name: the broker's default, or a
//! flush before each ack as in Quorate.

mod nats;
mod redis;
mod server;

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use crate::error::BenchError;
use crate::params::{Mode, Params};
use crate::rival::server::{AckMode, Server, ServerSetup};
use crate::rival_setup::RivalSetup;
use crate::schema::{Report, RivalReport};
use crate::workload;
use crate::workload::context;
use crate::workload::context::{RunContext, RunEnvironment};

/// A broker and the durability of its acks, such as `nats` or `nats:fsync`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rival {
    system: System,
    ack_mode: AckMode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum System {
    /// NATS with JetStream.
    Nats,
    /// Redis with streams.
    Redis,
}

impl FromStr for Rival {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (system, ack_mode) = match text.split_once(':') {
            None => (text, AckMode::Default),
            Some((system, "fsync")) => (system, AckMode::Flushed),
            Some(_) => return Err("unknown suffix; `:fsync` is the only one".to_owned()),
        };
        let system = match system {
            "nats" => System::Nats,
            "redis" => System::Redis,
            _ => {
                return Err("unknown broker; use nats, nats:fsync, redis or redis:fsync".to_owned());
            }
        };
        Ok(Self { system, ack_mode })
    }
}

impl fmt::Display for Rival {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.system {
            System::Nats => "nats",
            System::Redis => "redis",
        })?;
        match self.ack_mode {
            AckMode::Default => Ok(()),
            AckMode::Flushed => f.write_str(":fsync"),
        }
    }
}

impl Rival {
    /// Checks before the start that the rival supports the workload and is installed.
    ///
    /// # Errors
    /// The server is not installed, or only Quorate supports the parameters.
    pub fn check(self, params: &Params) -> Result<(), BenchError> {
        match not_comparable(params) {
            None => self.version().map(drop),
            Some(problem) => Err(BenchError::Parameter {
                name: "--against",
                problem,
            }),
        }
    }

    fn version(self) -> Result<String, BenchError> {
        server::version(match self.system {
            System::Nats => nats::PROGRAM,
            System::Redis => redis::PROGRAM,
        })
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
        let home = server::directory(&rival_setup.data_dir, &format!("rival-{self}"))?;
        let measured = self
            .run_in(&home, environment, params, beside, rival_setup)
            .await;
        let removed = std::fs::remove_dir_all(&home);
        let measured = measured?;
        removed.map_err(BenchError::system(
            "cannot remove the data directory of another broker",
        ))?;
        Ok(measured)
    }

    async fn run_in(
        self,
        home: &Path,
        environment: &RunEnvironment<'_>,
        params: &Params,
        beside: &Report,
        rival_setup: &RivalSetup,
    ) -> Result<RivalReport, BenchError> {
        let run = context::run_number();
        let topic = format!("bench-{run:012x}");
        let group = context::group(params, run);
        let server_setup = ServerSetup {
            home,
            rival_setup,
            ack_mode: self.ack_mode,
            replicas: beside.cluster.replicas,
            partitions: params.partitions,
            topic: &topic,
            group: group.as_ref(),
        };
        // The servers are killed when this is dropped.
        let started = match self.system {
            System::Nats => nats::start(&server_setup).await?,
            System::Redis => redis::start(&server_setup).await?,
        };
        let params = Params {
            in_flight: params.in_flight.min(started.in_flight_max),
            ..params.clone()
        };
        let context = RunContext {
            ids: false,
            environment,
            params: &params,
            topic,
            run,
            group,
            target: started.target,
            servers: started.servers.iter().map(Server::process).collect(),
        };
        let result = workload::perform(&context).await?;
        Ok(RivalReport {
            name: self.to_string(),
            version: self.version()?,
            settings: started.settings,
            replicas: started.replicas,
            in_flight: params.in_flight,
            results: result.results,
            processes: result.processes,
            figures: Vec::new(),
        })
    }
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
        Mode::Queue | Mode::Group if params.messages == 0 => {
            "needs --messages with `queue` and `group`, so that all brokers handle the same number"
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
            problem(Mode::Pub, |params| (params.keys, params.partitions) =
                (9, 4)),
            ""
        );
        let refused = [
            (problem(Mode::Queue, |params| params.keys = 9), "--keys"),
            (
                problem(Mode::Queue, |params| params.messages = 0),
                "--messages",
            ),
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
    fn rival_names_include_the_ack_mode() {
        for name in ["nats", "nats:fsync", "redis", "redis:fsync"] {
            let rival: Rival = name.parse().unwrap();
            assert_eq!(rival.to_string(), name);
        }
        assert!("kafka".parse::<Rival>().is_err());
        assert!("nats:never".parse::<Rival>().is_err());
    }
}
