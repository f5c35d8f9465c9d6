//! Builds the survey of a version 0.2 broker from the requests that it supports.

use std::collections::BTreeSet;

use quorate_protocol::{
    Bounded, ChangeGroup, GroupChangeKind, GroupChanged, MetadataReply, MetadataRequest,
    SurveyGroup, Text, TopicSurvey, rpc,
};

use crate::admin::Admin;
use crate::connection::Link;
use crate::error::{Error, Result};
use crate::position::Start;

/// Topics whose descriptions fit one frame, whatever their number of partitions.
const TOPICS_PER_REQUEST: usize = 16;
/// Such a broker leaves out further positions in its answer to a reset.
const POSITIONS_MAX: usize = 4_096;

impl Admin {
    /// Has only the topics that this client may see.
    pub(super) async fn survey_legacy_broker(
        &self,
        link: &Link,
        request: &SurveyGroup,
    ) -> Result<Vec<TopicSurvey>> {
        let mut names = vec![request.topic.clone()];
        let mut consumed = BTreeSet::new();
        if request.topic.is_empty() {
            consumed = self.topics_consumed_at(link, request).await?;
            let topics = self.topics().await?.into_iter();
            names = topics.map(|topic| Text::clipped(&topic.name)).collect();
        }
        let mut topics = Vec::new();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let wanted = MetadataRequest {
                topics: Bounded::clipped(names.to_vec()),
                create: false,
            };
            let reply: MetadataReply = self.ask_broker(link.broker, rpc::METADATA, &wanted).await?;
            for topic in &reply.topics {
                let led = topic.partitions.iter();
                // In term 0, the broker that is named is only the preferred leader.
                let led = led.filter(|at| at.leader == Some(link.broker) && at.term.get() > 0);
                topics.push(TopicSurvey {
                    name: topic.name.clone(),
                    partitions: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
                    led: Bounded::clipped(led.map(|at| (at.partition, at.term))),
                    consumed: consumed.contains(topic.name.as_str()),
                    predates_group: false,
                });
            }
        }
        Ok(topics)
    }

    /// The topics in which the group has a position in a partition that this broker leads.
    async fn topics_consumed_at(
        &self,
        link: &Link,
        request: &SurveyGroup,
    ) -> Result<BTreeSet<String>> {
        if request.name.is_empty() {
            let groups = self.groups_at(link).await?.into_iter();
            let groups = Vec::from_iter(groups.map(|group| group.summary));
            let topics = groups.iter().flat_map(|group| group.topics.iter());
            return Ok(topics.map(ToString::to_string).collect());
        }
        if !request.for_change {
            let group = self.group_at(link, &request.name).await?;
            return Ok(group.partitions.into_iter().map(|at| at.topic).collect());
        }
        // A client that may change a group need not be allowed to describe it.
        let plan = ChangeGroup {
            kind: GroupChangeKind::RESET,
            name: request.name.clone(),
            topic: Text::default(),
            start: Start::Latest.to_wire(0),
            dry_run: true,
        };
        let plan: GroupChanged = self.ask_link(link, rpc::CHANGE_GROUP, &plan).await?;
        if plan.positions.len() == POSITIONS_MAX {
            return Err(Error::invalid(format!(
                "{} is a broker of an earlier version, which reports only {POSITIONS_MAX} positions: name one topic at a time",
                link.address
            )));
        }
        let topics = plan.positions.iter().map(|moved| moved.topic.to_string());
        Ok(topics.collect())
    }
}
