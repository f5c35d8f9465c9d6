//! `quorate acl allow|deny PRINCIPAL ACTIONS [TOPIC] [--group NAME]..` and `acl remove ID..`.

use quorate::ErrorCode;
use quorate::admin::AccessRule;
use quorate_json::RuleView;

use crate::client::settings::ConnectionOptions;
use crate::commands::acl::equal::{PresentRules, add_missing};
use crate::commands::acl::mode::ChangeMode;
use crate::commands::acl::open_cluster::OpenCluster;
use crate::commands::acl::rule::{RuleLine, RulesOutput};
use crate::commands::acl::scope;
use crate::commands::acl::wanted::WantedRule;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `acl allow` and `acl deny`.
#[derive(Debug, clap::Args)]
pub(crate) struct RuleArguments {
    /// Client or administrator, such as client/billing; a prefix such as 'client/team-a/*'; or '*'
    #[arg(value_name = "PRINCIPAL")]
    principals: String,
    /// Comma-separated: publish, consume, see, create, alter, delete, all (these six), monitor, or
    /// backup
    #[arg(value_name = "ACTIONS")]
    actions: String,
    /// Name of a topic, a prefix such as 'orders.*', or '*' [default: '*'; with --group: no topic]
    #[arg(value_name = "TOPIC")]
    topic: Option<String>,
    /// Name of a consumer group, or a prefix such as 'team-a.*'; `consume` allows joining, changing
    /// and deleting it, `see` listing and describing it
    #[arg(long = "group", value_name = "NAME", value_parser = scope::on_group)]
    groups: Vec<String>,
    /// Why the rule exists
    #[arg(long, value_name = "TEXT", default_value = "")]
    note: String,
    #[command(flatten)]
    mode: ChangeMode,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Arguments of `acl remove`.
#[derive(Debug, clap::Args)]
pub(crate) struct RemoveArguments {
    /// Ids of the rules
    #[arg(value_name = "ID", required = true)]
    ids: Vec<u32>,
    #[command(flatten)]
    mode: ChangeMode,
    #[command(flatten)]
    connection: ConnectionOptions,
}

impl RuleArguments {
    /// The actions and the `on` of each rule: one for the topics, and one for each `--group`.
    fn rules(&self) -> Result<Vec<(String, String)>, String> {
        let all_topics = self.groups.is_empty().then(|| "*".to_owned());
        let topic = self.topic.clone().or(all_topics);
        let mut rules = Vec::from_iter(topic.map(|topic| (self.actions.clone(), topic)));
        for on in &self.groups {
            let actions = scope::group_actions(&self.actions, self.topic.is_some())?;
            rules.push((actions, on.clone()));
        }
        Ok(rules)
    }
}

pub(super) fn add(
    arguments: &RuleArguments,
    denies: bool,
    invocation: &Invocation,
) -> Result<Exit, Failure> {
    let rules = arguments.rules().map_err(Failure::usage)?;
    let wanted = rules.iter().map(|(actions, on)| WantedRule {
        denies,
        note: arguments.note.clone(),
        ..WantedRule::allow(&arguments.principals, actions, on)
    });
    let wanted: Vec<_> = wanted.collect();

    let settings = invocation.settings(&arguments.connection)?;
    let mode = arguments.mode;
    let output = &invocation.output;
    runtime::run(settings.with_client(async |client| {
        let admin = client.admin();
        let added = add_missing(&admin, &arguments.principals, &wanted, mode, output).await?;

        print(&added.rules, output)?;
        output.flush()?;
        for id in &added.existing {
            output.note(format_args!("rule {id} exists already"));
        }
        mode.note_to(output);
        if !denies {
            OpenCluster::warn(&admin, output).await;
        }
        Ok(Exit::Done)
    }))
}

pub(super) fn remove(arguments: RemoveArguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let ids = arguments.ids;
    let mode = arguments.mode;
    runtime::run(async {
        let removed = settings.with_client(async |client| {
            let admin = client.admin();
            let before = PresentRules::read(&admin, "").await;
            let change = ids
                .iter()
                .fold(admin.change_access(), |change, id| change.remove(*id));
            match mode.apply_to(change).await {
                Ok(_) => Ok(before),
                Err(error)
                    if error.code() == ErrorCode::INVALID_ARGUMENT && before.lacks_any(&ids) =>
                {
                    Err(Failure::from(error).with_help("`quorate acl list` shows the numbers"))
                }
                Err(error) => Err(error.into()),
            }
        });
        let before = removed.await?;

        let output = &invocation.output;
        if output.is_json() {
            output.object(&serde_json::json!({ "removed": ids }))?;
        } else {
            let done = if mode.dry_run {
                "would be removed"
            } else {
                "removed"
            };
            for id in &ids {
                output.line(format_args!("rule {id} {done}"))?;
            }
        }
        output.flush()?;

        before.warn_if_unread(output);
        for rule in before.equal_to_removed(&ids) {
            output.remark(
                &format!("an equal rule stays in force: {}", RuleLine(rule)),
                &format!("quorate acl remove {}", rule.id),
            );
        }
        mode.note_to(output);
        Ok(Exit::Done)
    })
}

/// Prints rules.
pub(super) fn print(rules: &[AccessRule], output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        let rules = rules.iter().map(RuleView::from).collect();
        return output.object(&RulesOutput { rules });
    }
    for rule in rules {
        output.line(RuleLine(rule))?;
    }
    Ok(())
}
