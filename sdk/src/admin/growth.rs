//! Refuses to add partitions where that would stop a work queue, and finds the records that a group
//! waits for. `protocol/src/boundaries.rs` has the rule.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use quorate_protocol::{
    ErrorCode, GrownTopic, Growths, ListTopicPage, OLDER_KEYS_MAX, Offset, Outcome, PartitionId,
    rpc,
};

use crate::admin::{Admin, GroupDescription};
use crate::error::{Error, Result};

/// The other keys of a parent are left for its running and failing jobs.
const DELAYED_JOBS_MAX: u64 = OLDER_KEYS_MAX as u64 / 2;

/// Records from before a topic got more partitions, which a group has to settle first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct OlderRecords {
    /// Their partition.
    pub partition: PartitionId,
    /// The first of them that is not settled.
    pub from: Offset,
    /// The offset after the last one.
    pub until: Offset,
}

impl Admin {
    /// The topics that have boundaries, ordered by name.
    pub(crate) async fn grown_topics(&self) -> Result<Vec<GrownTopic>> {
        let mut topics: Vec<GrownTopic> = Vec::new();
        loop {
            let after = topics
                .last()
                .map(|last| last.name.clone())
                .unwrap_or_default();
            let request = ListTopicPage { after };
            let (page, _) = self
                .ask_with_fields(rpc::LIST_GROWN_TOPICS, &request)
                .await?;
            if page.topics.is_empty() {
                return Ok(topics);
            }
            topics.extend(page.topics);
        }
    }

    pub(super) async fn check_added_partitions(&self, topic: &str) -> Result<()> {
        let groups = match self.groups_of(topic).await {
            // Only a delay is at stake, which must not keep the topic's owner from growing it.
            Err(error) if error.code() == ErrorCode::AUTHORIZATION_FAILED => return Ok(()),
            groups => groups?,
        };
        let Some(problem) = groups.iter().find_map(|group| delayed_jobs(group, topic)) else {
            return Ok(());
        };

        let message = format!("{topic} cannot get more partitions now: {problem}");
        Err(Error::new(ErrorCode::PRECONDITION_FAILED, message)
            .with_outcome(Outcome::NotApplied)
            .with_help("wait until they have run, or use `quorate topic set --force`"))
    }

    /// The groups that lag somewhere and have consumed this topic.
    async fn groups_of(&self, topic: &str) -> Result<Vec<GroupDescription>> {
        let mut listed = self.partial_groups().await?.found;
        listed.retain(|group| group.lag > 0 && group.topics.iter().any(|name| name == topic));

        let mut groups = Vec::new();
        for described in join_all(listed.iter().map(|group| self.partial_group(&group.name))).await
        {
            match described {
                Ok(described) => groups.push(described.found),
                Err(error) if error.code() == ErrorCode::UNKNOWN_GROUP => {}
                Err(error) => return Err(error),
            }
        }
        Ok(groups)
    }
}

fn order(group: &GroupDescription) -> &str {
    let order = group.settings.get("order");
    order.map_or("partition", String::as_str)
}

fn delayed_jobs(group: &GroupDescription, topic: &str) -> Option<String> {
    let mut in_topic = group.partitions.iter().filter(|at| at.topic == topic);
    in_topic.find_map(|at| {
        let (name, partition, delayed) = (&group.name, at.partition, at.jobs?.delayed);
        (order(group) == "key" && delayed > DELAYED_JOBS_MAX).then(|| {
            format!(
                "group {name} has {delayed} delayed jobs in partition {partition}, and with more \
                 than {DELAYED_JOBS_MAX} the new partitions may wait for them; \
                 `quorate group jobs {name}` lists them"
            )
        })
    })
}

/// Notes in each partition of a group which older records it waits for.
pub(super) fn note_waits(group: &mut GroupDescription, grown: &BTreeMap<String, Growths>) {
    let is_by_key = order(group) == "key";
    if grown.is_empty() || order(group) == "none" {
        return;
    }
    let positions = group.partitions.iter();
    let positions = positions.map(|at| ((at.topic.clone(), at.partition), at.committed));
    let positions: BTreeMap<_, _> = positions.collect();

    for at in group.partitions.iter_mut().filter(|at| at.lag > 0) {
        let Some(growths) = grown.get(&at.topic) else {
            continue;
        };
        // In key order, any unsettled record may be the one that waits.
        let last = Offset::new(at.tail.get().saturating_sub(1));
        let stretch = growths.stretch(at.partition, if is_by_key { last } else { at.committed });

        let parents = growths.parents(at.partition, stretch).into_iter();
        let unfinished = parents.filter_map(|(partition, until)| {
            let from = *positions.get(&(at.topic.clone(), partition))?;
            (from < until).then_some(OlderRecords {
                partition,
                from,
                until,
            })
        });
        at.waits_for = unfinished.collect();
    }
}
