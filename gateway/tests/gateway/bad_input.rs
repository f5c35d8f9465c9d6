//! Invalid and malicious HTTP input: it is refused, and neither crashes the gateway nor exhausts
//! its memory.

use axum::body::Body;
use quorate_gateway::Limits;
use quorate_tests::eventually;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::contract;
use crate::http_client::{HttpClient, JSON, dial};
use crate::server::TestServer;

const RECORDS: &str = "/v1/topics/orders/records";

async fn topic(server: &TestServer) -> HttpClient {
    let mut admin = HttpClient::admin(server).await;
    assert_eq!(admin.put("/v1/topics/orders", "{}").await.status, 201);
    admin
}

#[quorate_tests::test]
async fn invalid_bodies_are_refused() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let deep = format!(
        "{{\"records\":[{{\"value\":{}1{}}}]}}",
        "[".repeat(50_000),
        "]".repeat(50_000)
    );
    let bodies: [&[u8]; 12] = [
        b"",
        b"{",
        b"null",
        b"\xff\xfe",
        b"{\"records\":[{\"value\":\"\xff\"}]}",
        b"{\"records\":[{\"value\":\"\\ud800\"}]}",
        b"{\"records\":[{\"value\":1}],\"more\":1}",
        b"{\"records\":[{\"value\":1,\"partition\":-1}]}",
        b"{\"records\":[{\"value\":1,\"partition\":1e99}]}",
        b"{\"records\":[{\"value\":1,\"id\":\"7\"}]}",
        b"{\"records\":[{\"value\":1}]} {}",
        deep.as_bytes(),
    ];
    for body in bodies {
        let answer = admin.post(RECORDS, body.to_vec()).await;
        let shown = String::from_utf8_lossy(&body[..body.len().min(60)]);
        assert_eq!(answer.status, 400, "{shown}: {answer:?}");
        assert_eq!(answer.json()["code"], "QRT-0408");
    }
    let page = admin.get(RECORDS).await.json();
    assert_eq!(page["tail"], 0);
}

#[quorate_tests::test]
async fn refusal_names_the_cause_in_a_short_text() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let long = "\u{20ac}".repeat(1 << 19);
    let id = format!(r#"{{"records":[{{"value":1,"id":"{long}"}}]}}"#);
    let field = format!(r#"{{"{long}":1}}"#);
    for (body, cause) in [
        (id.into_bytes(), "must be a UUID"),
        (field.into_bytes(), "expected `records`"),
        (b"\xff\xfe{\0}\0".to_vec(), "not UTF-8, at byte 0"),
        (b"{\"caf\xe9\":1}".to_vec(), "not UTF-8, at byte 5"),
    ] {
        let answer = admin.post(RECORDS, body).await;
        assert!(answer.body.len() < 1_500);
        assert!(
            answer.json()["detail"].as_str().unwrap().contains(cause),
            "{answer:?}"
        );
    }
}

#[quorate_tests::test]
async fn too_many_or_too_long_headers_get_431() {
    let server = TestServer::start().await;
    let (fitting, long) = ("c".repeat(15 << 10), "c".repeat(32 << 10));
    // The test's client adds `Host`.
    for (headers, status) in [
        (vec![("x-a", "1"); 99], 404),
        (vec![("x-a", "1"); 100], 431),
        (vec![("x-a", fitting.as_str())], 404),
        (vec![("x-a", long.as_str())], 431),
    ] {
        let mut admin = HttpClient::admin(&server).await;
        let answer = admin.with_headers("GET", "/no/path", &headers, "").await;
        assert_eq!(answer.status, status);
    }
}

#[quorate_tests::test]
async fn body_of_wrong_media_type_is_refused() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let body = r#"{"records":[{"value":1}]}"#;
    for kind in [
        "text/plain",
        "application/x-www-form-urlencoded",
        "application/jsonp",
    ] {
        let headers = [("content-type", kind)];
        let answer = admin.with_headers("POST", RECORDS, &headers, body).await;
        assert_eq!(answer.status, 415, "{kind}");
    }
    let headers = [JSON, ("content-encoding", "gzip")];
    let answer = admin.with_headers("POST", RECORDS, &headers, body).await;
    assert_eq!(answer.status, 415);
    let detail = answer.json()["detail"].to_string();
    assert!(detail.contains("`gzip`"), "{detail}");
    let headers = [("content-type", "Application/JSON; charset=utf-8")];
    assert_eq!(
        admin
            .with_headers("POST", RECORDS, &headers, body)
            .await
            .status,
        200
    );
}

#[quorate_tests::test]
async fn oversized_body_or_message_is_refused() {
    let limits = Limits {
        body_bytes_max: 3 << 20,
        ..Limits::default()
    };
    let server = TestServer::with(limits).await;
    let mut admin = topic(&server).await;
    let message =
        |bytes: usize| format!("{{\"records\":[{{\"value\":\"{}\"}}]}}", "x".repeat(bytes));
    assert_eq!(admin.post(RECORDS, message(1 << 20)).await.status, 200);
    let large = admin.post(RECORDS, message(2 << 20)).await;
    assert_eq!(
        (large.status.as_u16(), &large.json()["code"]),
        (413, &"QRT-0409".into())
    );
    let large = admin.post(RECORDS, message(4 << 20)).await;
    assert_eq!(large.status, 413);
    let mut admin = HttpClient::admin(&server).await;
    let name = format!("{{\"name\":\"{}\"}}", "x".repeat(100_000));
    assert_eq!(admin.post("/topics", name).await.status, 413);
}

#[quorate_tests::test]
async fn client_that_sends_too_much_gets_the_response() {
    let limits = Limits {
        body_bytes_max: 100_000,
        ..Limits::default()
    };
    let server = TestServer::with(limits).await;
    let address = server.gateway.address();
    let admin = Some(&server.files.certificates.admin);
    // Much more than the buffers of both sockets hold.
    let body = vec![b' '; 32 << 20];
    let sized = format!("content-length: {}\r\n\r\n", body.len());
    let chunked = format!("transfer-encoding: chunked\r\n\r\n{:x}\r\n", body.len());
    for (identity, length, status) in [
        (admin, &sized, "413"),
        (admin, &chunked, "413"),
        (None, &sized, "401"),
    ] {
        let mut stream = dial(&server, address, identity).await.unwrap();
        let head = format!(
            "POST {RECORDS} HTTP/1.1\r\nhost: {address}\r\n{}: {}\r\n{length}",
            JSON.0, JSON.1
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(&body).await.unwrap();
        let mut answer = vec![0; 12];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(answer, format!("HTTP/1.1 {status}").as_bytes());
    }
}

#[quorate_tests::test]
async fn request_without_tls_is_told_to_use_https() {
    let server = TestServer::start().await;
    let address = server.gateway.address();
    for request in [
        format!("GET /health HTTP/1.1\r\nhost: {address}\r\n\r\n"),
        format!("POST /topics HTTP/1.1\r\n\r\n{}", " ".repeat(1 << 20)),
    ] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
        let (_, body) = answer.split_once("\r\n\r\n").unwrap();
        let error = serde_json::from_str(body).unwrap();
        contract::is_a("Error", &error);
        let message = error["error"]["message"].as_str().unwrap();
        assert!(message.contains("https://"), "{message}");
    }
}

#[quorate_tests::test]
async fn invalid_topic_names_are_refused() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    for name in [
        "..%2f..%2fetc",
        "%2e%2e",
        "a%00b",
        "a%20b",
        "__internal",
        "%1b%5b31m",
        "%c3%a9",
    ] {
        for path in [
            format!("/v1/topics/{name}"),
            format!("/v1/topics/{name}/records"),
        ] {
            let answer = admin.get(&path).await;
            assert!(
                [400, 404].contains(&answer.status.as_u16()),
                "{path}: {answer:?}"
            );
        }
        let answer = admin.put(&format!("/v1/topics/{name}"), "{}").await;
        assert_eq!(answer.status, 400, "{name}: {answer:?}");
    }
    let long = "x".repeat(129);
    assert_eq!(
        admin.put(&format!("/v1/topics/{long}"), "{}").await.status,
        400
    );
    assert_eq!(admin.get("/v1/topics/%ff").await.status, 400);
    let refused = admin.post("/topics", r#"{"name":"../up"}"#).await;
    assert_eq!(refused.status, 400);
}

#[quorate_tests::test]
async fn unsupported_method_returns_405_with_allow_header() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let answer = admin.delete("/v1/cluster").await;
    assert_eq!(answer.status, 405);
    assert_eq!(answer.headers["allow"], "GET,HEAD");
}

#[quorate_tests::test]
async fn malformed_http_closes_only_its_own_connection() {
    let server = TestServer::start().await;
    let address = server.gateway.address();
    for input in [
        b"\0\0\0\0\r\n\r\n".to_vec(),
        b"GET / HTTP/9.9\r\n\r\n".to_vec(),
        b"GET /health HTTP/1.1\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\n".to_vec(),
        [b"GET /health HTTP/1.1\r\nx: ".to_vec(), vec![b'a'; 100_000]].concat(),
        b"GET /health HTTP/1.1\r\na: b\r\n".repeat(1_000),
    ] {
        let mut stream = dial(&server, address, None).await.unwrap();
        // The gateway may close the connection before it has read everything.
        let _ = stream.write_all(&input).await;
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer).await;
        let text = String::from_utf8_lossy(&answer);
        assert!(text.is_empty() || text.starts_with("HTTP/1.1 4"), "{text}");
    }
    let mut anonymous = HttpClient::connect(&server, None).await;
    assert_eq!(anonymous.get("/health").await.status, 200);
}

#[quorate_tests::test]
async fn connection_above_limit_is_closed_until_another_ends() {
    let limits = Limits {
        connections_max: 2,
        ..Limits::default()
    };
    let server = TestServer::with(limits).await;
    let address = server.gateway.address();
    let mut first = HttpClient::connect(&server, None).await;
    let second = HttpClient::connect(&server, None).await;
    assert_eq!(first.get("/livez").await.status, 200);
    assert!(dial(&server, address, None).await.is_err());
    assert_eq!(first.get("/livez").await.status, 200);
    drop(second);
    // The slot is free once the gateway has noticed the end of the connection.
    eventually("an accepted connection", async || {
        dial(&server, address, None).await.is_ok().then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn incomplete_body_publishes_nothing() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    let address = server.gateway.address();
    let mut stream = dial(&server, address, Some(&server.files.certificates.admin))
        .await
        .unwrap();
    let head = format!(
        "POST {RECORDS} HTTP/1.1\r\nhost: {address}\r\n{}: {}\r\ncontent-length: 100\r\n\r\n",
        JSON.0, JSON.1
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
        .write_all(br#"{"records":[{"value":1}]}"#)
        .await
        .unwrap();
    stream.shutdown().await.unwrap();
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;
    assert!(!answer.starts_with(b"HTTP/1.1 2"));
    assert_eq!(admin.get(RECORDS).await.json()["tail"], 0);
}

#[quorate_tests::test]
async fn chunked_body_is_limited_too() {
    let limits = Limits {
        body_bytes_max: 100_000,
        ..Limits::default()
    };
    let server = TestServer::with(limits).await;
    let mut admin = topic(&server).await;
    let pieces = (0..200).map(|_| Ok::<_, std::io::Error>(vec![b' '; 1_000]));
    let body = Body::from_stream(Pieces(pieces.collect()));
    let answer = admin.post(RECORDS, body).await;
    assert_eq!(answer.status, 413);
}

/// A request body that is sent in chunks.
struct Pieces(std::collections::VecDeque<Result<Vec<u8>, std::io::Error>>);

impl futures_core::Stream for Pieces {
    type Item = Result<Vec<u8>, std::io::Error>;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Self::Item>> {
        std::task::Poll::Ready(self.0.pop_front())
    }
}
