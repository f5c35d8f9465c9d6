//! `quorate acl suggest`: prints rules that allow what clients have done.

use std::collections::{BTreeMap, BTreeSet};

use quorate::admin::UsedAccess;

use crate::client::settings::ConnectionOptions;
use crate::commands::acl::rule::{FileRule, RulesFile, topics_and_groups};
use crate::commands::acl::scope::group_in;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::process::runtime;

/// Arguments of `acl suggest`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// The exit status is 3 if a broker did not answer.
pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;
    runtime::run(settings.with_client(async |client| {
        let report = client.admin().used_access().await?;
        let mut rule = rules(&report.used);
        // Observed usage does not yield these rules, and `acl apply` would remove them.
        let present = client.admin().access_rules().await?.rules;
        let restrictions = present
            .iter()
            .filter(|rule| rule.denies || group_in(&rule.on).is_some());
        rule.extend(restrictions.map(FileRule::from));
        let text = toml::to_string(&RulesFile::of(rule))
            .map_err(|error| Failure::local(error.to_string()))?;
        output.line(text.trim_end())?;
        for broker in &report.unanswered {
            output.remark(
                &format!("broker {broker} did not answer: its clients may be missing"),
                "`quorate doctor` says why; run this command again when every broker answers",
            );
        }
        output.note(
            "these rules allow what clients did since their brokers started; try them with: \
             quorate acl apply FILE --trial 1h",
        );
        Ok(if report.unanswered.is_empty() {
            Exit::Done
        } else {
            Exit::Partly
        })
    }))
}

/// A rule for each client and set of actions.
fn rules(used: &[UsedAccess]) -> Vec<FileRule> {
    let mut by_topic = BTreeMap::<(&str, &str), BTreeSet<&str>>::new();
    for one in used {
        let actions = by_topic.entry((&one.principal, &one.on)).or_default();
        actions.insert(&one.action);
    }
    let mut by_actions = BTreeMap::<(&str, BTreeSet<&str>), Vec<&str>>::new();
    for ((principal, on), mut actions) in by_topic {
        // Both imply `see`.
        if actions.contains("publish") || actions.contains("consume") {
            actions.remove("see");
        }
        let topics = by_actions.entry((principal, actions)).or_default();
        topics.push(on);
    }
    let rule = |((principal, actions), all): ((&str, BTreeSet<&str>), Vec<&str>)| {
        let (on, groups) = topics_and_groups(all);
        FileRule {
            allow: Some(principal.to_owned()),
            deny: None,
            to: actions.into_iter().map(str::to_owned).collect(),
            on,
            groups,
            note: String::new(),
        }
    };
    by_actions.into_iter().map(rule).collect()
}
