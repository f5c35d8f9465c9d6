//! Resets and replays consumer groups.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::future::join_all;
use quorate_protocol::quantity::counted;
use quorate_protocol::{ErrorCode, MoveCounts, MoveGroup, Offset, Outcome, PartitionId, Text, rpc};

use crate::admin::Admin;
use crate::admin::group_changes::partly;
use crate::admin::parked::leader;
use crate::admin::survey::Survey;
use crate::connection::Link;
use crate::error::{Error, Result};
use crate::group::group_name;
use crate::position::Start;
use crate::runtime::any_executor::on_any_executor;

/// A position that [`Admin::reset_group`] or [`Admin::replay_group`] has moved.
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
    /// What becomes of the records. Always `Some`.
    pub counts: Option<ResetCounts>,
}

/// The stored records whose state a reset or a replay changes. None is counted twice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResetCounts {
    /// Done or parked records that are delivered again.
    pub repeated: u64,
    /// Waiting, running or retrying records that count as done.
    pub skipped: u64,
    /// Parked records that count as done.
    pub forgotten_parked: u64,
    /// Records before their delivery time that count as done.
    pub forgotten_delayed: u64,
    /// Whether `skipped` has records whose delivery times the broker could not read within 1 s.
    pub skipped_may_be_delayed: bool,
    /// Whether the numbers may include records that expire, or that compaction has removed.
    pub upper_bounds: bool,
}

impl MovedPosition {
    fn new(at: quorate_protocol::MovedPosition, counts: MoveCounts) -> Self {
        Self {
            topic: at.topic.into_string(),
            partition: at.partition,
            from: at.from,
            to: at.to,
            counts: Some(ResetCounts {
                repeated: counts.repeated,
                skipped: counts.skipped,
                forgotten_parked: counts.forgotten_parked,
                forgotten_delayed: counts.forgotten_delayed,
                skipped_may_be_delayed: counts.skipped_may_be_delayed,
                upper_bounds: counts.upper_bounds,
            }),
        }
    }
}

impl Admin {
    /// Moves a consumer group to another position. All earlier records count as done, also parked
    /// and delayed ones, and all later ones are delivered. Members that are connected continue
    /// there at once. Await the returned builder.
    pub fn reset_group(&self, name: &str, to: Start) -> ResetGroup {
        ResetGroup {
            admin: self.clone(),
            name: name.to_owned(),
            topic: String::new(),
            partition: None,
            start: to,
            is_replay: false,
            dry_run: false,
        }
    }

    /// Delivers the records from a position on again. Unlike a reset, it gives up nothing: earlier
    /// records stay waiting, delayed or parked. Await the returned builder.
    pub fn replay_group(&self, name: &str, from: Start) -> ResetGroup {
        ResetGroup {
            is_replay: true,
            ..self.reset_group(name, from)
        }
    }
}

/// Moves the positions of a consumer group when awaited.
///
/// Returns the positions that were moved. Fails if there is no such group or topic, if the start is
/// not in the log of some partition, or if a partition that the group may have consumed has no
/// leader within 3 s. In the last case the error says how many positions were moved, and the
/// request can be repeated.
///
/// If this future is dropped, the change may or may not be made.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct ResetGroup {
    admin: Admin,
    name: String,
    topic: String,
    partition: Option<PartitionId>,
    start: Start,
    is_replay: bool,
    dry_run: bool,
}

impl ResetGroup {
    /// Only this topic. Default: all that the group has consumed.
    pub fn topic(mut self, topic: &str) -> Self {
        topic.clone_into(&mut self.topic);
        self
    }

    /// Only this partition of [`Self::topic`].
    pub fn partition(mut self, partition: u32) -> Self {
        self.partition = Some(PartitionId::new(partition));
        self
    }

    /// Only returns what would be moved.
    pub fn dry_run(mut self) -> Self {
        self.dry_run = true;
        self
    }

    async fn run(self) -> Result<Vec<MovedPosition>> {
        let admin = &self.admin;
        let topic = Some(self.topic.as_str()).filter(|topic| !topic.is_empty());
        if self.partition.is_some() && topic.is_none() {
            return Err(Error::invalid(
                "a partition needs a topic: name both, or neither",
            ));
        }
        let scope = admin
            .survey_of(group_name(&self.name)?, topic, true)
            .await?;
        admin.handle.core.await_start(self.start).await?;
        let start = self.start.to_wire(admin.handle.core.cluster_clock.micros());
        let survey = admin.survey(&scope).await?;
        let links = self.brokers(&survey)?;
        // The positions of one topic always fit an answer.
        let topics: Vec<&String> = survey.concerned().map(|(topic, _)| topic).collect();
        let request = |topic: &str, dry_run| MoveGroup {
            name: scope.name.clone(),
            topic: Text::clipped(topic),
            partition: self.partition,
            start,
            dry_run,
        };

        // Only an offset can be in the log of one partition, and beyond that of another.
        if matches!(self.start, Start::Offset(_)) && !self.dry_run {
            for topic in &topics {
                let answers = self.move_at_all(links, &request(topic, true)).await;
                let mut errors = answers.into_iter().filter_map(Result::err);
                if let Some(error) =
                    errors.find(|error| error.code() == ErrorCode::OFFSET_OUT_OF_RANGE)
                {
                    return Err(error.with_outcome(Outcome::NotApplied));
                }
            }
        }

        let mut grown = Vec::new();
        if !self.dry_run {
            grown = admin.grown_topics().await?;
        }

        let mut moved = BTreeMap::new();
        let mut failure = None;
        for topic in topics {
            if grown.iter().any(|one| one.name.as_str() == topic) {
                // This keeps each partition behind its boundary until its parents have moved too. The
                // move itself meets and reports the same errors.
                self.move_at_all(links, &request(topic, true)).await;
            }
            let answers = self.move_at_all(links, &request(topic, self.dry_run)).await;
            failure = answers
                .iter()
                .find_map(|answer| answer.as_ref().err())
                .cloned();
            for at in answers.into_iter().flatten().flatten() {
                moved.insert((topic.as_str(), at.partition), at);
            }
            if failure.is_some() {
                break;
            }
        }
        let missing = || match self.partition {
            Some(_) if !moved.is_empty() => None,
            Some(only) => survey.missing_with(|_, at| at == only),
            None => survey.missing_with(|topic, at| !moved.contains_key(&(topic, at))),
        };
        // A broker that fails does not report what it has moved before.
        let bound = if failure.is_some() { "at least " } else { "" };
        match failure.or_else(missing) {
            Some(error) if self.dry_run => Err(error.with_outcome(Outcome::NotApplied)),
            Some(error) if moved.is_empty() && !error.is_retryable() => Err(error),
            Some(error) => {
                let done = format!("{bound}{} moved", counted(moved.len(), "position"));
                Err(partly(error, !moved.is_empty(), &done))
            }
            None if moved.is_empty() => {
                let message = format!("the group {} has consumed no such topic", self.name);
                Err(Error::new(ErrorCode::UNKNOWN_TOPIC, message)
                    .with_help(format!("quorate group describe {}", self.name)))
            }
            None => Ok(moved.into_values().collect()),
        }
    }

    /// The brokers to ask.
    fn brokers<'a>(&self, survey: &'a Survey) -> Result<&'a [Arc<Link>]> {
        Ok(match self.partition {
            Some(partition) => std::slice::from_ref(leader(survey, &self.topic, partition)?),
            None => survey.links.as_slice(),
        })
    }

    async fn move_at_all(
        &self,
        links: &[Arc<Link>],
        request: &MoveGroup,
    ) -> Vec<Result<Vec<MovedPosition>>> {
        let mut asking = Vec::new();
        for link in links {
            asking.push(self.move_at(link, request));
        }
        join_all(asking).await
    }

    async fn move_at(&self, link: &Link, request: &MoveGroup) -> Result<Vec<MovedPosition>> {
        let op = if self.is_replay {
            rpc::REPLAY_GROUP
        } else {
            rpc::RESET_GROUP
        };
        let moved = self.admin.change_at(link.broker, op, request).await?;
        let positions = moved.positions.into_iter();
        Ok(positions
            .map(|(at, counts)| MovedPosition::new(at, counts))
            .collect())
    }
}

impl IntoFuture for ResetGroup {
    type Output = Result<Vec<MovedPosition>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.run()))
    }
}
