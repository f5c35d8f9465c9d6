//! Attempts at the gateway, on connections that stay open between requests.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::{SinkExt, StreamExt};
use quorate_tests::eventually;
use rustls_pki_types::ServerName;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::https::UPGRADE;
use crate::lockout::cells::{Credential, Door};
use crate::lockout::holder::{Holder, bearer};
use crate::lockout::site::{GUARD, KEY, Port, Site, TOPIC};
use crate::lockout::verdict::{DELIVERY_TIME_MAX, Obstacle, Verdict, closed, delivers};

pub(super) fn broken(error: io::Error) -> Obstacle {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::AlertReceived(_)) => Obstacle::Refused(error.to_string()),
        _ => closed(error),
    }
}

/// A TLS connection to the guard's gateway.
pub(super) async fn connect(
    tls: rustls::ClientConfig,
    site: &Site,
) -> Verdict<TlsStream<TcpStream>> {
    let address = site.files.address(GUARD, Port::Gateway);
    let tcp = TcpStream::connect(address).await.map_err(closed)?;
    tcp.set_nodelay(true).unwrap();
    let connecting = TlsConnector::from(Arc::new(tls)).connect(ServerName::from(address.ip()), tcp);
    connecting.await.map_err(broken)
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// A connection for requests, or for one event stream.
pub(super) struct HttpVisit {
    stream: BufReader<TlsStream<TcpStream>>,
    follows: bool,
}

impl HttpVisit {
    pub(super) async fn connect(site: &Site, holder: &Holder) -> Verdict<Self> {
        let mut visit = Self {
            stream: BufReader::new(connect(holder.tls(site, b"http/1.1"), site).await?),
            follows: false,
        };
        let logs_in = matches!(holder.row.0, Credential::Link | Credential::Login);
        if logs_in && holder.header.borrow().is_empty() {
            let link = holder.links.borrow().last().unwrap().clone();
            let (head, _) = visit
                .send(&format!("GET /login?token={link}"), "", "")
                .await?;
            let (cookie, _) = header(&head, "set-cookie")
                .unwrap()
                .split_once(';')
                .unwrap();
            holder.header.replace(format!("Cookie: {cookie}\r\n"));
            holder.links.borrow_mut().pop();
        }
        Ok(visit)
    }

    /// Returns the head of a successful response, and its body unless that is a stream.
    async fn send(
        &mut self,
        request: &str,
        headers: &str,
        body: &str,
    ) -> Verdict<(String, String)> {
        let text = format!(
            "{request} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n{headers}\r\n{body}",
            body.len()
        );
        self.stream
            .write_all(text.as_bytes())
            .await
            .map_err(broken)?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if self.stream.read_line(&mut head).await.map_err(broken)? == 0 {
                return Err(closed("the gateway has closed the connection"));
            }
        }
        let length = header(&head, "content-length").map_or(0, |text| text.parse().unwrap());
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body).await.map_err(broken)?;
        let body = String::from_utf8(body).unwrap();
        match head[9..12].parse().unwrap() {
            100..=399 => Ok((head, body)),
            401 => Err(Obstacle::Refused(body)),
            403 => Err(Obstacle::Denied(body)),
            _ => Err(Obstacle::Undecided(body)),
        }
    }

    /// Does what the holder comes to this door for.
    pub(super) async fn attempt(&mut self, holder: &Holder, door: Door, tick: &str) -> Verdict {
        let credentials = holder.header.borrow().clone();
        match (door, holder.row.0) {
            (Door::Events, _) if self.follows => {
                let is_delivered = delivers(&mut self.stream, tick).await?;
                is_delivered
                    .then_some(())
                    .ok_or_else(|| closed("the stream has ended"))
            }
            (Door::Events, _) => {
                let request = format!("GET /v1/topics/{TOPIC}/records");
                let headers = credentials + "Accept: text/event-stream\r\nConnection: close\r\n";
                self.send(&request, &headers, "").await?;
                self.follows = true;
                Ok(())
            }
            (Door::Dashboard, _) => {
                let (_, page) = self.send("GET /dashboard/pulse", &credentials, "").await?;
                let page: Value = serde_json::from_str(&page).unwrap();
                let hidden = || Obstacle::Denied("the page does not show the topic".to_owned());
                (page["topics"][0]["name"] == TOPIC)
                    .then_some(())
                    .ok_or_else(hidden)
            }
            (Door::Ingest, _) => {
                let request = format!("POST /v1/topics/{TOPIC}/ingest?key={KEY}");
                let credentials = match credentials.strip_prefix("Authorization: Bearer ") {
                    Some(token) => {
                        let pair = STANDARD.encode(format!("holder:{}", token.trim()));
                        format!("Authorization: Basic {pair}\r\n")
                    }
                    None => credentials,
                };
                self.send(&request, &credentials, "1").await.map(drop)
            }
            (_, Credential::Receipt) => {
                let request = format!("POST /v1/groups/{}/settle", holder.name());
                let body = json!({"extend": [holder.receipt]}).to_string();
                let (_, settled) = self.send(&request, &credentials, &body).await?;
                let is_valid = !settled.contains(&holder.receipt);
                is_valid.then_some(()).ok_or(Obstacle::Refused(settled))
            }
            _ => {
                let request = format!("POST /v1/topics/{TOPIC}/records");
                let body = json!({"records": [{"key": KEY, "value": "x"}]}).to_string();
                self.send(&request, &credentials, &body).await.map(drop)
            }
        }
    }
}

/// A WebSocket, with a subscription once one was accepted.
pub(super) struct SocketVisit {
    socket: WebSocketStream<BufReader<TlsStream<TcpStream>>>,
    follows: bool,
}

impl SocketVisit {
    pub(super) async fn connect(site: &Site, holder: &Holder) -> Verdict<Self> {
        let mut visit = HttpVisit::connect(site, holder).await?;
        let headers = holder.header.borrow().clone() + UPGRADE;
        visit.send("GET /v1/ws", &headers, "").await?;
        Ok(Self {
            socket: WebSocketStream::from_raw_socket(visit.stream, Role::Client, None).await,
            follows: false,
        })
    }

    /// Gets the record of the open subscription, or else opens one.
    pub(super) async fn attempt(&mut self, tick: &str) -> Verdict {
        if self.follows {
            let delivered = tokio::time::timeout(DELIVERY_TIME_MAX, self.expect(tick)).await;
            let silent = |_| Obstacle::Undecided("the socket is open and silent".to_owned());
            if delivered.map_err(silent)?.is_ok() {
                return Ok(());
            }
            self.follows = false;
        }
        let request = json!({"type": "subscribe", "topic": TOPIC, "client_id": "holder"});
        let sent = self.socket.send(Message::text(request.to_string())).await;
        sent.map_err(closed)?;
        self.expect(r#""type":"ack""#).await?;
        self.follows = true;
        Ok(())
    }

    /// Reads up to a message with this text, or to an error.
    async fn expect(&mut self, wanted: &str) -> Verdict {
        loop {
            let message = self
                .socket
                .next()
                .await
                .ok_or_else(|| closed("the socket has ended"))?;
            let Message::Text(text) = message.map_err(closed)? else {
                continue;
            };
            if text.contains(wanted) {
                return Ok(());
            } else if text.contains("FORBIDDEN") {
                return Err(Obstacle::Denied(text.to_string()));
            } else if text.contains(r#""type":"error""#) {
                return Err(Obstacle::Undecided(text.to_string()));
            }
        }
    }
}

impl Holder {
    /// Makes a request that the gateway must accept, once it can decide.
    async fn call(&self, site: &Site, request: &str, body: &str) -> String {
        eventually(request, async || {
            let answer = async {
                let mut visit = HttpVisit::connect(site, self).await?;
                let credentials = self.header.borrow().clone();
                visit.send(request, &credentials, body).await
            };
            match answer.await {
                Ok((_, body)) => Some(body),
                Err(Obstacle::Undecided(_) | Obstacle::Closed(_)) => None,
                Err(refusal) => panic!("{request}: {refusal:?}"),
            }
        })
        .await
    }

    /// Takes the first record in the holder's own group, and returns its receipt.
    pub(super) async fn take_job(&self, site: &Site, hold: Duration) -> String {
        let request = format!("POST /v1/groups/{}/take", self.name());
        let body =
            json!({"topics": [TOPIC], "max": 1, "hold_ms": hold.as_millis(), "order": "key"});
        eventually("the job", async || {
            let taken = self.call(site, &request, &body.to_string()).await;
            let taken: Value = serde_json::from_str(&taken).unwrap();
            let job = taken["records"].get(0)?;
            assert_eq!(job["offset"], 0, "{job}");
            job["receipt"].as_str().map(str::to_owned)
        })
        .await
    }

    /// Turns the link of a login into its cookie.
    pub(super) async fn log_in(&self, site: &Site) {
        if self.row.0 == Credential::Login {
            self.call(site, "GET /v1/topics", "").await;
        }
    }

    pub(super) async fn log_out(&self, site: &Site) {
        self.call(site, "POST /logout", "").await;
    }
}

/// Waits until the guard has every change of the metadata, without making one: a gateway refuses an
/// unknown token only then.
pub(super) async fn wait_until_current(site: &Site) {
    eventually("the guard to catch up", async || {
        let mut visit = HttpVisit {
            stream: BufReader::new(connect(site.tls(None, b"http/1.1"), site).await.ok()?),
            follows: false,
        };
        let answer = visit.send("GET /v1/topics", &bearer("unknown"), "").await;
        matches!(answer, Err(Obstacle::Refused(_))).then_some(())
    })
    .await;
}
