//! Decides who may use a consumer group, by the rules about its name and by its owner.
//!
//! The right to consume a topic must give no power over the group of another application. So a
//! client that neither owns a group nor has a rule for it is an *outsider*, and needs `alter` on the
//! group's topics. Only the leaders of partitions know these topics. This module therefore checks
//! the topic that an access names, and `session::requests::group_rights` checks the others.

use quorate_protocol::{Access, GroupOwner, Permission, Text};

use crate::auth::access_rules::{ANY, AccessDenied, AccessRule, AccessRules, is_covered};
use crate::auth::actions::{CONSUME, SEE};
use crate::auth::identity::{Principal, Role};

impl Principal {
    /// The owner of a group that this principal creates. `client/billing/worker-1` belongs to the
    /// application `client/billing`.
    pub(crate) fn as_group_owner(&self) -> GroupOwner {
        if self.role() != Role::Client {
            return GroupOwner::Unclaimed;
        }
        let name = self.name();
        let application = name.split_once('/').map_or(name, |(first, _)| first);
        GroupOwner::Application(Text::clipped(&format!("{}/{application}", self.role())))
    }
}

impl AccessRules {
    /// Checks the consumer group of an access, if it names one. `owner` is `None` for a group that
    /// does not exist.
    pub(crate) fn check_group(
        &self,
        principal: &Principal,
        access: Access<'_>,
        owner: Option<&GroupOwner>,
    ) -> Result<(), AccessDenied> {
        let Some(group) = access.group.filter(|_| principal.role() == Role::Client) else {
            return Ok(());
        };
        self.check_group_name(principal, access.permission, group, owner)?;

        let Some(owner) = owner.filter(|owner| self.is_outsider(principal, group, owner)) else {
            return Ok(());
        };
        // A join or a creation may make the client the owner.
        let may_claim = *owner == GroupOwner::Unclaimed
            && (access.permission == Permission::Subscribe || access.topic.is_none());
        let alters = || self.check(principal, Permission::Alter, access.topic);
        if only_looks(access.permission) || may_claim || alters().is_ok() {
            Ok(())
        } else {
            Err(AccessDenied::of_outsider(principal, group, owner))
        }
    }

    /// Whether a principal needs `alter` on the topics of a group to join or change it.
    pub(crate) fn is_outsider(
        &self,
        principal: &Principal,
        group: &str,
        owner: &GroupOwner,
    ) -> bool {
        let is_allowed = || {
            let name = principal.short_name();
            let mut own = self.about_group(&name, group);
            own.any(|rule| !rule.denies && rule.has(CONSUME))
        };
        principal.role() == Role::Client
            && *owner != GroupOwner::Shared
            && *owner != principal.as_group_owner()
            && !is_allowed()
    }

    /// A name is open to all until a rule allows `consume` on it. A rule for exactly this name
    /// shares a group, so its owner keeps it. One for a prefix reserves names, also those that
    /// another application has taken.
    fn check_group_name(
        &self,
        principal: &Principal,
        permission: Permission,
        group: &str,
        owner: Option<&GroupOwner>,
    ) -> Result<(), AccessDenied> {
        let (allowed, denied) = if only_looks(permission) {
            (SEE | CONSUME, SEE)
        } else {
            (CONSUME, CONSUME)
        };
        let name = principal.short_name();
        let own = || self.about_group(&name, group);
        let is_owner = || owner == Some(&principal.as_group_owner());
        let excludes = |rule: &&AccessRule| {
            !rule.denies && rule.has(CONSUME) && (rule.on.ends_with(ANY) || !is_owner())
        };

        let reason = if let Some(rule) = own().find(|rule| rule.denies && rule.has(denied)) {
            format!("rule {} denies it", rule.id)
        } else if own().any(|rule| !rule.denies && rule.has(allowed)) {
            return Ok(());
        } else if let Some(rule) = self.about_group("", group).find(excludes) {
            let advice = sharing_advice(principal, group);
            format!("rule {} reserves its name for others; {advice}", rule.id)
        } else {
            return Ok(());
        };
        Err(AccessDenied::of_group(principal, group, &reason))
    }

    /// The rules about a group that concern a principal; those of all for an empty text.
    fn about_group(&self, principal: &str, group: &str) -> impl Iterator<Item = &AccessRule> {
        let names_group = move |groups| is_covered(groups, group);
        self.concerning(principal)
            .filter(move |rule| rule.groups().is_some_and(names_group))
    }
}

impl AccessDenied {
    /// The refusal of an outsider that may not alter the topics of a group.
    pub(crate) fn of_outsider(principal: &Principal, group: &str, owner: &GroupOwner) -> Self {
        let reason = match owner {
            GroupOwner::Application(application) => {
                let advice = sharing_advice(principal, group);
                format!("it belongs to {application}; {advice}")
            }
            GroupOwner::Unclaimed => format!(
                "it is kept for the first consumer of its topics that joins it, and only that one \
                 may change it; an administrator can reserve it instead: {}",
                allow_command(principal, group)
            ),
            GroupOwner::Shared => unreachable!("a shared group has no outsiders"),
        };
        Self::of_group(principal, group, &reason)
    }

    fn of_group(principal: &Principal, group: &str, reason: &str) -> Self {
        let name = principal.short_name();
        let group = group.escape_debug();
        Self(format!(
            "{name} may not use the consumer group {group}: {reason}"
        ))
    }
}

const fn only_looks(permission: Permission) -> bool {
    matches!(permission, Permission::DescribeGroup | Permission::Describe)
}

fn sharing_advice(principal: &Principal, group: &str) -> String {
    let command = allow_command(principal, group);
    format!("use another name, or have an administrator share it: {command}")
}

fn allow_command(principal: &Principal, group: &str) -> String {
    // After a space, such a name would be taken for an option.
    let separator = if group.starts_with('-') { '=' } else { ' ' };
    format!(
        "`quorate acl allow {} consume --group{separator}{}`",
        principal.short_name(),
        group.escape_debug()
    )
}
