//! `quorate doctor`: checks a broker's host, then a client's settings, certificates and
//! connections, in the order in which problems should be fixed.

mod connection;
mod files;
mod health;
mod links;

use std::path::PathBuf;

use serde::Serialize;

use crate::client::settings;
use crate::client::settings::{ConnectionOptions, NO_SERVERS_HELP, Settings};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::logging;
use crate::output::Output;
use crate::output::check::{Check, Status};
use crate::process::runtime;
use crate::server::host_checks;

/// Arguments of `doctor`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Configuration of the broker on this machine [default: /etc/quorate/quorate.toml, if it
    /// exists]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Serialize)]
struct Report {
    ok: bool,
    checks: Vec<Check>,
}

/// Runs all checks; the exit status is 1 if one failed.
pub(crate) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    let settings = invocation.settings(&arguments.connection);
    runtime::run(async {
        let mut checks = host_checks::examine(arguments.config.as_deref(), invocation);
        match settings {
            Ok(settings) if !checks.is_empty() && settings.pairs().is_empty() => {
                let detail =
                    "this user has no context, so only the broker of this machine was checked";
                checks.push(Check::skip("settings", detail));
            }
            Ok(settings) => checks.extend(examine(&settings).await),
            Err(failure) => checks.push(Check::from_failure("settings", &failure)),
        }
        let ok = checks.iter().all(|check| check.status != Status::Fail);
        print(Report { ok, checks }, &invocation.output)?;
        Ok(if ok { Exit::Done } else { Exit::Failed })
    })
}

async fn examine(settings: &Settings) -> Vec<Check> {
    let mut checks = vec![target(settings)];
    let (file_checks, identity) = files::examine(settings);
    checks.extend(file_checks);
    let usable = checks.iter().all(|check| check.status != Status::Fail);
    checks.extend(connection::examine(settings, identity.as_ref(), usable).await);
    checks
}

fn target(settings: &Settings) -> Check {
    let from = settings
        .context()
        .map(|name| format!("context `{name}`"))
        .unwrap_or_else(|| "no context".to_owned());
    let servers = settings.get("client.servers");
    let servers = servers.filter(|servers| settings::addresses(servers).next().is_some());
    let servers = servers.map(|servers| format!(", servers {servers}"));
    let tunnel = connection::tunnel(settings).map(|tunnel| format!(", tunnel {tunnel}"));
    let ways: String = servers.into_iter().chain(tunnel).collect();
    if ways.is_empty() {
        return Check::fail("settings", format!("{from}, no servers configured"))
            .with_help(NO_SERVERS_HELP);
    }
    Check::ok("settings", format!("{from}{ways}"))
}

fn print(report: Report, output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        return output.object(&report);
    }
    for check in report.checks {
        let mark = match check.status {
            Status::Ok => "ok  ",
            Status::Warn => "warn",
            Status::Fail => "FAIL",
            Status::Skip => "skip",
        };
        output.line(format_args!("{mark}  {:<23} {}", check.name, check.detail))?;
        if let Some(help) = check.help {
            output.line(format_args!("      {:<23} help: {help}", ""))?;
        }
    }
    Ok(())
}
