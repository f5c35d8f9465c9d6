//! Publishes a copy of each record that would be parked to the group's dead-letter topic.
//!
//! The record counts as done once the copy is stored. If the copy is not acknowledged, the record
//! is parked.

use std::sync::Arc;

use quorate_protocol::{ErrorCode, GroupSettings};

use crate::caller::CallerId;
use crate::error::Error;
use crate::group::assigned::Assigned;
use crate::group::dead_letter::{FailedDelivery, without_dead_letter};
use crate::group::owned::Delivered;
use crate::group::progress::Answer;

/// Where records go after their last attempt.
#[derive(Debug, Clone)]
pub(super) struct DeadLetter {
    topic: Arc<str>,
    /// 0 = only rejected records.
    attempts_max: u32,
}

impl DeadLetter {
    pub(super) fn of(settings: &GroupSettings) -> Option<Self> {
        (!settings.dead_letter.is_empty()).then(|| Self {
            topic: Arc::from(settings.dead_letter.as_str()),
            attempts_max: settings.retry_attempts_max,
        })
    }

    /// Why a record with this answer is published to the topic; `None` if it is not.
    fn reason(&self, delivered: &Delivered, answer: &Answer) -> Option<String> {
        let is_last = self.attempts_max > 0 && delivered.attempt >= self.attempts_max;
        let reason = match answer {
            Answer::Reject { reason } => reason,
            Answer::Retry { reason, .. } if is_last => reason,
            Answer::Retry { .. }
            | Answer::Done
            | Answer::Overdue
            | Answer::Early { .. }
            | Answer::Requeue { .. } => {
                return None;
            }
        };
        self.takes(delivered).then(|| reason.clone())
    }

    /// Whether the last attempt for a record has failed before this member got it.
    fn is_overdue(&self, delivered: &Delivered) -> bool {
        self.attempts_max > 0 && delivered.attempt > self.attempts_max && self.takes(delivered)
    }

    /// A group may consume its own dead-letter topic, by a pattern for example.
    fn takes(&self, delivered: &Delivered) -> bool {
        delivered.record.topic != self.topic
    }
}

impl Assigned {
    /// The dead-letter topic, only if it `may_matter`, so that most records avoid this lock.
    fn dead_letter(&self, may_matter: bool) -> Option<DeadLetter> {
        may_matter.then(|| self.dead_letter.lock().clone())?
    }

    /// Applies the application's answer for a record. Returns false if it has no effect.
    pub(crate) fn take_answer(self: &Arc<Self>, delivered: Delivered, answer: Answer) -> bool {
        let dead_letter = self.dead_letter(!matches!(answer, Answer::Done));
        let dead = dead_letter.and_then(|dead_letter| {
            let reason = dead_letter.reason(&delivered, &answer)?;
            Some((dead_letter.topic, reason))
        });
        let Some((topic, reason)) = dead else {
            return self.answer(&delivered, answer, true);
        };
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        state.lost.note_caller(CallerId::current());
        state.note_outcome(&delivered, &answer, now);
        drop(state);
        self.publish_dead_letter(delivered, topic, reason)
    }

    /// Dead-letters a record whose last attempt failed before this member received it. Returns any
    /// other record.
    pub(super) fn keep_from_program(
        self: &Arc<Self>,
        mut delivered: Delivered,
    ) -> Option<Delivered> {
        let dead_letter = self.dead_letter(delivered.attempt > 1);
        let Some(dead_letter) = dead_letter.filter(|topic| topic.is_overdue(&delivered)) else {
            return Some(delivered);
        };
        delivered.attempt -= 1;
        let reason = "the last attempt had no answer, or its member ended".to_owned();
        self.publish_dead_letter(delivered, dead_letter.topic, reason);
        None
    }

    /// Publishes a dead letter in the background, on the client's runtime. The record stays in
    /// flight until then. Returns false if it was no longer in flight.
    fn publish_dead_letter(
        self: &Arc<Self>,
        delivered: Delivered,
        topic: Arc<str>,
        reason: String,
    ) -> bool {
        let generation = {
            let mut state = self.state.lock();
            // In partition order each owner has another generation, and must not duplicate the
            // previous owner's dead letter.
            let is_queue = state.is_work_queue();
            let Some(owned) = state.holding(&delivered) else {
                return false;
            };
            owned.progress.begin_dead_letter(delivered.record.offset);
            if is_queue {
                owned.progress.generation
            } else {
                Default::default()
            }
        };
        let assigned = Arc::clone(self);
        let handle = self.handle.upgrade();
        self.core.spawn(async move {
            let failed = FailedDelivery {
                group: &assigned.name,
                record: &delivered.record,
                topic_id: delivered.partition.0,
                generation,
                attempts: delivered.attempt,
                reason: &reason,
            };
            let is_withheld = assigned.inherited.lock().withholds_dead_letters;
            let published = match handle {
                _ if is_withheld => {
                    let message = "it was set by an identity that may not read this record";
                    Err(Error::new(ErrorCode::AUTHORIZATION_FAILED, message))
                }
                Some(handle) => failed.publish(&handle, &topic).await,
                None => Err(Error::closed("client")),
            };
            let answer = published.map_or_else(
                |error| Answer::Reject {
                    reason: without_dead_letter(
                        &assigned.core,
                        &assigned.name,
                        &topic,
                        &reason,
                        error,
                    ),
                },
                |()| Answer::Done,
            );
            assigned.answer(&delivered, answer, false);
        });
        true
    }
}
