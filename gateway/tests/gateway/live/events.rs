//! Server-sent events.

use std::collections::VecDeque;
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use quorate_gateway::Limits;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::contract;
use crate::http_client::{HttpClient, dial};
use crate::live::client_builder;
use crate::live::order::publish_in_turn;
use crate::server::TestServer;

const RECORDS: &str = "/v1/topics/orders/records";

/// A client of server-sent events, like a browser's `EventSource`.
pub(super) struct Reader {
    body: Incoming,
    text: String,
    events: VecDeque<Event>,
    /// The id that a browser would send to resume.
    last: String,
    /// The value of the last `retry` field.
    retry: Option<u64>,
    _tasks: JoinSet<()>,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Event {
    pub(super) name: String,
    pub(super) id: String,
    pub(super) data: Value,
}

impl Reader {
    pub(super) async fn open(
        server: &TestServer,
        query: &str,
        last: Option<&str>,
    ) -> Result<Self, u16> {
        Self::follow(server, &format!("{RECORDS}{query}"), last).await
    }

    pub(super) async fn follow(
        server: &TestServer,
        path: &str,
        last: Option<&str>,
    ) -> Result<Self, u16> {
        let address = server.gateway.address();
        let identity = Some(&server.files.certificates.admin);
        let stream = dial(server, address, identity).await.unwrap();
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { drop(connection.await) });
        let mut request = Request::get(path)
            .header("host", address.to_string())
            .header("accept", "text/event-stream");
        if let Some(last) = last {
            request = request.header("last-event-id", last);
        }
        let request = request.body(Body::empty()).unwrap();
        let answer = sender.send_request(request).await.unwrap();
        if answer.status() != 200 {
            return Err(answer.status().as_u16());
        }
        assert_eq!(answer.headers()["content-type"], "text/event-stream");
        assert_eq!(answer.headers()["x-accel-buffering"], "no");
        Ok(Self {
            body: answer.into_body(),
            text: String::new(),
            events: VecDeque::new(),
            last: String::new(),
            retry: None,
            _tasks: tasks,
        })
    }

    /// The next event; `None` at the end of the stream.
    pub(super) async fn next(&mut self) -> Option<Event> {
        while self.events.is_empty() {
            self.receive().await?;
        }
        self.events.pop_front()
    }

    /// Receives a part of the stream; `None` at its end.
    async fn receive(&mut self) -> Option<()> {
        let frame = self.body.frame().await?.unwrap();
        let piece = frame.into_data().unwrap();
        self.text.push_str(std::str::from_utf8(&piece).unwrap());
        while let Some((block, rest)) = self.text.split_once("\n\n") {
            let mut event = Event::default();
            for line in block.lines() {
                match line.split_once(": ").unwrap() {
                    ("event", name) => event.name = name.to_owned(),
                    ("id", id) => event.id = id.to_owned(),
                    ("data", data) => event.data = serde_json::from_str(data).unwrap(),
                    ("retry", time) => self.retry = Some(time.parse().unwrap()),
                    ("", millis) => assert!(millis.parse::<u64>().is_ok() || millis == "ping"),
                    (other, _) => panic!("{other}"),
                }
            }
            self.text = rest.to_owned();
            if !event.id.is_empty() {
                self.last.clone_from(&event.id);
            }
            match event.name.as_str() {
                // Browsers ignore an event without data, except for its id.
                "" if event.data.is_null() => continue,
                "" if event.data["receipt"].is_string() => {
                    contract::is_a("TakenRecord", &event.data);
                }
                "" => contract::is_a("Record", &event.data),
                "failed" | "error" => contract::is_a("Problem", &event.data),
                _ => {}
            }
            self.events.push_back(event);
        }
        Some(())
    }
}

async fn publish(admin: &mut HttpClient, values: std::ops::Range<u64>) {
    let records = values.map(|n| json!({"value":n.to_string(),"partition":n % 2}));
    let body = json!({"records":records.collect::<Vec<_>>()});
    let published = admin.post(RECORDS, body.to_string()).await;
    assert_eq!(published.status, 200);
}

#[quorate_tests::test]
async fn work_queue_is_a_stream_of_events() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    admin.put("/v1/topics/orders", r#"{"partitions":1}"#).await;
    let publish = json!({"records":[{"value":"0"},{"value":"1"},{"value":"2"}]}).to_string();
    assert_eq!(admin.post(RECORDS, publish.clone()).await.status, 200);
    let path = "/v1/groups/pack/take?topics=orders&max=2";
    let mut reader = Reader::follow(&server, path, None).await.unwrap();
    let (first, second) = (reader.next().await.unwrap(), reader.next().await.unwrap());
    assert_eq!([&first.data["value"], &second.data["value"]], ["0", "1"]);
    let take = json!({"topics":["orders"],"max":1,"wait_ms":30_000}).to_string();
    let other = admin
        .post("/v1/groups/pack/take", take.clone())
        .await
        .json();
    assert_eq!(
        other["records"][0]["value"], "2",
        "the stream has two already"
    );
    let answers = json!({"ack":[first.data["receipt"], other["records"][0]["receipt"]]});
    let settled = admin
        .post("/v1/groups/pack/settle", answers.to_string())
        .await;
    assert_eq!(settled.json()["settled"], 2);
    let publish = json!({"records":[{"value":"3"}]}).to_string();
    assert_eq!(admin.post(RECORDS, publish).await.status, 200);
    let third = reader.next().await.unwrap();
    assert_eq!(
        (&third.data["value"], &third.data["attempt"]),
        (&json!("3"), &json!(1))
    );
    drop(reader);
    let again = admin.post("/v1/groups/pack/take", take).await.json();
    assert_eq!(again["records"][0]["value"], "1", "the stream has ended");
    let refused = Reader::follow(&server, "/v1/groups/pack/take", None).await;
    assert_eq!(refused.err(), Some(400), "no topics are named");
}

#[quorate_tests::test]
async fn reconnecting_reader_gets_each_record_once() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let made = admin.put("/v1/topics/orders", r#"{"partitions":2}"#).await;
    assert_eq!(made.status, 201);
    publish(&mut admin, 0..20).await;
    let mut seen = Vec::new();
    let mut last = None::<String>;
    // Reconnects repeatedly, both within the history and after it.
    for upto in [3, 4, 15, 24, 40] {
        if upto == 24 {
            publish(&mut admin, 20..40).await;
        }
        let from = "?from=earliest";
        let mut reader = Reader::open(&server, from, last.as_deref()).await.unwrap();
        while seen.len() < upto {
            let event = reader.next().await.unwrap();
            if event.name.is_empty() {
                seen.push(
                    event.data["value"]
                        .as_str()
                        .unwrap()
                        .parse::<u64>()
                        .unwrap(),
                );
            } else {
                assert_eq!(event.name, "caught_up");
            }
            last = Some(event.id);
        }
    }
    assert!(last.unwrap().ends_with(",0:20,1:20"));
    for partition in [0, 1] {
        let of_partition = seen.iter().filter(|n| **n % 2 == partition);
        assert!(of_partition.copied().eq((0..20).map(|n| 2 * n + partition)));
    }
}

#[quorate_tests::test]
async fn stream_starts_at_latest_and_ends_with_topic() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    assert_eq!(Reader::open(&server, "", None).await.err(), Some(404));
    let made = admin.put("/v1/topics/orders", r#"{"partitions":2}"#).await;
    assert_eq!(made.status, 201);
    publish(&mut admin, 0..2).await;
    for (query, last) in [("?limit=5", None), ("?from=noon", None), ("", Some("x"))] {
        assert_eq!(Reader::open(&server, query, last).await.err(), Some(400));
    }
    let mut reader = Reader::open(&server, "", None).await.unwrap();
    publish(&mut admin, 2..3).await;
    let event = reader.next().await.unwrap();
    assert_eq!(
        (&event.data["value"], &event.data["offset"]),
        (&json!("2"), &json!(1))
    );
    assert_eq!(admin.delete("/v1/topics/orders").await.status, 200);
    for name in ["failed", "error"] {
        let end = reader.next().await.unwrap();
        let found = (end.name.as_str(), &end.data["code"]);
        assert_eq!(found, (name, &json!("QRT-040A")));
    }
    assert_eq!((reader.next().await, reader.retry), (None, None));
}

#[quorate_tests::test]
async fn reader_resumes_without_event_and_from_address() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let made = admin.put("/v1/topics/orders", r#"{"partitions":2}"#).await;
    assert_eq!(made.status, 201);
    publish(&mut admin, 0..4).await;
    let mut quiet = Reader::open(&server, "", None).await.unwrap();
    quiet.receive().await;
    assert!(quiet.last.ends_with(",0:2,1:2"), "{}", quiet.last);
    publish(&mut admin, 4..5).await;
    let newer = Some("0:3,1:1");
    for (query, last, value) in [
        ("", Some(quiet.last.as_str()), "4"),
        ("?from=earliest&lastEventId=0%3A2%2C1%3A2", None, "4"),
        ("?lastEventId=0%3A0%2C1%3A0", newer, "3"),
        ("?last_n=1&partition=0&lastEventId=", Some(""), "4"),
    ] {
        let mut reader = Reader::open(&server, query, last).await.unwrap();
        let event = reader.next().await.unwrap();
        assert_eq!(event.data["value"], value, "{query} {last:?}");
    }
    let page = admin.get(&format!("{RECORDS}?lastEventId=0:0")).await;
    assert_eq!(page.status, 400, "pages have a cursor");
}

#[quorate_tests::test]
async fn reader_is_told_to_return_after_an_outage() {
    let cluster = TestServer::start().await;
    let client = client_builder(&cluster).request_timeout(Duration::from_millis(500));
    let client = client.await.unwrap();
    let server = TestServer::in_front_of(Limits::default(), Some(client)).await;
    cluster.broker.drain(Duration::ZERO).await;
    for last in [None, Some("0:0")] {
        let mut reader = Reader::open(&server, "", last).await.unwrap();
        for name in ["failed", "error"] {
            let event = reader.next().await.unwrap();
            let found = (event.name.as_str(), &event.data["retryable"]);
            assert_eq!(found, (name, &json!(true)), "{event:?}");
        }
        assert_eq!((reader.next().await, reader.retry), (None, Some(3_000)));
    }
}

#[quorate_tests::test]
async fn limit_refuses_new_readers_but_not_returning_ones() {
    let limits = Limits {
        subscribers_per_topic_max: Some(1),
        ..Limits::default()
    };
    let server = TestServer::with(limits).await;
    let mut admin = HttpClient::admin(&server).await;
    assert_eq!(admin.put("/v1/topics/orders", "{}").await.status, 201);
    let _first = Reader::open(&server, "", None).await.unwrap();
    assert_eq!(Reader::open(&server, "", None).await.err(), Some(429));
    let mut second = Reader::open(&server, "", Some("0:0")).await.unwrap();
    let event = second.next().await.unwrap();
    assert_eq!(
        (event.name.as_str(), &event.data["status"]),
        ("failed", &json!(429))
    );
}

#[quorate_tests::test]
async fn ordered_stream_merges_partitions_and_resumes() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let created = admin.put("/v1/topics/orders", r#"{"partitions":3}"#).await;
    assert_eq!(created.status, 201);
    publish_in_turn(&mut admin, 0..12).await;
    let query = "?from=earliest&ordered_within_ms=30000";
    let mut last = None;
    for numbers in [0..5, 5..12] {
        let mut reader = Reader::open(&server, query, last.as_deref()).await.unwrap();
        for number in numbers.clone() {
            let event = reader.next().await.unwrap();
            assert_eq!(event.data["value"], number.to_string());
            last = Some(event.id);
        }
        if numbers.end == 12 {
            assert_eq!(reader.next().await.unwrap().name, "caught_up");
        }
    }
    let page = admin.get(&format!("{RECORDS}{query}")).await;
    assert_eq!(page.status, 400, "a page is not ordered by time");
}

#[quorate_tests::test]
async fn event_id_of_a_deleted_topic_is_refused() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    admin.put("/v1/topics/orders", r#"{"partitions":2}"#).await;
    publish(&mut admin, 0..2).await;
    let mut reader = Reader::open(&server, "?from=earliest", None).await.unwrap();
    let old = reader.next().await.unwrap().id;
    admin.delete("/v1/topics/orders").await;
    while reader.next().await.is_some() {}
    admin.put("/v1/topics/orders", r#"{"partitions":2}"#).await;
    publish(&mut admin, 0..6).await;
    for query in ["", "?ordered_within_ms=50"] {
        let resumed = Reader::open(&server, query, Some(&old)).await;
        assert_eq!(resumed.err(), Some(409));
    }
}

#[quorate_tests::test]
async fn stream_follows_partitions_that_are_added() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    admin.put("/v1/topics/orders", "{}").await;
    let mut live = Reader::open(&server, "", None).await.unwrap();
    admin
        .post(RECORDS, r#"{"records":[{"value":"old"}]}"#)
        .await;
    let last = live.next().await.unwrap().id;
    let grown = admin.patch("/v1/topics/orders", r#"{"partitions":2}"#);
    assert_eq!(grown.await.status, 200);
    let client = client_builder(&server).await.unwrap();
    let message = quorate::Message::new("added").partition(1);
    client.publish("orders", message).await.unwrap();
    assert_eq!(live.next().await.unwrap().data["value"], "added");

    for query in ["", "?from=latest", "?partition=1", "?ordered_within_ms=50"] {
        let mut resumed = Reader::open(&server, query, Some(&last)).await.unwrap();
        let event = resumed.next().await.unwrap();
        assert_eq!(event.data["value"], "added", "{query}");
    }
    let resumed = Reader::open(&server, "?partition=0", Some(&last)).await;
    assert_eq!(resumed.unwrap().next().await.unwrap().name, "caught_up");
}

#[quorate_tests::test]
async fn event_id_beyond_the_end_is_refused() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    admin.put("/v1/topics/orders", r#"{"partitions":2}"#).await;
    publish(&mut admin, 0..4).await;
    for query in ["", "?ordered_within_ms=50"] {
        let at_end = Reader::open(&server, query, Some("0:2,1:2")).await;
        assert_eq!(at_end.err(), None);
        let beyond = Reader::open(&server, query, Some("0:2,1:3")).await;
        assert_eq!(beyond.err(), Some(416));
    }
}
