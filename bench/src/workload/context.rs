//! The inputs of a run: clients, parameters, the target, and the server processes to sample.

use std::fmt;

use quorate::Client;

use crate::clock;
use crate::driver::{GroupConfig, GroupOrder};
use crate::machine::ProcessMonitor;
use crate::options::LoadOptions;
use crate::params::{Mode, Params};
use crate::payload::PayloadPool;
use crate::schema::Second;
use crate::workers::{TargetConfig, WorkerProgram};

/// The inputs that the caller provides.
#[derive(Clone, Copy)]
pub struct RunEnvironment<'a> {
    /// A client that creates and describes the topic.
    pub client: &'a Client,
    /// The client settings of the load generators.
    pub settings: &'a [(String, String)],
    /// The command that starts a load generator process.
    pub worker_program: &'a WorkerProgram,
    /// Whether the load generator may kill brokers.
    pub may_kill: bool,
    /// Called for every progress event.
    pub on_progress: &'a dyn Fn(RunProgress<'_>),
}

impl fmt::Debug for RunEnvironment<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunEnvironment")
            .field("worker_program", &self.worker_program)
            .field("may_kill", &self.may_kill)
            .finish_non_exhaustive()
    }
}

/// A progress event of a run.
#[derive(Clone, Copy, Debug)]
pub enum RunProgress<'a> {
    /// A part of the run has started.
    Started(&'a str),
    /// The counts of a complete second.
    Second(&'a Second),
    /// An action that the user has to take now.
    ActionNeeded(&'a str),
    /// What the run has created and could not delete.
    LeftBehind(&'a str),
}

/// A server process on this machine.
#[derive(Clone, Debug)]
pub(crate) struct ServerProcess {
    pub(crate) name: String,
    pub(crate) pid: u32,
}

/// The inputs of a run against any broker.
pub(crate) struct RunContext<'a> {
    pub(crate) environment: &'a RunEnvironment<'a>,
    pub(crate) params: &'a Params,
    pub(crate) options: LoadOptions,
    pub(crate) topic: String,
    /// Identifies the messages of this run in the topic.
    pub(crate) run: u64,
    /// Whether each message has an id.
    pub(crate) ids: bool,
    pub(crate) group: Option<GroupConfig>,
    pub(crate) target: TargetConfig,
    /// The servers on this machine.
    pub(crate) servers: Vec<ServerProcess>,
    /// Whether these are all servers of the cluster. Only then is their sum a total.
    pub(crate) has_all_servers: bool,
}

impl RunContext<'_> {
    /// Payloads for messages that the coordinator sends itself.
    pub(super) fn payloads(&self) -> PayloadPool {
        PayloadPool::new(self.options.payload, self.params.size_bytes)
    }

    /// A monitor of the servers, without samples.
    pub(super) fn server_monitor(&self) -> ProcessMonitor {
        let mut processes = ProcessMonitor::default();
        for server in &self.servers {
            processes.watch(&server.name, server.pid);
        }
        processes
    }

    /// Whether any server runs on this machine.
    pub(super) fn has_local_servers(&self) -> bool {
        !self.servers.is_empty()
    }
}

/// The consumer group of a run, if its workload has one.
pub(crate) fn group(params: &Params, run: u64) -> Option<GroupConfig> {
    let order = match params.mode {
        Mode::Queue if params.keys > 0 => GroupOrder::Key,
        Mode::Queue => GroupOrder::None,
        Mode::Group => GroupOrder::Partition,
        _ => return None,
    };
    Some(GroupConfig {
        name: format!("bench-{run:012x}"),
        order,
    })
}

/// A number of 47 bits that no other run of a topic has: the current time in microseconds.
pub(crate) fn run_number() -> u64 {
    let micros = clock::unix_time().as_micros();
    u64::try_from(micros & ((1 << 47) - 1)).unwrap_or_default()
}
