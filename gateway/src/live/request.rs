//! Parses and checks the JSON requests of a WebSocket client.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::{AckLevel, LoanReceipt, Message, MessageId, Start};
use quorate_protocol::MemberId;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::feeds::event_format::EventFormat;
use crate::feeds::event_id::LastEventId;
use crate::feeds::ordered_reader::order_wait;
use crate::feeds::positions::Positions;
use crate::live::pattern_subscribers::is_pattern;
use crate::request::json::{
    BYTE_ORDER_MARK, CONTENT_TYPE, JSON, compact, is_shallow, null_as_default, present,
    whole_millis,
};
use crate::request::message::{RecordHeaders, with_key, with_times, with_value};
use crate::request::settlement::{Nack, Reject, Settle};

/// The longest client id and request id, in bytes.
const NAME_BYTES_MAX: usize = 256;
/// Records of a consumer group that may be unsettled: the default and the maximum.
const UNSETTLED_DEFAULT: usize = 100;
pub(super) const UNSETTLED_MAX: usize = 1_000;
/// Receipts in `resume`: enough for the unsettled records, and for the answers without a reply.
const RESUMED_MAX: usize = 4_096;

/// The client's id of a request: a string or a number, returned unchanged in the reply.
pub(super) type RequestId = Option<Box<RawValue>>;

/// A valid request.
#[derive(Debug)]
pub(super) enum Request {
    Subscribe(Subscribe),
    Unsubscribe {
        topic: String,
        client_id: String,
    },
    Publish(Publish),
    Join(Join),
    Leave {
        group: String,
    },
    Stop {
        group: String,
        requeue: Vec<String>,
    },
    Settle {
        answers: Settle,
        requeue: Vec<String>,
        extend_except: Option<Vec<String>>,
    },
    Renew {
        token: String,
    },
    Ping,
}

/// A request for a subscription, which is identified by topic and client id.
#[derive(Debug)]
pub(super) struct Subscribe {
    pub(super) topic: String,
    pub(super) client_id: String,
    pub(super) start: Start,
    /// Takes precedence over `start`.
    pub(super) resume: Option<LastEventId>,
    /// Whether later requests are read while it starts.
    pub(super) is_in_background: bool,
    /// Empty: all partitions.
    pub(super) partitions: Vec<u32>,
    pub(super) policy: SlowPolicy,
    /// `None`: partitions are not ordered by time.
    pub(super) ordered_within: Option<Duration>,
    pub(super) format: EventFormat,
}

/// What happens to a subscriber that does not keep up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) enum SlowPolicy {
    /// The connection is closed. The client receives the positions from which it can resume.
    #[default]
    Disconnect,
    /// The subscriber lags, but loses no records.
    Pause,
    /// The subscriber continues with the newest records and is told which ones it missed.
    SkipToLatest,
}

/// A request to publish one message.
#[derive(Debug)]
pub(super) struct Publish {
    pub(super) topic: String,
    pub(super) ack: Option<AckLevel>,
    /// `None`: the gateway generates one.
    pub(super) id: Option<MessageId>,
    pub(super) message: Message,
}

/// A request to become a member of a consumer group.
#[derive(Debug)]
pub(super) struct Join {
    pub(super) group: String,
    pub(super) topics: Vec<String>,
    /// Where a new group begins; `None`: at the first record.
    pub(super) from: Option<Start>,
    /// How many records may be unsettled.
    pub(super) max: usize,
    pub(super) delivery: GroupDelivery,
    pub(super) name: Option<String>,
    /// Whether a group that does not exist is created.
    pub(super) creates: bool,
    /// The jobs from earlier connections. `None`: the jobs of this client end with its connection.
    pub(super) resume: Option<Vec<LoanReceipt>>,
    /// The member of the worker's last connection. Only with `resume`.
    pub(super) previous: Option<MemberId>,
    /// Whether a fast worker gets more than `max` records.
    pub(super) takes_ahead: bool,
    /// How long the worker may take for a record. Only with `resume`.
    pub(super) handle_timeout: Option<Duration>,
}

/// How a member gets the records of its group.
#[derive(Debug, Clone, Copy)]
pub(super) struct GroupDelivery {
    pub(super) format: EventFormat,
    /// In partition order, a record is sent only after the answer for the one before it.
    pub(super) one_per_partition: bool,
    /// In partition order, a record that goes back takes the later ones of its partition with it.
    pub(super) requeues_later: bool,
}

/// Why a request is invalid, as a sentence.
type InvalidReason = String;

#[derive(Deserialize)]
struct RequestIdOnly {
    request_id: RequestId,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct RequestFields {
    r#type: String,
    topic: Option<String>,
    /// Identifies a subscription on its connection.
    client_id: Option<String>,
    /// Start with the last N records. Default 0: start with new records.
    last_n: Option<u64>,
    /// Where a subscription starts, instead of last_n: earliest, latest, offset:N, time:T or
    /// last:N. Where a new group starts: earliest (the default), latest or time:T.
    from: Option<String>,
    /// The partitions to follow; default: all.
    #[serde(default, deserialize_with = "null_as_default")]
    partitions: Vec<u32>,
    policy: Option<SlowPolicy>,
    /// Orders the events of all partitions by time, and waits at most this many milliseconds, up to
    /// 60,000, for a partition whose leader does not respond. Default 0: no order.
    ordered_within_ms: Option<u64>,
    /// Events have the value exactly as it is stored, as a string or in base64 and never as JSON,
    /// and all headers. Default: false.
    raw: Option<bool>,
    ack: Option<AckField>,
    message: Option<MessageFields>,
    group: Option<String>,
    /// Names, in which `*` stands for any characters.
    #[serde(default, deserialize_with = "null_as_default")]
    topics: Vec<String>,
    /// The maximum number of unsettled records, 1 to 1,000. Default: 100.
    max: Option<usize>,
    /// In a group with partition order, sends a record only after the answer for the one before it
    /// in its partition, so that no record overtakes a failed one. It is on unless the join has
    /// `requeue_later`, which keeps that order too.
    one_per_partition: Option<bool>,
    /// In a group with partition order, `nack` and `requeue` also give back the unanswered records
    /// that were sent later from the same partition. Default: false.
    requeue_later: Option<bool>,
    /// A fast member gets records beyond `max` and `one_per_partition`, as many as it handles in
    /// 50 ms, and has to give them back when it slows down. Needs `requeue_later`, and has no
    /// effect with `handle_timeout_ms`. Default: false.
    ahead: Option<bool>,
    /// The name of the worker in the list of jobs, at most 128 bytes.
    name: Option<String>,
    resume: Option<ResumeField>,
    /// The `member` of the worker's last join. The jobs of that connection which `resume` does not
    /// list are delivered again at once.
    previous: Option<String>,
    /// A position, or the id of a server-sent event, after which a subscription continues. Unlike
    /// resume, it names its topic. It takes precedence over from and last_n.
    after: Option<String>,
    /// Later requests do not wait until this subscription has started, and an unsubscribe cancels
    /// its start. Default: false.
    background: Option<bool>,
    /// With false, a group that does not exist is an error. Default: true.
    create: Option<bool>,
    /// A record without an answer or `extend` for so many milliseconds has failed an attempt, and
    /// is taken from the worker. Needs `resume`. At most 7 days; default 0: no limit.
    handle_timeout_ms: Option<u64>,
    /// Records to redeliver.
    #[serde(default, deserialize_with = "null_as_default")]
    nack: Vec<Nack>,
    /// Records to park.
    #[serde(default, deserialize_with = "null_as_default")]
    reject: Vec<Reject>,
    /// Receipts of records that the client still works on.
    #[serde(default, deserialize_with = "null_as_default")]
    extend: Vec<String>,
    /// Extends all records but those with these receipts, and so those that are still on their way.
    extend_except: Option<Vec<String>>,
    /// Receipts of records that the client gives back. No attempt is counted for them.
    #[serde(default, deserialize_with = "null_as_default")]
    requeue: Vec<String>,
    /// A token of the same principal, which replaces the credentials of the connection.
    token: Option<String>,
    /// The client's id of a request; the reply repeats it.
    #[serde(rename = "request_id")]
    #[cfg_attr(test, schemars(with = "Option<serde_json::Value>", extend("type" = ["string", "number"])))]
    _request_id: Option<serde::de::IgnoredAny>,
}

/// `ack` of a publish is a level, `ack` of a settle lists receipts.
#[derive(Deserialize)]
#[serde(untagged, expecting = "ack must be text, or a list of receipts")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
enum AckField {
    /// The ack level.
    #[cfg_attr(test, schemars(extend("enum" = ["quorum", "leader", "none"])))]
    Level(String),
    /// Receipts of records that are done.
    Receipts(Vec<String>),
}

/// `resume` of a join lists receipts, `resume` of a subscribe has offsets.
#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "resume must be a list of receipts, or an object with the next offset of each partition"
)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
enum ResumeField {
    /// The receipts of the jobs that the worker still has from earlier connections, at most 4,096.
    /// With this list, even an empty one, its jobs of a work queue outlive the connection.
    Receipts(Vec<String>),
    /// The next offset of each partition, as in the ack of an earlier subscription. It takes
    /// precedence over from and last_n. A partition that it lacks begins at offset 0.
    Offsets(BTreeMap<String, u64>),
}

/// Has one of payload, value and value_base64.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct MessageFields {
    /// A message whose id was published before is not stored again.
    #[cfg_attr(test, schemars(extend("format" = "uuid")))]
    id: Option<String>,
    /// Any JSON value, which is stored as JSON: also a string, and null.
    #[serde(default, deserialize_with = "present")]
    payload: Option<Box<RawValue>>,
    /// A string is stored as its text, any other value as compact JSON. null publishes a tombstone.
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<Box<RawValue>>>,
    /// Any bytes.
    #[serde(alias = "payload_base64")]
    value_base64: Option<String>,
    key: Option<String>,
    key_base64: Option<String>,
    /// Subscriptions, consumer groups and key lookups do not return the message after this many
    /// milliseconds. Stored as the header quorate-expires.
    #[serde(default, deserialize_with = "whole_millis")]
    ttl_ms: Option<u64>,
    /// Work queues deliver the message after this many milliseconds. Stored as the header
    /// quorate-deliver-at.
    #[serde(default, deserialize_with = "whole_millis")]
    delay_ms: Option<u64>,
    #[serde(default, deserialize_with = "null_as_default")]
    #[cfg_attr(test, schemars(with = "Option<quorate_json::HeadersView<'static>>"))]
    headers: RecordHeaders,
}

/// Parses a request and its id. The id is returned even if the rest is invalid.
pub(super) fn parse(text: &str) -> (RequestId, Result<Request, InvalidReason>) {
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    if !is_shallow(text.as_bytes()) {
        return (None, Err("the message is nested too deeply".to_owned()));
    }
    let parsed = serde_json::from_str::<RequestIdOnly>(text);
    let request_id = parsed.ok().and_then(|parsed| parsed.request_id);
    let is_name = |id: &RawValue| {
        let simple = id
            .get()
            .starts_with(|c: char| c == '"' || c == '-' || c.is_ascii_digit());
        simple && id.get().len() <= NAME_BYTES_MAX
    };
    if request_id.as_deref().is_some_and(|id| !is_name(id)) {
        let wrong =
            format!("request_id must be text or a number of at most {NAME_BYTES_MAX} bytes");
        return (None, Err(wrong));
    }
    let fields = serde_json::from_str::<RequestFields>(text).map_err(|error| error.to_string());
    (request_id, fields.and_then(RequestFields::request))
}

impl RequestFields {
    fn request(mut self) -> Result<Request, InvalidReason> {
        match self.r#type.as_str() {
            "ping" => Ok(Request::Ping),
            "subscribe" => self.subscribe().map(Request::Subscribe),
            "unsubscribe" => Ok(Request::Unsubscribe {
                topic: self.topic()?,
                client_id: self.client_id()?,
            }),
            "publish" => self.publish().map(Request::Publish),
            "join" => self.join().map(Request::Join),
            "leave" => Ok(Request::Leave {
                group: self.group()?,
            }),
            "stop" => Ok(Request::Stop {
                group: self.group()?,
                requeue: self.requeue,
            }),
            "settle" => Ok(Request::Settle {
                requeue: std::mem::take(&mut self.requeue),
                extend_except: self.extend_except.take(),
                answers: self.settle()?,
            }),
            "renew" => Ok(Request::Renew {
                token: self.token.ok_or("token is missing")?,
            }),
            other => Err(format!(
                "type must be subscribe, unsubscribe, publish, join, stop, leave, settle, renew or ping, not `{other:.64}`"
            )),
        }
    }

    fn topic(&mut self) -> Result<String, InvalidReason> {
        let topic = self.topic.take().filter(|topic| !topic.is_empty());
        topic.ok_or_else(|| "topic is missing".to_owned())
    }

    fn client_id(&mut self) -> Result<String, InvalidReason> {
        let id = self.client_id.take().filter(|id| !id.is_empty());
        let id = id.ok_or_else(|| "client_id is missing".to_owned())?;
        if id.len() > NAME_BYTES_MAX {
            return Err(format!("client_id may have at most {NAME_BYTES_MAX} bytes"));
        }
        Ok(id)
    }

    fn format(&self) -> EventFormat {
        match self.raw {
            Some(true) => EventFormat::RawSocket,
            Some(false) | None => EventFormat::Socket,
        }
    }

    fn subscribe(mut self) -> Result<Subscribe, InvalidReason> {
        let start = match (&self.from, self.last_n) {
            (Some(_), Some(_)) => {
                return Err("from and last_n each say where to start: give one".to_owned());
            }
            (Some(from), None) => from.parse().map_err(|wrong| format!("from: {wrong}"))?,
            // The last 0 records start at the end.
            (None, None | Some(0)) => Start::Latest,
            (None, Some(count)) => Start::Last(count),
        };
        let topic = self.topic()?;
        let ordered_within = order_wait(self.ordered_within_ms)?;
        let may_pause = matches!(self.policy, None | Some(SlowPolicy::Pause));
        if ordered_within.is_some() && !may_pause {
            return Err("a subscription with ordered_within_ms has the policy `pause`".to_owned());
        }
        if is_pattern(&topic) {
            if !may_pause {
                return Err("a pattern of topics has the policy `pause`".to_owned());
            }
            if !self.partitions.is_empty() {
                return Err("partitions are of one topic, not of a pattern".to_owned());
            }
        }

        let resume = self.resumed_positions()?;
        if resume.is_some() && is_pattern(&topic) {
            let field = self.after.as_ref().map_or("resume", |_| "after");
            return Err(format!(
                "{field}: offsets are of one topic, not of a pattern"
            ));
        }

        Ok(Subscribe {
            resume,
            is_in_background: self.background == Some(true),
            topic,
            client_id: self.client_id()?,
            start,
            format: self.format(),
            partitions: self.partitions,
            policy: self.policy.unwrap_or_default(),
            ordered_within,
        })
    }

    fn resumed_positions(&self) -> Result<Option<LastEventId>, InvalidReason> {
        match (&self.resume, &self.after) {
            (None, None) => Ok(None),
            (Some(_), Some(_)) => {
                Err("resume and after each say where to continue: give one".to_owned())
            }
            (Some(ResumeField::Receipts(_)), None) => {
                Err("resume: give the next offset of each partition, not a list".to_owned())
            }
            (Some(ResumeField::Offsets(offsets)), None) => {
                let next = Positions::resumed(offsets, &self.partitions);
                Ok(Some(
                    next.map_err(|wrong| format!("resume: {wrong}"))?.into(),
                ))
            }
            (None, Some(after)) => {
                let last = LastEventId::parse_for(after, &self.partitions);
                last.map(Some).map_err(|wrong| format!("after: {wrong}"))
            }
        }
    }

    fn group(&mut self) -> Result<String, InvalidReason> {
        let group = self.group.take().filter(|group| !group.is_empty());
        group.ok_or_else(|| "group is missing".to_owned())
    }

    fn join(mut self) -> Result<Join, InvalidReason> {
        let from = self.from.as_deref().map(Start::parse_with_unit).transpose();
        let max = self.max.unwrap_or(UNSETTLED_DEFAULT);
        if !(1..=UNSETTLED_MAX).contains(&max) {
            return Err(format!(
                "max is {max}; it must be from 1 to {UNSETTLED_MAX}"
            ));
        }

        // Otherwise a hung worker would have no slot to fill, and would get its records again.
        let handle_timeout_ms = self.handle_timeout_ms.filter(|ms| *ms > 0);
        if handle_timeout_ms.is_some() && self.resume.is_none() {
            return Err("handle_timeout_ms needs resume, which may be an empty list".to_owned());
        }

        let resume = match &self.resume {
            None => None,
            Some(ResumeField::Receipts(texts)) => Some(resumed_receipts(texts)?),
            Some(ResumeField::Offsets(_)) => {
                return Err("resume must be a list of receipts".to_owned());
            }
        };

        let previous = self.previous.as_deref().map(str::parse).transpose();
        let previous = previous.map_err(|_| "previous must be the member of an earlier join")?;
        if previous.is_some() && resume.is_none() {
            return Err("previous needs resume, which may be an empty list".to_owned());
        }

        // Otherwise the records behind a failed one would overtake it.
        let requeues_later = self.requeue_later == Some(true);
        let takes_ahead = self.ahead == Some(true);
        if takes_ahead && !requeues_later {
            return Err("ahead needs requeue_later".to_owned());
        }

        Ok(Join {
            group: self.group()?,
            from: from.map_err(|wrong| format!("from: {wrong}"))?,
            delivery: GroupDelivery {
                format: self.format(),
                one_per_partition: self.one_per_partition.unwrap_or(!requeues_later),
                requeues_later,
            },
            topics: self.topics,
            name: self.name,
            handle_timeout: handle_timeout_ms.map(Duration::from_millis),
            creates: self.create != Some(false),
            takes_ahead,
            resume,
            previous,
            max,
        })
    }

    fn settle(self) -> Result<Settle, InvalidReason> {
        let ack = match self.ack {
            None => Vec::new(),
            Some(AckField::Receipts(receipts)) => receipts,
            Some(AckField::Level(_)) => return Err("ack must be a list of receipts".to_owned()),
        };
        Ok(Settle {
            ack,
            nack: self.nack,
            reject: self.reject,
            extend: self.extend,
        })
    }

    fn publish(mut self) -> Result<Publish, InvalidReason> {
        let topic = self.topic()?;
        let fields = self.message.ok_or("message is missing")?;
        let message = fields.content()?;
        let id = fields.id.map(|id| id.parse()).transpose();
        let ack = match self.ack {
            None => None,
            Some(AckField::Level(level)) => Some(level.parse()),
            Some(AckField::Receipts(_)) => return Err("ack must be a level, not a list".to_owned()),
        };
        let message = with_key(message, fields.key, fields.key_base64.as_deref())?;
        let message = fields.headers.add_to(message);
        let message = message.map_err(|wrong| format!("message.headers: {wrong}"))?;
        Ok(Publish {
            topic,
            ack: ack
                .transpose()
                .map_err(|wrong: String| format!("ack: {wrong}"))?,
            id: id.map_err(|_| "message.id must be a valid UUID")?,
            message: with_times(message, fields.ttl_ms, fields.delay_ms)?,
        })
    }
}

fn resumed_receipts(texts: &[String]) -> Result<Vec<LoanReceipt>, InvalidReason> {
    if texts.len() > RESUMED_MAX {
        return Err(format!("resume may have at most {RESUMED_MAX} receipts"));
    }
    texts.iter().map(|text| text.parse()).collect()
}

impl MessageFields {
    /// A message with only the value and its content type.
    fn content(&self) -> Result<Message, InvalidReason> {
        let encoded = self.value_base64.as_deref();
        match (&self.payload, self.value.is_some() || encoded.is_some()) {
            (Some(payload), false) => {
                Ok(Message::new(compact(payload.get())).header(CONTENT_TYPE, JSON))
            }
            (None, true) => {
                let value = self.value.as_ref().and_then(Option::as_deref);
                with_value(value, encoded, &self.headers)
            }
            (Some(_), true) => {
                Err("give `payload`, `value` or `value_base64`, not several".to_owned())
            }
            (None, false) => {
                Err("message.payload is missing; or give `value` or `value_base64`".to_owned())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "018f3b1e-0000-7000-8000-000000000001";

    fn read(text: &str) -> (Option<String>, Result<Request, InvalidReason>) {
        let (id, request) = parse(text);
        (id.map(|id| id.get().to_owned()), request)
    }

    fn publish(text: &str) -> Publish {
        match read(text).1.unwrap() {
            Request::Publish(publish) => publish,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn request_is_parsed_with_its_id() {
        let text = r#"{"type":"subscribe","topic":"orders","client_id":"s1","last_n":5,"request_id":"r-1"}"#;
        let (id, request) = read(text);
        assert_eq!(id.as_deref(), Some("\"r-1\""));
        let Ok(Request::Subscribe(subscribe)) = request else {
            panic!("{request:?}")
        };
        assert_eq!(
            (subscribe.start, subscribe.policy),
            (Start::Last(5), SlowPolicy::Disconnect)
        );
        let (id, request) = read(r#"{"type":"ping","request_id":17}"#);
        assert_eq!(id.as_deref(), Some("17"));
        assert!(matches!(request, Ok(Request::Ping)));
    }

    #[test]
    fn resumed_receipts_are_checked_and_limited() {
        let receipts = |count| vec![format!("r1-{ID}-{ID}-0-0-1-1"); count];
        assert_eq!(
            resumed_receipts(&receipts(RESUMED_MAX)).unwrap().len(),
            RESUMED_MAX
        );
        assert!(
            resumed_receipts(&receipts(RESUMED_MAX + 1))
                .unwrap_err()
                .contains("at most")
        );
        assert!(
            resumed_receipts(&["7".to_owned()])
                .unwrap_err()
                .contains("not a receipt")
        );
    }

    #[test]
    fn payload_is_stored_as_compact_json() {
        let text = format!(
            r#"{{"type":"publish","topic":"orders","message":{{"id":"{ID}","payload":{{ "n" : 1.50 }}}}}}"#
        );
        let published = publish(&text);
        assert_eq!(published.message.value_bytes(), br#"{"n":1.50}"#);
        assert_eq!(published.id, Some(ID.parse().unwrap()));
        let null = publish(r#"{"type":"publish","topic":"t","message":{"payload":null}}"#);
        assert_eq!(null.message.value_bytes(), b"null");
        assert_eq!(null.id, None);
    }

    #[test]
    fn two_values_or_invalid_base64_are_refused() {
        for (fields, part) in [
            (r#""payload":1,"value":null"#, "not several"),
            (r#""payload_base64":"?""#, "invalid base64"),
        ] {
            let text = format!(r#"{{"type":"publish","topic":"t","message":{{{fields}}}}}"#);
            let refused = read(&text).1.unwrap_err();
            assert!(refused.contains(part), "{refused}");
        }
    }

    #[test]
    fn options_of_one_topic_are_refused_for_a_pattern() {
        for (option, part) in [
            (r#""policy":"disconnect""#, "a pattern of topics"),
            (r#""partitions":[1]"#, "not of a pattern"),
            (r#""resume":{"0":1}"#, "not of a pattern"),
        ] {
            let text = format!(r#"{{"type":"subscribe","topic":"t.*","client_id":"a",{option}}}"#);
            let refused = read(&text).1.unwrap_err();
            assert!(refused.contains(part), "{refused}");
        }
    }

    #[test]
    fn order_is_refused_with_a_long_wait_or_another_policy() {
        for (option, part) in [
            (r#""ordered_within_ms":60001"#, "at most 60000"),
            (r#""ordered_within_ms":5,"policy":"disconnect""#, "`pause`"),
        ] {
            let text = format!(r#"{{"type":"subscribe","topic":"t","client_id":"a",{option}}}"#);
            let refused = read(&text).1.unwrap_err();
            assert!(refused.contains(part), "{refused}");
        }
    }

    #[test]
    fn invalid_request_returns_reason_and_request_id() {
        let deep = format!(
            "{{\"type\":\"ping\",\"x\":{}1{}}}",
            "[".repeat(99),
            "]".repeat(99)
        );
        for (text, part) in [
            ("", "EOF"),
            ("{", "EOF"),
            ("[1]", "invalid type"),
            ("{\"type\":\"ping\"} x", "trailing"),
            (&deep, "nested too deeply"),
            (r#"{"topic":"t"}"#, "missing field `type`"),
            (r#"{"type":"fly"}"#, "type must be"),
            (r#"{"type":"ping","wings":2}"#, "unknown field `wings`"),
            (r#"{"type":"ping","request_id":{}}"#, "request_id must be"),
            (
                r#"{"type":"subscribe","client_id":"a"}"#,
                "topic is missing",
            ),
            (
                r#"{"type":"subscribe","topic":"t"}"#,
                "client_id is missing",
            ),
            (
                r#"{"type":"subscribe","topic":"t","client_id":"a","last_n":-1}"#,
                "invalid value: integer `-1`",
            ),
            (
                r#"{"type":"subscribe","topic":"t","client_id":"a","last_n":1e99}"#,
                "invalid type: floating point",
            ),
            (
                r#"{"type":"subscribe","topic":"t","client_id":"a","from":"noon"}"#,
                "from: `noon` is not a start position",
            ),
            (
                r#"{"type":"subscribe","topic":"t","client_id":"a","policy":"shrug"}"#,
                "unknown variant `shrug`",
            ),
            (r#"{"type":"publish","topic":"t"}"#, "message is missing"),
            (
                r#"{"type":"publish","topic":"t","message":{}}"#,
                "message.payload is missing",
            ),
            (
                r#"{"type":"publish","topic":"t","message":{"id":"7","payload":1}}"#,
                "message.id must be a valid UUID",
            ),
            (
                r#"{"type":"publish","topic":"t","message":{"payload":1},"ack":"all"}"#,
                "ack: `all` is none of",
            ),
            (r#"{"type":"join","topics":["t"]}"#, "group is missing"),
            (
                r#"{"type":"join","group":"g","topics":["t"],"max":0}"#,
                "from 1 to 1000",
            ),
            (
                r#"{"type":"join","group":"g","handle_timeout_ms":1}"#,
                "needs resume",
            ),
            (r#"{"type":"join","resume":{}}"#, "a list of receipts"),
            (
                r#"{"type":"subscribe","topic":"t","resume":[]}"#,
                "not a list",
            ),
            (
                r#"{"type":"subscribe","topic":"t","resume":{"a":1}}"#,
                "`a` is not the number",
            ),
            (r#"{"type":"settle","ack":"1"}"#, "a list of receipts"),
            (r#"{"type":"settle","ack":1}"#, "a list of receipts"),
            (
                r#"{"type":"settle","nack":[{"delay_ms":5}]}"#,
                "missing field `receipt`",
            ),
        ] {
            let wrong = read(text).1.unwrap_err();
            assert!(wrong.contains(part), "{text}: {wrong}");
        }
        let (id, request) = read(r#"{"type":"fly","request_id":"r-2"}"#);
        assert_eq!((id.as_deref(), request.is_err()), (Some("\"r-2\""), true));
    }
}
