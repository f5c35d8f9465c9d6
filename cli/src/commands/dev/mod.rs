//! `quorate dev`: runs a development cluster on this machine.

mod context_selection;
mod event;
mod leaders;
mod supervisor;
mod workload;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use crate::client::contexts;
use crate::commands::dev::context_selection::{Audience, ContextSelection};
use crate::commands::dev::event::{DevEvent, EventPrinter};
use crate::commands::dev::leaders::LeaderWatcher;
use crate::commands::dev::supervisor::{Supervisor, SupervisorEvent};
use crate::commands::dev::workload::Workload;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::local;
use crate::local::links::{LinkOptions, Links, NETWORK_DATAGRAM_BYTES};
use crate::local::{BrokerProcess, ClusterOptions, Layout};
use crate::process::clock::Instant;
use crate::process::signals::Stop;
use crate::process::{clock, runtime};

/// Arguments of `dev`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Create a context of this name, and select it unless there is a CMD [default: dev; with a
    /// CMD, another name if that one is taken]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Number of brokers, from 1 to 9 [default: 3, or as many as --data has]
    #[arg(long, value_name = "N")]
    nodes: Option<u16>,
    /// Put the brokers into this many zones by turns: a, b, c and so on; 0 = no zones [default: 0,
    /// or as in --data]
    #[arg(long, value_name = "N")]
    zones: Option<u16>,
    /// Client port of the first broker. Its peer port is 1 higher; the ports of each further broker
    /// are 10 higher. 0 = free ports [default: 4747, or as in --data]
    #[arg(long, value_name = "PORT")]
    base_port: Option<u16>,
    /// Keep data and certificates in this directory, and reuse them at the next start [default: a
    /// temporary directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Restart a crashed broker after this delay; 0 = never
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "5s")]
    respawn: Duration,
    #[command(flatten)]
    links: LinkOptions,
    /// Run this command and exit with its status. Its environment has the context and the
    /// addresses: QUORATE_CONTEXT, QUORATE_CLIENT__*, QUORATE_GATEWAY_URL and
    /// QUORATE_GATEWAY_TOKEN_FILE
    #[arg(last = true, value_name = "CMD")]
    command: Vec<OsString>,
}

/// Runs the cluster until a signal arrives or the command exits.
pub(crate) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let start = clock::now();
    let named = arguments
        .context
        .clone()
        .or_else(|| invocation.connection.context.clone());
    named.as_deref().map_or(Ok(()), contexts::check_name)?;
    let sets_zone = |(name, _): &(String, String)| name == "node.zone";
    if arguments.zones.is_some_and(|zones| zones > 0) && invocation.overrides.iter().any(sets_zone)
    {
        let failure = Failure::usage("--set node.zone would put all brokers into one zone");
        return Err(failure.with_help("use either --zones or --set node.zone"));
    }
    runtime::run(develop(&arguments, named.as_deref(), start, invocation))
}

async fn develop(
    arguments: &Arguments,
    context: Option<&str>,
    start: Instant,
    invocation: &Invocation,
) -> Result<Exit, Failure> {
    let mut stop = Stop::listen()?;
    let options = ClusterOptions {
        nodes: arguments.nodes,
        zones: arguments.zones,
        base_port: arguments.base_port,
        gateways: true,
    };
    let layout = Layout::prepare(arguments.data.clone(), options)?;
    let cluster = DevCluster {
        arguments,
        context,
        layout: &layout,
        events: EventPrinter::new(&invocation.output, !arguments.command.is_empty()),
    };
    let result = match Links::open(layout.ports(), arguments.links, NETWORK_DATAGRAM_BYTES) {
        Ok(links) => {
            let brokers = links.brokers(&layout, &invocation.overrides);
            cluster.develop(brokers, start, &mut stop).await
        }
        Err(failure) => Err(failure),
    };
    let removed = layout.remove_if_temporary();
    result.and_then(|exit| removed.map(|()| exit))
}

/// The running cluster, without its brokers.
struct DevCluster<'a> {
    arguments: &'a Arguments,
    /// The name that the user has given the context.
    context: Option<&'a str>,
    layout: &'a Layout,
    events: EventPrinter<'a>,
}

impl DevCluster<'_> {
    /// Starts the brokers and writes their context; undoes both at the end.
    async fn develop(
        &self,
        mut brokers: Vec<BrokerProcess>,
        start: Instant,
        stop: &mut Stop,
    ) -> Result<Exit, Failure> {
        tokio::select! {
            started = local::start(&mut brokers) => started?,
            () = stop.requested() => return Ok(Exit::Done),
        }
        let audience = if self.arguments.command.is_empty() {
            Audience::User
        } else {
            Audience::Command
        };
        let selection = ContextSelection::make(self.context, audience, self.layout);
        let printed = match &selection {
            Ok(selection) => self.announce(&selection.context, &brokers, start),
            Err(_) => Ok(()),
        };
        let mut supervisor = Supervisor::start(brokers, self.arguments.respawn);
        let result = match (printed, selection) {
            (Ok(()), Ok(selection)) => {
                let result = self.run(&selection.context, &mut supervisor, stop).await;
                let undone = selection.undo(self.layout);
                result.and_then(|exit| undone.map(|()| exit))
            }
            (Err(failure), Ok(selection)) => selection.undo(self.layout).and(Err(failure)),
            (_, Err(failure)) => Err(failure),
        };
        let stopped = self.stop(&mut supervisor, stop).await;
        result.and_then(|exit| stopped.map(|()| exit))
    }

    fn announce(
        &self,
        context: &str,
        brokers: &[BrokerProcess],
        start: Instant,
    ) -> Result<(), Failure> {
        let took = clock::since(start);
        self.events.ready(context, self.layout, brokers, took)
    }

    /// Runs until a signal arrives, the command exits or standard output is closed.
    async fn run(
        &self,
        context: &str,
        supervisor: &mut Supervisor,
        stop: &mut Stop,
    ) -> Result<Exit, Failure> {
        let variables = context_selection::variables(context, self.layout);
        let mut workload = Workload::start(&self.arguments.command, &variables)?;
        let ended = tokio::select! {
            status = workload.ended() => Some(status),
            failure = self.report(supervisor) => Some(Err(failure)),
            () = stop.requested() => None,
            () = self.events.closed() => None,
        };
        match ended {
            Some(status) => status,
            None => workload.stop().await,
        }
    }

    /// Prints events of brokers and new leaders. Returns when no broker is left.
    async fn report(&self, supervisor: &mut Supervisor) -> Failure {
        let mut leaders = LeaderWatcher::new(self.layout);
        loop {
            let printed = tokio::select! {
                report = supervisor.next() => match report {
                    Some(report) => self.print(report),
                    None => break,
                },
                change = leaders.next() => self.events.emit(&DevEvent::leader(change)),
            };
            if let Err(failure) = printed {
                return failure;
            }
        }
        let code = quorate::ErrorCode::INTERNAL;
        Failure::new(code, Exit::Failed, "all brokers have exited")
            .with_cause("they are not restarted because of --respawn 0")
    }

    fn print(&self, report: SupervisorEvent) -> Result<(), Failure> {
        match report {
            SupervisorEvent::Exit(id, status) => self.events.emit(&DevEvent::exit(id, status)),
            SupervisorEvent::Start(id, pid) => self.events.emit(&DevEvent::start(id, pid)),
            SupervisorEvent::StillDown(failure) => {
                self.events.warn(&failure);
                Ok(())
            }
        }
    }

    /// Stops the brokers. A second signal cancels the wait for them.
    async fn stop(&self, supervisor: &mut Supervisor, stop: &mut Stop) -> Result<(), Failure> {
        let announced = self.events.emit(&DevEvent::Stopping);
        tokio::select! {
            result = supervisor.stop() => result.and(announced),
            () = stop.requested() => announced,
        }
    }
}
