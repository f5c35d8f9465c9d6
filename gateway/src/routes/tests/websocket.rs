//! The schemas of WebSocket messages.
//!
//! One Rust type covers several kinds of message, so each kind lists the fields that it has:
//! `name` is required, `name?` optional, `name=a|b` one of these words, and `name:TYPE` the
//! alternative of that JSON type. Every field of the Rust types must occur in some kind.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::feeds::event_format::EventObject;
use crate::live::reply_writer::{
    AckContent, ErrorContent, GroupAck, GroupContent, GroupGap, InfoContent, LostJob,
    PublishReceipt, SocketMessage,
};
use crate::live::request::RequestFields;
use crate::routes::tests::schemas::Schemas;

const REQUESTS: [&str; 9] = [
    "type=subscribe request_id? topic client_id last_n? from? partitions? policy? ordered_within_ms? raw? \
     resume:object? after? background?",
    "type=unsubscribe request_id? topic client_id",
    "type=publish request_id? topic ack:string? message",
    "type=join request_id? group topics from? max? one_per_partition? raw? name? resume:array? previous? \
     create? handle_timeout_ms? requeue_later? ahead?",
    "type=leave request_id? group",
    "type=settle request_id? ack:array? nack? reject? extend? extend_except? requeue?",
    "type=ping request_id?",
    "type=stop request_id? group requeue?",
    "type=renew request_id? token",
];

const MESSAGES: [&str; 13] = [
    "type=ack request_id? topic status=ok client_id resume? position? ts",
    "type=ack request_id? topic status=ok id partition offset term level duplicate ts",
    "type=event topic client_id partition offset key? key_base64? headers? message ts late? tombstone? \
     tombstone_at_expiry? publisher?",
    "type=error request_id? error qrt retryable outcome topic? client_id? resume? group? ts",
    "type=info msg=caught_up|topic_deleted|draining topic client_id position? ts",
    "type=info msg=gap topic client_id partition from to reason ts",
    "type=ack request_id? group? status=ok inherited? warnings? lease_ms? member? ts",
    "type=event topic partition offset key? key_base64? headers? message ts group attempt \
     derived_id result_id id_seed topic_id receipt tombstone? tombstone_at_expiry? publisher?",
    "type=info msg=gap topic group partition from to reason ts",
    "type=info msg=draining group ts",
    "type=pong request_id? ts",
    "type=info msg=lost group receipt ts",
    "type=info msg=recalled group topic partition ts",
];

/// Adds `SocketRequest` and `SocketMessage` to the components.
pub(super) fn components(mut schemas: Schemas) -> Map<String, Value> {
    let request = [schemas.request::<RequestFields>()];
    let replies = [
        schemas.response::<SocketMessage<'_, AckContent<'_>>>(),
        schemas.response::<GroupContent<'_, ErrorContent<'_>>>(),
        schemas.response::<InfoContent<'_>>(),
        schemas.response::<GroupAck>(),
        schemas.response::<GroupGap<'_>>(),
        schemas.response::<PublishReceipt>(),
        schemas.response::<LostJob<'_>>(),
    ];
    let mut events = vec![schemas.response::<EventObject<'_>>()];
    let mut components = schemas.into_components();
    // The fields that are appended to an encoded event are those of a record taken over HTTP.
    let taken = &components["TakenRecord"]["properties"];
    let appended = ["attempt", "derived_id", "result_id", "topic_id", "receipt"];
    let appended: Map<_, _> = appended
        .into_iter()
        .map(|name| (name.to_owned(), taken[name].clone()))
        .collect();
    events.push(json!({"properties": appended}));
    let seed =
        "The id of result N is the id of the name that has id_seed, N and the group as lines.";
    events.push(json!({"properties": {"id_seed": {"type": "string", "description": seed}}}));

    let request = json!({
        "description": "A message from the client, sent as one text message.",
        "oneOf": kinds(&REQUESTS, &fields(&request), &Map::new()),
    });

    let mut messages = kinds(&MESSAGES, &fields(&replies), &fields(&events));
    for kind in &mut messages {
        // A later version may add fields. Only `topic` tells the other acks from the plain one.
        kind.as_object_mut().unwrap().remove("additionalProperties");
        if kind["required"] == json!(["type", "status", "ts"]) {
            kind["not"] = json!({"required": ["topic"]});
        }
    }
    let message = json!({
        "description": "A message from the gateway, sent as one text message.",
        "oneOf": messages,
    });
    components.insert("SocketRequest".to_owned(), request);
    components.insert("SocketMessage".to_owned(), message);
    components
}

/// The properties of several objects. Of those with the same name, the last one counts.
fn fields(objects: &[Value]) -> Map<String, Value> {
    objects
        .iter()
        .flat_map(|object| object["properties"].as_object().unwrap().clone())
        .collect()
}

/// One schema for each list of fields. In an event, `of_events` take precedence over `fields`.
fn kinds(
    lists: &[&str],
    fields: &Map<String, Value>,
    of_events: &Map<String, Value>,
) -> Vec<Value> {
    let mut unused: BTreeSet<_> = fields
        .keys()
        .chain(of_events.keys())
        .map(String::as_str)
        .collect();
    let mut kinds = Vec::new();
    for list in lists {
        let mut properties = Map::new();
        let mut required = Vec::new();
        for entry in list.split(' ') {
            let field = entry.trim_end_matches('?');
            let (name, detail) = field.split_once(['=', ':']).unwrap_or((field, ""));
            let of_event = of_events
                .get(name)
                .filter(|_| list.starts_with("type=event"));
            let mut schema = of_event.unwrap_or_else(|| &fields[name]).clone();
            if field.contains('=') {
                schema["enum"] = detail.split('|').collect();
            } else if field.contains(':') {
                let mut choices = schema["oneOf"].as_array().unwrap().iter();
                schema = choices
                    .find(|choice| choice["type"] == detail)
                    .unwrap()
                    .clone();
            }
            if field == entry {
                required.push(name);
            }
            unused.remove(name);
            properties.insert(name.to_owned(), schema);
        }
        kinds.push(json!({
            "type": "object",
            "properties": properties,
            "required": required,
            "additionalProperties": false,
        }));
    }
    assert!(unused.is_empty(), "no kind of message has {unused:?}");
    kinds
}
