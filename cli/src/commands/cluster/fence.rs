//! `quorate cluster fence`: makes a cluster refuse writers, because its standby takes over.

use quorate::Client;
use quorate::admin::Admin;
use serde::Serialize;

use crate::client::settings::ConnectionOptions;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `cluster fence`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Lift the fence, so that the cluster accepts writers again
    #[arg(long)]
    lift: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Only check whether the change is possible
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

#[derive(Serialize)]
struct FenceOutput {
    ok: bool,
    changed: bool,
    detail: String,
    /// The brokers that have not shown the new state.
    unconfirmed: Vec<u16>,
    /// Why partitions may still commit writes from before the fence.
    unsettled: Vec<String>,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let work = async |client: &Client| change(&client.admin(), arguments, &invocation.output).await;
    runtime::run(settings.with_client(work))
}

async fn change(admin: &Admin, arguments: &Arguments, output: &Output) -> Result<Exit, Failure> {
    let brokers = admin.cluster().await?.brokers;
    if !(arguments.lift || arguments.yes || arguments.dry_run) {
        // A cluster and its standby have the same name.
        let addresses: Vec<_> = brokers
            .iter()
            .map(|broker| broker.client_address.as_str())
            .collect();
        let question = format!(
            "stop all publishers and consumer groups of the cluster at {}?",
            addresses.join(", ")
        );
        if !output.confirm(&question)? {
            return Err(Failure::silent(Exit::Failed));
        }
    }
    let request = if arguments.lift {
        admin.lift_fence()
    } else {
        admin.fence()
    };
    let done = if arguments.dry_run {
        request.dry_run()
    } else {
        request
    }
    .await?;
    let (unconfirmed, unsettled) = if arguments.dry_run {
        (Vec::new(), Vec::new())
    } else {
        confirm(admin, !arguments.lift, output).await?
    };
    let ok = unconfirmed.is_empty() && unsettled.is_empty();
    if output.is_json() {
        output.object(&FenceOutput {
            ok,
            changed: done.changed && !arguments.dry_run,
            detail: done.detail,
            unconfirmed,
            unsettled,
        })?;
    } else {
        let what = match (done.changed, arguments.dry_run) {
            (true, false) => "done",
            (true, true) => "would be done",
            (false, _) => "nothing to change",
        };
        output.line(format_args!("{what}: {}", done.detail))?;
    }
    Ok(if ok { Exit::Done } else { Exit::Partly })
}

/// Waits until no write can follow that a last round of the mirror would miss. Returns the brokers
/// and the partitions of which that is not known.
async fn confirm(
    admin: &Admin,
    fenced: bool,
    output: &Output,
) -> Result<(Vec<u16>, Vec<String>), Failure> {
    let brokers = admin.await_fence_with_reasons(fenced).await?;
    for (broker, failure) in &brokers {
        let reason = failure.as_ref().map(|error| format!(": {error}"));
        output.remark(
            &format!("broker {broker} has not confirmed the change{}", reason.unwrap_or_default()),
            "it follows when it reaches the other brokers; make sure that it is stopped, or run this command again",
        );
    }
    let unsettled = if fenced {
        admin.await_fenced_writes().await?
    } else {
        Vec::new()
    };
    for why in &unsettled {
        output.remark(
            &format!("writes from before the fence may still be committed: {why}"),
            "run this command again when every partition has a leader, and no rule hides it",
        );
    }
    Ok((
        brokers.iter().map(|(broker, _)| broker.get()).collect(),
        unsettled,
    ))
}
