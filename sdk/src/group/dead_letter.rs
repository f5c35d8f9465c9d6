//! The dead letter of a record: its copy, with headers that say where it comes from and why it has
//! failed.

use std::str::FromStr;
use std::sync::Arc;

use quorate_protocol::internal::{abridged, micros_of};
use quorate_protocol::{
    DEAD_LETTER_HEADERS, DELIVER_AT_HEADER, EXPIRES_HEADER, ErrorCode, Generation, MessageId,
    ORIGINAL_PUBLISHER_HEADER, Text, TopicId,
};

use crate::client_handle::ClientHandle;
use crate::core::Core;
use crate::error::{Error, Result};
use crate::event::Event;
use crate::message::Message;
use crate::producer::Publish;
use crate::record::Record;
use crate::record::level::AckLevel;
use crate::record::redriven::{ORIGINAL_HEADER, REDRIVE_HEADER};

/// The longest `quorate-why`, in bytes.
const REASON_BYTES_MAX: usize = 4_096;
/// The longest `quorate-why` of a record that leaves no room for `REASON_BYTES_MAX` in a message.
const SHORT_REASON_BYTES: usize = 32;
/// The brokers store 200 bytes of a parked record's reason, which have to include the note about
/// the missing copy.
const PARKED_REASON_BYTES: usize = 64;

/// The reason of a failure, as the brokers store it.
pub(super) fn stored_reason<const BYTES: usize>(reason: &str) -> Text<BYTES> {
    Text::clipped(&abridged(reason, BYTES))
}

/// The key, value, producer's timestamp and headers of a record, without its expiry, its delay and
/// the headers of a dead letter.
pub(crate) fn copy(record: &Record) -> Message {
    let mut message = Message {
        value: record.value.clone(),
        key: record.key.clone(),
        timestamp_us: Some(micros_of(record.producer_timestamp)),
        ..Message::default()
    };
    let is_kept = |name: &str| {
        !DEAD_LETTER_HEADERS.contains(&name)
            && ![
                EXPIRES_HEADER,
                DELIVER_AT_HEADER,
                ORIGINAL_HEADER,
                ORIGINAL_PUBLISHER_HEADER,
                REDRIVE_HEADER,
            ]
            .contains(&name)
    };

    for (name, value) in record.headers.iter().filter(|(name, _)| is_kept(name)) {
        message = match value {
            Some(value) => message.header(name, value.clone()),
            None => message.header_without_value(name),
        };
    }
    message
}

/// Where a record comes from, if it is a dead letter of this group.
pub(crate) fn origin<Address: FromStr>(record: &Record, group: &str) -> Option<Address> {
    let [from, of_group, ..] = DEAD_LETTER_HEADERS.map(|name| record.headers.get(name));
    let from = from.filter(|_| of_group == Some(group.as_bytes()))?;
    std::str::from_utf8(from).ok()?.parse().ok()
}

/// A record that has failed for the last time.
pub(super) struct FailedDelivery<'a> {
    pub(super) group: &'a str,
    pub(super) record: &'a Record,
    pub(super) topic_id: TopicId,
    /// In a work queue, where it counts resets: a record that fails again after a reset gets a new
    /// dead letter.
    pub(super) generation: Generation,
    pub(super) attempts: u32,
    pub(super) reason: &'a str,
}

impl FailedDelivery<'_> {
    /// The copy. Its id is made from the record's place, so that a
    /// repeated copy is a duplicate.
    fn message(&self, reason_bytes: usize) -> Message {
        let Record {
            topic,
            partition,
            offset,
            ..
        } = self.record;
        let mut place = format!("{}\n{}\n{partition}\n{offset}", self.group, self.topic_id);
        if self.generation != Generation::default() {
            place = format!("{place}\n{}", self.generation.get());
        }

        let mut message = copy(self.record);
        if let Some(publisher) = &self.record.publisher {
            message = message.header_from(ORIGINAL_PUBLISHER_HEADER, publisher.as_bytes());
        }
        let values = [
            format!("{topic}/{partition}@{offset}"),
            self.group.to_owned(),
            self.attempts.to_string(),
            abridged(self.reason, reason_bytes),
        ];
        let headers = DEAD_LETTER_HEADERS.into_iter().zip(values);
        headers
            .fold(
                message.id(MessageId::hash(place)),
                |message, (name, value)| message.header(name, value),
            )
            .header(ORIGINAL_HEADER, self.record.original_header())
    }

    /// Publishes the dead letter, and waits until a majority has stored it.
    pub(super) async fn publish(&self, handle: &Arc<ClientHandle>, topic: &str) -> Result<()> {
        let publish = |reason_bytes| {
            Publish::new(handle.clone(), topic, self.message(reason_bytes)).ack(AckLevel::Quorum)
        };
        match publish(REASON_BYTES_MAX).await {
            Err(error)
                if error.code() == ErrorCode::BATCH_TOO_LARGE
                    && self.reason.len() > SHORT_REASON_BYTES =>
            {
                publish(SHORT_REASON_BYTES).await.map(drop)
            }
            published => published.map(drop),
        }
    }
}

/// Reports that a dead letter could not be published, and returns the reason with which the record
/// is parked instead.
pub(super) fn without_dead_letter(
    core: &Core,
    group: &str,
    topic: &str,
    reason: &str,
    error: Error,
) -> String {
    tracing::warn!(group, topic, %error, "record parked without a copy in the dead-letter topic");
    let reason = abridged(reason, PARKED_REASON_BYTES);
    let reason =
        Text::<200>::clipped(&format!("{reason}; no copy in {topic}: {error}")).into_string();
    core.events.publish(Event::DeadLetterFailed {
        group: group.into(),
        topic: topic.into(),
        error,
    });
    reason
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_reason_keeps_the_last_line_of_a_traceback() {
        let traceback = format!("Traceback{}\nKeyError: 'size'", "\n  a frame".repeat(50));

        let stored = stored_reason::<200>(&traceback).into_string();

        assert!(stored.starts_with("Traceback") && stored.ends_with("KeyError: 'size'"));
    }
}
