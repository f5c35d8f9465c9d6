//! Attempts at the gateway, on connections that stay open between requests.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::{SinkExt, StreamExt};
use quorate_tests::eventually;
use quorate_tests::https::{self, Https, JSON, Response, UPGRADE, WebSocket};
use rustls::ClientConfig;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

use crate::https::{EVENTS, cookie};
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

/// The address of the guard's gateway.
pub(super) fn gateway(site: &Site) -> SocketAddr {
    site.files.address(GUARD, Port::Gateway)
}

/// A connection for requests, or for one event stream.
pub(super) struct HttpVisit {
    connection: Https,
    events: Option<Response>,
}

impl HttpVisit {
    async fn open(site: &Site, tls: &ClientConfig) -> Verdict<Self> {
        Ok(Self {
            connection: Https::connect(gateway(site), tls).await.map_err(broken)?,
            events: None,
        })
    }

    pub(super) async fn connect(site: &Site, holder: &Holder) -> Verdict<Self> {
        let mut visit = Self::open(site, &holder.tls(site, b"http/1.1")).await?;

        let logs_in = matches!(holder.row.0, Credential::Link | Credential::Login);
        if logs_in && holder.header.borrow().is_empty() {
            let link = holder.links.borrow().last().unwrap().clone();
            let response = visit
                .start(&format!("GET /login?token={link}"), "", "")
                .await?;
            holder.header.replace(cookie(&response).unwrap() + "\r\n");
            holder.links.borrow_mut().pop();
            https::text(response).await.map_err(broken)?;
        }
        Ok(visit)
    }

    /// Returns a successful response.
    async fn start(&mut self, line: &str, headers: &str, body: &str) -> Verdict<Response> {
        let request = https::request(line, &format!("{JSON}{headers}"), body);
        let response = self.connection.send(request).await.map_err(broken)?;

        // A refusal that may pass is a 503 at `ingest`, and the only event of a stream that ends.
        let has_ended =
            headers.contains(EVENTS) && response.headers().contains_key("content-length");
        let status = response.status().as_u16();
        if status < 400 && !has_ended {
            return Ok(response);
        }

        let text = https::text(response).await.map_err(broken)?;
        Err(match status {
            401 => Obstacle::Refused(text),
            200 | 503 if text.contains("this JWT is refused") => Obstacle::Refused(text),
            403 => Obstacle::Denied(text),
            _ => Obstacle::Undecided(text),
        })
    }

    /// Returns the body of a successful response.
    async fn send(&mut self, line: &str, headers: &str, body: &str) -> Verdict<String> {
        let response = self.start(line, headers, body).await?;
        https::text(response).await.map_err(broken)
    }

    /// Does what the holder comes to this door for.
    pub(super) async fn attempt(&mut self, holder: &Holder, door: Door, tick: &str) -> Verdict {
        let credentials = holder.header.borrow().clone();
        if let Some(events) = &mut self.events {
            let is_delivered = delivers(async || https::next_piece(events).await, tick).await?;
            return is_delivered
                .then_some(())
                .ok_or_else(|| closed("the stream has ended"));
        }

        match (door, holder.row.0) {
            (Door::Events, _) => {
                let request = format!("GET /v1/topics/{TOPIC}/records");
                self.events = Some(self.start(&request, &(credentials + EVENTS), "").await?);
                Ok(())
            }
            (Door::Dashboard, _) => {
                let page = self.send("GET /dashboard/pulse", &credentials, "").await?;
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
                let settled = self.send(&request, &credentials, &body).await?;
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
    socket: WebSocket,
    follows: bool,
}

impl SocketVisit {
    pub(super) async fn connect(site: &Site, holder: &Holder) -> Verdict<Self> {
        let mut visit = HttpVisit::connect(site, holder).await?;
        let headers = holder.header.borrow().clone() + UPGRADE;
        let response = visit.start("GET /v1/ws", &headers, "").await?;
        Ok(Self {
            socket: https::websocket(response).await.map_err(broken)?,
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
                Ok(body) => Some(body),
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
        let mut visit = HttpVisit::open(site, &site.tls(None, b"http/1.1"))
            .await
            .ok()?;
        let answer = visit.send("GET /v1/topics", &bearer("unknown"), "").await;
        matches!(answer, Err(Obstacle::Refused(_))).then_some(())
    })
    .await;
}
