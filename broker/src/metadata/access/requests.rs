//! Reads and changes the access rules (ACLs).

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{
    AccessRuleList, AccessRuleText, AccessRulesChanged, Bounded, ChangeAccessRules, GroupOwner,
    Text, TopicName,
};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::auth::{
    AccessRule, AccessRules, Actions, GROUP_PREFIX, Policy, PolicyChange, Revocations, RuleChange,
    check_principals,
};
use crate::metadata::access::state::AccessCommand;
use crate::metadata::error::MetadataError;
use crate::metadata::handle::{Metadata, unexpected_effect};
use crate::metadata::state::command::Command;
use crate::metadata::state::effect::Effect;
use crate::metadata::state::topology::Topology;

/// How long a change waits until this broker has applied it.
const APPLY_TIME_MAX: Duration = Duration::from_secs(3);

impl Metadata {
    /// The access rules, as far as this broker has applied the metadata.
    #[must_use]
    pub fn access_rules(&self) -> Arc<AccessRules> {
        Arc::clone(self.topology().access_rules())
    }

    /// The rules and revocations, for the authorizer. They stay as they are when the broker stops.
    pub(crate) fn policy(&self) -> impl Policy + use<> {
        AppliedPolicy {
            topology: self.watch(),
            changes: self.watch_policy(),
            join_tokens: self.shared.applied.join_tokens.subscribe(),
        }
    }

    /// Notifies when the access rules, revocations, gateway tokens or the fence change. Holds the
    /// last change of the rules.
    pub(crate) fn watch_policy(&self) -> watch::Receiver<RuleChange> {
        self.shared.applied.policy.subscribe()
    }

    /// The rules from before the trial, or the present ones if none are on trial.
    pub(crate) fn lasting_access_rules(&self) -> AccessRuleList {
        let state = self.shared.applied.state.read();
        let trial = state.access_trial.as_ref();
        let rules = trial.map_or_else(|| state.topology.access_rules(), |trial| &trial.before);
        AccessRuleList {
            version: rules.version,
            rules: Bounded::clipped(rules.concerning("").map(to_text)),
        }
    }

    /// The access rules that concern a principal; all rules for an empty text.
    #[must_use]
    pub fn list_access_rules(&self, principals: &str) -> AccessRuleList {
        let rules = self.access_rules();
        AccessRuleList {
            version: rules.version,
            rules: Bounded::clipped(rules.concerning(principals).map(to_text)),
        }
    }

    /// Removes and adds access rules in one step.
    ///
    /// # Errors
    /// A rule is not valid, the rules have changed since `version`, or the change was not
    /// committed.
    pub async fn change_access_rules(
        &self,
        change: &ChangeAccessRules,
    ) -> Result<AccessRulesChanged, MetadataError> {
        self.change_rules(change, Command::Access).await
    }

    /// As [`Self::change_access_rules`], with the command supplied by the caller. A dry run returns
    /// the rules as they would be.
    pub(in crate::metadata) async fn change_rules(
        &self,
        change: &ChangeAccessRules,
        command: impl FnOnce(AccessCommand) -> Command,
    ) -> Result<AccessRulesChanged, MetadataError> {
        let added: Vec<_> = change.add.iter().map(parse).collect::<Result<_, _>>()?;
        let command = command(AccessCommand {
            version: change.version,
            remove: change.remove.to_vec(),
            add: added.clone(),
        });
        if change.dry_run {
            let mut state = self.shared.applied.state.read().clone();
            state.apply(command)?;
            return Ok(changed(state.topology.access_rules(), &added));
        }
        self.propose_and_apply(command).await?;
        Ok(changed(&self.access_rules(), &added))
    }

    /// Proposes a command and waits briefly until this broker has applied it. Every broker applies
    /// it independently; the wait lets the caller see its own change.
    pub(in crate::metadata) async fn propose_and_apply(
        &self,
        command: Command,
    ) -> Result<(), MetadataError> {
        let Effect::Applied { epoch } = self.propose(command).await? else {
            return Err(unexpected_effect());
        };
        let mut topology = self.watch();
        let applied = topology.wait_for(|topology| topology.epoch() >= epoch);
        drop(timeout(APPLY_TIME_MAX, applied).await);
        Ok(())
    }
}

struct AppliedPolicy {
    topology: watch::Receiver<Arc<Topology>>,
    changes: watch::Receiver<RuleChange>,
    join_tokens: watch::Receiver<Vec<u64>>,
}

impl Policy for AppliedPolicy {
    fn rules(&self) -> Arc<AccessRules> {
        Arc::clone(self.topology.borrow().access_rules())
    }

    fn revocations(&self) -> Arc<Revocations> {
        Arc::clone(self.topology.borrow().revocations())
    }

    fn group_owner(&self, group: &str) -> Option<GroupOwner> {
        Some(self.topology.borrow().consumer_group(group)?.owner.clone())
    }

    fn has_join_token(&self, id: u64) -> bool {
        self.join_tokens.borrow().contains(&id)
    }

    fn changed(&self) -> PolicyChange {
        let mut changes = self.changes.clone();
        changes.mark_unchanged();
        Box::pin(async move {
            if changes.changed().await.is_err() {
                // The broker has stopped, and the rules do not change any more.
                std::future::pending().await
            }
        })
    }
}

/// The reply to a change that has added `wanted`. These need not be the newest rules, because this
/// broker may have applied later changes too.
fn changed(rules: &AccessRules, wanted: &[AccessRule]) -> AccessRulesChanged {
    let mut newest_first = rules.rules.iter().rev();
    let find = |wanted: &AccessRule| {
        newest_first.find(|rule| {
            AccessRule {
                id: rule.id,
                ..wanted.clone()
            } == **rule
        })
    };
    let added: Vec<_> = wanted.iter().rev().filter_map(find).collect();

    AccessRulesChanged {
        version: rules.version,
        added: Bounded::clipped(added.into_iter().rev().map(to_text)),
    }
}

fn to_text(rule: &AccessRule) -> AccessRuleText {
    AccessRuleText {
        id: rule.id,
        denies: rule.denies,
        principals: Text::clipped(&rule.principals),
        actions: Text::clipped(&rule.actions.to_string()),
        on: Text::clipped(&rule.on),
        note: Text::clipped(&rule.note),
    }
}

fn parse(text: &AccessRuleText) -> Result<AccessRule, MetadataError> {
    check_principals(text.principals.as_str()).map_err(MetadataError::invalid)?;
    let on = text.on.as_str();
    let actions = Actions::parse(text.actions.as_str()).map_err(MetadataError::invalid)?;
    let (names, what) = match on.strip_prefix(GROUP_PREFIX) {
        Some(_) if !actions.concern_groups() => {
            return Err(MetadataError::invalid(format!(
                "`{actions}` says nothing about consumer groups: a rule for their names has `consume` or `see`"
            )));
        }
        Some(groups) => (groups, "consumer group"),
        None => (on, "topic"),
    };
    if names.contains(',') {
        return Err(MetadataError::invalid(format!(
            "`{}` has a comma: a rule has one name or prefix, so give each by itself",
            names.escape_debug()
        )));
    }
    // `*` may stand for a letter, so the rest follows the rules of names.
    let name = names.strip_suffix('*').map(|start| format!("{start}x"));
    TopicName::try_from(name.as_deref().unwrap_or(names))
        .map_err(|error| MetadataError::invalid(error.to_string().replacen("topic", what, 1)))?;
    Ok(AccessRule {
        id: 0,
        denies: text.denies,
        principals: text.principals.as_str().to_owned(),
        actions,
        on: on.to_owned(),
        note: text.note.as_str().to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(id: u32, principals: &str) -> AccessRule {
        AccessRule {
            id,
            denies: false,
            principals: principals.to_owned(),
            actions: Actions::parse("see").unwrap(),
            on: "*".to_owned(),
            note: String::new(),
        }
    }

    #[test]
    fn reply_has_the_own_rules_when_a_later_change_is_applied_too() {
        let (own, later) = ("client/own", "client/later");
        let rules = AccessRules {
            version: 3,
            last_id: 4,
            rules: vec![rule(1, own), rule(2, own), rule(3, own), rule(4, later)],
        };

        let reply = changed(&rules, &[rule(0, own), rule(0, own)]);

        let ids: Vec<_> = reply.added.iter().map(|rule| rule.id).collect();
        assert_eq!(ids, [2, 3]);
    }
}
