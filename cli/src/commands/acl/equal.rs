//! Avoids and finds equal access rules, because removing one of two leaves the access in place.

use quorate::{AccessRule, Admin, ChangeAccess, ErrorCode};

use crate::commands::acl::change::ChangeMode;
use crate::commands::acl::wanted::WantedRule;
use crate::failure::Failure;

/// How often an addition starts over because other administrators change the rules at the same
/// time. The next attempt tolerates their changes, and so can add a rule that they have just added.
const CONFLICTS_MAX: usize = 8;

/// The rules that an addition has asked for.
#[derive(Debug)]
pub(crate) struct AddedRules {
    /// In the order of the request.
    pub(super) rules: Vec<AccessRule>,
    /// The ids of those that the cluster had before.
    pub(super) existing: Vec<u32>,
}

/// Adds those of the rules that the cluster lacks.
pub(crate) async fn add_missing(
    admin: &Admin,
    wanted: &[WantedRule],
    mode: ChangeMode,
) -> Result<AddedRules, Failure> {
    let mut present = PresentRules::read(admin).await?;
    for _ in 0..CONFLICTS_MAX {
        // Even a change without a new rule is proposed: it proves that the list was current.
        let change = admin.change_access().if_version(present.version);
        match present.add(wanted, mode.apply_to(change)).await {
            Err(error) if error.code() == ErrorCode::PRECONDITION_FAILED => {}
            result => return Ok(result?),
        }

        let refused_version = present.version;
        present = PresentRules::read(admin).await?;
        if present.version == refused_version {
            // Either rules are on trial, or this broker is behind and may list a removed rule.
            present = PresentRules::default();
            break;
        }
    }

    Ok(present
        .add(wanted, mode.apply_to(admin.change_access()))
        .await?)
}

/// The rules before a change.
#[derive(Debug, Default)]
pub(super) struct PresentRules {
    version: u64,
    rules: Vec<AccessRule>,
}

impl PresentRules {
    /// A principal that may not read the rules gets none, because the refusal of its change names
    /// the right that it needs.
    pub(super) async fn read(admin: &Admin) -> Result<Self, Failure> {
        match admin.access_rules().await {
            Ok(list) => Ok(Self {
                version: list.version,
                rules: list.rules,
            }),
            Err(error) if error.code() == ErrorCode::AUTHORIZATION_FAILED => Ok(Self::default()),
            Err(error) => Err(error.into()),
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
