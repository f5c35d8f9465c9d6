//! Creating, listing, describing and deleting topics over HTTP.

use serde_json::json;

use crate::http_client::HttpClient;
use crate::server::TestServer;

#[quorate_tests::test]
async fn compatibility_endpoints_return_exact_members() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let created = admin.post("/topics", r#"{"name":"orders"}"#).await;
    assert_eq!(created.status, 201);
    assert_eq!(created.json(), json!({"status":"created","topic":"orders"}));
    let again = admin.post("/topics", r#"{"name":"orders"}"#).await;
    assert_eq!(again.status, 409);
    assert_eq!(again.json()["error"]["code"], "TOPIC_EXISTS");
    let list = admin.get("/topics").await;
    assert_eq!(
        list.json(),
        json!({"topics":[{"name":"orders","subscribers":0}]})
    );
    let stats = admin.get("/stats").await;
    assert_eq!(
        stats.json(),
        json!({"topics":{"orders":{"messages":0,"subscribers":0}}})
    );
    let deleted = admin.delete("/topics/orders").await;
    assert_eq!(deleted.status, 200);
    assert_eq!(deleted.json(), json!({"status":"deleted","topic":"orders"}));
    let gone = admin.delete("/topics/orders").await;
    assert_eq!(gone.status, 404);
    assert_eq!(gone.json()["error"]["code"], "TOPIC_NOT_FOUND");
}

#[quorate_tests::test]
async fn repeated_put_is_idempotent_unless_settings_differ() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let settings = r#"{"partitions":3,"retention_bytes":"1GiB","ack":"leader"}"#;
    let created = admin.put("/v1/topics/audit", settings).await;
    assert_eq!(
        (created.status.as_u16(), &created.json()["created"]),
        (201, &json!(true))
    );
    let again = admin.put("/v1/topics/audit", settings).await;
    assert_eq!(
        (again.status.as_u16(), &again.json()["created"]),
        (200, &json!(false))
    );
    assert_eq!(again.json()["id"], created.json()["id"]);
    let other = admin.put("/v1/topics/audit", r#"{"partitions":4}"#).await;
    assert_eq!(other.status, 409);
    assert_eq!(other.json()["code"], "QRT-040C");
    let described = admin.get("/v1/topics/audit").await.json();
    assert_eq!(described["retention_bytes"], 1 << 30);
    assert_eq!(described["partition_list"].as_array().unwrap().len(), 3);
    let list = admin.get("/v1/topics").await.json();
    assert_eq!(list["topics"][0]["name"], "audit");
    assert_eq!(list["topics"][0]["ack"], "leader");
    let deleted = admin.delete("/v1/topics/audit").await;
    assert_eq!(deleted.json(), json!({"topic":"audit","deleted":true}));
    assert_eq!(admin.get("/v1/topics/audit").await.status, 404);
}

#[quorate_tests::test]
async fn invalid_topic_settings_are_refused() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    for settings in [
        r#"{"partition":3}"#,
        r#"{"partitions":-3}"#,
        r#"{"partitions":1.5}"#,
        r#"{"partitions":99999999999999999999}"#,
        r#"{"storage":"paper"}"#,
        r#"{"partitions":[3]}"#,
        "[]",
    ] {
        let refused = admin.put("/v1/topics/audit", settings).await;
        assert_eq!(refused.status, 400, "{settings}: {refused:?}");
        assert_eq!(refused.json()["outcome"], "not_applied");
    }
    assert_eq!(admin.get("/v1/topics").await.json(), json!({"topics":[]}));
}

#[quorate_tests::test]
async fn dry_run_that_a_route_would_not_notice_is_refused() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    admin.put("/v1/topics/audit", "{}").await;
    admin.put("/v1/groups/audit", "{}").await;
    let before = admin.get("/v1/topics").await.json();
    let (json, lower) = (
        [("content-type", "application/json")],
        r#"{"retention_time_ms":7}"#,
    );
    for (method, path, body, status) in [
        ("DELETE", "topics/audit?dry_run=true", "", 400),
        ("DELETE", "topics/audit", r#"{"dry_run":true}"#, 400),
        (
            "DELETE",
            "topics/audit/records?before=latest",
            r#"{"dry_run":true}"#,
            400,
        ),
        (
            "DELETE",
            "topics/audit/records?before=latest&dry_run=true",
            "",
            200,
        ),
        ("PATCH", "topics/audit?dryRun=true", lower, 400),
        ("PATCH", "topics/audit?dry-run", lower, 400),
        ("PATCH", "topics/audit?dry_run=true", lower, 200),
        (
            "PATCH",
            "groups/audit?dry_run=true",
            r#"{"release":true}"#,
            400,
        ),
        (
            "POST",
            "groups/audit/reset?dry_run=true",
            r#"{"to":"latest","topic":"audit"}"#,
            400,
        ),
        ("DELETE", "groups/audit?dry_run=1", "", 400),
        ("DELETE", "groups/audit?dry_run=false&other=1", "{}", 200),
    ] {
        let answer = admin
            .with_headers(method, &format!("/v1/{path}"), &json, body)
            .await;
        assert_eq!(answer.status, status, "{method} {path}: {answer:?}");
    }
    assert_eq!(admin.get("/v1/topics").await.json(), before);
}

#[quorate_tests::test]
async fn patch_changes_only_the_named_settings() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let path = "/v1/topics/audit";
    admin.put(path, r#"{"retention_bytes":"1GiB"}"#).await;
    let json = [("content-type", "application/json")];
    let change = r#"{"partitions":2,"retention_time_ms":"30d"}"#;
    let changed = admin.with_headers("PATCH", path, &json, change).await;
    assert_eq!(changed.status, 200, "{changed:?}");
    let changed = changed.json();
    assert_eq!(changed["changed"], true);
    assert_eq!(changed["effects"].as_array().unwrap().len(), 1);
    assert!(changed["effects"][0].to_string().contains("its backlog"));
    let described = admin.get(path).await.json();
    assert_eq!(described["partitions"], 2);
    assert_eq!(described["retention_bytes"], 1 << 30);
    assert_eq!(described["retention_time_ms"], 30_u64 * 86_400_000);
    let refused = admin.with_headers("PATCH", path, &json, r#"{"storage":"memory"}"#);
    assert_eq!(refused.await.status, 400);
}

#[quorate_tests::test]
async fn setting_may_be_a_whole_float_and_is_named_if_refused() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let body = |value| format!("{{\"retention_time_ms\":{value}}}");
    for value in ["null", "1.5", "-1", "[]"] {
        let refused = admin.put("/v1/topics/audit", body(value)).await.json();
        let detail = refused["detail"].as_str().unwrap();
        assert!(detail.contains("`retention_time_ms`"), "{detail}");
    }
    assert_eq!(
        admin
            .put("/v1/topics/audit", body("3600000.0"))
            .await
            .status,
        201
    );
    assert_eq!(
        admin.put("/v1/topics/audit", body("3600000")).await.status,
        200
    );
}

#[quorate_tests::test]
async fn repeated_put_compares_only_the_settings_that_it_names() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let (topic, named) = ("/v1/topics/audit", r#"{"partitions":2}"#);
    assert_eq!(admin.put(topic, named).await.status, 201);
    let changed = r#"{"retention_time_ms":"1h"}"#;
    assert_eq!(admin.patch(topic, changed).await.status, 200);
    for body in [named, changed, "{}", r#"{"replicas":0}"#] {
        assert_eq!(admin.put(topic, body).await.status, 200, "{body}");
    }
    for (name, has, wants) in [
        ("partitions", "2", "1"),
        ("retention_time_ms", "3600000", "0"),
        ("retention_bytes", "0", "1073741824"),
        ("storage", "file", "compacted"),
        ("ack", "quorum", "leader"),
        ("dedup_window_ms", "3600000", "60000"),
        ("dedup_ids_max", "none", "1000"),
        ("segment_age_ms", "604800000", "60000"),
        ("record_bytes_max", "1048576", "4096"),
    ] {
        let refused = admin.put(topic, json!({ name: wants }).to_string()).await;
        assert_eq!(refused.status, 409, "{refused:?}");
        let detail = refused.json()["detail"].to_string();
        let expected = format!("with {name} = {has}, not {wants}:");
        assert!(detail.contains(&expected), "{detail}");
    }
}

#[quorate_tests::test]
async fn array_as_a_body_is_refused_with_the_expected_form() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    assert_eq!(admin.put("/v1/topics/audit", "{}").await.status, 201);
    let body = r#" [{"value":"a"}]"#;
    let refused = admin.post("/v1/topics/audit/records", body).await;
    assert_eq!(refused.status, 400);
    let detail = refused.json()["detail"].to_string();
    assert!(detail.contains("array: send an object"), "{detail}");
}
