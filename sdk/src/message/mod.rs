//! Messages to publish.

#[cfg(feature = "json")]
mod json;
mod mistakes;
pub(crate) mod times;

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use quorate_protocol::{DELIVER_AT_HEADER, EXPIRES_HEADER, MessageId, Offset, PublishHeader};

use crate::record::Record;

/// A message to publish: a value, and optionally a key, headers, an id, a partition and a time.
///
/// ```
/// use quorate::Message;
/// let message = Message::new("3 apples").key("customer-1").header("origin", "till-7");
/// assert_eq!(message.value_bytes(), b"3 apples");
/// ```
#[derive(Debug, Clone, Default)]
pub struct Message {
    pub(crate) value: Option<Bytes>,
    pub(crate) key: Option<Bytes>,
    pub(crate) headers: Vec<(String, Option<Bytes>)>,
    pub(crate) id: Option<MessageId>,
    pub(crate) partition: Option<u32>,
    pub(crate) timestamp_us: Option<u64>,
    pub(crate) condition: Option<Condition>,
}

/// What must hold for a message to be stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    /// It gets this offset.
    End(Offset),
    /// The newest message of its key has this offset; `None`: there is none.
    Newest(Option<Offset>),
}

impl Condition {
    /// The header of a batch that demands this.
    pub(crate) fn demanded_in(self, header: PublishHeader) -> PublishHeader {
        match self {
            Self::End(offset) => PublishHeader {
                expect_offset: Some(offset),
                ..header
            },
            Self::Newest(newest) => PublishHeader {
                flags: PublishHeader::EXPECT_NEWEST,
                partitions: 0,
                expect_offset: Some(newest.unwrap_or(PublishHeader::NO_RECORD)),
                ..header
            },
        }
    }
}

/// The maximum number of bytes that a record takes besides its key, value and headers.
const RECORD_OVERHEAD_MAX: usize = 64;

impl Message {
    /// A message with this value.
    #[must_use]
    pub fn new(value: impl Into<Bytes>) -> Self {
        Self {
            value: Some(value.into()),
            ..Self::default()
        }
    }

    /// A message with a copy of this value, which may be borrowed for a short time.
    ///
    /// ```
    /// use quorate::Message;
    /// for line in "3 apples\n4 pears".lines() {
    ///     let (count, fruit) = line.split_once(' ').unwrap_or_default();
    ///     let message = Message::value_from(count).key_from(fruit);
    ///     assert_eq!(message.value_bytes().len(), 1);
    /// }
    /// ```
    #[must_use]
    pub fn value_from(value: impl AsRef<[u8]>) -> Self {
        Self::new(Bytes::copy_from_slice(value.as_ref()))
    }

    /// A message without a value. With a key, it is a tombstone, which marks the key as deleted.
    #[must_use]
    pub fn empty() -> Self {
        Self::default()
    }

    /// Sets the key. Messages with the same key go to the same partition, in order.
    #[must_use]
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Like [`Self::key`], with a copy of a borrowed key.
    #[must_use]
    pub fn key_from(self, key: impl AsRef<[u8]>) -> Self {
        self.key(Bytes::copy_from_slice(key.as_ref()))
    }

    /// Adds a header. Several headers may have the same name.
    ///
    /// Producers refuse `quorate-expires` and `quorate-deliver-at` unless they are Unix times in
    /// whole microseconds.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.headers.push((name.into(), Some(value.into())));
        self
    }

    /// Like [`Self::header`], with a copy of a borrowed value.
    #[must_use]
    pub fn header_from(self, name: impl Into<String>, value: impl AsRef<[u8]>) -> Self {
        self.header(name, Bytes::copy_from_slice(value.as_ref()))
    }

    /// Adds a header that has a name only.
    #[must_use]
    pub fn header_without_value(mut self, name: impl Into<String>) -> Self {
        self.headers.push((name.into(), None));
        self
    }

    /// Sets a header of the client. Readers take the first header of a name, so one that the
    /// application has copied from a record is removed.
    pub(crate) fn replace_header(mut self, name: &str, value: impl Into<Bytes>) -> Self {
        self.headers.retain(|(given, _)| given != name);
        self.header(name, value)
    }

    /// Sets an id that detects duplicates. If the topic has stored a message with the same id
    /// within its deduplication window, the new one is not stored, and its receipt has the offset
    /// of the first.
    ///
    /// Producers and spools refuse the id of an empty name, which a missing field would give to
    /// many messages.
    #[must_use]
    pub fn id(mut self, id: MessageId) -> Self {
        self.id = Some(id);
        self
    }

    /// Sets [`Record::derived_id`], which all readers of the record share: if two services publish
    /// to one topic with it, the messages of one are dropped as duplicates. New programs pass
    /// [`GroupRecord::result_id`](crate::GroupRecord::result_id) to [`Self::id`].
    #[must_use]
    pub fn derived(self, record: &Record, number: u32) -> Self {
        self.id(record.derived_id(number))
    }

    /// Sends the message to this partition, whatever its key is.
    #[must_use]
    pub fn partition(mut self, partition: u32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the producer's time, in microseconds since the Unix epoch. Without it, the time of
    /// sending is used.
    #[must_use]
    pub fn timestamp_us(mut self, micros: u64) -> Self {
        self.timestamp_us = Some(micros);
        self
    }

    /// Like [`Self::deliver_at`], for the time this long after a producer or a spool accepts the
    /// message. It does not depend on the clock of this machine.
    #[must_use]
    pub fn delay(self, delay: Duration) -> Self {
        self.replace_header(DELIVER_AT_HEADER, times::after_now(delay))
    }

    /// Like [`Self::expires_at`], for the time this long after a producer or a spool accepts the
    /// message. It does not depend on the clock of this machine.
    #[must_use]
    pub fn ttl(self, time_to_live: Duration) -> Self {
        self.replace_header(EXPIRES_HEADER, times::after_now(time_to_live))
    }

    /// Work queues deliver the message at this time of the cluster's clock, or soon after it.
    /// Groups that keep the order of partitions, subscriptions and reads ignore the time.
    ///
    /// Until then, later messages of the same key wait in a group with the order `key`.
    ///
    /// A producer refuses the message if its delay is longer than the topic's retention time. A
    /// spool does not check that. Both refuse a message that expires before it is due, or whose
    /// delay is the present Unix time, give or take a year.
    #[must_use]
    pub fn deliver_at(self, time: SystemTime) -> Self {
        let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH);
        let micros = since_1970.unwrap_or_default().as_micros();
        self.replace_header(DELIVER_AT_HEADER, micros.to_string())
    }

    /// Subscriptions, consumer groups and [`Client::get`](crate::Client::get) do not return the
    /// message after this time of the cluster's clock.
    /// [`Client::read`](crate::Client::read) returns what is stored, until retention removes it.
    #[must_use]
    pub fn expires_at(self, time: SystemTime) -> Self {
        let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH);
        let micros = since_1970.unwrap_or_default().as_micros();
        self.replace_header(EXPIRES_HEADER, micros.to_string())
    }

    /// Stores the message only if it gets this offset: if nothing was appended to the partition
    /// since the offset was the next one. Otherwise it fails with
    /// [`PreconditionFailed`](crate::ErrorKind::PreconditionFailed), and its retries do not change
    /// that. So several writers can add to a partition without overwriting each other's decisions.
    ///
    /// In a topic with several partitions the message must name its partition or have a key: see
    /// [`Producer::partition_of`](crate::Producer::partition_of).
    #[must_use]
    pub fn expect_end(mut self, offset: u64) -> Self {
        self.condition = Some(Condition::End(Offset::new(offset)));
        self
    }

    /// Stores the message only if the newest message of its key has this offset; `None`: if the key
    /// has no message, or is deleted. Otherwise it fails with
    /// [`PreconditionFailed`](crate::ErrorKind::PreconditionFailed), and its retries do not change
    /// that. So several writers can change a value without losing each other's changes.
    ///
    /// Only compacted topics can check this, see [`Client::get`](crate::Client::get). It replaces
    /// [`Self::expect_end`].
    ///
    /// ```no_run
    /// # async fn count(client: quorate::Client) -> quorate::Result<()> {
    /// let stock = client.get("stock", "apples").await?;
    /// let count: u64 = stock.as_ref().and_then(|stock| stock.text()?.parse().ok()).unwrap_or(0);
    /// let message = quorate::Message::new((count + 3).to_string()).key("apples");
    /// let newest = stock.map(|stock| stock.offset.get());
    /// client.publish("stock", message.expect_newest(newest)).await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn expect_newest(mut self, offset: Option<u64>) -> Self {
        self.condition = Some(Condition::Newest(offset.map(Offset::new)));
        self
    }

    /// The value. Empty if there is none.
    #[must_use]
    pub fn value_bytes(&self) -> &[u8] {
        self.value.as_deref().unwrap_or_default()
    }

    /// Passes the message to `use_it` as a borrowed one. Allocates only for headers.
    #[inline]
    pub(crate) fn with_ref<T>(&self, use_it: impl FnOnce(&MessageRef<'_>) -> T) -> T {
        let plain = MessageRef {
            value: self.value.as_deref(),
            key: self.key.as_deref(),
            headers: &[],
            id: self.id,
            partition: self.partition,
            timestamp_us: self.timestamp_us,
        };
        if self.headers.is_empty() {
            return use_it(&plain);
        }
        let headers: Vec<_> = self
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_deref()))
            .collect();
        use_it(&MessageRef {
            headers: &headers,
            ..plain
        })
    }
}

/// A borrowed message. Its parts are copied once, into a batch.
///
/// ```
/// use quorate::MessageRef;
/// let line = b"3 apples\n";
/// let message = MessageRef { value: Some(&line[..8]), ..MessageRef::default() };
/// assert_eq!(message.value, Some(b"3 apples".as_slice()));
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct MessageRef<'a> {
    /// The value. `None` with a key is a tombstone, which marks the key as deleted.
    pub value: Option<&'a [u8]>,
    /// See [`Message::key`].
    pub key: Option<&'a [u8]>,
    /// Names and values, in order.
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
    /// See [`Message::id`].
    pub id: Option<MessageId>,
    /// See [`Message::partition`].
    pub partition: Option<u32>,
    /// See [`Message::timestamp_us`].
    pub timestamp_us: Option<u64>,
}

impl MessageRef<'_> {
    /// An upper limit for the bytes that this message takes in a batch, also with a time in place
    /// of a duration.
    #[inline]
    pub(crate) fn cost(&self) -> usize {
        let length = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        let headers: usize = self
            .headers
            .iter()
            .map(|(name, value)| name.len() + length(*value) + 20)
            .sum();
        length(self.value) + length(self.key) + headers + RECORD_OVERHEAD_MAX
    }
}

macro_rules! from_value {
    ($($value:ty),+) => {$(
        impl From<$value> for Message {
            fn from(value: $value) -> Self {
                Self::new(value)
            }
        }
    )+};
}

from_value!(Bytes, Vec<u8>, String);

macro_rules! from_borrowed {
    ($($value:ty),+) => {$(
        /// Copies the value.
        impl From<$value> for Message {
            fn from(value: $value) -> Self {
                Self::value_from(value)
            }
        }
    )+};
}

from_borrowed!(&str, &String, &[u8], &Vec<u8>);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_replace_forwarded_headers() {
        let forwarded = Message::empty()
            .header(EXPIRES_HEADER, "1")
            .header(DELIVER_AT_HEADER, "2")
            .header_without_value(EXPIRES_HEADER);
        let time = SystemTime::UNIX_EPOCH + Duration::from_micros(7);
        let own = |message: Message| message.expires_at(time).deliver_at(time).headers;
        assert_eq!(own(forwarded), own(Message::empty()));
    }
}
