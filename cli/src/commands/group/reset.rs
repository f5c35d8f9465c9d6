//! `quorate group reset` and `quorate group replay`: move the positions of a consumer group.

use quorate::Start;
use quorate::admin::ResetGroup;
use quorate_json::{GroupMoveView, ResetCountsView};
use quorate_protocol::quantity::counted;

use crate::client::settings::ConnectionOptions;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `group reset`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// New position: earliest, latest, offset:N, time:T or last:N. T is a time such as
    /// 2026-01-31T12:00:00Z, or a relative time such as -1h
    #[arg(long, value_name = "START", allow_hyphen_values = true, value_parser = values::start)]
    to: Start,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    options: PositionOptions,
}

/// Arguments of `group replay`.
#[derive(Debug, clap::Args)]
pub(crate) struct ReplayArguments {
    /// First message to repeat: earliest, offset:N, time:T or last:N. T is a time such as
    /// 2026-01-31T12:00:00Z, or a relative time such as -1h
    #[arg(long, value_name = "START", allow_hyphen_values = true, value_parser = values::start)]
    from: Start,
    #[command(flatten)]
    options: PositionOptions,
}

#[derive(Debug, clap::Args)]
struct PositionOptions {
    /// Name of the group
    name: String,
    /// Only this topic [default: all that the group has consumed]
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Only this partition of the topic
    #[arg(long, value_name = "N", requires = "topic")]
    partition: Option<u32>,
    /// Show the positions and count the messages, change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

impl PositionOptions {
    fn restrict(&self, mut request: ResetGroup) -> ResetGroup {
        if let Some(topic) = &self.topic {
            request = request.topic(topic);
        }
        if let Some(partition) = self.partition {
            request = request.partition(partition);
        }
        request
    }
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let (options, output) = (&arguments.options, &invocation.output);
    let settings = invocation.settings(&options.connection)?;
    runtime::run(settings.with_client(async |client| {
        let (admin, name) = (client.admin(), &options.name);
        let reset = options.restrict(admin.reset_group(name, arguments.to));
        let planned = reset.clone().dry_run().await?;
        let deletions = admin.effects_of_reset(name, &planned).await;
        let preview = GroupMoveView::new(name, false, &planned);
        warn("the reset", &preview, output);
        output.warn_of_deletions(&deletions);
        if options.dry_run {
            return print(&preview, output);
        }
        let is_harmless = preview.warnings.is_empty() && deletions.is_empty();
        if !is_harmless && !arguments.yes {
            let loses_data = !deletions.is_empty() || may_forget_jobs(&preview);
            output.confirm_change(&format!("reset group {name}?"), loses_data)?;
        }
        let result = GroupMoveView::new(name, true, &reset.await?);
        if result.warnings != preview.warnings {
            warn(
                "the numbers have changed meanwhile: the reset",
                &result,
                output,
            );
        }
        print(&result, output)
    }))
}

pub(super) fn replay(
    arguments: &ReplayArguments,
    invocation: &Invocation,
) -> Result<Exit, Failure> {
    let (options, output) = (&arguments.options, &invocation.output);
    let settings = invocation.settings(&options.connection)?;
    runtime::run(settings.with_client(async |client| {
        let name = &options.name;
        let replay = options.restrict(client.admin().replay_group(name, arguments.from));
        // Otherwise one broker could act on a start that another one refuses.
        let planned = replay.clone().dry_run().await?;
        let moved = if options.dry_run {
            planned
        } else {
            replay.await?
        };
        print(&GroupMoveView::new(name, !options.dry_run, &moved), output)
    }))
}

/// A reset is meant to skip messages. It also gives up the parked and delayed ones among them.
fn may_forget_jobs(view: &GroupMoveView) -> bool {
    let counts = view.counts.unwrap_or_default();
    counts.forgotten_parked > 0 || counts.forgotten_delayed > 0
}

/// Warns if work is given up.
fn warn(subject: &str, view: &GroupMoveView, output: &Output) {
    if view.warnings.is_empty() {
        return;
    }
    let mut effects = view.warnings.clone();
    let counts = view.counts.unwrap_or_default();
    if counts.repeated > 0 {
        let bound = if counts.upper_bounds { "up to " } else { "" };
        effects.push(format!(
            "repeats {bound}{}",
            counted(counts.repeated, "message")
        ));
    }
    output.remark(
        &format!("{subject} {}", effects.join(", and ")),
        "`quorate group replay` only repeats messages, and `quorate group done` skips a single one",
    );
}

fn print(view: &GroupMoveView, output: &Output) -> Result<Exit, Failure> {
    if output.is_json() {
        output.object(view)?;
        return Ok(Exit::Done);
    }
    let rows = view.positions.iter().map(|moved| {
        let counts = moved.counts.unwrap_or_default();
        let bound = if counts.upper_bounds { "<=" } else { "" };
        let cell = |count: fn(&ResetCountsView) -> u64| format!("{bound}{}", count(&counts));
        vec![
            format!("{}/{}", moved.topic, moved.partition),
            moved.from.to_string(),
            moved.to.to_string(),
            cell(|counts| counts.repeated),
            cell(|counts| counts.skipped),
            cell(|counts| {
                counts
                    .forgotten_parked
                    .saturating_add(counts.forgotten_delayed)
            }),
        ]
    });
    let titles = [
        "PARTITION",
        "FROM",
        "TO",
        "REPEATED",
        "SKIPPED",
        "FORGOTTEN",
    ];
    output.table(&titles, rows.collect())?;
    if !view.changed {
        output.note("nothing was changed (--dry-run)");
    }
    Ok(Exit::Done)
}
