//! Members of consumer groups on a WebSocket.

use std::time::Duration;

use serde_json::{Value, json};

use crate::http_client::HttpClient;
use crate::live::socket::Socket;
use crate::server::TestServer;

/// A server with the records 1, 2 and 3 in `orders`.
async fn orders() -> (TestServer, HttpClient) {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    admin.put("/v1/topics/orders", "{}").await;
    let records = r#"{"records":[{"value":1},{"value":2},{"value":3}]}"#;
    let published = admin.post("/v1/topics/orders/records", records).await;
    assert_eq!(published.status, 200);
    (server, admin)
}

async fn join(socket: &mut Socket, max: usize) {
    let join =
        json!({"type":"join","group":"billing","topics":["orders"],"max":max,"request_id":1});
    let joined = socket.answer(join).await;
    assert_eq!(
        (&joined["type"], &joined["group"]),
        (&json!("ack"), &json!("billing")),
        "{joined}"
    );
}

/// Offset, attempt and receipt of the next event.
async fn event(socket: &mut Socket) -> (u64, u64, Value) {
    let event = socket.next().await;
    assert_eq!(event["type"], "event", "{event}");
    let number = |name: &str| event[name].as_u64().unwrap();
    (
        number("offset"),
        number("attempt"),
        event["receipt"].clone(),
    )
}

async fn position(admin: &mut HttpClient) -> Value {
    let mut group = admin.get("/v1/groups/billing").await.json();
    group["partitions"][0].take()
}

#[quorate_tests::test]
async fn member_settles_records_on_a_websocket() {
    let (server, mut admin) = orders().await;
    let mut socket = Socket::admin(&server).await;
    let several = json!({
        "type": "join", "group": "billing", "topics": ["orders"], "max": 2, "one_per_partition": false,
    });
    assert_eq!(socket.answer(several).await["type"], "ack");
    let (_, _, first) = event(&mut socket).await;
    let (offset, attempt, second) = event(&mut socket).await;
    assert_eq!((offset, attempt), (1, 1));
    let nack = json!([{"receipt":second,"delay_ms":0,"why":"no answer from the bank"}]);
    let settle = json!({"type":"settle","ack":[first],"nack":nack,"request_id":"s"});
    socket.ask(settle).await;
    // The answer and the record that is delivered again come in any order.
    let (mut again, mut stored) = (Value::Null, false);
    while again.is_null() || !stored {
        let message = socket.next().await;
        match message["type"].as_str().unwrap() {
            "ack" => stored = message["request_id"] == "s",
            _ if message["offset"] == 1 => again = message,
            _ => assert_eq!(message["offset"], 2),
        }
    }
    assert_eq!(again["attempt"], 2);
    let reject = json!([{"receipt":again["receipt"],"why":"no such customer"}]);
    socket.ask(json!({"type":"settle","reject":reject})).await;
    drop(socket);
    // The unsettled records go to the next member.
    let mut socket = Socket::admin(&server).await;
    join(&mut socket, 2).await;
    let (offset, attempt, last) = event(&mut socket).await;
    assert_eq!((offset, attempt), (2, 1));
    let settled = socket.answer(json!({"type":"settle","ack":[last]})).await;
    assert_eq!(settled["type"], "ack", "{settled}");
    let position = position(&mut admin).await;
    assert_eq!(
        (&position["committed"], &position["aside"]),
        (&json!(3), &json!(1))
    );
}

#[quorate_tests::test]
async fn record_is_delivered_again_after_the_connection_ended() {
    let (server, _admin) = orders().await;
    let mut first = Socket::admin(&server).await;
    join(&mut first, 1).await;
    assert_eq!(event(&mut first).await.0, 0);
    drop(first);
    let mut second = Socket::admin(&server).await;
    join(&mut second, 1).await;
    let (offset, attempt, _) = event(&mut second).await;
    assert_eq!(
        (offset, attempt),
        (0, 1),
        "an ended connection is no failed attempt"
    );
    drop(second);
    let mut third = Socket::admin(&server).await;
    join(&mut third, 1).await;
    let (offset, attempt, _) = event(&mut third).await;
    assert_eq!((offset, attempt), (0, 2), "it has ended two connections");
}

#[quorate_tests::test]
async fn settle_with_an_unknown_receipt_has_no_effect() {
    let (server, mut admin) = orders().await;
    let mut socket = Socket::admin(&server).await;
    join(&mut socket, 1).await;
    let (_, _, receipt) = event(&mut socket).await;
    for wrong in [json!([receipt, "99"]), json!([receipt, receipt])] {
        let refused = socket.answer(json!({"type":"settle","ack":wrong})).await;
        assert_eq!(refused["error"]["code"], "CONFLICT", "{refused}");
    }
    assert_eq!(position(&mut admin).await["committed"], 0);
    let again = json!({"type":"join","group":"billing","topics":["orders"]});
    let refused = socket.answer(again).await;
    assert_eq!(refused["error"]["code"], "CONFLICT", "{refused}");
    let left = socket.answer(json!({"type":"leave","group":"billing"}));
    assert_eq!(left.await["status"], "ok");
}

#[quorate_tests::test]
async fn member_is_told_that_its_group_was_deleted() {
    let (server, mut admin) = orders().await;
    let mut socket = Socket::admin(&server).await;
    join(&mut socket, 1).await;
    event(&mut socket).await;
    assert_eq!(admin.delete("/v1/groups/billing").await.status, 200);
    let ended = socket.next().await;
    assert_eq!(
        (&ended["type"], &ended["group"], &ended["qrt"]),
        (&json!("error"), &json!("billing"), &json!("QRT-0410"))
    );
    join(&mut socket, 1).await;
}

#[quorate_tests::test]
async fn no_record_overtakes_a_retry_by_default() {
    let (server, _admin) = orders().await;
    let mut socket = Socket::admin(&server).await;
    let topics = ["orders", "odrers"];
    let join = json!({"type":"join","group":"billing","topics":topics});
    let joined = socket.answer(join).await;
    let warning = joined["warnings"][0].as_str().unwrap();
    assert!(warning.contains("no topic odrers"), "{warning}");
    let mut deliveries = Vec::new();
    while deliveries.len() < 4 {
        let message = socket.next().await;
        if message["type"] == "ack" {
            continue;
        }
        let delivery = json!([message["offset"], message["attempt"]]);
        let receipt = &message["receipt"];
        let settle = if delivery == json!([1, 1]) {
            json!({"type":"settle","nack":[{"receipt":receipt,"delay_ms":0}]})
        } else {
            json!({"type":"settle","ack":[receipt]})
        };
        socket.ask(settle).await;
        deliveries.push(delivery);
    }
    assert_eq!(json!(deliveries), json!([[0, 1], [1, 1], [1, 2], [2, 1]]));
}

#[quorate_tests::test]
async fn stopped_member_gives_back_records_and_gets_no_more() {
    let (server, mut admin) = orders().await;
    admin.put("/v1/groups/billing", r#"{"order":"none"}"#).await;
    let mut stopping = Socket::admin(&server).await;
    join(&mut stopping, 2).await;
    let (_, _, running) = event(&mut stopping).await;
    let (_, _, unstarted) = event(&mut stopping).await;
    let stop = |requeue| json!({"type":"stop","group":"billing","requeue":requeue});
    let refused = stopping.answer(stop(json!([unstarted, "99"]))).await;
    assert_eq!(refused["error"]["code"], "CONFLICT", "{refused}");
    assert_eq!(
        stopping.answer(stop(json!([unstarted]))).await["type"],
        "ack"
    );
    let mut other = Socket::admin(&server).await;
    join(&mut other, 2).await;
    let events = [event(&mut other).await, event(&mut other).await];
    assert_eq!(events.map(|(_, attempt, _)| attempt), [1, 1]);
    let settled = stopping.answer(json!({"type":"settle","ack":[running]}));
    assert_eq!(settled.await["type"], "ack");
}

#[quorate_tests::test]
async fn fast_member_gets_records_ahead_in_their_order() {
    let (server, mut admin) = orders().await;
    let records = json!({"records": vec![json!({"value": 0}); 1_000]}).to_string();
    let mut socket = Socket::admin(&server).await;
    let mut join = json!({
        "type": "join", "group": "billing", "topics": ["orders"], "max": 1,
        "one_per_partition": true, "ahead": true,
    });
    let refused = socket.answer(join.clone()).await;
    assert_eq!(refused["error"]["code"], "BAD_REQUEST", "{refused}");

    join["requeue_later"] = json!(true);
    assert_eq!(socket.answer(join).await["type"], "ack");

    // Until the gateway has seen its rate, the member has one record at a time.
    let (mut unanswered, mut next) = (vec![event(&mut socket).await.2], 1);
    while unanswered.len() < 2 {
        if next % 1_000 == 1 {
            admin
                .post("/v1/topics/orders/records", records.clone())
                .await;
        }
        let request = json!({"type":"settle","ack":std::mem::take(&mut unanswered)});
        socket.ask(request).await;

        let mut has_reply = false;
        while !has_reply || unanswered.is_empty() {
            let mut message = socket.next().await;
            if message["type"] == "event" {
                assert_eq!(message["offset"], next);
                next += 1;
                unanswered.push(message["receipt"].take());
            } else {
                assert_eq!(message["type"], "ack", "{message}");
                has_reply = true;
            }
        }
    }
}

#[quorate_tests::test]
async fn closing_gateway_stores_the_last_answers_of_a_member_that_takes_records_ahead() {
    let (server, admin) = orders().await;
    drop(admin);
    let mut socket = Socket::admin(&server).await;
    let join = json!({
        "type": "join", "group": "billing", "topics": ["orders"], "max": 1,
        "one_per_partition": true, "ahead": true, "requeue_later": true,
    });
    assert_eq!(socket.answer(join).await["type"], "ack");
    let (_, _, finished) = event(&mut socket).await;
    let TestServer {
        gateway, broker, ..
    } = server;

    let closing = gateway.close(Duration::from_secs(30));
    let answering = async {
        assert_eq!(socket.next().await["msg"], "draining");
        let ack = json!({"type":"settle","ack":[finished]});
        assert_eq!(socket.answer(ack).await["type"], "ack");
        assert_eq!(socket.closed().await, 1001);
        drop(socket);
    };
    tokio::join!(closing, answering);
    drop(broker);
}

#[quorate_tests::test]
async fn failed_record_takes_the_later_ones_back() {
    let (server, _admin) = orders().await;
    let mut socket = Socket::admin(&server).await;
    let join = json!({"type":"join","group":"billing","topics":["orders"],"requeue_later":true});
    assert_eq!(socket.answer(join).await["type"], "ack");
    let (_, _, first) = event(&mut socket).await;
    let (_, _, second) = event(&mut socket).await;
    let (_, _, third) = event(&mut socket).await;

    let nack = json!({"type":"settle","nack":[{"receipt":second,"delay_ms":0}]});
    assert_eq!(socket.answer(nack).await["type"], "ack");

    for expected in [(1, 2), (2, 1)] {
        let (offset, attempt, _) = event(&mut socket).await;
        assert_eq!((offset, attempt), expected);
    }
    for (receipt, reply) in [(third, "error"), (first, "ack")] {
        let ack = json!({"type":"settle","ack":[receipt]});
        assert_eq!(socket.answer(ack).await["type"], reply);
    }
}
