//! Consumer groups over HTTP.

use quorate::{Client, Group};
use serde_json::{Value, json};

use crate::http_client::HttpClient;
use crate::live::client;
use crate::server::TestServer;

/// A member of the group `billing` that has settled 2 of the 5 records of `orders`, and parked the
/// third.
async fn billing(admin: &mut HttpClient, client: &Client) -> Group {
    admin.put("/v1/topics/orders", r#"{"partitions":1}"#).await;
    let records = json!({"records": [{"value":1},{"value":2},{"value":3},{"value":4},{"value":5}]});
    let published = admin.post("/v1/topics/orders/records", records.to_string());
    assert_eq!(published.await.status, 200);
    let joined = client.group("billing").topics(["orders"]).await;
    let mut group = joined.unwrap();
    for _ in 0..2 {
        let record = group.next().await.unwrap().unwrap();
        record.ack_wait().await.unwrap();
    }
    let record = group.next().await.unwrap().unwrap();
    record.reject("no such customer");
    group.commit().await.unwrap();
    group
}

fn moved_by(changed: bool, [from, to]: [u64; 2], counts: [u64; 3], warnings: &[&str]) -> Value {
    let [repeated, skipped, parked] = counts;
    let counts = json!({"repeated":repeated,"skipped":skipped,"forgotten_parked":parked,"forgotten_delayed":0});
    let positions = json!([{"topic":"orders","partition":0,"from":from,"to":to,"counts":counts}]);
    json!({"name":"billing","changed":changed,"positions":positions,"counts":counts,"warnings":warnings})
}

#[quorate_tests::test]
async fn group_is_listed_and_described_over_http() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    assert_eq!(admin.get("/v1/groups").await.json(), json!({"groups":[]}));
    let client = client(&server).await;
    let group = billing(&mut admin, &client).await;
    let active = json!({"name":"billing","state":"active","members":1,"topics":["orders"],"lag":2,
        "parked": 1, "paused": null, "dead_letters": null});
    let mut listed = admin.get("/v1/groups").await.json();
    let last_used = listed["groups"][0]
        .as_object_mut()
        .unwrap()
        .remove("last_used");
    assert!(last_used.unwrap().is_string());
    assert_eq!(listed, json!({"groups":[active]}));
    let described = admin.get("/v1/groups/billing").await.json();
    let position = &described["partitions"][0];
    for (name, expected) in [("committed", 3), ("tail", 5), ("lag", 2), ("aside", 1)] {
        assert_eq!(position[name], expected, "{name}: {described}");
    }
    let member = &described["members"][0];
    assert_eq!(member["id"], position["member"]);
    assert_eq!(
        member["partitions"],
        json!([{"topic":"orders","partition":0}])
    );
    group.close().await;
    let described = admin.get("/v1/groups/billing").await.json();
    assert_eq!(
        (&described["state"], &described["members"]),
        (&json!("empty"), &json!([]))
    );
}

#[quorate_tests::test]
async fn dry_run_of_a_reset_moves_nothing() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let client = client(&server).await;
    billing(&mut admin, &client).await.close().await;
    let path = "/v1/groups/billing/reset";
    let planned = admin
        .post(path, r#"{"to":"earliest","dry_run":true}"#)
        .await;
    let expected = moved_by(false, [3, 0], [3, 0, 0], &[]);
    assert_eq!(planned.json(), expected);
    let body = r#"{"to":"offset:4","topic":"orders","dry_run":null}"#;
    let moved = admin.post(path, body).await;
    let warnings = ["skips 1 unfinished message", "forgets 1 parked message"];
    let expected = moved_by(true, [3, 4], [0, 1, 1], &warnings);
    assert_eq!(moved.json(), expected);
    let described = admin.get("/v1/groups/billing").await.json();
    assert_eq!(described["partitions"][0]["committed"], 4);
    let body = r#"{"from":"offset:1","topic":"orders","partition":0}"#;
    let replayed = admin.post("/v1/groups/billing/replay", body).await;
    assert_eq!(replayed.json(), moved_by(true, [4, 1], [3, 0, 0], &[]));
}

#[quorate_tests::test]
async fn parked_record_is_delivered_again() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let client = client(&server).await;
    let mut group = billing(&mut admin, &client).await;
    let parked = admin.get("/v1/groups/billing/aside?topic=orders").await;
    let records = json!([{"topic":"orders","partition":0,"offset":2,"attempts":1,"reason":"no such customer"}]);
    let expected = json!({"name":"billing","total":1,"records":records,"next":null});
    assert_eq!(parked.json(), expected);
    let path = "/v1/groups/billing/redrive";
    let counted = admin.post(path, r#"{"dry_run":true}"#).await.json();
    assert_eq!(
        counted,
        json!({"name":"billing","changed":false,"records":1})
    );
    let redriven = admin.post(path, r#"{"topic":"orders"}"#).await.json();
    assert_eq!(
        redriven,
        json!({"name":"billing","changed":true,"records":1})
    );
    // The member may get later records before it is asked for the partition.
    let again = async { while group.next().await.unwrap().unwrap().offset.get() != 2 {} };
    again.await;
    assert_eq!(admin.post(path, r#"{"topic":""}"#).await.status, 400);
    assert_eq!(admin.post(path, r#"{"topic":"nuts"}"#).await.status, 404);
}

#[quorate_tests::test]
async fn parked_record_is_paged_and_dropped() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let client = client(&server).await;
    let mut group = billing(&mut admin, &client).await;
    group.next().await.unwrap().unwrap().reject("no");
    group.commit().await.unwrap();
    let first = admin.get("/v1/groups/billing/aside?limit=1").await.json();
    assert_eq!(first["next"], "orders/0@2");
    let second = admin.get("/v1/groups/billing/aside?after=orders/0@2").await;
    assert_eq!(second.json()["records"][0]["offset"], 3);
    for query in ["after=2", "limit=0", "limit=1025"] {
        let path = format!("/v1/groups/billing/aside?{query}");
        assert_eq!(admin.get(&path).await.status, 400, "{query}");
    }
    let (path, body) = ("/v1/groups/billing/drop", r#"{"records":["orders/0@2"]}"#);
    let dropped = admin.post(path, body).await.json();
    assert_eq!(dropped, json!({"name":"billing","records":1}));
    assert_eq!(admin.post(path, body).await.status, 409);
    assert_eq!(admin.post(path, r#"{"records":[]}"#).await.status, 400);
}

#[quorate_tests::test]
async fn dead_letter_is_moved_back_over_http() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let client = client(&server).await;
    admin.put("/v1/topics/failed", r#"{"partitions":1}"#).await;
    admin
        .put("/v1/groups/billing", r#"{"dead_letter":"failed"}"#)
        .await;
    let _group = billing(&mut admin, &client).await;
    let path = "/v1/groups/billing/redrive";
    for records in [1, 0] {
        let moved = admin.post(path, r#"{"dead_letters":true}"#).await.json();
        assert_eq!(moved["records"], records, "{moved}");
    }
    let of_one_topic = r#"{"dead_letters":true,"topic":"orders"}"#;
    assert_eq!(admin.post(path, of_one_topic).await.status, 400);
}

#[quorate_tests::test]
async fn group_is_created_and_changed_over_http() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let path = "/v1/groups/resize";
    assert_eq!(admin.patch(path, r#"{"priority":true}"#).await.status, 404);
    for (body, status) in [
        (r#"{"order":"none"}"#, 201),
        (r#"{"order":"none"}"#, 200),
        (r#"{"order":"key"}"#, 409),
    ] {
        assert_eq!(admin.put(path, body).await.status, status);
    }
    let changes = r#"{"priority":true,"retry_attempts_max":3}"#;
    let changed = admin.patch(path, changes).await.json();
    assert_eq!(changed["changed"], true);
    let settings = &admin.get(path).await.json()["settings"];
    assert_eq!(settings, &changed["settings"]);
    assert_eq!(settings["retry_attempts_max"], "3");
    for refused in [r#"{"order":"key"}"#, r#"{"member":"a"}"#, "{}"] {
        assert_eq!(admin.patch(path, refused).await.status, 400, "{refused}");
    }
}

#[quorate_tests::test]
async fn deleted_group_is_gone_and_its_member_ends() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let client = client(&server).await;
    let mut group = billing(&mut admin, &client).await;
    let deleted = admin.delete("/v1/groups/billing").await;
    assert_eq!(deleted.json(), json!({"group":"billing","deleted":true}));
    let ended = async {
        loop {
            match group.next().await {
                Some(Ok(record)) => record.ack(),
                Some(Err(error)) => return error,
                None => panic!("the member ended without an error"),
            }
        }
    };
    assert_eq!(ended.await.code(), quorate::ErrorCode::UNKNOWN_GROUP);
    for (method, path, body) in [
        ("GET", "/v1/groups/billing", ""),
        ("DELETE", "/v1/groups/billing", ""),
        ("POST", "/v1/groups/billing/reset", r#"{"to":"latest"}"#),
    ] {
        let headers = [crate::http_client::JSON];
        let gone = admin.with_headers(method, path, &headers, body).await;
        assert_eq!(gone.status, 404, "{method}: {gone:?}");
        assert_eq!(gone.json()["code"], "QRT-0410");
        assert_eq!(gone.json()["detail"], "there is no consumer group billing");
    }
}

#[quorate_tests::test]
async fn invalid_reset_is_refused_with_its_reason() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let client = client(&server).await;
    billing(&mut admin, &client).await.close().await;
    for (body, status, reason) in [
        ("{}", 400, "missing field `to`"),
        (
            r#"{"to":"yesterday"}"#,
            400,
            "earliest|latest|offset:N|time:T|last:N",
        ),
        (
            r#"{"to":"latest","topics":["orders"]}"#,
            400,
            "unknown field `topics`",
        ),
        (r#"{"to":"latest","topic":""}"#, 400, "leave it out"),
        (r#"{"to":"latest","topic":"nuts"}"#, 404, "nuts"),
        (
            r#"{"to":"offset:6"}"#,
            416,
            "orders/0: offset 6 is not in the log",
        ),
    ] {
        let refused = admin.post("/v1/groups/billing/reset", body).await;
        assert_eq!(refused.status, status, "{body}: {refused:?}");
        let detail = refused.json()["detail"].to_string();
        assert!(detail.contains(reason), "{body}: {detail}");
    }
    let described = admin.get("/v1/groups/billing").await.json();
    assert_eq!(described["partitions"][0]["committed"], 3);
}

#[quorate_tests::test]
async fn name_that_begins_like_a_group_does_not_delete_it() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    admin.put("/v1/topics/orders", "{}").await;
    let client = client(&server).await;
    let name = "g".repeat(128);
    let joined = client.group(&name).topics(["orders"]).await;
    joined.unwrap().close().await;
    for longer in [format!("{name}g"), "a%20b".to_owned()] {
        let refused = admin.delete(&format!("/v1/groups/{longer}")).await;
        assert_eq!(refused.status, 400, "{refused:?}");
    }
    assert_eq!(
        admin.delete(&format!("/v1/groups/{name}")).await.status,
        200
    );
}

#[quorate_tests::test]
async fn read_only_copy_is_not_changed_over_http() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    admin.put("/v1/topics/orders", r#"{"partitions":1}"#).await;
    let copies = client(&server).await.copies();
    let source = copies.topics().await.unwrap().remove(0);
    copies.create("copy", &source).await.unwrap();
    admin.put("/v1/groups/billing", "{}").await;
    for (path, body) in [
        ("/v1/topics/copy/records", r#"{"records":[{"value":1}]}"#),
        (
            "/v1/groups/billing/reset",
            r#"{"to":"latest","topic":"copy"}"#,
        ),
    ] {
        let refused = admin.post(path, body.to_owned()).await;
        let problem = refused.json();
        assert_eq!(
            (refused.status.as_u16(), &problem["code"]),
            (409, &json!("QRT-0411")),
            "{problem}"
        );
    }
}

#[quorate_tests::test]
async fn jobs_are_paged_retried_and_finished_over_http() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let client = client(&server).await;
    let group = billing(&mut admin, &client).await;
    let jobs = |query: &str| format!("/v1/groups/billing/jobs?{query}");
    let first = admin
        .get(&jobs("state=running,parked&limit=1"))
        .await
        .json();
    assert_eq!(first["jobs"][0]["reason"], "no such customer", "{first}");
    let after = format!("after={}", first["next"].as_str().unwrap());
    let rest = admin.get(&jobs(&after)).await.json();
    assert_eq!(rest["jobs"][0]["record"], "orders/0@3", "{rest}");
    assert!(rest["jobs"][0]["holder"]["address"].is_string(), "{rest}");
    for wrong in ["state=waiting", "state=", "limit=501", "after=7", "topic="] {
        assert_eq!(admin.get(&jobs(wrong)).await.status, 400, "{wrong}");
    }
    group.close().await;
    for (action, record, status) in [
        ("retry", "orders/0@2", 200),
        ("done", "orders/0@4", 200),
        ("done", "orders/0@4", 409),
        ("retry", "orders/0@5", 409),
        ("retry", "orders@2", 400),
    ] {
        let path = format!("/v1/groups/billing/{action}");
        let answer = admin.post(&path, json!({ "record": record }).to_string());
        assert_eq!(answer.await.status, status, "{action} {record}");
    }
    let described = admin.get("/v1/groups/billing").await.json();
    for (name, expected) in [("lag", 2), ("aside", 0)] {
        assert_eq!(described["partitions"][0][name], expected, "{described}");
    }
}
