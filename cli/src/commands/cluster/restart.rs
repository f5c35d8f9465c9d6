//! `quorate cluster restart`: restarts one broker, or all of them one after another.

use std::time::Duration;

use quorate::admin::{BrokerStatus, ClusterStatus};
use quorate::{Client, Outcome};
use serde::Serialize;

use crate::client::settings::ConnectionOptions;
use crate::commands::cluster::change::find;
use crate::commands::cluster::sync_wait::{SyncWait, obstacles};
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::output::encoding::counted;
use crate::process::{clock, runtime};

/// Brokers report their status once a second, with the uptime in whole seconds. Below this uptime,
/// the replica status may still be from the previous process, and the uptime cannot show another
/// restart.
const UPTIME_MIN: Duration = Duration::from_secs(2);

/// Arguments of `cluster restart`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("brokers").required(true).args(["broker", "rolling"]))]
pub(crate) struct Arguments {
    /// Id or name of the broker
    broker: Option<String>,
    /// Restart all brokers in turn, each once the previous one is back in sync
    #[arg(long)]
    rolling: bool,
    /// Only print the order, and whether each broker could restart
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for each broker to be back in sync
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "10m")]
    timeout: Duration,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Serialize)]
struct Restarted<'a> {
    event: &'static str,
    broker: &'a str,
    version: &'a str,
    took_ms: u128,
    /// Whether the broker could verify beforehand that it would start again.
    checked: bool,
}

#[derive(Serialize)]
struct DryRun<'a> {
    ok: bool,
    /// In the order of their restarts.
    brokers: Vec<StartCheck<'a>>,
    waits_for: Vec<String>,
}

#[derive(Serialize)]
struct StartCheck<'a> {
    id: u16,
    broker: &'a str,
    /// `passed` or `failed`.
    check: &'static str,
    detail: String,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;
    let timeout = arguments.timeout;
    runtime::run(settings.with_client(async |client| {
        let status = client.admin().cluster_status().await?;
        let brokers = in_order(client, &status, arguments.broker.as_deref()).await?;
        if arguments.dry_run {
            dry_run(client, &status, &brokers, output).await
        } else {
            restart(
                SyncWait {
                    client,
                    output,
                    timeout,
                },
                &brokers,
            )
            .await
        }
    }))
}

/// The named broker, or all brokers with the metadata leader last, so that its leadership moves
/// only once.
async fn in_order<'a>(
    client: &Client,
    status: &'a ClusterStatus,
    named: Option<&str>,
) -> Result<Vec<&'a BrokerStatus>, Failure> {
    let mut brokers: Vec<_> = status.brokers.iter().collect();
    brokers.sort_by_key(|broker| Some(broker.id) == status.metadata.leader);
    if let Some(named) = named {
        let id = find(client, named).await?;
        brokers.retain(|broker| broker.id == id);
        if brokers.is_empty() {
            let failure = Failure::usage(format!("broker {id} is not a member of the cluster"));
            return Err(failure.with_help("`quorate cluster status` lists the brokers"));
        }
    }
    Ok(brokers)
}

async fn dry_run(
    client: &Client,
    status: &ClusterStatus,
    brokers: &[&BrokerStatus],
    output: &Output,
) -> Result<Exit, Failure> {
    let mut checks = Vec::new();
    for broker in brokers {
        let (check, detail) = match client.admin().check_broker_start(broker.id).await {
            Ok(_) => ("passed", "it could start again".to_owned()),
            Err(error) => ("failed", error.to_string()),
        };
        let id = broker.id.get();
        let broker = broker.name.as_str();
        checks.push(StartCheck {
            id,
            broker,
            check,
            detail,
        });
    }
    let plan = DryRun {
        ok: checks.iter().all(|check| check.check != "failed"),
        brokers: checks,
        waits_for: obstacles(client, status).await,
    };
    if output.is_json() {
        output.object(&plan)?;
    } else {
        let rows = (1_usize..).zip(&plan.brokers).map(|(number, planned)| {
            vec![
                number.to_string(),
                planned.broker.to_owned(),
                planned.check.to_owned(),
                planned.detail.clone(),
            ]
        });
        output.table(&["ORDER", "BROKER", "CHECK", "DETAIL"], rows.collect())?;
        if !plan.waits_for.is_empty() {
            output.line(format_args!(
                "the restart would wait: {}",
                plan.waits_for.join("; ")
            ))?;
        }
    }
    Ok(if plan.ok { Exit::Done } else { Exit::Failed })
}

async fn restart(wait: SyncWait<'_>, brokers: &[&BrokerStatus]) -> Result<Exit, Failure> {
    let is_meant = |broker: &BrokerStatus| brokers.iter().any(|chosen| chosen.id == broker.id);
    wait.until("the cluster", |broker| {
        just_started(broker).filter(|_| is_meant(broker))
    })
    .await?;
    let mut refused = false;
    for broker in brokers {
        if let Err(error) = wait.client.admin().check_broker_start(broker.id).await {
            wait.output
                .failure(&with_advice(error).with_cause("no broker was stopped"));
            refused = true;
        }
    }
    if refused {
        return Ok(Exit::Failed);
    }
    for (done, broker) in brokers.iter().enumerate() {
        if let Err(failure) = restart_one(wait, broker).await {
            let left = counted(brokers.len() - done, "broker");
            let failure = failure.with_cause(format!("stopped with {left} to go"));
            if done == 0 || failure.exit() == Exit::TimedOut {
                return Err(failure);
            }
            wait.output.failure(&failure);
            return Ok(Exit::Partly);
        }
    }
    Ok(Exit::Done)
}

fn just_started(broker: &BrokerStatus) -> Option<String> {
    (broker.uptime < UPTIME_MIN).then(|| format!("{} has just started", broker.name))
}

/// Adds advice to the error of a start check or a restart request.
fn with_advice(error: quorate::Error) -> Failure {
    if error.code() == quorate::ErrorCode::PRECONDITION_FAILED {
        Failure::from(error)
            .with_help("fix the problem on the broker's host until `quorate serve --check` passes, then run this again")
    } else {
        Failure::from(error)
    }
}

async fn restart_one(wait: SyncWait<'_>, broker: &BrokerStatus) -> Result<(), Failure> {
    let admin = wait.client.admin();
    let output = wait.output;
    let name = &broker.name;
    let checked = admin
        .check_broker_start(broker.id)
        .await
        .map_err(with_advice)?;
    let began = clock::now();
    match admin.restart_broker(broker.id).await {
        // A tunnel through this broker's gateway may end before the answer has passed. The uptime
        // shows whether it has restarted.
        Err(error) if error.outcome() == Outcome::Unknown => output.remark(
            &format!("{name} has not confirmed the request; waiting for its restart"),
            "if it does not stop, run this again",
        ),
        asked => drop(asked.map_err(with_advice)?),
    }
    let not_back = |now: &BrokerStatus| {
        if now.id != broker.id {
            None
        } else if now.uptime >= clock::since(began) {
            Some(format!("{name} has not stopped yet"))
        } else {
            just_started(now)
        }
    };
    let status = wait
        .until(&format!("broker {}", broker.id), not_back)
        .await?;
    let back = status.brokers.iter().find(|now| now.id == broker.id);
    let version = &back.unwrap_or(broker).version;
    let took = clock::since(began);
    if output.is_json() {
        output.object(&Restarted {
            event: "restarted",
            broker: name,
            version,
            took_ms: took.as_millis(),
            checked,
        })?;
    } else {
        let seconds = took.as_secs_f64();
        output.line(format_args!(
            "{name} is in sync again after {seconds:.1} s, version {version}"
        ))?;
    }
    output.flush()
}
