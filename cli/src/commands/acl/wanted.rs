//! A rule that has no id yet.

use quorate::admin::{AccessRule, ChangeAccess};
use quorate_broker::auth::Actions;

/// A rule as a command or a file names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WantedRule {
    pub(super) denies: bool,
    pub(super) principals: String,
    /// In the broker's canonical form.
    pub(super) actions: String,
    pub(super) on: String,
    pub(super) note: String,
}

impl WantedRule {
    /// A rule that allows, without a note. Invalid actions stay as they are, for the broker to
    /// refuse.
    pub(crate) fn allow(principals: &str, actions: &str, on: &str) -> Self {
        let canonical = Actions::parse(actions).map(|actions| actions.to_string());
        Self {
            denies: false,
            principals: principals.to_owned(),
            actions: canonical.unwrap_or_else(|_| actions.to_owned()),
            on: on.to_owned(),
            note: String::new(),
        }
    }

    /// Whether the rules differ at most in their notes.
    pub(super) fn has_effect_of(&self, rule: &AccessRule) -> bool {
        let own = (self.denies, &self.principals, &self.actions, &self.on);
        own == (rule.denies, &rule.principals, &rule.actions, &rule.on)
    }

    pub(super) fn is(&self, rule: &AccessRule) -> bool {
        self.has_effect_of(rule) && self.note == rule.note
    }

    /// Whether adding this rule beside that one would store nothing new, not even a note.
    pub(super) fn is_met_by(&self, rule: &AccessRule) -> bool {
        self.has_effect_of(rule) && (self.note.is_empty() || self.note == rule.note)
    }

    pub(super) fn add_to(&self, change: ChangeAccess) -> ChangeAccess {
        let change = if self.denies {
            change.deny(&self.principals, &self.actions, &self.on)
        } else {
            change.allow(&self.principals, &self.actions, &self.on)
        };
        change.note(&self.note)
    }
}

impl From<&AccessRule> for WantedRule {
    fn from(rule: &AccessRule) -> Self {
        Self {
            denies: rule.denies,
            principals: rule.principals.clone(),
            actions: rule.actions.clone(),
            on: rule.on.clone(),
            note: rule.note.clone(),
        }
    }
}
