//! Resets consumer groups, and redrives their parked records.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::future::join_all;
use quorate_protocol::quantity::counted;
use quorate_protocol::{
    Body, BrokerId, ChangeGroup, ErrorCode, GroupChangeKind, GroupChanged, Offset, Outcome,
    PartitionId, Rpc, StartPosition, Text, rpc,
};

use crate::admin::survey::Survey;
use crate::admin::{Admin, SendState};
use crate::error::{Error, Result};
use crate::group::group_name;
use crate::position::Start;
use crate::timers::Timers;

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
    /// Moves a consumer group to another position. Members that are connected continue there at
    /// once. Await the returned builder.
    pub fn reset_group(&self, name: &str, to: Start) -> ResetGroup {
        ResetGroup {
            admin: self.clone(),
            name: name.to_owned(),
            topic: String::new(),
            to,
            dry_run: false,
        }
    }

    /// Redelivers the parked records of a consumer group, of one topic or of all. Returns their
    /// number.
    ///
    /// If this future is dropped, the change may or may not be made.
    ///
    /// # Errors
    /// There is no such group, no broker answers within `client.request_timeout_ms`, a partition
    /// has no leader, or this client is not authorized. Some records may be redelivered then: the
    /// call can be repeated.
    pub async fn redrive_group(&self, name: &str, topic: Option<&str>) -> Result<u64> {
        self.redrive(name, topic, false).await
    }

    /// Returns how many records a consumer group has parked, of one topic or of all.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// There is no such group, no broker answers within `client.request_timeout_ms`, a partition
    /// has no leader, or this client is not authorized.
    pub async fn count_aside(&self, name: &str, topic: Option<&str>) -> Result<u64> {
        self.redrive(name, topic, true).await
    }

    async fn redrive(&self, name: &str, topic: Option<&str>, dry_run: bool) -> Result<u64> {
        let scope = self.survey_of(group_name(name)?, topic, true).await?;
        let request = &ChangeGroup {
            kind: GroupChangeKind::REDRIVE,
            name: scope.name.clone(),
            topic: scope.topic.clone(),
            start: StartPosition { kind: 0, value: 0 },
            dry_run,
        };
        let sum =
            |answers: &[GroupChanged]| answers.iter().map(|answer| answer.redriven).sum::<u64>();
        if dry_run {
            let count = |survey: Arc<Survey>| async move {
                let (answers, failure) = self.change_everywhere(&survey, request).await;
                failure.map_or_else(|| Ok(sum(&answers)), Err)
            };
            return self.read_surveyed(&scope, count).await?.complete();
        }
        let survey = self.survey(&scope).await?;
        let (answers, failure) = self.change_everywhere(&survey, request).await;
        let records = sum(&answers);
        let bound = if failure.is_some() { "at least " } else { "" };
        let done = format!("{bound}{}", counted(records, "record"));
        let error = match failure {
            Some(failure) => Some(failure),
            None => self.missing_since(&scope, &survey).await,
        };
        error.map_or(Ok(records), |error| {
            Err(partly(
                error,
                records > 0,
                &format!("{done} delivered again"),
            ))
        })
    }

    /// Sends a change to all brokers of a survey. Returns their answers and the first failure.
    async fn change_everywhere(
        &self,
        survey: &Survey,
        request: &ChangeGroup,
    ) -> (Vec<GroupChanged>, Option<Error>) {
        let mut asking = Vec::new();
        for link in &survey.links {
            asking.push(self.change_at(link.broker, rpc::CHANGE_GROUP, request));
        }
        let answers = join_all(asking).await;
        let failure = answers
            .iter()
            .find_map(|answer| answer.as_ref().err())
            .cloned();
        (answers.into_iter().flatten().collect(), failure)
    }

    /// Sends a change of a group to one broker, without repeating it.
    pub(super) async fn change_at<Question: Body, Answer: Body>(
        &self,
        broker: BrokerId,
        op: Rpc<Question, Answer>,
        request: &Question,
    ) -> Result<Answer> {
        let limit = self.handle.core.options.client.request_timeout;
        let mut asked = None;
        let mut sent = SendState::default();
        let exchange = self.exchange(
            op.spec,
            request.to_bytes(),
            Some(broker),
            &mut asked,
            &mut sent,
        );
        let answer = self.handle.core.executor.timeout(limit, exchange).await;
        let answer = answer.unwrap_or_else(|_| {
            let message = format!("broker {broker} did not answer within {limit:?}");
            Err(Error::new(ErrorCode::TIMEOUT, message))
        });
        let (body, _) = answer.map_err(|error| {
            if sent.maybe_applied {
                error.with_outcome(Outcome::Unknown)
            } else {
                error
            }
        })?;
        Answer::from_bytes(&body).map_err(|error| Error::new(error.code(), error.to_string()))
    }
}

/// The error of a change that was not finished. `done` says how far it got; `changed`: whether
/// anything was changed.
pub(super) fn partly(error: Error, changed: bool, done: &str) -> Error {
    let error = error.at(format_args!("incomplete, with {done}"));
    if changed {
        error.with_outcome(Outcome::Unknown)
    } else {
        error
    }
}

/// Moves the positions of a consumer group when awaited.
///
/// Returns the positions that were moved. Fails if there is no such group or topic, if the start is
/// not in the log, or if a partition that the group may have consumed has no leader within 3 s. The
/// error says how many positions were moved; the request can be repeated.
///
/// If this future is dropped, the change may or may not be made.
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
    /// Only this topic. Default: all that the group has consumed.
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
        let admin = &self.admin;
        let topic = Some(self.topic.as_str()).filter(|topic| !topic.is_empty());
        let scope = admin
            .survey_of(group_name(&self.name)?, topic, true)
            .await?;
        let start = self.to.to_wire(admin.handle.core.clock.wall_micros());
        let survey = admin.survey(&scope).await?;
        let mut moved = BTreeMap::new();
        let mut failure = None;
        // The positions of one topic always fit an answer.
        let topics: Vec<&String> = survey.concerned().map(|(topic, _)| topic).collect();
        for topic in topics {
            let request = ChangeGroup {
                kind: GroupChangeKind::RESET,
                name: scope.name.clone(),
                topic: Text::clipped(topic),
                start,
                dry_run: self.dry_run,
            };
            let answers;
            (answers, failure) = admin.change_everywhere(&survey, &request).await;
            for at in answers.iter().flat_map(|answer| answer.positions.iter()) {
                let position = MovedPosition {
                    topic: topic.clone(),
                    partition: at.partition,
                    from: at.from,
                    to: at.to,
                };
                moved.insert((topic.as_str(), at.partition), position);
            }
            if failure.is_some() {
                break;
            }
        }
        let missing = || survey.missing_with(|topic, at| !moved.contains_key(&(topic, at)));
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
}

impl IntoFuture for ResetGroup {
    type Output = Result<Vec<MovedPosition>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.reset())
    }
}
