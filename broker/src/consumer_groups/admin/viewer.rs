//! Limits what a principal sees of consumer groups: everything with `monitor`, otherwise only their
//! activity in the topics that it may consume.

use std::sync::Arc;

use quorate_protocol::{Access, ErrorCode, Permission};

use crate::auth::{AccessRules, Principal};
use crate::consumer_groups::runtime::service::{ConsumerGroups, GroupError};
use crate::metadata::{ConsumerGroup, Topic};

/// The principal that asks about consumer groups.
#[derive(Debug)]
pub(crate) struct Viewer<'a> {
    principal: &'a Principal,
    rules: Arc<AccessRules>,
    own_rules: AccessRules,
    pub(crate) sees_all: bool,
}

impl<'a> Viewer<'a> {
    pub(crate) fn new(principal: &'a Principal, rules: Arc<AccessRules>) -> Self {
        Self {
            sees_all: rules.monitors(principal),
            own_rules: rules.of_principal(principal),
            principal,
            rules,
        }
    }

    /// Whether it sees what groups do in a topic, or in all that a pattern matches.
    pub(crate) fn sees_topic(&self, topic: &str) -> bool {
        self.sees_all
            || self
                .own_rules
                .check(self.principal, Permission::DescribeGroup, Some(topic))
                .is_ok()
    }

    /// Whether it sees the keys of a topic's records, and the reasons of their failures.
    pub(super) fn sees_contents(&self, topic: &str) -> bool {
        self.own_rules
            .check(self.principal, Permission::Read, Some(topic))
            .is_ok()
    }

    /// Whether no rule hides the group by its name.
    pub(super) fn sees_name(&self, group: &ConsumerGroup) -> bool {
        let describe = Access::to(Permission::DescribeGroup).in_group(&group.name);
        let owner = Some(&group.owner);
        self.sees_all
            || self
                .rules
                .check_group(self.principal, describe, owner)
                .is_ok()
    }

    /// Whether the viewer may consume everything that the group's creator may. The group then
    /// counts as its own, even without a position in its topics.
    pub(crate) fn shares_author(&self, group: &ConsumerGroup) -> bool {
        self.covers_author(Permission::Subscribe, group)
    }

    /// Whether the viewer has a permission on everything that the group's creator may consume.
    pub(crate) fn covers_author(&self, permission: Permission, group: &ConsumerGroup) -> bool {
        let author = group
            .authors
            .group
            .as_deref()
            .map(|name| Principal::named(name, self.principal.trust_domain()));
        match author {
            Some(Ok(author)) => self
                .rules
                .covers_consumed(self.principal, permission, &author),
            _ => self
                .rules
                .check(self.principal, permission, Some("*"))
                .is_ok(),
        }
    }
}

impl ConsumerGroups {
    /// Whether a group has a position, on any broker, in a topic for which `is_meant` holds.
    ///
    /// # Errors
    /// No position was found, but some of the partitions have no leader to ask.
    pub(crate) async fn consumes_any(
        &self,
        group: &ConsumerGroup,
        is_meant: impl Fn(&str) -> bool,
    ) -> Result<bool, GroupError> {
        let metadata = &self.shared.parts.metadata;
        let topology = metadata.topology();
        let topics = topology.topics().map(|topic| &**topic);
        let topics: Vec<&Topic> = topics
            .filter(|topic| is_meant(topic.name.as_str()))
            .collect();
        let found = metadata.leaders().consumers(&topics).await;
        let consumes = found.groups.contains(&group.id);
        if consumes || found.unknown.is_empty() {
            return Ok(consumes);
        }
        // The principal may not be allowed to know the topic.
        let detail = format!(
            "which topics group {} consumes is unknown while a partition of the cluster has no leader",
            group.name
        );
        Err(GroupError::new(ErrorCode::LEADER_UNKNOWN, detail))
    }
}
