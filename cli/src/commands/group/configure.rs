//! `quorate group create NAME` and `quorate group set NAME`: store the settings that all members of
//! a consumer group share.

use quorate::Client;
use quorate::admin::{Admin, ConfigureGroup, ConfiguredGroup};
use quorate_json::ConfiguredGroupView;
use serde::Serialize;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::{Output, group_settings};
use crate::process::runtime;

/// Arguments of `group create` and `group set`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the group
    name: String,
    /// Settings such as retry_attempts_max=3: retry_backoff_ms, dead_letter, release, priority, and
    /// for a new group order and from
    #[arg(value_name = "SETTING=VALUE", value_parser = values::pair)]
    settings: Vec<(String, String)>,
    /// Add a topic that the group consumes, so that it has a lag and holds back `release` even
    /// without members; may be repeated
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    topic: Vec<String>,
    /// Only check the settings, and say how many records `release` would delete
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// What differs between the two commands.
pub(super) struct GroupAction {
    begin: fn(&Admin, &str) -> ConfigureGroup,
    needs_group: bool,
    done: &'static str,
    unchanged: &'static str,
}

pub(super) const CREATE: GroupAction = GroupAction {
    begin: Admin::create_group,
    needs_group: false,
    done: "created",
    unchanged: "exists already",
};
pub(super) const SET: GroupAction = GroupAction {
    begin: Admin::alter_group,
    needs_group: true,
    done: "changed",
    unchanged: "has these settings already",
};

#[derive(Serialize)]
struct PlannedGroup<'a> {
    name: &'a str,
    changed: bool,
    effects: &'a [String],
}

pub(super) fn run(
    change: &GroupAction,
    arguments: &Arguments,
    invocation: &Invocation,
) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    runtime::run(configure(change, arguments, &settings, &invocation.output))
}

async fn configure(
    change: &GroupAction,
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let work = async |client: &Client| {
        let mut request = (change.begin)(&client.admin(), &arguments.name);
        for (name, value) in &arguments.settings {
            request = request.set(name.trim(), value);
        }
        for topic in &arguments.topic {
            request = request.topic(topic);
        }

        let effects = request.effects().await?;
        if arguments.dry_run {
            if change.needs_group {
                client.admin().partial_group(&arguments.name).await?;
            }
            for topic in &arguments.topic {
                client.admin().topic(topic).await?;
            }
            return show_plan(&arguments.name, &effects, output);
        }

        let question = format!("set release for group {}?", arguments.name);
        output.confirm_effects(&effects, &question, arguments.yes)?;
        show(change, &request.await?, output)
    };
    settings.with_client(work).await
}

fn show_plan(name: &str, effects: &[String], output: &Output) -> Result<Exit, Failure> {
    if output.is_json() {
        let changed = false;
        output.object(&PlannedGroup {
            name,
            changed,
            effects,
        })?;
        return Ok(Exit::Done);
    }
    output.line(format_args!("group {name} was not changed (--dry-run)"))?;
    for effect in effects {
        output.line(format_args!("  {effect}"))?;
    }
    Ok(Exit::Done)
}

fn show(change: &GroupAction, group: &ConfiguredGroup, output: &Output) -> Result<Exit, Failure> {
    if output.is_json() {
        output.object(&ConfiguredGroupView::from(group))?;
        return Ok(Exit::Done);
    }
    let result = if group.changed {
        change.done
    } else {
        change.unchanged
    };
    output.line(format_args!("group {} {result}", group.name))?;
    group_settings::print(&group.settings, output)?;
    Ok(Exit::Done)
}
