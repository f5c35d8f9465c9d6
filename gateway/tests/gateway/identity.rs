//! Authentication by certificate, token and login link, and the permissions of each role.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use quorate_certs::{Authority, IssueRequest, Issued, Role};
use quorate_gateway::{GatewayCertificate, Limits};
use quorate_tests::{eventually, now};
use serde_json::json;

use crate::http_client::{HttpClient, dial};
use crate::live::socket::Socket;
use crate::server::{TOKEN, TestServer};

const TOPICS: &str = "/v1/topics";

pub(crate) fn issue(server: &TestServer, role: Role, name: &str) -> Issued {
    let authority = Authority::load(&server.files.certificates.dir).unwrap();
    let request = IssueRequest {
        role,
        name: name.to_owned(),
        sans: match role {
            Role::Broker => vec!["127.0.0.1".to_owned()],
            _ => Vec::new(),
        },
        ttl: None,
        csr: None,
        out: None,
        now: now(),
    };
    authority.issue(&request).unwrap()
}

#[quorate_tests::test]
async fn only_health_is_public() {
    let server = TestServer::start().await;
    let mut anonymous = HttpClient::connect(&server, None).await;
    let health = anonymous.get("/health").await;
    assert_eq!(health.status, 200, "{health:?}");
    assert_eq!(health.json()["topics"], 0);
    for path in [
        TOPICS,
        "/topics",
        "/stats",
        "/v1/cluster",
        "/metrics",
        "/openapi.json",
    ] {
        let refused = anonymous.get(path).await;
        assert_eq!(refused.status, 401, "{path}");
        assert!(
            refused.headers["www-authenticate"]
                .to_str()
                .unwrap()
                .starts_with("Bearer")
        );
    }
}

#[quorate_tests::test]
async fn certificate_role_decides_permissions() {
    let server = TestServer::start().await;
    let client = issue(&server, Role::Client, "alice");
    let mut alice = HttpClient::connect(&server, Some(&client)).await;
    assert_eq!(alice.get(TOPICS).await.status, 200);
    let gateway = issue(&server, Role::Gateway, "web");
    let mut web = HttpClient::connect(&server, Some(&gateway)).await;
    let refused = web.get(TOPICS).await;
    assert_eq!(refused.status, 403);
    assert_eq!(refused.json()["code"], "QRT-0501");
}

#[quorate_tests::test]
async fn certificate_of_another_ca_is_refused() {
    let server = TestServer::start().await;
    let broker = issue(&server, Role::Broker, "two");
    let Ok(mut stream) = dial(&server, server.gateway.address(), Some(&broker)).await else {
        return;
    };
    // With TLS 1.3 the client's handshake completes before the server has checked its certificate.
    let mut answer = Vec::new();
    let read = tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut answer).await;
    assert!(read.is_err() && answer.is_empty(), "{read:?}");
}

#[quorate_tests::test]
async fn renewed_certificate_is_presented_to_new_connections() {
    let server = TestServer::start().await;
    let renewed = issue(&server, Role::Broker, "two");
    let key = std::fs::read(renewed.key_file.unwrap()).unwrap();
    let certificate = std::fs::read(&renewed.cert_file).unwrap();
    let client_ca = std::fs::read(&server.files.certificates.client_ca).unwrap();
    let replace = |certificate: &[u8]| {
        server.gateway.replace_certificate(GatewayCertificate {
            certificate,
            key: &key,
            client_ca: &client_ca,
        })
    };
    let presented = async || {
        let stream = dial(&server, server.gateway.address(), None).await.unwrap();
        stream.get_ref().1.peer_certificates().unwrap()[0].to_vec()
    };
    let first = presented().await;
    replace(&certificate[..40]).unwrap_err();
    assert_eq!(presented().await, first);
    replace(&certificate).unwrap();
    assert_ne!(presented().await, first);
    server.stop().await;
}

#[quorate_tests::test]
async fn token_is_valid_until_removed_from_file() {
    let server = TestServer::start().await;
    let mut anonymous = HttpClient::connect(&server, None).await;
    let shown = format!("Bearer {TOKEN}");
    let headers = [("authorization", shown.as_str())];
    assert_eq!(
        anonymous
            .with_headers("GET", TOPICS, &headers, "")
            .await
            .status,
        200
    );
    for wrong in ["Bearer wrong", "Basic dDp0", "Bearer", ""] {
        let headers = [("authorization", wrong)];
        let refused = anonymous.with_headers("GET", TOPICS, &headers, "").await;
        assert_eq!(refused.status, 401, "{wrong}");
    }
    let file = server.files.dir.path().join("tokens");
    let token = quorate_gateway::add_token(&file, "client/late", None).unwrap();
    let shown = format!("Bearer {token}");
    let headers = [("authorization", shown.as_str())];
    // The gateway checks the file once a second.
    eventually("the token is accepted", async || {
        let answer = anonymous.with_headers("GET", TOPICS, &headers, "").await;
        assert!(matches!(answer.status.as_u16(), 200 | 401), "{answer:?}");
        (answer.status == 200).then_some(())
    })
    .await;
    let expired = quorate_gateway::add_token(&file, "client/old", Some(Duration::from_secs(7)));
    let shown = format!("Bearer {}", expired.unwrap());
    let headers = [("authorization", shown.as_str())];
    assert_eq!(
        anonymous
            .with_headers("GET", TOPICS, &headers, "")
            .await
            .status,
        401
    );
}

#[quorate_tests::test]
async fn websocket_is_renewed_only_for_its_own_principal() {
    let server = TestServer::start().await;
    let file = server.files.dir.path().join("tokens");
    let [other, second] = ["client/other", "client/till"]
        .map(|name| quorate_gateway::add_token(&file, name, None).unwrap());
    let first = format!("Authorization: Bearer {TOKEN}\r\n");
    let mut socket = Socket::open(&server, "/ws", None, &first).await.unwrap();
    let renew = |token: &str| json!({"type":"renew","token":token});
    // The gateway checks the file once a second.
    eventually("an accepted renewal", async || {
        (socket.answer(renew(&second)).await["type"] == "ack").then_some(())
    })
    .await;
    for (token, why) in [(other.as_str(), "another principal"), ("x", "unknown")] {
        let refused = socket.answer(renew(token)).await.to_string();
        assert!(refused.contains(why), "{refused}");
    }
}

#[quorate_tests::test]
async fn login_link_works_once() {
    let server = TestServer::start().await;
    let links = server.files.dir.path().join("links");
    let until = Duration::from_secs(4_000_000_000);
    let token = quorate_gateway::make_link(&links, "admin/root", until).unwrap();
    let mut browser = HttpClient::connect(&server, None).await;
    let link = format!("/login?token={token}");
    let answer = browser.get(&link).await;
    assert_eq!(answer.status, 303, "{answer:?}");
    assert_eq!(answer.headers["location"], "/");
    let cookie = answer.headers["set-cookie"].to_str().unwrap().to_owned();
    for part in ["; Path=/", "; Secure", "; HttpOnly", "; SameSite=Strict"] {
        assert!(cookie.contains(part), "{cookie}");
    }
    let cookie = cookie.split(';').next().unwrap();
    let with = [("cookie", cookie)];
    assert_eq!(
        browser.with_headers("GET", TOPICS, &with, "").await.status,
        200
    );
    let forged = cookie.replace('.', "A.");
    let with = [("cookie", forged.as_str())];
    assert_eq!(
        browser.with_headers("GET", TOPICS, &with, "").await.status,
        401
    );
    assert_eq!(browser.get(&link).await.status, 401);
    let late = quorate_gateway::make_link(&links, "admin/root", Duration::from_secs(1)).unwrap();
    assert_eq!(
        browser.get(&format!("/login?token={late}")).await.status,
        401
    );
    assert_eq!(browser.get("/login?token=../tokens").await.status, 401);
}

/// A new login link of an administrator.
fn login_link(server: &TestServer) -> String {
    let (links, until) = (
        server.files.dir.path().join("links"),
        Duration::from_secs(4_000_000_000),
    );
    let token = quorate_gateway::make_link(&links, "admin/root", until).unwrap();
    format!("/login?token={token}")
}

#[quorate_tests::test]
async fn previews_use_up_no_login_link() {
    let server = TestServer::start().await;
    let link = login_link(&server);
    let mut browser = HttpClient::connect(&server, None).await;
    for (method, header, status) in [
        ("HEAD", ("accept", "*/*"), 200),
        ("GET", ("sec-purpose", "prefetch;prerender"), 403),
        ("GET", ("user-agent", "Slackbot-LinkExpanding 1.0"), 403),
    ] {
        let answer = browser.with_headers(method, &link, &[header], "").await;
        assert_eq!(answer.status, status);
        assert!(!answer.headers.contains_key("set-cookie"));
    }
    assert_eq!(browser.get(&link).await.status, 303);
}

#[quorate_tests::test]
async fn logout_ends_one_login_with_its_copies_and_streams() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    assert_eq!(admin.put("/v1/topics/orders", "{}").await.status, 201);
    assert_eq!(admin.post("/logout", "").await.status, 400);
    let mut browser = HttpClient::connect(&server, None).await;
    let mut cookies = Vec::new();
    for _ in 0..2 {
        let answer = browser.get(&login_link(&server)).await;
        let cookie = answer.headers["set-cookie"].to_str().unwrap();
        cookies.push(cookie.split(';').next().unwrap().to_owned());
    }
    let [ended, other] = [0, 1].map(|at| ("cookie", cookies[at].as_str()));
    let mut reader = HttpClient::connect(&server, None).await;
    let follow = [ended, ("accept", "text/event-stream")];
    let stream = reader.open("/v1/topics/orders/records", &follow).await;
    let foreign = [ended, ("origin", "https://other.example")];
    assert_eq!(
        browser
            .with_headers("POST", "/logout", &foreign, "")
            .await
            .status,
        403
    );
    let answer = browser.with_headers("POST", "/logout", &[ended], "").await;
    assert_eq!(answer.status, 204);
    assert!(
        answer.headers["set-cookie"]
            .to_str()
            .unwrap()
            .contains("Max-Age=0")
    );
    assert_eq!(
        browser
            .with_headers("GET", TOPICS, &[ended], "")
            .await
            .status,
        401
    );
    assert_eq!(
        browser
            .with_headers("GET", TOPICS, &[other], "")
            .await
            .status,
        200
    );
    http_body_util::BodyExt::collect(stream).await.unwrap();
}

#[quorate_tests::test]
async fn logins_at_two_gateways_do_not_replace_each_other() {
    let servers = [TestServer::start().await, TestServer::start().await];
    let mut cookies = Vec::new();
    for server in &servers {
        let links = server.files.dir.path().join("links");
        let until = Duration::from_secs(4_000_000_000);
        let token = quorate_gateway::make_link(&links, "admin/root", until).unwrap();
        let mut browser = HttpClient::connect(server, None).await;
        let answer = browser.get(&format!("/login?token={token}")).await;
        let cookie = answer.headers["set-cookie"].to_str().unwrap();
        cookies.push(cookie.split(';').next().unwrap().to_owned());
    }
    let names: Vec<_> = cookies
        .iter()
        .map(|cookie| cookie.split_once('=').unwrap())
        .collect();
    assert_ne!(names[0].0, names[1].0);
    let both = cookies.join("; ");
    for server in &servers {
        let mut browser = HttpClient::connect(server, None).await;
        let with = [("cookie", both.as_str())];
        let answer = browser.with_headers("GET", TOPICS, &with, "").await;
        assert_eq!(answer.status, 200);
    }
}

#[quorate_tests::test]
async fn incomplete_login_link_is_not_echoed() {
    let server = TestServer::start().await;
    let mut caller = HttpClient::connect(&server, None).await;
    let token = "dGhpcyBpcyBhIGxvZ2luIGxpbms";
    for query in [
        token.to_owned(),
        format!("tokn={token}"),
        format!("token=&{token}"),
    ] {
        let answer = caller.get(&format!("/login?{query}")).await;
        assert_eq!(answer.status, 400, "{query}");
        let message = String::from_utf8(answer.body).unwrap();
        assert!(message.contains("quorate gateway login"), "{message}");
        assert!(!message.contains(token), "{message}");
    }
}

#[quorate_tests::test]
async fn principal_above_rate_limit_gets_429_with_retry_after() {
    let limits = Limits {
        requests_per_second_max: Some(5),
        ..Limits::default()
    };
    let server = TestServer::with(limits).await;
    let mut admin = HttpClient::admin(&server).await;
    let mut refused = None;
    // Even on a slow machine, more than the limit of these requests arrive within one second.
    for _ in 0..10_000 {
        let answer = admin.get("/openapi.json").await;
        if answer.status != 200 {
            refused = Some(answer);
            break;
        }
    }
    let refused = refused.unwrap();
    assert_eq!(refused.status, 429);
    assert_eq!(refused.headers["retry-after"], "1");
}

#[quorate_tests::test]
async fn file_with_a_wrong_mode_only_withdraws_tokens() {
    let server = TestServer::start().await;
    let (file, new) = (
        server.files.dir.path().join("tokens"),
        server.files.dir.path().join("new"),
    );
    let mut anonymous = HttpClient::connect(&server, None).await;
    let mut accepts = async |token: &str| {
        let shown = format!("Bearer {token}");
        let headers = [("authorization", shown.as_str())];
        anonymous
            .with_headers("GET", TOPICS, &headers, "")
            .await
            .status
            == 200
    };
    let kept = quorate_gateway::add_token(&file, "client/kept", None).unwrap();
    std::fs::copy(&file, &new).unwrap();
    let removed = quorate_gateway::add_token(&file, "client/removed", None).unwrap();
    eventually("the new token is accepted", async || {
        accepts(&removed).await.then_some(())
    })
    .await;
    let added = quorate_gateway::add_token(&new, "client/added", None).unwrap();
    std::fs::set_permissions(&new, PermissionsExt::from_mode(0o644)).unwrap();
    std::fs::rename(&new, &file).unwrap();
    eventually("the removed token is refused", async || {
        (!accepts(&removed).await).then_some(())
    })
    .await;
    assert!(accepts(&kept).await && !accepts(&added).await);
}
