//! Optional tagged fields of replies. They let a reply grow without a new operation, because the
//! layout of its body never changes.
//!
//! Invariant: a tag keeps its type forever, and a receiver ignores tags that it does not know.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::access::AccessRuleList;
use crate::admin::DedupWindow;
use crate::boundaries::GrownTopics;
use crate::bounded::{Blob, Bounded, Text};
use crate::client_list::ClientMeanWaits;
use crate::control::Reply;
use crate::copy::{CopyMarks, GroupPauses, ListedCopy};
use crate::frame::{Flags, FrameHeader};
use crate::group_control::GroupStatuses;
use crate::group_owner::GroupOwners;
use crate::ids::{BrokerId, TopicId};
use crate::jobs::JobRetries;
use crate::message::{Body, DecodeError, Message, bodies, messages};
use crate::quota::TopicQuotaList;
use crate::topology::TopicSettings;

/// The limit for the body and the values of the fields together. It is the limit of the body alone,
/// which leaves enough of a frame for the rest of the reply.
const CONTENT_BYTES_MAX: usize = 1_000_000;

/// A value that can accompany a reply.
pub trait TaggedField: Body {
    /// Identifies the field among those of all operations.
    const TAG: u16;
}

impl TaggedField for TopicOrigin {
    const TAG: u16 = 1;
}

impl TaggedField for DedupWindow {
    const TAG: u16 = 2;
}

impl TaggedField for TopicCensus {
    const TAG: u16 = 3;
}

impl TaggedField for CopyMarks {
    const TAG: u16 = 8;
}

impl TaggedField for AccessRuleList {
    const TAG: u16 = 9;
}

impl TaggedField for TopicQuotaList {
    const TAG: u16 = 10;
}

impl TaggedField for StatusNotes {
    const TAG: u16 = 12;
}

impl TaggedField for GroupUses {
    const TAG: u16 = 15;
}

impl TaggedField for StartingBrokers {
    const TAG: u16 = 20;
}

impl TaggedField for GroupStatuses {
    const TAG: u16 = 21;
}

impl TaggedField for JobRetries {
    const TAG: u16 = 22;
}

impl TaggedField for ClientMeanWaits {
    const TAG: u16 = 23;
}

impl TaggedField for GroupOwners {
    const TAG: u16 = 24;
}

impl TaggedField for GroupPauses {
    const TAG: u16 = 25;
}

impl TaggedField for PublisherTopics {
    const TAG: u16 = 26;
}

impl TaggedField for GrownTopics {
    const TAG: u16 = 27;
}

/// Version 2 of [`Reply`]: the same bytes, followed by tagged fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaggedReply {
    /// All of version 1.
    pub reply: Reply,
    /// What follows it.
    pub fields: TaggedFields,
}

/// The tagged fields of one reply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaggedFields {
    /// The tag and the encoded value of each field.
    pub values: Bounded<(u16, Blob<1_000_000>), 64>,
}

/// Whether a topic was created as a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicOrigin {
    /// `None` for an ordinary topic.
    pub copy: Option<ListedCopy>,
}

/// What a backup or a mirror must know beside the list of topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicCensus {
    /// The clock of the broker, in microseconds since the Unix epoch.
    pub now_us: u64,
    /// The feature level of the cluster.
    pub feature_level: u16,
    /// The partitions of all topics that the list lacks.
    pub omitted_partitions: u64,
    /// The first of those topics.
    pub omitted: Bounded<OmittedTopic, 1024>,
}

/// What operators have changed about the brokers and the balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusNotes {
    /// The brokers that are being removed.
    pub leaving: Bounded<BrokerId, 64>,
    /// The brokers that get no new replicas.
    pub cordoned: Bounded<BrokerId, 64>,
    /// Whether the balancer is paused.
    pub balancer_paused: bool,
}

/// The brokers that do not listen for clients yet. It counts for those that are catching up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartingBrokers {
    /// Each broker, and the replicas of partitions that it has opened.
    pub opened_replicas: Bounded<(BrokerId, u32), 64>,
}

/// When the consumer groups of a list were last used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupUses {
    /// For each group, in the order of the list: microseconds since the Unix epoch, or `None` if
    /// the broker knows of no use.
    pub last_us: Bounded<Option<u64>, 1024>,
}

/// The topics of a reply that have the setting `store_publisher`. Absent if there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublisherTopics {
    /// Their positions in the reply, from 0 and ascending.
    pub positions: Bounded<u16, 10_000>,
}

impl PublisherTopics {
    /// The field for a reply with these topics, if it needs one.
    pub fn of<'a>(settings: impl IntoIterator<Item = &'a TopicSettings>) -> Option<Self> {
        let storing = (0..).zip(settings).filter(|(_, one)| one.store_publisher);
        let positions = Bounded::clipped(storing.map(|(position, _)| position));
        (!positions.is_empty()).then_some(Self { positions })
    }
}

/// A topic that access rules keep out of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OmittedTopic {
    /// Id of the topic.
    pub id: TopicId,
    /// Name of the topic.
    pub name: Text<128>,
    /// Number of partitions.
    pub partitions: u32,
}

impl OmittedTopic {
    /// The topic with this id and name.
    pub const fn new(id: TopicId, name: Text<128>, partitions: u32) -> Self {
        Self {
            id,
            name,
            partitions,
        }
    }
}

impl TaggedReply {
    /// A reply without fields.
    pub fn new(reply: Reply) -> Self {
        let fields = TaggedFields::default();
        Self { reply, fields }
    }

    /// Adds a field, unless the frame is full, and returns whether it has. A receiver must work
    /// without any field, because an older broker sends none.
    pub fn add<F: TaggedField>(&mut self, field: &F) -> bool {
        let values = &mut self.fields.values;
        let lengths = values.iter().map(|(_, value)| value.as_bytes().len());
        let used = self.reply.body.as_bytes().len() + lengths.sum::<usize>();
        if let Ok(value) = field.to_blob()
            && used + value.as_bytes().len() <= CONTENT_BYTES_MAX
        {
            let earlier = std::mem::take(values).into_iter();
            *values = Bounded::clipped(earlier.chain([(F::TAG, value)]));
            return true;
        }
        false
    }

    /// Encodes the frame: in version 1 if there are no fields. Version 2 is not critical, so that
    /// it can also be decoded as a [`Reply`].
    pub fn encode(&self) -> Bytes {
        if self.fields.values.is_empty() {
            self.reply.to_frame()
        } else {
            self.to_frame_with(Flags::NONE)
        }
    }

    /// Decodes a frame of either version.
    ///
    /// # Errors
    /// As for [`Message::decode_frame`].
    pub fn decode(header: &FrameHeader, body: &[u8]) -> Result<Self, DecodeError> {
        match header.version {
            Reply::VERSION => Reply::decode_frame(header, body).map(Self::new),
            _ => Self::decode_frame(header, body),
        }
    }
}

impl TaggedFields {
    /// Returns the first field with the tag of `F`; `None` if the broker has sent none.
    ///
    /// # Errors
    /// The value does not have the layout of `F`.
    pub fn get<F: TaggedField>(&self) -> Result<Option<F>, DecodeError> {
        let found = self.values.iter().find(|(tag, _)| *tag == F::TAG);
        found
            .map(|(_, value)| F::from_bytes(value.as_bytes()))
            .transpose()
    }

    /// Completes the settings of the topics of a reply, which are given in its order.
    ///
    /// # Errors
    /// As for [`Self::get`].
    pub fn complete<'a>(
        &self,
        settings: impl IntoIterator<Item = &'a mut TopicSettings>,
    ) -> Result<(), DecodeError> {
        let PublisherTopics { positions } = self.get()?.unwrap_or_default();
        for (position, one) in (0..).zip(settings) {
            one.store_publisher = positions.binary_search(&position).is_ok();
        }
        Ok(())
    }
}

impl TopicOrigin {
    /// The origin of a copy, or with `None` that of an ordinary topic.
    pub const fn new(copy: Option<ListedCopy>) -> Self {
        Self { copy }
    }
}

messages! {
    TaggedReply: REPLY v 2,
}

bodies! {
    GroupUses,
    PublisherTopics,
    StartingBrokers,
    StatusNotes,
    TopicCensus,
    TopicOrigin,
}
