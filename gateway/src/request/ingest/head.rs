//! What the URL and the headers of a request say about its messages: format, key, ids and headers.

use axum::http::{HeaderMap, HeaderName, header};
use bytes::Bytes;
use quorate::{Message, MessageId};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::problem::Problem;
use crate::request::ingest::cloud_event::{self, BATCHED, HEADER_PREFIX, STRUCTURED, unquoted};
use crate::request::ingest::json_field::JsonField;
use crate::request::ingest::split::{BodySplit, without_mark};
use crate::request::json::{CONTENT_TYPE, JSON, is_json_type, is_shallow};
use crate::request::message::{HEADER_OVERHEAD, MESSAGE_OVERHEAD, check_request_id};

const NDJSON: [&str; 5] = [
    "application/x-ndjson",
    "application/ndjson",
    "application/jsonl",
    "application/jsonlines",
    "application/x-jsonlines",
];
/// The headers that carry credentials. A subprotocol can be a token.
const SECRET_HEADERS: [&str; 5] = [
    "authorization",
    "proxy-authorization",
    "cookie",
    "set-cookie",
    "sec-websocket-protocol",
];
/// The namespace of request ids that are not UUIDs. Stored ids depend on it, so it never changes.
const REQUEST_IDS: MessageId = MessageId::new(0xd4a8_06f1_5b7e_4c39_9a20_e6c3_71b8_f52d);
/// The namespace of principals, for ids in the scope of a sender. It never changes either.
const SENDERS: MessageId = MessageId::new(0x91f4_2d68_c7a0_4be5_83b1_0e6d_4a95_f7c2);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct IngestParameters {
    /// One message for the body, for each line, or for each element of a JSON array; default: by
    /// the content type.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    #[cfg_attr(test, schemars(extend("enum" = ["none", "lines", "array"])))]
    split: Option<BodySplit>,
    /// The key of all messages.
    key: Option<String>,
    /// The request header whose value is the key of all messages.
    key_header: Option<String>,
    /// The JSON field that has the key of each message: a name, or a JSON Pointer.
    key_field: Option<String>,
    /// The request header that identifies the request, such as a delivery id.
    id_header: Option<String>,
    /// The request headers to store with each message, separated by commas.
    keep_headers: Option<String>,
    /// The JSON field that identifies each message: a name, or a JSON Pointer such as `/data/id`.
    id_field: Option<String>,
    /// With `sender`, equal ids of different principals are not duplicates; with `topic`, they are.
    /// Unless this is given, the ids of CloudEvents count for the topic, and others for the sender.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    #[cfg_attr(test, schemars(extend("enum" = ["topic", "sender"])))]
    id_scope: Option<IdScope>,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum IdScope {
    Topic,
    Sender,
}

/// What each value must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueSyntax {
    Any,
    Json,
    CloudEvent,
}

/// Where the ids of a request's messages come from.
#[derive(Debug)]
enum MessageIds {
    /// The only message has this id.
    Single(MessageId),
    /// Message i gets the UUIDv5 of this id and i, as on the JSON route.
    Numbered(MessageId),
    /// Each value has its id in this field.
    InField(JsonField),
    /// A value that is a CloudEvent has an id, and others have none.
    OfValues,
}

#[derive(Debug)]
pub(crate) struct IngestHead {
    pub(super) split: BodySplit,
    syntax: ValueSyntax,
    ids: MessageIds,
    /// The namespace of the principal, if ids are scoped by it.
    sender: Option<MessageId>,
    /// At most one of these two is set.
    key: Option<Bytes>,
    key_field: Option<JsonField>,
    headers: Vec<(String, Bytes)>,
}

impl IngestHead {
    pub(crate) fn parse(
        parameters: IngestParameters,
        headers: &HeaderMap,
        principal: &str,
    ) -> Result<Self, Problem> {
        let media_type = media_type(headers);
        let has_events = [STRUCTURED, BATCHED].contains(&media_type.as_str());
        let is_ndjson = NDJSON.contains(&media_type.as_str());
        let binary_event = if has_events {
            None
        } else {
            cloud_event::id_in_headers(headers).map_err(Problem::invalid)?
        };
        let split = match parameters.split {
            Some(split) => split,
            None if media_type == BATCHED => BodySplit::Array,
            None if is_ndjson && binary_event.is_none() => BodySplit::Lines,
            None => BodySplit::None,
        };
        let (syntax, value_type) = match split {
            BodySplit::None if media_type == STRUCTURED => (ValueSyntax::CloudEvent, None),
            BodySplit::None => (ValueSyntax::Any, None),
            _ if has_events => (ValueSyntax::CloudEvent, Some(STRUCTURED)),
            BodySplit::Lines if !is_ndjson && !is_json_type(media_type.as_bytes()) => {
                (ValueSyntax::Any, None)
            }
            BodySplit::Lines | BodySplit::Array => (ValueSyntax::Json, Some(JSON)),
        };

        // The source of a CloudEvent already tells the senders apart, whoever passes it on.
        let has_event_ids = (binary_event.is_some() || syntax == ValueSyntax::CloudEvent)
            && parameters.id_field.is_none()
            && parameters.id_header.is_none();
        let is_scoped = match parameters.id_scope {
            Some(scope) => scope == IdScope::Sender,
            None => !has_event_ids,
        };
        let sender = is_scoped.then(|| MessageId::named(SENDERS, principal.as_bytes()));

        let ids = match (parameters.id_field, &parameters.id_header, binary_event) {
            (Some(_), Some(_), _) => {
                return Err(Problem::invalid("give `id_field` or `id_header`, not both"));
            }
            (Some(name), None, _) => MessageIds::InField(JsonField::parse("id_field", name)?),
            (None, Some(name), _) => numbered_by(headers, name)?,
            (None, None, Some(id)) if split == BodySplit::None => MessageIds::Single(id),
            (None, None, Some(id)) => MessageIds::Numbered(id),
            _ if syntax != ValueSyntax::CloudEvent && headers.contains_key("idempotency-key") => {
                numbered_by(headers, "idempotency-key")?
            }
            _ => MessageIds::OfValues,
        };

        let key = match (parameters.key, &parameters.key_header) {
            (Some(_), Some(_)) => {
                return Err(Problem::invalid("give `key` or `key_header`, not both"));
            }
            (None, Some(name)) => Some(Bytes::copy_from_slice(only_value(headers, name)?)),
            (key, None) => key.map(Bytes::from),
        };
        let key_field = parameters
            .key_field
            .map(|name| JsonField::parse("key_field", name))
            .transpose()?;
        if key.is_some() && key_field.is_some() {
            return Err(Problem::invalid(
                "give `key_field` without `key` and `key_header`",
            ));
        }

        let listed = parameters.keep_headers.unwrap_or_default();
        let mut head = Self {
            split,
            syntax,
            ids,
            sender,
            key,
            key_field,
            headers: kept_headers(headers, &listed, binary_event.is_some())?,
        };
        let sent_type = headers.get(header::CONTENT_TYPE);
        let sent_type = sent_type.map(|value| Bytes::copy_from_slice(value.as_bytes()));
        head.set_header(CONTENT_TYPE, value_type.map(Bytes::from).or(sent_type));
        Ok(head)
    }

    /// Gives all messages this header, if there is a value.
    pub(crate) fn set_header(&mut self, name: &str, value: Option<Bytes>) {
        if let Some(value) = value {
            self.headers.retain(|(kept, _)| kept != name);
            self.headers.push((name.to_owned(), value));
        }
    }

    /// Returns the length of the key that a value has in itself, or why it cannot become a message.
    pub(super) fn check(&self, value: &[u8]) -> Result<usize, String> {
        let has_fields = self.key_field.is_some() || matches!(self.ids, MessageIds::InField(_));
        if self.syntax == ValueSyntax::Any && !has_fields {
            return Ok(0);
        }

        let text = without_mark(value);
        if !is_shallow(text) {
            return Err("the JSON is nested too deeply".to_owned());
        }
        serde_json::from_slice::<&RawValue>(text).map_err(|error| {
            // The caller names the line of the body.
            format!("invalid JSON: {error}").replace(" at line 1 column", " at column")
        })?;
        self.id_in(value)?;
        Ok(self.key_in(value)?.map_or(0, |key| key.len()))
    }

    fn key_in(&self, value: &[u8]) -> Result<Option<Bytes>, String> {
        let field = self.key_field.as_ref();
        field
            .map(|field| field.text_in(without_mark(value)).map(Bytes::from))
            .transpose()
    }

    /// The id that a value has in itself.
    fn id_in(&self, value: &[u8]) -> Result<Option<MessageId>, String> {
        let text = without_mark(value);
        match (&self.ids, self.syntax) {
            (MessageIds::InField(field), _) => field.id_in(text).map(Some),
            (_, ValueSyntax::CloudEvent) => cloud_event::id_in_json(text).map(Some),
            _ => Ok(None),
        }
    }

    fn message_id(&self, at: usize, value: &[u8]) -> Option<MessageId> {
        let id = match self.ids {
            MessageIds::Single(id) => id,
            MessageIds::Numbered(id) => MessageId::named(id, at.to_string().as_bytes()),
            MessageIds::InField(_) | MessageIds::OfValues => match self.id_in(value) {
                Ok(id) => id?,
                Err(_) => unreachable!("a value is checked before it becomes a message"),
            },
        };
        let scoped = |sender| MessageId::named(sender, id.to_string().as_bytes());
        Some(self.sender.map_or(id, scoped))
    }

    /// The size of the key and the headers that each message gets from the request.
    pub(super) fn copied_bytes(&self) -> usize {
        let headers = self.headers.iter();
        let headers: usize = headers.map(|(name, value)| name.len() + value.len()).sum();
        headers + self.key.as_ref().map_or(0, Bytes::len)
    }

    /// The memory of this many messages beyond the estimate from the length of the body.
    pub(super) fn overhead(&self, count: usize) -> u64 {
        // As on the JSON route, the overhead of a message includes its content type.
        let each = MESSAGE_OVERHEAD + self.headers.len().saturating_sub(1) * HEADER_OVERHEAD;
        (count.saturating_sub(1) * each + 2 * count * self.copied_bytes()) as u64
    }

    /// Message number `at` of the request. Its value must have passed [`Self::check`].
    pub(super) fn message(&self, at: usize, value: Bytes) -> Message {
        let id = self.message_id(at, &value);
        let Ok(own_key) = self.key_in(&value) else {
            unreachable!("a value is checked before it becomes a message");
        };

        let mut message = Message::new(value);
        if let Some(id) = id {
            message = message.id(id);
        }
        if let Some(key) = own_key.or_else(|| self.key.clone()) {
            message = message.key(key);
        }
        for (name, value) in &self.headers {
            message = message.header(name.clone(), value.clone());
        }
        message
    }
}

/// The content type in lower case and without parameters; empty if there is none.
pub(crate) fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE);
    let name = value.and_then(|value| value.as_bytes().split(|byte| *byte == b';').next());
    String::from_utf8_lossy(name.unwrap_or_default().trim_ascii()).to_ascii_lowercase()
}

/// Every header that the URL names passes here.
fn storable(name: &str) -> Result<HeaderName, Problem> {
    let name = HeaderName::try_from(name.trim())
        .map_err(|_| Problem::invalid(format!("{name:?} in the URL is not a header name")))?;
    if SECRET_HEADERS.contains(&name.as_str()) {
        return Err(Problem::invalid(format!(
            "the header {name} has credentials, which are never stored: remove it from the URL"
        )));
    }
    Ok(name)
}

fn only_value<'a>(headers: &'a HeaderMap, name: &str) -> Result<&'a [u8], Problem> {
    let mut values = headers.get_all(storable(name)?).iter();
    match (values.next(), values.next()) {
        (Some(value), None) => Ok(value.as_bytes()),
        (Some(_), Some(_)) => Err(Problem::invalid(format!(
            "the header {name} is repeated: send it once"
        ))),
        (None, _) => Err(Problem::invalid(format!(
            "the header {name} is missing: send it, or remove it from the URL"
        ))),
    }
}

fn numbered_by(headers: &HeaderMap, name: &str) -> Result<MessageIds, Problem> {
    let value = unquoted(only_value(headers, name)?);
    // An unset variable in the sender's template would make all its requests duplicates.
    if value.is_empty() {
        return Err(Problem::invalid(format!(
            "the header {name} is empty: give each request its own id"
        )));
    }
    let uuid = str::from_utf8(&value)
        .ok()
        .and_then(|text| text.parse().ok());
    let id = uuid.unwrap_or_else(|| MessageId::named(REQUEST_IDS, &value));
    check_request_id(name, id).map(MessageIds::Numbered)
}

fn kept_headers(
    headers: &HeaderMap,
    listed: &str,
    is_binary_event: bool,
) -> Result<Vec<(String, Bytes)>, Problem> {
    let listed = listed.split_terminator(',').map(storable);
    let listed = listed.collect::<Result<Vec<_>, _>>()?;
    let is_attribute = |name: &str| is_binary_event && name.starts_with(HEADER_PREFIX);
    let kept = headers
        .iter()
        .filter(|(name, _)| listed.contains(name) || is_attribute(name.as_str()))
        .map(|(name, value)| (name.to_string(), Bytes::copy_from_slice(value.as_bytes())));
    Ok(kept.collect())
}
