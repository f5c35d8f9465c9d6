//! The dead-letter topic of a group: it gets a copy of each record that the group would set aside.
//!
//! The record is done once the copy is stored. Without a receipt, it is set aside.

use std::sync::Arc;

use quorate_protocol::GroupSettings;
use quorate_protocol::MessageId;

use crate::error::Error;
use crate::error::Result;
use crate::group::assigned::Assigned;
use crate::group::owned::Delivered;
use crate::group::progress::Answer;
use crate::level::AckLevel;
use crate::message::Message;
use crate::producer::Publish;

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
            Answer::Retry { .. } | Answer::Done | Answer::Overdue | Answer::Early { .. } => {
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

/// The copy of a record. Its id is made from the record's place, so that a repeated copy is a duplicate.
fn copy(group: &str, delivered: &Delivered, reason: &str) -> Message {
    let record = &delivered.record;
    let (topic, partition) = delivered.partition;
    let place = format!("{group}\n{topic}\n{partition}\n{}", record.offset);
    let mut message = Message {
        value: record.value.clone(),
        key: record.key.clone(),
        ..Message::default()
    };
    for (name, value) in record.headers.iter() {
        message = match value {
            Some(value) => message.header(name, value.clone()),
            None => message.header_without_value(name),
        };
    }
    let from = format!("{}/{partition}@{}", record.topic, record.offset);
    message
        .id(MessageId::hash(place))
        .header("quorate-from", from)
        .header("quorate-group", group.to_owned())
        .header("quorate-attempts", delivered.attempt.to_string())
        .header("quorate-why", reason.to_owned())
}

impl Assigned {
    /// The dead-letter topic, if it `may_matter`: most records do without this lock.
    fn dead_letter(&self, may_matter: bool) -> Option<DeadLetter> {
        may_matter.then(|| self.dead_letter.lock().clone())?
    }

    /// Takes the program's answer for a record.
    pub(crate) fn take_answer(self: &Arc<Self>, delivered: Delivered, answer: Answer) {
        let dead_letter = self.dead_letter(!matches!(answer, Answer::Done));
        let dead = dead_letter.and_then(|dead_letter| {
            let reason = dead_letter.reason(&delivered, &answer)?;
            Some((dead_letter.topic, reason))
        });
        match dead {
            Some((topic, reason)) => self.publish_dead_letter(delivered, &topic, reason),
            None => self.answer(&delivered, answer),
        }
    }

    /// Publishes a record whose last attempt has failed before this member got it. Otherwise gives it back.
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
        self.publish_dead_letter(delivered, &dead_letter.topic, reason);
        None
    }

    /// Publishes a record in the background. Until then, the program counts as having it.
    fn publish_dead_letter(
        self: &Arc<Self>,
        delivered: Delivered,
        topic: &Arc<str>,
        reason: String,
    ) {
        let (assigned, topic) = (Arc::clone(self), Arc::clone(topic));
        self.core.tracker.spawn(async move {
            // Another member has the record now, and publishes it if necessary.
            if !assigned.owns(&delivered) {
                return;
            }
            let copy = copy(&assigned.name, &delivered, &reason);
            let answer = match assigned.publish(&topic, copy).await {
                Ok(()) => Answer::Done,
                Err(error) => {
                    let (group, offset) = (&assigned.name, delivered.record.offset);
                    tracing::warn!(group, %topic, %offset, %error, "record set aside without a copy in the dead-letter topic");
                    let reason = format!("{reason}; no copy in {topic}: {error}");
                    Answer::Reject { reason }
                }
            };
            assigned.answer(&delivered, answer);
        });
    }

    async fn publish(&self, topic: &str, message: Message) -> Result<()> {
        let handle = self.handle.upgrade();
        let handle = handle.ok_or_else(|| Error::closed("client"))?;
        let publish = Publish::new(&handle, topic, message).ack(AckLevel::Quorum);
        publish.await?;
        Ok(())
    }
}
