//! `quorate apply FILE`: creates and changes the topics, groups, quotas and access rules of a file.

mod change;
mod consent;
mod definition;
mod execution;
pub(super) mod file;
mod group_topics;
mod plan;
pub(super) mod present;
pub(super) mod quotas;
mod report;
mod totals;
mod weakening;

use std::path::PathBuf;
use std::time::Duration;

use quorate_protocol::quantity::counted;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::acl::ChangeMode;
use crate::commands::apply::execution::PlanExecution;
use crate::commands::apply::plan::ApplyPlan;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::logging;
use crate::output::{Output, group_settings};
use crate::process::runtime;

/// Arguments of `apply`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// TOML file, or - for standard input; `quorate cluster export` prints one
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Check the file and print the differences, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Like --dry-run, with exit status 1 if there is a difference
    #[arg(long)]
    check: bool,
    /// Do not ask before changes that delete records, move keys or weaken a setting
    #[arg(short, long)]
    yes: bool,
    /// Restore the previous access rules after this time, unless `quorate acl keep` confirms the
    /// new ones; the other changes stay
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    #[arg(conflicts_with_all = ["dry_run", "check"])]
    trial: Option<Duration>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(crate) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    let file = file::read(&arguments.file)?;
    if arguments.trial.is_some() && file.rules.is_none() {
        return Err(
            Failure::usage("--trial restores only access rules, and the file has none")
                .with_help("--dry-run shows what the file would change"),
        );
    }

    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;

    runtime::run(async {
        let planning = settings
            .with_client(async |client| Box::pin(ApplyPlan::of(&file, client, output)).await);
        let plan = match planning.await {
            Err(failure) if arguments.check => return Err(failure.without_answer()),
            plan => plan?,
        };

        if !output.is_json() {
            // A closed pipe must not look like success here.
            report::print_text(&plan, output).map_err(|failure| {
                Failure::local(format!("nothing was changed: {}", failure.message()))
            })?;
        }

        let mut execution = PlanExecution {
            plan: &plan,
            status: output.status(),
            applied: 0,
            new_groups: Vec::new(),
        };
        let result = apply(&mut execution, arguments, &settings, output).await;
        if output.is_json() {
            let printed = report::print_json(&plan, execution.applied, output);
            return result.and_then(|exit| printed.map(|()| exit));
        }
        result
    })
}

async fn apply(
    execution: &mut PlanExecution<'_>,
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let plan = execution.plan;
    let changes = counted(plan.change_count(), "change");
    let unchanged = plan.unchanged;
    if plan.change_count() == 0 {
        output.note(format_args!("nothing to change, {unchanged} unchanged"));
        return Ok(Exit::Done);
    }

    let weaker = weakening::warnings(plan);
    for (message, help) in &weaker {
        output.remark(message, help);
    }

    if arguments.dry_run || arguments.check {
        output.note(format_args!(
            "{changes} to make, {unchanged} unchanged; nothing was changed"
        ));
        if arguments.check {
            return Err(Failure::silent(Exit::Failed));
        }
        return Ok(Exit::Done);
    }
    if !arguments.yes {
        consent::ask(plan, !weaker.is_empty()).await?;
    }

    let mode = ChangeMode {
        dry_run: false,
        trial: arguments.trial,
    };
    let result = settings
        .with_client(async |client| Box::pin(execution.run(client, mode)).await)
        .await;
    execution.status.finish_and_clear();
    for group in &execution.new_groups {
        group_settings::note_limit(group, output);
    }

    if let Err(failure) = result {
        output.failure(&failure);
        let message = format!(
            "stopped after {} of {changes}; those without an answer may have been made too",
            execution.applied
        );
        output.remark(&message, "run the command again to make the others");
        let is_partial = execution.applied > 0 && failure.exit() != Exit::Interrupted;
        return Err(Failure::silent(if is_partial {
            Exit::Partly
        } else {
            failure.exit()
        }));
    }

    output.note(format_args!("{changes} made, {unchanged} unchanged"));
    if plan.rules.is_some() {
        mode.note_to(output);
    }
    Ok(Exit::Done)
}
