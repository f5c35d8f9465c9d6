//! Finds the changes after which a cluster keeps, accepts or protects less than before.
//!
//! Only the old and the new value decide, so the result is the same for an empty topic.

use quorate::admin::AccessRule;

use crate::commands::acl::RuleLine;
use crate::commands::apply::definition::{DefinitionKind, NO_LIMIT, readable};
use crate::commands::apply::plan::ApplyPlan;
use crate::output::attempts::shown;

const SETTING_HELP: &str = "if that is not intended, put the previous value into the file";
const RULE_HELP: &str = "the rules of a file replace all others, so add those that must stay";

/// A warning and its help for each weaker setting and each removed rule.
pub(super) fn warnings(plan: &ApplyPlan) -> Vec<(String, &'static str)> {
    let mut warnings = Vec::new();
    for change in &plan.changes {
        let wanted = &change.wanted;
        for (name, new) in wanted.ordered() {
            if let Some(old) = change.before.as_ref().and_then(|before| before.get(name))
                && let Some(consequence) = consequence(wanted.kind, name, old, new)
            {
                let old = readable(wanted.kind, name, old).to_string();
                let new = readable(wanted.kind, name, new);
                let message = format!(
                    "{wanted}: {name} goes from {} to {new}, so {consequence}",
                    shown(name, &old)
                );
                warnings.push((message, SETTING_HELP));
            }
        }
    }

    for rule in plan.rules.iter().flat_map(|rules| &rules.removed) {
        if !plan.added_rules.iter().any(|added| replaces(added, rule)) {
            warnings.push((format!("the file removes {}", RuleLine(rule)), RULE_HELP));
        }
    }
    warnings
}

/// Whether a rule has only got another note or further actions.
fn replaces(added: &AccessRule, removed: &AccessRule) -> bool {
    let is_kept = |action| added.actions.split(',').any(|kept| kept == action);
    added.denies == removed.denies
        && added.principals == removed.principals
        && added.on == removed.on
        && removed.actions.split(',').all(is_kept)
}

/// What follows if the new value is the weaker one. Both are canonical, and they differ.
fn consequence(kind: DefinitionKind, name: &str, old: &str, new: &str) -> Option<&'static str> {
    let is_lower = || limit(new) < limit(old);
    let is_lower_unless_0 = || new != "0" && (old == "0" || is_lower());

    let (is_weaker, consequence) = match name {
        "min_replicas" => (
            new == NO_LIMIT || (old != NO_LIMIT && is_lower()),
            "topics may have fewer replicas",
        ),
        _ if kind.is_quota() && new == NO_LIMIT => (true, "this quota no longer limits it"),
        _ if kind.is_quota() => (is_lower(), "clients are slowed or refused sooner"),
        "replicas" => (is_lower(), "fewer brokers have each record"),
        "retention_bytes" | "retention_time_ms" => {
            (is_lower_unless_0(), "records are deleted sooner")
        }
        "ack" => (
            old == "quorum" || new == "none",
            "a failure can lose messages that count as sent",
        ),
        "dedup_window_ms" | "dedup_ids_max" => (is_lower(), "message ids are forgotten sooner"),
        "record_bytes_max" => (is_lower(), "larger messages are refused"),
        "store_publisher" => (new == "false", "new records do not name their publisher"),
        "retry_attempts_max" => (is_lower_unless_0(), "a failing record is given up sooner"),
        "retry_backoff_ms" => (is_lower(), "a failing record uses its attempts sooner"),
        "dead_letter" => (new.is_empty(), "no copy of a failed record is kept"),
        "release" => (new == "true", "handled records are deleted"),
        _ => return None,
    };
    is_weaker.then_some(consequence)
}

fn limit(text: &str) -> u64 {
    match text.parse() {
        Ok(number) => number,
        Err(_) if text == NO_LIMIT => u64::MAX,
        Err(_) => unreachable!("a canonical limit is a number or `none`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Values from the strongest to the weakest. A new setting must be added here.
    fn ranked(kind: DefinitionKind, name: &str) -> &'static [&'static str] {
        match name {
            "min_replicas" => &["3", "2", "none"],
            _ if kind.is_quota() => &["10", "9"],
            "replicas" => &["3", "2"],
            "retention_bytes" | "retention_time_ms" | "retry_attempts_max" => &["0", "10", "9"],
            "ack" => &["quorum", "leader", "none"],
            "dedup_window_ms" | "retry_backoff_ms" => &["10s", "9s"],
            "dedup_ids_max" => &["none", "10", "0"],
            "record_bytes_max" => &["1MiB", "2KiB"],
            "store_publisher" => &["true", "false"],
            "dead_letter" => &["failed", ""],
            "release" => &["false", "true"],
            // These are fixed, or no value is weaker than another.
            "storage" | "flush" | "order" | "from" | "partitions" | "topics" | "priority"
            | "segment_age_ms" => &[],
            _ => panic!("decide which values of {name} are weaker"),
        }
    }

    #[test]
    fn each_setting_warns_only_in_its_weaker_direction() {
        for kind in [
            DefinitionKind::Topic,
            DefinitionKind::Group,
            DefinitionKind::PrincipalQuota,
            DefinitionKind::TopicQuota,
        ] {
            for name in kind.setting_names() {
                let values = ranked(kind, name).iter();
                let mut values: Vec<_> = values
                    .map(|text| kind.canonical(name, text).unwrap())
                    .collect();
                while let Some(weak) = values.pop() {
                    for strong in &values {
                        assert!(consequence(kind, name, strong, &weak).is_some(), "{name}");
                        assert_eq!(consequence(kind, name, &weak, strong), None, "{name}");
                    }
                }
            }
        }
    }

    #[test]
    fn lifted_and_added_limits_of_a_quota_both_warn() {
        let said = |old, new| consequence(DefinitionKind::TopicQuota, "topics", old, new).unwrap();
        assert!(said("5", "none").contains("no longer limits"));
        assert!(said("none", "5").contains("refused"));
    }
}
