//! Publishing and reading records over HTTP.

use serde_json::{Value, json};

use crate::http_client::{HttpClient, JSON};
use crate::live::socket::Socket;
use crate::server::TestServer;

const RECORDS: &str = "/v1/topics/orders/records";

async fn topic(server: &TestServer) -> HttpClient {
    let mut admin = HttpClient::admin(server).await;
    let created = admin.put("/v1/topics/orders", r#"{"partitions":2}"#).await;
    assert_eq!(created.status, 201);
    admin
}

#[quorate_tests::test]
async fn records_are_read_back_as_published() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let body = json!({"records":[
        {"value":"3 apples","key":"customer-1","partition":0,"headers":{"origin":"till-7","n":["1","2"]}},
        {"value":{"apples": 3, "notes": [null, "ripe "]},"partition":0},
        {"value_base64":"//79","key_base64":"AP8=","partition":0,"headers":{"raw":{"base64":"/w=="}}},
        {"partition":0,"key":"gone","value":null,"id":"886313e1-3b8a-5372-9b90-0c9aee199e5d"},
    ]});
    let published = admin.post(RECORDS, body.to_string()).await;
    assert_eq!(published.status, 200);
    let receipts = published.json()["results"].as_array().unwrap().clone();
    let offsets: Vec<_> = receipts.iter().map(|receipt| &receipt["offset"]).collect();
    assert_eq!(offsets, [0, 1, 2, 3]);
    assert!(receipts.iter().all(|receipt| receipt["level"] == "quorum"));
    let page = admin.get(&format!("{RECORDS}?partition=0")).await.json();
    assert_eq!((&page["tail"], &page["next"]), (&json!(4), &Value::Null));
    let records = page["records"].as_array().unwrap();
    assert_eq!(records[0]["value"], "3 apples");
    assert_eq!(records[0]["key"], "customer-1");
    assert_eq!(
        records[0]["headers"],
        json!({"origin":"till-7","n":["1","2"]})
    );
    assert_eq!(
        records[1]["value"],
        r#"{"apples":3,"notes":[null,"ripe "]}"#
    );
    assert_eq!(records[2]["value_base64"], "//79");
    assert_eq!(records[2]["key_base64"], "AP8=");
    assert_eq!(records[2]["headers"]["raw"]["base64"], "/w==");
    assert_eq!(records[3]["value"], Value::Null);
    assert_eq!(records[3]["id"], "886313e1-3b8a-5372-9b90-0c9aee199e5d");
    let stats = admin.get("/v1/topics").await.json();
    assert_eq!(stats["topics"][0]["records"], 4);
}

#[quorate_tests::test]
async fn members_that_are_null_count_as_missing() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let empty = json!({"key":null,"headers":null,"id":null,"partition":0,"value_base64":null});
    let named = json!({"value":"x","partition":0,"headers":{"a":null,"b":["1",null]}});
    let body = json!({"records":[empty, named]}).to_string();
    // Programs on Windows may begin the text with a byte-order mark.
    let published = admin.post(RECORDS, format!("\u{feff}{body}")).await;
    assert_eq!(published.status, 200, "{published:?}");
    let page = admin.get(&format!("{RECORDS}?partition=0")).await.json();
    assert_eq!(page["records"][0]["headers"], json!({}));
    assert_eq!(page["records"][1]["headers"], named["headers"]);
    let wrong = admin
        .post(RECORDS, r#"{"records":[{"headers":{"a":1}}]}"#)
        .await;
    let detail = wrong.json()["detail"].to_string();
    assert!(detail.contains("a header must be a string"), "{detail}");
}

#[quorate_tests::test]
async fn repeated_idempotency_key_stores_records_once() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let key = ("idempotency-key", "6ba7b812-9dad-11d1-80b4-00c04fd430c8");
    let body = r#"{"records":[{"value":1,"partition":1},{"value":2,"partition":1}]}"#;
    let send = async |admin: &mut HttpClient, key: (&str, &str)| {
        let answer = admin
            .with_headers("POST", RECORDS, &[JSON, key], body)
            .await;
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.json()["results"].as_array().unwrap().clone()
    };
    let first = send(&mut admin, key).await;
    let quoted = format!("\"{}\"", key.1);
    let second = send(&mut admin, (key.0, &quoted)).await;
    for (first, second) in first.iter().zip(&second) {
        assert_eq!(
            (&first["duplicate"], &second["duplicate"]),
            (&json!(false), &json!(true))
        );
        assert_eq!(first["offset"], second["offset"]);
    }
    let page = admin.get(&format!("{RECORDS}?partition=1")).await.json();
    assert_eq!(page["tail"], 2);
    let wrong = [JSON, ("idempotency-key", "order-7")];
    let refused = admin.with_headers("POST", RECORDS, &wrong, body).await;
    assert_eq!(refused.status, 400);
}

#[quorate_tests::test]
async fn trace_context_of_request_is_added_to_records() {
    const THEIRS: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    const OWN: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let body = json!({"records":[
        {"value":"a","partition":0},
        {"value":"b","partition":0,"headers":{"Traceparent":OWN}},
        {"value":"without","partition":0,"headers":{"traceparent":[]}},
    ]});
    let (first, second) = (
        ("tracestate", "congo=t61rcWkgMzE"),
        ("tracestate", "rojo=1"),
    );
    let headers = [JSON, ("traceparent", THEIRS), first, second];
    let answer = admin
        .with_headers("POST", RECORDS, &headers, body.to_string())
        .await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let endless = "0".repeat(200);
    let headers = [JSON, ("traceparent", endless.as_str()), first];
    let body = r#"{"records":[{"value":"c","partition":0}]}"#;
    let answer = admin.with_headers("POST", RECORDS, &headers, body).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let headers = [JSON, ("traceparent", "garbage"), first];
    let answer = admin.with_headers("POST", RECORDS, &headers, body).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let page = admin.get(&format!("{RECORDS}?partition=0")).await.json();
    let headers: Vec<_> = (0..5).map(|at| &page["records"][at]["headers"]).collect();
    let state = "congo=t61rcWkgMzE,rojo=1";
    let context = json!({"traceparent":THEIRS,"tracestate":state});
    assert_eq!(*headers[0], context);
    assert_eq!(*headers[1], json!({"Traceparent":OWN}));
    assert_eq!(headers[2..], [&json!({}); 3]);
}

#[quorate_tests::test]
async fn partial_failure_returns_207_and_total_failure_the_error() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let some = r#"{"records":[{"value":1},{"value":2,"partition":9},{"value":3}]}"#;
    let partly = admin.post(RECORDS, some).await;
    assert_eq!(partly.status, 207);
    let results = &partly.json()["results"];
    assert_eq!(results[0]["duplicate"], false);
    assert_eq!(results[1]["error"]["status"], 404);
    assert_eq!(results[1]["error"]["outcome"], "not_applied");
    assert_eq!(results[2]["duplicate"], false);
    let none = admin
        .post(RECORDS, r#"{"records":[{"value":2,"partition":9}]}"#)
        .await;
    assert_eq!(none.status, 404);
    assert_eq!(none.json()["code"], "QRT-040B");
}

#[quorate_tests::test]
async fn record_is_stored_only_at_the_expected_end() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let body = r#"{"records":[{"value":1,"partition":0,"expect_end":0}]}"#;
    let first = admin.post(RECORDS, body).await;
    assert_eq!(first.json()["results"][0]["offset"], 0);
    let second = admin.post(RECORDS, body).await;
    assert_eq!(second.status, 409, "{second:?}");
    assert_eq!(second.json()["code"], "QRT-040E");
    assert_eq!(second.json()["outcome"], "not_applied");
}

#[quorate_tests::test]
async fn ack_level_is_selected_by_name() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let body = r#"{"records":[{"value":1}]}"#;
    for level in ["quorum", "leader", "none"] {
        let answer = admin.post(&format!("{RECORDS}?ack={level}"), body).await;
        assert_eq!(answer.json()["results"][0]["level"], level);
    }
    let refused = admin.post(&format!("{RECORDS}?ack=all"), body).await;
    assert_eq!(refused.status, 400);
}

#[quorate_tests::test]
async fn publishing_creates_no_topic_but_finds_recreated_one() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let body = r#"{"records":[{"value":"x"}]}"#;
    assert_eq!(admin.post(RECORDS, body).await.status, 404);
    assert_eq!(admin.get("/v1/topics").await.json(), json!({"topics":[]}));
    for _ in 0..2 {
        assert_eq!(admin.put("/v1/topics/orders", "{}").await.status, 201);
        let published = admin.post(RECORDS, body).await;
        assert_eq!(published.status, 200, "{published:?}");
        assert_eq!(published.json()["results"][0]["offset"], 0);
        assert_eq!(admin.delete("/v1/topics/orders").await.status, 200);
    }
    assert_eq!(admin.post(RECORDS, body).await.status, 404);
}

#[quorate_tests::test]
async fn history_is_read_by_offset_time_last_n_and_cursor() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let records: Vec<_> = (0..10).map(|n| json!({"value":n,"partition":0})).collect();
    let published = admin
        .post(RECORDS, json!({"records":records}).to_string())
        .await;
    assert_eq!(published.status, 200);
    let values = |page: &Value| -> Vec<String> {
        let records = page["records"].as_array().unwrap().iter();
        records
            .map(|record| record["value"].as_str().unwrap().to_owned())
            .collect()
    };
    let read = async |admin: &mut HttpClient, query: &str| {
        let answer = admin.get(&format!("{RECORDS}?{query}")).await;
        assert_eq!(answer.status, 200, "{query}: {answer:?}");
        answer.json()
    };
    assert_eq!(
        values(&read(&mut admin, "partition=0&from=offset:3&until=offset:5").await),
        ["3", "4"]
    );
    assert_eq!(values(&read(&mut admin, "last_n=2").await), ["8", "9"]);
    assert_eq!(
        read(&mut admin, "from=time:-1h").await["records"]
            .as_array()
            .unwrap()
            .len(),
        10
    );
    let first = read(&mut admin, "limit=4").await;
    assert_eq!(values(&first), ["0", "1", "2", "3"]);
    let next = first["next"].as_str().unwrap();
    let second = read(&mut admin, &format!("cursor={next}&limit=100")).await;
    assert_eq!(values(&second), ["4", "5", "6", "7", "8", "9"]);
    assert_eq!(second["next"], Value::Null);
    let beyond = admin
        .get(&format!("{RECORDS}?partition=0&from=offset:99"))
        .await;
    assert_eq!(beyond.status, 416, "{beyond:?}");
    for query in [
        "limit=0",
        "limit=10001",
        "partition=-1",
        "from=noon",
        "last_n=1&from=latest",
        "page=2",
    ] {
        let refused = admin.get(&format!("{RECORDS}?{query}")).await;
        assert_eq!(refused.status, 400, "{query}: {refused:?}");
    }
}

#[quorate_tests::test]
async fn oldest_records_are_deleted() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let body = r#"{"records":[{"value":1,"partition":1},{"value":2,"partition":1}]}"#;
    assert_eq!(admin.post(RECORDS, body).await.status, 200);
    let unnamed = admin.delete(RECORDS).await;
    assert!(
        unnamed.json()["detail"]
            .as_str()
            .unwrap()
            .contains("`before` is missing")
    );
    let deleted = admin
        .delete(&format!("{RECORDS}?before=offset:1&partition=1"))
        .await;
    assert_eq!(
        deleted.json()["partitions"],
        json!([{"partition":1,"from":0,"to":1}])
    );
    let page = admin.get(&format!("{RECORDS}?partition=1")).await.json();
    assert_eq!(page["records"].as_array().unwrap().len(), 1);
}

#[quorate_tests::test]
async fn atomic_batch_is_stored_whole_or_not_at_all() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let id = |number: u8| format!("00000000-0000-4000-8000-{number:012}");
    let body = |records: Value| json!({"atomic":true,"records":records}).to_string();
    let pair = |end: u64, first: u8, second: u8| {
        let first = json!({"value":1,"partition":1,"expect_end":end,"id":id(first)});
        body(json!([first, {"value":2,"id":id(second)}]))
    };
    for duplicate in [false, true] {
        let stored = admin.post(RECORDS, pair(0, 1, 2)).await.json();
        assert_eq!(stored["results"][1]["partition"], 1, "{stored}");
        assert_eq!(stored["results"][1]["offset"], 1);
        assert_eq!(stored["results"][1]["duplicate"], duplicate);
    }
    let spanning = json!([{"value":1,"partition":1}, {"value":2,"partition":0}]);
    let large = json!({"value":"x".repeat(700_000),"partition":1});
    for (request, status) in [
        (pair(1, 3, 4), 409),
        (pair(2, 3, 2), 400),
        (body(spanning), 400),
        (body(json!([large, large])), 413),
    ] {
        let refused = admin.post(RECORDS, request).await;
        assert_eq!(refused.status, status, "{refused:?}");
        assert_eq!(refused.json()["outcome"], "not_applied");
    }
    assert_eq!(admin.post(RECORDS, pair(2, 3, 4)).await.status, 200);
}

#[quorate_tests::test]
async fn atomic_batch_without_a_key_needs_ids_that_no_other_batch_has() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let batch = |ids: [Option<String>; 2]| {
        json!({"atomic":true,"records":ids.map(|id| json!({"value":1,"id":id}))}).to_string()
    };
    let random = [1, 2].map(|number| Some(format!("00000000-0000-4000-8000-{number:012}")));
    let named = ["a", "b"].map(|name| Some(quorate::MessageId::hash(name).to_string()));
    let headers = [
        JSON,
        ("idempotency-key", "6ba7b812-9dad-11d1-80b4-00c04fd430c8"),
    ];

    for body in [batch(random), batch([None, None])] {
        for duplicate in [false, true] {
            let stored = admin.with_headers("POST", RECORDS, &headers, body.clone());
            let stored = stored.await.json();
            assert_eq!(stored["results"][1]["duplicate"], duplicate, "{stored}");
        }
    }
    assert_eq!(admin.post(RECORDS, batch(named)).await.status, 400);
}

#[quorate_tests::test]
async fn time_without_a_unit_is_refused_where_it_gives_up_records() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let group = "/v1/groups/billing";
    admin.put(group, r#"{"topics":["orders"]}"#).await;

    let deletion = admin.delete(&format!("{RECORDS}?before=time:-30")).await;
    let path = format!("{group}/reset");
    let reset = admin.post(&path, r#"{"to":"time:-30"}"#).await;
    let start = r#"{"from":"time:-30"}"#;
    let creation = admin.put("/v1/groups/late", start).await;

    for refused in [deletion, reset, creation] {
        assert_eq!(refused.status, 400, "{refused:?}");
        let problem = refused.json();
        assert!(problem["detail"].as_str().unwrap().contains("has no unit"));
    }
}

#[quorate_tests::test]
async fn partition_of_a_key_is_where_it_is_published() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let path = |query: &str| format!("/v1/topics/orders/partition?{query}");
    for field in ["key", "key_base64"] {
        for key in ["anna", "bert", "carl", "dora"] {
            let body = format!(r#"{{"records":[{{"value":1,"{field}":"{key}"}}]}}"#);
            let stored = admin.post(RECORDS, body).await.json();
            let found = admin.get(&path(&format!("{field}={key}"))).await;
            assert_eq!(found.status, 200, "{found:?}");
            assert_eq!(found.json()["partition"], stored["results"][0]["partition"]);
        }
    }
    for query in ["", "key=%FF", "key_base64=a", "key=a&key_base64=anna"] {
        assert_eq!(admin.get(&path(query)).await.status, 400, "{query}");
    }
}

#[quorate_tests::test]
async fn pages_without_a_partition_cover_the_topic() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    admin.put("/v1/topics/orders", r#"{"partitions":3}"#).await;
    let path = "/v1/topics/orders/records";
    let records = [("a", 0), ("b", 2), ("c", 2)]
        .map(|(value, partition)| json!({"value":value,"partition":partition}));
    let body = json!({ "records": records }).to_string();
    assert_eq!(admin.post(path, body).await.status, 200);

    let first = admin.get(&format!("{path}?limit=2")).await.json();
    let cursor = first["next"].as_str().unwrap();
    let last = admin.get(&format!("{path}?cursor={cursor}")).await.json();
    let at_offset = admin.get(&format!("{path}?from=offset:0")).await;

    let records = [&first, &last].map(|page| page["records"].as_array().unwrap());
    let values = records.into_iter().flatten().map(|record| &record["value"]);
    assert_eq!(values.collect::<Vec<_>>(), ["a", "b", "c"]);
    assert!(last["next"].is_null(), "{last}");
    assert_eq!(at_offset.status, 400);
}

#[quorate_tests::test]
async fn mistake_that_would_lose_records_is_refused() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    admin.put("/v1/topics/jobs", "{}").await;
    let path = "/v1/topics/jobs/records";
    let empty_name = quorate::MessageId::hash("").to_string();
    let due = std::time::UNIX_EPOCH.elapsed().unwrap().as_micros() + 3_600_000_000;
    let delayed = json!({"quorate-deliver-at": due.to_string()});
    let mut socket = Socket::admin(&server).await;

    for message in [
        json!({"value":"x","id":empty_name}),
        json!({"value":"x","ttl_ms":1_000,"headers":delayed}),
    ] {
        let body = json!({"records":[message]}).to_string();
        assert_eq!(admin.post(path, body).await.status, 400, "{message}");
        let request = json!({"type":"publish","topic":"jobs","message":message});
        let refused = socket.answer(request).await;
        assert_eq!(refused["error"]["code"], "BAD_REQUEST", "{refused}");
    }
    for path in [path, "/v1/topics/jobs/ingest"] {
        let headers = [JSON, ("idempotency-key", &empty_name)];
        let body = r#"{"records":[{"value":"x"}]}"#;
        let mut sender = HttpClient::admin(&server).await;
        let refused = sender.with_headers("POST", path, &headers, body).await;
        assert_eq!(refused.status, 400, "{path}");
    }

    assert_eq!(admin.get(path).await.json()["tail"], 0);
}
