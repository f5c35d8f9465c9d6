//! Invalid and malicious WebSocket input: it is refused, and neither crashes the gateway nor
//! exhausts its memory.

use quorate_gateway::Limits;
use serde_json::json;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

use crate::http_client::HttpClient;
use crate::live::socket::Socket;
use crate::server::{TOKEN, TestServer};

#[quorate_tests::test]
async fn upgrade_needs_credentials_and_known_origin() {
    let server = TestServer::start().await;
    let admin = Some(&server.files.certificates.admin);
    let bearer = format!("Authorization: Bearer {TOKEN}\r\n");
    for (path, identity, headers, status) in [
        ("/ws", None, "", "401"),
        ("/ws", None, "Authorization: Bearer wrong\r\n", "401"),
        (
            "/ws",
            None,
            "Sec-WebSocket-Protocol: quorate, bearer.wrong\r\n",
            "401",
        ),
        ("/ws", admin, "Origin: https://evil.example.org\r\n", "403"),
        ("/v1/ws", admin, "Origin: null\r\n", "403"),
        ("/ws", admin, "Upgrade: h2c\r\n", "101"),
    ] {
        let opened = Socket::open(&server, path, identity, headers).await;
        let answer = opened.err().unwrap_or_else(|| "HTTP/1.1 101".to_owned());
        assert!(answer.contains(status), "{path} {headers}: {answer}");
    }
    let own = format!("{bearer}Origin: https://{}\r\n", server.gateway.address());
    let page = "Origin: https://app.example.org\r\n";
    let page = format!("{page}Sec-WebSocket-Protocol: quorate, bearer.{TOKEN}\r\n");
    for headers in [bearer.as_str(), &own, &page] {
        let mut socket = Socket::open(&server, "/v1/ws", None, headers)
            .await
            .unwrap();
        assert_eq!(socket.answer(json!({"type":"ping"})).await["type"], "pong");
    }
    let mut caller = HttpClient::admin(&server).await;
    assert_eq!(
        caller.get("/ws").await.status,
        400,
        "not a WebSocket request"
    );
    let asked = [
        ("connection", "upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "8"),
    ];
    let answer = caller.with_headers("GET", "/ws", &asked, "").await;
    assert_eq!(answer.status, 426);
    assert_eq!(answer.headers["sec-websocket-version"], "13");
    assert_eq!(answer.headers["upgrade"], "websocket");
}

#[quorate_tests::test]
async fn invalid_request_gets_error_and_keeps_connection() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    assert_eq!(admin.put("/v1/topics/orders", "{}").await.status, 201);
    let mut socket = Socket::admin(&server).await;
    let deep = format!("{{\"type\":{}", "[".repeat(100_000));
    for (request, code) in [
        ("", "BAD_REQUEST"),
        ("{", "BAD_REQUEST"),
        ("null", "BAD_REQUEST"),
        (&deep, "BAD_REQUEST"),
        (r#"{"type":"fly"}"#, "BAD_REQUEST"),
        (r#"{"type":"ping","more":1}"#, "BAD_REQUEST"),
        (
            r#"{"type":"subscribe","topic":"orders","client_id":"a","last_n":-5}"#,
            "BAD_REQUEST",
        ),
        (
            r#"{"type":"subscribe","topic":"orders","client_id":"a","last_n":99999999999999999999999}"#,
            "BAD_REQUEST",
        ),
        (
            r#"{"type":"subscribe","topic":"no","client_id":"a"}"#,
            "TOPIC_NOT_FOUND",
        ),
        (
            r#"{"type":"subscribe","topic":"../x","client_id":"a"}"#,
            "BAD_REQUEST",
        ),
        (
            r#"{"type":"subscribe","topic":"orders","client_id":"a","from":"offset:9"}"#,
            "OFFSET_OUT_OF_RANGE",
        ),
        (
            r#"{"type":"publish","topic":"no","message":{"payload":1}}"#,
            "TOPIC_NOT_FOUND",
        ),
        (
            r#"{"type":"publish","topic":"orders","message":{"id":"x","payload":1}}"#,
            "BAD_REQUEST",
        ),
    ] {
        socket.send(Message::text(request)).await;
        let answer = socket.next().await;
        let shown = &request[..request.len().min(90)];
        assert_eq!(answer["error"]["code"], code, "{shown}: {answer}");
        assert_eq!(answer["outcome"], "not_applied", "{answer}");
    }
    socket.send(Message::binary(b"{}".as_slice())).await;
    assert_eq!(socket.next().await["error"]["code"], "BAD_REQUEST");
    let large = "x".repeat(1_500_000);
    socket.publish("orders", large).await;
    assert_eq!(socket.next().await["error"]["code"], "TOO_LARGE");
    assert_eq!(socket.answer(json!({"type":"ping"})).await["type"], "pong");
    let topics = admin.get("/topics").await.json();
    assert_eq!(
        topics["topics"].as_array().unwrap().len(),
        1,
        "no topic was created"
    );
}

#[quorate_tests::test]
async fn invalid_frame_closes_connection_with_its_close_code() {
    let limits = Limits {
        body_bytes_max: 10_000,
        ..Limits::default()
    };
    let server = TestServer::with(limits).await;
    let frame = |data: &[u8], last, code| {
        let frame = Frame::message(data.to_vec(), OpCode::Data(code), last);
        Message::Frame(frame)
    };
    for (wrong, code) in [
        (frame(b"{\"type\":\"\xff\"}", true, Data::Text), 1007),
        (frame(&[b'x'; 10_001], true, Data::Text), 1009),
        (frame(b"x", true, Data::Continue), 1002),
        (frame(b"x", true, Data::Reserved(5)), 1002),
    ] {
        let mut socket = Socket::admin(&server).await;
        socket.send(wrong).await;
        assert_eq!(socket.closed().await, code);
    }
}

#[quorate_tests::test]
async fn duplicate_and_excess_subscriptions_are_refused() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    assert_eq!(admin.put("/v1/topics/orders", "{}").await.status, 201);
    let mut socket = Socket::admin(&server).await;
    let subscribe =
        |name: usize| json!({"type":"subscribe","topic":"orders","client_id":name.to_string()});
    assert_eq!(socket.answer(subscribe(0)).await["status"], "ok");
    assert_eq!(
        socket.answer(subscribe(0)).await["error"]["code"],
        "CONFLICT"
    );
    for name in 1..1_000 {
        assert_eq!(socket.answer(subscribe(name)).await["status"], "ok");
    }
    assert_eq!(
        socket.answer(subscribe(1_000)).await["error"]["code"],
        "THROTTLED"
    );
    socket.publish("orders", 1).await;
    let mut events = 0;
    while events < 1_000 {
        events += usize::from(socket.next().await["type"] == "event");
    }
}
