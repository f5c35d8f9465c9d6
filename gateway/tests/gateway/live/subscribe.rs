//! Subscribing and publishing on a WebSocket.

use quorate::Message;
use quorate_tests::eventually;
use serde_json::{Value, json};

use crate::http_client::HttpClient;
use crate::live::client;
use crate::live::socket::Socket;
use crate::server::TestServer;

const ID: &str = "018f3b1e-0000-7000-8000-000000000001";

async fn topic(server: &TestServer, settings: &'static str) -> HttpClient {
    let mut admin = HttpClient::admin(server).await;
    assert_eq!(admin.put("/v1/topics/orders", settings).await.status, 201);
    admin
}

/// The names of an object's fields.
fn members(value: &Value) -> Vec<&str> {
    let members = value.as_object().unwrap().keys().map(String::as_str);
    members.collect()
}

#[quorate_tests::test]
async fn published_message_reaches_subscriber() {
    let server = TestServer::start().await;
    topic(&server, "{}").await;
    let mut reader = Socket::admin(&server).await;
    let subscribe = json!({"type":"subscribe","topic":"orders","client_id":"s1","request_id":"r1"});
    let ack = reader.answer(subscribe).await;
    assert_eq!(
        members(&ack),
        [
            "client_id",
            "position",
            "request_id",
            "resume",
            "status",
            "topic",
            "ts",
            "type"
        ]
    );
    assert_eq!(
        (&ack["type"], &ack["status"]),
        (&json!("ack"), &json!("ok"))
    );
    assert_eq!(
        (&ack["request_id"], &ack["topic"]),
        (&json!("r1"), &json!("orders"))
    );
    let mut writer = Socket::admin(&server).await;
    let message = json!({"id":ID,"payload":{"apples":3},"key":"k","headers":{"origin":"till-7"}});
    let publish = json!({"type":"publish","topic":"orders","message":message,"request_id":7});
    let receipt = writer.answer(publish.clone()).await;
    for (name, value) in [
        ("type", json!("ack")),
        ("request_id", json!(7)),
        ("id", json!(ID)),
        ("offset", json!(0)),
        ("partition", json!(0)),
        ("level", json!("quorum")),
        ("duplicate", json!(false)),
    ] {
        assert_eq!(receipt[name], value, "{name} of {receipt}");
    }
    let event = reader.next().await;
    assert_eq!(event["message"], json!({"id":ID,"payload":{"apples":3}}));
    assert_eq!(event["headers"], json!({"origin":"till-7"}));
    assert_eq!(
        (&event["key"], &event["client_id"]),
        (&json!("k"), &json!("s1"))
    );
    assert_eq!(
        (&event["offset"], &event["ts"]),
        (&json!(0), &receipt["ts"])
    );
    let again = writer.answer(publish).await;
    assert_eq!(
        (&again["offset"], &again["duplicate"]),
        (&json!(0), &json!(true))
    );
    writer.publish("orders", json!("no id")).await;
    let fresh = writer.next().await["id"].clone();
    let next = reader.next().await;
    assert_eq!(
        next["message"],
        json!({"id":fresh,"payload":"no id"}),
        "the duplicate was not delivered"
    );
    let pong = reader.answer(json!({"type":"ping","request_id":"p"})).await;
    assert_eq!(members(&pong), ["request_id", "ts", "type"]);
}

#[quorate_tests::test]
async fn subscriber_resumes_at_the_offsets_of_its_ack() {
    let server = TestServer::start().await;
    topic(&server, r#"{"partitions":2}"#).await;
    let client = client(&server).await;
    let publish_to_both = async || {
        for partition in 0..2 {
            let message = Message::new("apples").partition(partition);
            client.publish("orders", message).await.unwrap();
        }
    };

    publish_to_both().await;
    let subscribe = json!({"type":"subscribe","topic":"orders","client_id":"s"});
    let ack = Socket::admin(&server).await.answer(subscribe).await;
    assert_eq!(ack["resume"], json!({"0":1,"1":1}));
    publish_to_both().await;

    for (more, expected) in [
        (json!({"resume":ack["resume"],"from":"latest"}), "0:1 1:1"),
        (json!({"resume":ack["resume"],"partitions":[1]}), "1:1"),
        (json!({"resume":{"0":2}}), "1:0 1:1"),
        (json!({"resume":{}}), "0:0 0:1 1:0 1:1"),
    ] {
        let mut socket = Socket::admin(&server).await;
        socket.subscribe("orders", "s", more).await;

        let mut received = Vec::new();
        for _ in expected.split(' ') {
            let event = socket.next().await;
            received.push(format!("{}:{}", event["partition"], event["offset"]));
        }
        received.sort();

        assert_eq!(received.join(" "), expected);
        assert_eq!(socket.next().await["msg"], "caught_up");
    }
}

#[quorate_tests::test]
async fn history_precedes_caught_up_notice() {
    let server = TestServer::start().await;
    topic(&server, "{}").await;
    let mut socket = Socket::admin(&server).await;
    for n in 0..10 {
        socket.publish("orders", n).await;
        socket.next().await;
    }
    socket
        .subscribe("orders", "last", json!({"last_n":3}))
        .await;
    for n in 7..10 {
        assert_eq!(socket.next().await["message"]["payload"], n);
    }
    let info = socket.next().await;
    assert_eq!(
        (&info["msg"], &info["client_id"]),
        (&json!("caught_up"), &json!("last"))
    );
    socket
        .subscribe("orders", "offset", json!({"from":"offset:8"}))
        .await;
    for n in 8..10 {
        let event = socket.next().await;
        assert_eq!(event["message"]["payload"], n);
        assert_eq!(event["client_id"], "offset");
    }
    assert_eq!(socket.next().await["msg"], "caught_up");
    let unsubscribe = json!({"type":"unsubscribe","topic":"orders","client_id":"last"});
    assert_eq!(socket.answer(unsubscribe.clone()).await["status"], "ok");
    assert_eq!(
        socket.answer(unsubscribe).await["error"]["code"],
        "NOT_FOUND"
    );
    socket.publish("orders", 10).await;
    let (first, second) = (socket.next().await, socket.next().await);
    let event = [&first, &second]
        .into_iter()
        .find(|message| message["type"] == "event");
    assert_eq!(event.unwrap()["client_id"], "offset");
}

#[quorate_tests::test]
async fn each_record_arrives_once_from_history_to_live_events() {
    const COUNT: u64 = 6_000;
    let server = TestServer::start().await;
    topic(&server, r#"{"partitions":3}"#).await;
    let client = client(&server).await;
    let producer = client.producer("orders").await.unwrap();
    let publish = async {
        for n in 0..COUNT {
            let message = Message::new(n.to_string()).partition(u32::try_from(n % 3).unwrap());
            producer.send(message).await.unwrap().detach();
            if n % 100 == 0 {
                producer.flush().await.unwrap();
            }
        }
        producer.flush().await.unwrap();
    };
    let follow = async {
        let mut sockets = Vec::new();
        for number in 0..8 {
            let mut socket = Socket::admin(&server).await;
            let from = json!({"from":"earliest","policy":"pause"});
            socket.subscribe("orders", &number.to_string(), from).await;
            sockets.push(socket);
        }
        for mut socket in sockets {
            let mut next = [0; 3];
            while next.iter().sum::<u64>() < COUNT {
                let event = socket.next().await;
                if event["type"] == "info" {
                    assert_eq!(event["msg"], "caught_up");
                    continue;
                }
                let partition = usize::try_from(event["partition"].as_u64().unwrap()).unwrap();
                assert_eq!(event["offset"], next[partition], "{event}");
                next[partition] += 1;
            }
        }
    };
    tokio::join!(publish, follow);
}

#[quorate_tests::test]
async fn subscription_to_one_partition_gets_bytes_as_base64() {
    let server = TestServer::start().await;
    topic(&server, r#"{"partitions":3}"#).await;
    let mut socket = Socket::admin(&server).await;
    socket
        .subscribe("orders", "one", json!({"partitions":[1]}))
        .await;
    let client = client(&server).await;
    for partition in [0, 1, 2, 1] {
        let message = Message::new(b"\xff\xfe".as_slice()).partition(partition);
        client.publish("orders", message).await.unwrap();
    }
    for offset in 0..2 {
        let event = socket.next().await;
        assert_eq!(
            (&event["partition"], &event["offset"]),
            (&json!(1), &json!(offset))
        );
        assert_eq!(event["message"], json!({"id":null,"payload_base64":"//4="}));
    }
    let subscribe = json!({"type":"subscribe","topic":"orders","client_id":"no","partitions":[7]});
    assert_eq!(socket.answer(subscribe).await["error"]["code"], "NOT_FOUND");
}

#[quorate_tests::test]
async fn records_of_other_publishers_arrive_with_their_type() {
    let server = TestServer::start().await;
    let mut admin = topic(&server, "{}").await;
    let mut socket = Socket::admin(&server).await;
    socket.subscribe("orders", "s1", json!({})).await;
    let geo = json!({"value":[1],"headers":{"Content-Type":"application/geo+json"}});
    let body = json!({"records":[{"value":"3 apples"},{"value":{"pears":2}},geo,{"value":null}]});
    let published = admin
        .post("/v1/topics/orders/records", body.to_string())
        .await;
    assert_eq!(published.status, 200);
    for payload in [
        json!("3 apples"),
        json!({"pears":2}),
        json!([1]),
        json!(null),
    ] {
        let event = socket.next().await;
        assert_eq!(event["message"], json!({"id":null,"payload":payload}));
    }
    let page = admin.get("/v1/topics/orders/records").await.json();
    let kind = |n: usize| page["records"][n]["headers"].clone();
    assert_eq!(kind(0), json!({}));
    assert_eq!(kind(1), json!({"content-type":"application/json"}));
    assert_eq!(kind(2), json!({"Content-Type":"application/geo+json"}));
}

#[quorate_tests::test]
async fn cluster_counts_every_subscriber() {
    let server = TestServer::start().await;
    let mut admin = topic(&server, "{}").await;
    let mut sockets = Vec::new();
    for number in 0..5 {
        let mut socket = Socket::admin(&server).await;
        let more = json!({"last_n": number});
        socket.subscribe("orders", "s", more).await;
        sockets.push(socket);
    }
    for left in [5, 3, 0] {
        sockets.truncate(left);
        eventually("the number of subscribers", async || {
            let topics = admin.get("/topics").await.json();
            (topics["topics"][0]["subscribers"] == left).then_some(())
        })
        .await;
    }
}

#[quorate_tests::test]
async fn pattern_follows_topics_that_are_created_later() {
    let server = TestServer::start().await;
    let mut admin = topic(&server, r#"{"partitions":1}"#).await;
    let mut writer = Socket::admin(&server).await;
    writer.publish("orders", "early").await;
    writer.next().await;
    let mut socket = Socket::admin(&server).await;
    socket
        .subscribe("ord*", "all", json!({"from":"earliest"}))
        .await;
    let event = socket.next().await;
    assert_eq!(event["message"]["payload"], "early");
    assert_eq!(
        (&event["topic"], &event["client_id"]),
        (&json!("orders"), &json!("all"))
    );
    assert_eq!(socket.next().await["msg"], "caught_up");
    for name in ["ordinals", "other"] {
        let created = admin.put(&format!("/v1/topics/{name}"), "{}").await;
        assert_eq!(created.status, 201);
        writer.publish(name, name).await;
        writer.next().await;
    }
    let event = socket.next().await;
    assert_eq!(event["topic"], "ordinals", "{event}");
    let end = json!({"type":"unsubscribe","topic":"ord*","client_id":"all"});
    assert_eq!(socket.answer(end).await["type"], "ack");
    writer.publish("orders", "late").await;
    let pong = socket.answer(json!({"type":"ping"})).await;
    assert_eq!(pong["type"], "pong", "no events come any more");
}

#[quorate_tests::test]
async fn text_bytes_tombstones_and_json_pass_a_websocket() {
    let server = TestServer::start().await;
    topic(&server, "{}").await;
    let mut writer = Socket::admin(&server).await;
    let typed = |name: &str, kind: &str| json!({"value":"[1, 2]","headers":{name:kind}});
    for message in [
        json!({"value":"3 apples"}),
        json!({"value_base64":"/wA=","key_base64":"/g=="}),
        json!({"value":null,"key":"k"}),
        json!({"payload":null}),
        typed("content-type", "application/json"),
        typed("Content-Type", "application/json"),
        typed("content-type", "application/ld+json; charset=utf-8"),
    ] {
        let publish = json!({"type":"publish","topic":"orders","message":message});
        assert_eq!(writer.answer(publish).await["type"], "ack");
    }
    for (topic, raw) in [("orders", false), ("orders", true), ("order*", true)] {
        let mut reader = Socket::admin(&server).await;
        let options = json!({"from":"earliest","raw":raw});
        reader.subscribe(topic, "a", options).await;
        assert_eq!(reader.next().await["message"]["payload"], "3 apples");
        let bytes = reader.next().await;
        assert_eq!(bytes["message"]["payload_base64"], "/wA=");
        assert_eq!(bytes["key_base64"], "/g==");
        assert_eq!(reader.next().await["tombstone"], true);
        let null = reader.next().await;
        assert_eq!(null.get("tombstone"), None);
        assert_eq!(null["message"]["payload"].is_null(), !raw);
        for has_header in [raw, true, true] {
            let event = reader.next().await;
            let payload = if raw { json!("[1, 2]") } else { json!([1, 2]) };
            assert_eq!(event["message"]["payload"], payload, "{event}");
            assert_eq!(event.get("headers").is_some(), has_header, "{event}");
        }
    }
}

#[quorate_tests::test]
async fn position_resumes_only_its_own_topic() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let mut socket = Socket::admin(&server).await;
    for topic in ["orders", "other"] {
        admin.put(&format!("/v1/topics/{topic}"), "{}").await;
    }
    let subscribe = json!({"type":"subscribe","topic":"orders","client_id":"a"});
    let position = Socket::admin(&server).await.answer(subscribe).await["position"].take();
    let records = r#"{"records":[{"value":1}]}"#;
    admin.post("/v1/topics/orders/records", records).await;

    let foreign = json!({"type":"subscribe","topic":"other","client_id":"a","after":position});
    let refusal = socket.answer(foreign).await;
    assert!(refusal.to_string().contains("another topic"), "{refusal}");

    let resumed = json!({"after":position,"background":true});
    socket.subscribe("orders", "a", resumed).await;
    assert_eq!(socket.next().await["offset"], 0);
    let expected = position.as_str().unwrap().replace(",0:0", ",0:1");
    assert_eq!(socket.next().await["position"], expected);
}

#[quorate_tests::test]
async fn subscription_in_the_background_delays_no_request_and_can_be_cancelled() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    admin.put("/v1/topics/orders", "{}").await;
    let mut socket = Socket::admin(&server).await;
    server.broker.drain(quorate_tests::PATIENCE).await;

    let subscribe = json!({"type":"subscribe","topic":"orders","client_id":"a","background":true,"request_id":1});
    socket.ask(subscribe).await;
    assert_eq!(socket.answer(json!({"type":"ping"})).await["type"], "pong");

    let unsubscribe = json!({"type":"unsubscribe","topic":"orders","client_id":"a"});
    let cancelled = socket.answer(unsubscribe).await;
    assert_eq!(
        (&cancelled["type"], &cancelled["request_id"]),
        (&json!("error"), &json!(1))
    );
    assert_eq!(socket.next().await["type"], "ack");
}
