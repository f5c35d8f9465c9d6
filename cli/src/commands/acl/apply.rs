//! `quorate acl apply FILE`: atomically replaces all access rules with those in a file.

use std::path::PathBuf;

use quorate::ErrorCode;
use quorate::admin::{AccessRule, Admin, ChangeAccess};
use quorate_broker::auth::{ACCESS_RULES_MAX, Actions};
use quorate_json::RuleView;
use serde::Serialize;

use crate::client::settings::ConnectionOptions;
use crate::commands::acl::mode::ChangeMode;
use crate::commands::acl::rule::{FileRule, RuleLine, RulesFile};
use crate::commands::acl::wanted::WantedRule;
use crate::commands::acl::{change, scope};
use crate::failure::{Exit, Failure};
use crate::input::toml_file::{self, TomlFile};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Far above what a broker accepts. Each topic of a rule gets a copy of its principals and its note,
/// so without a limit a small file could fill the memory.
const RULE_TEXT_BYTES_MAX: usize = 4_096;

/// Arguments of `acl apply`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// TOML file, or - for standard input; `quorate acl list --toml` prints the current ones
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    mode: ChangeMode,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// What makes the rules of a cluster those of a file. Unchanged rules keep their ids.
#[derive(Debug)]
pub(crate) struct RulesDifference {
    version: u64,
    missing: Vec<WantedRule>,
    pub(crate) removed: Vec<AccessRule>,
}

impl RulesDifference {
    pub(crate) async fn of(admin: &Admin, wanted: &[WantedRule]) -> Result<Self, Failure> {
        let present = admin.access_rules().await.map_err(explain_denial)?;
        let mut missing = wanted.to_vec();
        let mut removed = Vec::new();
        for rule in present.rules {
            match missing.iter().position(|wanted| wanted.is(&rule)) {
                Some(at) => drop(missing.remove(at)),
                None => removed.push(rule),
            }
        }
        Ok(Self {
            version: present.version,
            missing,
            removed,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.missing.is_empty() && self.removed.is_empty()
    }

    /// The request fails if the rules have changed since they were compared.
    pub(crate) fn request(&self, admin: &Admin) -> ChangeAccess {
        let mut change = admin.change_access().if_version(self.version);
        for rule in &self.removed {
            change = change.remove(rule.id);
        }
        for rule in &self.missing {
            change = rule.add_to(change);
        }
        change
    }
}

/// The broker names only the right to read the rules, which would not be enough.
fn explain_denial(error: quorate::Error) -> Failure {
    if error.code() != ErrorCode::AUTHORIZATION_FAILED {
        return error.into();
    }
    let message = "only an administrator may change access rules";
    Failure::new(error.code(), Exit::Failed, message)
        .with_help("move the [[rule]] tables to a file that an administrator applies")
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let TomlFile { name, text } = TomlFile::read(&arguments.file, "quorate acl list --toml")?;
    let wanted = read(&text).map_err(|problem| {
        let message = format!("{name} is not a valid access rules file: {problem}");
        Failure::usage(message).with_help("`quorate acl list --toml` prints an example")
    })?;
    let settings = invocation.settings(&arguments.connection)?;
    let mode = arguments.mode;
    let output = &invocation.output;
    runtime::run(async {
        let changed = settings.with_client(async |client| {
            let admin = client.admin();
            let difference = RulesDifference::of(&admin, &wanted).await?;
            let added = mode.apply_to(difference.request(&admin)).await?;
            Ok((added, difference.removed))
        });
        let (added, removed) = changed.await?;
        print(&added, &removed, wanted.len() - added.len(), mode, output)?;
        mode.note_to(output);
        Ok(Exit::Done)
    })
}

/// The JSON form of the change.
#[derive(Serialize)]
struct AppliedOutput<'a> {
    /// The new rules.
    rules: Vec<RuleView<'a>>,
    removed: Vec<RuleView<'a>>,
    unchanged: usize,
}

fn print(
    added: &[AccessRule],
    removed: &[AccessRule],
    unchanged: usize,
    mode: ChangeMode,
    output: &Output,
) -> Result<(), Failure> {
    if output.is_json() {
        return output.object(&AppliedOutput {
            rules: added.iter().map(RuleView::from).collect(),
            removed: removed.iter().map(RuleView::from).collect(),
            unchanged,
        });
    }
    let new = added.len();
    let gone = removed.len();
    output.note(format_args!(
        "{new} new rules, {gone} removed, {unchanged} unchanged"
    ));
    let verb = if mode.dry_run {
        "would remove"
    } else {
        "removed"
    };
    for rule in removed {
        output.line(format_args!("{verb} {}", RuleLine(rule)))?;
    }
    change::print(added, output)
}

fn read(text: &str) -> Result<Vec<WantedRule>, String> {
    let file: RulesFile = toml_file::parse(text)?;
    // A failed `acl suggest > FILE` leaves an empty file.
    let rules = file.rule.or_else(|| file.allow_no_rules.then(Vec::new));
    wanted_rules(rules.ok_or("it is empty; to remove all rules, write `rule = []`")?)
}

/// One rule for each topic and each group that the rules of a file name.
pub(crate) fn wanted_rules(
    rules: impl IntoIterator<Item = FileRule>,
) -> Result<Vec<WantedRule>, String> {
    let mut wanted = Vec::new();
    for rule in rules {
        let FileRule {
            allow,
            deny,
            to,
            on,
            groups,
            note,
        } = rule;
        let (denies, principals) = match (allow, deny) {
            (Some(principals), None) => (false, principals),
            (None, Some(principals)) => (true, principals),
            _ => return Err("a rule has either `allow` or `deny`".to_owned()),
        };
        if principals.len() + note.len() > RULE_TEXT_BYTES_MAX {
            return Err("the principals or the note of a rule are too long".to_owned());
        }
        if wanted.len() + on.len() + groups.len() > ACCESS_RULES_MAX {
            return Err(format!(
                "a cluster has at most {ACCESS_RULES_MAX} rules, and each topic and group counts as one"
            ));
        }
        if to.is_empty() || (on.is_empty() && groups.is_empty()) {
            return Err(format!(
                "the rule for {principals} needs `to`, and `on` or `groups`"
            ));
        }
        let actions = Actions::parse(&to.join(","))?.to_string();
        let rule = |actions, on| WantedRule {
            denies,
            principals: principals.clone(),
            actions,
            on,
            note: note.clone(),
        };
        wanted.extend(on.iter().map(|on| rule(actions.clone(), on.clone())));
        for group in &groups {
            let actions = scope::group_actions(&actions, !on.is_empty())?;
            wanted.push(rule(actions, scope::on_group(group)?));
        }
    }
    Ok(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_for_several_topics_becomes_several_rules() {
        let text = "[[rule]]\nallow = 'client/a'\nto = ['see', 'publish']\non = ['a', 'b.*']\n\
                    [[rule]]\ndeny = '*'\nto = ['delete']\non = ['*']\nnote = 'safe'\n";
        let rules = read(text).unwrap();
        let on: Vec<_> = rules.iter().map(|rule| rule.on.as_str()).collect();
        assert_eq!(on, ["a", "b.*", "*"]);
        assert_eq!(rules[0].actions, "publish,see");
        assert!(!rules[1].denies && rules[2].denies);
        assert_eq!(read("rule = []").unwrap(), []);
    }

    #[test]
    fn listing_without_rules_is_valid_and_can_be_continued() {
        let listing = crate::commands::acl::rule::rules_as_toml(&[]).unwrap();
        let continued =
            format!("{listing}\n[[rule]]\nallow = 'client/a'\nto = ['see']\non = ['a']");

        assert_eq!(read(&listing).unwrap(), []);
        assert_eq!(read(&continued).unwrap().len(), 1);
    }

    #[test]
    fn unclear_rule_is_refused() {
        for (text, problem) in [
            ("", "it is empty"),
            ("# rules\n", "it is empty"),
            (" \t\r\n\n", "it is empty"),
            ("[[rule]]\nallow = 'client/a'\nto = ['see']", "needs"),
            ("[[rule]]\nto = ['see']\non = ['a']", "either"),
            (
                "[[rule]]\nallow = 'a'\ndeny = 'b'\nto = ['see']\non = ['a']",
                "either",
            ),
            ("[[rule]]\nallow = 'client/a'\nto = []\non = ['a']", "needs"),
            (
                "[[rule]]\nallow = 'client/a'\nto = ['see']\ntopic = 'a'",
                "line 4: unknown key",
            ),
        ] {
            let refused = read(text).unwrap_err();
            assert!(refused.contains(problem), "{refused}");
        }
    }
}
