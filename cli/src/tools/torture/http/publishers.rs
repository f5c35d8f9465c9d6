//! Publishers that use the gateway, and record every outcome in the history.

use std::time::Duration;

use quorate::MessageId;
use quorate_checker::{Answer, Attempt, Content};
use quorate_protocol::partition_of_key;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::MissedTickBehavior;

use crate::failure::Failure;
use crate::tools::torture::client_tasks::ClientTasks;
use crate::tools::torture::http::client::GatewayClient;
use crate::tools::torture::http::error::{AttemptError, fields};
use crate::tools::torture::http::gateways::{GatewayRequest, Gateways};
use crate::tools::torture::http::socket::GatewaySocket;
use crate::tools::torture::producers::PRODUCERS;
use crate::tools::torture::topic::TestTopic;

/// The number before it is that of the other version's publisher.
const FIRST_PRODUCER: u32 = PRODUCERS + 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PublishRoute {
    Records,
    Ingest,
    WebSocket,
}

/// Starts a publisher for each route, which sends a message in each `interval`.
pub(crate) fn spawn(
    tasks: &mut ClientTasks,
    gateways: &Gateways,
    topic: &TestTopic,
    interval: Duration,
) {
    let routes = [
        (PublishRoute::Records, "http_publisher"),
        (PublishRoute::Ingest, "ingest_publisher"),
        (PublishRoute::WebSocket, "websocket_publisher"),
    ];
    for (number, (route, kind)) in (FIRST_PRODUCER..).zip(routes) {
        let publisher = GatewayPublisher {
            client: GatewayClient::new(gateways, topic.calls.register(kind), number as usize),
            topic: topic.clone(),
            route,
            number,
            socket: None,
        };
        tasks.tasks.spawn(publisher.run(interval));
    }
}

#[derive(Deserialize)]
struct ReceiptFields {
    offset: Option<u64>,
    duplicate: bool,
}

#[derive(Deserialize)]
struct PublishedFields {
    results: [ReceiptFields; 1],
}

#[derive(Deserialize)]
struct IngestedFields {
    duplicates: u64,
}

/// It has one message in flight, so its messages keep their order despite retries.
struct GatewayPublisher {
    client: GatewayClient,
    topic: TestTopic,
    route: PublishRoute,
    number: u32,
    socket: Option<GatewaySocket>,
}

impl GatewayPublisher {
    async fn run(mut self, interval: Duration) -> Result<(), Failure> {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        for number in 0.. {
            ticks.tick().await;
            self.publish(number).await;
            if self.topic.is_stopped() {
                break;
            }
        }
        Ok(())
    }

    async fn publish(&mut self, number: u64) {
        let key = format!("{}-{number}", self.number);
        // JSON and event streams must escape these characters.
        let value = format!("\"{key}\"\n\\é");
        let attempt = Attempt {
            producer: self.number,
            partition: partition_of_key(key.as_bytes(), self.topic.partitions),
            number,
            content: Content::of(value.as_bytes()),
            answers: Vec::new(),
        };
        self.topic.history.invoke(&key, attempt);

        let began = self.client.calls.now();
        let receipt = loop {
            let error = match self.send(&key, &value).await {
                Ok(receipt) => break Some(receipt),
                Err(error) => error,
            };
            if !self.client.recover("publish", began, error).await {
                break None;
            }
        };
        self.client.calls.note_wait_since(began);

        let history = &self.topic.history;
        if let Some(ReceiptFields { offset, duplicate }) = receipt {
            self.client.calls.complete(1);
            history.settle(&key, Answer::Applied { offset, duplicate });
        } else {
            // Several outcomes tell the checker that an attempt may be stored after later messages.
            history.settle(&key, Answer::Unknown);
            history.settle(&key, Answer::Unknown);
        }
    }

    /// All attempts for a message have the same id.
    async fn send(&mut self, key: &str, value: &str) -> Result<ReceiptFields, AttemptError> {
        let topic = &self.topic.name;
        let id = MessageId::hash(key).to_string();
        let message = json!({"id": id, "key": key, "value": value});

        match self.route {
            PublishRoute::Records => {
                let path = format!("/v1/topics/{topic}/records");
                let request = GatewayRequest::json(path, &json!({"records": [message]}));
                let PublishedFields { results: [receipt] } = self.client.attempt(&request).await?;
                Ok(receipt)
            }
            PublishRoute::Ingest => {
                // Gateways of different versions differ in the default scope.
                let path = format!("/v1/topics/{topic}/ingest?key={key}&id_scope=topic");
                let request = GatewayRequest::post(path, "text/plain", value.to_owned());
                let request = request.header("idempotency-key", key);
                let IngestedFields { duplicates } = self.client.attempt(&request).await?;
                Ok(ReceiptFields {
                    offset: None,
                    duplicate: duplicates > 0,
                })
            }
            PublishRoute::WebSocket => {
                let mut socket = match self.socket.take() {
                    Some(socket) => socket,
                    None => self.client.open_socket().await?,
                };
                let request = json!({"type": "publish", "topic": topic, "message": message});
                let refuse = |event: &Value| Err(AttemptError::unexpected(event));
                let receipt = fields(&socket.request(&request, refuse).await?)?;

                self.socket = Some(socket);
                Ok(receipt)
            }
        }
    }
}
