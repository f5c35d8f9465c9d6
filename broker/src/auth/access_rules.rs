//! The rules about which principals may do what with which topics.
//!
//! A rule that denies wins over all that allow, and what no rule allows is refused.

use quorate_protocol::{Access, GroupOwner, Permission};

use crate::auth::actions::{ALL, Actions, CONSUME, FILL, MONITOR, SEE, comes_with_backup, needed};
use crate::auth::escaped_name::spelling_hint;
use crate::auth::identity::{Principal, Role};
use crate::auth::permission::permits;

/// Maximum rules in a cluster.
pub const ACCESS_RULES_MAX: usize = 1_000;
/// The wildcard, allowed at the end of a name.
pub(super) const ANY: char = '*';
/// The prefix of `on` in a rule about consumer group names. No topic name has it.
pub(crate) const GROUP_PREFIX: &str = "group:";

/// One rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessRule {
    /// The rule's number. It is never reused.
    pub id: u32,
    /// Whether the rule denies.
    pub denies: bool,
    /// The principals: `client/billing`, a prefix such as `client/team-a/*`, or `*` for all clients
    /// and administrators.
    pub principals: String,
    /// The actions that it allows or denies.
    pub actions: Actions,
    /// The topics: a name, a prefix such as `orders.*`, or `*`. After `group:`, the names of
    /// consumer groups.
    pub on: String,
    /// A note of the administrator.
    pub note: String,
}

/// All rules of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessRules {
    /// Increases with each change of the rules.
    pub version: u64,
    /// The newest number that was given to a rule.
    pub last_id: u32,
    /// The rules, ordered by number.
    pub rules: Vec<AccessRule>,
}

impl Default for AccessRules {
    /// The rules with which the metadata log begins, and which an open cluster keeps: clients may
    /// do everything with topics and see the status of the cluster.
    fn default() -> Self {
        let open = AccessRule {
            id: 1,
            denies: false,
            principals: ANY.to_string(),
            actions: Actions(ALL | MONITOR),
            on: ANY.to_string(),
            note: "the default: remove this rule to close the cluster".to_owned(),
        };
        Self {
            version: 0,
            last_id: 1,
            rules: vec![open],
        }
    }
}

/// An operation that is not allowed, as a sentence with its reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AccessDenied(pub(super) String);

impl AccessRules {
    /// The rules that concern a principal such as `client/billing`; all rules for an empty text.
    pub fn concerning(&self, principal: &str) -> impl Iterator<Item = &AccessRule> {
        let concerns = move |rule: &&AccessRule| {
            principal.is_empty() || is_covered(&rule.principals, principal)
        };
        self.rules.iter().filter(concerns)
    }

    /// The rules that [`Self::check`] needs for one principal. With them, checking many topics does
    /// not repeat the rules of others.
    pub(crate) fn of_principal(&self, principal: &Principal) -> Self {
        Self {
            rules: self
                .about_topics(&principal.short_name())
                .cloned()
                .collect(),
            ..*self
        }
    }

    fn about_topics(&self, principal: &str) -> impl Iterator<Item = &AccessRule> {
        self.concerning(principal)
            .filter(|rule| rule.groups().is_none())
    }

    /// Checks whether a principal may use a permission. `owner` is that of the consumer group which
    /// the access names, if there is such a group.
    ///
    /// # Errors
    /// Access is denied, with the reason.
    pub fn decide(
        &self,
        principal: &Principal,
        access: Access<'_>,
        owner: Option<&GroupOwner>,
    ) -> Result<(), AccessDenied> {
        if access.permission == Permission::DescribeGroup && self.monitors(principal) {
            return Ok(());
        }
        self.check(principal, access.permission, access.topic)?;
        self.check_group(principal, access, owner)
    }

    /// Whether a principal sees the whole cluster, with all consumer groups.
    #[must_use]
    pub fn monitors(&self, principal: &Principal) -> bool {
        self.check(principal, Permission::DescribeCluster, None)
            .is_ok()
    }

    /// Checks whether a principal has a permission. `topic` is a name, or a pattern in which `*`
    /// stands for any characters: then all topics that it matches must be allowed. `None`: some
    /// topic, or the cluster.
    ///
    /// # Errors
    /// Access is denied, with the reason.
    pub fn check(
        &self,
        principal: &Principal,
        permission: Permission,
        topic: Option<&str>,
    ) -> Result<(), AccessDenied> {
        let refuse = |reason: &str| Err(denied(principal, permission, topic, reason));
        if !permits(principal, permission) {
            return refuse("its role does not allow it");
        }
        if permission == Permission::InitProducer && self.backs_up(principal, None) {
            // The cluster stores producer ids, and a client that only makes backups must change
            // nothing.
            return self.check(principal, Permission::Publish, None);
        }
        let Some(needed) = needed(permission) else {
            return Ok(());
        };
        if principal.role() == Role::Broker {
            // The gateway's own streams, which several callers share.
            return Ok(());
        }
        let of_cluster = permission == Permission::DescribeCluster;
        let name = principal.short_name();
        let denying = self.about_topics(&name).find(|rule| {
            let on = of_cluster || topic.map_or(rule.on == "*", |topic| overlaps(&rule.on, topic));
            rule.denies && rule.has(needed.denied) && on
        });
        let is_admin = principal.role() == Role::Admin;
        let without_topic = of_cluster || (permission == Permission::Backup && topic.is_none());
        match denying {
            // Administrators cannot lock themselves out: they still see the status and the
            // revocations, and change the rules.
            Some(rule) if !(is_admin && without_topic) => {
                return refuse(&format!("rule {} denies it", rule.id));
            }
            _ if is_admin => return Ok(()),
            _ => {}
        }
        let allowed = self.about_topics(&name).any(|rule| {
            let on = of_cluster || topic.is_none_or(|topic| is_covered(&rule.on, topic));
            !rule.denies && rule.has(needed.allowed) && on
        });
        if allowed || self.is_for_backup(principal, permission, topic) {
            Ok(())
        } else {
            refuse("no rule allows it")
        }
    }

    /// Whether the action `backup` gives a client this permission, unless a rule denies the
    /// permission itself.
    pub(super) fn is_for_backup(
        &self,
        principal: &Principal,
        permission: Permission,
        topic: Option<&str>,
    ) -> bool {
        let topic = topic.filter(|_| permission != Permission::DescribeCluster);
        comes_with_backup(permission) && self.backs_up(principal, topic)
    }

    fn backs_up(&self, principal: &Principal, topic: Option<&str>) -> bool {
        principal.role() == Role::Client && self.check(principal, Permission::Backup, topic).is_ok()
    }

    /// The names and prefixes of the topics that rules allow a principal to publish to, to create
    /// or to change.
    pub(crate) fn filled_topics(&self, principal: &Principal) -> Vec<&str> {
        let name = principal.short_name();
        let own = self
            .rules
            .iter()
            .filter(|rule| is_covered(&rule.principals, &name) && rule.groups().is_none());
        let is_permitted = permits(principal, Permission::Publish);
        let allowing = own.filter(|rule| is_permitted && !rule.denies && rule.has(FILL));
        allowing.map(|rule| rule.on.as_str()).collect()
    }

    /// Whether a rule hides all topics of a pattern from a principal such as `client/billing`.
    pub(crate) fn hide_all(&self, principal: &str, pattern: &str) -> bool {
        self.about_topics(principal)
            .any(|rule| rule.denies && rule.has(SEE) && is_covered(&rule.on, pattern))
    }

    /// Whether every principal has a permission on a topic.
    pub(crate) fn allow_everyone(&self, permission: Permission, topic: &str) -> bool {
        needed(permission).is_some_and(|needed| {
            let about = || {
                self.about_topics("")
                    .filter(|rule| rule.has(needed.denied) && is_covered(&rule.on, topic))
            };
            about().all(|rule| !rule.denies)
                && about().any(|rule| is_covered(&rule.principals, "client/*"))
        })
    }

    /// Whether rules give a principal a permission on everything that they allow another one to
    /// consume, as they do within a team.
    pub(crate) fn covers_consumed(
        &self,
        principal: &Principal,
        permission: Permission,
        other: &Principal,
    ) -> bool {
        let allowing = |name, action| {
            self.about_topics(name)
                .filter(move |rule| !rule.denies && rule.has(action))
        };
        let name = principal.short_name();
        let other_name = other.short_name();
        let covers = |topics: &str| {
            needed(permission).is_some_and(|needed| {
                allowing(&name, needed.allowed).any(|rule| is_covered(&rule.on, topics))
            })
        };
        match other.role() {
            _ if principal.role() != Role::Client => true,
            Role::Client => allowing(&other_name, CONSUME).all(|rule| covers(&rule.on)),
            _ => covers("*"),
        }
    }
}

impl AccessRule {
    /// The names of the consumer groups that the rule is about; `None` if it is about topics.
    pub(super) fn groups(&self) -> Option<&str> {
        self.on.strip_prefix(GROUP_PREFIX)
    }

    pub(super) const fn has(&self, any_of: u16) -> bool {
        self.actions.0 & any_of != 0
    }
}

fn denied(
    principal: &Principal,
    permission: Permission,
    topic: Option<&str>,
    reason: &str,
) -> AccessDenied {
    let of_topic = needed(permission).is_some() && permission != Permission::DescribeCluster;
    let what = match topic {
        None if permission == Permission::Backup => "read what a backup needs".to_owned(),
        _ if !of_topic => permission.verb().to_owned(),
        Some(topic) => format!("{} {}", permission.verb(), topic.escape_debug()),
        None => format!("{} any topic", permission.verb()),
    };
    AccessDenied(format!(
        "{} may not {what}: {reason}",
        principal.short_name()
    ))
}

/// Whether a pattern with an optional `*` at its end matches everything that `asked` does.
pub(super) fn is_covered(pattern: &str, asked: &str) -> bool {
    match (pattern.strip_suffix(ANY), asked.split_once(ANY)) {
        (Some(start), None) => asked.starts_with(start),
        (Some(start), Some((literal, _))) => literal.starts_with(start),
        (None, None) => pattern == asked,
        (None, Some(_)) => false,
    }
}

/// Whether a pattern with an optional `*` at its end may match something that `asked` matches.
fn overlaps(pattern: &str, asked: &str) -> bool {
    let Some((literal, _)) = asked.split_once(ANY) else {
        return is_covered(pattern, asked);
    };
    let start = pattern.trim_end_matches(ANY);
    start.starts_with(literal) || (pattern.ends_with(ANY) && literal.starts_with(start))
}

/// Checks the principals of a rule.
///
/// # Errors
/// No principal can match.
pub fn check_principals(text: &str) -> Result<(), String> {
    let start = text.strip_suffix(ANY).unwrap_or(text);
    let role = start.split_once('/').map(|(role, _)| role);
    let known = ["client", "admin"];
    let fits = match role {
        Some(role) => {
            known.contains(&role) && start.len() > role.len() + usize::from(text == start)
        }
        None => text.ends_with(ANY) && known.iter().any(|role| role.starts_with(start)),
    };
    let allowed =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-/".contains(&byte);
    if fits && start.bytes().all(allowed) {
        return Ok(());
    }
    let (hint, text) = (spelling_hint(text), text.escape_debug());
    Err(format!(
        "`{text}` is no principal: write client/NAME, admin/NAME, a beginning such as client/team-a/*, or *{hint}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::TrustDomain;

    fn principal(name: &str) -> Principal {
        let domain = TrustDomain::parse("prod").unwrap();
        Principal::parse(&format!("spiffe://prod/{name}"), &domain).unwrap()
    }

    /// Rules such as `allow client/a publish orders`.
    fn rules(texts: &[&str]) -> AccessRules {
        let rule = |(id, text): (u32, &&str)| {
            let words: Vec<_> = text.split(' ').collect();
            AccessRule {
                id,
                denies: words[0] == "deny",
                principals: words[1].to_owned(),
                actions: Actions::parse(words[2]).unwrap(),
                on: words[3].to_owned(),
                note: String::new(),
            }
        };
        AccessRules {
            version: 1,
            last_id: 99,
            rules: (1..).zip(texts).map(rule).collect(),
        }
    }

    fn may(rules: &AccessRules, name: &str, operation: Permission, topic: &str) -> bool {
        rules
            .check(&principal(name), operation, Some(topic))
            .is_ok()
    }

    #[test]
    fn default_allows_each_role_its_permissions() {
        let open = AccessRules::default();
        for operation in Permission::ALL {
            for name in ["client/a", "admin/a", "gateway/a", "broker/a"] {
                let principal = principal(name);
                let allowed = open.check(&principal, operation, Some("orders")).is_ok();
                // `all` does not include this action.
                let needs_rule = operation == Permission::Backup && name == "client/a";
                let expected = permits(&principal, operation) && !needs_rule;
                assert_eq!(allowed, expected, "{name} {operation:?}");
            }
        }
    }

    #[test]
    fn deny_wins_over_allow_and_nothing_is_allowed_by_itself() {
        let rules = rules(&[
            "allow client/team-a/* publish orders.*",
            "deny client/team-a/test all orders.eu",
            "allow * consume prices",
        ]);
        for (name, operation, topic, expected) in [
            ("client/team-a/till", Permission::Publish, "orders.eu", true),
            (
                "client/team-a/till",
                Permission::Describe,
                "orders.eu",
                true,
            ),
            (
                "client/team-a/till",
                Permission::Subscribe,
                "orders.eu",
                false,
            ),
            ("client/team-a/till", Permission::Delete, "orders.eu", false),
            ("client/team-a/till", Permission::Publish, "orders", false),
            (
                "client/team-a/test",
                Permission::Publish,
                "orders.eu",
                false,
            ),
            (
                "client/team-a/test",
                Permission::Describe,
                "orders.eu",
                false,
            ),
            ("client/team-a/test", Permission::Publish, "orders.us", true),
            ("client/team-b/crm", Permission::Publish, "orders.eu", false),
            ("client/team-b/crm", Permission::Read, "prices", true),
        ] {
            assert_eq!(
                may(&rules, name, operation, topic),
                expected,
                "{name} {operation:?} {topic}"
            );
        }
    }

    #[test]
    fn denial_names_its_reason() {
        let rules = rules(&["deny client/a publish orders.*"]);
        let reason = |name, operation, topic| {
            let refused = rules.check(&principal(name), operation, topic);
            refused.unwrap_err().to_string()
        };
        assert_eq!(
            reason("client/a", Permission::Publish, Some("orders.eu")),
            "client/a may not publish to orders.eu: rule 1 denies it"
        );
        assert_eq!(
            reason("client/a", Permission::Read, Some("prices")),
            "client/a may not read prices: no rule allows it"
        );
        assert_eq!(
            reason("client/a", Permission::ManageCluster, None),
            "client/a may not change the cluster: its role does not allow it"
        );
    }

    #[test]
    fn administrators_are_bound_by_denials_of_topics_only() {
        let rules = rules(&["deny * all,monitor *"]);
        let admin = principal("admin/a");
        assert!(!may(&rules, "admin/a", Permission::Publish, "orders"));
        for operation in [Permission::DescribeCluster, Permission::ManageCluster] {
            assert_eq!(rules.check(&admin, operation, None), Ok(()));
        }
        assert!(!may(&rules, "client/a", Permission::DescribeCluster, "*"));
    }

    #[test]
    fn backup_gives_only_permissions_that_read() {
        let rules = rules(&["allow client/b backup *"]);
        let access = |permission| Access::to(permission).on("orders").in_group("billing");
        let allowed = Permission::ALL.into_iter();
        let allowed: Vec<_> = allowed
            .filter(|permission| {
                let decided = rules.decide(&principal("client/b"), access(*permission), None);
                decided.is_ok()
            })
            .map(Permission::name)
            .collect();
        assert_eq!(
            allowed.join(" "),
            "connect describe read_history describe_cluster describe_group backup"
        );
        let open = AccessRules::default();
        assert!(!may(&open, "client/b", Permission::Backup, "orders"));
    }

    #[test]
    fn backup_is_bound_by_its_topics_and_by_denials() {
        let rules = rules(&[
            "allow client/b backup a.*",
            "allow client/b publish done",
            "deny client/b backup a.local",
            "deny * consume a.secret",
            "allow client/c consume a.*",
            "deny client/c backup *",
            "deny admin/* backup *",
        ]);
        for (name, topic, expected) in [
            ("client/b", "a.orders", true),
            ("client/b", "b.orders", false),
            ("client/b", "a.local", false),
            ("client/b", "a.secret", false),
            ("client/c", "a.orders", true),
        ] {
            let allowed = may(&rules, name, Permission::Read, topic);
            assert_eq!(allowed, expected, "{name} {topic}");
        }
        assert!(rules.monitors(&principal("client/b")));
        assert!(may(&rules, "client/b", Permission::InitProducer, "done"));
        assert!(!may(&rules, "admin/a", Permission::Backup, "a.orders"));
        let revocations = rules.check(&principal("admin/a"), Permission::Backup, None);
        assert_eq!(revocations, Ok(()));
    }

    #[test]
    fn pattern_of_topics_needs_a_rule_for_all_of_them() {
        let rules = rules(&[
            "allow client/a consume orders.*",
            "deny client/a consume orders.secret.*",
            "allow client/b consume orders",
        ]);
        for (name, pattern, expected) in [
            ("client/a", "orders.eu.*", true),
            ("client/a", "orders.*", false),
            ("client/a", "orders.s*", false),
            ("client/a", "orders.secret.a*", false),
            ("client/a", "*", false),
            ("client/b", "orders*", false),
        ] {
            let allowed = may(&rules, name, Permission::Subscribe, pattern);
            assert_eq!(allowed, expected, "{name} {pattern}");
        }
    }

    #[test]
    fn group_name_is_open_until_a_rule_reserves_it() {
        let rules = rules(&[
            "allow * consume *",
            "allow client/a/* consume group:a.*",
            "allow client/ops see group:*",
            "deny client/a/test consume group:a.billing",
        ]);
        for (name, permission, group, expected) in [
            ("client/a/till", Permission::Subscribe, "a.billing", true),
            ("client/a/test", Permission::Subscribe, "a.billing", false),
            (
                "client/a/test",
                Permission::DescribeGroup,
                "a.billing",
                true,
            ),
            ("client/b", Permission::Subscribe, "a.billing", false),
            ("client/b", Permission::DescribeGroup, "a.billing", false),
            ("client/b", Permission::ManageGroup, "workers", true),
            ("client/ops", Permission::DescribeGroup, "a.billing", true),
            ("client/ops", Permission::ManageGroup, "a.billing", false),
            ("admin/root", Permission::ManageGroup, "a.billing", true),
        ] {
            let decided = rules.decide(
                &principal(name),
                Access::to(permission).in_group(group),
                None,
            );
            assert_eq!(decided.is_ok(), expected, "{name} {permission:?} {group}");
        }
    }

    fn may_reset(rules: &AccessRules, name: &str, owner: &GroupOwner) -> bool {
        let reset = Access::to(Permission::ManageGroup).on("orders");
        let decided = rules.decide(&principal(name), reset.in_group("billing"), Some(owner));
        decided.is_ok()
    }

    #[test]
    fn group_belongs_to_the_whole_application_of_its_creator() {
        let rules = rules(&["allow * consume *", "allow client/ops alter orders"]);
        let owner = principal("client/billing/eu/1").as_group_owner();

        for (name, expected) in [
            ("client/billing", true),
            ("client/billing/us", true),
            ("client/billing-2", false),
            ("client/web/billing", false),
            ("client/ops", true),
            ("admin/root", true),
        ] {
            assert_eq!(may_reset(&rules, name, &owner), expected, "{name}");
            assert!(may_reset(&rules, name, &GroupOwner::Shared), "{name}");
        }
    }

    #[test]
    fn owner_keeps_a_shared_name_but_not_a_reserved_prefix() {
        let owner = principal("client/billing").as_group_owner();

        for (rule, owner_stays) in [
            ("allow client/web consume group:billing", true),
            ("allow client/web consume group:bill*", false),
        ] {
            let rules = rules(&["allow * consume *", rule]);
            assert!(may_reset(&rules, "client/web", &owner), "{rule}");
            assert_eq!(may_reset(&rules, "client/billing", &owner), owner_stays);
        }
    }

    #[test]
    fn deny_rule_binds_the_owner() {
        let rules = rules(&["allow * all *", "deny client/billing consume group:billing"]);
        let owner = principal("client/billing").as_group_owner();

        assert!(!may_reset(&rules, "client/billing", &owner));
    }

    #[test]
    fn rule_about_groups_says_nothing_about_topics() {
        let rules = rules(&[
            "allow client/a all,monitor group:*",
            "allow client/b consume *",
            "deny client/b consume group:x",
        ]);
        for permission in [Permission::Subscribe, Permission::DescribeCluster] {
            assert!(
                rules
                    .check(&principal("client/a"), permission, None)
                    .is_err()
            );
        }
        assert!(may(&rules, "client/b", Permission::Subscribe, "*"));
    }

    #[test]
    fn team_consumes_as_much_as_each_of_its_members() {
        let rules = rules(&[
            "allow client/a/* consume a.*",
            "allow client/a/ops consume b.*",
            "allow client/b consume b.*",
        ]);
        let covers = |left, right| {
            rules.covers_consumed(&principal(left), Permission::Subscribe, &principal(right))
        };
        assert!(covers("client/a/ops", "client/a/till") && covers("client/a/crm", "client/a/till"));
        assert!(!covers("client/a/till", "client/a/ops") && !covers("client/b", "client/a/till"));
        assert!(covers("admin/root", "client/b") && !covers("client/a/ops", "admin/root"));
    }

    #[test]
    fn one_denial_keeps_a_topic_from_being_open_to_everyone() {
        let rules = rules(&["allow * all *", "deny client/a delete ledger"]);
        assert!(rules.allow_everyone(Permission::Delete, "orders"));
        assert!(!rules.allow_everyone(Permission::Delete, "ledger"));
    }

    #[test]
    fn principal_that_cannot_exist_is_refused() {
        for text in [
            "*",
            "client/*",
            "client/a",
            "client/team-a/*",
            "admin/a",
            "cl*",
        ] {
            assert_eq!(check_principals(text), Ok(()), "{text}");
        }
        for text in [
            "",
            "alice",
            "client/",
            "broker/*",
            "client/A",
            "spiffe://prod/client/a",
            "*a",
        ] {
            assert!(check_principals(text).is_err(), "{text}");
        }
    }
}
