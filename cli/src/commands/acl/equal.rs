//! Avoids and finds equal access rules, because removing one of two leaves the access in place.

use quorate::ErrorCode;
use quorate::admin::{AccessRule, Admin, ChangeAccess};

use crate::commands::acl::mode::ChangeMode;
use crate::commands::acl::wanted::WantedRule;
use crate::failure::Failure;
use crate::output::Output;

/// How often an addition starts over because other administrators change the rules at the same
/// time. The next attempt tolerates their changes, and so can add a rule that they have just added.
const CONFLICTS_MAX: usize = 8;
/// A change with this version has no precondition. It is also that of rules that were not read.
const ANY_VERSION: u64 = 0;

/// The rules that an addition has asked for.
#[derive(Debug)]
pub(crate) struct AddedRules {
    /// In the order of the request.
    pub(super) rules: Vec<AccessRule>,
    /// The ids of those that the cluster had before.
    pub(super) existing: Vec<u32>,
}

/// Adds those of the rules that the cluster lacks. They all have these `principals`.
pub(crate) async fn add_missing(
    admin: &Admin,
    principals: &str,
    wanted: &[WantedRule],
    mode: ChangeMode,
    output: &Output,
) -> Result<AddedRules, Failure> {
    let mut present = PresentRules::read(admin, principals).await;
    let mut conflicts = 0;
    loop {
        // Even a change without a new rule is proposed: it proves that the list was current.
        let version = if conflicts < CONFLICTS_MAX {
            present.version
        } else {
            ANY_VERSION
        };
        let change = mode.apply_to(admin.change_access().if_version(version));
        match present.add(wanted, change).await {
            Ok(added) => {
                present.warn_if_unread(output);
                return Ok(added);
            }
            Err(error)
                if error.code() == ErrorCode::PRECONDITION_FAILED && version != ANY_VERSION =>
            {
                conflicts += 1
            }
            Err(error) => return Err(error.into()),
        }

        present = PresentRules::read(admin, principals).await;
        if present.version == version {
            // Either rules are on trial, or this broker is behind and may list a removed rule.
            present = PresentRules::default();
        }
    }
}

/// The rules before a change.
#[derive(Debug, Default)]
pub(super) struct PresentRules {
    version: u64,
    rules: Vec<AccessRule>,
    /// Why `rules` is empty.
    failure: Option<quorate::Error>,
}

impl PresentRules {
    /// Reads the rules that concern these principals, or all for an empty text. A failure must not
    /// prevent the change: a long list can fail on a link that still carries a removal.
    pub(super) async fn read(admin: &Admin, principals: &str) -> Self {
        match admin.access_rules_concerning(principals).await {
            Ok(list) => Self {
                version: list.version,
                rules: list.rules,
                failure: None,
            },
            Err(error) => Self {
                failure: Some(error),
                ..Self::default()
            },
        }
    }

    /// Warns after a change if nothing is known about equal rules.
    pub(super) fn warn_if_unread(&self, output: &Output) {
        if let Some(error) = &self.failure {
            output.remark(
                &format!("could not look for equal rules: {error}"),
                "check `quorate acl list`, because access stays as long as one rule allows it",
            );
        }
    }

    pub(super) fn lacks_any(&self, ids: &[u32]) -> bool {
        ids.iter()
            .any(|id| self.rules.iter().all(|rule| rule.id != *id))
    }

    /// The rules that stay when these are removed, and that have the effect of one of them.
    pub(super) fn equal_to_removed(&self, ids: &[u32]) -> Vec<&AccessRule> {
        let (removed, mut staying): (Vec<_>, Vec<_>) =
            self.rules.iter().partition(|rule| ids.contains(&rule.id));
        let removed: Vec<_> = removed.into_iter().map(WantedRule::from).collect();

        staying.retain(|rule| removed.iter().any(|removed| removed.has_effect_of(rule)));
        staying
    }

    async fn add(
        &self,
        wanted: &[WantedRule],
        mut change: ChangeAccess,
    ) -> quorate::Result<AddedRules> {
        let mut missing = Vec::new();
        for rule in wanted {
            if self.find(rule).is_none() && !missing.contains(&rule) {
                missing.push(rule);
                change = rule.add_to(change);
            }
        }
        let new = change.await?;

        let mut rules = Vec::new();
        for rule in wanted {
            let found = self
                .find(rule)
                .or_else(|| new.iter().find(|new| rule.is(new)));
            rules.extend(found.filter(|found| !rules.contains(*found)).cloned());
        }
        let existing = rules.iter().filter(|rule| !new.contains(rule));
        let existing = existing.map(|rule| rule.id).collect();
        Ok(AddedRules { rules, existing })
    }

    fn find(&self, wanted: &WantedRule) -> Option<&AccessRule> {
        self.rules.iter().find(|rule| wanted.is_met_by(rule))
    }
}
