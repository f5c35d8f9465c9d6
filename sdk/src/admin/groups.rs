//! Lists, describes and deletes consumer groups.
//!
//! Each broker answers for the partitions that it leads, so all of them are asked. A survey finds
//! the partitions that none answers for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::try_join_all;
use quorate_protocol::{
    Body, ChangeGroup, DescribeGroup, Generation, GroupChangeKind, GroupChanged, GroupStatus,
    GroupStatuses, GroupSummary as SummaryBody, GroupUses, GroupWork, GrownTopics, Growths,
    ListGroupMembers, ListGroups, MemberId, MemberProcess, Offset, PartitionCursor, PartitionId,
    Rpc, StartPosition, TaggedFields, Text, matches_pattern, rpc,
};

use crate::admin::group_settings::by_name;
use crate::admin::group_status::{DeadLetterSummary, GroupPause};
use crate::admin::growth::{OlderRecords, note_waits};
use crate::admin::survey::{Partial, Survey};
use crate::admin::{Admin, LostAnswer, Repeat, malformed};
use crate::connection::Link;
use crate::error::Result;
use crate::group::group_name;
use crate::runtime::clock::time_of;

/// The topics of a group that a list of groups has space for.
const TOPICS_LISTED_MAX: usize = 64;

/// A consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupSummary {
    /// Its name.
    pub name: String,
    /// The number of members.
    pub members: u32,
    /// The topics that it has consumed.
    pub topics: Vec<String>,
    /// How many records of these topics it has not settled.
    pub lag: u64,
    /// When it last had a member, or a receipt was answered. After a restart of all brokers it may
    /// be up to an hour early. `None` if no broker knows of a use.
    pub last_used: Option<SystemTime>,
    /// How many records it has parked. `None` if a reply had no room for that.
    pub parked: Option<u64>,
    /// `None` unless the group is paused.
    pub paused: Option<GroupPause>,
    /// `None` if the group has no dead-letter topic.
    pub dead_letters: Option<DeadLetterSummary>,
}

/// A consumer group with its members and positions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupDescription {
    /// Its name.
    pub name: String,
    /// When it was created.
    pub created: SystemTime,
    /// The settings that all members share, by the name of their `group.*` option.
    pub settings: BTreeMap<String, String>,
    /// The members.
    pub members: Vec<GroupMember>,
    /// The partitions that it has consumed, ordered by topic and number.
    pub partitions: Vec<GroupPartition>,
    /// The names and patterns that members have given and that match no topic.
    pub unknown_topics: Vec<String>,
    /// `None` unless the group is paused.
    pub paused: Option<GroupPause>,
    /// `None` if the group has no dead-letter topic.
    pub dead_letters: Option<DeadLetterSummary>,
}

/// A member of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupMember {
    /// Its id.
    pub id: MemberId,
    /// The principal of its client.
    pub client: String,
    /// The topics that it has named.
    pub topics: Vec<String>,
    /// Whether it is connected. A member that is not keeps its partitions until its session ends.
    pub connected: bool,
    /// Its `group.member`. `None` if it has none.
    pub name: Option<String>,
    /// Its `client.client_id`. `None` if it has none.
    pub client_id: Option<String>,
    /// The IP address and port from which it has joined. `None` if that is unknown.
    pub address: Option<String>,
}

/// The position of a consumer group in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The first record that is not settled.
    pub committed: Offset,
    /// The first offset that is not committed in the partition.
    pub tail: Offset,
    /// How many records are not settled.
    pub lag: u64,
    /// How long ago the first of them that is not delayed was appended. Zero if there is none.
    pub lag_time: Duration,
    /// The member that owns the partition.
    pub member: Option<MemberId>,
    /// Increases with each new owner.
    pub generation: Generation,
    /// How many records were parked and are still in the topic.
    pub aside: u64,
    /// What the lag consists of. `None` unless the group is a work queue.
    pub jobs: Option<JobCounts>,
    /// The records in other partitions that come first, because the topic has grown. In key order,
    /// only the records of their keys wait.
    pub waits_for: Vec<OlderRecords>,
}

/// The records of a work queue that are not settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobCounts {
    /// They are due and wait for a member.
    pub waiting: u64,
    /// They are leased to members. Includes prefetched records.
    pub running: u64,
    /// They wait for their time of delivery, or for their next attempt.
    pub delayed: u64,
}

/// A group in the list of one broker.
pub(super) struct ListedGroup {
    pub(super) summary: SummaryBody,
    used_us: Option<u64>,
    status: Option<GroupStatus>,
}

impl Admin {
    /// Returns all consumer groups, ordered by name. Waits up to 3 s for partitions without a
    /// leader.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers within `client.request_timeout_ms`, a partition that a group may have
    /// consumed has no leader, or this client is not authorized.
    pub async fn groups(&self) -> Result<Vec<GroupSummary>> {
        Box::pin(self.partial_groups()).await?.complete()
    }

    /// Like [`Self::groups`], but leaves out partitions without a leader and names them.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers within `client.request_timeout_ms`, or this client is not authorized.
    pub async fn partial_groups(&self) -> Result<Partial<Vec<GroupSummary>>> {
        let request = self.survey_of(Text::default(), None, false).await?;
        let listing = self.read_surveyed(&request, |survey| self.list_groups(survey));
        let mut groups = listing.await?;
        // Every broker knows every group, so an empty list is complete.
        groups.missing.take_if(|_| groups.found.is_empty());
        Ok(groups)
    }

    async fn list_groups(&self, survey: Arc<Survey>) -> Result<Vec<GroupSummary>> {
        let mut groups = BTreeMap::<String, GroupSummary>::new();
        for link in &survey.links {
            for ListedGroup {
                summary,
                used_us,
                status,
            } in self.groups_at(link).await?
            {
                let mut topics: BTreeSet<_> = summary.topics.iter().map(Text::to_string).collect();
                if topics.len() == TOPICS_LISTED_MAX {
                    let request = self.survey_of(summary.name.clone(), None, false).await?;
                    let (_, all) = self.survey_broker(Arc::clone(link), &request).await?;
                    let consumed = all.iter().filter(|topic| topic.consumed);
                    topics.extend(consumed.map(|topic| topic.name.to_string()));
                }

                let known = groups
                    .entry(summary.name.to_string())
                    .or_insert_with_key(|name| GroupSummary {
                        name: name.clone(),
                        members: 0,
                        topics: Vec::new(),
                        lag: 0,
                        last_used: None,
                        parked: Some(0),
                        paused: None,
                        dead_letters: None,
                    });

                // Every member is connected to every broker.
                known.members = known.members.max(summary.members);
                known.lag = known.lag.saturating_add(summary.lag);
                known.last_used = known.last_used.max(used_us.map(time_of));
                if let Some(status) = status {
                    known.parked = known.parked.map(|sum| sum.saturating_add(status.parked));
                    known.paused = known.paused.or_else(|| GroupPause::of(&status));
                    DeadLetterSummary::add(&mut known.dead_letters, DeadLetterSummary::of(&status));
                } else {
                    known.parked = None;
                }
                topics.extend(std::mem::take(&mut known.topics));
                known.topics = topics.into_iter().collect();
            }
        }
        Ok(groups.into_values().collect())
    }

    /// All groups, as far as one broker knows them.
    pub(super) async fn groups_at(&self, link: &Link) -> Result<Vec<ListedGroup>> {
        let limit = self.handle.core.options.client.request_timeout;
        let mut groups: Vec<ListedGroup> = Vec::new();
        loop {
            let name = groups.last().map(|last| last.summary.name.clone());
            let request = ListGroups {
                name: name.unwrap_or_default(),
            };
            let op = rpc::LIST_GROUP_PAGE;
            let asking = self.ask_broker_with_fields(limit, link.broker, op, &request);
            let (page, fields) = asking.await?;
            if page.groups.is_empty() {
                return Ok(groups);
            }

            let uses: GroupUses = fields.get().map_err(malformed)?.unwrap_or_default();
            let mut times = uses.last_us.into_iter();
            let mut statuses = statuses(&fields)?.into_iter();
            groups.extend(page.groups.into_iter().map(|summary| ListedGroup {
                summary,
                used_us: times.next().flatten(),
                status: statuses.next(),
            }));
        }
    }

    /// Returns the members and positions of a consumer group. Waits up to 3 s for partitions
    /// without a leader.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// There is no such group, no broker answers within `client.request_timeout_ms`, a partition
    /// that the group may have consumed has no leader, or this client is not authorized.
    pub async fn group(&self, name: &str) -> Result<GroupDescription> {
        Box::pin(self.partial_group(name)).await?.complete()
    }

    /// Like [`Self::group`], but leaves out partitions without a leader and names them.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// There is no such group, no broker answers within `client.request_timeout_ms`, or this client
    /// is not authorized.
    pub async fn partial_group(&self, name: &str) -> Result<Partial<GroupDescription>> {
        let request = self.survey_of(group_name(name)?, None, false).await?;
        let describe = |survey| self.describe_group(survey, &request.name);
        self.read_surveyed(&request, describe).await
    }

    async fn describe_group(
        &self,
        survey: Arc<Survey>,
        name: &Text<128>,
    ) -> Result<GroupDescription> {
        let mut asking = Vec::new();
        for link in &survey.links {
            asking.push(self.group_with_growths_at(link, name));
        }

        let mut found = GroupDescription::empty(name);
        let mut members = BTreeMap::new();
        let mut grown = BTreeMap::new();
        for (part, growths) in try_join_all(asking).await? {
            grown.extend(growths);
            found.created = part.created;
            found.settings = part.settings;
            found.paused = found.paused.or(part.paused);
            DeadLetterSummary::add(&mut found.dead_letters, part.dead_letters);
            found.partitions.extend(part.partitions);
            for member in part.members {
                // A broker that has lost the member may know only an earlier process with its name.
                let rank = |one: &GroupMember| (one.connected, one.address.is_some());
                if members.get(&member.id).map(rank) < Some(rank(&member)) {
                    members.insert(member.id, member);
                }
            }
        }
        found.members = members.into_values().collect();

        let named = found.members.iter().flat_map(|member| &member.topics);
        let mut unknown: BTreeSet<&String> = named.collect();
        unknown.retain(|named| {
            !survey
                .topics
                .keys()
                .any(|topic| matches_pattern(named, topic))
        });
        found.unknown_topics = unknown.into_iter().cloned().collect();

        let place = |at: &GroupPartition| (at.topic.clone(), at.partition);
        found.partitions.sort_by_key(place);
        // A partition may have got another leader between two answers.
        found.partitions.dedup_by_key(|at| place(at));
        note_waits(&mut found, &grown);
        Ok(found)
    }

    /// A group, as far as one broker knows it.
    pub(super) async fn group_at(&self, link: &Link, name: &Text<128>) -> Result<GroupDescription> {
        Ok(self.group_with_growths_at(link, name).await?.0)
    }

    /// Also returns the growths of its topics, by name.
    async fn group_with_growths_at(
        &self,
        link: &Link,
        name: &Text<128>,
    ) -> Result<(GroupDescription, BTreeMap<String, Growths>)> {
        let (mut found, mut grown) = (GroupDescription::empty(name), BTreeMap::new());
        let mut request = DescribeGroup {
            name: name.clone(),
            after: None,
        };
        loop {
            let limit = self.handle.core.options.client.request_timeout;
            let op = rpc::DESCRIBE_GROUP_WORK;
            let asking = self.ask_broker_with_fields(limit, link.broker, op, &request);
            let (GroupWork { group, work }, fields) = Box::pin(asking).await?;
            if let Some(status) = statuses(&fields)?.first() {
                found.paused = GroupPause::of(status);
                found.dead_letters = DeadLetterSummary::of(status);
            }

            let GrownTopics { topics } = fields.get().map_err(malformed)?.unwrap_or_default();
            grown.extend(
                topics
                    .into_iter()
                    .map(|topic| (topic.name.to_string(), topic.growths)),
            );
            found.created = time_of(group.created_us);
            found.settings = by_name(&group.settings);
            for (number, at) in group.partitions.iter().enumerate() {
                let work = work.get(number).and_then(Option::as_ref);
                let jobs = work.map(|work| JobCounts {
                    waiting: at
                        .lag
                        .saturating_sub(work.running)
                        .saturating_sub(work.delayed),
                    running: work.running,
                    delayed: work.delayed,
                });
                found.partitions.push(GroupPartition { jobs, ..at.into() });
            }

            let Some(last) = group.partitions.last().filter(|_| group.more) else {
                break;
            };
            let topic = last.topic.clone();
            let partition = last.partition;
            request.after = Some(PartitionCursor { topic, partition });
        }

        loop {
            let request = ListGroupMembers {
                name: request.name.clone(),
                after: found.members.last().map(|last| last.id),
            };
            let page = self
                .ask_link(link, rpc::LIST_MEMBER_PROCESSES, &request)
                .await?;
            found.members.extend(page.members.iter().map(member));
            if !page.more || page.members.is_empty() {
                return Ok((found, grown));
            }
        }
    }

    /// Deletes a consumer group with its positions. Its members stop with an error.
    ///
    /// If this future is dropped, the change may or may not be made.
    ///
    /// # Errors
    /// There is no such group, or this client is not authorized. If no answer comes within
    /// `client.request_timeout_ms`, the outcome of the error is `Unknown`.
    pub async fn delete_group(&self, name: &str) -> Result<()> {
        self.request_group_deletion(name, false).await
    }

    /// The dry run of [`Self::delete_group`].
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// The deletion would be refused.
    #[doc(hidden)]
    pub async fn check_group_deletion(&self, name: &str) -> Result<()> {
        self.request_group_deletion(name, true).await
    }

    async fn request_group_deletion(&self, name: &str, dry_run: bool) -> Result<()> {
        let request = ChangeGroup {
            kind: GroupChangeKind::DELETE,
            name: group_name(name)?,
            topic: Text::default(),
            start: StartPosition { kind: 0, value: 0 },
            dry_run,
        };
        if dry_run {
            let link = self.handle.core.pool.any_in_time().await?;
            return self
                .ask_link(&link, rpc::CHANGE_GROUP, &request)
                .await
                .map(drop);
        }
        let lost_answer = LostAnswer {
            maybe_done: format!("the group {name} may have been deleted"),
            check_with: "quorate group list".to_owned(),
        };
        let changed = self.change(rpc::CHANGE_GROUP, &request, Repeat::Forbidden, &lost_answer);
        let _changed: GroupChanged = changed.await?;
        Ok(())
    }

    /// Asks one broker, without repeating the request.
    pub(super) async fn ask_link<Question: Body, Answer: Body>(
        &self,
        link: &Link,
        op: Rpc<Question, Answer>,
        request: &Question,
    ) -> Result<Answer> {
        let limit = self.handle.core.options.client.request_timeout;
        self.handle.core.request(link, op, request, limit).await
    }

    /// Asks every broker that can be reached.
    pub(super) async fn ask_all<Question: Body, Answer: Body>(
        &self,
        op: Rpc<Question, Answer>,
        request: &Question,
    ) -> Result<Vec<Answer>> {
        let mut answers = Vec::new();
        for broker in self.reachable().await? {
            answers.push(self.ask_link(&broker, op, request).await?);
        }
        Ok(answers)
    }

    /// A connection to every broker that can be reached. One that is down leads no partition.
    async fn reachable(&self) -> Result<Vec<Arc<Link>>> {
        let core = &self.handle.core;
        core.refresh_brokers().await?;
        let mut links = Vec::new();
        let mut failed = None;
        for broker in core.pool.brokers() {
            match core.pool.connection_to(broker.id).await {
                Ok(link) => links.push(link),
                Err(error) => failed = Some(error),
            }
        }
        match failed {
            Some(error) if links.is_empty() => Err(error),
            _ => Ok(links),
        }
    }
}

/// Empty if they did not fit the reply.
fn statuses(fields: &TaggedFields) -> Result<Vec<GroupStatus>> {
    let statuses: GroupStatuses = fields.get().map_err(malformed)?.unwrap_or_default();
    Ok(statuses.groups.into_vec())
}

fn member((member, process): &(quorate_protocol::GroupMember, MemberProcess)) -> GroupMember {
    GroupMember {
        id: member.id,
        client: member.client.to_string(),
        topics: member.topics.iter().map(Text::to_string).collect(),
        connected: member.connected,
        name: non_empty(&process.name),
        client_id: non_empty(&process.client_id),
        address: non_empty(&process.address),
    }
}

pub(super) fn non_empty<const N: usize>(text: &Text<N>) -> Option<String> {
    (!text.is_empty()).then(|| text.to_string())
}

impl GroupDescription {
    fn empty(name: &Text<128>) -> Self {
        Self {
            name: name.to_string(),
            created: SystemTime::UNIX_EPOCH,
            settings: BTreeMap::new(),
            members: Vec::new(),
            partitions: Vec::new(),
            unknown_topics: Vec::new(),
            paused: None,
            dead_letters: None,
        }
    }
}

impl From<&quorate_protocol::GroupPartition> for GroupPartition {
    fn from(at: &quorate_protocol::GroupPartition) -> Self {
        Self {
            topic: at.topic.as_str().to_owned(),
            partition: at.partition,
            committed: at.next,
            tail: at.high_watermark,
            lag: at.lag,
            lag_time: Duration::from_millis(at.lag_ms),
            member: at.member,
            generation: at.generation,
            aside: at.aside,
            jobs: None,
            waits_for: Vec::new(),
        }
    }
}
