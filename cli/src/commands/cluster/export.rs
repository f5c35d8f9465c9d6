//! `quorate cluster export`: prints the topics, groups and quotas as a file for `quorate apply`.

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate::admin::{AccessRule, Admin, GroupSummary};
use quorate::{Client, ErrorCode};
use quorate_broker::auth::Role;

use crate::client::principal::own_principal;
use crate::client::settings::ConnectionOptions;
use crate::commands::apply::{file, present, quotas};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `cluster export`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Include the access rules; applying such a file replaces all rules
    #[arg(long)]
    rules: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;
    runtime::run(
        settings.with_client(async |client| Box::pin(export(client, arguments, output)).await),
    )
}

async fn export(client: &Client, arguments: &Arguments, output: &Output) -> Result<Exit, Failure> {
    let admin = client.admin();
    let is_administrator = own_principal(client).await?.role() == Role::Admin;
    let mut definitions = present::topics(client).await?;

    let (listed, lacks_positions) = groups(&admin, is_administrator, output).await?;

    let groups =
        stream::iter(&listed).map(|group| present::group(&admin, &group.name, &group.topics));
    let groups: Vec<_> = groups.buffered(present::REQUESTS_MAX).try_collect().await?;
    definitions.extend(groups.into_iter().flatten());
    definitions.extend(quotas::present(&admin).await?);

    let rules = if arguments.rules {
        Some(sorted_rules(&admin).await?)
    } else {
        None
    };
    let lacks_topics = is_administrator && warn_of_hidden_topics(&admin, output).await?;
    let is_partial = lacks_topics || lacks_positions;

    let text = file::text_of(&definitions, rules.as_deref())?;
    if output.is_json() {
        let Ok(tables) = text.parse::<toml::Table>() else {
            unreachable!("the file was written as TOML");
        };
        output.object(&tables)?;
    } else {
        output.line(text)?;
    }
    Ok(if is_partial { Exit::Partly } else { Exit::Done })
}

/// The groups, and whether they may consume further topics.
async fn groups(
    admin: &Admin,
    is_administrator: bool,
    output: &Output,
) -> Result<(Vec<GroupSummary>, bool), Failure> {
    let listed = match admin.partial_groups().await {
        // A client that may consume no topic has no groups.
        Err(error) if error.code() == ErrorCode::AUTHORIZATION_FAILED && !is_administrator => {
            return Ok((Vec::new(), false));
        }
        listed => listed?,
    };
    let is_partial = listed.missing.is_some();
    match listed.missing {
        // Which groups a client sees depends on positions, which only the leaders know.
        Some(error) if !is_administrator => return Err(error.into()),
        Some(error) => output.remark(
            &format!("the `topics` of groups may be incomplete: {error}"),
            "repeat this once every partition has a leader",
        ),
        None => {}
    }
    Ok((listed.found, is_partial))
}

/// The ids of rules differ between clusters, so they do not decide the order.
async fn sorted_rules(admin: &Admin) -> quorate::Result<Vec<AccessRule>> {
    let mut rules = admin.lasting_access_rules().await?;
    rules.sort_by_cached_key(|rule| {
        let texts = [&rule.principals, &rule.on, &rule.actions, &rule.note];
        (rule.denies, texts.map(String::clone))
    });
    Ok(rules)
}

/// An administrator expects all topics. Returns whether deny rules hide some.
async fn warn_of_hidden_topics(admin: &Admin, output: &Output) -> Result<bool, Failure> {
    let inventory = admin.inventory().await?;
    let mut names: Vec<_> = inventory
        .hidden
        .into_iter()
        .map(|(_, name, _)| name)
        .collect();
    if inventory.unnamed_partitions > 0 {
        names.push("topics whose names are unknown".to_owned());
    }
    if !names.is_empty() {
        let message = format!(
            "the file lacks what access rules hide: {}",
            names.join(", ")
        );
        output.remark(&message, "`quorate acl list` shows the deny rules");
    }
    Ok(!names.is_empty())
}
