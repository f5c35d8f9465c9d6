//! Clients of the gateways. Each publishes to one partition and follows it, by HTTP or WebSocket.
//!
//! After an error a client goes to the next gateway and repeats its message with the same id, as
//! the reference tells it to.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use quorate_protocol::partition_of_key;
use quorate_tests::https::{Https, WebSocket, client_tls};
use quorate_tests::{Answer, Attempt, Content, NAME_HEADER, ObservedRecord, RecordPosition};
use rustls::ClientConfig;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::Message;

use crate::site::Site;
use crate::tally::REPEAT_PAUSE;
use crate::topic::Topic;
use crate::worker::{Worker, first_pause};

/// Below the 30 s after which a gateway closes an idle connection.
const PERIOD: Duration = Duration::from_secs(15);
/// The default delivery timeout of the other clients.
const DELIVERY_LIMIT: Duration = Duration::from_secs(30);

type WebResult<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub(crate) fn start(site: &Site, topic: &Arc<Topic>) -> Worker {
    let number = topic.add_producer();
    let key = format!("web-{number}");
    let mut gateways = VecDeque::from(site.gateways.clone());
    gateways.rotate_left(usize::try_from(number).unwrap() % gateways.len());
    let identity = &site.service(number).identity;
    let mut client = Box::new(WebClient {
        tls: client_tls(&identity.ca_file, Some(&identity.dir)),
        gateways,
        topic: Arc::clone(topic),
        number,
        partition: partition_of_key(key.as_bytes(), topic.partitions),
        key,
        sent: 0,
        next_offset: 0,
        http: None,
        socket: None,
    });
    site.load.spawn(|mut signals| async move {
        client.publish().await;
        signals.announce_ready();
        let mut pause = first_pause(number, PERIOD);
        while signals.pause(pause).await {
            client.publish().await;
            pause = PERIOD;
        }
    })
}

/// Opens a WebSocket, and sends its first request.
async fn open_socket(
    gateway: SocketAddr,
    tls: &ClientConfig,
    request: Value,
) -> WebResult<WebSocket> {
    let mut socket = Https::connect(gateway, tls).await?.upgrade().await?;
    socket.send(Message::text(request.to_string())).await?;
    Ok(socket)
}

struct WebClient {
    tls: ClientConfig,
    /// The first is in use.
    gateways: VecDeque<SocketAddr>,
    topic: Arc<Topic>,
    number: u32,
    key: String,
    partition: u32,
    sent: u64,
    next_offset: u64,
    /// A call takes the connection, and puts it back only if it succeeds.
    http: Option<Https>,
    socket: Option<WebSocket>,
}

impl WebClient {
    async fn publish(&mut self) {
        self.sent += 1;
        let id = format!("{:08x}-0000-4000-8000-{:012x}", self.number, self.sent);
        let attempt = Attempt {
            producer: self.number,
            partition: self.partition,
            number: self.sent,
            content: Content::of(id.as_bytes()),
            answers: Vec::new(),
        };
        self.topic.history.invoke(&id, attempt);
        let answer = timeout(DELIVERY_LIMIT, Box::pin(self.deliver(&id))).await;
        self.topic.settle(&id, answer.unwrap_or(Answer::Unknown));
    }

    async fn deliver(&mut self, id: &str) -> Answer {
        let message = json!({"id": id, "key": self.key, "value": id, "headers": {NAME_HEADER: id}});
        loop {
            // A message with several answers may be stored after a later one.
            self.topic.history.settle(id, Answer::Unknown);
            let (protocol, result) = if self.number.is_multiple_of(2) {
                ("HTTP", self.call_http(id, &message).await)
            } else {
                ("WebSocket", self.call_socket(id, &message).await)
            };
            match result {
                Ok(answer) => return answer,
                Err(error) => self.topic.tally.error(protocol, error),
            }
            self.gateways.rotate_left(1);
            sleep(REPEAT_PAUSE).await;
        }
    }

    async fn call_http(&mut self, id: &str, message: &Value) -> WebResult<Answer> {
        let mut http = match self.http.take() {
            Some(http) => http,
            None => Https::connect(self.gateways[0], &self.tls).await?,
        };
        let path = format!("/v1/topics/{}/records", self.topic.name);
        let body = json!({"records": [message]}).to_string();
        let reply: Value = http.call(&format!("POST {path}"), &body).await?.parse()?;
        let answer = self.record_receipt(id, &reply["results"][0])?;
        while !self.has_seen(answer) {
            let (partition, offset) = (self.partition, self.next_offset);
            let request = format!("GET {path}?partition={partition}&from=offset:{offset}");
            let page: Value = http.call(&request, "").await?.parse()?;
            for record in page["records"].as_array().ok_or("a page lacks records")? {
                self.see(&record["offset"], &record["value"])?;
            }
        }
        self.http = Some(http);
        Ok(answer)
    }

    async fn call_socket(&mut self, id: &str, message: &Value) -> WebResult<Answer> {
        let mut socket = match self.socket.take() {
            Some(socket) => socket,
            None => {
                let request = self.subscription();
                Box::pin(open_socket(self.gateways[0], &self.tls, request)).await?
            }
        };
        let topic = self.topic.name;
        let request =
            json!({"type": "publish", "topic": topic, "message": message, "request_id": id});
        socket.send(Message::text(request.to_string())).await?;
        let mut answer = Answer::Unknown;
        while !self.has_seen(answer) {
            let frame = socket.next().await.ok_or("the gateway has closed it")??;
            let Message::Text(text) = frame else { continue };
            let reply: Value = text.parse()?;
            match reply["type"].as_str() {
                Some("event") => self.see(&reply["offset"], &reply["message"]["payload"])?,
                Some("ack") if reply["request_id"] == id => {
                    answer = self.record_receipt(id, &reply)?
                }
                Some("error") => return Err(reply["error"].to_string().into()),
                _ => {}
            }
        }
        self.socket = Some(socket);
        Ok(answer)
    }

    fn subscription(&self) -> Value {
        json!({
            "type": "subscribe",
            "topic": self.topic.name,
            "client_id": self.key,
            "partitions": [self.partition],
            "from": format!("offset:{}", self.next_offset),
        })
    }

    /// A receipt is checked even if the connection fails right after it.
    fn record_receipt(&self, id: &str, receipt: &Value) -> WebResult<Answer> {
        let offset = receipt["offset"].as_u64();
        let duplicate = receipt["duplicate"] == true;
        if offset.is_none() && !duplicate {
            return Err(format!("a receipt lacks its offset: {receipt}").into());
        }
        let answer = Answer::Applied { offset, duplicate };
        self.topic.history.settle(id, answer);
        Ok(answer)
    }

    /// Whether the client has read its partition up to its own message.
    fn has_seen(&self, answer: Answer) -> bool {
        let Answer::Applied { offset, .. } = answer else {
            return false;
        };
        offset.is_none_or(|offset| offset < self.next_offset)
    }

    fn see(&mut self, offset: &Value, value: &Value) -> WebResult<()> {
        let offset = offset.as_u64().ok_or("a record lacks its offset")?;
        let value = value.as_str().ok_or("a record lacks its value")?;
        let seen = ObservedRecord {
            position: RecordPosition {
                partition: self.partition,
                offset,
            },
            key: value.to_owned(),
            content: Content::of(value.as_bytes()),
            time: 0,
        };
        self.topic.history.see(&self.key, seen);
        self.next_offset = offset + 1;
        Ok(())
    }
}
