//! Subscribers that use the gateway, and record all deliveries in the history.

use std::collections::BTreeMap;
use std::convert::Infallible;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use quorate_checker::{Content, ObservedRecord, RecordPosition};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::tools::torture::call_log::ClientCalls;
use crate::tools::torture::client_tasks::ClientTasks;
use crate::tools::torture::http::client::{GatewayClient, ResumedStream};
use crate::tools::torture::http::error::{AttemptError, fields};
use crate::tools::torture::http::gateways::{GatewayRequest, Gateways};
use crate::tools::torture::topic::TestTopic;

/// The kinds of clients, which are also the consumers in the history.
pub(crate) const EVENT_SUBSCRIBER: &str = "event_stream_subscriber";
pub(crate) const SOCKET_SUBSCRIBER: &str = "websocket_subscriber";

pub(crate) fn spawn(tasks: &mut ClientTasks, gateways: &Gateways, topic: &TestTopic) {
    let client = |kind, number| {
        topic.history.wants_everything(kind);
        GatewayClient::new(gateways, topic.calls.register(kind), number)
    };

    let events = EventSubscriber {
        topic: topic.clone(),
        last_id: None,
    };
    tasks.spawn_until_stop(client(EVENT_SUBSCRIBER, 0).keep_streaming(events));

    let socket = SocketSubscriber {
        topic: topic.clone(),
        next: (0..topic.partitions)
            .map(|partition| (partition, 0))
            .collect(),
    };
    tasks.spawn_until_stop(client(SOCKET_SUBSCRIBER, 1).keep_streaming(socket));
}

/// It resumes with `Last-Event-ID`.
struct EventSubscriber {
    topic: TestTopic,
    last_id: Option<String>,
}

impl ResumedStream for EventSubscriber {
    fn name(&self) -> &'static str {
        "subscribe"
    }

    async fn run(
        &mut self,
        client: &mut GatewayClient,
        has_progressed: &mut bool,
    ) -> Result<Infallible, AttemptError> {
        let path = format!("/v1/topics/{}/records?from=earliest", self.topic.name);
        let mut request = GatewayRequest::get(path);
        if let Some(id) = &self.last_id {
            request = request.header("last-event-id", id);
        }

        let mut events = client.open_events(request).await?;
        loop {
            let event = events.next().await?;
            record_delivery(&self.topic, &client.calls, &event.data)?;
            self.last_id = event.id;
            *has_progressed = true;
        }
    }
}

/// It resumes with a subscription for each partition.
struct SocketSubscriber {
    topic: TestTopic,
    /// The next offset of each partition.
    next: BTreeMap<u32, u64>,
}

impl ResumedStream for SocketSubscriber {
    fn name(&self) -> &'static str {
        "subscribe"
    }

    async fn run(
        &mut self,
        client: &mut GatewayClient,
        has_progressed: &mut bool,
    ) -> Result<Infallible, AttemptError> {
        let mut socket = client.open_socket().await?;
        let starts = self.next.clone();
        let mut receive = |event: &Value| {
            let position = record_delivery(&self.topic, &client.calls, event)?;
            self.next.insert(position.partition, position.offset + 1);
            *has_progressed = true;
            Ok(())
        };

        for (partition, offset) in starts {
            let request = json!({
                "type": "subscribe",
                "topic": self.topic.name,
                "client_id": partition.to_string(),
                "partitions": [partition],
                "from": format!("offset:{offset}"),
                "policy": "pause",
            });
            socket.request(&request, &mut receive).await?;
        }

        loop {
            receive(&socket.next().await?)?;
        }
    }
}

/// The aliases are the names on a WebSocket.
#[derive(Deserialize)]
struct RecordFields<'a> {
    partition: u32,
    offset: u64,
    key: Option<&'a str>,
    #[serde(alias = "ts")]
    timestamp: &'a str,
}

#[derive(Deserialize)]
struct ValueFields<'a> {
    #[serde(alias = "payload")]
    value: Option<&'a str>,
    #[serde(alias = "payload_base64")]
    value_base64: Option<&'a str>,
}

/// The value of a record in a response, an event stream or a WebSocket.
pub(crate) fn value_of(record: &Value) -> Result<Vec<u8>, AttemptError> {
    let found: ValueFields<'_> = fields(record.get("message").unwrap_or(record))?;
    match (found.value, found.value_base64) {
        (Some(text), None) => Ok(text.into()),
        (None, Some(text)) => STANDARD.decode(text).map_err(AttemptError::unexpected),
        _ => Err(AttemptError::unexpected(record)),
    }
}

fn record_delivery(
    topic: &TestTopic,
    calls: &ClientCalls,
    event: &Value,
) -> Result<RecordPosition, AttemptError> {
    let record: RecordFields<'_> = fields(event)?;
    let value = value_of(event)?;
    let appended: Timestamp = record.timestamp.parse().map_err(AttemptError::unexpected)?;

    let position = RecordPosition {
        partition: record.partition,
        offset: record.offset,
    };
    let name = record.key.map_or(&*value, str::as_bytes);
    let seen = ObservedRecord {
        position,
        key: String::from_utf8_lossy(name).into_owned(),
        content: Content::of(&value),
        time: 0,
    };
    topic.history.see(calls.kind, seen);
    calls.note_delivery(appended.try_into().map_err(AttemptError::unexpected)?);
    Ok(position)
}
