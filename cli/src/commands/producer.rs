//! `quorate producer`: lists and deletes the names of producers.

use std::collections::BTreeMap;

use quorate::Client;
use quorate::admin::{Admin, ProducerName};
use quorate_broker::auth::Role;
use quorate_protocol::ErrorCode;
use quorate_protocol::quantity::counted;
use serde::Serialize;

use crate::client::principal::own_principal;
use crate::client::settings::ConnectionOptions;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::logging;
use crate::output::Output;
use crate::process::runtime;

/// The subcommands of `producer`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the names of producers and of group members, and when each was last opened
    List(ListArguments),
    /// Delete names; a producer that still runs is then not fenced by the next one of its name
    Delete(DeleteArguments),
}

/// Arguments of `producer list`.
#[derive(Debug, clap::Args)]
pub(crate) struct ListArguments {
    /// A name, or a pattern such as 'report-*'
    #[arg(default_value = "*")]
    name: String,
    #[command(flatten)]
    scope: NameScope,
}

/// Arguments of `producer delete`.
#[derive(Debug, clap::Args)]
pub(crate) struct DeleteArguments {
    /// A name, or a pattern such as 'report-*'
    name: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Show what would be deleted, but change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    scope: NameScope,
}

#[derive(Debug, clap::Args)]
struct NameScope {
    /// Only the names of this principal, such as client/billing [default: those of all]
    #[arg(long)]
    principal: Option<String>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Serialize)]
struct NameOutput {
    principal: Option<String>,
    name: String,
    last_opened: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<NamedMember>,
}

#[derive(Clone, Serialize)]
struct NamedMember {
    group: String,
    name: String,
}

#[derive(Serialize)]
struct NamesOutput {
    names: Vec<NameOutput>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<bool>,
}

/// Runs a subcommand of `producer`.
pub(crate) fn run(command: &Command, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    let (Command::List(ListArguments { name, scope })
    | Command::Delete(DeleteArguments { name, scope, .. })) = command;
    let settings = invocation.settings(&scope.connection)?;
    let output = &invocation.output;
    runtime::run(settings.with_client(async |client| {
        let admin = client.admin();
        let found = admin
            .producer_names(scope.principal.as_deref(), name)
            .await?;
        let mut names = Vec::from_iter(found.into_iter().map(NameOutput::from));
        if let Err(error) = add_members(&admin, &mut names).await {
            let message = format!("members of groups are listed only by their hashes: {error}");
            output.remark(&message, "quorate group list");
        }
        if names.is_empty() {
            output.note(format_args!("no name of a producer matches {name}"));
        } else if !output.is_json() {
            let rows = names.iter().map(NameOutput::row).collect();
            output.table(&["PRINCIPAL", "NAME", "LAST OPENED", "MEMBER"], rows)?;
            output.flush()?;
        }
        let deleted = match command {
            Command::List(_) => None,
            Command::Delete(arguments) => {
                Some(delete(client, arguments, names.len(), output).await?)
            }
        };
        if output.is_json() {
            output.object(&NamesOutput { names, deleted })?;
        }
        Ok(Exit::Done)
    }))
}

/// The cluster stores only a hash of a member's name, so this looks for it among the present
/// members of all groups.
async fn add_members(admin: &Admin, names: &mut [NameOutput]) -> quorate::Result<()> {
    if !names
        .iter()
        .any(|listed| listed.name.starts_with("member-"))
    {
        return Ok(());
    }
    let mut present = BTreeMap::new();
    let groups = admin.groups().await?;
    for group in groups.iter().filter(|group| group.members > 0) {
        let members = match admin.group(&group.name).await {
            // The group was deleted meanwhile.
            Err(error) if error.code() == ErrorCode::UNKNOWN_GROUP => continue,
            described => described?.members,
        };
        for name in members.into_iter().filter_map(|member| member.name) {
            let group = group.name.clone();
            present.insert(
                ProducerName::of_member(&group, &name),
                NamedMember { group, name },
            );
        }
    }
    for listed in names {
        listed.member = present.get(&listed.name).cloned();
    }
    Ok(())
}

/// Returns whether names were deleted.
async fn delete(
    client: &Client,
    arguments: &DeleteArguments,
    count: usize,
    output: &Output,
) -> Result<bool, Failure> {
    let names = counted(count, "name");
    if arguments.dry_run {
        // The request has no dry run, and no access rule can allow it to another role.
        if count > 0 && own_principal(client).await?.role() != Role::Admin {
            let message = "only an administrator may delete the names of producers";
            return Err(
                Failure::new(ErrorCode::AUTHORIZATION_FAILED, Exit::Failed, message)
                    .with_help("repeat this with the --context of an administrator"),
            );
        }
        output.note(format_args!("this was a dry run: {names} would be deleted"));
    }
    if arguments.dry_run || count == 0 {
        return Ok(false);
    }
    let question = format!("delete {names}? Producers that still run are no longer fenced");
    if !arguments.yes && !output.confirm(&question)? {
        return Err(Failure::silent(Exit::Failed));
    }
    let principal = arguments.scope.principal.as_deref();
    client
        .admin()
        .delete_producer_names(principal, &arguments.name)
        .await?;
    if !output.is_json() {
        output.line(format_args!("{names} deleted"))?;
    }
    Ok(true)
}

impl From<ProducerName> for NameOutput {
    fn from(found: ProducerName) -> Self {
        Self {
            principal: found.principal,
            name: found.name,
            last_opened: found.last_opened.map(quorate_json::timestamp),
            member: None,
        }
    }
}

impl NameOutput {
    fn row(&self) -> Vec<String> {
        let known = |text: &Option<String>| text.as_deref().unwrap_or("-").to_owned();
        // Any client can choose a name, with any characters.
        let name = self.name.escape_debug().to_string();
        let member = self
            .member
            .as_ref()
            .map(|member| format!("{} of group {}", member.name.escape_debug(), member.group));
        vec![
            known(&self.principal),
            name,
            known(&self.last_opened),
            known(&member),
        ]
    }
}
