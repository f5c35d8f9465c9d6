//! Gives a consumer group positions in a topic before a member consumes it.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use quorate_protocol::{AddGroupTopic, rpc};

use crate::admin::Admin;
use crate::error::Result;
use crate::group::group_name;

impl Admin {
    /// Returns whether a position was missing. After an error, some may have been added.
    pub(super) async fn add_group_topic(&self, name: &str, topic: &str) -> Result<bool> {
        let scope = self.survey_of(group_name(name)?, Some(topic), true).await?;
        let survey = self.survey(&scope).await?;
        // With a position in only some partitions, the group would look complete in a list.
        if let Some(missing) = survey.missing() {
            return Err(missing);
        }

        let request = AddGroupTopic {
            name: scope.name,
            topic: scope.topic,
        };
        let mut asking = Vec::new();
        for link in &survey.links {
            asking.push(self.change_at(link.broker, rpc::ADD_GROUP_TOPIC, &request));
        }

        let mut changed = false;
        let mut answered = BTreeSet::new();
        for answer in join_all(asking).await {
            let added = answer?;
            changed |= added.changed;
            answered.extend(added.partitions);
        }
        let missing = survey.missing_with(|_, partition| !answered.contains(&partition));
        missing.map_or(Ok(changed), Err)
    }
}
