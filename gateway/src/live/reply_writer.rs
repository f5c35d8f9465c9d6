//! Writes the messages that a WebSocket client receives: replies, notices and events.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::{Gap, GapReason, Group, MessageId, PartitionId, Receipt, TopicId};
use quorate_json::{InheritedView, timestamp};
use quorate_protocol::internal::millis;
use serde::Serialize;
use serde_json::Map;
use serde_json::value::RawValue;

use crate::clock::ClusterTime;
use crate::feeds::event_id::EventId;
use crate::feeds::follower::{EventWriter, MissingRange};
use crate::feeds::positions::Positions;
use crate::json_text::json_text;
use crate::live::frame;
use crate::live::frame::Opcode;
use crate::live::request::RequestId;
use crate::problem::Problem;

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct SocketMessage<'a, T> {
    r#type: &'static str,
    /// The client's id of a request; the reply repeats it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("type" = ["string", "number"])))]
    request_id: Option<&'a RawValue>,
    #[serde(flatten)]
    content: T,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    ts: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct AckContent<'a> {
    topic: &'a str,
    status: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_id: Option<&'a str>,
    /// The next offset of each partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    resume: Option<BTreeMap<String, u64>>,
    /// The same as text that also names the topic, for `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<String>,
    #[serde(flatten)]
    published: Option<PublishReceipt>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct PublishReceipt {
    id: String,
    partition: u32,
    offset: Option<u64>,
    term: Option<u64>,
    #[cfg_attr(test, schemars(extend("enum" = ["quorum", "quorum-memory", "leader", "none"])))]
    level: &'static str,
    duplicate: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct ErrorContent<'a> {
    error: ErrorText<'a>,
    #[cfg_attr(test, schemars(pattern("^QRT-[0-9A-F]{4}$")))]
    qrt: String,
    retryable: bool,
    #[cfg_attr(test, schemars(extend("enum" = ["not_applied", "applied", "unknown"])))]
    outcome: &'static str,
    #[serde(flatten)]
    subscription: Option<&'a SubscriptionName>,
    /// The next offset of each partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    resume: Option<BTreeMap<String, u64>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct ErrorText<'a> {
    code: &'static str,
    message: &'a str,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct InfoContent<'a> {
    msg: &'static str,
    #[serde(flatten)]
    subscription: Option<&'a SubscriptionName>,
    #[serde(flatten)]
    gap: Option<GapContent>,
    /// Where the subscription is, for `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<String>,
}

/// The content of messages about a consumer group.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct GroupContent<'a, T> {
    /// The consumer group. In an error: the client is no longer a member of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<&'a str>,
    #[serde(flatten)]
    content: T,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct GroupAck {
    status: &'static str,
    /// Settings of the group that the request did not ask for, or that have no effect for this
    /// caller.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    inherited: Vec<InheritedView>,
    /// One for each topic of a join that does not exist.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// After a join of a work queue with resume: how long jobs outlive the connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease_ms: Option<u64>,
    /// With lease_ms: what the next join gives as previous.
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct LostJob<'a> {
    msg: &'static str,
    /// The job that was taken from this worker. It counts against max until it is answered.
    receipt: &'a str,
}

#[derive(Serialize)]
struct RecalledPartition<'a> {
    msg: &'static str,
    topic: &'a str,
    partition: u32,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct GroupGap<'a> {
    msg: &'static str,
    #[serde(flatten)]
    gap: TopicGap<'a>,
}

/// The offsets of a partition whose records are missing; `to` is exclusive.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct TopicGap<'a> {
    topic: &'a str,
    #[serde(flatten)]
    gap: GapContent,
}

impl<'a> TopicGap<'a> {
    pub(super) fn new(topic: &'a str, missing: MissingRange) -> Self {
        let gap = GapContent::from(missing);
        Self { topic, gap }
    }
}

impl<'a> From<&'a Gap> for TopicGap<'a> {
    fn from(gap: &'a Gap) -> Self {
        Self::new(&gap.topic, MissingRange::from(gap))
    }
}

/// A range of missing records, as JSON; `to` is exclusive.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct GapContent {
    partition: u32,
    from: u64,
    to: u64,
    #[cfg_attr(test, schemars(extend("enum" = ["retention", "slow", "data_loss", "unexplained"])))]
    reason: &'static str,
}

/// The topic and client id that identify a subscription on its WebSocket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct SubscriptionName {
    pub(super) topic: String,
    pub(super) client_id: String,
}

/// Writes replies and notices as WebSocket frames.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReplyWriter(pub(super) ClusterTime);

impl ReplyWriter {
    /// Confirms that a subscription was ended, or was started at a position.
    pub(super) fn ack(
        self,
        out: &mut Vec<u8>,
        id: &RequestId,
        name: &SubscriptionName,
        start: Option<&EventId<'_>>,
    ) {
        let content = AckContent {
            topic: &name.topic,
            status: "ok",
            client_id: Some(&name.client_id),
            resume: start.map(|start| offsets_by_partition(start.next)),
            position: start.map(ToString::to_string),
            published: None,
        };
        self.write(out, "ack", id, content, self.now());
    }

    /// Confirms a published message with its receipt.
    pub(super) fn publish_ack(
        self,
        out: &mut Vec<u8>,
        request: &RequestId,
        id: MessageId,
        receipt: &Receipt,
    ) {
        let published = PublishReceipt {
            id: id.to_string(),
            partition: receipt.partition.get(),
            offset: receipt.offset.map(quorate::Offset::get),
            term: receipt.term.map(quorate::Term::get),
            level: receipt.level.as_str(),
            duplicate: receipt.duplicate,
        };
        let content = AckContent {
            topic: &receipt.topic,
            status: "ok",
            client_id: None,
            resume: None,
            position: None,
            published: Some(published),
        };
        let ts = receipt.timestamp.map_or_else(|| self.now(), timestamp);
        self.write(out, "ack", request, content, ts);
    }

    pub(super) fn pong(self, out: &mut Vec<u8>, id: &RequestId) {
        self.write(out, "pong", id, Map::new(), self.now());
    }

    /// Reports an error. `resume` is set if the error has ended a subscription: its name, and the
    /// positions from which the client can resume.
    pub(super) fn error(
        self,
        out: &mut Vec<u8>,
        id: &RequestId,
        problem: &Problem,
        resume: Option<(&SubscriptionName, &Positions)>,
    ) {
        let content = ErrorContent {
            subscription: resume.map(|(subscription, _)| subscription),
            resume: resume.map(|(_, next)| offsets_by_partition(next)),
            ..ErrorContent::from(problem)
        };
        self.write(out, "error", id, content, self.now());
    }

    /// Confirms a request whose reply has no content, except for the name of its group.
    pub(super) fn group_ack(self, out: &mut Vec<u8>, id: &RequestId, group: Option<&str>) {
        let content = GroupAck {
            status: "ok",
            inherited: Vec::new(),
            warnings: Vec::new(),
            lease_ms: None,
            member: None,
        };
        self.write(out, "ack", id, GroupContent { group, content }, self.now());
    }

    /// Confirms that a group was joined, with the settings that the member inherits from it.
    pub(super) fn joined(
        self,
        out: &mut Vec<u8>,
        id: &RequestId,
        group: &Group,
        warnings: Vec<String>,
        lease_time: Option<Duration>,
    ) {
        let inherited = group.inherited().iter().map(InheritedView::from).collect();
        let member = lease_time.map(|_| group.member_id().to_string());
        let group = Some(group.name());
        let content = GroupAck {
            status: "ok",
            inherited,
            warnings,
            lease_ms: lease_time.map(millis),
            member,
        };
        self.write(out, "ack", id, GroupContent { group, content }, self.now());
    }

    /// Reports that the client is no longer a member of a consumer group.
    pub(super) fn group_error(self, out: &mut Vec<u8>, group: &str, problem: &Problem) {
        let group = Some(group);
        let content = ErrorContent::from(problem);
        self.write(
            out,
            "error",
            &None,
            GroupContent { group, content },
            self.now(),
        );
    }

    /// Reports records that the group does not get.
    pub(super) fn group_gap(self, out: &mut Vec<u8>, group: &str, gap: &Gap) {
        let content = GroupGap {
            msg: "gap",
            gap: TopicGap::from(gap),
        };
        let group = Some(group);
        self.write(
            out,
            "info",
            &None,
            GroupContent { group, content },
            self.now(),
        );
    }

    /// Reports that a job was taken from its worker.
    pub(super) fn job_lost(self, out: &mut Vec<u8>, group: &str, receipt: &str) {
        let group = Some(group);
        let content = LostJob {
            msg: "lost",
            receipt,
        };
        self.write(
            out,
            "info",
            &None,
            GroupContent { group, content },
            self.now(),
        );
    }

    /// Asks a member to give back the records of a partition that it has not started.
    pub(super) fn recalled(
        self,
        out: &mut Vec<u8>,
        group: &str,
        topic: &str,
        partition: PartitionId,
    ) {
        let group = Some(group);
        let content = RecalledPartition {
            msg: "recalled",
            topic,
            partition: partition.get(),
        };
        self.write(
            out,
            "info",
            &None,
            GroupContent { group, content },
            self.now(),
        );
    }

    /// Notifies a member that the broker is shutting down.
    pub(super) fn group_draining(self, out: &mut Vec<u8>, group: &str) {
        let content = InfoContent {
            msg: "draining",
            subscription: None,
            gap: None,
            position: None,
        };
        let group = Some(group);
        self.write(
            out,
            "info",
            &None,
            GroupContent { group, content },
            self.now(),
        );
    }

    /// Sends a notice that does not answer a request.
    pub(super) fn info(
        self,
        out: &mut Vec<u8>,
        msg: &'static str,
        subscription: Option<&SubscriptionName>,
        missing: Option<MissingRange>,
    ) {
        let content = InfoContent {
            msg,
            subscription,
            gap: missing.map(GapContent::from),
            position: None,
        };
        self.write(out, "info", &None, content, self.now());
    }

    fn now(self) -> String {
        timestamp(self.0.now())
    }

    fn write<T: Serialize>(
        self,
        out: &mut Vec<u8>,
        kind: &'static str,
        request_id: &RequestId,
        content: T,
        ts: String,
    ) {
        let message = SocketMessage {
            r#type: kind,
            request_id: request_id.as_deref(),
            content,
            ts,
        };
        let text = json_text(&message).into_bytes();
        frame::begin(out, Opcode::Text, text.len());
        out.extend_from_slice(&text);
    }
}

fn offsets_by_partition(next: &Positions) -> BTreeMap<String, u64> {
    next.iter()
        .map(|(partition, offset)| (partition.to_string(), offset))
        .collect()
}

impl<'a> From<&'a Problem> for ErrorContent<'a> {
    fn from(problem: &'a Problem) -> Self {
        Self {
            error: ErrorText {
                code: problem.name(),
                message: problem.detail(),
            },
            qrt: problem.code().to_string(),
            retryable: problem.is_retryable(),
            outcome: problem.outcome(),
            subscription: None,
            resume: None,
        }
    }
}

impl From<MissingRange> for GapContent {
    fn from(missing: MissingRange) -> Self {
        Self {
            partition: missing.partition,
            from: missing.from,
            to: missing.to,
            reason: match missing.reason {
                GapReason::Retention => "retention",
                GapReason::Slow => "slow",
                GapReason::DataLoss => "data_loss",
                _ => "unexplained",
            },
        }
    }
}

/// Writes the events of one subscription on a WebSocket.
#[derive(Debug)]
pub(super) struct SocketEventWriter {
    pub(super) subscription: SubscriptionName,
    replies: ReplyWriter,
    /// The end of each event's JSON object, with the client id.
    event_end: Box<[u8]>,
    /// None for a pattern of topics.
    topic_hash: Option<u32>,
}

impl SocketEventWriter {
    pub(super) fn new(subscription: SubscriptionName, replies: ReplyWriter) -> Self {
        // Serializing a string cannot fail.
        let client_id = json_text(&subscription.client_id);
        Self {
            event_end: format!(",\"client_id\":{client_id}}}").into_bytes().into(),
            subscription,
            replies,
            topic_hash: None,
        }
    }

    pub(super) fn of_topic(mut self, topic: TopicId) -> Self {
        self.topic_hash = Some(topic.hash32());
        self
    }

    pub(super) fn position<'a>(&self, next: &'a Positions) -> Option<EventId<'a>> {
        let topic_hash = self.topic_hash?;
        Some(EventId { topic_hash, next })
    }
}

impl EventWriter for SocketEventWriter {
    #[inline]
    fn write_event(&self, out: &mut Vec<u8>, event: &[u8], _next: &Positions) {
        frame::begin(out, Opcode::Text, event.len() + self.event_end.len());
        out.extend_from_slice(event);
        out.extend_from_slice(&self.event_end);
    }

    fn write_gap(&self, out: &mut Vec<u8>, missing: MissingRange, _next: &Positions) {
        let subscription = Some(&self.subscription);
        self.replies.info(out, "gap", subscription, Some(missing));
    }

    fn write_caught_up(&self, out: &mut Vec<u8>, next: &Positions) {
        let content = InfoContent {
            msg: "caught_up",
            subscription: Some(&self.subscription),
            gap: None,
            position: self.position(next).map(|position| position.to_string()),
        };
        self.replies
            .write(out, "info", &None, content, self.replies.now());
    }
}
