//! `quorate group delete NAME`: deletes a consumer group, or those that match a pattern.

use quorate::ErrorCode;
use quorate::admin::Admin;
use quorate_json::GroupListView;
use quorate_protocol::quantity::counted;
use quorate_protocol::{is_pattern, matches_pattern};
use serde::Serialize;

use crate::client::settings::ConnectionOptions;
use crate::commands::group::list::print_table;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `group delete`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the group, or a pattern such as 'pod-*'; a pattern leaves out groups with members
    name: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Show what would be deleted, but change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Serialize)]
struct DeletedGroup<'a> {
    group: &'a str,
    deleted: bool,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;
    runtime::run(settings.with_client(async |client| {
        let (admin, name) = (client.admin(), &arguments.name);
        if is_pattern(name) {
            let names = preview(&admin, name, output).await?;
            let question = format!(
                "delete {} with all positions?",
                counted(names.len(), "group")
            );
            return delete(&admin, &names, &question, arguments, output).await;
        }
        let question = format!("delete group {name} and its positions? Its members are stopped");
        delete(
            &admin,
            std::slice::from_ref(name),
            &question,
            arguments,
            output,
        )
        .await
    }))
}

/// Shows the groups without members that match a pattern, and returns their names.
async fn preview(admin: &Admin, pattern: &str, output: &Output) -> Result<Vec<String>, Failure> {
    // Without the leader of a partition, a group could seem to have no lag.
    let mut groups = admin.groups().await?;
    groups.retain(|group| matches_pattern(pattern, &group.name));
    let matching = groups.len();
    groups.retain(|group| group.members == 0);
    if groups.len() < matching {
        let active = counted(matching - groups.len(), "group");
        output.note(format_args!(
            "left out: {active} with members, which can be deleted by name"
        ));
    }
    if groups.is_empty() {
        output.note(format_args!("no group without members matches {pattern}"));
    } else if !output.is_json() {
        print_table(GroupListView::from(groups.as_slice()).groups, output)?;
        output.flush()?;
    }
    Ok(groups.into_iter().map(|group| group.name).collect())
}

async fn delete(
    admin: &Admin,
    names: &[String],
    question: &str,
    arguments: &Arguments,
    output: &Output,
) -> Result<Exit, Failure> {
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let deletions = admin.effects_of_group_deletions(&names).await;
    output.warn_of_deletions(&deletions);
    if !(arguments.yes || arguments.dry_run || names.is_empty()) {
        output.confirm_change(question, !deletions.is_empty())?;
    }

    let deleted = !arguments.dry_run;
    let (mut done, mut refused) = (0, 0);
    for group in &names {
        let result = if deleted {
            admin.delete_group(group).await
        } else {
            admin.check_group_deletion(group).await
        };
        if let Err(error) = result
            // A matching group may have been deleted since the preview.
            && !(error.code() == ErrorCode::UNKNOWN_GROUP && is_pattern(&arguments.name))
        {
            // The other groups may need other permissions.
            if error.code() == ErrorCode::AUTHORIZATION_FAILED && names.len() > 1 {
                output.failure(&Failure::from(error));
                refused += 1;
                continue;
            }
            if done == 0 || !deleted {
                return Err(error.into());
            }
            output.failure(&Failure::from(error));
            let all = names.len();
            output.note(format_args!(
                "{done} of {all} groups were deleted; repeat the command for the others"
            ));
            return Ok(Exit::Partly);
        }
        done += 1;
        if output.is_json() {
            output.object(&DeletedGroup { group, deleted })?;
        } else if deleted {
            output.line(format_args!("group {group} deleted"))?;
        }
    }
    if refused > 0 {
        let verb = if deleted { "were" } else { "would be" };
        let all = names.len();
        output.note(format_args!(
            "{done} of {all} groups {verb} deleted; an administrator can delete the others"
        ));
        return Ok(if done == 0 {
            Exit::Failed
        } else {
            Exit::Partly
        });
    }
    if arguments.dry_run {
        let groups = counted(names.len(), "group");
        output.note(format_args!(
            "this was a dry run: {groups} would be deleted"
        ));
    }
    Ok(Exit::Done)
}
