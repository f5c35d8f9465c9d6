//! After records are removed, a reader that starts or resumes at a gateway gets what a reader over
//! QUIC gets, although other followers keep the gateway's cache filled.

use std::time::Duration;

use quorate::{Client, Message, OnTruncated, Position, Start};
use quorate_tests::{eventually, now};
use serde_json::{Value, json};

use crate::http_client::HttpClient;
use crate::live::client;
use crate::live::events::Reader;
use crate::live::socket::Socket;
use crate::server::TestServer;

const RECORDS: u64 = 30;
const TOPIC: &str = "/v1/topics/orders";

#[derive(Debug, PartialEq)]
enum Seen {
    Record { offset: u64, has_value: bool },
    Gap(Value, Value),
}

#[derive(Debug, Clone, Copy)]
enum Begin {
    From(&'static str),
    Resume(u64),
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Removal {
    Deletion,
    Expiry,
    ExpiryOfKeys,
    Retention,
    Compaction,
}

fn record(offset: &Value, value: &Value) -> Seen {
    Seen::Record {
        offset: offset.as_u64().unwrap(),
        has_value: !value.is_null(),
    }
}

async fn over_quic(client: &Client, begin: Begin) -> Vec<Seen> {
    let subscribe = client.subscribe("orders");
    let subscribe = match begin {
        Begin::From(start) => subscribe.from(start.parse::<Start>().unwrap()),
        Begin::Resume(offset) => {
            let id = client.admin().topic("orders").await.unwrap().summary.id;
            let offsets = [(quorate::PartitionId::new(0), quorate::Offset::new(offset))];
            subscribe.resume_at(Position::new(id, offsets.into()))
        }
    };
    let subscribe = subscribe.on_truncated(OnTruncated::SkipRemoved);
    let mut records = subscribe.await.unwrap();

    let mut seen = Vec::new();
    let mut caught_up = Box::pin(records.caught_up());
    loop {
        let item = tokio::select! {
            biased;
            item = records.next() => item.unwrap(),
            () = &mut caught_up => return seen,
        };
        seen.push(match item {
            Ok(record) => Seen::Record {
                offset: record.offset.get(),
                has_value: record.value.is_some(),
            },
            Err(error) => {
                let gap = error.gap().unwrap();
                Seen::Gap(gap.from.get().into(), gap.to.get().into())
            }
        });
    }
}

async fn as_stream(server: &TestServer, begin: Begin) -> Vec<Seen> {
    let (query, last) = match begin {
        Begin::From(start) => (format!("?from={start}"), None),
        Begin::Resume(offset) => (String::new(), Some(format!("0:{offset}"))),
    };
    let mut reader = Reader::open(server, &query, last.as_deref()).await.unwrap();

    let mut seen = Vec::new();
    loop {
        let event = reader.next().await.unwrap();
        let data = event.data;
        seen.push(match event.name.as_str() {
            "caught_up" => return seen,
            "gap" => Seen::Gap(data["from"].clone(), data["to"].clone()),
            _ => record(&data["offset"], &data["value"]),
        });
    }
}

async fn on_socket(server: &TestServer, begin: Begin) -> Vec<Seen> {
    let start = match begin {
        Begin::From(start) => json!({"from": start}),
        Begin::Resume(offset) => json!({"resume": {"0": offset}}),
    };
    let mut socket = Socket::admin(server).await;
    socket.subscribe("orders", "new", start).await;

    let mut seen = Vec::new();
    loop {
        let message = socket.next().await;
        seen.push(match message["msg"].as_str() {
            Some("caught_up") => return seen,
            Some(_) => Seen::Gap(message["from"].clone(), message["to"].clone()),
            None => record(&message["offset"], &message["message"]["payload"]),
        });
    }
}

/// A page has what is stored, so it is compared with a read and not with a subscription.
async fn compare_pages(client: &Client, admin: &mut HttpClient, start: &str) -> bool {
    let read = client.read("orders").partition(0);
    let read = read.from(start.parse::<Start>().unwrap()).await.unwrap();
    let expected: Vec<_> = read.records.iter().map(|one| one.offset.get()).collect();

    let page = admin.get(&format!("{TOPIC}/records?from={start}")).await;
    let page = page.json();
    let records = page["records"].as_array().unwrap().iter();
    records
        .map(|one| one["offset"].as_u64().unwrap())
        .eq(expected)
}

async fn compare_readers(removal: Removal, settings: Value) {
    let server = TestServer::start().await;
    let client = client(&server).await;
    let mut admin = HttpClient::admin(&server).await;
    assert_eq!(admin.put(TOPIC, settings.to_string()).await.status, 201);

    let _stream = Reader::open(&server, "", None).await.unwrap();
    let mut socket = Socket::admin(&server).await;
    socket.subscribe("orders", "old", json!({})).await;
    let expires = matches!(removal, Removal::Expiry | Removal::ExpiryOfKeys);
    let end = now() + Duration::from_secs(2);
    for number in 0..RECORDS {
        let keys = if expires { RECORDS } else { 4 };
        let mut message = Message::new("value").key((number % keys).to_string());
        if expires && number % 3 != 1 {
            message = message.expires_at(end);
        }
        client.publish("orders", message).await.unwrap();
    }
    if removal == Removal::Compaction {
        // They fill a segment, and only closed ones are compacted.
        for _ in 0..10 {
            let filler = Message::new(vec![b'x'; 900_000]).key("filler");
            client.publish("orders", filler).await.unwrap();
        }
    }

    if removal == Removal::Deletion {
        let deleting = client.admin().delete_records("orders", Start::Offset(17));
        deleting.await.unwrap();
    }
    eventually("the removal", async || {
        let seen = over_quic(&client, Begin::From("earliest")).await;
        let has_value = |one: &&Seen| {
            matches!(
                one,
                Seen::Record {
                    has_value: true,
                    ..
                }
            )
        };
        (seen.iter().filter(has_value).count() < 20).then_some(())
    })
    .await;

    let starts = ["earliest", "last:25", "last:1"];
    let resumed = (0..=RECORDS).step_by(5).map(Begin::Resume);
    for begin in starts.map(Begin::From).into_iter().chain(resumed) {
        // The broker may remove more records meanwhile.
        let (expected, seen) = eventually("a log that stays the same", async || {
            let before = over_quic(&client, begin).await;
            let seen = [
                as_stream(&server, begin).await,
                on_socket(&server, begin).await,
            ];
            (over_quic(&client, begin).await == before).then_some((before, seen))
        })
        .await;
        assert_eq!(seen[0], expected, "a stream with {begin:?}");
        assert_eq!(seen[1], expected, "a WebSocket with {begin:?}");
    }
    for start in starts {
        eventually("the same page", async || {
            compare_pages(&client, &mut admin, start)
                .await
                .then_some(())
        })
        .await;
    }
}

#[quorate_tests::test]
async fn deleted_records_are_gone() {
    compare_readers(Removal::Deletion, json!({})).await;
}

#[quorate_tests::test]
async fn expired_records_are_gone() {
    compare_readers(Removal::Expiry, json!({})).await;
}

#[quorate_tests::test]
async fn expired_keys_are_tombstones() {
    compare_readers(Removal::ExpiryOfKeys, json!({"storage": "compacted"})).await;
}

#[quorate_tests::test]
async fn records_beyond_retention_are_gone() {
    let settings = json!({"retention_time_ms": "2s", "segment_age_ms": "1s"});
    compare_readers(Removal::Retention, settings).await;
}

#[quorate_tests::test]
async fn compacted_records_are_gone() {
    compare_readers(Removal::Compaction, json!({"storage": "compacted"})).await;
}

#[quorate_tests::test]
async fn slow_follower_gets_no_record_that_has_expired_meanwhile() {
    for (settings, expected) in [("{}", "last"), (r#"{"storage":"compacted"}"#, "tombstone")] {
        let server = TestServer::start().await;
        let client = client(&server).await;
        let mut admin = HttpClient::admin(&server).await;
        assert_eq!(admin.put(TOPIC, settings).await.status, 201);
        let mut socket = Socket::admin(&server).await;
        let policy = json!({"policy": "pause"});
        socket.subscribe("orders", "slow", policy).await;

        // More than the buffers of the connection take, and less than the gateway keeps.
        for number in 0..14 {
            let filler = Message::new(vec![b'x'; 500_000]).key(number.to_string());
            client.publish("orders", filler).await.unwrap();
        }
        let end = now() + Duration::from_secs(1);
        let short = Message::new("short").key("tombstone").expires_at(end);
        client.publish("orders", short).await.unwrap();
        let last = Message::new("value").key("last");
        client.publish("orders", last).await.unwrap();
        eventually("the expiry", async || (now() > end).then_some(())).await;

        for _ in 0..14 {
            socket.next().await;
        }
        let event = socket.next().await;
        assert_eq!(event["key"], expected);
        assert_ne!(event["message"]["payload"], "short");
    }
}
