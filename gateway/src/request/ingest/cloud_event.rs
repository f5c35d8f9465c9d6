//! The message id of a CloudEvent, which is the same in all modes of the HTTP binding.

use axum::http::HeaderMap;
use percent_encoding::percent_decode;
use quorate::MessageId;
use serde::Deserialize;

/// The media types of the structured and the batched mode.
pub(super) const STRUCTURED: &str = "application/cloudevents+json";
pub(super) const BATCHED: &str = "application/cloudevents-batch+json";
/// In the binary mode, each attribute is a header with this prefix.
pub(super) const HEADER_PREFIX: &str = "ce-";

/// Stored ids depend on it, so it never changes.
const SOURCES: MessageId = MessageId::new(0x7c1e_52b4_90d3_4a6f_b8e1_3f5a_c29d_0e47);

#[derive(Deserialize)]
struct EventIdentity {
    source: String,
    id: String,
}

impl EventIdentity {
    fn message_id(&self) -> Result<MessageId, String> {
        if self.source.is_empty() || self.id.is_empty() {
            return Err("the `source` and `id` of a CloudEvent must not be empty".to_owned());
        }
        let source = MessageId::named(SOURCES, self.source.as_bytes());
        Ok(MessageId::named(source, self.id.as_bytes()))
    }
}

pub(super) fn id_in_json(event: &[u8]) -> Result<MessageId, String> {
    // Serde would also take the fields from an array.
    if !event.trim_ascii_start().starts_with(b"{") {
        return Err("a CloudEvent must be a JSON object".to_owned());
    }
    serde_json::from_slice::<EventIdentity>(event)
        .map_err(|error| format!("invalid CloudEvent: {error}"))?
        .message_id()
}

/// `None` if the request is not in the binary mode.
pub(super) fn id_in_headers(headers: &HeaderMap) -> Result<Option<MessageId>, String> {
    if !headers.contains_key("ce-specversion") && !headers.contains_key("ce-id") {
        return Ok(None);
    }
    let attribute = |name: &str| {
        let value = headers
            .get(name)
            .ok_or_else(|| format!("a CloudEvent needs the header {name}"))?;
        // A `%` without two digits stays, which suits senders that encode nothing.
        String::from_utf8(percent_decode(&unquoted(value.as_bytes())).collect())
            .map_err(|_| format!("the header {name} must be percent-encoded UTF-8"))
    };
    let identity = EventIdentity {
        source: attribute("ce-source")?,
        id: attribute("ce-id")?,
    };
    identity.message_id().map(Some)
}

/// The content of a quoted string (RFC 9110 §5.6.4), or else the value itself.
pub(super) fn unquoted(value: &[u8]) -> Vec<u8> {
    let [b'"', quoted @ .., b'"'] = value else {
        return value.to_vec();
    };
    let mut is_escape = false;
    let content = quoted.iter().copied().filter(|byte| {
        is_escape = !is_escape && *byte == b'\\';
        !is_escape
    });
    content.collect()
}
