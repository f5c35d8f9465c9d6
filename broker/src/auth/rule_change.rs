//! [`RuleChange`]: the principals that a change of the access rules concerns, so that the other
//! connections check nothing again.

use std::collections::{BTreeMap, BTreeSet};

use crate::auth::access_rules::{AccessRules, GROUP_PREFIX, is_covered};
use crate::auth::identity::Principal;

/// The difference between two versions of the access rules.
#[derive(Debug, Default)]
pub(crate) struct RuleChange {
    versions: (u64, u64),
    /// The principals of the rules that were added or removed.
    principals: BTreeSet<String>,
}

impl RuleChange {
    pub(crate) fn between(earlier: &AccessRules, now: &AccessRules) -> Self {
        let mut principals = BTreeSet::new();
        for (these, others) in [(earlier, now), (now, earlier)] {
            let others: BTreeMap<_, _> = others.rules.iter().map(|rule| (rule.id, rule)).collect();
            for rule in these
                .rules
                .iter()
                .filter(|rule| others.get(&rule.id) != Some(rule))
            {
                // A rule about groups may reserve their names, which excludes all other principals.
                principals.insert(if rule.on.starts_with(GROUP_PREFIX) {
                    "*".to_owned()
                } else {
                    rule.principals.clone()
                });
            }
        }
        Self {
            versions: (earlier.version, now.version),
            principals,
        }
    }

    /// Whether the rights of a principal may differ between two versions. They may if this is not
    /// the change between them.
    pub(crate) fn concerns(&self, principal: &Principal, earlier: u64, now: u64) -> bool {
        if (earlier, now) != self.versions {
            return earlier != now;
        }
        let name = principal.short_name();
        self.principals.iter().any(|named| is_covered(named, &name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{AccessRule, Actions, TrustDomain};

    #[test]
    fn change_concerns_the_principals_of_its_rules() {
        let domain = TrustDomain::parse("prod").unwrap();
        let clients =
            ["client/a1", "client/b"].map(|name| Principal::named(name, &domain).unwrap());
        let concerned = |earlier: &AccessRules, now: &AccessRules, seen: u64| {
            let change = RuleChange::between(earlier, now);
            clients
                .each_ref()
                .map(|client| change.concerns(client, seen, now.version))
        };
        let with_rule = |on: &str| {
            let mut rules = AccessRules {
                version: 2,
                ..AccessRules::default()
            };
            rules.rules.push(AccessRule {
                id: 2,
                denies: false,
                principals: "client/a*".to_owned(),
                actions: Actions::parse("consume").unwrap(),
                on: on.to_owned(),
                note: String::new(),
            });
            rules
        };
        let (without, with) = (AccessRules::default(), with_rule("orders"));
        assert_eq!(concerned(&without, &with, 0), [true, false]);
        assert_eq!(concerned(&with, &without, 2), [true, false]);
        assert_eq!(
            concerned(&without, &with, 1),
            [true, true],
            "another change"
        );
        assert_eq!(concerned(&without, &with, 2), [false, false]);
        assert_eq!(concerned(&without, &with_rule("group:a"), 0), [true, true]);
    }
}
