//! Access rules as JSON, as lines and as TOML.

use std::fmt;

use quorate::AccessRule;
use serde::Deserialize;
use serde::Serialize;

/// The JSON form of a rule.
#[derive(Serialize)]
pub(super) struct RuleOutput<'a> {
    id: u32,
    effect: &'static str,
    principals: &'a str,
    actions: Vec<&'a str>,
    on: &'a str,
    note: &'a str,
}

/// The JSON form of several rules.
#[derive(Serialize)]
pub(super) struct RulesOutput<'a> {
    pub(super) rules: Vec<RuleOutput<'a>>,
}

impl<'a> From<&'a AccessRule> for RuleOutput<'a> {
    fn from(rule: &'a AccessRule) -> Self {
        Self {
            id: rule.id,
            effect: effect(rule),
            principals: &rule.principals,
            actions: rule.actions.split(',').collect(),
            on: &rule.on,
            note: &rule.note,
        }
    }
}

/// The text form of a rule: the command that adds it.
pub(super) struct RuleLine<'a>(pub(super) &'a AccessRule);

impl fmt::Display for RuleLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rule = self.0;
        let (effect, principals, actions, on) =
            (effect(rule), &rule.principals, &rule.actions, &rule.on);
        write!(f, "rule {}: {effect} {principals} {actions} {on}", rule.id)?;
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
    pub(super) rule: Vec<FileRule>,
}

/// A rule in a file. It has one of `allow` and `deny`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FileRule {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) allow: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) deny: Option<String>,
    pub(super) to: Vec<String>,
    pub(super) on: Vec<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) note: String,
}

impl From<&AccessRule> for FileRule {
    fn from(rule: &AccessRule) -> Self {
        let principals = |denies| (rule.denies == denies).then(|| rule.principals.clone());
        Self {
            allow: principals(false),
            deny: principals(true),
            to: rule.actions.split(',').map(str::to_owned).collect(),
            on: vec![rule.on.clone()],
            note: rule.note.clone(),
        }
    }
}
