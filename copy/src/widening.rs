//! Compares two sets of access rules, or of quotas. Administrators can change the rules, so only
//! what clients may do counts.

use std::fmt;

use quorate_protocol::internal::shell_word;

use crate::point::{QuotaPoint, RulePoint, TopicQuotaPoint};

const ALL: [&str; 6] = ["publish", "consume", "see", "create", "alter", "delete"];
const GROUP: &str = "group:";

/// A rule because of which a client may do more under new rules than under old ones.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Widening<'a> {
    /// An old rule that denies, or reserves the name of a group.
    Lifted(&'a RulePoint),
    /// A new rule that allows.
    Granted(&'a RulePoint),
}

impl Widening<'_> {
    /// How to undo it in a cluster that has the new rules.
    pub(crate) fn remedy(self) -> String {
        match self {
            Self::Lifted(rule) => format!("`quorate acl {}` adds it", words(rule)),
            Self::Granted(_) => {
                "`quorate acl list` shows its number, and `quorate acl remove NUMBER` removes it"
                    .to_owned()
            }
        }
    }
}

impl fmt::Display for Widening<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lifted(rule) => write!(to, "lack `{}`", words(rule)),
            Self::Granted(rule) => write!(to, "have `{}`", words(rule)),
        }
    }
}

/// A rule as the arguments of `quorate acl`.
pub(crate) fn words(rule: &RulePoint) -> String {
    let effect = if rule.denies { "deny" } else { "allow" };
    let on = match rule.on.strip_prefix(GROUP) {
        Some(group) => format!("--group {}", shell_word(group)),
        None => shell_word(&rule.on),
    };
    format!(
        "{effect} {} {} {on}",
        shell_word(&rule.principals),
        rule.actions
    )
}

/// Misses no widening, but may name a rule whose effect other rules cancel.
pub(crate) fn widenings<'a>(old: &'a [RulePoint], new: &'a [RulePoint]) -> Vec<Widening<'a>> {
    let reserves =
        |rule: &&RulePoint| !rule.denies && rule.on.starts_with(GROUP) && has(rule, "consume");
    let is_lifted = |rule: &&RulePoint| {
        if rule.denies {
            is_for_clients(rule) && !is_implied(rule, new)
        } else {
            reserves(rule)
                && !new
                    .iter()
                    .filter(reserves)
                    .any(|other| covers(&other.on, &rule.on))
        }
    };
    let is_granted = |rule: &&RulePoint| {
        // The name of a group is open to all until it is reserved.
        let overlaps =
            |other: &RulePoint| covers(&other.on, &rule.on) || covers(&rule.on, &other.on);
        let was_open = rule.on.starts_with(GROUP) && !old.iter().filter(reserves).any(overlaps);
        !rule.denies && is_for_clients(rule) && !was_open && !is_implied(rule, old)
    };
    let lifted = old.iter().filter(is_lifted).map(Widening::Lifted);
    lifted
        .chain(new.iter().filter(is_granted).map(Widening::Granted))
        .collect()
}

/// A quota of either kind. A higher limit allows more, and `u64::MAX` is none.
pub(crate) struct QuotaLimits {
    /// As `quorate quota` takes it.
    pattern: String,
    limits: [u64; 4],
}

impl QuotaLimits {
    fn new(pattern: String, limits: [Option<u64>; 4]) -> Self {
        let limits = limits.map(|limit| limit.unwrap_or(u64::MAX));
        Self { pattern, limits }
    }

    pub(crate) fn of_principals(quota: &QuotaPoint) -> Self {
        let connections = quota.connections.map(u64::from);
        Self::new(
            quota.principals.clone(),
            [quota.publish, quota.deliver, connections, None],
        )
    }

    pub(crate) fn of_topics(quota: &TopicQuotaPoint) -> Self {
        let limits = [
            quota.bytes,
            quota.topics.map(u64::from),
            quota.partitions.map(u64::from),
            quota.min_replicas.map(|min| u64::MAX - u64::from(min)),
        ];
        Self::new(format!("topic:{}", quota.pattern), limits)
    }
}

/// What happens to each of the `old` quotas that lets clients do more under the `new` ones, which
/// are of the same kind. Like [`widenings`], it may name one whose effect another cancels.
pub(crate) fn quota_widenings(old: &[QuotaLimits], new: &[QuotaLimits]) -> Vec<String> {
    let mut found = Vec::new();
    for quota in old.iter().filter(|quota| quota.limits != [u64::MAX; 4]) {
        let name = &quota.pattern;
        match new.iter().find(|other| other.pattern == *name) {
            None => found.push(format!("the quota {name} is removed")),
            Some(same)
                if same
                    .limits
                    .iter()
                    .zip(quota.limits)
                    .any(|(new, old)| *new > old) =>
            {
                found.push(format!("the quota {name} allows more"));
            }
            Some(_) => {}
        }
        // Only the quota with the longest pattern applies.
        let exceptions = new.iter().map(|other| &other.pattern).filter(|pattern| {
            covers(name, pattern) && old.iter().all(|known| known.pattern != **pattern)
        });
        found.extend(exceptions.map(|other| format!("the quota {name} stops applying to {other}")));
    }
    found
}

/// The rules that apply to `topic`, as rules for the topic `name` alone.
pub(crate) fn of_topic(rules: &[RulePoint], topic: &str, name: &str) -> Vec<RulePoint> {
    let applying = rules
        .iter()
        .filter(|rule| rule.actions != "monitor" && covers(&rule.on, topic));
    let narrowed = applying.map(|rule| {
        let actions: Vec<_> = rule
            .actions
            .split(',')
            .filter(|action| *action != "monitor")
            .collect();
        RulePoint {
            actions: actions.join(","),
            on: name.to_owned(),
            ..rule.clone()
        }
    });
    narrowed.collect()
}

fn is_for_clients(rule: &RulePoint) -> bool {
    rule.principals.starts_with(['*', 'c'])
}

/// Whether `rules` deny or allow all that `rule` does.
fn is_implied(rule: &RulePoint, rules: &[RulePoint]) -> bool {
    let principals = if rule.principals == "*" {
        "client/*"
    } else {
        &rule.principals
    };
    let is_there = |action: &str| {
        rules.iter().any(|other| {
            other.denies == rule.denies
                && has(other, action)
                && covers(&other.principals, principals)
                && covers(&other.on, &rule.on)
        })
    };
    rule.actions.split(',').all(|action| match action {
        "all" => ALL.into_iter().all(is_there),
        "see" if !rule.denies => ["see", "publish", "consume"].into_iter().any(is_there),
        "backup" if !rule.denies => is_there("backup") || is_there("consume"),
        action => is_there(action),
    })
}

fn has(rule: &RulePoint, action: &str) -> bool {
    let mut actions = rule.actions.split(',');
    actions.any(|own| own == action || (own == "all" && ALL.contains(&action)))
}

/// Whether a name or a prefix with `*` matches all that `other` does.
fn covers(pattern: &str, other: &str) -> bool {
    pattern.starts_with(GROUP) == other.starts_with(GROUP)
        && pattern
            .strip_suffix('*')
            .map_or(pattern == other, |start| other.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(text: &str) -> Vec<RulePoint> {
        let rule = |text: &str| {
            let words: Vec<_> = text.split_whitespace().collect();
            RulePoint {
                denies: words[0] == "deny",
                principals: words[1].to_owned(),
                actions: words[2].to_owned(),
                on: words[3].to_owned(),
                note: String::new(),
            }
        };
        text.split_terminator(';').map(rule).collect()
    }

    #[test]
    fn only_quotas_that_let_a_client_do_more_are_named() {
        let quota = |pattern: &str, bytes, min_replicas| {
            QuotaLimits::of_topics(&TopicQuotaPoint {
                pattern: pattern.to_owned(),
                bytes,
                min_replicas,
                ..TopicQuotaPoint::default()
            })
        };
        let same = || quota("a.*", Some(5), Some(2));
        let more = "the quota topic:a.* allows more";
        for (new, named) in [
            (vec![same(), quota("b", None, None)], ""),
            (vec![quota("a.*", Some(4), Some(3))], ""),
            (vec![quota("a.*", Some(6), Some(2))], more),
            (vec![quota("a.*", None, Some(2))], more),
            (vec![quota("a.*", Some(5), Some(1))], more),
            (vec![], "the quota topic:a.* is removed"),
            (
                vec![same(), quota("a.b", None, None)],
                "the quota topic:a.* stops applying to topic:a.b",
            ),
        ] {
            let old = [same(), quota("a.exempt", None, None)];
            assert_eq!(quota_widenings(&old, &new).join(", "), named);
        }
    }

    #[test]
    fn only_rules_that_let_a_client_do_more_are_named() {
        for (old, new, named) in [
            ("allow * all,monitor *", "allow client/a consume a.*", ""),
            ("allow client/a consume a", "allow client/a see a", ""),
            (
                "allow client/a all a.*",
                "allow client/a see a",
                "have `allow client/a see a`",
            ),
            (
                "allow client/a see a",
                "allow client/a all a",
                "have `allow client/a all a`",
            ),
            ("deny client/a publish a", "deny * all *", ""),
            (
                "deny client/a all a",
                "deny client/a publish a",
                "lack `deny client/a all a`",
            ),
            ("deny admin/* all a", "", ""),
            ("", "allow client/a consume group:g", ""),
            (
                "allow client/a consume group:g",
                "allow * all *",
                "lack `allow client/a consume --group g`, have `allow '*' all '*'`",
            ),
            (
                "allow client/a consume group:g",
                "allow client/b consume group:g",
                "have `allow client/b consume --group g`",
            ),
        ] {
            let (old, new) = (rules(old), rules(new));
            let found: Vec<_> = widenings(&old, &new)
                .iter()
                .map(ToString::to_string)
                .collect();
            assert_eq!(found.join(", "), named);
        }
    }
}
