//! Access rules as JSON, as lines and as TOML.

use std::fmt;

use quorate::admin::AccessRule;
use quorate_json::RuleView;
use serde::{Deserialize, Serialize};

use crate::commands::acl::scope::group_in;
use crate::failure::Failure;

/// The JSON form of several rules.
#[derive(Serialize)]
pub(super) struct RulesOutput<'a> {
    pub(super) rules: Vec<RuleView<'a>>,
}

/// The text form of a rule: the command that adds it.
pub(crate) struct RuleLine<'a>(pub(crate) &'a AccessRule);

impl fmt::Display for RuleLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rule = self.0;
        let effect = effect(rule);
        let principals = &rule.principals;
        let actions = &rule.actions;
        write!(f, "rule {}: {effect} {principals} {actions} ", rule.id)?;
        match group_in(&rule.on) {
            Some(group) => write!(f, "--group {}", group.escape_debug())?,
            None => f.write_str(&rule.on)?,
        }
        match rule.note.as_str() {
            "" => Ok(()),
            note => write!(f, "   # {}", note.escape_debug()),
        }
    }
}

const fn effect(rule: &AccessRule) -> &'static str {
    if rule.denies { "deny" } else { "allow" }
}

/// A file of rules.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RulesFile {
    /// Whether the file may lack rules. After `rule = []`, TOML allows no `[[rule]]` table.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) allow_no_rules: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rule: Option<Vec<FileRule>>,
}

impl RulesFile {
    /// A file to which further rules can be appended.
    pub(super) fn of(rules: Vec<FileRule>) -> Self {
        Self {
            allow_no_rules: rules.is_empty(),
            rule: Some(rules).filter(|rules| !rules.is_empty()),
        }
    }
}

/// The text of a file with these rules, without its last newline.
pub(crate) fn rules_as_toml(rules: &[AccessRule]) -> Result<String, Failure> {
    let file = RulesFile::of(rules.iter().map(FileRule::from).collect());
    let text = toml::to_string(&file).map_err(|error| Failure::local(error.to_string()))?;
    Ok(text.trim_end().to_owned())
}

/// A rule in a file. It has one of `allow` and `deny`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FileRule {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) allow: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) deny: Option<String>,
    pub(super) to: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) on: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) groups: Vec<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) note: String,
}

impl From<&AccessRule> for FileRule {
    fn from(rule: &AccessRule) -> Self {
        let principals = |denies| (rule.denies == denies).then(|| rule.principals.clone());
        let (on, groups) = topics_and_groups([rule.on.as_str()]);
        Self {
            allow: principals(false),
            deny: principals(true),
            to: rule.actions.split(',').map(str::to_owned).collect(),
            on,
            groups,
            note: rule.note.clone(),
        }
    }
}

/// Splits the `on` values of rules into the `on` and `groups` lists of a file.
pub(super) fn topics_and_groups<'a>(
    all: impl IntoIterator<Item = &'a str>,
) -> (Vec<String>, Vec<String>) {
    let mut topics = Vec::new();
    let mut groups = Vec::new();
    for on in all {
        match group_in(on) {
            Some(group) => groups.push(group.to_owned()),
            None => topics.push(on.to_owned()),
        }
    }
    (topics, groups)
}
