//! Sends changes of consumer groups to brokers, and redrives parked records.

use std::sync::Arc;

use futures_util::future::join_all;
use quorate_protocol::quantity::counted;
use quorate_protocol::{
    Body, BrokerId, ChangeGroup, ErrorCode, GroupChangeKind, GroupChanged, Outcome, Rpc,
    StartPosition, rpc,
};

use crate::admin::survey::Survey;
use crate::admin::{Admin, SendState};
use crate::error::{Error, Result};
use crate::group::group_name;

impl Admin {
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
    pub async fn count_parked(&self, name: &str, topic: Option<&str>) -> Result<u64> {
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
        let core = &self.handle.core;
        let limit = core.options.client.request_timeout;
        let silence = core.silence_timer();
        let mut asked = None;
        let mut sent = SendState::default();
        let exchange = self.exchange(
            op.spec,
            request.to_bytes(),
            Some(broker),
            &mut asked,
            &mut sent,
            &silence,
        );
        let answer = silence
            .within(&core.executor, limit, Box::pin(exchange))
            .await;
        let answer = answer.unwrap_or_else(|| {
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
