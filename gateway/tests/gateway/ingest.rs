//! Publishing any body. `tests/senders` has the real senders.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use quorate_gateway::Limits;
use serde_json::{Value, json};

use crate::http_client::{HttpClient, HttpResponse, JSON};
use crate::server::{TOKEN, TestServer};

type RequestHeaders<'a> = &'a [(&'a str, &'a str)];

const TOPIC: &str = "/v1/topics/hooks";
const NDJSON: (&str, &str) = ("content-type", "application/x-ndjson");
const TEXT: (&str, &str) = ("content-type", "text/plain");
const EVENT: (&str, &str) = (
    "content-type",
    "Application/CloudEvents+json; charset=utf-8",
);
const EVENTS: (&str, &str) = ("content-type", "application/cloudevents-batch+json");
const GZIP: (&str, &str) = ("content-encoding", "gzip");

/// A server with one topic. Each request has its own connection, which a refusal may close.
struct Hooks(TestServer);

impl Hooks {
    async fn start(settings: &'static str) -> Self {
        let hooks = Self(TestServer::start().await);
        assert_eq!(hooks.admin().await.put(TOPIC, settings).await.status, 201);
        hooks
    }

    async fn admin(&self) -> HttpClient {
        HttpClient::admin(&self.0).await
    }

    async fn post(
        &self,
        query: &str,
        headers: RequestHeaders<'_>,
        body: impl AsRef<[u8]>,
    ) -> HttpResponse {
        let path = format!("{TOPIC}/ingest?{query}");
        let mut admin = self.admin().await;
        admin
            .with_headers("POST", &path, headers, body.as_ref().to_vec())
            .await
    }

    /// The counts of stored messages and of duplicates.
    async fn store(
        &self,
        query: &str,
        headers: RequestHeaders<'_>,
        body: impl AsRef<[u8]>,
    ) -> [u64; 2] {
        let response = self.post(query, headers, body).await;
        assert_eq!(response.status, 200, "{}", response.json());
        ["stored", "duplicates"].map(|name| response.json()[name].as_u64().unwrap())
    }

    /// One field of all records of the first partition.
    async fn stored(&self, field: &str) -> Vec<Value> {
        let path = format!("{TOPIC}/records?partition=0");
        let page = self.admin().await.get(&path).await.json();
        let records = page["records"].as_array().unwrap().iter();
        records.map(|record| record[field].clone()).collect()
    }
}

#[track_caller]
fn assert_refused(response: &HttpResponse, status: u16, reason: &str) {
    let problem = response.json();
    assert_eq!(response.status, status, "{problem}");
    assert!(
        problem["detail"].as_str().unwrap().contains(reason),
        "{problem}"
    );
    assert_eq!(problem["outcome"], "not_applied");
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

fn basic(pair: &str) -> String {
    format!("Basic {}", STANDARD.encode(pair))
}

#[quorate_tests::test]
async fn ingested_body_is_stored_byte_for_byte() {
    let hooks = Hooks::start("{}").await;
    let text = "\u{feff}{ \"a\": 1 }\r\n\n";
    hooks.store("", &[JSON], text).await;
    hooks.store("split=none", &[NDJSON, GZIP], gzip(text)).await;
    hooks.store("", &[], "").await;
    assert_eq!(hooks.stored("value").await, [text, text, ""]);
    let protobuf = ("content-type", "application/x-protobuf");
    let response = hooks.post("", &[protobuf], [0xff, 0xfe, 0xfd]).await;
    assert_eq!(response.headers["content-type"], protobuf.1);
    assert!(response.status == 200 && response.body.is_empty());
    assert_eq!(hooks.stored("value_base64").await[3], "//79");
    assert_eq!(
        hooks.stored("headers").await[3],
        json!({"content-type": protobuf.1})
    );
}

#[quorate_tests::test]
async fn lines_and_elements_become_messages() {
    let hooks = Hooks::start("{}").await;
    let lines = "\u{feff}{\"a\": 1}\r\n\r\n \n2";
    assert_eq!(hooks.store("", &[NDJSON, GZIP], gzip(lines)).await, [2, 0]);
    assert_eq!(hooks.store("", &[NDJSON], "\n").await, [0, 0]);
    assert_eq!(hooks.store("split=array", &[], " [ ] ").await, [0, 0]);
    hooks.store("split=lines", &[TEXT], " a {\n").await;
    hooks
        .store(
            "split=array",
            &[TEXT],
            "\u{feff}[ \"b\", [1, 2] ,\nnull ]\n",
        )
        .await;
    let values = ["{\"a\": 1}", "2", " a {", "\"b\"", "[1, 2]", "null"];
    assert_eq!(hooks.stored("value").await, values);
    let types = [JSON, JSON, TEXT, JSON, JSON, JSON].map(|(name, value)| json!({name: value}));
    assert_eq!(hooks.stored("headers").await, types);
}

#[quorate_tests::test]
async fn malformed_request_ingests_nothing() {
    let hooks = Hooks::start("{}").await;
    let deep = "[".repeat(65) + &"]".repeat(65);
    let late = "1\n".repeat(10_000) + "{";
    let cases: &[(&str, RequestHeaders<'_>, &[u8], &str)] = &[
        ("", &[NDJSON], b"1\n\n{\"a\":", "line 3: invalid JSON"),
        ("", &[NDJSON], b"1\n\"\xff\"", "line 2: invalid JSON"),
        ("", &[NDJSON], deep.as_bytes(), "nested too deeply"),
        ("", &[NDJSON], &gzip("1"), "Content-Encoding: gzip"),
        ("", &[GZIP], b"plain text, in fact", "is not gzip"),
        ("split=lines", &[], b"\xff\xfe1\0", "not UTF-8, at byte 0"),
        ("split=array", &[], b"[1] 2", "not a JSON array"),
        ("split=words", &[], b"1", "`lines`"),
        ("ack=none", &[], b"1", "unknown field"),
        ("", &[EVENT], br#"["s","1"]"#, "JSON object"),
        ("", &[EVENT], br#"{"source":"s","id":""}"#, "empty"),
        (
            "",
            &[EVENTS],
            br#"[{"source":"s","id":"1"},{}]"#,
            "element 2",
        ),
        ("", &[("ce-id", "1")], b"1", "ce-source"),
        (
            "",
            &[("ce-id", "%C0%A0"), ("ce-source", "s")],
            b"1",
            "UTF-8",
        ),
        ("", &[("idempotency-key", "\"\"")], b"1", "is empty"),
        ("id_header=x", &[], b"1", "is missing"),
        (
            "id_header=x",
            &[("x", "1"), ("x", "2")],
            b"1",
            "is repeated",
        ),
        ("split=array", &[], b"{}", "not a JSON array"),
        ("key_field=", &[], b"1", "`key_field` is empty"),
        ("key_field=k&key=a", &[], b"1", "without `key`"),
        ("key_field=k", &[TEXT], b"k=1", "invalid JSON"),
        ("key_field=k", &[NDJSON], b"{\"k\":1}\n{}", "`key_field`"),
        ("id_field=id", &[], b" [{\"id\":1}]", "split=array"),
        ("id_field=", &[], b"1", "is empty"),
        ("id_field=id", &[TEXT], b"id=1", "invalid JSON"),
        ("id_field=id", &[NDJSON], b"{\"id\":1}\n{}", "line 2"),
        ("id_field=id&id_header=host", &[], b"1", "not both"),
        ("id_scope=caller", &[], b"1", "`sender`"),
        ("", &[NDJSON], late.as_bytes(), "line 10001"),
        ("key=a&key_header=host", &[], b"1", "not both"),
        ("keep_headers=a,%20Cookie", &[], b"1", "never stored"),
        ("key_header=AUTHORIZATION", &[], b"1", "never stored"),
        ("id_header=proxy-authorization", &[], b"1", "never stored"),
    ];
    for (query, headers, body, reason) in cases {
        assert_refused(&hooks.post(query, headers, body).await, 400, reason);
    }
    assert!(hooks.stored("value").await.is_empty());
}

#[quorate_tests::test]
async fn request_beyond_a_limit_ingests_nothing() {
    let hooks = Hooks::start("{}").await;
    let bytes_max = Limits::default().body_bytes_max;
    let long_key = format!("split=lines&key={}", "k".repeat(128 + 1024));
    for (query, body, reason) in [
        ("split=lines", " ".repeat(bytes_max + 1), "decoded body"),
        (
            "split=lines",
            "1\n".repeat(10_000) + &"2".repeat(2 << 20),
            "hooks",
        ),
        (
            "split=lines",
            format!("1\n{}", "2".repeat(2 << 20)),
            "hooks",
        ),
        (
            &long_key,
            "1\n".repeat(bytes_max / 1024 + 1),
            "keys and headers",
        ),
    ] {
        assert_refused(&hooks.post(query, &[GZIP], gzip(&body)).await, 413, reason);
    }
    assert!(hooks.stored("value").await.is_empty());
}

#[quorate_tests::test]
async fn only_bytes_limit_the_messages_of_a_body() {
    let numbers = Vec::from_iter((0..10_002).map(|number| number.to_string()));
    let array = format!("[{}]", numbers.join(","));
    let limits = Limits {
        body_bytes_max: array.len(),
        ..Limits::default()
    };
    let hooks = Hooks(TestServer::with(limits).await);
    assert_eq!(hooks.admin().await.put(TOPIC, "{}").await.status, 201);

    let headers = [NDJSON, ("idempotency-key", "a")];
    assert_eq!(
        hooks.store("", &headers, numbers.join("\n")).await,
        [10_002, 0]
    );
    assert_eq!(
        hooks.store("split=array", &headers, array).await,
        [0, 10_002]
    );
}

#[quorate_tests::test]
async fn encoding_that_is_not_decoded_is_refused() {
    let hooks = Hooks::start("{}").await;
    let plain = ("content-encoding", "identity");
    let body = r#"{"records":[{"value":"x"}]}"#;
    for route in ["ingest", "records"] {
        for header in [
            ("content-encoding", "br"),
            ("content-encoding", "gzip, gzip"),
            ("content-encoding", "gz\u{ef}p"),
            ("transfer-encoding", "gzip, chunked"),
            ("transfer-encoding", "chunked, chunked"),
        ] {
            let path = format!("{TOPIC}/{route}");
            let mut admin = hooks.admin().await;
            let response = admin
                .with_headers("POST", &path, &[JSON, plain, header], body)
                .await;
            assert_refused(&response, 415, header.1);
        }
    }

    hooks
        .store("", &[plain, ("transfer-encoding", "Chunked")], "1")
        .await;
    assert_eq!(hooks.stored("value").await, ["1"]);
}

#[quorate_tests::test]
async fn id_field_makes_regrouped_retries_safe() {
    let hooks = Hooks::start(r#"{"partitions":4}"#).await;
    for (split, body, counts) in [
        ("none", "\u{feff}{\"id\":\"a\",\"attempt\":1}", [1, 0]),
        ("lines", "{\"id\":2}\n{\"attempt\":2,\"id\":\"a\"}", [1, 1]),
        ("array", r#"[{"id":3},{"id":"a"},{"id":2}]"#, [1, 2]),
    ] {
        let query = format!("id_field=id&split={split}");
        let stored = hooks
            .store(&query, &[("idempotency-key", "same")], body)
            .await;
        assert_eq!(stored, counts, "{split}");
    }
}

#[quorate_tests::test]
async fn key_field_gives_each_message_its_own_key() {
    let hooks = Hooks::start("{}").await;
    let events = r#"[{"id":1,"data":{"order":"\u0061"}},{"id":2,"data":{"order":7}}]"#;

    let query = "split=array&id_field=id&key_field=/data/order";
    assert_eq!(hooks.store(query, &[], events).await, [2, 0]);
    assert_eq!(hooks.store(query, &[], events).await, [0, 2]);
    hooks
        .store("key_field=order", &[], "\u{feff}{\"order\":\"b\"}")
        .await;

    assert_eq!(hooks.stored("key").await, ["a", "7", "b"]);
}

#[quorate_tests::test]
async fn id_scope_separates_senders_for_every_kind_of_id() {
    let hooks = Hooks::start("{}").await;
    let password = basic(&format!(":{TOKEN}"));
    let kinds: [(&str, RequestHeaders<'_>); 5] = [
        ("id_field=id", &[]),
        ("", &[("idempotency-key", "1001")]),
        ("id_header=x", &[("x", "1002")]),
        ("", &[("ce-source", "s"), ("ce-id", "b")]),
        ("", &[EVENT]),
    ];
    for (query, admin) in kinds {
        let till = &*[admin, &[("authorization", password.as_str())]].concat();
        for (scope, headers, counts) in [
            ("id_scope=topic", admin, [1, 0]),
            ("id_scope=topic", till, [0, 1]),
            ("id_scope=sender", till, [1, 0]),
            ("id_scope=sender", admin, [1, 0]),
            ("id_scope=sender", till, [0, 1]),
        ] {
            let query = format!("{query}&{scope}");
            let stored = hooks
                .store(&query, headers, r#"{"source":"s","id":"a"}"#)
                .await;
            assert_eq!(stored, counts, "{query} {headers:?}");
        }
    }

    // By the formulas in the reference.
    let ids = hooks.stored("id").await;
    assert_eq!(ids[0], "0775ff9d-4b76-5753-ad9e-9f9df18b2094");
    assert_eq!(ids[1], "b333c22f-d7ec-56b2-b383-e7eac4b4a83f");
    assert_eq!(ids[3], "06fd4c5d-accb-5612-b51f-e5836e1e37b9");
}

#[quorate_tests::test]
async fn ids_count_for_each_sender_except_those_of_cloud_events() {
    const STORED: [u64; 2] = [1, 0];
    const DUPLICATE: [u64; 2] = [0, 1];
    let hooks = Hooks::start("{}").await;
    let password = basic(&format!(":{TOKEN}"));
    let event = r#"{"source":"s","id":"a","number":1}"#;
    let kinds: [(&str, RequestHeaders<'_>, _); 6] = [
        ("id_field=id", &[], STORED),
        ("", &[("idempotency-key", "1001")], STORED),
        ("id_header=x", &[("x", "1002")], STORED),
        ("id_field=number", &[EVENT], STORED),
        ("", &[("ce-source", "s"), ("ce-id", "b")], DUPLICATE),
        ("", &[EVENT], DUPLICATE),
    ];

    for (query, admin, of_second_sender) in kinds {
        let till = &*[admin, &[("authorization", password.as_str())]].concat();
        for (headers, counts) in [(admin, STORED), (till, of_second_sender), (till, DUPLICATE)] {
            let stored = hooks.store(query, headers, event).await;
            assert_eq!(stored, counts, "{query} {headers:?}");
        }
    }
}

#[quorate_tests::test]
async fn repeated_webhook_is_stored_once() {
    let hooks = Hooks::start(r#"{"partitions":4}"#).await;
    for (query, header, counts) in [
        ("", ("idempotency-key", "order 1"), [3, 0]),
        ("", ("idempotency-key", "\"order 1\""), [0, 3]),
        ("id_header=X-Delivery", ("x-delivery", "7"), [3, 0]),
        ("id_header=X-Delivery", ("x-delivery", "7"), [0, 3]),
        ("", ("x-delivery", "7"), [3, 0]),
    ] {
        let stored = hooks.store(query, &[NDJSON, header], "1\n1\n1").await;
        assert_eq!(stored, counts, "{query} {header:?}");
    }
}

#[quorate_tests::test]
async fn cloud_event_has_one_id_in_all_modes() {
    let hooks = Hooks::start("{}").await;
    let event = |source: &str, id: &str| json!({"specversion": "1.0", "source": source, "id": id});
    let first = event("/a b", "\u{e9}\"%");
    let binary = [NDJSON, ("ce-source", "/a%20b"), ("ce-id", r#""%c3%A9\"%""#)];
    assert_eq!(hooks.store("", &binary, "1\n2").await, [1, 0]);
    assert_eq!(hooks.store("", &[EVENT], first.to_string()).await, [0, 1]);
    let batch = json!([event("a", "bc"), first, event("ab", "c"), event("a", "bc")]);
    assert_eq!(hooks.store("", &[EVENTS], batch.to_string()).await, [2, 2]);
    let headers = hooks.stored("headers").await;
    assert_eq!(headers[0]["ce-source"], "/a%20b");
    assert_eq!(headers[1]["content-type"], "application/cloudevents+json");
    // By the formula in the reference.
    assert_eq!(
        hooks.stored("id").await[1],
        "b4f11195-2e2b-553b-b14e-844f694c38c0"
    );
}

#[quorate_tests::test]
async fn only_the_named_headers_are_ingested() {
    let hooks = Hooks::start("{}").await;
    let password = basic(&format!(":{TOKEN}"));
    let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let headers = [
        ("authorization", password.as_str()),
        ("cookie", "a=b"),
        ("traceparent", trace),
        ("x-shop", "7"),
        ("x-signature", "s"),
    ];
    hooks
        .store(
            "key_header=X-Shop&keep_headers=X-Signature,absent",
            &headers,
            "1",
        )
        .await;
    hooks.store("key=a%2Fb", &[], "2").await;
    assert_eq!(hooks.stored("key").await, ["7", "a/b"]);
    let kept = json!({"x-signature": "s", "traceparent": trace});
    assert_eq!(hooks.stored("headers").await, [kept, json!({})]);
}

#[quorate_tests::test]
async fn basic_password_is_a_token_only_for_ingest() {
    let hooks = Hooks::start("{}").await;
    for (route, value, status) in [
        ("ingest", basic(&format!("anyone:{TOKEN}")), 200),
        ("ingest", basic(&format!("{TOKEN}:")), 401),
        ("ingest", basic("anyone:wrong"), 401),
        ("ingest", "Basic ?".to_owned(), 401),
        ("records", basic(&format!("anyone:{TOKEN}")), 401),
    ] {
        let mut client = HttpClient::connect(&hooks.0, None).await;
        let path = format!("{TOPIC}/{route}");
        let response = client
            .with_headers("POST", &path, &[("authorization", &value)], "")
            .await;
        assert_eq!(response.status, status, "{route} {value}");
        let mut challenges = response.headers.get_all("www-authenticate").iter();
        let offers_basic = challenges.any(|value| value.as_bytes().starts_with(b"Basic "));
        assert_eq!(offers_basic, route == "ingest" && status == 401);
    }
}

#[quorate_tests::test]
async fn form_on_another_site_cannot_ingest() {
    let hooks = Hooks::start("{}").await;
    let password = basic(&format!("a:{TOKEN}"));
    let referer = ("referer", "https://evil.example.org/");
    for header in [
        ("origin", "https://evil.example.org"),
        ("origin", "null"),
        ("sec-fetch-site", "cross-site"),
        ("upgrade-insecure-requests", "1"),
        referer,
    ] {
        // The connection has a certificate.
        for other in [TEXT, ("authorization", &password)] {
            assert_eq!(
                hooks.post("", &[header, other], "no").await.status,
                403,
                "{header:?}"
            );
        }
    }
    hooks
        .store(
            "",
            &[referer, ("origin", "https://app.example.org")],
            "listed",
        )
        .await;
    hooks
        .store(
            "",
            &[referer, ("authorization", &format!("Bearer {TOKEN}"))],
            "token",
        )
        .await;
    assert_eq!(hooks.stored("value").await, ["listed", "token"]);
}

#[quorate_tests::test]
async fn ingest_never_acknowledges_before_the_flush() {
    let hooks = Hooks::start(r#"{"flush":"interval:1s"}"#).await;
    assert_refused(&hooks.post("", &[], "1").await, 409, "topic.flush");
    assert!(hooks.stored("value").await.is_empty());
    let mut admin = hooks.admin().await;
    assert_eq!(admin.delete(TOPIC).await.status, 200);
    assert_eq!(admin.put(TOPIC, r#"{"ack":"none"}"#).await.status, 201);
    // With the level `none`, no receipt would report the duplicate.
    for counts in [[1, 0], [0, 1]] {
        assert_eq!(
            hooks.store("", &[("idempotency-key", "a")], "1").await,
            counts
        );
    }
}

#[quorate_tests::test]
async fn request_without_a_key_fails_no_other_request() {
    let hooks = Hooks::start(r#"{"storage":"compacted"}"#).await;
    for _ in 0..5 {
        let (stored, refused) = tokio::join!(
            hooks.store("key=a", &[NDJSON], "1"),
            hooks.post("", &[NDJSON], "2\n3"),
        );
        assert_eq!(stored, [1, 0]);
        assert_refused(&refused, 400, "the message has no key");
    }
    assert_eq!(hooks.stored("value").await, ["1"; 5]);
}
