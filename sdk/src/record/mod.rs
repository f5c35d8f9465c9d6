//! Receipts of published messages, and records of subscriptions and pages.

pub(crate) mod batch_filter;
pub(crate) mod expiry;
pub(crate) mod level;
pub(crate) mod redriven;

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use quorate_protocol::{
    EXPIRES_HEADER, HybridTime, MessageId, Offset, PartitionId, Start as WireStart, StartPosition,
    Term, TopicId,
};

use crate::position::Start;
use crate::record::batch_filter::SkippedBatches;
use crate::record::level::AckLevel;

/// Where a published message is stored, and what the acknowledgement promises.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// The offset. None for level `none`, and for duplicates whose offset the topic has forgotten.
    pub offset: Option<Offset>,
    /// The term of the leader that appended it.
    pub term: Option<Term>,
    /// When the leader appended it.
    pub timestamp: Option<SystemTime>,
    /// What the acknowledgement promises.
    pub level: AckLevel,
    /// Whether the topic had the message already. The receipt describes the first copy then.
    pub duplicate: bool,
}

/// One record of a topic.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Record {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// The position in the partition.
    pub offset: Offset,
    /// The term of the leader that appended it.
    pub term: Term,
    /// When the leader appended it. Never decreases with the offset.
    pub timestamp: SystemTime,
    /// The append time with its logical counter (hybrid logical clock), which orders records across
    /// partitions.
    pub hlc: HybridTime,
    /// The time that the producer set, or its clock at the time of sending.
    pub producer_timestamp: SystemTime,
    /// The message id, if it was published with one.
    pub id: Option<MessageId>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value. None if it was published without one.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Headers,
    /// The name of the broker that sent it.
    pub broker: Arc<str>,
    /// In a subscription ordered by time: whether a later record of another partition was already
    /// returned.
    pub late: bool,
    /// The principal that has published it, such as `client/press-7`, as the leader has verified
    /// it. None unless the topic had the setting `store_publisher` then.
    pub publisher: Option<Arc<str>>,
    /// In a subscription: it has an expiry, from which on it deletes its key.
    #[doc(hidden)]
    pub tombstone_at_expiry: bool,
}

impl Record {
    /// A record for the unit test of a handler, at offset 0 of partition 0. Assign to its fields to
    /// change the rest.
    ///
    /// ```
    /// let mut order = quorate::Record::new("orders", "3 apples").with_header("origin", "till-7");
    /// order.key = Some("customer-1".into());
    /// assert_eq!(order.text(), Some("3 apples"));
    /// assert_eq!(order.headers.get("origin"), Some(b"till-7".as_slice()));
    /// ```
    #[must_use]
    pub fn new(topic: &str, value: impl Into<Bytes>) -> Self {
        Self {
            topic: Arc::from(topic),
            partition: PartitionId::new(0),
            offset: Offset::ZERO,
            term: Term::new(1),
            timestamp: SystemTime::UNIX_EPOCH,
            hlc: HybridTime::ZERO,
            producer_timestamp: SystemTime::UNIX_EPOCH,
            id: None,
            key: None,
            value: Some(value.into()),
            headers: Headers::default(),
            broker: Arc::from(""),
            late: false,
            publisher: None,
            tombstone_at_expiry: false,
        }
    }

    /// Adds a header to a record from [`Record::new`].
    #[must_use]
    pub fn with_header(mut self, name: &str, value: impl Into<Bytes>) -> Self {
        self.headers
            .entries
            .push((name.to_owned(), Some(value.into())));
        self
    }

    /// The value. Empty if there is none.
    #[must_use]
    pub fn value_bytes(&self) -> &[u8] {
        self.value.as_deref().unwrap_or_default()
    }

    /// The value as text, if it is valid UTF-8.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(self.value_bytes()).ok()
    }

    /// The id of result `number` that `author` makes from this record. It is the same whenever and
    /// wherever the record is delivered. No other record or author has it, even if the topic is
    /// deleted and recreated. A redriven dead letter has the ids of its original.
    ///
    /// `author` names the service, and must not change between deliveries. Members of a group use
    /// [`GroupRecord::result_id`](crate::GroupRecord::result_id), whose author is the group.
    #[must_use]
    pub fn derived_id_for(&self, author: &str, number: u32) -> MessageId {
        // The author is last, because it alone may contain a line break.
        MessageId::hash(format!("{}\n{number}\n{author}", self.identity()))
    }

    /// Like [`Record::derived_id_for`], without an author: all readers of the record get the same
    /// id. If two services publish to one topic with it, the messages of one are dropped as
    /// duplicates of the other's.
    #[must_use]
    pub fn derived_id(&self, number: u32) -> MessageId {
        MessageId::hash(format!("{}\n{number}", self.identity()))
    }

    /// The text from which derived ids are made.
    #[doc(hidden)]
    #[must_use]
    pub fn identity(&self) -> String {
        if let Some(original) = self.original_identity() {
            return original;
        }

        let Self {
            topic,
            partition,
            offset,
            // Distinguishes topics of the same name.
            hlc,
            ..
        } = self;
        format!("{topic}\n{partition}\n{offset}\n{hlc}")
    }
}

impl Record {
    /// Whether its time set by [`Message::expires_at`](crate::Message::expires_at) has passed.
    pub(crate) fn is_expired(&self, now_micros: u64) -> bool {
        self.expires_micros().is_some_and(|time| time <= now_micros)
    }

    /// When it expires, as a Unix time.
    #[doc(hidden)]
    #[must_use]
    pub fn expires_micros(&self) -> Option<u64> {
        let time = self.headers.get(EXPIRES_HEADER)?;
        std::str::from_utf8(time).ok()?.parse().ok()
    }

    /// A copy that does not keep the memory of the other records of its batch.
    #[doc(hidden)]
    #[must_use]
    pub fn detached(&self) -> Self {
        let copy = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
        let headers = self
            .headers
            .entries
            .iter()
            .map(|(name, value)| (name.clone(), value.as_ref().map(copy)));
        Self {
            key: self.key.as_ref().map(copy),
            value: self.value.as_ref().map(copy),
            headers: Headers::new(headers.collect()),
            ..self.clone()
        }
    }
}

/// A record's headers, in the order they were added.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Headers {
    entries: Vec<(String, Option<Bytes>)>,
}

impl Headers {
    pub(crate) fn new(entries: Vec<(String, Option<Bytes>)>) -> Self {
        Self { entries }
    }

    /// The value of the first header with this name. Empty if that header has no value.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        let found = self.entries.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_deref().unwrap_or_default())
    }

    /// The names and values, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Option<&Bytes>)> {
        self.entries
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_ref()))
    }

    /// The number of headers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no headers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

/// Records that are missing in a subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// The first missing offset.
    pub from: Offset,
    /// The offset at which the subscription continues.
    pub to: Offset,
    /// The reason.
    pub reason: GapReason,
}

/// Why records are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum GapReason {
    /// Retention removed them. In a compacted topic, tombstones have expired, among these records
    /// or later ones.
    Retention,
    /// This subscription fell behind, and it was opened with `WhenSlow::SkipToLatest`.
    Slow,
    /// The cluster lost them.
    DataLoss,
    /// The broker gave no reason.
    Unexplained,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match self.reason {
            GapReason::Retention => "retention removed them",
            GapReason::Slow => "this subscriber was too slow and skipped them",
            GapReason::DataLoss => "the cluster lost them",
            GapReason::Unexplained => "the broker gave no reason",
        };
        let topic = &self.topic;
        let partition = self.partition;
        let (from, to) = (self.from, self.to);
        write!(
            f,
            "{topic}/{partition}: records {from}..{to} are missing: {reason}"
        )
    }
}

/// A page of a topic's history.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Page {
    /// The records, in the order of their partitions and offsets.
    pub records: Vec<Record>,
    /// Where the next page starts. None if this one reached the requested end.
    pub next: Option<Cursor>,
    /// The first uncommitted offset of the partition in which the page ends.
    pub tail: Offset,
    /// For the cursors of the HTTP gateway's search.
    #[doc(hidden)]
    pub topic_id: TopicId,
    /// For that search too.
    #[doc(hidden)]
    pub skipped: SkippedBatches,
}

impl Page {
    /// The place after the last record, if there is one.
    pub(crate) fn cursor_after_records(&self) -> Option<Cursor> {
        let last = self.records.last()?;
        let next = last.offset.next().get();
        Some(Cursor::new(Some(self.topic_id), last.partition.get(), next))
    }
}

/// Where the next page starts. Its text form can be stored. It belongs to one topic: a later topic
/// of the same name refuses it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    pub(crate) partition: PartitionId,
    pub(crate) offset: Offset,
    /// None for texts in the first version of the format.
    pub(crate) topic: Option<TopicId>,
    /// Where the read starts in the later partitions. None if it ends with this partition.
    pub(crate) onward: Option<Start>,
}

impl Cursor {
    /// A cursor at any offset, for the HTTP gateway's search.
    #[doc(hidden)]
    #[must_use]
    pub fn new(topic: Option<TopicId>, partition: u32, offset: u64) -> Self {
        Self {
            partition: PartitionId::new(partition),
            offset: Offset::new(offset),
            topic,
            onward: None,
        }
    }

    /// The first offset of the next page.
    #[doc(hidden)]
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.offset.get()
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partition = self.partition;
        let offset = self.offset;
        match (self.topic, self.onward) {
            (Some(topic), Some(onward)) => {
                // A cursor has no relative time, so the clock does not matter.
                let StartPosition { kind, value } = onward.to_wire(0);
                write!(f, "c3-{partition}-{offset}-{kind}-{value}-{topic}")
            }
            (Some(topic), None) => write!(f, "c2-{partition}-{offset}-{topic}"),
            (None, _) => write!(f, "c1-{partition}-{offset}"),
        }
    }
}

impl std::str::FromStr for Cursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            // The id of the topic comes last, because it has hyphens itself.
            let count = if text.starts_with("c3") { 6 } else { 4 };
            let fields: Vec<_> = text.splitn(count, '-').collect();
            let (partition, offset, topic, onward) = match *fields.as_slice() {
                ["c1", partition, offset] => (partition, offset, None, None),
                ["c2", partition, offset, topic] => (partition, offset, Some(topic), None),
                ["c3", partition, offset, kind, value, topic] => (
                    partition,
                    offset,
                    Some(topic),
                    Some(parse_onward(kind, value)?),
                ),
                _ => return None,
            };
            Some(Self {
                partition: PartitionId::new(partition.parse().ok()?),
                offset: Offset::new(offset.parse().ok()?),
                topic: topic.map(str::parse).transpose().ok()?,
                onward,
            })
        };
        parse().ok_or_else(|| format!("`{text}` is not a cursor; pass back `next` of a page"))
    }
}

fn parse_onward(kind: &str, value: &str) -> Option<Start> {
    let position = StartPosition {
        kind: kind.parse().ok()?,
        value: value.parse().ok()?,
    };
    match WireStart::try_from(position).ok()? {
        WireStart::Earliest => Some(Start::Earliest),
        WireStart::Latest => Some(Start::Latest),
        WireStart::Time(micros) => Some(Start::at_micros(micros)),
        WireStart::Last(count) => Some(Start::Last(count)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_survives_its_text() {
        let topic = Some(TopicId::new(7));
        let starts = [
            Start::Earliest,
            Start::Latest,
            Start::at_micros(5),
            Start::Last(2),
        ];
        let of_topics = starts.map(|start| (topic, Some(start)));
        for (topic, onward) in [(None, None), (topic, None)].into_iter().chain(of_topics) {
            let cursor = Cursor {
                onward,
                ..Cursor::new(topic, 3, u64::MAX)
            };
            assert_eq!(cursor.to_string().parse(), Ok(cursor));
        }
        for text in ["", "c1-3", "c2-3-4", "c1-3-x", "c2-3-4-5", "c3-3-4"] {
            assert!(text.parse::<Cursor>().is_err(), "{text}");
        }
    }

    impl Record {
        pub(crate) fn sample(offset: u64) -> Self {
            Self {
                offset: Offset::new(offset),
                value: None,
                ..Self::new("t", "")
            }
        }
    }

    #[test]
    fn id_derived_from_a_record_never_changes() {
        let record = Record {
            topic: Arc::from("orders"),
            partition: PartitionId::new(1),
            hlc: HybridTime::new(9000),
            ..Record::sample(42)
        };
        let id = record.derived_id(2).to_string();
        assert_eq!(id, "c3dde4b0-7d10-569c-91f4-f6c6ad04b621");
        let id = record.derived_id_for("billing", 2).to_string();
        assert_eq!(id, "b27cda9e-9df8-5430-9a13-321996267d27");
    }
}
