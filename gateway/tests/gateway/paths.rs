//! Checks that the OpenAPI document and the handlers have the same paths.

use std::fs;
use std::path::Path;

use crate::contract;
use crate::http_client::HttpClient;
use crate::server::TestServer;

#[quorate_tests::test]
async fn every_described_operation_has_a_handler() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    for (method, path) in contract::operations() {
        let path = path.replace("{name}", "nothing");
        let answer = admin
            .with_headers(&method.to_uppercase(), &path, &[], "")
            .await;
        let text = String::from_utf8_lossy(&answer.body);
        assert_ne!(answer.status, 405, "{method} {path}: {text}");
        assert!(!text.contains("there is no /"), "{method} {path}: {text}");
    }
}

#[quorate_tests::test]
fn every_handler_is_described() {
    let described = contract::operations();
    let mut routes = Vec::new();
    for module in ["rest", "live"] {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        collect(&directory.join(module), &mut routes);
    }
    assert!(routes.len() > 10, "{routes:?}");
    for route in routes {
        let known = described.iter().any(|(_, path)| *path == route);
        assert!(known, "openapi.json does not describe {route}");
    }
}

/// The paths of all routes that are registered below a directory: each stands before its guard.
fn collect(directory: &Path, routes: &mut Vec<String>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, routes);
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let text: String = text.split_whitespace().collect();
        let mut before_guards: Vec<_> = text.split("\",Guard::").collect();
        before_guards.pop();
        routes.extend(
            before_guards
                .iter()
                .filter_map(|before| Some(before.rsplit_once('"')?.1.to_owned())),
        );
    }
}

#[quorate_tests::test]
async fn openapi_document_is_served() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let answer = admin.get("/openapi.json").await;
    assert_eq!(&answer.json(), contract::document());
}

#[quorate_tests::test]
async fn close_does_not_wait_for_idle_connections() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    assert_eq!(admin.get("/readyz").await.status, 200);
    server.stop().await;
}

#[quorate_tests::test]
async fn health_and_metrics_are_served() {
    let server = TestServer::start().await;
    let mut anonymous = HttpClient::connect(&server, None).await;
    for path in [
        "/livez",
        "/readyz",
        "/readyz/synced",
        "/health/live",
        "/health/ready",
    ] {
        let answer = anonymous.get(path).await;
        assert_eq!(
            (answer.status.as_u16(), &answer.json()["status"]),
            (200, &"ok".into())
        );
    }
    assert_eq!(anonymous.get("/metrics").await.status, 401);
    let mut admin = HttpClient::admin(&server).await;
    let metrics = admin.get("/metrics").await;
    assert!(metrics.body.starts_with(b"quorate_build_info"));
    let cluster = admin.get("/v1/cluster").await.json();
    // With little free disk on this machine it is `degraded`.
    assert_ne!(cluster["health"], "down");
    assert_eq!(cluster["brokers"][0]["name"], "one");
}
