//! The newest message of a key over HTTP.

use serde_json::{Value, json};

use crate::http_client::{HttpClient, HttpResponse, JSON};
use crate::server::TestServer;

const ANN: &str = "/v1/topics/users/keys/ann%2Fb";

async fn topic(server: &TestServer) -> HttpClient {
    let mut admin = HttpClient::admin(server).await;
    let settings = r#"{"partitions":3,"storage":"compacted"}"#;
    let created = admin.put("/v1/topics/users", settings).await;
    assert_eq!(created.status, 201);
    admin
}

fn etag(answer: &HttpResponse) -> String {
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.headers["etag"].to_str().unwrap().to_owned()
}

#[quorate_tests::test]
async fn value_changes_only_while_its_etag_matches() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    assert_eq!(admin.get(ANN).await.status, 404);
    let (new, value) = ([JSON, ("if-none-match", "*")], r#"{"value":{"age": 7}}"#);
    let first = etag(&admin.with_headers("PUT", ANN, &new, value).await);
    let again = admin.with_headers("PUT", ANN, &new, value).await;
    assert_eq!(
        (again.status.as_u16(), &again.json()["code"]),
        (412, &json!("QRT-040E"))
    );
    let found = admin.get(ANN).await;
    assert_eq!(etag(&found), first);
    let found = found.json();
    assert_eq!(
        (&found["key"], &found["value"]),
        (&json!("ann/b"), &json!(r#"{"age":7}"#))
    );
    let second = etag(
        &admin
            .with_headers("PUT", ANN, &[JSON, ("if-match", &first)], value)
            .await,
    );
    let late = admin
        .with_headers("DELETE", ANN, &[("if-match", &first)], "")
        .await;
    assert_eq!(late.status, 412);
    let same = admin
        .with_headers("GET", ANN, &[("if-none-match", &second)], "")
        .await;
    assert_eq!((same.status.as_u16(), same.body.len()), (304, 0));
    etag(
        &admin
            .with_headers("DELETE", ANN, &[("if-match", &second)], "")
            .await,
    );
    assert_eq!(admin.get(ANN).await.status, 404);
}

#[quorate_tests::test]
async fn invalid_requests_about_keys_say_what_to_do() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let mut refusal = async |headers: &[(&str, &str)], body: &'static str| {
        let headers = [&[JSON], headers].concat();
        let answer = admin.with_headers("PUT", ANN, &headers, body).await;
        assert_eq!(answer.status, 400, "{answer:?}");
        match answer.json()["detail"].take() {
            Value::String(detail) => detail,
            other => panic!("{other}"),
        }
    };
    let value = r#"{"value":1}"#;
    for (headers, body, part) in [
        (
            &[][..],
            r#"{"value":1,"key":"bob"}"#,
            "the path names the key",
        ),
        (&[], "{}", "use DELETE"),
        (&[("if-match", "")], value, "If-Match must be"),
        (&[("if-match", "41")], value, "such as \"41\""),
        (&[("if-none-match", "\"41\"")], value, "must be *"),
        (
            &[("if-match", "\"4\""), ("if-none-match", "*")],
            value,
            "not both",
        ),
    ] {
        let detail = refusal(headers, body).await;
        assert!(detail.contains(part), "{detail}");
    }
    admin.put("/v1/topics/orders", "{}").await;
    for (method, body) in [("GET", ""), ("PUT", value), ("DELETE", "")] {
        let path = "/v1/topics/orders/keys/ann";
        let plain = admin.with_headers(method, path, &[JSON], body).await.json();
        assert!(
            plain["detail"]
                .as_str()
                .unwrap()
                .contains("is not compacted")
        );
    }
}

async fn status(admin: &mut HttpClient, method: &str, condition: (&str, &str)) -> u16 {
    let body = if method == "PUT" {
        r#"{"value":1}"#
    } else {
        ""
    };
    let answer = admin
        .with_headers(method, ANN, &[JSON, condition], body)
        .await;
    answer.status.as_u16()
}

#[quorate_tests::test]
async fn conditions_take_lists_weak_tags_and_offsets() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    assert_eq!(status(&mut admin, "PUT", ("if-match", "*")).await, 412);
    let tag = etag(&admin.put(ANN, r#"{"value":1}"#).await);
    let (weak, list) = (format!("W/{tag}"), format!("\"9\", {tag}"));
    for (method, condition, expected) in [
        ("GET", ("if-none-match", weak.as_str()), 304),
        ("GET", ("if-none-match", &list), 304),
        ("GET", ("if-none-match", "*"), 304),
        ("GET", ("if-none-match", "\"0\""), 200),
        ("PUT", ("if-match", &weak), 412),
        ("PUT", ("if-match", &list), 200),
        ("PUT", ("if-match", "\"0\""), 412),
        ("PUT", ("if-match", "\"1\""), 200),
        ("PUT", ("if-match", "*"), 200),
    ] {
        let found = status(&mut admin, method, condition).await;
        assert_eq!(found, expected, "{method} {condition:?}");
    }
}

#[quorate_tests::test]
async fn etag_of_a_deleted_topic_matches_nothing() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let old = etag(&admin.put(ANN, r#"{"value":1}"#).await);
    admin.delete("/v1/topics/users").await;
    let mut admin = topic(&server).await;
    assert_eq!(admin.put(ANN, r#"{"value":2}"#).await.json()["offset"], 0);
    assert_eq!(
        status(&mut admin, "GET", ("if-none-match", &old)).await,
        200
    );
    assert_eq!(status(&mut admin, "PUT", ("if-match", &old)).await, 412);
}

#[quorate_tests::test]
async fn repeated_change_with_an_id_gets_its_first_receipt() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let tag = etag(&admin.put(ANN, r#"{"value":1}"#).await);
    let body = r#"{"value":2,"id":"6ba7b812-9dad-11d1-80b4-00c04fd430c8"}"#;
    for duplicate in [false, true] {
        let answer = admin
            .with_headers("PUT", ANN, &[JSON, ("if-match", &tag)], body)
            .await;
        assert_eq!(answer.json()["duplicate"], duplicate, "{answer:?}");
    }
}

#[quorate_tests::test]
async fn only_an_explicit_null_deletes_a_key() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    etag(&admin.put(ANN, r#"{"value":1,"ttl_ms":6e6}"#).await);
    for (record, published, found) in [
        (json!({"key":"ann/b"}), 400, 200),
        (json!({"key":"ann/b","value":null}), 200, 404),
    ] {
        let body = json!({"records":[record]}).to_string();
        assert_eq!(
            admin.post("/v1/topics/users/records", body).await.status,
            published
        );
        assert_eq!(admin.get(ANN).await.status, found);
    }
}
