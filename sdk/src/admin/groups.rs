//! Lists, describes, resets and deletes consumer groups.
//!
//! Each broker answers for the partitions that it leads, so all of them are asked.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::future::IntoFuture;
use std::pin::Pin;
use std::time::Duration;
use std::time::SystemTime;

use quorate_protocol::Body;
use quorate_protocol::ChangeGroup;
use quorate_protocol::DescribeGroup;
use quorate_protocol::ErrorCode;
use quorate_protocol::Generation;
use quorate_protocol::GroupChangeKind;
use quorate_protocol::GroupChanged;
use quorate_protocol::GroupDescription as DescriptionBody;
use quorate_protocol::GroupList;
use quorate_protocol::ListGroups;
use quorate_protocol::MemberId;
use quorate_protocol::Offset;
use quorate_protocol::Op;
use quorate_protocol::PartitionCursor;
use quorate_protocol::PartitionId;
use quorate_protocol::StartPosition;
use quorate_protocol::Text;

use crate::admin::Admin;
use crate::admin::LostAnswer;
use crate::admin::Repeat;
use crate::admin::group_settings::by_name;
use crate::clock::time_of;
use crate::error::Error;
use crate::error::Result;
use crate::position::Start;

/// Groups in one answer of a broker.
const PAGE: usize = 1_024;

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
    /// How long ago the first of them was appended. Zero if there is none.
    pub lag_time: Duration,
    /// The member that owns the partition.
    pub member: Option<MemberId>,
    /// Increases with each new owner.
    pub generation: Generation,
    /// How many records were set aside.
    pub aside: u64,
}

/// A position that [`Admin::reset_group`] has moved.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MovedPosition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The first record that was not settled before.
    pub from: Offset,
    /// The first record that is not settled now.
    pub to: Offset,
}

impl Admin {
    /// Returns all consumer groups, ordered by name.
    ///
    /// If this future is dropped, the request ends.
    ///
    /// # Errors
    /// No broker answers within `client.request_timeout_ms`, or this client is not authorized.
    pub async fn groups(&self) -> Result<Vec<GroupSummary>> {
        let mut groups = BTreeMap::<String, GroupSummary>::new();
        let mut name = Text::default();
        loop {
            let question = ListGroups { name: name.clone() };
            let lists: Vec<GroupList> = self.ask_all(Op::LIST_GROUPS, &question).await?;
            for summary in lists.iter().flat_map(|list| list.groups.iter()) {
                let known = groups.entry(summary.name.as_str().to_owned());
                let known = known.or_insert_with_key(|name| GroupSummary {
                    name: name.clone(),
                    members: 0,
                    topics: Vec::new(),
                    lag: 0,
                });
                // Every member is connected with every broker.
                known.members = known.members.max(summary.members);
                known.lag = known.lag.saturating_add(summary.lag);
                let topics = summary.topics.iter().map(|topic| topic.as_str().to_owned());
                let topics: BTreeSet<_> = topics.chain(std::mem::take(&mut known.topics)).collect();
                known.topics = topics.into_iter().collect();
            }
            let full = lists.iter().filter(|list| list.groups.len() == PAGE);
            match full
                .filter_map(|list| list.groups.last())
                .map(|last| &last.name)
                .min()
            {
                Some(last) => name = last.clone(),
                None => return Ok(groups.into_values().collect()),
            }
        }
    }

    /// Returns the members and positions of a consumer group.
    ///
    /// If this future is dropped, the request ends.
    ///
    /// # Errors
    /// There is no such group, no broker answers within `client.request_timeout_ms`, or this client is not
    /// authorized.
    pub async fn group(&self, name: &str) -> Result<GroupDescription> {
        let core = &self.handle.core;
        let wire_name = group_name(name)?;
        let asking_for = |after| DescribeGroup {
            name: wire_name.clone(),
            after,
        };
        let mut described = GroupDescription {
            name: name.to_owned(),
            created: SystemTime::UNIX_EPOCH,
            settings: BTreeMap::new(),
            members: Vec::new(),
            partitions: Vec::new(),
        };
        let mut members = BTreeMap::new();
        let limit = core.options.client.request_timeout;
        for broker in self.reachable().await? {
            let mut after = None;
            loop {
                let question = asking_for(after);
                let answer = broker.request(Op::DESCRIBE_GROUP, &question, limit);
                let page: DescriptionBody = answer.await?;
                described.created = time_of(page.created_us);
                described.settings = by_name(&page.settings);
                for member in &page.members {
                    let known = members.entry(member.id).or_insert_with(|| GroupMember {
                        id: member.id,
                        client: member.client.as_str().to_owned(),
                        topics: member
                            .topics
                            .iter()
                            .map(|topic| topic.as_str().to_owned())
                            .collect(),
                        connected: false,
                    });
                    known.connected |= member.connected;
                }
                let last = page.partitions.last().cloned();
                described
                    .partitions
                    .extend(page.partitions.iter().map(GroupPartition::from));
                after = match last {
                    Some(last) if page.more => {
                        let (topic, partition) = (last.topic, last.partition);
                        Some(PartitionCursor { topic, partition })
                    }
                    _ => break,
                };
            }
        }
        described.members = members.into_values().collect();
        let place = |at: &GroupPartition| (at.topic.clone(), at.partition);
        described.partitions.sort_by_key(place);
        // A partition may have got another leader between two answers.
        described.partitions.dedup_by_key(|at| place(at));
        Ok(described)
    }

    /// Lets a consumer group continue at another position. Members that are connected continue there at once.
    /// Await the returned builder.
    pub fn reset_group(&self, name: &str, to: Start) -> ResetGroup {
        ResetGroup {
            admin: self.clone(),
            name: name.to_owned(),
            topic: String::new(),
            to,
            dry_run: false,
        }
    }

    /// Delivers the records again that a consumer group has set aside, of one topic or of all. Returns their
    /// number.
    ///
    /// If this future is dropped, the change may be made or not.
    ///
    /// # Errors
    /// There is no such group, no broker answers within `client.request_timeout_ms`, or this client is not
    /// authorized. Some records may be delivered again then: the call can be repeated.
    pub async fn redrive_group(&self, name: &str, topic: Option<&str>) -> Result<u64> {
        self.redrive(name, topic, false).await
    }

    /// Returns how many records a consumer group has set aside, of one topic or of all.
    ///
    /// If this future is dropped, the request ends.
    ///
    /// # Errors
    /// There is no such group, no broker answers within `client.request_timeout_ms`, or this client is not
    /// authorized.
    pub async fn count_aside(&self, name: &str, topic: Option<&str>) -> Result<u64> {
        self.redrive(name, topic, true).await
    }

    async fn redrive(&self, name: &str, topic: Option<&str>, dry_run: bool) -> Result<u64> {
        if let Some(topic) = topic {
            self.handle.core.topic_now(topic, false).await?;
        }
        let question = ChangeGroup {
            kind: GroupChangeKind::REDRIVE,
            name: group_name(name)?,
            topic: Text::clipped(topic.unwrap_or_default()),
            start: StartPosition { kind: 0, value: 0 },
            dry_run,
        };
        let answers: Vec<GroupChanged> = self.ask_all(Op::CHANGE_GROUP, &question).await?;
        Ok(answers.iter().map(|answer| answer.redriven).sum())
    }

    /// Deletes a consumer group with its positions. Its members end.
    ///
    /// If this future is dropped, the change may be made or not.
    ///
    /// # Errors
    /// There is no such group, or this client is not authorized. If no answer comes within
    /// `client.request_timeout_ms`, the outcome of the error is `Unknown`.
    pub async fn delete_group(&self, name: &str) -> Result<()> {
        let question = ChangeGroup {
            kind: GroupChangeKind::DELETE,
            name: group_name(name)?,
            topic: Text::default(),
            start: StartPosition { kind: 0, value: 0 },
            dry_run: false,
        };
        let lost_answer = LostAnswer {
            maybe_done: format!("the group {name} may have been deleted"),
            check_with: "quorate group list".to_owned(),
        };
        let changed = self.change(Op::CHANGE_GROUP, &question, Repeat::Forbidden, &lost_answer);
        let _changed: GroupChanged = changed.await?;
        Ok(())
    }

    /// Asks every broker that can be reached.
    pub(super) async fn ask_all<Answer: Body>(
        &self,
        op: Op,
        question: &impl Body,
    ) -> Result<Vec<Answer>> {
        let limit = self.handle.core.options.client.request_timeout;
        let mut answers = Vec::new();
        for broker in self.reachable().await? {
            answers.push(broker.request(op, question, limit).await?);
        }
        Ok(answers)
    }

    /// A connection with every broker that can be reached. One that is down leads no partition.
    async fn reachable(&self) -> Result<Vec<std::sync::Arc<crate::connection::Link>>> {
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

/// The name of a group on the wire. A longer one would name another group if it were cut.
pub(crate) fn group_name(name: &str) -> Result<Text<128>> {
    Text::try_from(name)
        .map_err(|error| Error::invalid(format!("name of a consumer group: {error}")))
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
        }
    }
}

/// Moves the positions of a consumer group when awaited.
///
/// Returns the positions that were moved. Fails if there is no such group or topic, or if the start is not in
/// the log. Some positions may have been moved then: the command can be repeated.
///
/// If this future is dropped, the change may be made or not.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct ResetGroup {
    admin: Admin,
    name: String,
    topic: String,
    to: Start,
    dry_run: bool,
}

impl ResetGroup {
    /// Only this topic. Without it: all that the group has consumed.
    pub fn topic(mut self, topic: &str) -> Self {
        topic.clone_into(&mut self.topic);
        self
    }

    /// Only returns what would be moved.
    pub fn dry_run(mut self) -> Self {
        self.dry_run = true;
        self
    }

    async fn reset(self) -> Result<Vec<MovedPosition>> {
        let core = &self.admin.handle.core;
        let question = ChangeGroup {
            kind: GroupChangeKind::RESET,
            name: group_name(&self.name)?,
            topic: Text::clipped(&self.topic),
            start: self.to.to_wire(core.clock.wall_micros()),
            dry_run: self.dry_run,
        };
        if !self.topic.is_empty() {
            core.topic_now(&self.topic, false).await?;
        }
        let answers: Vec<GroupChanged> = self.admin.ask_all(Op::CHANGE_GROUP, &question).await?;
        let moved = answers.iter().flat_map(|answer| answer.positions.iter());
        let moved = moved.map(|moved| MovedPosition {
            topic: moved.topic.as_str().to_owned(),
            partition: moved.partition,
            from: moved.from,
            to: moved.to,
        });
        let mut moved: Vec<MovedPosition> = moved.collect();
        if moved.is_empty() {
            let message = format!("the group {} has consumed no such topic", self.name);
            return Err(Error::new(ErrorCode::UNKNOWN_TOPIC, message)
                .with_help(format!("quorate group describe {}", self.name)));
        }
        moved.sort_by(|one, other| {
            (&one.topic, one.partition).cmp(&(&other.topic, other.partition))
        });
        Ok(moved)
    }
}

impl IntoFuture for ResetGroup {
    type Output = Result<Vec<MovedPosition>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.reset())
    }
}
