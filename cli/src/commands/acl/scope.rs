//! The scope of a rule: topics or consumer groups.

use quorate_broker::auth::Actions;

/// The prefix of `on` in a rule for consumer groups.
const GROUP: &str = "group:";
/// What is left of the 128 bytes of `on`.
const GROUP_BYTES_MAX: usize = 128 - GROUP.len();
/// What a rule can allow or deny with a group.
const GROUP_ACTIONS: [&str; 2] = ["consume", "see"];

/// The group name or prefix in a rule's `on`; `None` if the rule is for topics.
pub(super) fn group_in(on: &str) -> Option<&str> {
    on.strip_prefix(GROUP)
}

/// The `on` of a rule about these consumer groups.
pub(super) fn on_group(name: &str) -> Result<String, String> {
    match name.len() {
        0 => Err("the name of the consumer group is empty: write '*' for all groups".to_owned()),
        1..=GROUP_BYTES_MAX => Ok(format!("{GROUP}{name}")),
        _ => Err(format!(
            "a consumer group name in a rule has at most {GROUP_BYTES_MAX} bytes: use a shorter prefix followed by `*`"
        )),
    }
}

/// The actions of a group rule, in the broker's canonical form. With `with_topics`, other actions
/// are accepted because they apply to the topics.
pub(super) fn group_actions(actions: &str, with_topics: bool) -> Result<String, String> {
    let actions = Actions::parse(actions)?.to_string();
    let named = |action: &&str| {
        actions
            .split(',')
            .any(|listed| listed == *action || listed == "all")
    };
    let kept: Vec<_> = GROUP_ACTIONS.into_iter().filter(named).collect();
    let of_groups = |action| action == "all" || GROUP_ACTIONS.contains(&action);
    if kept.is_empty() || !(with_topics || actions.split(',').all(of_groups)) {
        return Err(format!(
            "a rule for consumer groups has the actions consume and see, not `{actions}`: name topics for the others"
        ));
    }
    Ok(kept.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_that_does_not_fit_a_rule_is_refused() {
        assert_eq!(on_group(&"g".repeat(GROUP_BYTES_MAX)).unwrap().len(), 128);
        assert!(on_group(&"g".repeat(GROUP_BYTES_MAX + 1)).is_err());
        assert!(on_group("").is_err());
    }

    #[test]
    fn groups_get_only_their_own_actions() {
        assert_eq!(group_actions("publish,consume", true).unwrap(), "consume");
        assert_eq!(group_actions("all", false).unwrap(), "consume,see");
        assert!(group_actions("publish,consume", false).is_err());
        assert!(group_actions("publish", true).is_err());
    }
}
