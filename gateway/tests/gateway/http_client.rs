//! An HTTP client that checks each response against the OpenAPI document.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use quorate_certs::Issued;
use quorate_tests::https::{Https, client_tls, handshake};
use rustls::ClientConfig;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::client::TlsStream;

use crate::contract;
use crate::server::TestServer;

pub(crate) const JSON: (&str, &str) = ("content-type", "application/json");

/// The gateway closes a connection that is idle for 30 s.
const IDLE_MAX: Duration = Duration::from_secs(20);

/// A response with its complete body.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl HttpResponse {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// One connection to the gateway, which is replaced if it was unused for [`IDLE_MAX`].
pub(crate) struct HttpClient {
    connection: Https,
    address: SocketAddr,
    tls: Arc<ClientConfig>,
    used: Instant,
}

impl HttpClient {
    /// Connects with the certificate of the first administrator.
    pub(crate) async fn admin(server: &TestServer) -> Self {
        Self::connect(server, Some(&server.files.certificates.admin)).await
    }

    pub(crate) async fn connect(server: &TestServer, identity: Option<&Issued>) -> Self {
        Self::connect_to(server.gateway.address(), Arc::new(tls(server, identity))).await
    }

    async fn connect_to(address: SocketAddr, tls: Arc<ClientConfig>) -> Self {
        Self {
            connection: Https::connect(address, &tls).await.unwrap(),
            address,
            tls,
            used: now(),
        }
    }

    async fn start(&mut self, request: Request<Body>) -> Response<Incoming> {
        if self.used.elapsed() >= IDLE_MAX {
            *self = Box::pin(Self::connect_to(self.address, Arc::clone(&self.tls))).await;
        }

        let response = self.connection.send(request).await.unwrap();

        self.used = now();
        response
    }

    /// Sends a request and checks the response against the OpenAPI document.
    pub(crate) async fn send(&mut self, request: Request<Body>) -> HttpResponse {
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        let answer = self.start(request).await;
        let (parts, body) = answer.into_parts();
        let answer = HttpResponse {
            status: parts.status,
            headers: parts.headers,
            body: body.collect().await.unwrap().to_bytes().to_vec(),
        };
        let kind = answer.headers.get("content-type");
        let kind = kind.map_or("", |kind| kind.to_str().unwrap());
        let status = answer.status.as_u16();
        contract::check(method.as_str(), &path, status, kind, &answer.body);
        answer
    }

    /// Opens a stream, and returns its body.
    pub(crate) async fn open(&mut self, path: &str, headers: &[(&str, &str)]) -> Incoming {
        let request = Request::get(path);
        let request = headers.iter().fold(request, |request, (name, value)| {
            request.header(*name, *value)
        });
        let answer = self.start(request.body(Body::default()).unwrap()).await;
        assert_eq!(answer.status(), 200);
        answer.into_body()
    }

    pub(crate) async fn get(&mut self, path: &str) -> HttpResponse {
        self.with_headers("GET", path, &[], "").await
    }

    pub(crate) async fn delete(&mut self, path: &str) -> HttpResponse {
        self.with_headers("DELETE", path, &[], "").await
    }

    pub(crate) async fn post(&mut self, path: &str, body: impl Into<Body>) -> HttpResponse {
        self.with_headers("POST", path, &[JSON], body).await
    }

    pub(crate) async fn put(&mut self, path: &str, body: impl Into<Body>) -> HttpResponse {
        self.with_headers("PUT", path, &[JSON], body).await
    }

    pub(crate) async fn patch(&mut self, path: &str, body: impl Into<Body>) -> HttpResponse {
        self.with_headers("PATCH", path, &[JSON], body).await
    }

    pub(crate) async fn with_headers(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Body>,
    ) -> HttpResponse {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        self.send(request.body(body.into()).unwrap()).await
    }
}

/// Opens a TLS connection without any protocol on top.
pub(crate) async fn dial(
    server: &TestServer,
    address: SocketAddr,
    identity: Option<&Issued>,
) -> std::io::Result<TlsStream<TcpStream>> {
    handshake(address, &tls(server, identity)).await
}

fn tls(server: &TestServer, identity: Option<&Issued>) -> ClientConfig {
    let dir = identity.map(|identity| identity.dir.as_path());
    client_tls(&server.files.certificates.peer_ca, dir)
}

#[expect(clippy::disallowed_methods, reason = "the gateway uses this clock")]
fn now() -> Instant {
    Instant::now()
}
